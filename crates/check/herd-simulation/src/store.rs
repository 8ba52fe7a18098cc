//! The shards. Each is one real store, which is linearizable, as the simulations of chains show. The way to it has faults, and nodes
//! learn late who its head is, so that two may lead at once, or none.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_checker::simulate::Draw;
use quorate_herd::time::{sleep, timeout};
use quorate_herd::{Changes, Error, Store};
use quorate_kv::{Command, Done, Kv, MemoryTable, Op, OpDone, Put, Reply, Revision, Span, Txn, TxnDone};
use quorate_model::Machine as _;
use tokio::sync::Notify;

use crate::Mutant;
use crate::faults::{Mishap, Way};
use crate::lists::{BY_STATUS, UNINDEXED};
use crate::node::{Life, NODE_COUNT};
use crate::world::{State, World};

/// How many shards there are at first, and at most.
pub const FIRST_SHARD_COUNT: usize = 2;
pub const SHARD_COUNT: usize = 5;
/// How late a node learns that it has become a head, and that it no longer is one, in milliseconds.
const PROMOTION_MS_MAX: u64 = 300;
const DEMOTION_MS_MAX: u64 = 900;
/// How long a node waits for news before it is told that there are none.
const QUIET_TIME_MAX: Duration = Duration::from_secs(5);
/// The first bytes of the keys of fences, of records and of events, in `herd/layout`.
const BOOK_ENTRY: u8 = b'z';
const FENCE: u8 = b'g';
const RECORD: u8 = b'e';
const EVENTS: u8 = b'h';

pub struct Shard {
    pub kv: Kv<MemoryTable>,
    head: usize,
    changed: Arc<Notify>,
}

/// The way from one node to one shard.
pub struct Connection {
    life: Life,
    shard: usize,
    /// What [`Store::orders_here`] answered last.
    was_head: AtomicBool,
}

impl Shard {
    pub fn draw(draw: &mut Draw) -> Self {
        Self { kv: Kv::default(), head: draw.below(NODE_COUNT as u64) as usize, changed: Arc::default() }
    }
}

impl World {
    pub fn move_head(self: &Arc<Self>, shard: usize, head: usize) {
        self.state().log.fault("new heads", format_args!("node {head} for shard {shard}"));
        self.state().shards[shard].head = head;
        for node in 0..NODE_COUNT {
            self.tell_head(node, shard);
        }
    }

    /// Gives the shards that this node leads to the next one.
    pub fn replace_as_head(self: &Arc<Self>, node: usize) {
        let count = self.state().store_count;
        for shard in 0..count {
            let head = self.state().shards[shard].head;
            if head == node {
                self.move_head(shard, (node + 1) % NODE_COUNT);
            }
        }
    }

    pub fn tell_heads(self: &Arc<Self>, node: usize) {
        for shard in 0..SHARD_COUNT {
            self.tell_head(node, shard);
        }
    }

    fn tell_head(self: &Arc<Self>, index: usize, shard: usize) {
        let is_head = self.state().shards[shard].head == index;
        let delay = self.millis(0..if is_head { PROMOTION_MS_MAX } else { DEMOTION_MS_MAX });
        let world = Arc::clone(self);
        tokio::spawn(async move {
            sleep(delay).await;
            let state = &mut *world.state();
            let is_head = state.shards[shard].head == index;
            let node = &mut state.nodes[index];
            if !node.is_cut_off && node.leads[shard] != is_head {
                node.leads[shard] = is_head;
                state.log.note(format_args!("node {index} leads shard {shard}: {is_head}"));
                world.heads.notify_waiters();
            }
        });
    }
}

impl State {
    /// Applies a command, and shows the judge the step that it commits.
    fn apply(&mut self, node: usize, index: usize, command: &Command) -> Result<(Revision, Done), Error> {
        let shard = &mut self.shards[index];
        let Reply::Done(answer) = shard.kv.apply(0, command) else { unreachable!("only a query gets a view") };
        let done = answer.outcome.map_err(|refused| Error::Refused(format!("{refused:?}")))?;
        if let (Command::Txn(txn), Done::Txn(done @ TxnDone { succeeded: true, .. })) = (command, &done)
            && !txn.is_read_only()
        {
            shard.changed.notify_waiters();
            self.on_written(node, index, txn, done);
        }
        Ok((answer.revision, done))
    }

    fn on_written(&mut self, node: usize, shard: usize, txn: &Txn, done: &TxnDone) {
        let pages: Vec<_> = written(txn, EVENTS).map(|put| String::from_utf8_lossy(&put.value)).collect();
        for Put { key, value: bytes, .. } in written(txn, RECORD) {
            let mut record = serde_json::from_slice(bytes).expect("the engine stores records that it can read");
            if !self.attach_parts(shard, key, &mut record) {
                continue;
            }
            self.judge_home(shard, &record);
            self.on_step(node, &record, &pages.concat());
            let stored = serde_json::from_slice(bytes).expect("a record is JSON");
            self.judge_claims(&record, &stored);
            self.judge_lists(&record, &stored);
            self.judge_limits(&record, &pages.concat());
            self.judge_messages(&record, &stored);
        }
        for inner in txn.success.iter().zip(&done.answers) {
            if let (Op::Txn(txn), OpDone::Txn(done @ TxnDone { succeeded: true, .. })) = inner {
                self.log.reach("steps share a write");
                self.on_written(node, shard, txn, done);
            }
        }
    }
}

