//! Packed keys: the sorted keys of one node of a tree, with their common beginning stored once.
//!
//! Neighbouring keys begin alike (`/registry/pods/…`). So a search compares the common beginning once, and then only the rest of each
//! key. The first eight bytes of each rest are stored together as numbers, and mostly decide the comparison. A search then reads a few
//! cache lines. If each key were stored separately, each comparison would cost a cache miss, and each key some 60 bytes for pointers and
//! the allocator.

use alloc::vec::Vec;
use core::cmp::Ordering;

use arrayvec::ArrayVec;
use bytes::Bytes;

/// At most `N` different keys, in order.
#[derive(Clone, Debug, Default)]
pub(crate) struct Keys<const N: usize> {
    /// The first bytes of the rest of each key, as numbers with the same order; missing bytes are zero.
    heads: ArrayVec<u64, N>,
    /// Where the rest of each key ends in `bytes`.
    ends: ArrayVec<u32, N>,
    shared: usize,
    /// The common beginning, then the rest of each key.
    bytes: Vec<u8>,
}

fn head_of(rest: &[u8]) -> u64 {
    if let Some(head) = rest.first_chunk() {
        return u64::from_be_bytes(*head);
    }
    rest.iter().zip((0..8).rev()).fold(0, |head, (byte, place)| head | u64::from(*byte) << (8 * place))
}

impl<const N: usize> Keys<N> {
    pub fn len(&self) -> usize {
        self.ends.len()
    }

    /// How many bytes the keys take.
    pub fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// The index of `key`, or the index at which to insert it.
    pub fn search(&self, key: &[u8]) -> Result<usize, usize> {
        let shared = &self.bytes[..self.shared];
        let Some(rest) = key.strip_prefix(shared) else {
            return Err(if key < shared { 0 } else { self.len() });
        };
        let head = head_of(rest);
        let mut low = self.heads.partition_point(|&own| own < head);
        let mut high = low;
        while high < self.len() && self.heads[high] == head {
            high += 1;
        }
        while low < high {
            let middle = usize::midpoint(low, high);
            match self.rest(middle).cmp(rest) {
                Ordering::Less => low = middle + 1,
                Ordering::Greater => high = middle,
                Ordering::Equal => return Ok(middle),
            }
        }
        Err(low)
    }

    fn start(&self, index: usize) -> usize {
        if index == 0 { self.shared } else { self.ends[index - 1] as usize }
    }

    fn rest(&self, index: usize) -> &[u8] {
        &self.bytes[self.start(index)..self.ends[index] as usize]
    }

    fn write(&self, index: usize, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.bytes[..self.shared]);
        out.extend_from_slice(self.rest(index));
    }

    /// The key at `index`.
    pub fn get(&self, index: usize) -> Vec<u8> {
        let mut key = Vec::with_capacity(self.shared + self.rest(index).len());
        self.write(index, &mut key);
        key
    }

    /// The keys from `index` on in one buffer, and where each of them ends in it.
    pub fn unpack(&self, index: usize) -> (Bytes, Vec<u32>) {
        let count = self.len() - index;
        let mut buffer = Vec::with_capacity(self.bytes.len() - self.start(index) + count * self.shared);
        let mut ends = Vec::with_capacity(count);
        for index in index..self.len() {
            self.write(index, &mut buffer);
            ends.push(buffer.len() as u32);
        }
        (Bytes::from(buffer), ends)
    }

    /// Inserts a key at the index that [`Keys::search`] returned for it.
    pub fn insert(&mut self, index: usize, key: &[u8]) {
        if self.ends.is_empty() {
            self.bytes = key.to_vec();
            self.shared = key.len();
        } else if !key.starts_with(&self.bytes[..self.shared]) {
            *self = self.packed(0, self.len(), common(&self.bytes[..self.shared], key));
        }
        let rest = &key[self.shared..];
        let at = self.start(index);
        let end = self.bytes.len();
        self.bytes.extend_from_slice(rest);
        if at < end {
            self.bytes.copy_within(at..end, at + rest.len());
            self.bytes[at..at + rest.len()].copy_from_slice(rest);
        }
        self.heads.insert(index, head_of(rest));
        self.ends.insert(index, at as u32);
        self.ends[index..].iter_mut().for_each(|end| *end += rest.len() as u32);
    }

    pub fn remove(&mut self, index: usize) {
        let (start, end) = (self.start(index), self.ends[index] as usize);
        self.bytes.drain(start..end);
        self.heads.remove(index);
        self.ends.remove(index);
        self.ends[index..].iter_mut().for_each(|later| *later -= (end - start) as u32);
    }

    /// Removes the keys from `index` on and returns them.
    pub fn split_off(&mut self, index: usize) -> Self {
        let right = self.repacked(index, self.len());
        *self = self.repacked(0, index);
        right
    }

    /// Appends keys that are all greater than the present ones.
    pub fn append(&mut self, right: &Self) {
        if right.len() == 0 {
            return;
        }
        if self.len() == 0 {
            *self = right.clone();
            return;
        }
        let common = common(&self.bytes[..self.shared], &right.bytes[..right.shared]);
        let mut joined = self.packed(0, self.len(), common);
        let right = right.packed(0, right.len(), common);
        let moved = (joined.bytes.len() - common) as u32;
        joined.heads.extend(right.heads.iter().copied());
        joined.bytes.extend_from_slice(&right.bytes[common..]);
        joined.ends.extend(right.ends.iter().map(|end| end + moved));
        *self = joined;
    }

    /// The keys from `from` to before `to`, with their whole common beginning stored once.
    fn repacked(&self, from: usize, to: usize) -> Self {
        if from == to {
            return Self::default();
        }
        // The keys are sorted, so all of them share what the first and the last one share.
        let shared = self.shared + common(self.rest(from), self.rest(to - 1));
        self.packed(from, to, shared)
    }

    /// The keys from `from` to before `to`, with `shared` bytes of their common beginning stored once.
    fn packed(&self, from: usize, to: usize, shared: usize) -> Self {
        let mut bytes = Vec::with_capacity(self.bytes.len());
        let (mut heads, mut ends) = (ArrayVec::new(), ArrayVec::new());
        bytes.extend_from_slice(&self.bytes[..self.shared.min(shared)]);
        if shared > self.shared {
            bytes.extend_from_slice(&self.rest(from)[..shared - self.shared]);
        }
        for index in from..to {
            let start = bytes.len();
            if shared < self.shared {
                bytes.extend_from_slice(&self.bytes[shared..self.shared]);
                bytes.extend_from_slice(self.rest(index));
            } else {
                bytes.extend_from_slice(&self.rest(index)[shared - self.shared..]);
            }
            heads.push(head_of(&bytes[start..]));
            ends.push(bytes.len() as u32);
        }
        Self { heads, ends, shared, bytes }
    }
}

/// The length of the common beginning of two keys.
pub(crate) fn common(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(one, other)| one == other).count()
}
