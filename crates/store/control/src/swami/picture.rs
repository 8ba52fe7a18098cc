//! The picture: which nodes and links are in trouble, as the deciding swami sees it.
//!
//! The swami decides by this picture, and writes it to the `_system` log whenever it changes. So the status, the events and the metrics of
//! every node show what the decisions rest on. Nothing in the log depends on it.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::fmt;

use quorate_model::{Feature, NodeId, wire_enum, wire_struct};

use super::refusal::Refusal;
use super::system::{Answer, State};

/// See the module.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Picture {
    /// The nodes that should not be members of a chain, by the number of its keyspace.
    pub unfit: BTreeMap<u32, BTreeMap<NodeId, Unfit>>,
    /// The distant joiners that have a whole copy and keep it up to date, by the number of the keyspace.
    pub followers: BTreeMap<u32, NodeId>,
    /// The pairs of nodes whose messages go through a third one, the lower number first, in order.
    pub detours: Vec<(NodeId, NodeId)>,
}

/// Why a node should not be a member of a chain.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Unfit {
    /// Its trouble.
    pub trouble: Trouble,
    /// Whether the trouble is over, and only its probation still runs.
    pub is_over: bool,
}

/// What keeps work from getting through a node, or from getting through quickly.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Trouble {
    /// It was told to stop.
    Stopping,
    /// Its disk has no room.
    FullDisk,
    /// One of its syncs does not end.
    HangingDisk,
    /// Its syncs keep taking far longer than those of the others.
    SlowDisk,
    /// Messages between it and the others are lost or late, on most of its links.
    Links,
    /// It was paused or cut off. This is known only when it is over.
    Silence,
    /// It is wanted as a member, and receives nothing.
    NoProgress,
    /// It is far from a majority whose nodes are near each other.
    Distance,
}

/// How much a node holds its chain up, from least to most.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Harm {
    /// It is fit.
    None,
    /// It works, and may soon fail again.
    Risk,
    /// Every write waits longer for it.
    Delay,
    /// It is about to go.
    Departure,
    /// No write gets past it.
    Halt,
}

impl Picture {
    /// The worst trouble of each node that has one.
    #[must_use]
    pub fn by_node(&self) -> BTreeMap<NodeId, Unfit> {
        let mut all: Vec<_> = self.unfit.values().flatten().map(|(node, unfit)| (*node, *unfit)).collect();
        all.sort_by_key(|(_, unfit)| (unfit.harm(), Reverse(unfit.trouble)));
        all.into_iter().collect()
    }
}

impl Trouble {
    /// All of them.
    pub const ALL: [Self; 8] = [
        Self::Stopping,
        Self::FullDisk,
        Self::HangingDisk,
        Self::SlowDisk,
        Self::Links,
        Self::Silence,
        Self::NoProgress,
        Self::Distance,
    ];

    /// The word for it in JSON and in metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Stopping => "stopping",
            Self::FullDisk => "full_disk",
            Self::HangingDisk => "hanging_disk",
            Self::SlowDisk => "slow_disk",
            Self::Links => "links",
            Self::Silence => "silence",
            Self::NoProgress => "no_progress",
            Self::Distance => "distance",
        }
    }
}

/// What is the matter, as the words that follow "node 3" or "it".
impl fmt::Display for Unfit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (now, earlier) = match self.trouble {
            Trouble::Stopping => ("is stopping", "was stopping"),
            Trouble::FullDisk => ("has a full disk", "had a full disk"),
            Trouble::HangingDisk => ("has a disk that hangs or is very slow", "had a disk that hung"),
            Trouble::SlowDisk => ("has a slow disk", "had a slow disk"),
            Trouble::Links => ("loses messages on most of its links", "lost messages"),
            Trouble::Silence => ("is silent", "was paused or cut off"),
            Trouble::NoProgress => ("gets nowhere with its copy", "got nowhere with its copy"),
            Trouble::Distance => ("is far from the other nodes", "was far from the other nodes"),
        };
        if self.is_over { write!(f, "{earlier}, and is on probation") } else { f.write_str(now) }
    }
}

impl Unfit {
    /// Whether something is broken, or was lately. A stop and a distance are what an operator wanted.
    #[must_use]
    pub fn is_fault(self) -> bool {
        !matches!(self.trouble, Trouble::Stopping | Trouble::Distance)
    }

