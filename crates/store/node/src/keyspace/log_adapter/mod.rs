//! The adapter of a keyspace whose store is driven by a log. It turns the requests of gateways into messages to the node's processes, and
//! the messages of these processes into answers. On the head, which is the node that orders the log, it also keeps the time of leases.
//!
//! | request           | result                                                                                 |
//! |-------------------|----------------------------------------------------------------------------------------|
//! | `Propose`, `Read` | a request to the node's client process                                                 |
//! | `KeepAlive`       | a renewal by the head: by this adapter, or by the head's after a [`PeerRpc`]           |
//! | `Tick`            | at the head, revocations of expired leases; RPCs that got no answer in time, once more |
//!
//! It also tells the node's member of the log when the log has no space, and when it has space again.
//!
//! A caller may have given up by the time that its answer is ready. Such an answer is dropped.

mod auto_compaction;
mod backpressure;
mod catch_up;
mod checkpoint;
mod comparison;
mod condition;
mod configuration;
mod drains;
mod full_disk;
mod leases;
mod lull;
mod member;
mod metrics;
mod moving;
mod narrator;
mod notices;
mod options;
mod ordered_by;
mod pending;
mod placement;
mod retention;
mod schedule;
mod secondary;
mod settings;
mod shared_reads;
mod space;
mod standing;
mod system;
mod upkeep;
mod voting;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use quorate_control::swami;
use quorate_kv::{Command, Query, Reply, Revision};
use quorate_model::{Instant, NodeId, Pid, Wire};
use quorate_protocols::chain::{self, Configuration, Fault, Request, membership};
use quorate_protocols::operation::{Local, LocalMessage};
use quorate_protocols::paxos::log;
use quorate_runtime::clock;
use quorate_runtime::host::{AdapterContext, Busy, HostAdapter};
use quorate_runtime::net::Levels;
use tokio::sync::watch;

use super::disk_shortage::DiskShortage;
use super::lessor::Lessor;
use super::peer_rpc::{PeerRpc, PeerRpcBody, PeerRpcId};
use super::processes::{Message, Role};
use super::tick_timer::TickTimer;
use super::{Cluster, DirectorySender, KeyspaceEnd, KeyspaceRequest, Kv, LoopMetrics, Refusal, Signals, View};
use auto_compaction::Compactor;
use catch_up::CatchUp;
use comparison::Comparison;
use leases::{PeerRpcCaller, PendingRpc};
pub(super) use member::Member;
use member::Standing;
pub use options::AdapterOptions;
pub use ordered_by::OrderedBy;
use pending::{Chore, PendingRequest};
use retention::Retention;
pub use schedule::Schedule;
pub use secondary::SecondaryKeyspace;
use shared_reads::answer_readers;
use space::Space;
pub use system::Founding;
use system::SystemAdapter;
use voting::Voting;

/// A log of at most this size can be rewritten in a moment.
const SMALL_LOG_BYTES: u64 = 1 << 20;

/// How the adapter takes part in the `_system` keyspace.
pub enum KeyspaceSide {
    /// The default keyspace: its loop also runs the node's part of `_system`, which is founded with these nodes, and publishes its
    /// decisions.
    Default(Founding, DirectorySender, Arc<Levels>),
    /// Any other keyspace: it reads the decisions that the loop of the default keyspace publishes.
    Secondary(Box<SecondaryKeyspace>),
}

