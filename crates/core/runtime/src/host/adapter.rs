//! The adapter between a host and the code outside of the system of processes: it turns requests into messages, and messages into answers.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_model::label::Labelled;
use quorate_model::{Instant, NodeId, Pid, Process, Wire};
use quorate_protocols::operation::Condition;

use super::driver::Driver;
use crate::net::Net;
use crate::wal::Wal;

/// The code that embeds a host.
pub trait HostAdapter<P: Process> {
    /// A request from outside the system.
    type Request: Send + 'static;

    /// Handles a request, usually by sending a message to a process with [`AdapterContext::push`].
    fn on_request(&mut self, request: Self::Request, cx: &mut AdapterContext<'_, P>);

    /// Handles a message from a process to an outside pid. All records that the message depends on are durable.
    fn on_message(&mut self, from: Pid, to: Pid, message: P::Message, cx: &mut AdapterContext<'_, P>);

    /// Called after each batch, before the host submits its records and sends its messages.
    fn after_batch(&mut self, _cx: &mut AdapterContext<'_, P>) {}

    /// Called when syncs are delayed by `time` however good the disk is, before any process can notice the delay.
    fn on_excuse(&mut self, _time: Duration, _cx: &mut AdapterContext<'_, P>) {}

    /// Whether the log, which has grown enough, may be compacted now. Called again after each batch until it may.
    fn may_compact(&mut self, _cx: &mut AdapterContext<'_, P>) -> bool {
        true
    }

    /// Whether the log must be compacted although it has not grown, because state that was recorded last is needed at the start of the log.
    /// Called after each batch.
    fn wants_compaction(&mut self, _cx: &mut AdapterContext<'_, P>) -> bool {
        false
    }

    /// Whether the records before a base of [`AdapterContext::compact_ahead`] may go, once no process needs them.
    fn may_cut(&mut self, _cx: &mut AdapterContext<'_, P>) -> bool {
        true
    }

    /// Called when a compaction of the log has started.
    fn compaction_began(&mut self, _cx: &mut AdapterContext<'_, P>) {}
}

/// Too many messages are waiting. The message was not accepted, and the client should get the answer "busy".
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("busy: too much waits for the processes of this node")]
pub struct Busy;

/// What an adapter can use while it handles an event.
pub struct AdapterContext<'a, P: Process> {
    /// The chip clock at the start of the batch.
    pub now: Instant,
    pub(super) driver: &'a mut Driver<P>,
    pub(super) links: &'a mut Net<P::Message>,
}

impl<P: Process> AdapterContext<'_, P>
where
    P::Message: Wire + Labelled + Send + 'static,
    P::Timer: Labelled,
    P::Record: Wire + Send + 'static,
{
    /// Sends a message to a process, usually from an outside pid of this node.
    ///
    /// # Errors
    /// If the receiver runs on this node and too many messages are waiting.
    pub fn push(&mut self, from: Pid, to: Pid, message: impl Into<P::Message>) -> Result<(), Busy> {
        self.driver.push(from, to, message.into(), self.links)
    }

    /// The process `pid`, if this node runs it.
    #[must_use]
    pub fn process(&self, pid: Pid) -> Option<&P> {
        self.driver.process(pid)
    }

    /// Replaces the set of other nodes, each with its address; see [`Net::set_peers`].
    pub fn set_peers(&mut self, peers: &BTreeMap<NodeId, String>) {
        self.links.set_peers(peers);
    }

    /// See [`Net::take_condition`].
    pub fn take_condition(&mut self) -> Option<Condition> {
        self.links.take_condition()
    }

    /// See [`Net::take_rerouted`].
    pub fn take_rerouted(&mut self) -> bool {
        self.links.take_rerouted()
    }

    /// Writes a base without what the processes have applied, unless the last such base still waits. The adapter sees to it that their own
    /// storage catches up, and the host then removes the records before the base.
    pub fn compact_ahead(&mut self) {
        self.driver.compact_ahead();
    }

    /// The log, with its size and counters.
    #[must_use]
    pub fn wal(&self) -> &Wal {
        self.driver.wal()
    }

    /// Whether new work should be refused (backpressure): the log is full, or too much is waiting for the disk or for the processes.
    #[must_use]
    pub fn is_overloaded(&self) -> bool {
        self.driver.is_overloaded()
    }
}
