//! The labels of the messages and alarms of all protocols, side by side, so that one thing is written in one way.
//!
//! | form | means |
//! |------|-------|
//! | `14`, `12..14` | indexes of a log |
//! | `b3.1` | the third ballot, which node 1 began |
//! | `op 2.7` | the seventh operation of the client on node 2 |
//! | `#7` | pairs a question with its answer: a token, a nonce or a round |
//! | `c4` | the number of a configuration |
//! | `×3` | how many entries it carries |
//!
//! No implementation has a bound on the types of commands, keys or values, so none can look into them.

mod jlb;

use quorate_model::label::{Label, Labelled};
use quorate_model::{Machine, NodeId};

use crate::chain::{self, membership};
use crate::gossip::{self, push_pull};
use crate::operation::{self, OperationId};
use crate::paxos::{Ballot, log, register};
use crate::two_phase_commit::{self, Outcome, Vote};
use crate::{Message, abd, alf};

impl<L: Labelled, P: Labelled> Labelled for Message<L, P> {
    fn label(&self) -> Label {
        match self {
            Self::Local(message) => message.label(),
            Self::Peer(message) => message.label(),
        }
    }
}

impl<C, Q, A> Labelled for operation::LocalMessage<C, Q, A> {
    fn label(&self) -> Label {
        use operation::Request;
        match self {
            Self::Ask { token, request: Request::Command(_) } => Label::with("Ask #{} write", [*token]),
            Self::Ask { token, request: Request::Query(_) } => Label::with("Ask #{} read", [*token]),
            Self::Ask { token, request: Request::Peek(_) } => Label::with("Ask #{} peek", [*token]),
            Self::Ask { token, request: Request::Members(_) } => Label::with("Ask #{} members", [*token]),
            Self::Answered { token, .. } => Label::with("Answered #{}", [*token]),
            Self::MembersChanged { token } => Label::with("MembersChanged #{}", [*token]),
            Self::Busy { token } => Label::with("Busy #{}", [*token]),
            Self::NotMember { token } => Label::with("NotMember #{}", [*token]),
            Self::Executed { token } => Label::with("Executed #{}", [*token]),
            Self::Unfit { token, .. } => Label::with("Unfit #{}", [*token]),
            Self::Order(entry) => of_operation("Order op {}.{}", entry.operation),
            Self::OrderMembers(entry) => of_operation("OrderMembers op {}.{}", entry.operation),
            Self::Read { operation, .. } => of_operation("Read op {}.{}", *operation),
            Self::Peek { operation, .. } => of_operation("Peek op {}.{}", *operation),
            Self::Applied(answers) => applied(answers),
            Self::ReadDone { operation, .. } => of_operation("ReadDone op {}.{}", *operation),
            Self::Refused(operation) => of_operation("Refused op {}.{}", *operation),
            Self::Moved => Label::new("Moved"),
            Self::Observe(_) => Label::new("Observe"),
            Self::Checkpoint => Label::new("Checkpoint"),
            Self::Sweep => Label::new("Sweep").heartbeat(),
            Self::NoSpace => Label::new("NoSpace"),
            Self::SpaceAgain => Label::new("SpaceAgain"),
            Self::Swamis(_) => Label::new("Swamis"),
            Self::Level(level) => Label::with("Level {}", [(*level).into()]),
            Self::Tune { .. } => Label::new("Tune"),
            Self::Keep(_) => Label::new("Keep"),
            Self::KeepForAbsent(_) => Label::new("KeepForAbsent"),
            Self::Condition(_) => Label::new("Condition"),
            Self::Rerouted => Label::new("Rerouted"),
            Self::Excuse(_) => Label::new("Excuse"),
            Self::Synced { .. } => Label::new("Synced").heartbeat(),
            Self::StepAside => Label::new("StepAside"),
            Self::Observed { .. } => Label::new("Observed"),
            Self::Leads { .. } => Label::new("Leads").heartbeat(),
        }
    }
}

