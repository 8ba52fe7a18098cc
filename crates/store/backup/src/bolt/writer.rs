//! Writes a bbolt file in one pass, from the leaves up. It holds one unfinished node for each level of a tree.

use std::collections::BTreeMap;
use std::io::{self, Seek, Write};

use bytes::{BufMut as _, Bytes};

use super::{BRANCH, ELEMENT_BYTES, HEAD_BYTES, LEAF, MAGIC, META, VERSION, checksum};

const PAGE_BYTES: usize = 4_096;
/// A node takes several pages, so that values of a few kilobytes waste little space.
const NODE_BYTES: usize = 4 * PAGE_BYTES;
/// The flag of an element whose value is a bucket.
const BUCKET: u32 = 1;
const NO_FREE_LIST: u64 = u64::MAX;

/// See the module.
pub struct Writer<W> {
    out: W,
    page_count: u64,
    /// The leaf comes first.
    levels: Vec<Node>,
    leaf_flags: u32,
    roots: BTreeMap<String, u64>,
}

#[derive(Default)]
struct Node {
    /// In a branch, the value is the number of the child's page.
    elements: Vec<(Bytes, Bytes)>,
    bytes: usize,
}

impl Node {
    fn push(&mut self, key: Bytes, value: Bytes) {
        self.bytes += ELEMENT_BYTES + key.len() + value.len();
        self.elements.push((key, value));
    }
}

impl<W: Write + Seek> Writer<W> {
    /// Begins a file in the empty `out`.
    pub fn new(mut out: W) -> io::Result<Self> {
        out.write_all(&[0; 2 * PAGE_BYTES])?;
        Ok(Self { out, page_count: 2, levels: vec![Node::default()], leaf_flags: 0, roots: BTreeMap::new() })
    }

    /// Adds an entry to the present bucket. Keys must ascend.
    pub fn push(&mut self, key: Bytes, value: Bytes) -> io::Result<()> {
        if self.levels[0].elements.last().is_some_and(|(last, _)| *last >= key) {
            return Err(io::Error::other("the keys of a bucket are out of order"));
        }
        self.push_at(0, key, value)
    }

    /// Makes a bucket of the entries since the previous one.
    pub fn end_bucket(&mut self, name: &str) -> io::Result<()> {
        let root = self.end_tree()?;
        self.roots.insert(name.to_owned(), root);
        Ok(())
    }

    /// Completes the file.
    pub fn finish(mut self) -> io::Result<W> {
        self.leaf_flags = BUCKET;
        for (name, root) in std::mem::take(&mut self.roots) {
            self.push(name.into(), [root.to_le_bytes(), [0; 8]].concat().into())?;
        }
        let root = self.end_tree()?;
        self.out.rewind()?;
        for number in 0..2 {
            let mut page = head(number, META, 0, 1);
            page.extend([MAGIC, VERSION, PAGE_BYTES as u32, 0].map(u32::to_le_bytes).as_flattened());
            page.extend([root, 0, NO_FREE_LIST, self.page_count, number].map(u64::to_le_bytes).as_flattened());
            page.put_u64_le(checksum(&page[HEAD_BYTES..]));
            page.resize(PAGE_BYTES, 0);
            self.out.write_all(&page)?;
        }
        Ok(self.out)
    }

    fn push_at(&mut self, level: usize, key: Bytes, value: Bytes) -> io::Result<()> {
        if level == self.levels.len() {
            self.levels.push(Node::default());
        }
        let node = &mut self.levels[level];
        node.push(key, value);
        // bbolt panics when it deletes below a branch that has only one child.
        let len_min = if level == 0 { 1 } else { 2 };
        if HEAD_BYTES + node.bytes <= NODE_BYTES || node.elements.len() < 2 * len_min {
            return Ok(());
        }
        let mut full = std::mem::take(node).elements;
        full.drain(full.len() - len_min..).for_each(|(key, value)| node.push(key, value));
        self.write_child(level, &full)
    }

    /// Writes all unfinished nodes, and returns the page of the root.
    fn end_tree(&mut self) -> io::Result<u64> {
        let mut level = 0;
        loop {
            let elements = std::mem::take(&mut self.levels[level]).elements;
            if level + 1 == self.levels.len() {
                self.levels.truncate(1);
                return self.write_node(level, &elements);
            }
            self.write_child(level, &elements)?;
            level += 1;
        }
    }

    fn write_child(&mut self, level: usize, elements: &[(Bytes, Bytes)]) -> io::Result<()> {
        let page = self.write_node(level, elements)?;
        self.push_at(level + 1, Bytes::copy_from_slice(&elements[0].0), page.to_le_bytes().to_vec().into())
    }

    fn write_node(&mut self, level: usize, elements: &[(Bytes, Bytes)]) -> io::Result<u64> {
        let (mut table, mut data) = (Vec::<u8>::new(), Vec::new());
        for (at, (key, value)) in elements.iter().enumerate() {
            let distance = ((elements.len() - at) * ELEMENT_BYTES + data.len()) as u32;
            data.extend_from_slice(key);
            if level == 0 {
                let fields = [self.leaf_flags, distance, key.len() as u32, value.len() as u32];
                table.extend(fields.map(u32::to_le_bytes).as_flattened());
                data.extend_from_slice(value);
            } else {
                table.extend([distance, key.len() as u32].map(u32::to_le_bytes).as_flattened());
                table.extend_from_slice(value);
            }
        }
        let (page, pages) = (self.page_count, (HEAD_BYTES + table.len() + data.len()).div_ceil(PAGE_BYTES));
        let mut node =
            [head(page, if level == 0 { LEAF } else { BRANCH }, elements.len(), pages), table, data].concat();
        node.resize(pages * PAGE_BYTES, 0);
        self.out.write_all(&node)?;
        self.page_count += pages as u64;
        Ok(page)
    }
}

fn head(page: u64, kind: u16, count: usize, pages: usize) -> Vec<u8> {
    let mut head = page.to_le_bytes().to_vec();
    head.put_u16_le(kind);
    head.put_u16_le(u16::try_from(count).expect("a node ends long before it has so many elements"));
    head.put_u32_le(pages as u32 - 1);
    head
}
