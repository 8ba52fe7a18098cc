//! What the casts of chains and Paxos logs share: random askers, and what their requests and answers mean.

use quorate_control::swami::{self, System};
use quorate_model::Pid;
use quorate_protocols::operation::{Local, LocalMessage, Request};

use super::{ListSpec, Lists};
use crate::cast::{Call, Cast, Castable, Status, View};
use crate::simulate::Draw;

const ASKER_COUNT_MAX: u64 = 5;

/// A message that may be the local message `L` of a log.
pub trait Carries<L> {
    /// The local message, if this is one.
    fn local(&self) -> Option<&L>;
}

impl<L, P> Carries<L> for quorate_protocols::Message<L, P> {
    fn local(&self) -> Option<&L> {
        if let Self::Local(message) = self { Some(message) } else { None }
    }
}

impl Carries<Local<Lists>> for quorate_control::cluster::Message<Lists> {
    fn local(&self) -> Option<&Local<Lists>> {
        if let Self::Local(message) = self { Some(message) } else { None }
    }
}

impl Carries<Local<System>> for swami::Message {
    fn local(&self) -> Option<&Local<System>> {
        if let Self::Log(message) = self { message.local() } else { None }
    }
}

/// Up to five askers, each at one of the nodes, with up to `len_max` requests. `wish` draws a request, and gets a number that no other
/// request has.
pub(super) fn drawn_people<W>(
    node_count: u32,
    len_max: u64,
    draw: &mut Draw,
    wish: impl Fn(&mut Draw, u32) -> W,
) -> Vec<(u32, Vec<W>)> {
    let mut numbers = 1..;
    let people = (0..=draw.below(ASKER_COUNT_MAX)).map(|_| {
        let node = draw.up_to(node_count);
        let wishes = (0..=draw.below(len_max)).zip(&mut numbers).map(|(_, number)| wish(draw, number));
        (node, wishes.collect())
    });
    people.collect()
}

/// Draws the nodes whose disk fills up and is freed again, and how often.
pub(super) fn drawn_full(node_count: u32, draw: &mut Draw) -> Vec<(u32, usize)> {
    let full = (1..=node_count).filter_map(|node| match draw.below(10) {
        0 | 1 => Some((node, 1)),
        2 => Some((node, 3)),
        _ => None,
    });
    full.collect()
}

/// Adds a client of keyspace 0 to a node, if one of `people` is there.
pub(super) fn with_client<P: Castable, W>(cast: Cast<P>, node: u32, people: &[(u32, W)], client: P) -> Cast<P> {
    let pid = Pid::client(node, 0);
    if people.iter().any(|(at, _)| *at == node) { cast.process(pid, client) } else { cast.absent(pid) }
}

/// Whether a client of a chain answers `ask` with `said`.
pub(super) fn chain_answers<C, Q, A, M: Carries<LocalMessage<C, Q, A>>>(ask: &M, said: &M) -> bool {
    names_token(ask, said) && !matches!(said.local(), Some(LocalMessage::MembersChanged { .. }))
}

/// Whether a client of a Paxos log answers `ask` with `said`.
pub(super) fn paxos_answers<C, Q, A, M: Carries<LocalMessage<C, Q, A>>>(ask: &M, said: &M) -> bool {
    names_token(ask, said) && !matches!(said.local(), Some(LocalMessage::NotMember { .. }))
}

fn names_token<C, Q, A, M: Carries<LocalMessage<C, Q, A>>>(ask: &M, said: &M) -> bool {
    match (ask.local(), said.local()) {
        (
            Some(LocalMessage::Ask { token, .. }),
            Some(
                LocalMessage::Answered { token: answered, .. }
                | LocalMessage::MembersChanged { token: answered }
                | LocalMessage::Busy { token: answered }
                | LocalMessage::NotMember { token: answered }
                | LocalMessage::Executed { token: answered },
            ),
        ) => token == answered,
        _ => false,
    }
}

/// The call of `op` that got the message `said`. `None` if the client did nothing.
pub(super) fn call<C, Q, A, O, R>(
    op: O,
    said: Option<&LocalMessage<C, Q, A>>,
    ret: impl FnOnce(&O, &A) -> R,
) -> Option<Call<O, R>> {
    let ret = match said {
        Some(LocalMessage::Busy { .. } | LocalMessage::NotMember { .. }) => return None,
        Some(LocalMessage::Answered { answer, .. }) => Some(ret(&op, answer)),
        _ => None, // it may have happened, or happen yet
    };
    Some(Call { op, ret })
}

/// The requests that were carried out, each with its answer.
pub(super) fn answered<'a, P, C: 'a, Q: 'a, A: 'a>(
    view: &View<'a, P>,
) -> impl Iterator<Item = (&'a Request<C, Q>, &'a A)>
where
    P: Castable<Message: Carries<LocalMessage<C, Q, A>>>,
{
    view.asked().filter_map(|asked| {
        let Status::Answered(said) = asked.status else { return None };
        match (asked.ask.local()?, said.local()?) {
            (LocalMessage::Ask { request, .. }, LocalMessage::Answered { answer, .. }) => Some((request, answer)),
            _ => None,
        }
    })
}

/// Whether some read returned a list that is not empty.
pub(super) fn sees_an_append<P: Castable<Message: Carries<Local<Lists>>>>(view: &View<'_, P>) -> bool {
    answered(view).any(|(request, list)| matches!(request, Request::Query(_)) && !list.is_empty())
}

/// Claims that the history of requests and answers is linearizable.
pub(super) fn by_key<P: Castable<Message: Carries<Local<Lists>>>>(cast: Cast<P>) -> Cast<P> {
    cast.linearizable_by_key("the lists are linearizable", ListSpec, |ask, said| {
        let LocalMessage::Ask { request, .. } = ask.local()? else { return None };
        let op = match request {
            Request::Command(append) => (append.key, Some(append.item)),
            Request::Query(read) | Request::Peek(read) => (read.key, None),
            Request::Members(_) => return None,
        };
        call(op, said.and_then(Carries::local), |_, list| list.clone())
    })
}
