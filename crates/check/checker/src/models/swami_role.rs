//! The processes of the swami's casts, as one type.

use quorate_control::swami::{self, Message, State, Swami};
use quorate_model::label::{Label, Labelled};
use quorate_model::{Context, Event, Process, wire_enum};
use quorate_protocols::part::{self, Contains};

use super::stub_system_log::{StubSystemLog, Turn};
use super::swami_node::{ChainNode, NodeRecord, NodeTimer};

/// A process of the cast.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum SwamiRole {
    /// Belongs to the `_system` keyspace.
    System(swami::Role),
    /// A node of the chain.
    Node(Box<ChainNode>),
    /// The stub for the whole log.
    StubSystemLog(Box<StubSystemLog>),
}

/// The timers of the cast.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum SwamiTimer {
    /// Belongs to the `_system` keyspace.
    System(swami::Timer),
    /// A timer of a chain node.
    Node(NodeTimer),
    /// The timer of the stub log.
    StubSystemLog(Turn),
}

/// A durable record of the cast.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum SwamiRecord {
    /// Belongs to the `_system` keyspace.
    System(swami::Record),
    /// A record of a chain node.
    Node(NodeRecord),
}

impl Labelled for SwamiTimer {
    fn label(&self) -> Label {
        match self {
            Self::System(timer) => timer.label(),
            Self::Node(NodeTimer::Renew) => Label::new("Renew").heartbeat(),
            Self::Node(NodeTimer::Copied) => Label::new("Copied"),
            Self::StubSystemLog(_) => Label::new("Turn"),
        }
    }
}

impl From<swami::Timer> for SwamiTimer {
    fn from(timer: swami::Timer) -> Self {
        Self::System(timer)
    }
}

impl Contains<swami::Timer> for SwamiTimer {
    fn part(self) -> Option<swami::Timer> {
        if let Self::System(timer) = self { Some(timer) } else { None }
    }
}

impl From<swami::Record> for SwamiRecord {
    fn from(record: swami::Record) -> Self {
        Self::System(record)
    }
}

impl From<NodeRecord> for SwamiRecord {
    fn from(record: NodeRecord) -> Self {
        Self::Node(record)
    }
}

wire_enum! { SwamiRecord, "record", 1 => System(record), 2 => Node(record), }

impl Process for SwamiRole {
    type Message = Message;
    type Timer = SwamiTimer;
    type Record = SwamiRecord;

    fn on(&mut self, event: Event<Self>, cx: &mut Context<'_, Self>) {
        match self {
            Self::System(role) => part::step(role, event, cx),
            Self::Node(node) => part::step(&mut **node, event, cx),
            Self::StubSystemLog(stub) => stub.on(event, cx),
        }
    }

    fn replay(&mut self, record: SwamiRecord) {
        match (self, record) {
            (Self::System(role), SwamiRecord::System(record)) => role.replay(record),
            (Self::Node(node), SwamiRecord::Node(record)) => node.replay(record),
            _ => panic!("a process replays what it wrote"),
        }
    }

    fn compact(&self) -> impl Iterator<Item = SwamiRecord> {
        let records: Vec<_> = match self {
            Self::System(role) => role.compact().map(SwamiRecord::System).collect(),
            Self::Node(node) => node.compact().map(SwamiRecord::Node).collect(),
            Self::StubSystemLog(_) => Vec::new(),
        };
        records.into_iter()
    }
}

impl SwamiRole {
    /// The chain node, if this process is one.
    #[must_use]
    pub fn node(&self) -> Option<&ChainNode> {
        if let Self::Node(node) = self { Some(node) } else { None }
    }

    /// The swami, if this process is one.
    #[must_use]
    pub fn swami(&self) -> Option<&Swami> {
        if let Self::System(role) = self { role.swami() } else { None }
    }

    /// The state of the `_system` log, if this process holds it.
    #[must_use]
    pub fn state(&self) -> Option<&State> {
        match self {
            Self::System(role) => role.log().map(|node| node.machine().state()),
            Self::StubSystemLog(stub) => Some(stub.system().state()),
            Self::Node(_) => None,
        }
    }
}
