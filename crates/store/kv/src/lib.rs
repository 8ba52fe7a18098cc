//! The key-value store: etcd's data model as a machine that a log drives.
//!
//! | file          | what                                                                        |
//! |---------------|-----------------------------------------------------------------------------|
//! | `command`     | what the store is asked and what it answers                                  |
//! | `check`       | what is refused without a store                                              |
//! | `budget`      | how much is read for an answer                                               |
//! | `table`       | the ordered map that contains the store; `layout` defines its keys, `record` its values |
//! | `memory`      | a table in memory, on a persistent `tree` of packed `keys`                   |
//! | `overlay`     | the changes of a table on disk, on the same tree                             |
//! | `view`        | the store at one moment: `range`, `walk`, `txn`, `watch`, `hash` read it     |
//! | `mvcc`        | one change: new versions at a new revision; `compact` forgets old ones       |
//! | `lease`       | keys that are deleted together; `expiry` measures their time, at the head    |
//! | `quota`       | when the store accepts no writes                                             |
//! | `copy`        | copying a store to another node, page by page                                |
//! | `history`     | the store as etcd's list of versions, for snapshots and imports              |
//! | `key_history` | the changes of one key, newest first                                         |
//! | `rebuilt`     | a store that is built from the keys of a replica that gossips                |
//! | `share`       | which keys of a hashed keyspace the store has, while the number of shards changes |
//! | `queue`       | the keys of a span by their age, for locks and elections                     |
//! | `range_tombstone` | many keys that are deleted at once, and buried later                     |
//! | `present`     | the keys that are not deleted, and the gaps between them                     |
//! | `previous`    | the previous versions of many deleted keys, read after the deletion          |
//! | `ranks`       | how many keys a span has, without looking at each                            |
//! | `once`        | commands with an id, which are done once, however often they are sent        |
//! | `prepared`    | branches of transactions over several stores, whose keys (a `span_set`) wait for the outcome |
//! | `lock`        | the requests from which etcd's clients build locks and elections             |
//! | `version`     | immutable versions of a base, and the details that refer to them             |
//! | `level`       | the feature level of the store                                               |
//! | `codec`       | commands and answers as bytes                                                |
//!
//! The same machine serves the `local`, `chain` and `consensus` replication kinds.
//!
//! The crate is `no_std`: it cannot read a clock, a socket, a file or a random source, so two stores that applied the same commands in
//! the same order are equal.
//!
//! The layers of rooms, highest first:
//!
//! ```text
//! copy expiry history key_history lock previous quota rebuilt span txn version walk weight
//! (view mvcc command codec check budget layout record            # one unit: a view holds each index and each
//!  range watch hash compact lease level mounted once prepared    # feature's state, and each of them reads
//!  present queue range_tombstone ranks share snapshot span_set)  # and changes a view
//! memory overlay
//! tree
//! derived keys table
//! ```
#![no_std]
extern crate alloc;

pub mod budget;
pub mod check;
mod codec;
mod command;
mod compact;
mod copy;
mod derived;
pub mod expiry;
mod hash;
mod history;
mod key_history;
mod keys;
mod layout;
pub mod lease;
mod level;
pub mod lock;
mod memory;
mod mounted;
mod mvcc;
pub mod once;
mod overlay;
pub mod prepared;
mod present;
mod previous;
mod queue;
mod quota;
mod range;
mod range_tombstone;
mod ranks;
mod rebuilt;
mod record;
pub mod share;
mod snapshot;
mod span;
mod span_set;
mod table;
#[cfg(test)]
mod tests;
mod tree;
mod txn;
pub mod version;
mod view;
mod walk;
pub mod watch;
mod weight;

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use quorate_model::{DecodeError, Machine, Wire};

pub use command::*;
pub use expiry::Expiry;
pub use hash::StateHash;
pub use history::HistoryEntry;
pub use layout::CURRENT;
pub use memory::MemoryTable;
pub use overlay::Overlay;
pub use share::{Reshard, Share};
pub use snapshot::{Chunk, Outline, Restore};
pub use table::{HEAD_BYTES, Head, Table};
pub use view::View;
pub use watch::{Change, Changes, Event, EventKind, Part};

use budget::Budget;
use derived::Derived;
use mvcc::Step;
use view::Meta;

