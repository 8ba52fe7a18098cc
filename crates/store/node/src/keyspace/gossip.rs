//! The adapter of a keyspace whose replicas gossip. It puts every write that this node's replica accepts, from this node or another, into a
//! store in the order of arrival. So ranges and watches work as in any other keyspace, with revisions that are valid only on this node.
//!
//! The store is in memory, and is rebuilt from the replica when the node starts. Revisions continue where they were, and all earlier ones
//! count as compacted: a watch that wants to continue from one of them gets this error, and reads again. So does a watch that comes from
//! another replica, whose revisions differ: the last bits of a revision name the replica that counted it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_control::swami::Step;
use quorate_kv::{Answer, Command, Delete, Done, Put, Range, Refused, Reply, Revision, Span};
use quorate_metrics::Distribution;
use quorate_model::{Instant, Machine as _, NodeId, Pid};
use quorate_protocols::Message::Local;
use quorate_protocols::gossip::push_pull::{LocalMessage, Request};
use quorate_runtime::clock;
use quorate_runtime::host::{AdapterContext, HostAdapter};
use tokio::sync::watch;

use super::disk_shortage::DiskShortage;
use super::metrics::put_wal_metrics;
use super::processes::{Message, Role};
use super::{KeyspaceEnd, KeyspaceRequest, Kv, LoopMetrics, MoveReporter, Refusal, Signals, Status, View};

/// The store keeps at least this many changes for interrupted watches, and at most twice as many.
const HISTORY_LEN: u64 = 10_000;
/// The same limit in bytes, because the values of a key that is often written may be large.
const HISTORY_BYTES: usize = 64 << 20;
/// The size of a change without its key and value.
const ENTRY_BYTES: usize = 64;
/// How many of the last bits of a revision hold the node's number.
const REPLICA_BITS: u32 = 10;
/// How long other nodes answer for a replica that has restarted, unless it has everything sooner that one of them held before.
const RETURNS_WITHIN: Duration = Duration::from_secs(2);
/// How long an offer of another replica may be on its way. One that arrives sooner after a newcomer was filled may have been made before.
const COMPARED_WITHIN: Duration = Duration::from_secs(2);
/// How often the replica is told the wall-clock time.
const CLOCK_INTERVAL: Duration = Duration::from_secs(1);

/// Records on disk that a replica which had lost its disk has everything again.
pub type NoteFilled = Box<dyn FnOnce() -> std::io::Result<()> + Send>;

/// Where the answer to a command is sent.
type Caller = super::ReplyTo<Result<Answer, Refusal>>;

/// A command that waits until all its writes are on disk.
struct PendingCommand {
    /// The tokens of its writes.
    tokens: std::ops::Range<u64>,
    /// How many of them are not on disk.
    left: usize,
    done: Done,
    caller: Caller,
}

/// See the module.
pub struct GossipAdapter {
    me: NodeId,
    keyspace: u32,
    store: Kv,
    /// Whether the store was filled with what the replica held when it started.
    has_begun: bool,
    revisions: watch::Sender<Revision>,
    views: watch::Sender<View>,
    signals: Arc<Signals>,
    /// The commands that wait, each by the end of its range of tokens.
    pending: BTreeMap<u64, PendingCommand>,
    token_next: u64,
    clock_sent_at: Option<Instant>,
    /// Whether the replica was last told that its log has no space.
    is_full: bool,
    disk_shortage: DiskShortage,
    reporter: MoveReporter,
    /// The nodes that the replica was last told to gossip with.
    nodes: Vec<NodeId>,
    /// Set until the replica has everything that it had lost with its disk.
    note_filled: Option<NoteFilled>,
    /// How many writes the replica had accepted when it had everything that another replica held.
    filled_with: Option<u64>,
    /// When each newcomer was last known to lack the data.
    lacked_at: BTreeMap<NodeId, Instant>,
    /// The bytes that were written since history was last cut, and the revision of the store at that time.
    history: (usize, Revision),
    /// The replica has restarted, and may lack what others accepted meanwhile. At the latest it answers from this time on.
    returns_until: Option<Instant>,
    /// Other nodes answer: the keyspace is moving to this node or from it, or the replica is being filled.
    is_away: bool,
    /// How many writes the replica had accepted when it stopped to answer, because the keyspace leaves this node.
    leaves_with: Option<u64>,
    metrics: LoopMetrics,
}

