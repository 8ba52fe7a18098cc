//! All processes of a node as one type, so that one host can run them with one log, and one link can carry their messages.
//!
//! | kind | processes | exchanges messages with |
//! |------|-----------|-------------|
//! | chain | a node of a chain, its client | the same, and swamis about membership |
//! | system | a member of the `_system` log, its client, a swami | the same, and nodes of chains about membership |
//! | consensus | a member of a log that is decided by consensus, its client | the same |
//! | registers | storages and clients of registers on quorums | the same |
//! | gossip | a replica of a store that gossips | the same |
//!
//! A process receives only the messages of its own protocol ([`quorate_protocols::part`]).

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::hash::{Hash, Hasher};
use core::time::Duration;

use bytes::Bytes;
use quorate_model::{Context, DecodeError, Event, Machine, Process, Reader, Wire, Writer, wire_enum};

use crate::swami;
use quorate_protocols::gossip::push_pull;
use quorate_protocols::operation::Local;
use quorate_protocols::part::{self, Contains};
use quorate_protocols::paxos::log;
use quorate_protocols::{abd, chain, contains};

/// The keyspace number of the `_system` log. It is the highest number, so that no chain has it.
pub const SYSTEM_KEYSPACE: u32 = u32::MAX;

/// The shortest time that a member of a `consensus` keyspace waits for its leader. It is longer than in the `_system` log, since a change of
/// leader costs disk writes, and short enough to replace a leader with bad links within half a second.
const CONSENSUS_PATIENCE: Duration = Duration::from_millis(200);

/// The options of the members of a `consensus` keyspace.
#[must_use]
pub fn consensus_options() -> log::NodeOptions {
    log::NodeOptions {
        lease: Some(swami::LEASE),
        patience: CONSENSUS_PATIENCE,
        patience_max: Some(swami::PATIENCE_MAX),
        releases_lease: true,
        ..log::NodeOptions::default()
    }
}

/// A message of any protocol. `M` is the machine that the chain or the log drives.
#[derive(Clone, Debug)]
pub enum Message<M: Machine> {
    /// A message of a chain or a Paxos log that stays on its node.
    Local(Local<M>),
    /// Chain replication.
    Chain(chain::PeerMessage<M>),
    /// The `_system` log, and the membership of chains.
    System(swami::Message),
    /// A Paxos log.
    Consensus(log::PeerMessage<M>),
    /// Quorum registers.
    Registers(abd::Message<Bytes, Bytes>),
    /// A gossip store.
    Gossip(push_pull::Message<Bytes, Bytes>),
}

impl<M: Machine> Hash for Message<M>
where
    Local<M>: Hash,
    chain::PeerMessage<M>: Hash,
    log::PeerMessage<M>: Hash,
{
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        match self {
            Self::Local(message) => (0_u8, message).hash(hasher),
            Self::Chain(message) => (CHAIN, message).hash(hasher),
            Self::System(message) => (SYSTEM, message).hash(hasher),
            Self::Consensus(message) => (CONSENSUS, message).hash(hasher),
            Self::Registers(message) => (REGISTERS, message).hash(hasher),
            Self::Gossip(message) => (GOSSIP, message).hash(hasher),
        }
    }
}

// The first byte of a message or a record names its protocol.
const CHAIN: u8 = 1;
const SYSTEM: u8 = 2;
const CONSENSUS: u8 = 3;
const REGISTERS: u8 = 4;
const GOSSIP: u8 = 5;

