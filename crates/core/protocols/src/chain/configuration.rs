//! The configuration of a chain: its ordered members. It results from a prefix of the log of joins and leaves.
//!
//! | change        | allowed when                                       | after it                                             |
//! |---------------|----------------------------------------------------|------------------------------------------------------|
//! | `Join(node)`  | it is not in the chain, and there is no joiner     | it is the joiner, which copies from the tail         |
//! | `Admit(node)` | it is the joiner                                   | it is the tail                                       |
//! | `Leave(node)` | it is the joiner, or a member and not the only one | it is not in the chain                               |
//! | `Lead(node)`  | it is a member and not the head                    | it is the head, and the others follow in their order |
//! | `Vacate(node)`| it is a member and not the only one                | it is not in the chain, and the chain is *held*      |
//! | `Reopen`      | always                                             | the chain is not held                                |
//!
//! The tail of a held chain commits nothing. That lets a member that has lost its data leave and join again, while no write is
//! acknowledged on the few disks that remain. The swami follows further rules that this module cannot check: see [`super::membership`].

use alloc::vec::Vec;
use core::fmt;

use quorate_model::{DecodeError, NodeId, Reader, Wire, Writer};

use crate::operation::check_members;

/// One event of the configuration log.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Change {
    /// The node becomes the joiner, and copies from the tail. It is not a member yet.
    Join(NodeId),
    /// The joiner is the tail from now on.
    Admit(NodeId),
    /// The member or joiner leaves the chain.
    Leave(NodeId),
    /// The member is the head from now on.
    Lead(NodeId),
    /// The member, which has lost its data, leaves the chain, and nothing is committed until `Reopen`. From feature level 5 on.
    Vacate(NodeId),
    /// The tail commits again. From feature level 5 on.
    Reopen,
}

impl Change {
    /// The node that this change takes out of the chain.
    #[must_use]
    pub fn removed(self) -> Option<NodeId> {
        match self {
            Self::Leave(node) | Self::Vacate(node) => Some(node),
            Self::Join(_) | Self::Admit(_) | Self::Lead(_) | Self::Reopen => None,
        }
    }
}

/// Why a change is not allowed. The configuration is unchanged.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, thiserror::Error)]
pub enum ChangeError {
    /// The node that should join is a member or the joiner already.
    #[error("node {} is in the chain already", .0.0)]
    Present(NodeId),
    /// Another node joins: admit it or let it leave first.
    #[error("node {} is joining: admit it or let it leave first", .0.0)]
    Joining(NodeId),
    /// The node is not in the chain, or it should be admitted but is not the joiner.
    #[error("node {} is not there to be admitted or to leave", .0.0)]
    Absent(NodeId),
    /// The node is the only member: without it the chain has no data.
    #[error("node {} is the only member, so it cannot leave", .0.0)]
    OnlyMember(NodeId),
    /// The node is the head already.
    #[error("node {} is the head already", .0.0)]
    Leads(NodeId),
}

/// A node that stands behind the tail.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
struct Joiner {
    node: NodeId,
    /// The length of the prefix that ends with its join. It distinguishes several joins of the same node.
    since: u64,
}

/// The ordered members of a chain: the first is the head, the last is the tail.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Configuration {
    prefix_len: u64,
    members: Vec<NodeId>,
    joiner: Option<Joiner>,
    is_held: bool,
}

// Short, since traces and diagrams are full of them: the length of the prefix, the members, the joiner.
impl fmt::Debug for Configuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:", self.prefix_len)?;
        for member in &self.members {
            write!(f, " {}", member.0)?;
        }
        if self.is_held {
            write!(f, " held")?;
        }
        self.joiner.map_or(Ok(()), |joiner| write!(f, " +{}", joiner.node.0))
    }
}

impl Configuration {
    /// A configuration that `prefix_len` events of the configuration log lead to.
    ///
    /// # Panics
    /// If the list of nodes is empty, or has a node twice.
    #[must_use]
    pub fn new(prefix_len: u64, members: Vec<NodeId>) -> Self {
        assert!(!members.is_empty(), "a chain has at least one member");
        assert!(check_members(&members).is_ok(), "a node is a member of a chain once");
        Self { prefix_len, members, joiner: None, is_held: false }
    }

    /// The configuration of a chain that starts over with only the data of `node`. Its prefix is longer than that of a founding
    /// configuration, which a node uses unless it has recorded a longer one.
    #[must_use]
    pub fn alone(node: NodeId) -> Self {
        Self::new(2, alloc::vec![node])
    }

