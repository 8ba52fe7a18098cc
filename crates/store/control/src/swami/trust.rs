//! Which new nodes the cluster admits, and which CA its nodes trust. The log holds only hashes, so neither a backup nor a link without TLS
//! reveals a ticket or the key of a CA.
//!
//! The CA changes in stages. A stage ends when every node has confirmed it, so two nodes are at most one stage apart and accept each other:
//!
//! | stage | nodes show certificates of | nodes trust |
//! |-------|----------------------------|-------------|
//! | `Trusting` | the old CA | both |
//! | `Issuing` | the new CA | both |
//! | `Settled` | the new CA | the new CA |
//!
//! A removed node takes the key of the CA with it, so a removal makes a change due. Times are the proposer's wall clock.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;

use quorate_model::{NodeId, wire_enum, wire_struct};

use super::{Addresses, Answer, Refusal, State};

/// The most tickets that are remembered. Those that are used or expired make room for new ones.
pub const TICKET_COUNT_MAX: usize = 64;

/// See the module.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Trust {
    /// When each ticket expires, in milliseconds since 1970, by the hash of its secret; `None` once it was used.
    tickets: BTreeMap<String, Option<u64>>,
    /// The cluster's own CA, if it has one.
    pub ca: Option<Ca>,
}

/// The cluster's own CA.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Ca {
    /// Counts the stages, from 1 on.
    pub step: u64,
    /// The fingerprint of the CA that issues certificates.
    pub issuing: String,
    /// How far a change has come.
    pub stage: Stage,
    /// The nodes that act on this stage.
    pub confirmed: BTreeSet<NodeId>,
    /// Whether an operator has asked for a change that has not begun.
    pub is_change_requested: bool,
    /// The nodes that may know the newest key.
    holders: BTreeSet<NodeId>,
}

/// See the table of the module.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Stage {
    /// There is one CA.
    Settled,
    /// Nodes fetch the next CA, which has this fingerprint.
    Trusting(String),
    /// Nodes replace their certificates of the previous CA, which has this fingerprint.
    Issuing(String),
}

/// A change of tickets or of the CA.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum TrustCommand {
    /// Admit one node that knows the secret of this ticket.
    AddTicket {
        /// The hash of the secret.
        digest: String,
        /// The time of the proposal.
        now_ms: u64,
        /// When the ticket expires.
        expires_ms: u64,
    },
    /// Use a ticket up, and register a node.
    Redeem {
        /// The hash of the secret.
        digest: String,
        /// The time of the proposal.
        now_ms: u64,
        /// The addresses of the node.
        addresses: Addresses,
    },
    /// Record the fingerprint of the first CA.
    Adopt(String),
    /// Make a change of the CA due, and withdraw all tickets.
    RequestChange,
    /// Begin to change the CA, unless a ticket is open: a ticket names the CAs that existed when it was made.
    Change {
        /// The step that the proposer saw.
        step: u64,
        /// The fingerprint of the new CA.
        next: String,
        /// The time of the proposal.
        now_ms: u64,
    },
    /// The node acts on this step.
    Confirm(u64, NodeId),
}

/// Why a [`TrustCommand`] was refused. Nothing changed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, thiserror::Error)]
pub enum TrustRefusal {
    /// There is no such ticket.
    #[error("this cluster does not know the ticket: get a new one with `quorate node ticket`")]
    UnknownTicket,
    /// The ticket has admitted a node.
    #[error("the ticket has admitted a node already: get a new one with `quorate node ticket`")]
    UsedTicket,
    /// The ticket is too old.
    #[error("the ticket has expired: get a new one with `quorate node ticket`")]
    ExpiredTicket,
    /// [`TICKET_COUNT_MAX`] tickets are open.
    #[error("too many tickets are open: use some, or wait until they expire")]
    TooManyTickets,
    /// The cluster has no CA of its own.
    #[error("the cluster has no CA of its own: to change the CA, replace the files that [peer_tls] names")]
    NoCa,
}

impl Trust {
    /// Checks that a ticket admits a node at this time.
    ///
    /// # Errors
    /// When it does not.
    pub fn check_ticket(&self, digest: &str, now_ms: u64) -> Result<(), TrustRefusal> {
        let expires_ms =
            self.tickets.get(digest).ok_or(TrustRefusal::UnknownTicket)?.ok_or(TrustRefusal::UsedTicket)?;
        if now_ms < expires_ms { Ok(()) } else { Err(TrustRefusal::ExpiredTicket) }
    }

    /// How many tickets would admit a node at this time.
    #[must_use]
    pub fn open_ticket_count(&self, now_ms: u64) -> usize {
        self.tickets.values().filter(|expires_ms| **expires_ms > Some(now_ms)).count()
    }

