//! Sessions ensure that an operation is applied once, however often it is proposed.
//!
//! A node's client has one session per epoch. A session remembers the numbers of its applied operations until the client reports that it
//! has their answers. Sessions are replicated state, so all members decide alike, also after a restart. Only the member on the client's own
//! node keeps the answers here. Other members keep the newest answers in an [`AnswerCache`], in case that member leaves or starts from a
//! snapshot.
//!
//! Source: Lee et al., "RIFL", SOSP 2015.

use alloc::collections::{BTreeMap, BTreeSet};

use quorate_model::{NodeId, wire_struct};

use super::{AnswerCache, OperationId};

/// One member's copy of all sessions. Each node has one session.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Sessions<A> {
    me: NodeId,
    by_owner: BTreeMap<NodeId, Session>,
    /// The answers to those operations of our own client that its session remembers.
    answers: BTreeMap<u64, A>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
struct Session {
    epoch: u64,
    done_below: u64,
    applied: BTreeSet<u64>,
}

/// What is known of an operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OperationState<'a, A> {
    /// It was not applied.
    New,
    /// It was applied. The answer is present only for our own client.
    Applied(Option<&'a A>),
    /// Its client has the answer, or has restarted. It must not be applied.
    Over,
}

impl<A> Sessions<A> {
    /// No sessions, on the node `me`.
    #[must_use]
    pub fn new(me: NodeId) -> Self {
        Self { me, by_owner: BTreeMap::new(), answers: BTreeMap::new() }
    }

    /// A copy of the sessions for the member on `node`, without answers.
    #[must_use]
    pub fn on(&self, node: NodeId) -> Self {
        Self { me: node, by_owner: self.by_owner.clone(), answers: BTreeMap::new() }
    }

    /// A copy of the sessions for the member on `node`, with the answers that `kept` has for its client.
    #[must_use]
    pub fn on_with(&self, node: NodeId, kept: &AnswerCache<A>) -> Self
    where
        A: Clone,
    {
        let mut sessions = self.on(node);
        let own = kept.answers().filter(|(operation, _)| operation.owner == node);
        let wanted = own.filter(|(operation, _)| matches!(self.known(*operation), OperationState::Applied(_)));
        sessions.answers = wanted.map(|(operation, answer)| (operation.number, answer.clone())).collect();
        sessions
    }

    /// The node whose client's answers are kept.
    #[must_use]
    pub fn node(&self) -> NodeId {
        self.me
    }

    /// How many answers are kept.
    #[must_use]
    pub fn answers_len(&self) -> usize {
        self.answers.len()
    }

    /// Whether both agree on the state of every operation. Answers are ignored, since they differ from node to node.
    #[must_use]
    pub fn know_the_same(&self, other: &Self) -> bool {
        self.by_owner == other.by_owner
    }

    /// What is known of `operation`.
    #[must_use]
    pub fn known(&self, operation: OperationId) -> OperationState<'_, A> {
        let Some(session) = self.by_owner.get(&operation.owner) else { return OperationState::New };
        if operation.epoch > session.epoch {
            return OperationState::New;
        }
        if operation.epoch < session.epoch || operation.number < session.done_below {
            return OperationState::Over;
        }
        if !session.applied.contains(&operation.number) {
            return OperationState::New;
        }
        OperationState::Applied(self.answers.get(&operation.number).filter(|_| operation.owner == self.me))
    }

    /// Whether the client of `operation` has the answer, or has restarted.
    #[must_use]
    pub fn is_over(&self, operation: OperationId) -> bool {
        matches!(self.known(operation), OperationState::Over)
    }

    /// Records that a new operation was applied, and forgets the operations below `done_below`. `answer` is `None` if it was too long to
    /// keep.
    pub fn remember(&mut self, operation: OperationId, done_below: u64, answer: Option<&A>)
    where
        A: Clone,
    {
        let fresh = || Session { epoch: operation.epoch, done_below: 0, applied: BTreeSet::new() };
        let session = self.by_owner.entry(operation.owner).or_insert_with(fresh);
        if operation.epoch > session.epoch {
            *session = fresh();
            if operation.owner == self.me {
                self.answers.clear();
            }
        }
        session.done_below = session.done_below.max(done_below);
        while session.applied.first().is_some_and(|number| *number < session.done_below) {
            session.applied.pop_first();
        }
        session.applied.insert(operation.number);
        if operation.owner == self.me {
            while self.answers.first_key_value().is_some_and(|(number, _)| *number < session.done_below) {
                self.answers.pop_first();
            }
            self.answers.extend(answer.map(|answer| (operation.number, answer.clone())));
        }
    }
}

wire_struct!(Sessions<A> { me, by_owner, answers });
wire_struct!(Session { epoch, done_below, applied });

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use quorate_model::Wire;

    use super::*;

    const OWNER: NodeId = NodeId(1);
    const OTHER: NodeId = NodeId(2);

    fn operation(epoch: u64, number: u64) -> OperationId {
        OperationId { owner: OWNER, epoch, number }
    }

    #[test]
    fn an_answer_is_kept_until_the_client_has_it_and_no_longer() {
        let mut sessions = Sessions::new(OWNER);
        sessions.remember(operation(1, 1), 1, Some(&'a'));
        sessions.remember(operation(1, 2), 1, Some(&'b'));
        assert_eq!(sessions.known(operation(1, 1)), OperationState::Applied(Some(&'a')));
        sessions.remember(operation(1, 3), 2, Some(&'c'));
        assert_eq!(sessions.known(operation(1, 1)), OperationState::Over);
        assert_eq!(sessions.known(operation(1, 2)), OperationState::Applied(Some(&'b')));
        assert_eq!(sessions.known(operation(1, 4)), OperationState::New);
        assert_eq!(sessions.answers_len(), 2);
    }

    #[test]
    fn a_new_epoch_of_the_client_ends_its_old_session() {
        let mut sessions = Sessions::new(OWNER);
        sessions.remember(operation(1, 5), 1, Some(&'a'));
        sessions.remember(operation(2, 1), 1, Some(&'b'));
        assert_eq!(sessions.known(operation(1, 5)), OperationState::Over);
        assert_eq!(sessions.known(operation(2, 1)), OperationState::Applied(Some(&'b')));
        assert_eq!(sessions.answers_len(), 1);
    }

    /// Otherwise a thousand pending answers of a kilobyte each would take a megabyte of memory, and of each checkpoint, on nodes that are
    /// never asked for them.
    #[test]
    fn a_member_keeps_no_answers_for_clients_of_other_nodes() {
        let (mut own, mut others) = (Sessions::new(OWNER), Sessions::new(OTHER));
        let answer: Vec<u64> = (0..1_000).collect();
        for number in 1..=1_000 {
            own.remember(operation(1, number), 1, Some(&answer));
            others.remember(operation(1, number), 1, Some(&answer));
        }
        assert_eq!((own.answers_len(), others.answers_len()), (1_000, 0));
        assert!(own.know_the_same(&others), "all members agree on which operations were applied");
        assert_eq!(others.known(operation(1, 7)), OperationState::Applied(None));
        let bytes = others.to_bytes();
        assert!(bytes.len() < 4 * 1_000, "{} bytes", bytes.len());
        for sessions in [own, others] {
            assert_eq!(Sessions::from_bytes(sessions.to_bytes()), Ok(sessions), "through a checkpoint");
        }
    }
}