impl<M: Machine> Labelled for chain::PeerMessage<M> {
    fn label(&self) -> Label {
        match self {
            Self::Propose { entry, .. } => of_operation("Propose op {}.{}", entry.operation),
            Self::Nudge { .. } => Label::new("Nudge"),
            Self::Hello { last, .. } => Label::with("Hello {}", [*last]),
            Self::Welcome { last, .. } => Label::with("Welcome {}", [*last]),
            Self::Forward { first, entries, .. } => Label::with("Forward {..}", [*first, count(entries)]),
            Self::Durable { index, .. } => Label::with("Durable {}", [*index]),
            Self::Holds { index, .. } => Label::with("Holds {}", [*index]),
            Self::Page { index, .. } => Label::with("Page of {}", [*index]),
            Self::Fetch { index, .. } => Label::with("Fetch of {}", [*index]),
            Self::Identify { index, .. } => Label::with("Identify {}", [*index]),
            Self::Identified { index, .. } => Label::with("Identified {}", [*index]),
            Self::Probe { .. } => Label::new("Probe"),
            Self::Lacks { .. } => Label::new("Lacks"),
            Self::Committed { index, .. } => Label::with("Committed {}", [*index]),
            Self::ReadIndex { nonce, .. } => Label::with("ReadIndex #{}", [*nonce]),
            Self::ReadIndexReply { nonce, index, .. } => Label::with("ReadIndexReply #{} {}", [*nonce, *index]),
            Self::Confirm { nonce, .. } => Label::with("Confirm #{}", [*nonce]),
            Self::Confirmed { nonce, .. } => Label::with("Confirmed #{}", [*nonce]),
            Self::Applied(answers) => applied(answers),
            Self::Refused { operation, .. } => of_operation("Refused op {}.{}", *operation),
            Self::Membership(message) => message.label(),
            Self::Relay(_) => Label::new("Relay"),
        }
    }
}

impl Labelled for membership::Message {
    fn label(&self) -> Label {
        match self {
            Self::Configure(configuration) => Label::with("Configure c{}", [configuration.prefix_len()]),
            Self::Offer { configuration, .. } => Label::with("Offer c{}", [configuration.prefix_len()]),
            Self::ActsOn { prefix_len, .. } => Label::with("ActsOn c{}", [*prefix_len]),
            Self::Renew { prefix_len, .. } | Self::RenewAt { prefix_len, .. } => {
                Label::with("Renew c{}", [*prefix_len]).heartbeat()
            }
            Self::Report(report) => Label::with("Renew c{}", [report.prefix_len]).heartbeat(),
            Self::Invite { prefix_len } => Label::with("Invite c{}", [*prefix_len]),
            Self::Empty { prefix_len } => Label::with("Empty c{}", [*prefix_len]),
            Self::Granted { term, .. } => Label::with("Granted {} ms", [term.as_millis() as u64]).heartbeat(),
            Self::Retire { .. } => Label::new("Retire"),
            Self::Retired { .. } => Label::new("Retired"),
        }
    }
}

impl Labelled for chain::Timer {
    fn label(&self) -> Label {
        match self {
            Self::Retry => Label::new("Retry"),
            Self::Order => Label::new("Order"),
            Self::Renew => Label::new("Renew").heartbeat(),
        }
    }
}