/// The keys that a read will look at. An empty list stands for a read of leases or alarms, and [`Span::all`] includes these. A read at a
/// revision that the reader learned elsewhere must name [`Span::all`], since any write may be the one that reaches that revision.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Query(pub Vec<Span>);

/// The answer of a store.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Reply<T> {
    /// To a command.
    Done(Answer),
    /// To a query: the store at this moment, to read from. Boxed, since every message of a node would have its size.
    View(Box<View<T>>),
}

/// The store.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Kv<T> {
    view: View<T>,
    quota_bytes: u64,
    /// While pages are pasted: the counters that must match the entries in the end.
    pasting: Option<Meta>,
    compared: Option<Compared<T>>,
}

/// The store as it was at the last [`Command::Compare`]. While it is kept, old files stay on the disk.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Compared<T> {
    index: u64,
    view: View<T>,
    /// Set by the host, which cannot change the store itself.
    is_taken: Derived<Arc<AtomicBool>>,
}

impl<T> Compared<T> {
    fn is_taken(&self) -> bool {
        self.is_taken.load(Ordering::Relaxed)
    }
}

impl<T: Table + Default> Default for Kv<T> {
    fn default() -> Self {
        Self::new(T::default(), 0)
    }
}

impl<T: Table> Kv<T> {
    /// The store in `table`, new if the table is empty. It keeps `quota_bytes` for its host: see [`View::is_over_quota`].
    #[must_use]
    pub fn new(table: T, quota_bytes: u64) -> Self {
        Self { view: View::new(table), quota_bytes, pasting: None, compared: None }
    }

    /// The store at this moment.
    #[must_use]
    pub fn view(&self) -> &View<T> {
        &self.view
    }

    /// The store as it was at the last [`Command::Compare`], with the index of that command. The next command or sweep drops it.
    #[must_use]
    pub fn take_compared(&self) -> Option<(&u64, &View<T>)> {
        let Compared { index, view, is_taken } = self.compared.as_ref()?;
        is_taken.store(true, Ordering::Relaxed);
        Some((index, view))
    }

    /// Whether [`Machine::sweep`] has something to do.
    #[must_use]
    pub fn is_untidy(&self) -> bool {
        self.view.is_untidy() || self.compared.as_ref().is_some_and(Compared::is_taken)
    }

    /// The table that contains the store.
    #[must_use]
    pub fn table(&self) -> &T {
        &self.view.table
    }

    /// The quota in bytes; 0 is none.
    #[must_use]
    pub fn quota_bytes(&self) -> u64 {
        self.quota_bytes
    }

    /// Applies a command. If reading exceeds the budget, the answer is incomplete.
    fn apply_on(&mut self, index: u64, command: &Command, budget: &mut Budget) -> Answer {
        self.compared.take_if(|compared| compared.is_taken());
        match command {
            Command::Once { id, command } => self.once(index, id, command),
            command => {
                let answer = self.answer(index, command, budget);
                if *command == Command::Compare {
                    self.compared = Some(Compared { index, view: self.view.clone(), is_taken: Derived::default() });
                }
                answer
            }
        }
    }