/// See the module.
pub struct LogAdapter {
    options: AdapterOptions,
    revisions: watch::Sender<Revision>,
    views: watch::Sender<View>,
    signals: Arc<Signals>,
    metrics: LoopMetrics,
    /// Whether the member of the log was told to send a view after each change.
    is_observing: bool,
    /// Whether this batch had a tick.
    ticked: bool,
    pending: HashMap<u64, PendingRequest>,
    /// The token of the read that further reads of this batch may join.
    shared_read: Option<u64>,
    rpcs: HashMap<PeerRpcId, PendingRpc>,
    /// RPCs of other adapters about leases that this node does not know yet.
    deferred_rpcs: Vec<(Pid, PeerRpc)>,
    token_next: u64,
    lessor: Lessor,
    timer: TickTimer,
    retention: Retention,
    catch_up: CatchUp,
    compactor: Compactor,
    comparison: Comparison,
    space: Space,
    lull: lull::Lull,
    system: Option<SystemAdapter>,
    secondary: Option<SecondaryKeyspace>,
    /// Only in a default keyspace of the kind `consensus`.
    voting: Option<Voting>,
    /// The slot of the change of members for which a checkpoint was last ordered, and when.
    members_checkpoint: (u64, Instant),
    /// The smallest size of the log since the last checkpoint began, in bytes.
    log_bytes_min: u64,
    /// The size of the log after the last batch.
    log_bytes: u64,
    /// How many bytes of applied entries the member was last told to keep.
    told_kept_bytes: usize,
    /// The index of the last checkpoint at the time when the next one was ordered. `None` if none was ordered since the log was last cut.
    previous_checkpoint: Option<u64>,
    /// Whether the node was a joiner when the size of the log was last checked.
    was_joining: bool,
    /// The chores that are in flight.
    chores: BTreeSet<Chore>,
    /// The nodes whose swamis the member of the chain was last told to request its lease from.
    swamis: Vec<NodeId>,
    /// The feature level that the members of this loop were last told.
    told_level: u32,
    /// The fault that was last reported.
    fault: Option<Fault>,
    /// Whether the member of the log was last told that there is no space.
    is_full: bool,
    full_disk: Option<full_disk::FullDisk>,
    disk_shortage: DiskShortage,
    conditions: condition::Conditions,
    /// While the head refuses new work because too much is uncommitted: the last applied index, and since when it has not changed.
    backpressure_since: Option<(u64, Instant)>,
    /// Whether the last report was that the head refuses writes because some member is behind.
    reported_stall: bool,
    /// The configuration that was last reported.
    reported_configuration: Option<Configuration>,
    /// In a log that is ordered by consensus: no other node leads before this time.
    leads_until: Instant,
    /// In a chain: since when the member has had no lease, although it needs one to serve.
    leaseless_since: Option<Instant>,
    /// The slowness that was last reported.
    slowness: Option<standing::Slowness>,
    noticed: notices::Noticed,
}

impl LogAdapter {
    /// Creates the adapter. Requests come to it through its host.
    #[must_use]
    pub fn new(
        options: AdapterOptions,
        system: KeyspaceSide,
        end: &KeyspaceEnd,
        metrics: LoopMetrics,
        timer: TickTimer,
    ) -> Self {
        let (system, secondary) = match system {
            KeyspaceSide::Default(founding, directory, levels) => {
                (Some(SystemAdapter::new(options.me, founding, directory, levels)), None)
            }
            KeyspaceSide::Secondary(secondary) => (None, Some(*secondary)),
        };
        end.revisions.send_replace(Revision(0)); // until the node has caught up
        let (retention, compactor, comparison) = schedule::resume(&options);
        let voting = (system.is_some() && options.ordered_by == OrderedBy::Consensus).then(Voting::default);
        Self {
            retention,
            compactor,
            comparison,
            space: Space::default(),
            lull: lull::Lull::default(),
            options,
            revisions: end.revisions.clone(),
            views: end.views.clone(),
            signals: Arc::clone(&end.signals),
            metrics,
            is_observing: false,
            ticked: false,
            pending: HashMap::new(),
            shared_read: None,
            rpcs: HashMap::new(),
            deferred_rpcs: Vec::new(),
            // RPCs of an earlier epoch may still be answered, so no token is ever used twice.
            token_next: clock::wall_ms() << 20,
            lessor: leases::new_lessor(voting.as_ref()),
            timer,
            catch_up: CatchUp::default(),
            system,
            secondary,
            voting,
            members_checkpoint: (0, Instant::default()),
            log_bytes_min: 0,
            log_bytes: 0,
            told_kept_bytes: 0,
            previous_checkpoint: None,
            was_joining: false,
            chores: BTreeSet::new(),
            swamis: Vec::new(),
            told_level: 0,
            fault: None,
            is_full: false,
            full_disk: None,
            disk_shortage: DiskShortage::default(),
            conditions: condition::Conditions::default(),
            backpressure_since: None,
            reported_stall: false,
            reported_configuration: None,
            leads_until: Instant::default(),
            leaseless_since: None,
            slowness: None,
            noticed: notices::Noticed::default(),
        }
    }