fn written(txn: &Txn, kind: u8) -> impl Iterator<Item = &Put> {
    txn.success.iter().filter_map(move |op| match op {
        Op::Put(put) if put.key.first() == Some(&kind) => Some(put),
        _ => None,
    })
}

impl Connection {
    pub fn new(life: Life, shard: usize) -> Self {
        Self { life, shard, was_head: false.into() }
    }

    async fn send<T: Send + 'static>(
        &self,
        request: &str,
        arrive: impl Fn(&mut State) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let Life { world, node, .. } = &self.life;
        self.life.go_on().await;
        let mishap = {
            let mut state = world.state();
            if state.nodes[*node].is_cut_off {
                Some(*state.draw.pick(&[Mishap::Unsent, Mishap::Lost]))
            } else {
                state.mishap(Way::Store, format_args!("{request} of node {node} at shard {}", self.shard))
            }
        };
        let answer = world.carry(mishap, arrive).await;
        self.life.go_on().await;
        match (answer, mishap) {
            (Some(answer), _) => answer,
            (None, Some(Mishap::Unsent)) => Err(Error::Unavailable("the shard has no head".to_owned())),
            (None, _) => Err(Error::Unknown("the shard did not answer".to_owned())),
        }
    }

    async fn command(&self, request: &str, command: Command) -> Result<(Revision, Done), Error> {
        let (node, shard) = (self.life.node, self.shard);
        self.send(request, move |state| state.apply(node, shard, &command)).await
    }

    /// Makes of a transaction what the engine would send as a mutant.
    fn break_rule(&self, txn: &mut Txn) {
        let world = &self.life.world;
        let is_of = |span: &Span, kind| span.start().first() == Some(&kind);
        match world.settings.mutant {
            Some(Mutant::IgnoresFences) => txn.compare.retain(|compare| !is_of(&compare.span, FENCE)),
            Some(Mutant::LeavesIndexKeys) => {
                txn.success.retain(|op| !matches!(op, Op::Delete(delete) if is_of(&delete.span, BY_STATUS)));
            }
            Some(Mutant::ForgetsBooks) => {
                for op in &mut txn.success {
                    if let Op::Range(range) = op
                        && is_of(&range.span, BOOK_ENTRY)
                    {
                        range.span = Span::Key(range.span.start().clone()); // no entry has this key
                    }
                }
            }
            Some(Mutant::SkipsUnindexed) if !world.state().faults.is_before_upgrade => {
                for op in &mut txn.success {
                    if let Op::Range(range) = op
                        && is_of(&range.span, UNINDEXED)
                        && !range.keys_only
                    {
                        range.span = Span::Key(range.span.start().clone()); // no summary has this key
                    }
                }
            }
            _ => {}
        }
    }

    fn leads(&self) -> bool {
        self.life.world.state().nodes[self.life.node].leads[self.shard]
    }
}

impl Store for Connection {
    fn txn(&self, mut txn: Txn) -> BoxFuture<'_, Result<(Revision, TxnDone), Error>> {
        self.break_rule(&mut txn);
        Box::pin(async move {
            let request = if txn.is_read_only() { "a read" } else { "a write" };
            match self.command(request, Command::Txn(txn)).await? {
                (revision, Done::Txn(done)) => Ok((revision, done)),
                _ => unreachable!("a transaction is answered as one"),
            }
        })
    }

    fn changes(&self, span: Span, from: Revision) -> BoxFuture<'_, Result<Option<Changes>, Error>> {
        let shard = self.shard;
        let read = move |state: &mut State| {
            let view = state.shards[shard].kv.view();
            let Ok(changes) = view.changes(from) else { return Ok(None) };
            let events = changes.flat_map(|change| change.events).filter(|event| span.contains(&event.kv.key));
            Ok(Some((view.revision(), events.collect())))
        };
        Box::pin(async move {
            let awaited = {
                let shard = &self.life.world.state().shards[shard];
                (shard.kv.view().revision() < from).then(|| Arc::clone(&shard.changed))
            };
            if let Some(changed) = awaited {
                timeout(QUIET_TIME_MAX, changed.notified()).await;
            }
            self.send("a watch", read).await
        })
    }

    fn compact(&self, revision: Revision) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move { self.command("a compaction", Command::Compact(revision)).await.map(drop) })
    }

    fn orders_here(&self) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            // The driver asks twenty times a second. To answer only with news spares most of the work of a history.
            if self.leads() == self.was_head.load(Ordering::Relaxed) {
                timeout(QUIET_TIME_MAX, self.life.world.heads.notified()).await;
            }
            let is_head = self.leads();
            self.was_head.store(is_head, Ordering::Relaxed);
            is_head
        })
    }
}