    /// The configuration that `change` leads to; see the table of this module.
    ///
    /// # Errors
    /// If the change is not allowed in this configuration.
    pub fn after(&self, change: Change) -> Result<Self, ChangeError> {
        let mut next = self.clone();
        next.prefix_len += 1;
        match (change, self.joiner()) {
            (Change::Join(node), joiner) => {
                if self.replicas().any(|other| other == node) {
                    return Err(ChangeError::Present(node));
                }
                if let Some(other) = joiner {
                    return Err(ChangeError::Joining(other));
                }
                next.joiner = Some(Joiner { node, since: next.prefix_len });
            }
            (Change::Admit(node), joiner) => {
                if joiner != Some(node) {
                    return Err(ChangeError::Absent(node));
                }
                next.joiner = None;
                next.members.push(node);
            }
            (Change::Leave(node), Some(joiner)) if joiner == node => next.joiner = None,
            (Change::Lead(node), _) => match self.members.iter().position(|member| *member == node) {
                Some(0) => return Err(ChangeError::Leads(node)),
                Some(at) => next.members[..=at].rotate_right(1),
                None => return Err(ChangeError::Absent(node)),
            },
            (Change::Reopen, _) => next.is_held = false,
            (Change::Leave(node) | Change::Vacate(node), _) => {
                next.is_held |= change == Change::Vacate(node);
                if !self.is_member(node) {
                    return Err(ChangeError::Absent(node));
                }
                next.members.retain(|member| *member != node);
                if next.members.is_empty() {
                    return Err(ChangeError::OnlyMember(node));
                }
            }
        }
        Ok(next)
    }

    /// How many events of the configuration log led here.
    #[must_use]
    pub fn prefix_len(&self) -> u64 {
        self.prefix_len
    }

    /// All members, head first.
    #[must_use]
    pub fn members(&self) -> &[NodeId] {
        &self.members
    }

    /// Whether `node` is a member.
    #[must_use]
    pub fn is_member(&self, node: NodeId) -> bool {
        self.members.contains(&node)
    }

    /// The node that stands behind the tail.
    #[must_use]
    pub fn joiner(&self) -> Option<NodeId> {
        self.joiner.map(|joiner| joiner.node)
    }

    /// Whether the tail commits nothing, because too few members are left.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.is_held
    }

    /// Whether both configurations have the same join of the same node.
    #[must_use]
    pub fn has_same_joiner(&self, other: &Self) -> bool {
        self.joiner == other.joiner
    }

    /// The members and the joiner, in the order in which entries run.
    pub fn replicas(&self) -> impl Iterator<Item = NodeId> {
        self.members.iter().copied().chain(self.joiner())
    }

    /// Whether `next` directly follows this configuration, and moves no node from before `node` to behind it.
    pub(super) fn keeps_before(&self, node: NodeId, next: &Self) -> bool {
        let mut behind = next.replicas().skip_while(|other| *other != node).skip(1);
        let was_before = |other| self.replicas().take_while(|it| *it != node).any(|it| it == other);
        self.is_member(node) && next.prefix_len == self.prefix_len + 1 && !behind.any(was_before)
    }

    /// Where writes enter.
    #[must_use]
    pub fn head(&self) -> NodeId {
        self.members[0]
    }

    /// Where writes are committed.
    #[must_use]
    pub fn tail(&self) -> NodeId {
        self.members[self.members.len() - 1]
    }

    /// The node from which `node` gets entries.
    #[must_use]
    pub fn predecessor(&self, node: NodeId) -> Option<NodeId> {
        let at = self.replicas().position(|other| other == node)?;
        self.replicas().nth(at.checked_sub(1)?)
    }

    /// The node to which `node` passes entries: the next member, or the joiner if `node` is the tail.
    #[must_use]
    pub fn successor(&self, node: NodeId) -> Option<NodeId> {
        let at = self.replicas().position(|other| other == node)?;
        self.replicas().nth(at + 1)
    }
}

/// Marks a held configuration. No prefix is this long, and releases that cannot hold a chain never receive the mark.
const HELD: u64 = u64::MAX;

