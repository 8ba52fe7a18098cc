//! The operation ids that this node gives to the writes that it forwards. Such an id allows this node to send the write
//! to another member when the first one crashes: the store applies a write with a known id only once (`kv::once`).

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use quorate_kv::once::ForwardedId;

use crate::lock;

/// The writes that one gateway has forwarded, and that are still unanswered.
#[derive(Debug)]
pub struct InFlight {
    /// A random number that identifies the gateway. If the machine provides no randomness, writes get no ids.
    session: Option<u64>,
    writes: Mutex<Writes>,
}

#[derive(Debug, Default)]
struct Writes {
    newest: u64,
    numbers: BTreeSet<u64>,
}

impl Default for InFlight {
    fn default() -> Self {
        Self { session: getrandom::u64().ok(), writes: Mutex::default() }
    }
}

impl InFlight {
    /// Assigns an id to a new write.
    pub fn begin(self: &Arc<Self>) -> Option<WriteId> {
        let session = self.session?;
        let mut writes = lock(&self.writes);
        writes.newest += 1;
        let number = writes.newest;
        writes.numbers.insert(number);
        let finished_below = *writes.numbers.first().expect("one was put in");
        Some(WriteId { in_flight: Arc::clone(self), id: ForwardedId { session, number, finished_below } })
    }
}

/// The id of a forwarded write. The write counts as unanswered until this is dropped.
pub struct WriteId {
    in_flight: Arc<InFlight>,
    id: ForwardedId,
}

impl WriteId {
    /// The id in the store's encoding.
    pub fn bytes(&self) -> Bytes {
        self.id.id()
    }
}

impl Drop for WriteId {
    fn drop(&mut self) {
        lock(&self.in_flight.writes).numbers.remove(&self.id.number);
    }
}
