//! A step as its node records it. Steps travel between nodes as JSON, from feature level 9 on.

use std::fmt;

use quorate_model::Pid;
use quorate_model::label::Label;
use quorate_model::time::HybridTime;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Something that a node did.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Step {
    /// When, in nanoseconds on the node's chip clock.
    pub at_ns: u64,
    /// Where in the node.
    pub line: Line,
    /// The request of a client, if the step is for that one alone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request: Option<Serial>,
    /// What kind of step it is.
    pub what: What,
    /// Its message, alarm, call or event, for people.
    pub text: Text,
    /// Whether it only keeps a lease or a link alive.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_heartbeat: bool,
}

/// A part of a node whose steps have one order. The processes of a loop share a thread and look at each other's state, so they are one line.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum Line {
    /// All threads that serve requests or call loops. The recorder's lock gives their steps one order.
    Gateway,
    /// The loop that runs the processes of this keyspace.
    Loop(u32),
}

/// A line of some node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct NodeLine {
    /// The node.
    pub node: u32,
    /// The line.
    pub line: Line,
}

/// The kinds of steps.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum What {
    /// A request has arrived from a client.
    Arrive,
    /// The head of its answer is ready.
    Answer,
    /// Its client has left.
    Abandon,
    /// A message was handed over, with its receiver if the sender knows that.
    Send(MessageId, Option<NodeLine>),
    /// A message was taken, with its sender if the receiver knows that.
    Receive(MessageId, Option<NodeLine>),
    /// An alarm rang.
    Alarm,
    /// The records from the first to the last of these numbers were handed to the log.
    Write(u64, u64),
    /// The log has reported that these records are on disk.
    Sync(u64, u64),
    /// The node has recorded the event with this number and kind.
    Event(u64, Box<str>),
}

/// What the sender and the receiver of a message both know of it, and no other message has.
///
/// Each side reads it from the message itself. So a pair is right across reconnects, lanes and losses, and whenever the two nodes began to
/// record. Rejected: counting the messages of a link, where one lost message shifts all later pairs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum MessageId {
    /// A message of a process: its node, its keyspace, and the hybrid timestamp, which the host raises for each message that it sends.
    Stamped(u32, u32, u64, u32),
    /// A request that a gateway passes on to a loop, or to another gateway.
    Call(Serial),
    /// The answer to that call.
    Reply(Serial),
}

/// A node, and a number that this node gives out once.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Serial(pub u32, pub u64);

/// The text of a step.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Text {
    /// A constant with numbers, which cannot hold a key or a value.
    Label(Label),
    /// The name of a call, the message of an event, or a label that came from another node.
    Written(Box<str>),
}

impl What {
    pub(crate) fn send(from: Pid, to: Pid, stamp: HybridTime) -> Self {
        Self::Send(MessageId::stamped(from, stamp), Some(NodeLine::of(to)))
    }

    pub(crate) fn receive(from: Pid, stamp: HybridTime) -> Self {
        Self::Receive(MessageId::stamped(from, stamp), Some(NodeLine::of(from)))
    }
}

impl MessageId {
    fn stamped(from: Pid, stamp: HybridTime) -> Self {
        Self::Stamped(from.node.0, from.shard, stamp.wall_ms, stamp.counter)
    }
}

impl NodeLine {
    fn of(pid: Pid) -> Self {
        Self { node: pid.node.0, line: Line::Loop(pid.shard) }
    }
}

impl From<Label> for Text {
    fn from(label: Label) -> Self {
        Self::Label(label)
    }
}

impl fmt::Display for Text {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Label(label) => fmt::Display::fmt(label, out),
            Self::Written(text) => out.write_str(text),
        }
    }
}

impl Serialize for Text {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Box::deserialize(deserializer).map(Self::Written)
    }
}
