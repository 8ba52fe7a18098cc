//! A state machine that a replicated log drives. It is deterministic, so it is the same on every node.
//!
//! Source: Schneider, "Implementing Fault-Tolerant Services Using the State Machine Approach", 1990.

use core::fmt::Debug;

use bytes::Bytes;

use crate::codec::{DecodeError, Wire};

/// What a log drives. Two machines that applied the same commands in the same order are equal and gave the same answers.
pub trait Machine: Clone + Debug {
    /// A change, as the log holds it.
    type Command: Clone + Debug;
    /// A question that changes nothing.
    type Query: Clone + Debug;
    /// The answer to a command or a query. The answers to commands are stored, so they have bytes.
    type Answer: Clone + Debug + Wire;
    /// The whole state, to start another machine from.
    type Snapshot: Clone + Debug;

    /// Applies the command at `index` of the log.
    fn apply(&mut self, index: u64, command: &Self::Command) -> Self::Answer;

    /// Applies the command like [`Machine::apply`], for a caller that can use only an answer of up to about `answer_bytes_max` bytes. The
    /// answer may be missing if it would be longer. The state afterwards does not depend on the bound.
    fn apply_for(&mut self, index: u64, command: &Self::Command, answer_bytes_max: usize) -> Option<Self::Answer> {
        let _ = answer_bytes_max;
        Some(self.apply(index, command))
    }

    /// Answers a question from the present state.
    fn read(&self, query: &Self::Query) -> Self::Answer;

    /// Whether `command` could change the answer to `query`. The result may be wrongly true, but never wrongly false.
    fn touches(command: &Self::Command, query: &Self::Query) -> bool;

    /// A number that never falls, and that grows with every change that clients can see: a cheap way to notice a change.
    fn mark(&self) -> u64 {
        0
    }

    /// The whole state.
    fn snapshot(&self) -> Self::Snapshot;

    /// Replaces the whole state.
    fn restore(&mut self, snapshot: Self::Snapshot);

    /// The page of `snapshot` that begins at `at`, and where the next page begins. The first page begins at the empty position, and
    /// positions grow. A page has about `bytes_max` bytes, but at least one entry.
    fn page(snapshot: &Self::Snapshot, at: &[u8], bytes_max: usize) -> (Bytes, Option<Bytes>);

    /// An empty machine to copy into. If this machine has its own storage, the new one gets storage beside it. A restart before all
    /// pages are pasted and a checkpoint of the new machine is durable loses the new machine; a restart after that loses this one.
    fn blank(&self) -> Self;

    /// Adds the next page to a blank machine.
    ///
    /// # Errors
    /// When the page cannot come from such a machine. The blank machine is unusable then.
    fn paste(&mut self, page: Bytes) -> Result<(), DecodeError>;

    /// Completes a blank machine after its last page.
    ///
    /// # Errors
    /// When pages are missing. The machine is unusable then.
    fn pasted(&mut self) -> Result<(), DecodeError> {
        Ok(())
    }

    /// Whether the machine's own storage has so much to do that the next page should wait.
    fn is_busy(&self) -> bool {
        false
    }

    /// What the machine's own storage holds after a restart: the index of the last command in it, and the bytes that
    /// [`Machine::checkpoint`] stored beside the state. `None` for a machine without storage of its own.
    fn recovered(&self) -> Option<(u64, Bytes)> {
        None
    }

    /// The index of the last command that is durable in the machine's own storage; `None` for a machine without one.
    fn stored(&self) -> Option<u64> {
        None
    }

    /// About how many bytes `command` takes in a log or a message. Batches are bounded by this.
    fn weight(command: &Self::Command) -> usize {
        let _ = command;
        1
    }

    /// About how many bytes `answer` takes. What members store for each other is bounded by this.
    fn answer_weight(answer: &Self::Answer) -> usize {
        answer.to_bytes().len()
    }

    /// Says that `command` will probably be applied soon, so that the machine can fetch what it will read. Changes no state.
    fn prefetch(&self, command: &Self::Command) {
        let _ = command;
    }

    /// Does some of the work that can wait until there is little else to do. No read can tell the difference.
    fn sweep(&mut self) {}

    /// Begins to make the state after the command at `index` durable in the machine's own storage, together with `log_state`, which is what
    /// the log itself must know at that index. Does not wait until both are durable: [`Machine::stored`] tells. A machine without storage
    /// ignores the call.
    fn checkpoint(&mut self, index: u64, log_state: Bytes) {
        let _ = (index, log_state);
    }
}
