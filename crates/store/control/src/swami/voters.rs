//! The voters of the default keyspace, in a cluster whose founders chose `consensus` for it. Such a cluster has no chain 0.
//!
//! The members of the `_system` log are the *wanted* voters, so the rules in `electorate` about drains, removals, zones and roles hold for
//! both logs. The keyspace's own log decides its voters. Its leader follows the wanted ones step by step ([`next_voters`]), and reports the
//! result here. Other nodes forward requests accordingly, and a node that is being removed is forgotten only when it votes no more.
//!
//! | the log has | and | next voters |
//! |-------------|-----|-------------|
//! | a wanted node that does not vote | it has caught up | that node joins, in the place of an unwanted voter if there is one |
//! | more voters than are wanted | | an unwanted voter leaves |
//! | any voters | the next ones could not elect a leader | none |
//!
//! Rejected: making the wanted nodes voters at once, as the `_system` log does. A store may take hours to copy, and writes would wait for
//! that. Also rejected: moves, which keep the number of nodes, so a restored cluster would stay on one disk.

use alloc::vec::Vec;

use quorate_model::{Feature, NodeId, wire_struct};

use super::keyspaces::Replication;
use super::refusal::Refusal;
use super::system::{Answer, State};

/// The voters of the default keyspace, as its leader has last reported them.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Voters {
    /// The slot of the keyspace's log whose entry made them the voters.
    pub since: u64,
    /// The counter of the leader's ballot: etcd's "term".
    pub term: u64,
    /// The leader; `None` before the first report.
    pub leader: Option<NodeId>,
    /// All voters.
    pub nodes: Vec<NodeId>,
}

impl Voters {
    /// The voters with which a log begins.
    pub(super) fn first(nodes: Vec<NodeId>) -> Self {
        Self { since: 0, term: 0, leader: None, nodes }
    }
}

impl State {
    /// How the default keyspace is replicated.
    #[must_use]
    pub fn default_replication(&self) -> Replication {
        if self.voters.is_some() { Replication::Consensus } else { Replication::Chain }
    }

    /// Makes the members of the default chain the voters of a log by consensus. Only for a cluster that has not run yet.
    pub fn choose_consensus(&mut self) {
        self.voters = Some(Voters::first(self.members(0).to_vec()));
        self.chains.remove(&0);
        self.least_copies.remove(&0);
        self.level = self.level.max(Feature::DefaultConsensus.level());
    }

    /// Applies a leader's report.
    pub(super) fn on_voters(&mut self, reported: &Voters) -> Result<Answer, Refusal> {
        let known = self.voters.as_mut().ok_or(Refusal::Late)?;
        if (reported.since, reported.term) < (known.since, known.term) {
            return Err(Refusal::Late);
        }
        if known == reported {
            return Ok(Answer::Done { revision: self.revision }); // reported twice
        }
        known.clone_from(reported);
        self.restored_copies.retain(|number, copies| *number > 0 || reported.nodes.len() < *copies as usize);
        self.forget_removed_nodes();
        Ok(self.done())
    }
}

/// The next step from the `present` voters towards the `wanted` ones; `None` if there is none now. `is_there` says whether a voter answers
/// the leader, and `has_caught_up` whether another node has followed the log to its end.
#[must_use]
pub fn next_voters(
    present: &[NodeId],
    wanted: &[NodeId],
    is_there: impl Fn(NodeId) -> bool,
    has_caught_up: impl Fn(NodeId) -> bool,
) -> Option<Vec<NodeId>> {
    let newcomer = wanted.iter().copied().find(|node| !present.contains(node) && has_caught_up(*node));
    // A newcomer that has lost a disk asks all other voters what it had promised. So a single voter leaves only after it has joined.
    let may_leave = if newcomer.is_some() { present.len() > 1 } else { present.len() > wanted.len() };
    let unwanted = present.iter().copied().filter(|node| !wanted.contains(node));
    let leaver = unwanted.max_by_key(|node| !is_there(*node)).filter(|_| may_leave);
    let mut next: Vec<_> = present.iter().copied().filter(|node| Some(*node) != leaver).collect();
    let (staying_len, there_len) = (next.len(), next.iter().filter(|node| is_there(**node)).count());
    next.extend(newcomer);
    // For the same reason, the newcomer counts only if all others are there.
    let can_elect = there_len == staying_len || there_len > next.len() / 2;
    (can_elect && next != present).then_some(next)
}

wire_struct!(Voters { since, term, leader, nodes });

#[cfg(test)]
mod tests {
    use alloc::{format, vec};

    use quorate_model::{Machine as _, Wire as _};

    use super::super::system::{Addresses, Command, System};
    use super::*;

    fn nodes(numbers: &[u32]) -> Vec<NodeId> {
        numbers.iter().copied().map(NodeId).collect()
    }

    #[test]
    fn voters_follow_the_wanted_ones_as_each_row_of_the_table_says() {
        for (present, wanted, up, next) in [
            (&[1, 2, 3][..], &[3, 2, 1][..], &[1, 2, 3][..], None),
            (&[1], &[1, 2, 3], &[1], None),
            (&[1], &[1, 2, 3], &[1, 3], Some(vec![1, 3])),
            (&[1], &[2], &[1, 2], Some(vec![1, 2])),
            (&[1, 2], &[2], &[1, 2], Some(vec![2])),
            (&[1, 2, 3], &[1, 2, 4], &[1, 2, 3], None),
            (&[1, 2, 3], &[1, 2, 4], &[1, 2, 4], Some(vec![1, 2, 4])),
            (&[1, 2, 3], &[1, 3, 4], &[1, 2, 4], None),
            (&[1, 2, 3], &[1, 4], &[1, 3, 4], Some(vec![1, 3, 4])),
            (&[1, 2, 3], &[1, 2], &[1, 2], Some(vec![1, 2])),
            (&[1, 2, 3], &[1, 2], &[1, 3], None),
            (&[1, 2, 3, 4, 5], &[1, 2, 3, 5, 6], &[1, 2, 3, 6], Some(vec![1, 2, 3, 5, 6])),
        ] {
            let is_up = |node: NodeId| up.contains(&node.0);
            let found = next_voters(&nodes(present), &nodes(wanted), is_up, is_up);
            assert_eq!(found, next.as_deref().map(nodes), "{present:?} {wanted:?} {up:?}");
        }
    }

    #[test]
    fn a_removed_voter_is_forgotten_when_the_leader_reports_others_and_a_late_report_is_refused() {
        let at = |node: NodeId| (node, Addresses { peer: format!("n{}:1", node.0), client: format!("n{}:2", node.0) });
        let (mut system, all) = (System::default(), nodes(&[1, 2, 3]));
        system.apply(0, &Command::FoundByConsensus { nodes: all.iter().copied().map(at).collect(), voters: all });
        assert_eq!(system.apply(0, &Command::SetLength { chain: 0, len: 2 }), Answer::Refused(Refusal::NoChain));
        system.apply(0, &Command::Remove(NodeId(3)));
        assert!(system.state().nodes.contains_key(&NodeId(3)));

        let report = |since, term, voters| Voters { since, term, leader: Some(NodeId(1)), nodes: nodes(voters) };
        system.apply(0, &Command::Voters(report(9, 1, &[1, 2])));
        assert!(system.state().was_removed(NodeId(3)));
        assert_eq!(system.apply(0, &Command::Voters(report(0, 2, &[1, 2, 3]))), Answer::Refused(Refusal::Late));
        assert_eq!(State::from_bytes(system.state().to_bytes()).as_ref(), Ok(system.state()));
    }
}
