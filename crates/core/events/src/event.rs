//! An event, and the notice from which a journal makes one.

use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use time::macros::format_description;

use crate::{Journal, Kind, Severity};

/// The longest text of an event. A longer one is cut.
pub const TEXT_BYTES_MAX: usize = 400;

/// An event, as nodes keep it and as `/v1/events` shows it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Event {
    /// When it was recorded, by that node's wall clock, as `2026-12-27T06:00:00.123Z`.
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

    /// The same event with texts of at most [`TEXT_BYTES_MAX`].
    pub(crate) fn clipped(mut self) -> Self {
        let optional = self.keyspace.iter_mut().chain(&mut self.reason);
        for text in [&mut self.time, &mut self.kind, &mut self.message].into_iter().chain(optional) {
            if text.len() > TEXT_BYTES_MAX {
                *text = format!("{}...", &text[..text.floor_char_boundary(TEXT_BYTES_MAX - 3)]);
            }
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
    message: String,
    reason: Option<String>,
}

impl Notice {
    /// `message` says what happened. People read it at any node, so it names nodes by their numbers.
    pub fn new(kind: Kind, message: impl Into<String>) -> Self {
        Self { kind, node: None, keyspace: None, message: message.into(), reason: None }
    }

    /// Says which node it is about.
    pub fn node(self, node: u32) -> Self {
        Self { node: Some(node), ..self }
    }

    /// Says which keyspace it is about.
    pub fn keyspace(self, name: &str) -> Self {
        Self { keyspace: Some(name.to_owned()), ..self }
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
        let Self { kind, node, keyspace, message, reason } = self;
        let (time, severity) = (time_text(wall_ms), kind.severity());
        Event { time, by, number, severity, kind: kind.name().to_owned(), node, keyspace, message, reason }
    }
}

fn sentence(message: &str, reason: Option<&str>) -> String {
    reason.map_or_else(|| message.to_owned(), |reason| format!("{message}: {reason}"))
}

/// All these texts have one length, so they sort as their times do. A time after the year 9999 is empty.
pub(crate) fn time_text(wall_ms: u64) -> String {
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
