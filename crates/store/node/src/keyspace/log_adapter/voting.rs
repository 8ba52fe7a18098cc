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
use super::super::{Kv, Message, Refusal, Role};
use super::{Member, PendingRequest, Replica, Requests};

/// How often a newcomer reads, and says that it has caught up.
const READ_INTERVAL: Duration = Duration::from_millis(250);
/// How long the leader believes that.
const CAUGHT_UP_FOR: Duration = Duration::from_secs(1);

/// See the module.
#[derive(Default)]
pub(super) struct Voting {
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

impl Voting {
    /// After each batch: follows the leader and its term.
    pub fn follow_leader(&mut self, replica: &Replica, cx: &AdapterContext<'_, Role>) {
        let Member::Consensus(member) = replica.member(cx) else { return };
        let (leader, is_spare) = (replica.head(cx), replica.is_spare(cx));
        // A candidate that is cut off counts its ballots up. Clients would leave all other nodes for their lower term.
        if leader.is_some() && !is_spare {
            replica.signals.on_configuration(member.status().promised.counter);
        }
        if let Some(leader) = leader
            && self.leader.replace(leader) != Some(leader)
        {
            replica.signals.on_new_head();
        }
    }

    /// Takes this node's next step in the table.
    pub fn advance(&mut self, replica: &mut Replica, requests: &mut Requests, cx: &mut AdapterContext<'_, Role>) {
        let Some(system) = &replica.system else { return };
        replica.recorded_voters.clone_from(&system.published().voters);
        self.caught_up_at.retain(|_, at| cx.now - *at < CAUGHT_UP_FOR);
        let (Some(recorded), Some(wanted)) = (replica.recorded_voters.clone(), system.members(cx)) else { return };
        replica.signals.on_configuration(recorded.term);
        if replica.keeps_time(cx) {
            self.lead_voters(replica, requests, &recorded, &wanted, cx);
        } else if replica.is_spare(cx) && wanted.contains(&replica.options.me) {
            self.follow_as_newcomer(replica, requests, &recorded, cx);
        }
    }

    /// A newcomer says that it has followed the log to its end.
    pub fn on_newcomer_caught_up(&mut self, node: NodeId, now: Instant) {
        self.caught_up_at.insert(node, now);
    }

    fn lead_voters(
        &mut self,
        replica: &mut Replica,
        requests: &mut Requests,
        recorded: &Voters,
        wanted: &[NodeId],
        cx: &mut AdapterContext<'_, Role>,
    ) {
        let (me, Member::Consensus(member)) = (replica.options.me, replica.member(cx)) else { return };
        let (since, nodes) = (member.members().since(), member.members().nodes().to_vec());
        if replica.stored(cx) < since {
            return; // operators stop a former voter after the report, so the change must be on disk first
        }
        let present = Voters { since, term: member.status().promised.counter, leader: Some(me), nodes };
        if present != *recorded {
            return self.report_voters(replica, recorded, present, cx);
        }
        if is_in_flight(&mut self.change) {
            return;
        }
        let has_caught_up = |node| self.caught_up_at.contains_key(&node);
        let is_there = |node| member.is_confirmed_by(node);
        let Some(nodes) = swami::next_voters(&present.nodes, wanted, is_there, has_caught_up) else { return };
        let (sender, done) = oneshot::channel();
        self.change = Some(done);
        // The client may repeat this request until other nodes lead and have changed the voters. `instead_of` makes it fail then.
        let next = NextMembers { nodes, instead_of: Some(since) };
        requests.request(replica, PendingRequest::Own(sender), Request::Members(next), cx);
    }

    fn report_voters(
        &mut self,
        replica: &mut Replica,
        recorded: &Voters,
        present: Voters,
        cx: &mut AdapterContext<'_, Role>,
    ) {
        let Some(system) = &mut replica.system else { return };
        if is_in_flight(&mut self.report) {
            return;
        }
        if present.nodes != recorded.nodes && self.noticed_since < present.since {
            self.noticed_since = present.since;
            let nodes: Vec<_> = present.nodes.iter().map(|node| node.0.to_string()).collect();
            let message = format!("keyspace {} is on nodes {}", swami::DEFAULT, nodes.join(", "));
            let reason = "its voters follow the members of the `_system` log";
            Notice::new(Kind::KeyspaceMoved, message).keyspace(swami::DEFAULT).because(reason).record();
        }
        let (sender, answer) = oneshot::channel();
        self.report = Some(answer);
        system.on_request(Request::Command(Command::Voters(present)), sender.into(), cx);
    }

    fn follow_as_newcomer(
        &mut self,
        replica: &Replica,
        requests: &mut Requests,
        recorded: &Voters,
        cx: &mut AdapterContext<'_, Role>,
    ) {
        let me = replica.options.me;
        if cx.now < self.read_due {
            return;
        }
        self.read_due = cx.now + READ_INTERVAL;
        let outcome = self.read.as_mut().map(oneshot::Receiver::try_recv);
        if outcome == Some(Err(TryRecvError::Empty)) {
            return introduce_member(replica, recorded, cx);
        }
        let (sender, read) = oneshot::channel();
        self.read = Some(read);
        requests.request(replica, PendingRequest::Own(sender), Request::Query(Query::default()), cx);
        if outcome == Some(Ok(())) {
            let rpc = PeerRpc { id: PeerRpcId { node: me.0, number: 0 }, body: PeerRpcBody::CaughtUp };
            for voter in recorded.nodes.iter().filter(|voter| **voter != me) {
                replica.send_rpc(rpc, *voter, cx);
            }
        }
    }
}

/// The member of a spare knows the voters of the time when it last followed the log, and all of them may be gone. So the adapter asks
/// the leader in its name, and the answer tells the member where the log is.
fn introduce_member(replica: &Replica, recorded: &Voters, cx: &mut AdapterContext<'_, Role>) {
    let (Member::Consensus(member), Some(leader)) = (replica.member(cx), recorded.leader) else { return };
    let status = member.status();
    if !member.members().contains(leader) && status.promised.node != leader {
        let nudge = log::PeerMessage::<Kv>::Nudge { applied: status.applied };
        // If it is lost, the next step repeats it.
        let _ = cx.push(replica.member_pid(), Pid::consensus(leader.0, 0), Message::Consensus(nudge));
    }
}

/// Whether a request was sent, and has neither an answer nor a refusal yet.
fn is_in_flight<T>(request: &mut Option<oneshot::Receiver<T>>) -> bool {
    request.as_mut().is_some_and(|answer| matches!(answer.try_recv(), Err(TryRecvError::Empty)))
}
