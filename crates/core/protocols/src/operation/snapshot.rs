//! A snapshot that comes from another node, page by page, into a machine of its own.
//!
//! The node uses its old machine until the new one is complete and durable. Pages are volatile: after a restart the copy starts over.

use bytes::Bytes;
use quorate_model::{Machine, Wire, wire_enum};

/// What follows a page of a snapshot.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Next<E> {
    /// A page that begins here.
    Page(Bytes),
    /// No further page. This is the metadata of the snapshot, which the pages do not contain.
    End(E),
}

/// The part of a snapshot that has arrived.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct SnapshotIn<M, E> {
    /// The last index of the log that the snapshot contains.
    index: u64,
    /// Where the next page begins.
    at: Bytes,
    /// The machine that receives the pages.
    machine: M,
    /// The metadata that came with the last page.
    end: Option<E>,
}

/// The received pages do not form a valid machine. Fetching them again would not help.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Unusable;

impl<M, E> SnapshotIn<M, E> {
    /// Starts to receive a snapshot of the log up to `index` into a `blank` machine.
    pub fn new(index: u64, blank: M) -> Self {
        Self { index, at: Bytes::new(), machine: blank, end: None }
    }

    /// The last index of the log that is in it.
    pub fn index(&self) -> u64 {
        self.index
    }

    /// Where the next page begins.
    pub fn at(&self) -> &Bytes {
        &self.at
    }

    /// Whether the page at position `at` of the snapshot up to `index` is the next one.
    pub fn is_next(&self, index: u64, at: &Bytes) -> bool {
        self.index == index && self.at == *at && !self.is_whole()
    }

    /// The machine that receives the pages.
    pub fn machine(&self) -> &M {
        &self.machine
    }

    /// The machine, for changes that do not affect its replicated state.
    pub fn machine_mut(&mut self) -> &mut M {
        &mut self.machine
    }

    /// Whether all pages came.
    pub fn is_whole(&self) -> bool {
        self.end.is_some()
    }

    /// The index, the machine and the metadata. `None` if the last page has not arrived.
    pub fn into_parts(self) -> Option<(u64, M, E)> {
        let Self { index, machine, end, .. } = self;
        end.map(|end| (index, machine, end))
    }
}

impl<M: Machine, E: Wire> SnapshotIn<M, E> {
    /// Whether the machine's own storage holds all of it, if the machine has storage.
    pub fn is_durable(&self) -> bool {
        self.machine.stored().is_none_or(|stored| stored >= self.index)
    }

    /// Puts the next page into the machine. After the last page, the machine starts a checkpoint that includes the metadata. `is_ours`
    /// checks that the metadata is meant for this node.
    ///
    /// # Errors
    /// If the pages do not form a valid machine, or are meant for another node.
    pub fn paste(&mut self, page: Bytes, next: Next<E>, is_ours: impl FnOnce(&E) -> bool) -> Result<(), Unusable> {
        self.machine.paste(page).map_err(|_| Unusable)?;
        match next {
            Next::Page(next) if next > self.at => self.at = next,
            Next::Page(_) => return Err(Unusable), // the copy would never end
            Next::End(end) => {
                self.machine.pasted().map_err(|_| Unusable)?;
                if !is_ours(&end) {
                    return Err(Unusable);
                }
                self.machine.checkpoint(self.index, end.to_bytes());
                self.end = Some(end);
            }
        }
        Ok(())
    }
}

wire_enum! { Next<E>, "what follows a page",
    1 => Page(at),
    2 => End(end),
}
