//! The processes of the swami's casts, as one type.

use quorate_control::swami::{self, Message, State};
use quorate_model::{Context, DecodeError, Event, Process, Reader, Wire};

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

impl From<swami::Timer> for SwamiTimer {
    fn from(timer: swami::Timer) -> Self {
        Self::System(timer)
    }
}

impl From<NodeTimer> for SwamiTimer {
    fn from(timer: NodeTimer) -> Self {
        Self::Node(timer)
    }
}

impl From<Turn> for SwamiTimer {
    fn from(timer: Turn) -> Self {
        Self::StubSystemLog(timer)
    }
}

impl From<()> for SwamiRecord {
    fn from((): ()) -> Self {
        panic!("the log in one writes nothing down")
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

impl Wire for SwamiRecord {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::System(record) => {
                out.push(1);
                record.encode(out);
            }
            Self::Node(record) => {
                out.push(2);
                record.encode(out);
            }
        }
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        Ok(match input.byte()? {
            1 => Self::System(Wire::decode(input)?),
            2 => Self::Node(Wire::decode(input)?),
            other => return Err(DecodeError::Unknown { what: "record", value: other.into() }),
        })
    }
}

impl Process for SwamiRole {
    type Message = Message;
    type Timer = SwamiTimer;
    type Record = SwamiRecord;

    fn on(&mut self, event: Event<Self>, cx: &mut Context<'_, Self>) {
        match (self, event) {
            (Self::System(role), Event::Alarm(SwamiTimer::System(timer))) => {
                cx.part(|cx| role.on(Event::Alarm(timer), cx))
            }
            (Self::Node(node), Event::Alarm(SwamiTimer::Node(timer))) => cx.part(|cx| node.on(Event::Alarm(timer), cx)),
            (Self::StubSystemLog(stub), Event::Alarm(SwamiTimer::StubSystemLog(timer))) => {
                cx.part(|cx| stub.on(Event::Alarm(timer), cx))
            }
            (_, Event::Alarm(_)) => {} // a timer of another role
            (Self::System(role), event) => cx.part(|cx| role.on(convert_event(event), cx)),
            (Self::Node(node), event) => cx.part(|cx| node.on(convert_event(event), cx)),
            (Self::StubSystemLog(stub), event) => cx.part(|cx| stub.on(convert_event(event), cx)),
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
        match self {
            Self::Node(node) => Some(node),
            Self::System(_) | Self::StubSystemLog(_) => None,
        }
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

/// Converts an event other than an alarm for any role.
fn convert_event<Q: Process<Message = Message>>(event: Event<SwamiRole>) -> Event<Q> {
    match event {
        Event::Message { from, message } => Event::Message { from, message },
        Event::Start | Event::Alarm(_) => Event::Start,
    }
}
