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
//!
//! The adapter only decides which role acts when. Each role owns its state, and gets the roles that it needs as parameters. Nearly all
//! read the `Replica`, and those that propose or read do so through `Requests`.
//!
//! | roles | do |
//! |-------|----|
//! | `SharedReads`, `CatchUp`, `Observation` | decide which views clients get |
//! | `Leases` | keep the time of leases on the head, and ask the head on other nodes |
//! | `Backpressure` | refuse writes that could only wait |
//! | `Checkpoints`, `Space`, `Lull` | order checkpoints, and say when the log may be cut |
//! | `Timers` | forget operation ids, compact, and compare the stores |
//! | `Upkeep`, `Tuning`, `Conditions` | tell the member what the cluster has decided, and how the node is |
//! | `Moving`, `Voting` | change the members of a log that the swami does not change |
//! | `Health`, `Noticed`, `ReportedConfiguration` | report what has changed |

mod auto_compaction;
mod backpressure;
mod catch_up;
mod checkpoint;
mod comparison;
mod condition;
mod configuration;
mod decision_events;
mod drains;
mod full_disk;
mod leases;
mod lull;
mod member;
mod metrics;
mod moving;
mod notices;
mod observation;
mod options;
mod ordered_by;
mod pending;
mod placement;
mod replica;
mod retention;
mod schedule;
mod secondary;
mod settings;
mod shadow_leases;
mod shared_reads;
mod space;
mod standing;
mod system;
mod upkeep;
mod voting;

use std::sync::Arc;
use std::time::Duration;

use quorate_control::swami;
use quorate_kv::{Command, Query, Reply, Revision};
use quorate_model::{Pid, Wire};
use quorate_protocols::chain::{self, Request, membership};
use quorate_protocols::operation::LocalMessage;
use quorate_protocols::paxos::log;
use quorate_runtime::host::{AdapterContext, HostAdapter};
use quorate_runtime::net::Levels;

use super::peer_rpc::{PeerRpc, PeerRpcBody};
use super::processes::{Message, Role};
use super::tick_timer::TickTimer;
use super::{Cluster, DirectorySender, KeyspaceEnd, KeyspaceRequest, LoopMetrics, Refusal, View};
use backpressure::Backpressure;
use catch_up::CatchUp;
use checkpoint::Checkpoints;
use condition::Conditions;
use configuration::ReportedConfiguration;
use leases::{Leases, PeerRpcCaller};
use lull::Lull;
pub(super) use member::Member;
use member::Standing;
use moving::Moving;
use notices::Noticed;
use observation::Observation;
pub use options::AdapterOptions;
pub use ordered_by::OrderedBy;
use pending::{Chore, PendingRequest, Requests};
use replica::Replica;
pub use schedule::Schedule;
use schedule::Timers;
pub use secondary::SecondaryKeyspace;
use settings::Tuning;
use shared_reads::{SharedReads, answer_readers};
use space::Space;
use standing::Health;
pub use system::Founding;
use system::SystemAdapter;
use upkeep::{Upkeep, update_quota_alarm};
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
    replica: Replica,
    catch_up: CatchUp,
    observation: Observation,
    metrics: LoopMetrics,
    requests: Requests,
    shared_reads: SharedReads,
    leases: Leases,
    timers: Timers,
    checkpoints: Checkpoints,
    space: Space,
    lull: Lull,
    backpressure: Backpressure,
    upkeep: Upkeep,
    tuning: Tuning,
    conditions: Conditions,
    moving: Moving,
    /// Only in a default keyspace of the kind `consensus`.
    voting: Option<Voting>,
    health: Health,
    noticed: Noticed,
    configuration: ReportedConfiguration,
    /// Whether this batch had a tick.
    ticked: bool,
}

impl LogAdapter {
    /// Creates the adapter. Requests come to it through its host.
    #[must_use]
    pub fn new(
        options: AdapterOptions,
        side: KeyspaceSide,
        end: &KeyspaceEnd,
        metrics: LoopMetrics,
        timer: TickTimer,
    ) -> Self {
        let replica = Replica::new(options, side, Arc::clone(&end.signals));
        Self {
            catch_up: CatchUp::new(end.revisions.clone()),
            observation: Observation::new(end.views.clone()),
            metrics,
            requests: Requests::new(),
            shared_reads: SharedReads::default(),
            leases: Leases::new(&replica, timer),
            timers: Timers::resume(&replica.options),
            checkpoints: Checkpoints::default(),
            space: Space::default(),
            lull: Lull::default(),
            backpressure: Backpressure::default(),
            upkeep: Upkeep::default(),
            tuning: Tuning::default(),
            conditions: Conditions::default(),
            moving: Moving::default(),
            voting: replica.has_voters().then(Voting::default),
            health: Health::default(),
            noticed: Noticed::default(),
            configuration: ReportedConfiguration::default(),
            ticked: false,
            replica,
        }
    }