macro_rules! kinds {
    ($($(#[$doc:meta])* $kind:ident($role:ty), $timer:ty, $record:ty, $number:ident;)*) => {
        /// A process of a node.
        #[derive(Clone, Debug)]
        #[allow(clippy::large_enum_variant, reason = "a node has a handful of them, which stay where they are")]
        pub enum Role<M: Machine> { $($(#[$doc])* $kind($role),)* }

        /// A timer of any protocol.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
        pub enum Timer { $($(#[$doc])* $kind($timer),)* }

        /// A durable record of any protocol.
        #[derive(Clone, Debug)]
        #[allow(clippy::large_enum_variant, reason = "each is encoded as soon as it is made, and gone")]
        pub enum Record<M: Machine> { $($(#[$doc])* $kind($record),)* }

        $(contains!(Timer, $kind($timer));)*
        $(contains!(Record<M: Machine>, $kind($record));)*

        impl<M: Machine> Hash for Role<M>
        where
            $($role: Hash,)*
        {
            fn hash<H: Hasher>(&self, hasher: &mut H) {
                match self { $(Self::$kind(role) => ($number, role).hash(hasher),)* }
            }
        }

        impl<M: Machine> Hash for Record<M>
        where
            $($record: Hash,)*
        {
            fn hash<H: Hasher>(&self, hasher: &mut H) {
                match self { $(Self::$kind(record) => ($number, record).hash(hasher),)* }
            }
        }

        impl<M: Machine> Process for Role<M> {
            type Message = Message<M>;
            type Timer = Timer;
            type Record = Record<M>;

            fn on(&mut self, event: Event<Self>, cx: &mut Context<'_, Self>) {
                match self {
                    $(Self::$kind(role) => part::step(role, event, cx),)*
                }
            }

            fn replay(&mut self, record: Record<M>) {
                match (self, record) {
                    $((Self::$kind(role), Record::$kind(record)) => role.replay(record),)*
                    _ => panic!("the log has a record of another process under this one's name"),
                }
            }

            fn compact(&self) -> impl Iterator<Item = Record<M>> {
                let records: Box<dyn Iterator<Item = Record<M>> + '_> = match self {
                    $(Self::$kind(role) => Box::new(role.compact().map(Record::$kind)),)*
                };
                records
            }

            fn stored(&self) -> u64 {
                match self {
                    $(Self::$kind(role) => role.stored(),)*
                }
            }

            fn compact_ahead(&self) -> (u64, Vec<Record<M>>) {
                match self {
                    $(Self::$kind(role) => {
                        let (stored, records) = role.compact_ahead();
                        (stored, records.into_iter().map(Record::$kind).collect())
                    })*
                }
            }
        }

        impl<M: Machine<Command: Wire, Snapshot: Wire>> Wire for Record<M> {
            wire_enum! { "record", $($number => $kind(record),)* }
        }
    };
}

kinds! {
    /// Chain replication.
    Chain(chain::Role<M>), chain::Timer, chain::Record<M>, CHAIN;
    /// Belongs to the `_system` keyspace.
    System(swami::Role), swami::Timer, swami::Record, SYSTEM;
    /// A Paxos log.
    Consensus(log::Role<M>), log::Timer, log::Record<M>, CONSENSUS;
    /// Quorum registers.
    Registers(abd::Role<Bytes, Bytes>), abd::Timer, abd::Record<Bytes, Bytes>, REGISTERS;
    /// A gossip store.
    Gossip(push_pull::Replica<Bytes, Bytes>), push_pull::Timer, push_pull::Record<Bytes, Bytes>, GOSSIP;
}

impl<M: Machine> Role<M> {
    /// The node of a chain, if it is one.
    #[must_use]
    pub fn chain(&self) -> Option<&chain::Node<M>> {
        if let Self::Chain(role) = self { role.node() } else { None }
    }

    /// The process of the `_system` keyspace, if it is one.
    #[must_use]
    pub fn system(&self) -> Option<&swami::Role> {
        if let Self::System(role) = self { Some(role) } else { None }
    }

    /// The member of a Paxos log, if this process is one.
    #[must_use]
    pub fn consensus(&self) -> Option<&log::Node<M>> {
        if let Self::Consensus(role) = self { role.node() } else { None }
    }

    /// The process of registers, if it is one.
    #[must_use]
    pub fn registers(&self) -> Option<&abd::Role<Bytes, Bytes>> {
        if let Self::Registers(role) = self { Some(role) } else { None }
    }

    /// The replica of a store that gossips, if it is one.
    #[must_use]
    pub fn replica(&self) -> Option<&push_pull::Replica<Bytes, Bytes>> {
        if let Self::Gossip(replica) = self { Some(replica) } else { None }
    }

    /// Makes the next epoch of this process greater than `epoch`.
    pub fn start_after(&mut self, epoch: u64) {
        match self {
            Self::Chain(role) => role.replay(chain::Record::Epoch(epoch)),
            Self::System(role) => role.replay(log::Record::Epoch(epoch).into()),
            Self::Consensus(role) => role.replay(log::Record::Epoch(epoch)),
            Self::Registers(role) => role.replay(abd::Record::Epoch(epoch)),
            Self::Gossip(_) => {} // a replica gets its smallest epoch when it is created
        }
    }
}

impl<M: Machine> From<Local<M>> for Message<M> {
    fn from(message: Local<M>) -> Self {
        Self::Local(message)
    }
}

impl<M: Machine> From<chain::Message<M>> for Message<M> {
    fn from(message: chain::Message<M>) -> Self {
        match message {
            chain::Message::Local(message) => Self::Local(message),
            // Swamis send membership messages too. Both directions use the swami's encoding.
            chain::Message::Peer(chain::PeerMessage::Membership(message)) => Self::System(message.into()),
            chain::Message::Peer(message) => Self::Chain(message),
        }
    }
}

impl<M: Machine> Contains<chain::Message<M>> for Message<M> {
    fn part(self) -> Option<chain::Message<M>> {
        match self {
            Self::Local(message) => Some(message.into()),
            Self::Chain(message) => Some(message.into()),
            Self::System(swami::Message::Membership(message)) => Some(chain::PeerMessage::Membership(message).into()),
            _ => None,
        }
    }
}

impl<M: Machine> From<log::Message<M>> for Message<M> {
    fn from(message: log::Message<M>) -> Self {
        match message {
            log::Message::Local(message) => Self::Local(message),
            log::Message::Peer(message) => Self::Consensus(message),
        }
    }
}

impl<M: Machine> Contains<log::Message<M>> for Message<M> {
    fn part(self) -> Option<log::Message<M>> {
        match self {
            Self::Local(message) => Some(message.into()),
            Self::Consensus(message) => Some(message.into()),
            _ => None,
        }
    }
}

contains!(Message<M: Machine>, System(swami::Message));
contains!(Message<M: Machine>, Registers(abd::Message<Bytes, Bytes>));
contains!(Message<M: Machine>, Gossip(push_pull::Message<Bytes, Bytes>));

impl<M: Machine<Command: Wire, Snapshot: Wire>> Wire for Message<M> {
    fn encode(&self, out: &mut Writer) {
        match self {
            Self::Local(_) => {} // it does not leave the node
            Self::Chain(message) => put(CHAIN, message, out),
            Self::System(message) => put(SYSTEM, message, out),
            Self::Consensus(message) => put(CONSENSUS, message, out),
            Self::Registers(message) => put(REGISTERS, message, out),
            Self::Gossip(message) => put(GOSSIP, message, out),
        }
    }

    /// Messages about membership, votes and leases never wait behind log entries.
    fn is_urgent(&self) -> bool {
        match self {
            Self::System(_) => true,
            Self::Consensus(message) => message.is_urgent(),
            _ => false,
        }
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        Ok(match input.byte()? {
            CHAIN => Self::Chain(Wire::decode(input)?),
            SYSTEM => Self::System(Wire::decode(input)?),
            CONSENSUS => Self::Consensus(Wire::decode(input)?),
            REGISTERS => Self::Registers(Wire::decode(input)?),
            GOSSIP => Self::Gossip(Wire::decode(input)?),
            other => return Err(DecodeError::Unknown { what: "message", value: other.into() }),
        })
    }
}

fn put(kind: u8, message: &impl Wire, out: &mut Writer) {
    out.push(kind);
    message.encode(out);
}
