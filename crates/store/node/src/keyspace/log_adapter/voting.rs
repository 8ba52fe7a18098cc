//! The adapter's part for a default keyspace of the kind `consensus`. Every node runs a member of its log, but only the voters serve. Any
//! other node is a spare, and forwards requests as the spare of a chain does. [`swami::next_voters`] has the rules.
//!
//! | at       | finds                                        | does                                         |
//! |----------|----------------------------------------------|----------------------------------------------|
//! | newcomer | that it is a member of the `_system` log     | reads, which makes the leader send it the log |
//! | newcomer | that the read is answered                    | tells the voters: `CaughtUp`                 |
//! | leader   | other voters or another leader in `_system`  | reports the present ones                     |
//! | leader   | that `next_voters` has a step                | proposes it in the keyspace's log            |

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_control::swami::{self, Command, Voters};
use quorate_events::{Kind, Notice};
use quorate_kv::Query;
use quorate_model::{Instant, NodeId, Pid};
use quorate_protocols::paxos::log::{self, NextMembers, Outcome, Request};
use quorate_runtime::host::AdapterContext;
use tokio::sync::oneshot::{self, error::TryRecvError};

use super::super::peer_rpc::{PeerRpc, PeerRpcBody, PeerRpcId};
use super::super::{Kv, Message, Refusal, Role, Status};
use super::{LogAdapter, Member, PendingRequest, Standing};

/// How often a newcomer reads, and says that it has caught up.
const READ_INTERVAL: Duration = Duration::from_millis(250);
/// How long the leader believes that.
const CAUGHT_UP_FOR: Duration = Duration::from_secs(1);

/// See the module.
#[derive(Default)]
pub(super) struct Voting {
    /// What the `_system` log has recorded, as of the last tick; `None` before the founding.
    recorded: Option<Voters>,
    /// The last leader that this node knew.
    leader: Option<NodeId>,
    /// On a newcomer: its read, and when it takes its next step.
    read: Option<oneshot::Receiver<()>>,
    read_due: Instant,
    /// When each newcomer last said that it has caught up.
    caught_up_at: BTreeMap<NodeId, Instant>,
    /// On the leader: its report and its change of the voters, while they are in flight.
    report: Option<oneshot::Receiver<Result<Outcome<swami::Answer>, Refusal>>>,
    change: Option<oneshot::Receiver<()>>,
    /// The slot of the last change of the voters that this node has recorded as an event.
    noticed_since: u64,
}

impl LogAdapter {
    /// Whether this node is a spare of a default keyspace by consensus. A node that was away may not know from the keyspace's own log that
    /// it has left, so both logs must call it a voter.
    pub(super) fn is_spare(&self, cx: &AdapterContext<'_, Role>) -> bool {
        let (Some(voting), Member::Consensus(member)) = (&self.voting, self.member(cx)) else { return false };
        let me = self.options.me;
        !member.members().contains(me) || voting.recorded.as_ref().is_some_and(|voters| !voters.nodes.contains(&me))
    }

    /// The state of this node's member of the log.
    pub(super) fn standing(&self, cx: &AdapterContext<'_, Role>) -> Standing {
        let standing = self.member(cx).standing();
        Standing { has_place: standing.has_place && !self.is_spare(cx), ..standing }
    }

    /// The leader that the `_system` log has recorded, if that is another node. A spare hears from no leader itself.
    pub(super) fn recorded_leader(&self) -> Option<NodeId> {
        self.voting.as_ref()?.recorded.as_ref()?.leader.filter(|leader| *leader != self.options.me)
    }

    /// `status`, with what the member of a default keyspace by consensus cannot know itself.
    pub(super) fn with_vote(&self, status: Status, cx: &AdapterContext<'_, Role>) -> Status {
        if self.voting.is_none() {
            return status;
        }
        let has_part = !self.is_spare(cx);
        let head = self.head(cx).map_or(0, |head| head.0.into());
        Status { head, configuration: self.signals.term(), serving: status.serving && has_part, has_part, ..status }
    }

    /// After each batch: follows the leader and its term, and remembers since when this node has heard from no leader.
    pub(super) fn track_leader(&mut self, cx: &AdapterContext<'_, Role>) {
        let (Some(_), Member::Consensus(member)) = (&self.voting, self.member(cx)) else { return };
        let (leader, is_spare) = (self.head(cx), self.is_spare(cx));
        let is_led = is_spare || member.has_granted(cx.now);
        self.leaseless_since = if is_led { None } else { self.leaseless_since.or(Some(cx.now)) };
        // A candidate that is cut off counts its ballots up. Clients would leave all other nodes for their lower term.
        if leader.is_some() && !is_spare {
            self.signals.on_configuration(member.status().promised.counter);
        }
        if let (Some(voting), Some(leader)) = (&mut self.voting, leader)
            && voting.leader.replace(leader) != Some(leader)
        {
            self.signals.on_new_head();
        }
    }