    fn outside(&self) -> Pid {
        Pid::outside(self.options.me.0, self.options.keyspace)
    }

    fn member_pid(&self) -> Pid {
        self.options.ordered_by.member(self.options.me, self.options.keyspace)
    }

    /// Sends a message to this node's member of the log.
    ///
    /// # Errors
    /// If too many messages are waiting.
    fn send_to_member(&self, message: Local<Kv>, cx: &mut AdapterContext<'_, Role>) -> Result<(), Busy> {
        cx.push(self.outside(), self.member_pid(), message)
    }

    /// The node that orders the log, as far as this node knows.
    fn head(&self, cx: &AdapterContext<'_, Role>) -> Option<NodeId> {
        let head = self.member(cx).head(self.options.me);
        if head != Some(self.options.me) && self.is_spare(cx) { self.recorded_leader() } else { head }
    }

    fn is_head(&self, cx: &AdapterContext<'_, Role>) -> bool {
        self.head(cx) == Some(self.options.me)
    }

    fn send_rpc(&self, rpc: PeerRpc, to: NodeId, cx: &mut AdapterContext<'_, Role>) {
        // An RPC that cannot leave is like one that is lost: it is sent again.
        let message = self.options.ordered_by.relay(rpc.to_bytes());
        let _ = cx.push(self.outside(), Pid::outside(to.0, self.options.keyspace), message);
    }

    fn member<'c>(&self, cx: &'c AdapterContext<'_, Role>) -> Member<'c> {
        let role = cx.process(self.member_pid()).expect("a node runs its member of the log");
        let chain = role.chain().map(Member::Chain);
        chain.or_else(|| role.consensus().map(Member::Consensus)).expect("it is a member of a log")
    }

    /// Tells the member of the log whether to send a view after each change.
    fn update_observation(&mut self, cx: &mut AdapterContext<'_, Role>) {
        let wanted = self.signals.is_observed();
        if wanted != self.is_observing {
            let query = wanted.then(Query::default);
            if self.send_to_member(LocalMessage::Observe(query), cx).is_ok() {
                self.is_observing = wanted; // else the next tick tries again
            }
        }
    }
}

impl HostAdapter<Role> for LogAdapter {
    type Request = KeyspaceRequest;