    fn on_tick(&mut self, cx: &mut AdapterContext<'_, Role>) {
        let Self { replica, requests, .. } = self;
        self.ticked = true;
        self.observation.update(replica, cx);
        if let Some(system) = &mut replica.system {
            system.tick(cx);
        }
        self.upkeep.tell_swamis(replica, cx);
        self.conditions.report_as_voter(replica, self.upkeep.swamis(), cx);
        self.moving.advance(replica, requests, cx);
        if let Some(voting) = &mut self.voting {
            voting.advance(replica, requests, cx);
        }
        let decisions = replica.decisions();
        self.timers.follow_settings(&decisions, &replica.options);
        self.tuning.follow_settings(replica, &decisions, self.lull.kept_bytes(replica), cx);
        self.leases.resend_rpcs(replica, cx);
        self.timers.comparison.advance(replica, requests, &self.catch_up, cx);
        self.noticed.notice_leader(replica, cx);
        self.noticed.notice_alarms(replica, &self.catch_up, cx);
        if replica.member(cx).machine().is_untidy() && !cx.is_overloaded() {
            let _ = replica.send_to_member(LocalMessage::Sweep, cx); // else the next tick tries again
        }
    }

    fn on_refused(&mut self, token: u64, refusal: Refusal) {
        match self.requests.take(token) {
            Some(PendingRequest::Revoke(lease)) => self.leases.on_revocation_ended(lease),
            Some(pending) => self.requests.refuse(pending, refusal),
            None => {} // the request has had an answer
        }
    }

    fn on_peer_rpc(&mut self, from: Pid, rpc: PeerRpc, cx: &mut AdapterContext<'_, Role>) {
        match rpc.body {
            PeerRpcBody::Holds(index, hash) => self.timers.comparison.on_hash(from.node, index, hash),
            PeerRpcBody::CaughtUp => {
                if let Some(voting) = &mut self.voting {
                    voting.on_newcomer_caught_up(from.node, cx.now);
                }
            }
            PeerRpcBody::KeepAlive(_)
            | PeerRpcBody::KeptAlive(_)
            | PeerRpcBody::Remaining(_)
            | PeerRpcBody::RemainingIs(_) => self.leases.on_peer_rpc(&self.replica, from, rpc, cx),
        }
    }
}

impl Drop for LogAdapter {
    fn drop(&mut self) {
        self.timers.leave_to(&self.replica.options.schedule);
    }
}

impl HostAdapter<Role> for LogAdapter {
    type Request = KeyspaceRequest;

