//! The cluster as etcd's operators manage it: each member that they add gets the default keyspace, and has a name and URLs.
//!
//! | command | effect |
//! |---------|--------|
//! | `Add` | registers a node, and lengthens the default chain unless that has a vacancy |
//! | `Promote` | a learner becomes a member; for a spare, the chain grows as for `Add` |
//! | `Remove` | as [`Command::Remove`](super::Command::Remove), and shortens a chain that is longer than three and than the rest of the cluster |
//! | `Describe` | records a node's name and its URLs for clients |
//!
//! A **learner** gets the data like any member of the chain, but it has no vote, and the least copies stay within a majority of the other nodes.
//!
//! Rejected: giving a learner its place only when it is promoted. Scripts wipe an old member as soon as the promotion has succeeded.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use quorate_model::{Feature, NodeId, wire_enum, wire_struct};

use super::refusal::Refusal;
use super::system::{ADDRESS_BYTES_MAX, Addresses, Answer, CHAIN_LENGTH_MAX, State, Wanted};

/// The most URLs that a node advertises to clients.
pub const CLIENT_URLS_LEN_MAX: usize = 16;

/// A removal does not shorten a chain below this, so that a node which joins in another way fills the place.
const USUAL_LEN: u32 = 3;

/// What an operator has added a node as.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum MemberKind {
    /// See the module.
    Learner,
    /// A node like the founders.
    Member,
}

/// What a node says about itself for etcd's list of members.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Description {
    /// Its name, unless it has the default one.
    pub name: Option<String>,
    /// Its URLs for clients. If there are none, its registered address stands for them.
    pub client_urls: Vec<String>,
}

/// See the module.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum MemberCommand {
    /// Add the node with this address for other nodes.
    Add(String, MemberKind),
    /// Make a learner a member.
    Promote(NodeId),
    /// Remove a node.
    Remove(NodeId),
    /// A node describes itself.
    Describe(NodeId, Description),
}

/// What these commands have recorded.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Roster {
    kinds: BTreeMap<NodeId, MemberKind>,
    descriptions: BTreeMap<NodeId, Description>,
}

impl Roster {
    /// What the node has said about itself.
    #[must_use]
    pub fn description(&self, node: NodeId) -> Option<&Description> {
        self.descriptions.get(&node)
    }

    /// Whether the node was added as a learner, and not promoted since.
    pub(super) fn awaits_promotion(&self, node: NodeId) -> bool {
        self.kinds.get(&node) == Some(&MemberKind::Learner)
    }

    pub(super) fn forget_node(&mut self, node: NodeId) {
        self.kinds.remove(&node);
        self.descriptions.remove(&node);
    }
}

impl Description {
    /// Whether the log takes it.
    #[must_use]
    pub fn fits(&self) -> bool {
        let mut texts = self.name.iter().chain(&self.client_urls);
        self.client_urls.len() <= CLIENT_URLS_LEN_MAX && texts.all(|text| text.len() <= ADDRESS_BYTES_MAX)
    }
}

impl State {
    /// Whether etcd's API calls the node a learner: it awaits its promotion, or is a spare. A member that is down stays a member, unless a
    /// spare has taken its place.
    #[must_use]
    pub fn is_learner(&self, node: NodeId) -> bool {
        if let Some(kind) = self.roster.kinds.get(&node) {
            return *kind == MemberKind::Learner;
        }
        let is_member = self.chains.values().any(|chain| chain.configuration.is_member(node));
        !is_member && !self.members(0).contains(&node) && !self.is_awaited(node)
    }

    /// Whether the node has run, and the default keyspace does not wait for it to copy the data.
    #[must_use]
    pub fn has_caught_up(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|known| known.has_begun()) && !self.is_awaited(node)
    }

    /// Whether the default chain has a vacancy that the node may fill.
    fn is_awaited(&self, node: NodeId) -> bool {
        let Some(chain) = self.chains.get(&0) else { return false };
        let has_place = chain.configuration.is_member(node) || self.follower(0) == Some(node);
        !has_place && self.fits(node, 0) && chain.configuration.members().len() < chain.wanted_len as usize
    }

    pub(super) fn change_members(&mut self, command: &MemberCommand) -> Result<Answer, Refusal> {
        if !Feature::EtcdMembers.is_on(self.level) {
            return Err(Refusal::Level(Feature::EtcdMembers.level()));
        }
        match command {
            MemberCommand::Add(peer, kind) => self.add_member(peer, *kind),
            MemberCommand::Promote(node) => self.promote(*node),
            MemberCommand::Remove(node) => self.remove_member(*node),
            MemberCommand::Describe(node, description) => self.describe(*node, description),
        }
    }

    fn add_member(&mut self, peer: &str, kind: MemberKind) -> Result<Answer, Refusal> {
        if let Some(other) = self.holder_of(peer) {
            return Err(Refusal::Taken(other));
        }
        let answer = self.register(&Addresses { peer: peer.into(), client: String::new() })?;
        self.enrol(NodeId(self.last_node_number), kind);
        Ok(answer)
    }

    fn promote(&mut self, node: NodeId) -> Result<Answer, Refusal> {
        self.node_mut(node)?;
        let answer = self.done();
        self.enrol(node, MemberKind::Member);
        Ok(answer)
    }

    /// Records the node's kind. The first time, the default chain gets a place for the node.
    fn enrol(&mut self, node: NodeId, kind: MemberKind) {
        let is_first_time = self.roster.kinds.insert(node, kind).is_none();
        if is_first_time && self.fits(node, 0) && !self.members(0).contains(&node) {
            self.resize_default(|len, node_count| if len < node_count { len + 1 } else { len });
        }
    }

    fn remove_member(&mut self, node: NodeId) -> Result<Answer, Refusal> {
        let answer = self.remove(node)?;
        self.resize_default(|len, node_count| len.min(node_count.max(USUAL_LEN)));
        Ok(answer)
    }

    /// Changes the wanted length of the default chain. `next` gets that length, and the number of nodes that may have the keyspace.
    fn resize_default(&mut self, next: impl FnOnce(u32, u32) -> u32) {
        let staying = self.nodes.iter().filter(|(node, known)| known.wanted != Wanted::Leaving && self.fits(**node, 0));
        let node_count = staying.count() as u32;
        if let Some(chain) = self.chains.get_mut(&0) {
            chain.wanted_len = next(chain.wanted_len, node_count).clamp(1, CHAIN_LENGTH_MAX);
            chain.revision = self.revision;
        }
    }

    fn describe(&mut self, node: NodeId, description: &Description) -> Result<Answer, Refusal> {
        self.node_mut(node)?;
        if !description.fits() {
            return Err(Refusal::Address);
        }
        self.roster.descriptions.insert(node, description.clone());
        Ok(self.done())
    }
}