impl Wire for Configuration {
    fn encode(&self, out: &mut Writer) {
        if self.is_held {
            HELD.encode(out);
        }
        self.prefix_len.encode(out);
        self.members.encode(out);
        self.joiner.map(|joiner| (joiner.node, joiner.since)).encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let first = u64::decode(input)?;
        let is_held = first == HELD;
        let prefix_len = if is_held { u64::decode(input)? } else { first };
        let members = Vec::<NodeId>::decode(input)?;
        let joiner = Option::<(NodeId, u64)>::decode(input)?.map(|(node, since)| Joiner { node, since });
        let configuration = Self { prefix_len, members, joiner, is_held };
        let replicas: Vec<_> = configuration.replicas().collect();
        if configuration.members.is_empty() || check_members(&replicas).is_err() {
            return Err(DecodeError::Malformed("chain configuration: its members"));
        }
        Ok(configuration)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: NodeId = NodeId(1);
    const TWO: NodeId = NodeId(2);
    const THREE: NodeId = NodeId(3);

    fn two() -> Configuration {
        Configuration::new(1, alloc::vec![ONE, TWO])
    }

    #[test]
    fn a_node_stands_behind_the_tail_until_it_is_admitted() {
        let joining = two().after(Change::Join(THREE)).expect("nobody joins");
        assert_eq!((joining.prefix_len(), joining.tail(), joining.joiner()), (2, TWO, Some(THREE)));
        assert_eq!((joining.successor(TWO), joining.predecessor(THREE)), (Some(THREE), Some(TWO)));
        let joined = joining.after(Change::Admit(THREE)).expect("it joins");
        assert_eq!((joined.prefix_len(), joined.tail(), joined.joiner()), (3, THREE, None));
        assert_eq!(joining.after(Change::Leave(THREE)).map(|left| left.members), Ok(two().members));
    }

    #[test]
    fn a_new_head_moves_to_the_front_and_the_others_keep_their_order() {
        let three = Configuration::new(4, alloc::vec![ONE, TWO, THREE]);
        let led = three.after(Change::Lead(THREE)).expect("it is a member");
        assert_eq!(led.members(), [THREE, ONE, TWO]);
        // A node that moved ahead of a former predecessor may lack entries.
        assert_eq!([ONE, TWO, THREE].map(|node| three.keeps_before(node, &led)), [true, true, false]);
        let left = led.after(Change::Leave(ONE)).expect("it is a member");
        assert_eq!([TWO, THREE].map(|node| led.keeps_before(node, &left)), [true, true]);
        assert!(!three.keeps_before(TWO, &left), "it missed a change");
    }

    #[test]
    fn a_chain_is_held_from_a_vacated_place_until_it_reopens() {
        let mut chain = two();
        for (change, is_held) in [
            (Change::Vacate(TWO), true),
            (Change::Join(TWO), true),
            (Change::Admit(TWO), true),
            (Change::Reopen, false),
        ] {
            chain = chain.after(change).expect("it can follow");
            assert_eq!(chain.is_held(), is_held, "{change:?}");
            assert_eq!(Configuration::from_bytes(chain.to_bytes()).as_ref(), Ok(&chain));
        }
    }

    #[test]
    fn an_invalid_change_is_refused_with_its_reason() {
        let joining = two().after(Change::Join(THREE)).expect("nobody joins");
        let alone = two().after(Change::Leave(ONE)).expect("there is another");
        for (from, change, error) in [
            (two(), Change::Join(TWO), ChangeError::Present(TWO)),
            (joining.clone(), Change::Join(THREE), ChangeError::Present(THREE)),
            (joining.clone(), Change::Join(NodeId(4)), ChangeError::Joining(THREE)),
            (two(), Change::Admit(THREE), ChangeError::Absent(THREE)),
            (joining.clone(), Change::Admit(TWO), ChangeError::Absent(TWO)),
            (two(), Change::Leave(THREE), ChangeError::Absent(THREE)),
            (two(), Change::Lead(ONE), ChangeError::Leads(ONE)),
            (joining.clone(), Change::Lead(THREE), ChangeError::Absent(THREE)),
            (alone, Change::Leave(TWO), ChangeError::OnlyMember(TWO)),
        ] {
            assert_eq!(from.after(change), Err(error), "{change:?} after {from:?}");
        }
    }

    #[test]
    fn decoding_refuses_an_empty_chain_and_a_duplicate_member() {
        let joining = two().after(Change::Join(THREE)).expect("nobody joins");
        assert_eq!(Configuration::from_bytes(joining.to_bytes()), Ok(joining));
        for members in [alloc::vec![], alloc::vec![ONE, ONE]] {
            let bytes = Configuration { members, ..two() }.to_bytes();
            assert!(matches!(Configuration::from_bytes(bytes), Err(DecodeError::Malformed(_))));
        }
    }
}
