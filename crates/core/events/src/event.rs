//! An event, and the notice from which a journal makes one.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use time::macros::format_description;

use crate::{Journal, Kind, Severity};

/// The longest text of an event. A longer one is cut.
pub const TEXT_BYTES_MAX: usize = 400;

/// An event, as nodes keep it and as `/v1/events` shows it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Event {
    /// When it happened, by that node's wall clock, as `2026-12-27T06:00:00.123Z`.
    pub time: String,
    /// The node that recorded it.
    pub by: u32,
    /// Rises with each event of that node.
    pub number: u64,
    /// How much attention it needs.
    pub severity: Severity,
    /// The name of a [`Kind`]. It is text, since a node also passes on the kinds of a later release.
    pub kind: String,
    /// The node that it is about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<u32>,
    /// The name of the keyspace that it is about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keyspace: Option<String>,
    /// The daemon that has sent it to that node, as `proxy/NAME` or `jlb/NAME`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// Tells it from the other events of that daemon.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub serial: Option<u64>,
    /// The name of the service that it is about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// What happened.
    pub message: String,
    /// Why, with the evidence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

impl Event {
    /// What happened and why, in one sentence.
    #[must_use]
    pub fn sentence(&self) -> String {
        sentence(&self.message, self.reason.as_deref())
    }

    /// What identifies the event of a daemon. Two nodes may both have recorded it, if the answer of the first one was lost.
    pub(crate) fn origin(&self) -> Option<(&str, u64)> {
        self.source.as_deref().zip(self.serial)
    }

    /// The same event with texts of at most [`TEXT_BYTES_MAX`].
    pub(crate) fn clipped(mut self) -> Self {
        let optional =
            [&mut self.keyspace, &mut self.source, &mut self.service, &mut self.reason].into_iter().flatten();
        for text in [&mut self.time, &mut self.kind, &mut self.message].into_iter().chain(optional) {
            clip(text, TEXT_BYTES_MAX);
        }
        self
    }
}

/// What a part of the node has to say. Operators without any right on keys read it, so it names things, and holds no keys or values.
#[derive(Clone, PartialEq, Eq, Debug)]
#[must_use = "a notice does nothing until it is recorded"]
pub struct Notice {
    pub(crate) kind: Kind,
    node: Option<u32>,
    keyspace: Option<String>,
    pub(crate) service: Option<String>,
    pub(crate) message: String,
    pub(crate) reason: Option<String>,
}

impl Notice {
    /// `message` says what happened. People read it at any node, so it names nodes by their numbers.
    pub fn new(kind: Kind, message: impl Into<String>) -> Self {
        Self { kind, node: None, keyspace: None, service: None, message: message.into(), reason: None }
    }

    /// Says which node it is about.
    pub fn node(self, node: u32) -> Self {
        Self { node: Some(node), ..self }
    }

    /// Says which keyspace it is about.
    pub fn keyspace(self, name: &str) -> Self {
        Self { keyspace: Some(name.to_owned()), ..self }
    }

    /// Says which service it is about.
    pub fn service(self, name: &str) -> Self {
        Self { service: Some(name.to_owned()), ..self }
    }

    /// Says why it happened.
    pub fn because(self, reason: impl Into<String>) -> Self {
        Self { reason: Some(reason.into()), ..self }
    }

    /// What happened and why, in one sentence.
    #[must_use]
    pub fn sentence(&self) -> String {
        sentence(&self.message, self.reason.as_deref())
    }

    /// Adds it to the journal of this process, and logs it.
    pub fn record(self) {
        let (event, sentence) = (self.kind.name(), self.sentence());
        let keyspace = self.keyspace.clone().map(tracing::field::display);
        let severity = self.kind.severity();
        self.record_quietly(); // first, since the log may have to wait for its reader
        match severity {
            Severity::Info => tracing::info!(%event, keyspace, "{sentence}"),
            Severity::Warning => tracing::warn!(%event, keyspace, "{sentence}"),
            Severity::Error => tracing::error!(%event, keyspace, "{sentence}"),
        }
    }

    /// Only adds it to the journal, for a caller whose own line in the log says more than an event may.
    pub fn record_quietly(self) {
        if let Some(journal) = Journal::of_process() {
            journal.record(self);
        }
    }

    pub(crate) fn into_event(self, by: u32, number: u64, wall_ms: u64) -> Event {
        let Self { kind, node, keyspace, service, message, reason } = self;
        let (time, severity, kind) = (time_text(wall_ms), kind.severity(), kind.name().to_owned());
        Event { time, by, number, severity, kind, node, keyspace, source: None, serial: None, service, message, reason }
    }
}

pub(crate) fn clip(text: &mut String, bytes_max: usize) {
    if text.len() > bytes_max {
        *text = format!("{}...", &text[..text.floor_char_boundary(bytes_max - 3)]);
    }
}

fn sentence(message: &str, reason: Option<&str>) -> String {
    reason.map_or_else(|| message.to_owned(), |reason| format!("{message}: {reason}"))
}

/// A time as events show it. All these texts have one length, so they sort as their times do. A time after the year 9999 is empty.
#[must_use]
pub fn time_text(wall_ms: u64) -> String {
    let format = format_description!("[year]-[month]-[day]T[hour]:[minute]:[second].[subsecond digits:3]Z");
    let time = OffsetDateTime::from_unix_timestamp_nanos(i128::from(wall_ms) * 1_000_000).ok();
    time.and_then(|time| time.format(format).ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_text_is_cut_between_characters() {
        let event = Notice::new(Kind::BackupFailed, "short").because("é".repeat(1_000)).into_event(1, 1, 5).clipped();
        assert_eq!(event.sentence(), format!("short: {}...", "é".repeat(198)));
        assert_eq!(event.time, "1970-01-01T00:00:00.005Z");
    }
}