wire_enum! { MemberKind, "kind of member",
    1 => Learner,
    2 => Member,
}

wire_struct!(Description { name, client_urls });
wire_struct!(Roster { kinds, descriptions });

wire_enum! { MemberCommand, "command about members",
    1 => Add(peer, kind),
    2 => Promote(node),
    3 => Remove(node),
    4 => Describe(node, description),
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use quorate_model::{Machine as _, Wire as _};
    use quorate_protocols::chain::Change;

    use super::super::system::{Command, Founded, System};
    use super::*;

    fn at(node: u32) -> Addresses {
        Addresses { peer: format!("n{node}:1"), client: format!("n{node}:2") }
    }

    fn cluster(node_count: u32) -> System {
        let founded = Founded { wanted_len: node_count, members: (1..=node_count).map(NodeId).collect() };
        let nodes = (1..=node_count).map(|node| (NodeId(node), at(node))).collect();
        let mut system = System::default();
        system.apply(0, &Command::Found { nodes, chains: [(0, founded)].into() });
        system.apply(0, &Command::Level(Feature::EtcdMembers.level()));
        system
    }

    /// Applies a command, and returns the wanted length of the default chain.
    fn len_after(system: &mut System, command: MemberCommand) -> u32 {
        let command = Command::Members(command);
        assert_eq!(Command::from_bytes(command.to_bytes()).as_ref(), Ok(&command));
        assert!(!matches!(system.apply(0, &command), Answer::Refused(_)), "{command:?}");
        assert_eq!(State::from_bytes(system.state().to_bytes()).as_ref(), Ok(system.state()));
        system.state().wanted_copies(0)
    }

    fn change(system: &mut System, change: Change) {
        let expected = system.state().chains[&0].revision;
        assert!(matches!(system.apply(0, &Command::Change { chain: 0, change, expected }), Answer::Changed(_)));
    }

    #[test]
    fn a_learner_has_caught_up_when_it_is_in_the_chain() {
        let (mut system, four) = (cluster(3), NodeId(4));
        assert_eq!(len_after(&mut system, MemberCommand::Add(at(4).peer, MemberKind::Learner)), 4);
        system.apply(0, &Command::Update(four, at(4)));
        change(&mut system, Change::Join(four));
        assert!(!system.state().has_caught_up(four));
        change(&mut system, Change::Admit(four));
        assert!(system.state().has_caught_up(four) && system.state().is_learner(four));
        assert_eq!(len_after(&mut system, MemberCommand::Promote(four)), 4);
        assert!(!system.state().is_learner(four));
    }

    #[test]
    fn a_member_that_is_down_is_no_learner_and_its_successor_fills_its_place() {
        let mut system = cluster(3);
        change(&mut system, Change::Leave(NodeId(2)));
        assert!(!system.state().is_learner(NodeId(2)));
        assert_eq!(len_after(&mut system, MemberCommand::Remove(NodeId(2))), 3);
        assert_eq!(len_after(&mut system, MemberCommand::Add(at(2).peer, MemberKind::Member)), 3);
        system.apply(0, &Command::Remove(NodeId(4)));
        assert_eq!(
            len_after(&mut system, MemberCommand::Add(at(5).peer, MemberKind::Member)),
            3,
            "there was a vacancy"
        );
    }

    #[test]
    fn nothing_depends_on_learners() {
        let mut system = cluster(1);
        for node in [2, 3] {
            len_after(&mut system, MemberCommand::Add(at(node).peer, MemberKind::Learner));
            system.apply(0, &Command::Update(NodeId(node), at(node)));
        }
        let (state, first) = (system.state(), [NodeId(1)]);
        assert_eq!((state.least_copies(0), state.electorate(&first, |_| true)), (1, None));
        assert!(state.objection_to_removal(NodeId(1), &first, &(1..=3).map(NodeId).collect()).is_some());
        for node in [2, 3] {
            len_after(&mut system, MemberCommand::Promote(NodeId(node)));
        }
        let voters = system.state().electorate(&first, |_| true);
        assert_eq!((system.state().least_copies(0), voters.map(|voters| voters.len())), (2, Some(3)));
    }

    #[test]
    fn a_member_that_joins_a_restored_cluster_does_not_shorten_its_chain() {
        let mut system = cluster(1);
        system.apply(0, &Command::SetLength { chain: 0, len: 5 });
        assert_eq!(len_after(&mut system, MemberCommand::Add(at(2).peer, MemberKind::Member)), 5);
    }
}