impl GossipAdapter {
    /// Creates the adapter of `keyspace` on the node `me`. `store` is empty.
    #[must_use]
    pub fn new(
        me: NodeId,
        keyspace: u32,
        store: Kv,
        end: &KeyspaceEnd,
        reporter: MoveReporter,
        metrics: LoopMetrics,
    ) -> Self {
        Self {
            me,
            keyspace,
            store,
            has_begun: false,
            revisions: end.revisions.clone(),
            views: end.views.clone(),
            signals: Arc::clone(&end.signals),
            pending: BTreeMap::new(),
            // Requests of an earlier epoch may still be answered, so no token is ever used twice.
            token_next: clock::wall_ms() << 20,
            clock_sent_at: None,
            is_full: false,
            disk_shortage: DiskShortage::default(),
            reporter,
            nodes: Vec::new(),
            note_filled: None,
            filled_with: None,
            lacked_at: BTreeMap::new(),
            history: (0, Revision(0)),
            returns_until: None,
            is_away: true, // until the first tick, which comes at once
            leaves_with: None,
            metrics,
        }
    }

    /// For a replica that has lost its disk. It answers no request until it is filled, and calls `note_filled` then.
    #[must_use]
    pub fn after_a_loss(mut self, note_filled: NoteFilled) -> Self {
        self.note_filled = Some(note_filled);
        self
    }

    /// For a replica that has run before.
    #[must_use]
    pub fn returning(mut self) -> Self {
        self.returns_until = Some(clock::now() + RETURNS_WITHIN);
        self
    }

    /// Sends a message to this node's replica. Returns whether it was accepted.
    fn tell(&self, message: LocalMessage<Bytes, Bytes>, cx: &mut AdapterContext<'_, Role>) -> bool {
        cx.push(Pid::outside(self.me.0, self.keyspace), self.replica_pid(), Local(message)).is_ok()
    }

    fn replica_pid(&self) -> Pid {
        Pid::storage(self.me.0, self.keyspace)
    }

    /// Fills the store, after the replica has replayed its log.
    fn fill_store(&mut self, cx: &AdapterContext<'_, Role>) {
        if std::mem::replace(&mut self.has_begun, true) {
            return;
        }
        let replica = cx.process(self.replica_pid()).and_then(Role::replica).expect("a node runs its replica");
        let mut held: Vec<_> = replica.entries().collect();
        held.sort_unstable_by_key(|(_, held)| held.number);
        let keys = held.into_iter().filter_map(|(key, held)| {
            let value = held.value.clone()?;
            Some((self.revision_of(held.number), Put::new(key.clone(), value)))
        });
        let table = self.store.table().clone();
        self.store = Kv::rebuilt(table, self.store.quota_bytes(), keys, self.revision_of(replica.progress().accepted));
        self.publish();
    }

    /// The revision of the replica's entry with this number. The first entry is the first change of a fresh store.
    fn revision_of(&self, number: u64) -> Revision {
        Revision(((number + 1) << REPLICA_BITS) + u64::from(self.me.0) % (1 << REPLICA_BITS))
    }

    fn publish(&self) {
        self.revisions.send_replace(self.store.view().revision());
        self.signals.on_change(self.store.view());
        if self.signals.is_observed() {
            self.views.send_replace(self.store.view().clone());
        }
    }

    /// The replica has accepted these entries.
    fn on_entries(&mut self, first: u64, entries: Vec<(Bytes, Option<Bytes>)>) {
        for (number, (key, value)) in (first..).zip(entries) {
            self.history.0 += ENTRY_BYTES + key.len() + value.as_ref().map_or(0, Bytes::len);
            let revision = self.revision_of(number);
            if revision <= self.store.view().revision() {
                continue; // the store had this entry when it was filled
            }
            self.store.skip_to(Revision(revision.0 - 1));
            let command = match value {
                Some(value) => Command::Put(Put::new(key, value)),
                None => Command::Delete(Delete { span: Span::Key(key), prev_kv: false }),
            };
            self.store.apply(number, &command);
            // A deletion may arrive before the value that it deletes. It changes nothing in the store then, but has a revision.
            self.store.skip_to(revision);
        }
        self.publish();
    }

