//! Swami: decides which nodes join and leave each chain, and grants the leases under which members serve.
//!
//! | at | event | does | sends |
//! |----|-------|------|-------|
//! | swami | Leads, from its log member | starts to take over | own log client: TakeOver |
//! | swami | Everything, the answer | decides until its lead ends | |
//! | node | alarm | | every swami, or only the one that answers (`chain::node::lease`): Renew |
//! | swami | Renew, from a node that knows its position | records the time | node: Granted |
//! | swami | Renew, from any other node | | node: Configure; the joiner: Offer |
//! | swami | `decide` returns a change | stops granting to a node that is to leave | own log client: Change |
//! | swami | Changed, the answer | | nodes: Configure, until they act on it |
//! | node | Configure | acts on the configuration | every swami, or only the sender if it is no news: ActsOn |
//! | tail | the joiner has caught up | | every swami: ActsOn, caught up |
//! | swami | a live member has to leave | | member: Retire |
//! | member | Retire | gives up its lease | swami: Retired |
//! | swami | `judge` finds other troubles than the log knows | | own log client: Picture |
//!
//! Each member of the `_system` log has a swami on its node. The leader's swami decides, and the others only listen. `judge` finds the
//! nodes that are in trouble, `decide` has the rules, and `system` has the resulting state. No user data passes through a swami.
//!
//! **Why a removed node serves no requests.** A node serves only while its lease is valid. It counts the lease on its own clock, from the
//! moment of its request.
//! 1. The swami counts the lease from the grant, which is later, and adds the possible clock drift. It removes a node only when that time
//!    is over, or when the node has given up its lease. After that decision it grants the node no more leases.
//! 2. Only the leader's swami grants leases. It checks its clock at each step, and its lead ends before another member leads
//!    ([`quorate_protocols::paxos::log`], `observe`). It grants at most the rest of its lead, less the possible drift in that time, so no
//!    lease outlives the lead under which it was granted. A swami that starts to decide, even the same one again, therefore knows that all
//!    leases have expired, and waits for none.
//! 3. A change that an earlier swami decided may reach the log late, when the node has a new lease from another swami. So every swami takes
//!    over first. `TakeOver` raises the revision of every chain, and the log refuses a change that expects an older revision. The answer
//!    also tells the swami what its predecessors decided.
//! 4. A node that was removed, and may have joined again, can still believe that it has its old position. So the swami grants a lease only
//!    to a node that reports that it acts on its current position. A node that is a member in an older configuration and in all later ones
//!    is a member in the newest, so nothing is committed without it.
//! 5. The swami repeats an unanswered change and never abandons it, so the log never applies a change that the swami does not expect.
//!
//! **Why the swami does not remove all members.** An expired lease permits a removal, but is no reason for one. The reason is that the
//! member has been silent for longer than at any recent time (`patience`). All swamis receive the renewals of the default chain, so a
//! swami that starts to decide already knows which nodes are alive. A swami that was paused could not receive renewals, so it restarts all
//! timeouts. And no member leaves unless another member is responsive (`decide`).
//!
//! So a dead member leaves when its lease has expired. If the deciding swami died with it, the member leaves when that swami's lead has
//! ended and another swami leads. The test `swami_failover` measures these times.
//!
//! Rejected: one lease for all chains of a node (a chain whose loop is stuck would be kept alive by the other chains); leases that outlive
//! the lead (the next leader has to wait for them, which doubles the outage when the swami dies with a member); grants by all swamis (they
//! would have to agree on each grant).
//!
//! Source: van Renesse and Schneider, "Chain Replication", OSDI 2004, section 5 (the master).

mod alone;
mod command;
mod copies;
mod decide;
mod decider;
mod electorate;
mod explanation;
mod judge;
mod keyspaces;
mod members;
mod monitor;
mod moves;
mod mutant;
mod nodes;
mod patience;
mod picture;
pub mod placement;
mod quotas;
mod refusal;
mod removal;
mod reports;
mod restored;
pub mod roles;
mod settings;
mod shard;
mod sleep;
mod system;
pub mod trust;
mod users;
mod voters;
mod wire;

pub use decide::{Decision, Observed, decide};
pub use decider::Swami;
pub use explanation::{Explanation, Finding};
pub use keyspaces::{DEFAULT, Keyspace, NAME_BYTES_MAX, NewKeyspace, PREFIX_BYTES_MAX, Replication};
pub use members::{CLIENT_URLS_LEN_MAX, Description, MemberCommand, MemberKind, Roster};
pub use moves::{Move, Pass, Stage, Step};
pub use mutant::Mutant;
pub use picture::{Harm, Picture, Trouble, Unfit};
pub use quotas::UserQuota;
pub use refusal::Refusal;
pub use removal::Objection;
pub use shard::{ReshardStep, Resharding, called};
pub use system::{
    ADDRESS_BYTES_MAX, Addresses, Answer, CHAIN_COUNT_MAX, CHAIN_LENGTH_MAX, CHANGES_LEN_MAX, Chain, Command, Founded,
    NODE_COUNT_MAX, Query, Registered, State, System, Wanted,
};
pub use voters::{Voters, next_voters};

use alloc::boxed::Box;
use core::time::Duration;

use quorate_model::time::DRIFT_PER_MILLION;
use quorate_model::{Context, DecodeError, Event, NodeId, Process, Reader, Wire, Writer, wire_struct};