    fn on_request(&mut self, request: KeyspaceRequest, cx: &mut AdapterContext<'_, Role>) {
        let Self { replica, requests, health, conditions, .. } = self;
        request.on_taken();
        match request {
            KeyspaceRequest::Propose(_, sender) if health.is_lost() => drop(sender.send(Err(Refusal::Behind))),
            KeyspaceRequest::Read(_, sender) if health.is_lost() => drop(sender.send(Err(Refusal::Behind))),
            KeyspaceRequest::Peek(sender) if health.is_lost() => drop(sender.send(Err(Refusal::Behind))),
            KeyspaceRequest::Peek(sender) if !self.catch_up.is_done() => drop(sender.send(Err(Refusal::Behind))),
            KeyspaceRequest::Propose(_, sender) if conditions.passes_on(replica, cx) => {
                drop(sender.send(Err(Refusal::NotMember)))
            }
            KeyspaceRequest::Read(_, sender) if conditions.passes_on(replica, cx) => {
                drop(sender.send(Err(Refusal::NotMember)))
            }
            KeyspaceRequest::Propose(command, sender) => {
                // Under load the adapter still accepts compaction, which shrinks the store, and the lowering of an alarm, which is small
                // and rare. A full log needs neither, because it frees itself.
                let is_accepted_under_load = matches!(command, Command::Compact(_) | Command::AlarmLower(_));
                if self.backpressure.is_stalled(cx) || (cx.is_overloaded() && !is_accepted_under_load) {
                    let _ = sender.send(Err(Refusal::LogFull));
                    return;
                }
                requests.request(replica, PendingRequest::Propose(sender), Request::Command(command), cx);
            }
            KeyspaceRequest::Read(spans, reader) => self.shared_reads.on_read(replica, requests, spans, reader, cx),
            KeyspaceRequest::KeepAlive(lease, sender) => {
                self.leases.call_head(
                    replica,
                    requests,
                    PeerRpcBody::KeepAlive(lease),
                    PeerRpcCaller::KeepAlive(sender),
                    cx,
                );
            }
            KeyspaceRequest::Remaining(lease, sender) => {
                self.leases.call_head(
                    replica,
                    requests,
                    PeerRpcBody::Remaining(lease),
                    PeerRpcCaller::Remaining(sender),
                    cx,
                );
            }
            KeyspaceRequest::Status(sender) => drop(sender.send(health.status(replica, &self.catch_up, cx))),
            KeyspaceRequest::Peek(sender) => {
                requests.request(replica, PendingRequest::Peek(sender), Request::Peek(Query::default()), cx);
            }
            KeyspaceRequest::Observe => self.observation.update(replica, cx),
            KeyspaceRequest::System(request, sender) => match &mut replica.system {
                Some(system) => system.on_request(request, sender, cx),
                None => drop(sender.send(Err(Refusal::NotMember))),
            },
            KeyspaceRequest::Cluster(sender) => {
                if let Some(cluster) = replica.system.as_ref().and_then(|system| system.cluster(replica.own(cx), cx)) {
                    let _ = sender.send(Box::new(Cluster { is_spare: replica.is_spare(cx), ..cluster }));
                }
            }
            KeyspaceRequest::Own(sender) => {
                if let Some(own) = replica.own(cx) {
                    let _ = sender.send(Box::new(own));
                }
            }
            KeyspaceRequest::Reaches(node, is_reached) => {
                if let Some(system) = &mut replica.system {
                    system.on_reachability(node, is_reached, cx);
                }
            }
            KeyspaceRequest::Tick => self.on_tick(cx),
        }
    }

    fn on_message(&mut self, from: Pid, _: Pid, message: Message, cx: &mut AdapterContext<'_, Role>) {
        let message = match (message, &mut self.replica.system) {
            (Message::System(message), Some(system)) => return system.on_message(message),
            (message, _) => message,
        };
        match message {
            Message::Local(LocalMessage::Answered { token, answer }) => match (self.requests.take(token), answer) {
                (Some(PendingRequest::Propose(sender)), Reply::Done(answer)) => drop(sender.send(Ok(answer))),
                (Some(PendingRequest::Read(readers)), Reply::View(view)) => answer_readers(readers, &Ok(view.into())),
                (Some(PendingRequest::Peek(sender)), Reply::View(view)) => drop(sender.send(Ok(*view))),
                (Some(PendingRequest::Revoke(lease)), _) => self.leases.on_revocation_ended(lease),
                (Some(PendingRequest::Chore(chore)), answer) => {
                    self.requests.end(chore);
                    if let (Chore::CatchUp, Reply::View(view)) = (chore, answer) {
                        self.catch_up.on_caught_up(&view);
                    }
                }
                (Some(PendingRequest::Corrupt(index)), _) => {
                    self.requests.end(Chore::Alarm);
                    self.timers.comparison.on_alarm(index);
                }
                (Some(PendingRequest::Own(sender)), _) => _ = sender.send(()),
                _ => {} // the adapter needs no answer, or the request has had one
            },
            Message::Local(LocalMessage::MembersChanged { token }) => drop(self.requests.take(token)),
            Message::Local(LocalMessage::Busy { token }) => self.on_refused(token, Refusal::Busy),
            Message::Local(LocalMessage::NotMember { token }) => self.on_refused(token, Refusal::NotMember),
            // The command was executed, but no member has kept its result.
            Message::Local(LocalMessage::Executed { token }) => self.on_refused(token, Refusal::Unknown),
            Message::Local(LocalMessage::Observed { mark, answer }) => {
                self.catch_up.on_revision(Revision(mark));
                if let Some(Reply::View(view)) = answer {
                    self.observation.publish(*view);
                }
            }
            Message::Chain(chain::PeerMessage::Relay(bytes)) | Message::Consensus(log::PeerMessage::Relay(bytes)) => {
                match PeerRpc::from_bytes(bytes) {
                    Ok(rpc) => self.on_peer_rpc(from, rpc, cx),
                    Err(error) => tracing::warn!("a note from node {} was not understood: {error}", from.node.0),
                }
            }
            Message::Local(LocalMessage::Leads { until }) => self.replica.leads_until = until,
            // A member reports its configuration to the process that decides on the members of its chain. For a keyspace on one node, this is
            // the adapter.
            Message::System(swami::Message::Membership(membership::Message::ActsOn {
                prefix_len, caught_up, ..
            })) => {
                self.moving.on_configuration(prefix_len, caught_up);
            }
            _ => {} // a message for a process
        }
    }