    fn propose(&mut self, command: Command, caller: Caller, cx: &mut AdapterContext<'_, Role>) {
        let (writes, done) = match command {
            Command::Put(_) if cx.is_overloaded() => return drop(caller.send(Err(Refusal::LogFull))),
            Command::Put(_) if self.is_over_quota() => return self.answer(caller, Err(Refused::NoSpace)),
            Command::Put(put) => {
                let previous = if put.prev_kv { self.store.view().get(&put.key) } else { None };
                (vec![Request::Write(put.key, Some(put.value))], Done::Put(previous))
            }
            Command::Delete(delete) => {
                let found = self.store.view().range(&Range::of(delete.span)).expect("the newest revision can be read");
                let (count, kvs) = (found.kvs.len() as u64, found.kvs);
                let writes = kvs.iter().map(|kv| Request::Write(kv.key.clone(), None)).collect();
                (writes, Done::Delete(count, if delete.prev_kv { kvs } else { Vec::new() }))
            }
            Command::Compact(_) => {
                let Reply::Done(answer) = self.store.apply(0, &command) else { return };
                return self.answer(caller, answer.outcome);
            }
            _ => return drop(caller.send(Err(Refusal::Unfit))), // the gateway refuses these
        };
        if writes.is_empty() {
            return self.answer(caller, Ok(done));
        }
        let (tokens, left) = (self.token_next..self.token_next + writes.len() as u64, writes.len());
        self.token_next = tokens.end;
        for (token, request) in tokens.clone().zip(writes) {
            if !self.tell(LocalMessage::Ask { token, wall_ms: clock::wall_ms(), request }, cx) {
                // The writes before this one take effect, so only the first write can be refused.
                let refusal = if token == tokens.start { Refusal::Busy } else { Refusal::Unknown };
                return drop(caller.send(Err(refusal)));
            }
        }
        self.pending.insert(tokens.end, PendingCommand { tokens, left, done, caller });
    }

    fn answer(&self, caller: Caller, outcome: Result<Done, Refused>) {
        let _ = caller.send(Ok(Answer { revision: self.store.view().revision(), outcome })); // the caller may have given up
    }

    /// A write is on disk.
    fn on_written(&mut self, token: u64) {
        let Some((&last, pending)) = self.pending.range_mut(token + 1..).next() else { return };
        if !pending.tokens.contains(&token) {
            return; // its command was refused
        }
        pending.left -= 1;
        if pending.left == 0
            && let Some(PendingCommand { done, caller, .. }) = self.pending.remove(&last)
        {
            self.answer(caller, Ok(done));
        }
    }

