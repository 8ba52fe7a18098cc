//! The adapter's part in a move of its keyspace to other nodes, if consensus orders the log or if the keyspace is on one node. The swami
//! moves chains.

use std::sync::Arc;
use std::time::Duration;

use quorate_control::swami::{self, Pass, State, Step};
use quorate_kv::Query;
use quorate_model::{Instant, Pid};
use quorate_protocols::chain::membership;
use quorate_protocols::chain::{Configuration, Request};
use quorate_protocols::operation::LocalMessage;
use quorate_protocols::paxos::log;
use quorate_runtime::host::AdapterContext;
use tokio::sync::oneshot;

use super::super::{Message, Refusal, Role, View};
use super::{Member, PendingRequest, Replica, Requests};

/// How long a requested change of the members may take before it is requested again. The client that has the request repeats it until it is
/// done.
const MEMBER_CHANGE_TIMEOUT: Duration = Duration::from_secs(30);

/// This node's part in a move.
#[derive(Default)]
pub(super) struct Moving {
    /// For a keyspace on one node: the length of the configuration prefix that the member last reported as durable, and whether the joiner
    /// behind the member has everything.
    configured: (u64, bool),
    /// On a newcomer to a log that is ordered by consensus: a read. Its answer proves that the newcomer has followed the log to its end.
    newcomer_read: Option<oneshot::Receiver<Result<Arc<View>, Refusal>>>,
    /// On the leader: the change of the members that was last requested.
    member_change: Option<MemberChange>,
}

/// A requested change of the members.
#[derive(Clone, Copy)]
struct MemberChange {
    /// The revision at which the move had last changed.
    at: u64,
    /// The slot since which the log had the members that are to be replaced.
    instead_of: u64,
    requested_at: Instant,
}

impl Moving {
    /// The member has made a configuration durable.
    pub fn on_configuration(&mut self, prefix_len: u64, is_joiner_complete: bool) {
        self.configured = (prefix_len, is_joiner_complete);
    }

    /// Takes this node's next step in a move.
    pub fn advance(&mut self, replica: &mut Replica, requests: &mut Requests, cx: &mut AdapterContext<'_, Role>) {
        let Some(secondary) = &mut replica.secondary else { return };
        let Some(state) = secondary.reporter.state_if_moving() else {
            secondary.hands_over = false;
            return;
        };
        match replica.member(cx) {
            Member::Consensus(_) => self.advance_voters(replica, requests, &state, cx),
            Member::Chain(member) => {
                let present = member.configuration().clone();
                self.advance_handover(replica, requests, &state, &present, cx);
            }
        }
    }

    /// For a keyspace on one node: hands it over, or takes it over.
    fn advance_handover(
        &mut self,
        replica: &mut Replica,
        requests: &mut Requests,
        state: &State,
        present: &Configuration,
        cx: &mut AdapterContext<'_, Role>,
    ) {
        let (me, keyspace) = (replica.options.me, replica.options.keyspace);
        let Some(secondary) = replica.secondary.as_mut().filter(|secondary| secondary.is_alone) else { return };
        secondary.hands_over = state.hands_over(keyspace, me);
        let (configured_len, is_joiner_complete) = self.configured;
        if configured_len != present.prefix_len() {
            // The member reports its configuration to the process that it takes for the swami, whenever it receives one.
            let _ = replica.send_to_member(LocalMessage::Swamis(vec![replica.outside()]), cx); // else the next tick tries again
            return configure(replica, present.clone(), cx);
        }
        match state.pass(keyspace, me, present, is_joiner_complete) {
            Some(Pass::ActOn(next)) => configure(replica, next, cx),
            Some(Pass::SayWhenIdle(step)) if requests.pending_len() == 0 => {
                secondary.reporter.report(state, step, cx.now);
            }
            Some(Pass::Say(step)) => secondary.reporter.report(state, step, cx.now),
            Some(Pass::SayWhenIdle(_)) | None => {} // the next step is not due yet
        }
    }

    /// For a log that is ordered by consensus: on the leader, replaces the members that vote; on a newcomer, reports when it could vote.
    fn advance_voters(
        &mut self,
        replica: &mut Replica,
        requests: &mut Requests,
        state: &State,
        cx: &mut AdapterContext<'_, Role>,
    ) {
        let (me, keyspace, now) = (replica.options.me, replica.options.keyspace, cx.now);
        let (Some(founders), Member::Consensus(member)) =
            (state.keyspaces.get(&keyspace).map(|it| &it.founders), replica.member(cx))
        else {
            return;
        };
        let Some(voters) = state.voters(keyspace, |node| member.is_confirmed_by(node)) else { return };
        let (present, since) = (member.members().nodes().to_vec(), member.members().since());
        let may_vote = state.voters(keyspace, |_| true).is_some_and(|voters| voters.contains(&me));
        if state.newcomer(keyspace) == Some(me) && !may_vote {
            return self.advance_newcomer(replica, requests, state, cx);
        }
        if now >= replica.leads_until {
            return; // another node may lead, and know more
        }
        if replica.stored(cx) < since {
            return; // former members drop the keyspace after the report, so the change must be on disk first
        }
        let (Some(secondary), Some(at)) = (&mut replica.secondary, state.moves.get(&keyspace).map(|it| it.at)) else {
            return;
        };
        if present != *founders {
            return secondary.reporter.report(state, Step::Votes(present), now); // the log has decided on these members
        }
        let has_come = state.has_come(keyspace);
        if present == voters && !has_come {
            return; // the next member to come or go is not ready
        }
        if let Some(change) = self.member_change.filter(|change| change.at == at) {
            if has_come && change.instead_of != since {
                return secondary.reporter.report(state, Step::Votes(present), now);
            }
            if now - change.requested_at < MEMBER_CHANGE_TIMEOUT {
                return;
            }
        }
        // At the end of a move, the leader requests the same members once more. That changes `since`, so all earlier requests come too
        // late.
        self.member_change = Some(MemberChange { at, instead_of: since, requested_at: now });
        let token = requests.new_token();
        // The client may repeat this request until other nodes lead and have changed the members. `instead_of` makes it fail then.
        let next = log::NextMembers { nodes: voters, instead_of: Some(since) };
        let request = Message::Local(LocalMessage::Ask { token, request: Request::Members(next) });
        if cx.push(replica.outside(), Pid::client(me.0, keyspace), request).is_err() {
            self.member_change = None; // the next tick tries again
        }
    }

    /// On a newcomer, sends a read. When it is answered, this node has everything that was decided before the read.
    fn advance_newcomer(
        &mut self,
        replica: &mut Replica,
        requests: &mut Requests,
        state: &State,
        cx: &mut AdapterContext<'_, Role>,
    ) {
        let (me, now) = (replica.options.me, cx.now);
        let Some(secondary) = &mut replica.secondary else { return };
        match self.newcomer_read.as_mut().map(oneshot::Receiver::try_recv) {
            Some(Err(oneshot::error::TryRecvError::Empty)) => {}
            Some(Ok(Ok(_))) => secondary.reporter.report(state, Step::Holds(me), now),
            None | Some(_) => {
                let (sender, answer) = oneshot::channel();
                self.newcomer_read = Some(answer);
                requests.request(
                    replica,
                    PendingRequest::Read(vec![sender.into()]),
                    Request::Query(Query::default()),
                    cx,
                );
            }
        }
    }
}

fn configure(replica: &Replica, next: Configuration, cx: &mut AdapterContext<'_, Role>) {
    let message = swami::Message::from(membership::Message::Configure(next));
    let _ = cx.push(replica.outside(), replica.member_pid(), message); // else the next tick tries again
}