    /// Whether a change of the CA may begin at this time. A next CA that has issued nothing can still be replaced.
    #[must_use]
    pub fn may_change_ca(&self, now_ms: u64) -> bool {
        self.open_ticket_count(now_ms) == 0 && self.ca.as_ref().is_some_and(|ca| !matches!(ca.stage, Stage::Issuing(_)))
    }

    fn add_ticket(&mut self, digest: &str, now_ms: u64, expires_ms: u64) -> Result<(), TrustRefusal> {
        if self.tickets.contains_key(digest) {
            return Ok(()); // a repeated request must not open a used ticket again
        }
        if self.open_ticket_count(now_ms) >= TICKET_COUNT_MAX {
            return Err(TrustRefusal::TooManyTickets);
        }
        if self.tickets.len() >= TICKET_COUNT_MAX {
            self.tickets.retain(|_, expires_ms| *expires_ms > Some(now_ms));
        }
        self.tickets.insert(digest.into(), Some(expires_ms));
        Ok(())
    }
}

impl Ca {
    fn first(issuing: String, holders: BTreeSet<NodeId>) -> Self {
        Self {
            step: 1,
            issuing,
            stage: Stage::Settled,
            confirmed: BTreeSet::new(),
            is_change_requested: false,
            holders,
        }
    }

    /// The fingerprints of the trusted CAs, the issuing one first.
    pub fn trusted(&self) -> impl Iterator<Item = &String> {
        let other = match &self.stage {
            Stage::Settled => None,
            Stage::Trusting(other) | Stage::Issuing(other) => Some(other),
        };
        core::iter::once(&self.issuing).chain(other)
    }

    fn enter(&mut self, stage: Stage) {
        (self.stage, self.step) = (stage, self.step + 1);
        self.confirmed.clear();
    }

    fn confirm(&mut self, node: NodeId, all: &BTreeSet<NodeId>) {
        self.confirmed.insert(node);
        self.holders.insert(node);
        match self.stage.clone() {
            _ if !all.is_subset(&self.confirmed) => {}
            Stage::Trusting(next) => {
                let previous = core::mem::replace(&mut self.issuing, next);
                self.enter(Stage::Issuing(previous));
            }
            Stage::Issuing(_) => self.enter(Stage::Settled),
            Stage::Settled => {}
        }
    }
}

impl State {
    /// Whether an operator has asked for a new CA, or a removed node knows the key of the newest one.
    #[must_use]
    pub fn is_ca_change_due(&self) -> bool {
        let is_removed = |node: &NodeId| !self.nodes.contains_key(node);
        self.trust.ca.as_ref().is_some_and(|ca| ca.is_change_requested || ca.holders.iter().any(is_removed))
    }

    pub(super) fn change_trust(&mut self, command: &TrustCommand) -> Result<Answer, Refusal> {
        if matches!(command, TrustCommand::Change { now_ms, .. } if !self.trust.may_change_ca(*now_ms)) {
            return Ok(Answer::Unchanged);
        }
        let all: BTreeSet<_> = self.nodes.keys().copied().collect();
        match (command, &mut self.trust.ca) {
            (TrustCommand::AddTicket { digest, now_ms, expires_ms }, _) => {
                self.trust.add_ticket(digest, *now_ms, *expires_ms).map_err(Refusal::Trust)?;
            }
            (TrustCommand::Redeem { digest, now_ms, addresses }, _) => return self.redeem(digest, *now_ms, addresses),
            (TrustCommand::Adopt(first), None) => self.trust.ca = Some(Ca::first(first.clone(), all)),
            (_, None) => return Err(Refusal::Trust(TrustRefusal::NoCa)),
            (TrustCommand::RequestChange, Some(ca)) => {
                ca.is_change_requested = true;
                self.trust.tickets.clear();
            }
            (TrustCommand::Change { step, next, .. }, Some(ca)) if *step == ca.step => {
                (ca.is_change_requested, ca.holders) = (false, all);
                ca.enter(Stage::Trusting(next.clone()));
            }
            (TrustCommand::Confirm(step, node), Some(ca)) if *step == ca.step => ca.confirm(*node, &all),
            _ => return Ok(Answer::Unchanged), // another node was faster
        }
        Ok(self.done())
    }

    fn redeem(&mut self, digest: &str, now_ms: u64, addresses: &Addresses) -> Result<Answer, Refusal> {
        self.trust.check_ticket(digest, now_ms).map_err(Refusal::Trust)?;
        let answer = self.register(addresses)?;
        self.trust.tickets.insert(digest.into(), None);
        if let (Answer::Registered(node), Some(ca)) = (&answer, &mut self.trust.ca) {
            ca.holders.insert(*node);
            ca.confirmed.remove(node); // it may have confirmed with a folder that is lost
        }
        self.next_revision();
        Ok(answer)
    }
}

