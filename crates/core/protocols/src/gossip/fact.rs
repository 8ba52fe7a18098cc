//! Facts: the state of one member in one of its incarnations.
//!
//! Facts about one member have an order, and each member keeps the greatest that it heard. So it does not matter in which order, how often
//! or how late facts arrive: members that heard the same facts have the same ones.

use alloc::sync::Arc;
use core::fmt;

use quorate_model::{DecodeError, NodeId, Reader, Wire, wire_enum, wire_struct};

use super::profile::Profile;

/// Epochs and counts from outside must be below this. A member whose epochs are milliseconds since 1970 gets there in millions of years.
const COUNTED_MAX: u64 = 1 << 62;

/// Tells which of a member's statements about itself is the newest. Only the member itself raises it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Incarnation {
    /// The epoch of the member, which is on its disk before it sends anything.
    pub epoch: u64,
    /// How often it had to speak for itself in that epoch: to refute a suspicion, or since its profile changed.
    pub count: u64,
}

// Short, since traces and diagrams are full of them.
impl fmt::Debug for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.epoch, self.count)
    }
}

/// The state of a member.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Standing {
    /// It said so itself.
    Alive(Arc<Profile>),
    /// It answered neither a probe nor the helpers. Others still probe it, and it may refute.
    Suspected {
        /// What it said about itself.
        profile: Arc<Profile>,
        /// The member that got no answer.
        by: NodeId,
    },
    /// It had enough time to refute a suspicion, and did not.
    Dead,
    /// It said that it leaves.
    Left,
}

/// The state of one member in one incarnation.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Fact {
    /// The member.
    pub node: NodeId,
    /// The incarnation.
    pub incarnation: Incarnation,
    /// The state.
    pub standing: Standing,
}

impl fmt::Debug for Fact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{:?} ", self.node.0, self.incarnation)?;
        match &self.standing {
            Standing::Alive(_) => write!(f, "alive"),
            Standing::Suspected { by, .. } => write!(f, "suspected by {}", by.0),
            Standing::Dead => write!(f, "dead"),
            Standing::Left => write!(f, "left"),
        }
    }
}

impl Fact {
    /// The order of facts about one member: the greater one is kept. The member that suspects makes no difference.
    #[must_use]
    pub fn rank(&self) -> (Incarnation, u8) {
        (self.incarnation, self.standing_number())
    }

    /// Whether the member takes part: it is alive, or only suspected.
    #[must_use]
    pub fn is_up(&self) -> bool {
        self.profile().is_some()
    }

    /// Whether the member is alive and not suspected.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        matches!(self.standing, Standing::Alive(_))
    }

    /// What the member said about itself; `None` once it is dead or has left.
    #[must_use]
    pub fn profile(&self) -> Option<&Arc<Profile>> {
        match &self.standing {
            Standing::Alive(profile) | Standing::Suspected { profile, .. } => Some(profile),
            Standing::Dead | Standing::Left => None,
        }
    }

    /// Of two states in one incarnation, the one with the greater number is kept. All members must use the same numbers, since digests
    /// contain them.
    fn standing_number(&self) -> u8 {
        match self.standing {
            Standing::Alive(_) => 1,
            Standing::Suspected { .. } => 2,
            Standing::Dead => 3,
            Standing::Left => 4,
        }
    }

    /// A hash of everything that orders the fact. It stands for the whole fact, since a member's statement in one incarnation never
    /// changes.
    pub(super) fn digest(&self) -> u64 {
        let standing = u64::from(self.standing_number());
        let parts = [self.node.0.into(), self.incarnation.epoch, self.incarnation.count, standing];
        parts.into_iter().fold(0, |digest, part| mix(digest ^ part))
    }
}

/// Distributes each bit over all bits: the finalizer of SplitMix64 (Steele, Lea and Flood, OOPSLA 2014).
fn mix(number: u64) -> u64 {
    let mut mixed = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

wire_struct!(Incarnation { epoch: decode_raisable, count: decode_raisable });

/// Reads a number that the member can still raise.
fn decode_raisable(input: &mut Reader) -> Result<u64, DecodeError> {
    let number = u64::decode(input)?;
    if number < COUNTED_MAX { Ok(number) } else { Err(DecodeError::Malformed("incarnation")) }
}

wire_enum! { Standing, "standing",
    1 => Alive(profile),
    2 => Suspected { profile, by },
    3 => Dead,
    4 => Left,
}

wire_struct!(Fact { node, incarnation, standing });
