//! A budget: how much the store may read for one answer, and how long the answer may be.
//!
//! A transaction of a few kilobytes can ask for a hundred times the whole store. The store does the writes of a transaction whatever it
//! reads, so the budget cuts only the answer. The store stops reading when the budget is spent, and then nobody gets a partial answer.
//!
//! | who                                    | budget                                                             |
//! |----------------------------------------|--------------------------------------------------------------------|
//! | a gateway, before it proposes          | [`COST_MAX`]: a command beyond it is refused, and nothing happens   |
//! | the member whose client waits          | [`APPLIED_COST_MAX`]: the store may have grown since the gateway looked |
//! | other members, and each member after a restart | what they would store of the answer                       |
//! | the conditions of a transaction, from feature level 1 on | [`APPLIED_COST_MAX`]: beyond it all members refuse the transaction |
//! | a command with an operation id         | what is stored with the id, and from level 1 on [`APPLIED_COST_MAX`]; replicated |
//!
//! Costs are in bytes: those of the keys and values that are read, and [`LOOK_COST`] for each key, also for one that is skipped.
//!
//! Some work differs between members: it depends on their caches, and on how far they have swept. A budget that decides whether a command
//! is done is therefore *replicated*: it is charged only what follows from the log, so it runs out at the same point on all members.

use core::ops::ControlFlow;

use super::command::{Command, Compare, Delete, KeyValue, Op, Put, Range, Revision, Span, Txn};

/// What the reads of one command may cost.
pub const COST_MAX: usize = 64 << 20;
/// What the reads of one command may cost when it is applied.
pub const APPLIED_COST_MAX: usize = 2 * COST_MAX;
/// What it costs to look at a key: the number of bytes that could be copied in the same time.
pub const LOOK_COST: usize = 128;

/// How many [`pages`] a step reads or writes at once, where it is free to stop.
pub(crate) const PAGES_AT_ONCE: u32 = 1_000;

/// The cost that each byte of an answer is worth if a client may only ask for that answer later.
const WORTH: usize = 4;

/// A key and its value take at least this many bytes in an answer besides their own.
const KV_BYTES_MIN: usize = 6;
/// The longest value that the estimates of costs assume, which is the default limit of a request.
pub const VALUE_BYTES_MAX: usize = 3 << 19;

/// How many whole pages of 4 KiB these bytes fill. To move a page takes about as long as to change a key.
pub(crate) fn pages(bytes: usize) -> u32 {
    u32::try_from(bytes >> 12).unwrap_or(u32::MAX)
}

/// What is left to spend on an answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Budget {
    cost: usize,
    answer_bytes: usize,
    exceeded: Option<Limit>,
    is_replicated: bool,
}

/// One of the two limits of a budget.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Limit {
    Cost,
    Answer,
}

impl Budget {
    /// Everything may be read, and the answer may have any length.
    #[must_use]
    pub fn unlimited() -> Self {
        Self { cost: usize::MAX, answer_bytes: usize::MAX, exceeded: None, is_replicated: false }
    }

    /// Reading may cost this much, and the answer may have any length.
    #[must_use]
    pub fn of(cost: usize) -> Self {
        Self { cost, ..Self::unlimited() }
    }

    /// For an answer that is useful only up to this length. Finding it may cost some more than that.
    pub(crate) fn for_answer(answer_bytes: usize) -> Self {
        Self { answer_bytes, ..Self::of(answer_bytes.saturating_mul(WORTH).min(APPLIED_COST_MAX)) }
    }

    /// A budget that runs out at the same point on all members.
    pub(crate) fn replicated(cost: usize, answer_bytes: usize) -> Self {
        Self { cost, answer_bytes, exceeded: None, is_replicated: true }
    }

    pub(crate) fn is_replicated(&self) -> bool {
        self.is_replicated
    }

    /// The limit that was exceeded first.
    pub(crate) fn exceeded(&self) -> Option<Limit> {
        self.exceeded
    }

    /// Whether enough is left to look at so many keys.
    pub(crate) fn covers(&self, keys: u64) -> bool {
        keys <= (self.cost / LOOK_COST) as u64
    }

    /// The length of the answer that was paid for since the budget was `before`.
    pub(crate) fn answered_since(&self, before: Self) -> usize {
        before.answer_bytes - self.answer_bytes
    }

    /// Whether the budget did not suffice. Then there is no answer.
    #[must_use]
    pub fn is_over(&self) -> bool {
        self.exceeded.is_some()
    }

    /// Pays for looking at a key; `bytes` are those of the key and of what is read of its value.
    pub(crate) fn look(&mut self, bytes: usize) -> ControlFlow<()> {
        self.look_at_many(1, bytes)
    }

    /// Pays for looking at several keys, which have `bytes` together.
    pub(crate) fn look_at_many(&mut self, keys: u64, bytes: usize) -> ControlFlow<()> {
        let keys = usize::try_from(keys).unwrap_or(usize::MAX);
        self.take(Limit::Cost, keys.saturating_mul(LOOK_COST).saturating_add(bytes))
    }

