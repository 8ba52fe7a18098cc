//! Reads that wait on a member, until its log is applied far enough.
//!
//! The member asks the tail or the leader for that index, and one request serves all waiting reads. A read that arrives while a request is
//! in flight waits for the next request, because the index must be determined after the read arrived.
//!
//! Source: Terrace and Freedman, "Object Storage on CRAQ", USENIX ATC 2009, section 2.3 (version queries); Ongaro, "Consensus: Bridging
//! Theory and Practice", 2014, section 6.4 (read index).

use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::mem;

use super::OperationId;

/// A read that waits.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct Read<Q> {
    /// The client's name for it.
    pub operation: OperationId,
    /// What it reads.
    pub query: Q,
}

/// The reads that wait on one member. `K` names a request for the index to wait for; no other request of any epoch has the same name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct Reads<Q, K> {
    /// The request whose answer is awaited.
    open_request: Option<K>,
    /// The reads that arrived before that request was sent.
    asked: Vec<Read<Q>>,
    /// The reads that arrived later.
    waiting: Vec<Read<Q>>,
    /// The reads that know their index, and wait until it is applied.
    bound: VecDeque<(u64, Read<Q>)>,
    /// The ids of all waiting reads, so that a retried read is not queued twice.
    open: BTreeSet<OperationId>,
}

impl<Q, K: Copy + PartialEq> Reads<Q, K> {
    /// No reads.
    pub fn new() -> Self {
        Self {
            open_request: None,
            asked: Vec::new(),
            waiting: Vec::new(),
            bound: VecDeque::new(),
            open: BTreeSet::new(),
        }
    }

    /// The request whose answer is awaited.
    pub fn open_request(&self) -> Option<K> {
        self.open_request
    }

    /// Whether reads wait for the log to be applied further.
    pub fn wait_for_log(&self) -> bool {
        !self.bound.is_empty()
    }

    /// Lets a read wait for the answer to a request. Returns whether the read is new.
    pub fn wait(&mut self, read: Read<Q>) -> bool {
        let is_new = self.open.insert(read.operation);
        if is_new {
            self.waiting.push(read);
        }
        is_new
    }

    /// Lets a read wait until everything up to `index` is applied.
    pub fn wait_for(&mut self, index: u64, read: Read<Q>) {
        if self.open.insert(read.operation) {
            self.bound.push_back((index, read));
        }
    }

    /// Lets all reads that have no index yet wait until `index` is applied. The other reads keep their indexes.
    pub fn wait_for_all(&mut self, index: u64) {
        self.open_request = None;
        let reads = self.asked.drain(..).chain(self.waiting.drain(..));
        self.bound.extend(reads.map(|read| (index, read)));
    }

    /// The request to send now, if reads wait for one and none is in flight. `name` derives its name from the id of the newest read.
    pub fn next_request(&mut self, name: impl FnOnce(OperationId) -> K) -> Option<K> {
        if self.open_request.is_none()
            && let Some(last) = self.waiting.last()
        {
            self.open_request = Some(name(last.operation));
            self.asked = mem::take(&mut self.waiting);
            return self.open_request;
        }
        None
    }

    /// The answer to a request came: everything up to `index` must be applied.
    pub fn on_answer(&mut self, request: K, index: u64) {
        if self.open_request == Some(request) {
            self.open_request = None;
            self.bound.extend(self.asked.drain(..).map(|read| (index, read)));
        } // otherwise it answers an earlier request
    }

    /// The reads that may be answered when everything up to `index` is applied.
    pub fn ready(&mut self, index: u64) -> Vec<Read<Q>> {
        if self.bound.iter().all(|(bound, _)| *bound > index) {
            return Vec::new();
        }
        let (ready, rest): (Vec<_>, Vec<_>) = self.bound.drain(..).partition(|(bound, _)| *bound <= index);
        self.bound = rest.into();
        for (_, read) in &ready {
            self.open.remove(&read.operation);
        }
        ready.into_iter().map(|(_, read)| read).collect()
    }
}