    /// Carries out a command, even if reading exceeds the budget.
    fn run(&mut self, index: u64, command: &Command, budget: &mut Budget) -> Result<(Done, u32), Refused> {
        // The node that proposes a command checks the number of operations, which is a setting. This checks what the store relies on.
        check::command(command, usize::MAX)?;
        if let Some(refused) = self.view.forbidden(command) {
            return Err(refused);
        }
        if self.view.touches_others(command) {
            return Err(Refused::Elsewhere);
        }
        if self.view.holds_up(command) {
            return Err(Refused::Prepared);
        }
        let view = &mut self.view;
        match command {
            Command::Put(put) => {
                view.can_put(put)?;
                let mut step = Step::begin(view);
                let previous = step.put_and_answer(put, budget);
                Ok((Done::Put(previous), step.finish()))
            }
            Command::Delete(delete) => {
                let mut step = Step::begin(view);
                let (count, kvs) = step.delete_and_answer(delete, budget);
                Ok((Done::Delete(count, kvs), step.finish()))
            }
            Command::Txn(txn) => view.txn(txn, budget).map(|(done, changes)| (Done::Txn(done), changes)),
            Command::Compact(revision) => view.compact(*revision).map(|()| (Done::Compacted, 0)),
            Command::LeaseGrant { id, term_ms } => {
                view.grant(*id, *term_ms).map(|granted_ms| (Done::LeaseGranted(granted_ms), 0))
            }
            Command::LeaseProlong { id, term_ms } => {
                view.prolong(*id, *term_ms).map(|granted_ms| (Done::LeaseGranted(granted_ms), 0))
            }
            Command::LeaseRevoke(id) => view.revoke(*id).map(|changes| (Done::LeaseRevoked, changes)),
            Command::LeaseTakeOver => {
                view.take_over_leases(index);
                Ok((Done::LeasesTakenOver, 0))
            }
            Command::LeaseExpire { id, taken_over_at } => {
                view.expire(*id, *taken_over_at).map(|changes| (Done::LeaseRevoked, changes))
            }
            Command::AlarmRaise(alarm) => {
                view.raise(*alarm);
                Ok((Done::Alarms(alloc::vec![*alarm]), 0))
            }
            Command::AlarmLower(alarm) => {
                let lowered = view.lower(*alarm).then_some(*alarm);
                Ok((Done::Alarms(lowered.into_iter().collect()), 0))
            }
            Command::Mount { prefix, keyspace } => {
                view.mount(prefix, *keyspace);
                Ok((Done::Mounted, 0))
            }
            Command::Unmount { prefix, keyspace } => {
                view.unmount(prefix, Some(*keyspace));
                Ok((Done::Mounted, 0))
            }
            Command::Once { command, .. } => self.run(index, command, budget), // its id is new
            Command::Forget(up_to) => {
                view.forget_ids(*up_to);
                Ok((Done::Forgotten, 0))
            }
            Command::Level(level) => {
                view.raise_level(*level);
                Ok((Done::Levelled, 0))
            }
            Command::Compare => Ok((Done::ViewStored, 0)),
            Command::Reshard { claim, step } => view.reshard(*claim, step),
            Command::Prepare(branch) => view.prepare(branch).map(|done| (done, 0)),
            Command::Finish { run, commit } => {
                view.finish(index, run, commit.as_ref()).map(|changes| (Done::Finished, changes))
            }
        }
    }

    /// Carries out a command, and sweeps a little. If reading exceeds the budget, the answer is incomplete.
    fn answer(&mut self, index: u64, command: &Command, budget: &mut Budget) -> Answer {
        let outcome = self.run(index, command, budget);
        let changes = match &outcome {
            Ok((_, changes)) => *changes,
            Err(_) => 0,
        };
        // The versions that a write makes are in the digest already.
        let is_write = matches!(command, Command::Put(_) | Command::Delete(_) | Command::Txn(_) | Command::Once { .. });
        if outcome.is_ok() && !is_write {
            self.view.meta.digest = hash::fold_bytes(self.view.meta.digest, &command.to_bytes());
        }
        let written = changes.saturating_add(budget::pages(weight::weight(command)));
        let extra = if self.view.is_cold() { 0 } else { compact::SWEPT_PER_COMMAND };
        self.view.sweep(extra.saturating_add(written.saturating_mul(2)));
        Answer { revision: self.view.revision(), outcome: outcome.map(|(done, _)| done) }
    }
}

impl<T: Table> Machine for Kv<T> {
    type Command = Command;
    type Query = Query;
    type Answer = Reply<T>;
    type Snapshot = View<T>;

    fn apply(&mut self, index: u64, command: &Command) -> Reply<T> {
        Reply::Done(self.apply_on(index, command, &mut Budget::unlimited()))
    }

    fn apply_for(&mut self, index: u64, command: &Command, answer_bytes_max: usize) -> Option<Reply<T>> {
        let mut budget = Budget::for_answer(answer_bytes_max);
        let answer = self.apply_on(index, command, &mut budget);
        (!budget.is_over()).then_some(Reply::Done(answer))
    }

    fn prefetch(&self, command: &Command) {
        match command {
            Command::Put(put) => self.view.prefetch_for(put),
            Command::Delete(Delete { span: Span::Key(key), .. }) => _ = self.view.prefetch(key),
            Command::Txn(txn) => {
                for compare in &txn.compare {
                    if let (Span::Key(key), Operand::Value(_)) = (&compare.span, &compare.operand) {
                        self.view.prefetch(key);
                    }
                }
                for op in &txn.success {
                    match op {
                        Op::Put(put) => self.view.prefetch_for(put),
                        Op::Delete(Delete { span: Span::Key(key), .. }) => _ = self.view.prefetch(key),
                        _ => {}
                    }
                }
            }
            Command::Once { command, .. } => self.prefetch(command),
            _ => {} // it is rare, or its keys are neighbours
        }
    }