    fn on_request(&mut self, request: KeyspaceRequest, cx: &mut AdapterContext<'_, Role>) {
        request.on_taken();
        match request {
            KeyspaceRequest::Propose(_, sender) if self.is_lost() => drop(sender.send(Err(Refusal::Behind))),
            KeyspaceRequest::Read(_, sender) if self.is_lost() => drop(sender.send(Err(Refusal::Behind))),
            KeyspaceRequest::Peek(sender) if self.is_lost() => drop(sender.send(Err(Refusal::Behind))),
            KeyspaceRequest::Peek(sender) if !self.catch_up.is_done() => drop(sender.send(Err(Refusal::Behind))),
            KeyspaceRequest::Propose(_, sender) if self.passes_on(cx) => drop(sender.send(Err(Refusal::NotMember))),
            KeyspaceRequest::Read(_, sender) if self.passes_on(cx) => drop(sender.send(Err(Refusal::NotMember))),
            KeyspaceRequest::Propose(command, sender) => {
                // Under load the adapter still accepts compaction, which shrinks the store, and the lowering of an alarm, which is small
                // and rare. A full log needs neither, because it frees itself.
                let is_accepted_under_load = matches!(command, Command::Compact(_) | Command::AlarmLower(_));
                if self.is_stalled(cx) || (cx.is_overloaded() && !is_accepted_under_load) {
                    let _ = sender.send(Err(Refusal::LogFull));
                    return;
                }
                self.request(PendingRequest::Propose(sender), Request::Command(command), cx);
            }
            KeyspaceRequest::Read(spans, reader) => self.on_read(spans, reader, cx),
            KeyspaceRequest::KeepAlive(lease, sender) => {
                self.call_head(PeerRpcBody::KeepAlive(lease), PeerRpcCaller::KeepAlive(sender), cx);
            }
            KeyspaceRequest::Remaining(lease, sender) => {
                self.call_head(PeerRpcBody::Remaining(lease), PeerRpcCaller::Remaining(sender), cx);
            }
            KeyspaceRequest::Status(sender) => drop(sender.send(self.status(cx))),
            KeyspaceRequest::Peek(sender) => {
                self.request(PendingRequest::Peek(sender), Request::Peek(Query::default()), cx);
            }
            KeyspaceRequest::Observe => self.update_observation(cx),
            KeyspaceRequest::System(request, sender) => match &mut self.system {
                Some(system) => system.on_request(request, sender, cx),
                None => drop(sender.send(Err(Refusal::NotMember))),
            },
            KeyspaceRequest::Cluster(sender) => {
                if let Some(cluster) = self.system.as_ref().and_then(|system| system.cluster(self.own(cx), cx)) {
                    let _ = sender.send(Box::new(Cluster { is_spare: self.is_spare(cx), ..cluster }));
                }
            }
            KeyspaceRequest::Own(sender) => {
                if let Some(own) = self.own(cx) {
                    let _ = sender.send(Box::new(own));
                }
            }
            KeyspaceRequest::Reaches(node, is_reached) => {
                if let Some(system) = &mut self.system {
                    system.on_reachability(node, is_reached, cx);
                }
            }
            KeyspaceRequest::Tick => {
                self.ticked = true;
                self.update_observation(cx);
                if let Some(system) = &mut self.system {
                    system.tick(cx);
                }
                self.tell_swamis(cx);
                self.report_as_voter(cx);
                self.advance_move(cx);
                self.advance_voting(cx);
                self.follow_settings(cx);
                self.resend_rpcs(cx);
                self.advance_comparison(cx);
                self.notice_leader(cx);
                self.notice_alarms(cx);
                if self.member(cx).machine().is_untidy() && !cx.is_overloaded() {
                    let _ = self.send_to_member(LocalMessage::Sweep, cx); // else the next tick tries again
                }
            }
        }
    }