    /// Takes this node's next step in the table.
    pub(super) fn advance_voting(&mut self, cx: &mut AdapterContext<'_, Role>) {
        let (Some(voting), Some(system)) = (&mut self.voting, &self.system) else { return };
        voting.recorded.clone_from(&system.published().voters);
        voting.caught_up_at.retain(|_, at| cx.now - *at < CAUGHT_UP_FOR);
        let (Some(recorded), Some(wanted)) = (voting.recorded.clone(), system.members(cx)) else { return };
        self.signals.on_configuration(recorded.term);
        if self.keeps_time(cx) {
            self.lead_voters(&recorded, &wanted, cx);
        } else if self.is_spare(cx) && wanted.contains(&self.options.me) {
            self.follow_as_newcomer(&recorded, cx);
        }
    }

    /// A newcomer says that it has followed the log to its end.
    pub(super) fn on_newcomer_caught_up(&mut self, node: NodeId, now: Instant) {
        if let Some(voting) = &mut self.voting {
            voting.caught_up_at.insert(node, now);
        }
    }

    fn lead_voters(&mut self, recorded: &Voters, wanted: &[NodeId], cx: &mut AdapterContext<'_, Role>) {
        let (me, Member::Consensus(member)) = (self.options.me, self.member(cx)) else { return };
        let (since, nodes) = (member.members().since(), member.members().nodes().to_vec());
        if self.stored(cx) < since {
            return; // operators stop a former voter after the report, so the change must be on disk first
        }
        let present = Voters { since, term: member.status().promised.counter, leader: Some(me), nodes };
        if present != *recorded {
            return self.report_voters(recorded, present, cx);
        }
        let Some(voting) = &mut self.voting else { return };
        if is_in_flight(&mut voting.change) {
            return;
        }
        let has_caught_up = |node| voting.caught_up_at.contains_key(&node);
        let is_there = |node| member.is_confirmed_by(node);
        let Some(nodes) = swami::next_voters(&present.nodes, wanted, is_there, has_caught_up) else { return };
        let (sender, done) = oneshot::channel();
        voting.change = Some(done);
        // The client may repeat this request until other nodes lead and have changed the voters. `instead_of` makes it fail then.
        let next = NextMembers { nodes, instead_of: Some(since) };
        self.request(PendingRequest::Own(sender), Request::Members(next), cx);
    }

    fn report_voters(&mut self, recorded: &Voters, present: Voters, cx: &mut AdapterContext<'_, Role>) {
        let (Some(voting), Some(system)) = (&mut self.voting, &mut self.system) else { return };
        if is_in_flight(&mut voting.report) {
            return;
        }
        if present.nodes != recorded.nodes && voting.noticed_since < present.since {
            voting.noticed_since = present.since;
            let nodes: Vec<_> = present.nodes.iter().map(|node| node.0.to_string()).collect();
            let message = format!("keyspace {} is on nodes {}", swami::DEFAULT, nodes.join(", "));
            let reason = "its voters follow the members of the `_system` log";
            Notice::new(Kind::KeyspaceMoved, message).keyspace(swami::DEFAULT).because(reason).record();
        }
        let (sender, answer) = oneshot::channel();
        voting.report = Some(answer);
        system.on_request(Request::Command(Command::Voters(present)), sender.into(), cx);
    }

    fn follow_as_newcomer(&mut self, recorded: &Voters, cx: &mut AdapterContext<'_, Role>) {
        let me = self.options.me;
        let Some(voting) = self.voting.as_mut().filter(|voting| cx.now >= voting.read_due) else { return };
        voting.read_due = cx.now + READ_INTERVAL;
        let outcome = voting.read.as_mut().map(oneshot::Receiver::try_recv);
        if outcome == Some(Err(TryRecvError::Empty)) {
            return self.introduce_member(recorded, cx);
        }
        let (sender, read) = oneshot::channel();
        voting.read = Some(read);
        self.request(PendingRequest::Own(sender), Request::Query(Query::default()), cx);
        if outcome == Some(Ok(())) {
            let rpc = PeerRpc { id: PeerRpcId { node: me.0, number: 0 }, body: PeerRpcBody::CaughtUp };
            for voter in recorded.nodes.iter().filter(|voter| **voter != me) {
                self.send_rpc(rpc, *voter, cx);
            }
        }
    }

    /// The member of a spare knows the voters of the time when it last followed the log, and all of them may be gone. So the adapter asks
    /// the leader in its name, and the answer tells the member where the log is.
    fn introduce_member(&self, recorded: &Voters, cx: &mut AdapterContext<'_, Role>) {
        let (Member::Consensus(member), Some(leader)) = (self.member(cx), recorded.leader) else { return };
        let status = member.status();
        if !member.members().contains(leader) && status.promised.node != leader {
            let nudge = log::PeerMessage::<Kv>::Nudge { applied: status.applied };
            // If it is lost, the next step repeats it.
            let _ = cx.push(self.member_pid(), Pid::consensus(leader.0, 0), Message::Consensus(nudge));
        }
    }
}

/// Whether a request was sent, and has neither an answer nor a refusal yet.
fn is_in_flight<T>(request: &mut Option<oneshot::Receiver<T>>) -> bool {
    request.as_mut().is_some_and(|answer| matches!(answer.try_recv(), Err(TryRecvError::Empty)))
}