    /// What an operator can do about it.
    #[must_use]
    pub fn advice(self) -> &'static str {
        match self.trouble {
            _ if self.is_over => "It returns by itself if it stays well, within a minute",
            Trouble::Stopping => "Start it again",
            Trouble::FullDisk => "Free some space on its disk, or enlarge the disk",
            Trouble::HangingDisk | Trouble::SlowDisk => "Check its disk, and what else uses that disk",
            Trouble::Links | Trouble::Silence => "Check its network card, its MTU and its firewall",
            Trouble::NoProgress => "Read its log",
            Trouble::Distance => "Writes do not wait for it, unless the setting `wait_for_distant` is on",
        }
    }

    /// What the node does to a chain that has it as a member.
    #[must_use]
    pub fn harm(self) -> Harm {
        match self.trouble {
            _ if self.is_over => Harm::Risk,
            Trouble::Silence => Harm::Risk,
            Trouble::SlowDisk | Trouble::NoProgress | Trouble::Distance => Harm::Delay,
            Trouble::Stopping => Harm::Departure,
            Trouble::FullDisk | Trouble::HangingDisk | Trouble::Links => Harm::Halt,
        }
    }
}

impl State {
    /// Why `node` should not be a member of chain `number`, if it should not.
    #[must_use]
    pub fn unfit(&self, number: u32, node: NodeId) -> Option<Unfit> {
        self.picture.unfit.get(&number)?.get(&node).copied()
    }

    /// The node that follows chain `number` from afar. It has the chain's last place, and a copy that lacks only the newest writes.
    #[must_use]
    pub fn follower(&self, number: u32) -> Option<NodeId> {
        let joiner = self.chains.get(&number)?.configuration.joiner();
        joiner.filter(|joiner| self.picture.followers.get(&number) == Some(joiner))
    }

    /// Whether work gets through `node`, and it is not about to go. Its keyspaces share its disk and its links.
    #[must_use]
    pub fn works(&self, node: NodeId) -> bool {
        self.picture.unfit.values().filter_map(|nodes| nodes.get(&node)).all(|unfit| unfit.harm() < Harm::Departure)
    }

    /// Whether `node` does not work, and keyspace `number` has enough members that do.
    #[must_use]
    pub fn goes_on_without(&self, number: u32, node: NodeId) -> bool {
        let working = self.members(number).iter().filter(|member| self.works(**member));
        !self.works(node) && self.len_min(number).is_some_and(|len_min| working.count() >= len_min)
    }

    /// Whether `node` leads the default keyspace or has a place in a chain that is awake, and enough other nodes could go on without it.
    #[must_use]
    pub fn can_be_relieved(&self, node: NodeId) -> bool {
        let unfit = self.picture.by_node();
        let works = |other: &NodeId| *other != node && unfit.get(other).is_none_or(|it| it.harm() < Harm::Departure);
        let leads_voters = self.voters.as_ref().is_some_and(|voters| {
            voters.leader == Some(node) && voters.nodes.iter().copied().filter(works).count() > voters.nodes.len() / 2
        });
        leads_voters
            || Feature::Mesh.is_on(self.level)
                && self.chains.iter().any(|(number, chain)| {
                    let others = chain.configuration.replicas().filter(works);
                    chain.configuration.replicas().any(|replica| replica == node)
                        && !self.sleeps(*number)
                        && others.count() >= self.least_copies(*number) as usize
                })
    }

    pub(super) fn set_picture(&mut self, picture: &Picture) -> Result<Answer, Refusal> {
        if !Feature::Mesh.is_on(self.level) {
            return Err(Refusal::Level(Feature::Mesh.level()));
        }
        if self.picture == *picture {
            return Ok(Answer::Done { revision: self.revision }); // a repeated command
        }
        self.picture = picture.clone();
        Ok(self.done())
    }
}

wire_struct!(Picture { unfit, followers, detours });
wire_struct!(Unfit { trouble, is_over });

wire_enum! { Trouble, "trouble of a node",
    1 => Stopping,
    2 => FullDisk,
    3 => HangingDisk,
    4 => SlowDisk,
    5 => Links,
    6 => Silence,
    7 => NoProgress,
    8 => Distance,
}
