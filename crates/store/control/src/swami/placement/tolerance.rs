//! What the cluster can lose at once without losing a write or stopping a keyspace. A pure function.
//!
//! | part | needs |
//! |------|-------|
//! | the `_system` log, `consensus` | a majority |
//! | `chain` | its least copies. With fewer, writes wait at least until a spare has copied the data |
//! | `quorum` | the larger of its two quorums |
//! | `gossip` | one replica |
//!
//! A node through which no work gets counts as down. A distant follower counts for the least copies, since it takes a member's place within
//! a few round trips. But it lacks the newest writes, so one member must be left.
//!
//! A `local` keyspace is left out: its owner has chosen to lose it with its node, and it would hide the answer for all others.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;

use quorate_model::NodeId;

use super::super::keyspaces::Replication;
use super::super::system::State;

/// See the module.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Tolerance {
    /// Any so many more nodes may fail.
    pub node_count: usize,
    /// The first part that one more could stop.
    pub weakest: Part,
    /// Each zone that has a node up, with the first part that its loss would stop.
    pub zones: Vec<(String, Option<Part>)>,
}

/// Something that stops when too many of its nodes fail.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Part {
    /// The `_system` log, without which no chain can drop a member.
    System,
    /// The keyspace with this number.
    Keyspace(u32),
}

/// The nodes of a part that are up and have its data, and how many of them it needs.
struct Need {
    part: Part,
    up: Vec<NodeId>,
    follower: Option<NodeId>,
    len_min: usize,
}

impl Need {
    /// How many more of its nodes may fail if only those are left that `is_left`; `None` if it stops already.
    fn spare_count(&self, is_left: impl Fn(&&NodeId) -> bool) -> Option<usize> {
        let (members, followers) =
            (self.up.iter().filter(&is_left).count(), self.follower.iter().filter(&is_left).count());
        Some((members + followers).checked_sub(self.len_min)?.min(members.checked_sub(1)?))
    }
}

impl State {
    /// What can fail in addition to the nodes that are not `up`. `voters` are the members of the `_system` log.
    #[must_use]
    pub fn tolerance(&self, voters: &[NodeId], up: &BTreeSet<NodeId>) -> Tolerance {
        let up: BTreeSet<_> = up.iter().copied().filter(|node| self.works(*node)).collect();
        let mut needs = Vec::new();
        for number in [0].into_iter().chain(self.keyspaces.keys().copied()) {
            let Some(len_min) = self.len_min(number) else { continue };
            let members = self.members(number).iter().copied();
            let follower = self.follower(number).filter(|node| up.contains(node));
            let up = members.filter(|node| up.contains(node) && !self.lacks(number, *node)).collect();
            needs.push(Need { part: Part::Keyspace(number), up, follower, len_min });
        }
        let voting = voters.iter().copied().filter(|node| up.contains(node)).collect();
        needs.push(Need { part: Part::System, up: voting, follower: None, len_min: voters.len() / 2 + 1 });

        let spares = needs.iter().map(|need| (need.spare_count(|_| true).unwrap_or(0), need.part));
        let (node_count, weakest) = spares.min_by_key(|(count, _)| *count).expect("the `_system` log is a part");
        let stopped_without = |zone| {
            let stops = |need: &&Need| need.spare_count(|node| self.zone_of(**node) != Some(zone)).is_none();
            needs.iter().find(stops).map(|need| need.part)
        };
        let zones: BTreeSet<_> = up.iter().filter_map(|node| self.zone_of(*node)).collect();
        let zones = zones.into_iter().map(|zone| (zone.into(), stopped_without(zone))).collect();
        Tolerance { node_count, weakest, zones }
    }

    /// How many of its members a keyspace needs; `None` if it is left out.
    pub(in super::super) fn len_min(&self, number: u32) -> Option<usize> {
        let len = self.members(number).len();
        if let Some(chain) = self.chains.get(&number) {
            let least = self.least_copies(number) as usize;
            return Some(if chain.configuration.is_held() { least } else { least.min(len) }); // one that still grows takes writes
        }
        if number == 0 {
            return self.voters.as_ref().map(|_| len / 2 + 1);
        }
        let keyspace = self.keyspaces.get(&number)?;
        match (keyspace.replication, keyspace.quorums) {
            (Replication::Local, _) => None,
            (Replication::Gossip, _) => Some(1),
            (_, Some(quorums)) => Some(quorums.read().max(quorums.write())),
            (_, None) => Some(len / 2 + 1),
        }
    }
}