    /// Follows the decisions on which nodes have the keyspace. A newcomer answers requests when it has everything that another replica had.
    /// A replica that has to leave stops to answer, and leaves when all remaining replicas have everything that it had then.
    fn advance_move(&mut self, cx: &mut AdapterContext<'_, Role>) {
        let state = self.reporter.state();
        let nodes = state.keyspaces.get(&self.keyspace).map(|keyspace| &keyspace.founders);
        if let Some(nodes) = nodes.filter(|nodes| **nodes != self.nodes)
            && self.tell(LocalMessage::Replicas(nodes.clone()), cx)
        {
            self.nodes.clone_from(nodes); // else the next tick tries again
        }
        let (me, heirs) = (self.me, state.heirs(self.keyspace, self.me));
        let lacks = |node: NodeId| state.lacks(self.keyspace, node);
        // The keyspace may have left this node already, while this loop is still running.
        let is_out = state.revision > 0 && nodes.is_none_or(|nodes| !nodes.contains(&me));
        let Some(replica) = cx.process(self.replica_pid()).and_then(Role::replica) else { return };
        let status = replica.status();
        let others = status.caught_up.iter().filter(|(node, _)| !lacks(*node));
        self.lacked_at.retain(|node, _| self.nodes.contains(node));
        self.lacked_at.extend(self.nodes.iter().filter(|node| lacks(**node)).map(|node| (*node, cx.now)));
        // Two empty newcomers agree with each other. That must not count once one of them has been filled.
        let filled_at = |node: &NodeId| self.lacked_at.get(node).map(|at| *at + COMPARED_WITHIN);
        let (synced, unsynced): (Vec<&(NodeId, _)>, Vec<_>) = others.partition(|(node, at)| *at > filled_at(node));
        let is_alone = synced.is_empty() && unsynced.is_empty();
        // If this replica holds nothing after it synced with another one, that one may have lost its disk, too. Then it waits for all
        // others.
        let holds_something = status.entries + status.tombstones > 0;
        let has_all = match self.note_filled {
            Some(_) => nodes.is_some() && (unsynced.is_empty() || holds_something && !synced.is_empty()),
            None => !synced.is_empty(),
        };
        // The store gets the replica's writes as soon as they are on disk, and must have them before this node answers.
        self.filled_with = self.filled_with.or(has_all.then_some(status.accepted));
        let is_filled = self.filled_with.is_some_and(|count| self.revision_of(count) <= self.store.view().revision());
        if let Some(note_filled) = self.note_filled.take_if(|_| is_filled)
            && let Err(error) = note_filled()
        {
            // Without the note, other nodes answer for this replica for a while after its next start.
            tracing::warn!("cannot note that keyspace {} was filled: {error}", self.keyspace);
        }
        let is_returning = |until: &Instant| cx.now < *until && !is_filled && !is_alone;
        self.returns_until = self.returns_until.filter(is_returning);
        self.is_away =
            is_out || heirs.is_some() || lacks(me) || self.note_filled.is_some() || self.returns_until.is_some();
        if lacks(me) && is_filled {
            self.reporter.report(&state, Step::Holds(me), cx.now);
        }
        let Some(heirs) = heirs else { return self.leaves_with = None };
        if self.pending.is_empty() {
            let accepted = *self.leaves_with.get_or_insert(replica.progress().accepted);
            if heirs.iter().all(|heir| replica.received_by(*heir) >= accepted) {
                self.reporter.report(&state, Step::Left(me), cx.now);
            }
        }
    }

    fn tick(&mut self, cx: &mut AdapterContext<'_, Role>) {
        self.advance_move(cx);
        let is_due = self.clock_sent_at.is_none_or(|sent_at| cx.now - sent_at >= CLOCK_INTERVAL);
        if is_due && self.tell(LocalMessage::WallClock { wall_ms: clock::wall_ms() }, cx) {
            self.clock_sent_at = Some(cx.now); // else the next tick tries again
        }
        let view = self.store.view();
        let (revision, compacted) = (view.revision().0, view.compacted().0);
        if revision - compacted > (2 * HISTORY_LEN) << REPLICA_BITS {
            self.store.apply(0, &Command::Compact(Revision(revision - (HISTORY_LEN << REPLICA_BITS))));
        }
        self.cut_history();
        if self.store.view().is_untidy() {
            self.store.sweep();
        }
    }

    fn is_over_quota(&self) -> bool {
        let decided = self.reporter.directory().state.quota_bytes(self.keyspace);
        self.store.view().is_over_quota(decided.unwrap_or(self.store.quota_bytes()))
    }

    /// Forgets old values when they take too many bytes, or when the store exceeds its quota. What was written since the last cut stays, if
    /// possible.
    fn cut_history(&mut self) {
        let revision = self.store.view().revision();
        let (bytes, before) = self.history;
        let is_over_quota = self.is_over_quota() && bytes > 0;
        if bytes < HISTORY_BYTES && !is_over_quota {
            return;
        }
        let up_to = if is_over_quota { revision } else { before };
        if up_to > self.store.view().compacted() {
            self.store.apply(0, &Command::Compact(up_to));
        }
        self.history = (0, revision);
    }

    fn status(&self) -> Status {
        let revision = self.store.view().revision().0;
        let head = self.me.0.into();
        let has_part = !self.is_away;
        Status {
            head,
            configuration: 1,
            log_index: revision,
            applied_index: revision,
            serving: has_part,
            has_part,
            leaseless_for: Duration::ZERO,
            is_current: true,
        }
    }
}

/// Whether the replica on `node` has counted `revision`.
#[must_use]
pub fn is_counted_by(node: NodeId, revision: Revision) -> bool {
    revision.0 % (1 << REPLICA_BITS) == u64::from(node.0) % (1 << REPLICA_BITS)
}

