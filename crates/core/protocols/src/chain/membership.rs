//! The messages between a node and the *swami*, the process that decides the members of the node's chain.
//!
//! | to    | message   | meaning                                                           |
//! |-------|-----------|-------------------------------------------------------------------|
//! | node  | Configure | adopt this configuration, if its prefix is longer than yours      |
//! | swami | ActsOn    | our prefix; from the tail also whether the joiner may be admitted |
//! | swami | Renew     | may we read?                                                      |
//! | node  | Granted   | yes, for this term, counted from your request                     |
//! | node  | Retire    | you are about to be removed: give up your read lease              |
//! | swami | Retired   | we have no lease, and ignore grants for our earlier requests      |
//!
//! From feature level 5 on:
//!
//! | to    | message   | meaning                                                           |
//! |-------|-----------|-------------------------------------------------------------------|
//! | swami | RenewAt   | `Renew`, with the node's measurements                             |
//! | tail  | Invite    | the joiner is wanted as a member: let commits wait for it         |
//! | swami | Empty     | we are listed as a member, but have lost our data                 |
//!
//! From feature level 6 on:
//!
//! | to     | message | meaning                                                            |
//! |--------|---------|--------------------------------------------------------------------|
//! | joiner | Offer   | `Configure`; only this epoch of the node may begin the join       |
//!
//! From feature level 15 on:
//!
//! | to    | message | meaning                                                             |
//! |-------|---------|---------------------------------------------------------------------|
//! | swami | Report  | `Renew`, with all that the node observes                            |
//!
//! The chain is correct only if the swami follows five rules.
//! 1. Configurations are decided one after the other, each from the one directly before ([`Configuration::after`]).
//! 2. The swami admits a joiner only when the tail of the newest configuration reports `caught_up` for exactly this configuration.
//! 3. The swami grants a read lease only to nodes that are in the newest configuration and report that they have adopted it.
//! 4. The swami removes a member only when the member cannot hold a lease. Either the term of the last grant plus the possible clock drift
//!    has passed on the grantor's clock; or the lead under which it was granted is over, and no grant outlives that lead; or the member has
//!    sent `Retired`. Once the swami plans to remove a member, it grants that member nothing.
//! 5. A join is offered to one epoch of its node at most, so only one disk takes part in it. The tail's report in rule 2 is about that disk.
//!    If the node loses it, the new disk stays outside the chain, and takes neither the joiner's place nor the member's.
//!
//! Several nodes may run a swami, but only one swami decides at a time. A node accepts messages from any. It sends to all, except that most renewals of
//! the chains other than the default one go only to the swami that has answered.

use alloc::boxed::Box;
use core::time::Duration;

use quorate_model::{Instant, wire_enum, wire_struct};

use super::configuration::Configuration;
use crate::operation::Condition;

/// When a node requested a read lease, by its own epoch and clock. Times of different nodes are never compared.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Asked {
    /// The epoch of the node.
    pub epoch: u64,
    /// The moment.
    pub at: Instant,
}

/// What a node has measured.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Pace {
    /// The round trip to the deciding swami.
    pub round_trip: Duration,
    /// How long a sync takes at present.
    pub sync: Duration,
    /// If syncs have been slow for long: the quickest of them.
    pub sync_sustained: Option<Duration>,
}

impl Pace {
    /// A sync that takes less than this is never called slow.
    pub const SYNC_QUICK: Duration = Duration::from_millis(20);
}

/// A request for a lease, with all that the node observes. The swami judges from these alone whether work gets through.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Report {
    /// When the node asks.
    pub asked: Asked,
    /// The length of the prefix that it acts on; 0 if it has no place in the chain, as far as it knows.
    pub prefix_len: u64,
    /// Its measurements.
    pub pace: Pace,
    /// For how long its present sync has lasted.
    pub sync_waited: Duration,
    /// A number that changes whenever it has received entries or a part of a copy.
    pub progress: u64,
    /// From the tail: whether its commits wait for the joiner.
    pub awaits_joiner: bool,
    /// From the tail: whether the joiner has a whole copy, and lacks only entries that the tail still holds.
    pub is_followed: bool,
    /// What its host has told it. Of the far nodes, it names only those in the chain.
    pub condition: Condition,
}