impl<M: Machine> Labelled for log::PeerMessage<M> {
    fn label(&self) -> Label {
        match self {
            Self::Propose { entry } => of_operation("Propose op {}.{}", entry.operation),
            Self::Prepare { ballot, .. } => of_ballot("Prepare b{}.{}", *ballot),
            Self::Promise { ballot, .. } => of_ballot("Promise b{}.{}", *ballot),
            Self::Refused { higher, .. } => of_ballot("Refused for b{}.{}", *higher),
            Self::Accept { ballot, first, items } => {
                Label::with("Accept b{}.{} {..}", [ballot.counter, ballot.node.0.into(), *first, count(items)])
            }
            Self::Voted { ballot, index, .. } => in_ballot("Voted b{}.{} {}", *ballot, *index),
            Self::Held { ballot, index, .. } => in_ballot("Held b{}.{} {}", *ballot, *index),
            Self::Recall { .. } => Label::new("Recall"),
            Self::Recalled { promised, .. } => of_ballot("Recalled b{}.{}", *promised),
            Self::Chosen { ballot, index } => in_ballot("Chosen b{}.{} {}", *ballot, *index),
            Self::Offer { index } => Label::with("Offer {}", [*index]),
            Self::Fetch { index, .. } => Label::with("Fetch of {}", [*index]),
            Self::Page { index, .. } => Label::with("Page of {}", [*index]),
            Self::Confirm { ballot, round } => in_ballot("Confirm b{}.{} #{}", *ballot, *round).heartbeat(),
            Self::Confirmed { ballot, round } => in_ballot("Confirmed b{}.{} #{}", *ballot, *round).heartbeat(),
            Self::Renew { ballot, round, .. } => in_ballot("Renew b{}.{} #{}", *ballot, *round).heartbeat(),
            Self::Renewed { ballot, round, .. } => in_ballot("Renewed b{}.{} #{}", *ballot, *round).heartbeat(),
            Self::ReadIndex { operation } => of_operation("ReadIndex op {}.{}", *operation),
            Self::ReadIndexReply { index, .. } => Label::with("ReadIndexReply {}", [*index]),
            Self::HandOver { heir, .. } => Label::with("HandOver to node {}", [heir.0.into()]),
            Self::Nudge { applied } => Label::with("Nudge {}", [*applied]),
            Self::Relay(_) => Label::new("Relay"),
        }
    }
}

impl Labelled for log::Timer {
    fn label(&self) -> Label {
        match self {
            Self::Retry => Label::new("Retry"),
            Self::Confirm => Label::new("Confirm").heartbeat(),
            Self::Fetch => Label::new("Fetch"),
        }
    }
}

impl<V> Labelled for register::LocalMessage<V> {
    fn label(&self) -> Label {
        match self {
            Self::Ask { token, .. } => Label::with("Ask #{}", [*token]),
            Self::Answered { token, .. } => Label::with("Answered #{}", [*token]),
            Self::Busy { token } => Label::with("Busy #{}", [*token]),
            Self::Propose { .. } => Label::new("Propose"),
        }
    }
}

impl<V> Labelled for register::PeerMessage<V> {
    fn label(&self) -> Label {
        match self {
            Self::Prepare { ballot } => of_ballot("Prepare b{}.{}", *ballot),
            Self::Promise { ballot, vote: None } => of_ballot("Promise b{}.{}", *ballot),
            Self::Promise { ballot, vote: Some(register::Vote { ballot: voted, .. }) } => Label::with(
                "Promise b{}.{}, voted b{}.{}",
                [ballot.counter, ballot.node.0.into(), voted.counter, voted.node.0.into()],
            ),
            Self::Accept { vote } => of_ballot("Accept b{}.{}", vote.ballot),
            Self::Refused { promised } => of_ballot("Refused for b{}.{}", *promised),
            Self::Voted { vote } => of_ballot("Voted b{}.{}", vote.ballot),
            Self::Chosen { .. } => Label::new("Chosen"),
        }
    }
}

impl Labelled for register::Timer {
    fn label(&self) -> Label {
        match self {
            Self::Redrive => Label::new("Redrive"),
        }
    }
}

impl<K, V> Labelled for abd::LocalMessage<K, V> {
    fn label(&self) -> Label {
        match self {
            Self::Ask { token, request: abd::Request::Read(_) } => Label::with("Ask #{} read", [*token]),
            Self::Ask { token, request: abd::Request::Write(..) } => Label::with("Ask #{} write", [*token]),
            Self::Ask { token, request: abd::Request::List { .. } } => Label::with("Ask #{} list", [*token]),
            Self::Answered { token, .. } => Label::with("Answered #{}", [*token]),
            Self::HasSpace(has_space) => space(*has_space),
            Self::Forget { .. } => Label::new("Forget"),
            Self::Disconnected(node) => of_node("Disconnected node {}", *node),
            Self::Busy { token } => Label::with("Busy #{}", [*token]),
        }
    }
}