use quorate_protocols::chain::membership;
use quorate_protocols::contains;
use quorate_protocols::operation::{AskAgain, EpochBegan, Local};
use quorate_protocols::part::{self, Contains};
use quorate_protocols::paxos::log::{self, Lease};

/// How long a node of a chain may serve after it asked for a lease. The term is short, so that a killed node is removed within a quarter of
/// a second. A node renews three times per term. Clock rates may differ by 0.2%.
pub const LEASE: Lease = Lease { term: Duration::from_millis(150), drift_per_million: DRIFT_PER_MILLION };

/// The longest that a swami waits for a slow member or a joiner: see [`Swami::patient`].
pub const PATIENCE_MAX: Duration = Duration::from_secs(2);

/// A message between members and clients of the `_system` log, swamis, and nodes of chains.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Message {
    /// A message of the `_system` log.
    Log(log::Message<System>),
    /// A message between a swami and a node of a chain.
    Membership(membership::Message),
    /// Gossip to the swami of the same node.
    Gossip(Gossip),
    /// A swami to its own node: why it proposes a change.
    Explained(Explanation),
}

/// What gossip reports to the swami of its own node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Gossip {
    /// The node is reachable.
    Alive(NodeId),
    /// The node seems unreachable.
    Suspected(NodeId),
}

contains!(Message, Log(log::Message<System>));
contains!(Message, Membership(membership::Message));
contains!(Message, Gossip(Gossip));

impl From<Local<System>> for Message {
    fn from(message: Local<System>) -> Self {
        Self::Log(message.into())
    }
}

impl Contains<Local<System>> for Message {
    fn part(self) -> Option<Local<System>> {
        if let Self::Log(message) = self { message.part() } else { None }
    }
}

/// The timers of the `_system` keyspace.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Timer {
    /// A timer of the log.
    Log(log::Timer),
    /// The swami's periodic check of all chains.
    Look,
}

contains!(Timer, Log(log::Timer));

impl From<AskAgain> for Timer {
    fn from(timer: AskAgain) -> Self {
        Self::Log(timer.into())
    }
}

impl Contains<AskAgain> for Timer {
    fn part(self) -> Option<AskAgain> {
        if let Self::Log(timer) = self { timer.part() } else { None }
    }
}

/// A durable record of any process of the `_system` keyspace.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Record(pub log::Record<System>);

impl From<log::Record<System>> for Record {
    fn from(record: log::Record<System>) -> Self {
        Self(record)
    }
}

impl From<EpochBegan> for Record {
    fn from(record: EpochBegan) -> Self {
        Self(record.into())
    }
}

wire_struct!(Record { 0 });

/// A process of the `_system` keyspace: one type for all roles, so that one host can run them.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Role {
    /// A member of the log.
    Log(Box<log::Node<System>>),
    /// The process that takes requests on a node, and retries them until they are answered.
    Client(log::Client<System>),
    /// The swami.
    Swami(Box<Swami>),
}

impl Role {
    /// The member of the log, if it is one.
    #[must_use]
    pub fn log(&self) -> Option<&log::Node<System>> {
        match self {
            Self::Log(node) => Some(node),
            Self::Client(_) | Self::Swami(_) => None,
        }
    }

    /// The swami, if this process is one.
    #[must_use]
    pub fn swami(&self) -> Option<&Swami> {
        match self {
            Self::Swami(swami) => Some(swami),
            Self::Client(_) | Self::Log(_) => None,
        }
    }
}

impl Process for Role {
    type Message = Message;
    type Timer = Timer;
    type Record = Record;

    fn on(&mut self, event: Event<Self>, cx: &mut Context<'_, Self>) {
        match self {
            Self::Log(node) => part::step(&mut **node, event, cx),
            Self::Client(client) => part::step(client, event, cx),
            Self::Swami(swami) => part::step(&mut **swami, event, cx),
        }
    }

    fn replay(&mut self, record: Record) {
        match self {
            Self::Log(node) => node.replay(record.0),
            Self::Client(client) => record.0.part().into_iter().for_each(|record| client.replay(record)),
            Self::Swami(swami) => record.0.part().into_iter().for_each(|record| swami.replay(record)),
        }
    }

    fn compact(&self) -> impl Iterator<Item = Record> {
        let (node, client, swami) = match self {
            Self::Log(node) => (Some(node.compact().map(Record)), None, None),
            Self::Client(client) => (None, Some(client.compact().map(Record::from)), None),
            Self::Swami(swami) => (None, None, Some(swami.compact().map(Record::from))),
        };
        node.into_iter().flatten().chain(client.into_iter().flatten()).chain(swami.into_iter().flatten())
    }
}

const LOG: u8 = 1;
const MEMBERSHIP: u8 = 2;

impl Wire for Message {
    fn encode(&self, out: &mut Writer) {
        match self {
            Self::Log(message) => {
                out.push(LOG);
                message.encode(out);
            }
            Self::Membership(message) => {
                out.push(MEMBERSHIP);
                message.encode(out);
            }
            Self::Gossip(_) | Self::Explained(_) => {} // these never leave the node, so they have no encoding
        }
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        Ok(match input.byte()? {
            LOG => Self::Log(log::Message::decode(input)?),
            MEMBERSHIP => Self::Membership(membership::Message::decode(input)?),
            other => return Err(DecodeError::Unknown { what: "system message", value: other.into() }),
        })
    }
}
