//! Reads a bbolt file that nobody vouches for. A scan holds one leaf at a time, and reads no more bytes than the file has.

use std::collections::BTreeMap;
use std::io::{self, Read, Seek, SeekFrom};

use bytes::{Buf as _, Bytes};

use super::{BRANCH, ELEMENT_BYTES, HEAD_BYTES, LEAF, MAGIC, META_BYTES, VERSION, checksum};
use crate::{damaged, ensure};

/// The largest node. bbolt puts up to four large values into one leaf.
const NODE_BYTES_MAX: u64 = 256 << 20;
/// The most memory for a bucket that is read at once, and what each entry takes besides its bytes.
const BUCKET_BYTES_MAX: usize = 256 << 20;
const ENTRY_BYTES: usize = 64;
const DEPTH_MAX: usize = 32;
/// The bytes of a bucket before its inline leaf.
const BUCKET_BYTES: usize = 16;

type See<'s> = &'s mut dyn FnMut(Bytes, Bytes) -> io::Result<()>;

/// See the module.
pub struct Reader<R> {
    source: R,
    meta: Meta,
    buckets: BTreeMap<Bytes, Bytes>,
    /// How many pages the present scan may still read. A file whose pages form a cycle uses them up.
    pages_left: u64,
}

#[derive(Clone, Copy)]
struct Meta {
    page_bytes: u64,
    root: u64,
    page_count: u64,
    transaction: u64,
}

impl<R: Read + Seek> Reader<R> {
    /// Reads the list of buckets.
    pub fn open(mut source: R) -> io::Result<Self> {
        let first = Meta::read(&mut source, 0);
        let second = Meta::read(&mut source, first.map_or(4_096, |meta| meta.page_bytes));
        let meta = first.into_iter().chain(second).max_by_key(|meta| meta.transaction);
        let meta = meta.ok_or_else(|| io::Error::other("this is not a snapshot of Quorate or etcd"))?;
        ensure(meta.page_count <= source.seek(SeekFrom::End(0))? / meta.page_bytes, "its end is missing")?;
        let mut reader = Self { source, meta, buckets: BTreeMap::new(), pages_left: 0 };
        let root = [meta.root.to_le_bytes(), [0; 8]].concat().into();
        reader.buckets = collect(|see| reader.scan_tree(&root, see))?;
        Ok(reader)
    }

    /// The file.
    pub fn source(&mut self) -> &mut R {
        &mut self.source
    }

    /// Whether there is a bucket with this name.
    pub fn has(&self, bucket: &str) -> bool {
        self.buckets.contains_key(bucket.as_bytes())
    }

    /// Calls `see` with each entry of a bucket, in strictly ascending order. A missing bucket is empty.
    pub fn scan(&mut self, bucket: &str, see: See<'_>) -> io::Result<()> {
        self.buckets.get(bucket.as_bytes()).cloned().map_or(Ok(()), |bucket| self.scan_tree(&bucket, see))
    }

    /// All entries of a small bucket.
    pub fn all(&mut self, bucket: &str) -> io::Result<BTreeMap<Bytes, Bytes>> {
        collect(|see| self.scan(bucket, see))
    }

    fn scan_tree(&mut self, bucket: &Bytes, see: See<'_>) -> io::Result<()> {
        ensure(bucket.len() >= BUCKET_BYTES, "a bucket is too short")?;
        self.pages_left = self.meta.page_count;
        let root = match (&bucket[..]).get_u64_le() {
            0 => bucket.slice(BUCKET_BYTES..),
            page => self.node(page)?,
        };
        let mut last = None;
        self.walk(root, 0, &mut |key, value| {
            ensure(last.replace(key.clone()).is_none_or(|last| last < key), "keys are out of order")?;
            see(key, value)
        })
    }

    fn walk(&mut self, node: Bytes, depth: usize, see: See<'_>) -> io::Result<()> {
        let mut head = node.get(8..HEAD_BYTES).ok_or_else(|| damaged("a page is too short"))?;
        let (kind, count) = (head.get_u16_le(), usize::from(head.get_u16_le()));
        let table = node.get(HEAD_BYTES..HEAD_BYTES + count * ELEMENT_BYTES);
        let elements = table.ok_or_else(|| damaged("a page has too many elements"))?.chunks(ELEMENT_BYTES);
        if kind == BRANCH {
            ensure(depth < DEPTH_MAX, "its pages form no tree")?;
            let children: Vec<u64> = elements.map(|element| (&element[8..]).get_u64_le()).collect();
            drop(node);
            return children
                .into_iter()
                .try_for_each(|page| self.node(page).and_then(|child| self.walk(child, depth + 1, see)));
        }
        ensure(kind == LEAF, "a page is of an unknown kind")?;
        let mut used = 0;
        for (at, element) in elements.enumerate() {
            let field = |number: usize| u64::from((&element[4 * number..]).get_u32_le());
            let key = (HEAD_BYTES + at * ELEMENT_BYTES) as u64 + field(1);
            let (value, end) = (key + field(2), key + field(2) + field(3));
            ensure(used <= key && end <= node.len() as u64, "an entry is out of its place")?;
            used = end;
            see(node.slice(key as usize..value as usize), node.slice(value as usize..end as usize))?;
        }
        Ok(())
    }

    fn node(&mut self, page: u64) -> io::Result<Bytes> {
        let Meta { page_bytes, page_count, .. } = self.meta;
        ensure((2..page_count).contains(&page), "a page is outside the file")?;
        let mut node = vec![0; page_bytes as usize];
        self.source.seek(SeekFrom::Start(page * page_bytes))?;
        self.source.read_exact(&mut node)?;
        let pages = 1 + u64::from((&node[12..]).get_u32_le());
        ensure((&node[..]).get_u64_le() == page, "a page has the wrong number")?;
        ensure(page + pages <= page_count && pages * page_bytes <= NODE_BYTES_MAX, "a page is too long")?;
        self.pages_left = self.pages_left.checked_sub(pages).ok_or_else(|| damaged("its pages form no tree"))?;
        node.resize((pages * page_bytes) as usize, 0);
        self.source.read_exact(&mut node[page_bytes as usize..])?;
        Ok(node.into())
    }
}

impl Meta {
    fn read(source: &mut (impl Read + Seek), offset: u64) -> Option<Self> {
        let mut bytes = [0; META_BYTES + 8];
        source.seek(SeekFrom::Start(offset + HEAD_BYTES as u64)).and_then(|_| source.read_exact(&mut bytes)).ok()?;
        let mut fields = &bytes[..];
        let [magic, version, page_bytes, _] = [(); 4].map(|()| fields.get_u32_le());
        let [root, _, _, page_count, transaction, sum] = [(); 6].map(|()| fields.get_u64_le());
        let is_valid = (magic, version, sum) == (MAGIC, VERSION, checksum(&bytes[..META_BYTES]));
        let meta = Self { page_bytes: page_bytes.into(), root, page_count, transaction };
        (is_valid && (512..=1 << 20).contains(&page_bytes)).then_some(meta)
    }
}

fn collect(scan: impl FnOnce(See<'_>) -> io::Result<()>) -> io::Result<BTreeMap<Bytes, Bytes>> {
    let (mut entries, mut bytes) = (BTreeMap::new(), 0);
    scan(&mut |key, value| {
        bytes += ENTRY_BYTES + key.len() + value.len();
        entries.insert(Bytes::copy_from_slice(&key), Bytes::copy_from_slice(&value)); // a slice would hold its whole page
        ensure(bytes <= BUCKET_BYTES_MAX, "a bucket is too large")
    })?;
    Ok(entries)
}