impl Report {
    /// The report of a node that tells only its pace, as nodes do below feature level 15.
    #[must_use]
    pub fn of_pace(asked: Asked, prefix_len: u64, pace: Pace) -> Self {
        let (sync_waited, condition) = (Duration::ZERO, Condition::default());
        Self {
            asked,
            prefix_len,
            pace,
            sync_waited,
            progress: asked.at.0,
            awaits_joiner: false,
            is_followed: false,
            condition,
        }
    }
}

/// A message.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Message {
    /// To a node: adopt this configuration, if its prefix is longer than yours.
    Configure(Configuration),
    /// To the joiner: `Configure`, which the node ignores unless it has begun this join, or is in this epoch.
    Offer {
        /// A configuration with the receiver as its joiner.
        configuration: Configuration,
        /// The epoch to which the join is offered, if there is one.
        epoch: Option<u64>,
    },
    /// From a node: which configuration it has adopted.
    ActsOn {
        /// The length of the prefix that it acts on.
        prefix_len: u64,
        /// The length of the longest prefix that the node has heard of. If this is longer, the node needs that configuration.
        heard_len: u64,
        /// From the tail: the joiner has all committed entries, and all further commits under this prefix wait for it. The next change may
        /// admit it.
        caught_up: bool,
    },
    /// From a node: may it read?
    Renew {
        /// When it asks.
        asked: Asked,
        /// The length of the prefix that it acts on; 0 if it has no place in the chain, as far as it knows.
        prefix_len: u64,
        /// Whether the node received a grant recently. Only the swamis of earlier releases read it.
        is_answered: bool,
    },
    /// From a node: `Renew`, with what the node has measured.
    RenewAt {
        /// When it asks.
        asked: Asked,
        /// As in `Renew`.
        prefix_len: u64,
        /// As in `Renew`.
        is_answered: bool,
        /// Its measurements.
        pace: Pace,
        /// Only earlier releases set and read it: the node wants to be removed, since its successor does not answer.
        makes_way: bool,
    },
    /// From a node: `Renew`, with all that the node observes.
    Report(Box<Report>),
    /// To the tail: the joiner is wanted as a member.
    Invite {
        /// The length of the prefix under which that holds.
        prefix_len: u64,
    },
    /// From a node that has lost its data.
    Empty {
        /// The length of a prefix that lists the node as a member.
        prefix_len: u64,
    },
    /// The answer: yes.
    Granted {
        /// When the node asked. The lease counts from that moment.
        asked: Asked,
        /// For how long.
        term: Duration,
    },
    /// To a node that is about to be removed: give up your read lease.
    Retire {
        /// The revision of the chain on which the swami decided this.
        revision: u64,
    },
    /// From a node: it has no read lease, and ignores grants for its earlier requests.
    Retired {
        /// As in the request.
        revision: u64,
    },
}

wire_enum! { Message, "membership message",
    1 => Configure(configuration),
    2 => ActsOn { prefix_len, heard_len, caught_up },
    3 => Renew { asked, prefix_len, is_answered },
    4 => Granted { asked, term },
    5 => Retire { revision },
    6 => Retired { revision },
    7 => RenewAt { asked, prefix_len, is_answered, pace, makes_way },
    8 => Invite { prefix_len },
    9 => Empty { prefix_len },
    10 => Offer { configuration, epoch },
    11 => Report(report),
}

wire_struct!(Report { asked, prefix_len, pace, sync_waited, progress, awaits_joiner, is_followed, condition });
wire_struct!(Pace { round_trip, sync, sync_sustained });
wire_struct!(Asked { epoch, at });