    /// Pays for a look that another member may not need, unless the budget is replicated.
    pub(crate) fn look_locally(&mut self, bytes: usize) -> ControlFlow<()> {
        if self.is_replicated { ControlFlow::Continue(()) } else { self.look(bytes) }
    }

    /// Pays for a key and its value in the answer.
    pub(crate) fn answer(&mut self, kv: &KeyValue) -> ControlFlow<()> {
        self.take(Limit::Answer, KV_BYTES_MIN + kv.key.len() + kv.value.len())
    }

    /// Pays for looking at a key that is in the answer.
    pub(crate) fn read(&mut self, kv: &KeyValue) -> ControlFlow<()> {
        self.answer(kv)?;
        self.look(kv.key.len() + kv.value.len())
    }

    fn take(&mut self, limit: Limit, bytes: usize) -> ControlFlow<()> {
        let left = match limit {
            Limit::Cost => &mut self.cost,
            Limit::Answer => &mut self.answer_bytes,
        };
        match left.checked_sub(bytes) {
            Some(rest) if self.exceeded.is_none() => *left = rest,
            _ => self.exceeded = self.exceeded.or(Some(limit)),
        }
        if self.is_over() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }
}

impl Command {
    /// The most bytes that this command could return from a store where reading everything once costs `all`.
    #[must_use]
    pub fn answer_bytes_max(&self, all: usize) -> usize {
        match self {
            Self::Txn(txn) => ops_cost(&txn.success, all).max(ops_cost(&txn.failure, all)),
            Self::Once { command, .. } => command.answer_bytes_max(all),
            _ => self.reading_cost_max(all),
        }
    }

    /// The most bytes that this command could return of what it writes itself.
    #[must_use]
    pub fn read_back_bytes_max(&self) -> usize {
        match self {
            Self::Txn(txn) => read_back(txn, &mut 0).min(APPLIED_COST_MAX),
            Self::Once { command, .. } => command.read_back_bytes_max(),
            _ => 0,
        }
    }

    /// The most that the reads of this command could cost, in a store where reading everything once costs `all`.
    #[must_use]
    pub fn reading_cost_max(&self, all: usize) -> usize {
        match self {
            Self::Put(put) => put_cost(put, all),
            Self::Delete(delete) => delete_cost(delete, all),
            Self::Txn(txn) => txn_cost(txn, all),
            Self::Once { command, .. } => command.reading_cost_max(all),
            _ => 0, // its answer contains nothing that is read
        }
    }
}

fn span_cost(span: &Span, all: usize) -> usize {
    if let Span::Key(key) = span { key_cost(key, all) } else { all }
}

fn key_cost(key: &[u8], all: usize) -> usize {
    (LOOK_COST + key.len() + VALUE_BYTES_MAX).min(all)
}

fn put_cost(put: &Put, all: usize) -> usize {
    // A put that keeps the value copies it, however short the request is.
    if put.prev_kv || put.ignore_value { key_cost(&put.key, all) } else { 0 }
}

fn delete_cost(delete: &Delete, all: usize) -> usize {
    if delete.prev_kv { span_cost(&delete.span, all) } else { 0 }
}

fn txn_cost(txn: &Txn, all: usize) -> usize {
    let compares = txn.compare.iter().map(|Compare { span, .. }| span_cost(span, all));
    compares.chain([ops_cost(&txn.success, all), ops_cost(&txn.failure, all)]).fold(0, usize::saturating_add)
}

fn ops_cost(ops: &[Op], all: usize) -> usize {
    let costs = ops.iter().map(|op| match op {
        Op::Range(Range { span, revision: Revision(0), .. }) => span_cost(span, all),
        Op::Range(_) => usize::MAX, // `all` does not say how many old versions and tombstones there are
        Op::Put(put) => put_cost(put, all),
        Op::Delete(delete) => delete_cost(delete, all),
        Op::Txn(txn) => txn_cost(txn, all),
    });
    costs.fold(0, usize::saturating_add)
}

/// How many bytes the ranges of a transaction return if each finds all that was `written` before it. Adds the puts to `written`.
fn read_back(txn: &Txn, written: &mut usize) -> usize {
    let (before, mut read_max) = (*written, 0);
    for branch in [&txn.success, &txn.failure] {
        let (mut own, mut read) = (before, 0_usize);
        for op in branch {
            match op {
                Op::Put(put) => own += KV_BYTES_MIN + put.key.len() + put.value.len(),
                Op::Range(_) => read = read.saturating_add(own),
                Op::Txn(txn) => read = read.saturating_add(read_back(txn, &mut own)),
                Op::Delete(_) => {} // a transaction does not delete what it puts
            }
        }
        (*written, read_max) = (own.max(*written), read.max(read_max));
    }
    read_max
}