impl<K, V> Labelled for abd::PeerMessage<K, V> {
    fn label(&self) -> Label {
        match self {
            Self::Query { round, .. } => Label::with("Query #{}", [round.number]),
            Self::QueryReply { round, held, .. } => {
                Label::with("QueryReply #{} v{}", [round.number, held.version.counter])
            }
            Self::List { round, .. } => Label::with("List #{}", [round.number]),
            Self::ListReply { round, page, .. } => {
                Label::with("ListReply #{} ×{}", [round.number, count(&page.registers)])
            }
            Self::Store { round, registers, .. } => match registers.as_slice() {
                [(_, only)] => Label::with("Store #{} v{}", [round.number, only.version.counter]),
                _ => Label::with("Store #{} ×{}", [round.number, count(registers)]),
            },
            Self::Stored { round, .. } => Label::with("Stored #{}", [round.number]),
            Self::Confirmed { versions, .. } => Label::with("Confirmed ×{}", [count(versions)]),
            Self::Configured(configuration) => Label::with("Configured c{}", [configuration.number]),
            Self::Copy { configuration, .. } => Label::with("Copy c{}", [*configuration]),
            Self::CopyReply { page, .. } => Label::with("CopyReply ×{}", [count(&page.registers)]),
        }
    }
}

impl Labelled for abd::Timer {
    fn label(&self) -> Label {
        match self {
            Self::Retry => Label::new("Retry"),
        }
    }
}

impl Labelled for gossip::LocalMessage {
    fn label(&self) -> Label {
        match self {
            Self::Describe(_) => Label::new("Describe"),
            Self::Connected(node) => of_node("Connected node {}", *node),
            Self::Leave => Label::new("Leave"),
            Self::Members => Label::new("Members"),
            Self::Done => Label::new("Done"),
            Self::Refused => Label::new("Refused"),
            Self::MemberList(facts) => Label::with("MemberList ×{}", [count(facts)]),
            Self::Changed(fact) => of_node("Changed node {}", fact.node),
            Self::Forgotten(node) => of_node("Forgotten node {}", *node),
        }
    }
}

impl Labelled for gossip::PeerMessage {
    fn label(&self) -> Label {
        match self {
            Self::Ping { news, .. } if news.is_empty() => Label::new("Ping").heartbeat(),
            Self::Ping { news, .. } => Label::with("Ping news ×{}", [count(news)]),
            Self::Ack { news, .. } if news.is_empty() => Label::new("Ack").heartbeat(),
            Self::Ack { news, .. } => Label::with("Ack news ×{}", [count(news)]),
            Self::PingRequest { target, .. } => of_node("PingRequest node {}", *target),
            Self::Nack { target, .. } => of_node("Nack node {}", *target),
            Self::Compare(_) => Label::new("Compare").heartbeat(),
            Self::Offer { facts, .. } => Label::with("Offer ×{}", [count(facts)]),
            Self::Give(facts) => Label::with("Give ×{}", [count(facts)]),
        }
    }
}

impl Labelled for gossip::Timer {
    fn label(&self) -> Label {
        match self {
            Self::Round => Label::new("Round").heartbeat(),
            Self::Reply => Label::new("Reply"),
            Self::PingRequest(node) => of_node("PingRequest node {}", *node),
            Self::Suspicion(node) => of_node("Suspicion node {}", *node),
            Self::Exchange => Label::new("Exchange").heartbeat(),
            Self::Forget => Label::new("Forget"),
        }
    }
}

impl<K, V> Labelled for push_pull::LocalMessage<K, V> {
    fn label(&self) -> Label {
        match self {
            Self::Ask { token, .. } => Label::with("Ask #{} write", [*token]),
            Self::Answered { token, .. } => Label::with("Answered #{}", [*token]),
            Self::WallClock { .. } => Label::new("WallClock").heartbeat(),
            Self::HasSpace(has_space) => space(*has_space),
            Self::Replicas(nodes) => Label::with("Replicas ×{}", [count(nodes)]),
            Self::Changed { first, entries } => Label::with("Changed {..}", [*first, count(entries)]),
        }
    }
}