wire_struct!(Trust { tickets, ca });
wire_struct!(Ca { step, issuing, stage, confirmed, is_change_requested, holders });

wire_enum! { Stage, "stage of a CA",
    1 => Settled,
    2 => Trusting(next),
    3 => Issuing(previous),
}

wire_enum! { TrustCommand, "trust command",
    1 => AddTicket { digest, now_ms, expires_ms },
    2 => Redeem { digest, now_ms, addresses },
    3 => Adopt(first),
    4 => RequestChange,
    5 => Change { step, next, now_ms },
    6 => Confirm(step, node),
}

wire_enum! { TrustRefusal, "trust refusal",
    1 => UnknownTicket,
    2 => UsedTicket,
    3 => ExpiredTicket,
    4 => TooManyTickets,
    5 => NoCa,
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;
    use alloc::vec::Vec;
    use quorate_model::Feature;

    use quorate_model::Wire;

    use super::TrustCommand::*;
    use super::*;

    fn at(peer: &str) -> Addresses {
        Addresses { peer: peer.into(), client: String::new() }
    }

    fn apply(state: &mut State, command: TrustCommand) -> Result<Answer, Refusal> {
        assert_eq!(TrustCommand::from_bytes(command.to_bytes()).as_ref(), Ok(&command));
        let answer = state.change_trust(&command);
        assert_eq!(State::from_bytes(state.to_bytes()).as_ref(), Ok(&*state));
        answer
    }

    #[test]
    fn a_ticket_admits_one_node_in_time_and_tickets_are_bounded() {
        let state = &mut State { level: Feature::Tickets.level(), ..State::default() };
        let add = |number: usize| AddTicket { digest: number.to_string(), now_ms: 0, expires_ms: 10 };
        let redeem = |now_ms, peer| Redeem { digest: "0".into(), now_ms, addresses: at(peer) };
        let refused = |why| Err(Refusal::Trust(why));
        assert_eq!(apply(state, redeem(0, "a")), refused(TrustRefusal::UnknownTicket));
        assert!((0..TICKET_COUNT_MAX).all(|number| apply(state, add(number)).is_ok()));
        assert_eq!(apply(state, add(TICKET_COUNT_MAX)), refused(TrustRefusal::TooManyTickets));
        assert_eq!(apply(state, redeem(10, "a")), refused(TrustRefusal::ExpiredTicket));
        assert_eq!(apply(state, redeem(9, "")), Err(Refusal::Address));
        assert_eq!(apply(state, redeem(9, "a")), Ok(Answer::Registered(NodeId(1))));
        apply(state, add(0)).expect("a repeated request");
        assert_eq!(apply(state, redeem(9, "b")), refused(TrustRefusal::UsedTicket));
        apply(state, add(TICKET_COUNT_MAX)).expect("the used ticket makes room");
        assert_eq!(state.trust.tickets.len(), TICKET_COUNT_MAX);
    }

    #[test]
    fn each_stage_waits_for_all_nodes_and_a_removal_makes_a_change_due() {
        let state = &mut State { level: Feature::Tickets.level(), ..State::default() };
        let (one, two) = (NodeId(1), NodeId(2));
        state.add(one, at("a"));
        state.add(two, at("b"));
        let change = |step, next: &str| Change { step, next: next.into(), now_ms: 0 };
        for (command, trusted) in [
            (Adopt("old".into()), &["old"][..]),
            (Adopt("late".into()), &["old"]),
            (change(1, "new"), &["old", "new"]),
            (change(1, "late"), &["old", "new"]),
            (Confirm(2, one), &["old", "new"]),
            (Confirm(1, two), &["old", "new"]),
            (Confirm(2, two), &["new", "old"]),
            (change(3, "early"), &["new", "old"]),
            (Confirm(3, two), &["new", "old"]),
            (Confirm(3, one), &["new"]),
            (AddTicket { digest: "0".into(), now_ms: 0, expires_ms: 1 }, &["new"]),
            (change(4, "early"), &["new"]),
        ] {
            apply(state, command.clone()).expect("it is applied or ignored");
            let found: Vec<_> = state.trust.ca.iter().flat_map(Ca::trusted).map(String::as_str).collect();
            assert_eq!(found, trusted, "{command:?}");
        }
        assert!(!state.is_ca_change_due());
        state.remove(two).expect("it has no keyspace");
        assert!(state.is_ca_change_due());
    }
}
