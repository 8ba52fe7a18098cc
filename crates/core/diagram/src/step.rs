//! A step: one thing that happened on one line.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// One step. While steps are collected, `L` is whatever names a line for the collector. In a diagram it is an index into its lines.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Step")]
pub struct Step<L = usize> {
    /// Its place in the whole history, from 1. A step has a higher number than each step that can have caused it.
    pub number: usize,
    /// Where it happened.
    pub line: L,
    /// What happened.
    pub kind: Kind,
    /// The message, the alarm, or a few words.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub label: String,
    /// The other end of a message.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer: Option<L>,
    /// For a message that arrives or is lost, the number of the step that sent it, if that was recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sent: Option<usize>,
    /// The time since the history began. A counterexample has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_us: Option<u64>,
    /// More than the label has room for.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub detail: String,
    /// Whether it recurs while nobody asks for anything.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_heartbeat: bool,
    /// Its vector clock, only in an excerpt: for each line, the number of the newest step that is this one or happened before it. Steps
    /// before the excerpt count as 0.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub clock: Vec<usize>,
    /// The collector's id of the message, until the diagram has paired its ends.
    #[serde(skip)]
    pub(crate) message: Option<u64>,
}

/// The kinds of steps.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "StepKind")]
pub enum Kind {
    /// The process began, or began again.
    Start,
    /// A message left.
    Send,
    /// A message arrived.
    Receive,
    /// A message did not arrive. The step is on the line that it was meant for.
    Lose,
    /// An alarm rang.
    Alarm,
    /// Records became durable.
    Sync,
    /// The process died.
    Crash,
    /// A remark.
    Note,
}

impl<L> Step<L> {
    /// A step that is no end of a message.
    pub fn new(line: L, kind: Kind, label: impl Into<String>) -> Self {
        Self {
            number: 0,
            line,
            kind,
            label: label.into(),
            peer: None,
            sent: None,
            time_us: None,
            detail: String::new(),
            is_heartbeat: false,
            clock: Vec::new(),
            message: None,
        }
    }

    /// The message `id` leaves. No other message of the history has this id.
    pub fn send(from: L, to: L, id: u64, label: impl Into<String>) -> Self {
        Self { peer: Some(to), message: Some(id), ..Self::new(from, Kind::Send, label) }
    }

    /// The message `id` arrives. It may do so more than once.
    pub fn receive(at: L, from: L, id: u64, label: impl Into<String>) -> Self {
        Self { peer: Some(from), message: Some(id), ..Self::new(at, Kind::Receive, label) }
    }

    /// The message `id` does not arrive `at` its receiver. The diagram takes the sender and the label from the step that sent it.
    pub fn lose(at: L, id: u64) -> Self {
        Self { message: Some(id), ..Self::new(at, Kind::Lose, "") }
    }

    /// The same step, so long after the history began.
    #[must_use]
    pub fn at_us(self, time_us: u64) -> Self {
        Self { time_us: Some(time_us), ..self }
    }

    /// The same step, as a heartbeat or not.
    #[must_use]
    pub fn heartbeat(self, is_heartbeat: bool) -> Self {
        Self { is_heartbeat, ..self }
    }

    /// The same step, with more than its label has room for.
    #[must_use]
    pub fn detail(self, detail: impl Into<String>) -> Self {
        Self { detail: detail.into(), ..self }
    }

    /// The same step, with other names for its lines.
    pub(crate) fn renamed<M>(self, name: impl Fn(&L) -> M) -> Step<M> {
        let Self { number, line, kind, label, peer, sent, time_us, detail, is_heartbeat, clock, message } = self;
        let (line, peer) = (name(&line), peer.as_ref().map(&name));
        Step { number, line, kind, label, peer, sent, time_us, detail, is_heartbeat, clock, message }
    }

    /// What a note says besides its label: the message of an event.
    pub(crate) fn remark(&self) -> Option<&str> {
        (self.kind == Kind::Note && !self.detail.is_empty()).then_some(self.detail.as_str())
    }

    /// The step that this one learns of: a lost message tells nothing.
    pub(crate) fn told_by(&self) -> Option<usize> {
        self.sent.filter(|_| self.kind == Kind::Receive)
    }
}