impl<K, V> Labelled for push_pull::PeerMessage<K, V> {
    fn label(&self) -> Label {
        match self {
            Self::Push { entries } => Label::with("Push ×{}", [count(entries)]),
            Self::Offer(_) => Label::new("Offer").heartbeat(),
            Self::Compare { round, .. } => Label::with("Compare #{}", [round.number]),
            Self::Differ { round, .. } => Label::with("Differ #{}", [round.number]),
            Self::Want { round, .. } => Label::with("Want #{}", [round.number]),
            Self::Give { round, entries, .. } => Label::with("Give #{} ×{}", [round.number, count(entries)]),
        }
    }
}

impl Labelled for push_pull::Timer {
    fn label(&self) -> Label {
        match self {
            Self::Push => Label::new("Push"),
            Self::Compare => Label::new("Compare").heartbeat(),
        }
    }
}

impl Labelled for alf::Message {
    fn label(&self) -> Label {
        match self {
            Self::Lock => Label::new("Lock"),
            Self::Unlock => Label::new("Unlock"),
            Self::Granted { fence } => Label::with("Granted fence {}", [*fence]),
            Self::Unlocked => Label::new("Unlocked"),
            Self::Lost(alf::Loss::Unreachable) => Label::new("Lost unreachable"),
            Self::Lost(alf::Loss::Taken) => Label::new("Lost taken"),
            Self::Claim { claim, .. } => Label::with("Claim #{}", [*claim]),
            Self::Renew { claim, fence, .. } => Label::with("Renew #{} fence {}", [*claim, *fence]),
            Self::Release { claim } => Label::with("Release #{}", [*claim]),
            Self::Held { claim, fence, .. } => Label::with("Held #{} fence {}", [*claim, *fence]),
            Self::Gone { claim } => Label::with("Gone #{}", [*claim]),
        }
    }
}

impl Labelled for alf::Timer {
    fn label(&self) -> Label {
        Label::new(match self {
            Self::Ask => "Ask",
            Self::End => "End",
        })
    }
}

impl Labelled for two_phase_commit::Message {
    fn label(&self) -> Label {
        Label::new(match self {
            Self::Begin => "Begin",
            Self::Answered(Outcome::Commit) => "Answered commit",
            Self::Answered(Outcome::Abort) => "Answered abort",
            Self::Prepare => "Prepare",
            Self::Voted(Vote::Yes) => "Voted yes",
            Self::Voted(Vote::No) => "Voted no",
            Self::Propose(Outcome::Commit) => "Propose commit",
            Self::Propose(Outcome::Abort) => "Propose abort",
            Self::Decided(Outcome::Commit) => "Decided commit",
            Self::Decided(Outcome::Abort) => "Decided abort",
            Self::Finish(Outcome::Commit) => "Finish commit",
            Self::Finish(Outcome::Abort) => "Finish abort",
            Self::Finished => "Finished",
            Self::Inquire => "Inquire",
        })
    }
}

impl Labelled for two_phase_commit::Timer {
    fn label(&self) -> Label {
        match self {
            Self::Overdue => Label::new("Overdue"),
        }
    }
}

fn count<T>(items: &[T]) -> u64 {
    items.len() as u64
}

fn space(has_space: bool) -> Label {
    Label::new(if has_space { "SpaceAgain" } else { "NoSpace" })
}

fn applied<A>(answers: &[(OperationId, A)]) -> Label {
    match answers {
        [(only, _)] => of_operation("Applied op {}.{}", *only),
        _ => Label::with("Applied ×{}", [count(answers)]),
    }
}

fn of_operation(pattern: &'static str, operation: OperationId) -> Label {
    Label::with(pattern, [operation.owner.0.into(), operation.number])
}

fn of_ballot(pattern: &'static str, ballot: Ballot) -> Label {
    Label::with(pattern, [ballot.counter, ballot.node.0.into()])
}

fn in_ballot(pattern: &'static str, ballot: Ballot, number: u64) -> Label {
    Label::with(pattern, [ballot.counter, ballot.node.0.into(), number])
}

fn of_node(pattern: &'static str, node: NodeId) -> Label {
    Label::with(pattern, [node.0.into()])
}