    fn read(&self, _: &Query) -> Reply<T> {
        Reply::View(Box::new(self.view.clone()))
    }

    fn touches(command: &Command, query: &Query) -> bool {
        let meets = |span: &Span| query.0.iter().any(|asked| asked.meets(span));
        match command {
            Command::Put(put) => query.0.iter().any(|asked| asked.contains(&put.key)) || reads_leases(query),
            Command::Delete(delete) => meets(&delete.span) || reads_leases(query),
            Command::Txn(txn) => writes_into(txn, query) || reads_leases(query),
            Command::Mount { prefix, .. } | Command::Unmount { prefix, .. } => meets(&Span::prefix(prefix.clone())),
            // Only the store knows which keys are deleted with a lease. A compaction ends all reads of old revisions, and another share
            // ends reads of many keys.
            Command::LeaseRevoke(_) | Command::LeaseExpire { .. } | Command::Compact(_) | Command::Reshard { .. } => {
                true
            }
            // A read that missed a branch would not wait for its outcome, which other stores may show already.
            Command::Prepare(_) | Command::Finish { .. } => true,
            Command::LeaseGrant { .. }
            | Command::LeaseProlong { .. }
            | Command::AlarmRaise(_)
            | Command::AlarmLower(_) => reads_leases(query) || query.0.iter().any(Span::is_all),
            Command::Once { command, .. } => Self::touches(command, query),
            Command::Forget(_) | Command::Level(_) | Command::Compare | Command::LeaseTakeOver => false, // no read sees a difference
        }
    }

    fn mark(&self) -> u64 {
        self.view.revision().0
    }

    fn snapshot(&self) -> View<T> {
        self.view.clone()
    }

    fn restore(&mut self, snapshot: View<T>) {
        (self.view, self.compared) = (snapshot, None);
    }

    fn page(snapshot: &View<T>, at: &[u8], bytes_max: usize) -> (Bytes, Option<Bytes>) {
        snapshot.page(at, bytes_max)
    }

    fn blank(&self) -> Self {
        Self::new(self.view.table.blank(), self.quota_bytes)
    }

    fn paste(&mut self, page: Bytes) -> Result<(), DecodeError> {
        self.paste_page(page)
    }

    fn pasted(&mut self) -> Result<(), DecodeError> {
        self.finish_paste()
    }

    fn is_busy(&self) -> bool {
        self.view.table.is_busy()
    }

    fn recovered(&self) -> Option<(u64, Bytes)> {
        self.view.table.recovered()
    }

    fn stored(&self) -> Option<u64> {
        self.view.table.stored()
    }

    fn weight(command: &Command) -> usize {
        weight::weight(command)
    }

    /// Counts without encoding the answer, which may have hundreds of megabytes.
    fn answer_weight(reply: &Reply<T>) -> usize {
        match reply {
            Reply::Done(answer) => weight::answer_weight(answer),
            Reply::View(_) => 0, // it shares its memory with the store
        }
    }

    /// Sweeps what compaction forgot. Commands do that too, but this frees the bytes sooner. It also counts keys for `ranks`.
    fn sweep(&mut self) {
        self.compared.take_if(|compared| compared.is_taken());
        self.view.sweep_at_rest();
        self.view.count_more();
    }

    fn checkpoint(&mut self, index: u64, log_state: Bytes) {
        let meta = self.view.meta.to_bytes();
        let table = &mut self.view.table;
        table.insert(Bytes::from_static(layout::META), meta);
        table.checkpoint(index, log_state);
        // The table has taken its snapshot. From here on the counters in it would only become old.
        table.remove(layout::META);
    }
}

/// A read of leases also returns the keys that are attached to them, so any change of a key may change its answer.
fn reads_leases(query: &Query) -> bool {
    query.0.is_empty()
}

fn writes_into(txn: &Txn, query: &Query) -> bool {
    txn.any_op(&|op| match op {
        Op::Put(put) => query.0.iter().any(|asked| asked.contains(&put.key)),
        Op::Delete(delete) => query.0.iter().any(|asked| asked.meets(&delete.span)),
        Op::Range(_) | Op::Txn(_) => false,
    })
}