    fn on_excuse(&mut self, time: Duration, cx: &mut AdapterContext<'_, Role>) {
        // If there is no room for these, the disk is judged as usual.
        let _ = self.replica.send_to_system(LocalMessage::Excuse(time), cx);
        let _ = self.replica.send_to_member(LocalMessage::Excuse(time), cx);
    }

    fn after_batch(&mut self, cx: &mut AdapterContext<'_, Role>) {
        let Self { replica, requests, observation, .. } = self;
        let ticked = std::mem::take(&mut self.ticked);
        self.shared_reads.after_batch();
        self.leases.update_lessor(replica, requests, cx);
        self.leases.answer_deferred_rpcs(replica, requests, cx);

        let member = replica.member(cx);
        replica.signals.on_change(member.machine().view());
        let standing = replica.standing(cx);
        replica.signals.set_settled(standing.applied >= standing.last);
        replica.signals.set_head(replica.is_head(cx));
        if let Member::Chain(node) = member {
            self.configuration.report(replica, node.configuration());
        }
        self.health.track_lease(replica, cx);
        if let Some(voting) = &mut self.voting {
            self.health.track_leader(replica, cx);
            voting.follow_leader(replica, cx);
        }
        self.health.report_trouble(replica, standing);
        self.catch_up.ask(replica, requests, standing, cx);
        self.backpressure.track(standing, cx.now);
        self.backpressure.report_log_space(replica, cx);
        self.conditions.tell(replica, cx);
        self.backpressure.report_stall(replica, cx);

        if ticked {
            if self.catch_up.is_done() {
                self.timers.retention.forget_operation_ids(replica, requests, cx);
                self.timers.compactor.order_compaction(replica, requests, cx);
            }
            self.space.checkpoint(replica, observation, cx);
            self.lull.checkpoint(replica, observation, cx);
            self.lull.give_back(replica, observation, cx);
        }
        self.leases.revoke_expired(replica, requests, ticked.then_some(cx.now), cx);
        update_quota_alarm(replica, requests, cx);
        self.upkeep.raise_feature_level(replica, requests, cx);
        self.checkpoints.order_for_log(replica, observation, cx);
        self.checkpoints.order_for_memory(replica, observation, cx);
        self.checkpoints.order_for_members(replica, observation, cx);
        replica.update_metrics(&mut self.metrics, cx);
    }

    fn may_compact(&mut self, cx: &mut AdapterContext<'_, Role>) -> bool {
        // A node that joins again starts with an empty store, and must still be able to free a full log.
        self.checkpoints.has_new_checkpoint(&self.replica, cx) || cx.wal().is_full()
    }

    fn wants_compaction(&mut self, cx: &mut AdapterContext<'_, Role>) -> bool {
        if self.lull.wants_cut(&self.replica, &self.checkpoints, cx) {
            return true;
        }
        // A cut rewrites all entries that are not in a checkpoint, and writes wait for that. So there must not be many.
        self.replica.system.as_mut().is_some_and(|system| system.wants_log_rewrite(cx))
            && (cx.wal().bytes() <= SMALL_LOG_BYTES || self.checkpoints.has_new_checkpoint(&self.replica, cx))
    }

    fn may_cut(&mut self, cx: &mut AdapterContext<'_, Role>) -> bool {
        !checkpoint::is_kept_for_absent(&self.replica, cx)
    }

    fn compaction_began(&mut self, cx: &mut AdapterContext<'_, Role>) {
        self.checkpoints.on_cut();
        self.lull.on_cut();
        if let Some(system) = &mut self.replica.system {
            system.on_log_rewrite(cx);
        }
    }
}