/// Whether the replica that is at revision `now` has counted `revision`.
#[must_use]
pub fn is_of_replica(revision: Revision, now: Revision) -> bool {
    let node = |revision: Revision| revision.0 % (1 << REPLICA_BITS);
    node(revision) == node(now) && revision <= now
}

impl HostAdapter<Role> for GossipAdapter {
    type Request = KeyspaceRequest;

    fn on_request(&mut self, request: KeyspaceRequest, cx: &mut AdapterContext<'_, Role>) {
        request.on_taken();
        self.fill_store(cx);
        match request {
            KeyspaceRequest::Propose(_, caller) if self.is_away => drop(caller.send(Err(Refusal::NotMember))),
            KeyspaceRequest::Read(_, caller) if self.is_away => drop(caller.send(Err(Refusal::NotMember))),
            KeyspaceRequest::Peek(caller) if self.is_away => drop(caller.send(Err(Refusal::NotMember))),
            KeyspaceRequest::Propose(command, caller) => self.propose(command, caller, cx),
            // Each replica answers on its own: there is no newer data to wait for.
            KeyspaceRequest::Read(_, caller) => drop(caller.send(Ok(Arc::new(self.store.view().clone())))),
            KeyspaceRequest::Peek(caller) => drop(caller.send(Ok(self.store.view().clone()))),
            KeyspaceRequest::Observe => self.publish(),
            // The keyspace has no leases.
            KeyspaceRequest::KeepAlive(_, caller) => drop(caller.send(Ok(None))),
            KeyspaceRequest::Remaining(_, caller) => drop(caller.send(Ok(None))),
            KeyspaceRequest::Status(caller) => drop(caller.send(self.status())),
            KeyspaceRequest::System(_, caller) => drop(caller.send(Err(Refusal::NotMember))),
            // Only the adapter of the default keyspace answers these.
            KeyspaceRequest::Cluster(_) | KeyspaceRequest::Own(_) | KeyspaceRequest::Reaches(..) => {}
            KeyspaceRequest::Tick => self.tick(cx),
        }
    }

    fn after_batch(&mut self, cx: &mut AdapterContext<'_, Role>) {
        self.disk_shortage.set(cx.wal().is_short_of_space());
        let is_full = cx.wal().is_full();
        if is_full != self.is_full && self.tell(LocalMessage::HasSpace(!is_full), cx) {
            self.is_full = is_full;
        }
        let Some(replica) = cx.process(self.replica_pid()).and_then(Role::replica) else { return };
        self.metrics.update(
            cx.now,
            || cx.wal().sync_time(),
            |page| {
                let status = replica.status();
                put_wal_metrics(cx.wal(), page);
                page.gauge("quorate_keyspace_keys", "Its keys.", status.entries);
                page.gauge("quorate_replica_tombstones", "Deleted keys that are remembered.", status.tombstones);
                page.gauge("quorate_replica_taken", "Writes that came to stand here.", status.accepted);
                let help = "How late the latest write of another node came.";
                page.gauge("quorate_replica_lag_ms_max", help, status.lag.max_ms);
                let apart_ms = status.caught_up.iter().filter_map(|(_, at)| Some((cx.now - (*at)?).as_millis() as u64));
                let help = "How long ago it last held all that each other one did.";
                page.gauge("quorate_replica_apart_ms", help, apart_ms.max().unwrap_or(0));
                let up_to = replica.lag_up_to().map(|(bound_ms, count)| (bound_ms as f64, count)).collect();
                let lag = Distribution { up_to, count: status.lag.count, sum: status.lag.sum_ms as f64 };
                let help = "How late each write of another node came to stand here, since the start.";
                page.histogram("quorate_replica_lag_ms", help, lag);
            },
        );
    }

    fn on_message(&mut self, _: Pid, _: Pid, message: Message, cx: &mut AdapterContext<'_, Role>) {
        self.fill_store(cx);
        match message {
            Message::Gossip(Local(LocalMessage::Changed { first, entries })) => self.on_entries(first, entries),
            Message::Gossip(Local(LocalMessage::Answered { token, .. })) => self.on_written(token),
            _ => {} // a message for a process
        }
    }
}