    fn on_message(&mut self, from: Pid, _: Pid, message: Message, cx: &mut AdapterContext<'_, Role>) {
        let message = match (message, &mut self.system) {
            (Message::System(message), Some(system)) => return system.on_message(message),
            (message, _) => message,
        };
        match message {
            Message::Local(LocalMessage::Answered { token, answer }) => match (self.pending.remove(&token), answer) {
                (Some(PendingRequest::Propose(sender)), Reply::Done(answer)) => drop(sender.send(Ok(answer))),
                (Some(PendingRequest::Read(readers)), Reply::View(view)) => answer_readers(readers, &Ok(view.into())),
                (Some(PendingRequest::Peek(sender)), Reply::View(view)) => drop(sender.send(Ok(*view))),
                (Some(PendingRequest::Revoke(lease)), _) => self.lessor.ended(lease),
                (Some(PendingRequest::Chore(chore)), answer) => {
                    self.chores.remove(&chore);
                    if let (Chore::CatchUp, Reply::View(view)) = (chore, answer) {
                        self.on_caught_up(&view);
                    }
                }
                (Some(PendingRequest::Corrupt(index)), _) => {
                    self.chores.remove(&Chore::Alarm);
                    self.comparison.on_alarm(index);
                }
                (Some(PendingRequest::Own(sender)), _) => _ = sender.send(()),
                _ => {} // the adapter needs no answer, or the request has had one
            },
            Message::Local(LocalMessage::MembersChanged { token }) => drop(self.pending.remove(&token)),
            Message::Local(LocalMessage::Busy { token }) => self.on_refused(token, Refusal::Busy),
            Message::Local(LocalMessage::NotMember { token }) => self.on_refused(token, Refusal::NotMember),
            // The command was executed, but no member has kept its result.
            Message::Local(LocalMessage::Executed { token }) => self.on_refused(token, Refusal::Unknown),
            Message::Local(LocalMessage::Observed { mark, answer }) => {
                self.on_revision(Revision(mark));
                if let Some(Reply::View(view)) = answer {
                    self.views.send_replace(*view);
                }
            }
            Message::Chain(chain::PeerMessage::Relay(bytes)) | Message::Consensus(log::PeerMessage::Relay(bytes)) => {
                match PeerRpc::from_bytes(bytes) {
                    Ok(rpc) => self.on_peer_rpc(from, rpc, cx),
                    Err(error) => tracing::warn!("a note from node {} was not understood: {error}", from.node.0),
                }
            }
            Message::Local(LocalMessage::Leads { until }) => self.leads_until = until,
            // A member reports its configuration to the process that decides on the members of its chain. For a keyspace on one node, this is
            // the adapter.
            Message::System(swami::Message::Membership(membership::Message::ActsOn {
                prefix_len, caught_up, ..
            })) => {
                self.on_configuration(prefix_len, caught_up);
            }
            _ => {} // a message for a process
        }
    }

    fn after_batch(&mut self, cx: &mut AdapterContext<'_, Role>) {
        self.shared_read = None;
        self.update_lessor(cx);
        self.answer_deferred_rpcs(cx);
        let member = self.member(cx);
        self.signals.on_change(member.machine().view());
        let standing = self.standing(cx);
        self.signals.set_settled(standing.applied >= standing.last);
        if let Member::Chain(node) = member {
            self.report_configuration(node.configuration());
        }
        self.track_lease(cx);
        self.track_leader(cx);
        self.report_trouble(standing);
        self.request_catch_up(standing, cx);
        self.track_backpressure(standing, cx.now);
        self.report_log_space(cx);
        self.tell_condition(cx);
        self.report_stall(cx);
        self.forget_operation_ids(cx);
        self.order_compaction(cx);
        self.checkpoint_for_space(cx);
        self.checkpoint_in_lull(cx);
        self.revoke_expired_leases(cx);
        self.update_quota_alarm(cx);
        self.raise_feature_level(cx);
        self.checkpoint_grown_log(cx);
        self.checkpoint_for_memory(cx);
        self.checkpoint_new_members(cx);
        self.update_metrics(cx);
    }

    fn may_compact(&mut self, cx: &mut AdapterContext<'_, Role>) -> bool {
        // A node that joins again starts with an empty store, and must still be able to free a full log.
        self.has_new_checkpoint(cx) || cx.wal().is_full()
    }

    fn wants_compaction(&mut self, cx: &mut AdapterContext<'_, Role>) -> bool {
        if self.wants_cut_in_lull(cx) {
            return true;
        }
        // A cut rewrites all entries that are not in a checkpoint, and writes wait for that. So there must not be many.
        self.system.as_mut().is_some_and(|system| system.wants_log_rewrite(cx))
            && (cx.wal().bytes() <= SMALL_LOG_BYTES || self.has_new_checkpoint(cx))
    }

    fn compaction_began(&mut self, cx: &mut AdapterContext<'_, Role>) {
        self.previous_checkpoint = None;
        self.lull.on_cut();
        if let Some(system) = &mut self.system {
            system.on_log_rewrite(cx);
        }
    }
}
