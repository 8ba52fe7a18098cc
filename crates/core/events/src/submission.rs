//! What a daemon that is a client of the cluster sends to a node, and what the node accepts of it.
//!
//! The node records each event under its own number, so cursors name only nodes, however many daemons there are. It marks the event with
//! the daemon's [`Source`], and takes only the kinds of that daemon, so no daemon can speak for a node.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::event::time_text;
use crate::{Event, Severity};

/// The most events of one submission.
pub const SUBMISSION_LEN_MAX: usize = 100;
/// The longest name of a daemon, and the longest kind.
const NAME_BYTES_MAX: usize = 128;

/// The programs that submit events.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Daemon {
    /// `quorate proxy`.
    Proxy,
    /// A machine of JLB.
    Jlb,
}

impl Daemon {
    pub(crate) const ALL: [Self; 2] = [Self::Proxy, Self::Jlb];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Proxy => "proxy",
            Self::Jlb => "jlb",
        }
    }

    /// The groups of its kinds. Nodes record none of these. A daemon of a later release may have more kinds in them.
    fn groups(self) -> &'static [&'static str] {
        match self {
            Self::Proxy => &["target", "service", "proxy"],
            Self::Jlb => &["jlb"],
        }
    }
}

/// One daemon. It is written as `proxy/NAME`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Source {
    /// Which program it is.
    pub daemon: Daemon,
    /// Tells it from the others of that program. Printable ASCII, at most 128 bytes.
    pub name: String,
}

impl fmt::Display for Source {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.daemon.name(), self.name)
    }
}

/// The body of `POST /v1/events`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Submission {
    /// The daemon that sends it.
    pub source: Source,
    /// Its events, oldest first.
    pub events: Vec<Submitted>,
}

/// One event of a [`Submission`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Submitted {
    /// Differs for each event of the source, and stays the same when the event is sent again.
    pub serial: u64,
    /// How long ago it happened. So the daemon's wall clock does not matter.
    #[serde(default)]
    pub age_ms: u64,
    /// See [`Event::severity`].
    pub severity: Severity,
    /// Of a proxy in the groups `target`, `service` or `proxy`; of JLB in the group `jlb`.
    pub kind: String,
    /// See [`Event::service`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// See [`Event::message`].
    pub message: String,
    /// See [`Event::reason`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// Why a node has recorded nothing of a submission.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Unrecorded {
    /// The text says what is wrong with it.
    Invalid(String),
    /// Too many events have arrived lately. The daemon may send it again later.
    TooMany,
}

impl Submission {
    pub(crate) fn check(&self) -> Result<(), String> {
        let Source { daemon, name } = &self.source;
        if !is_name(name) {
            return Err(format!("the name of a source has 1 to {NAME_BYTES_MAX} printable characters of ASCII"));
        }
        if self.events.len() > SUBMISSION_LEN_MAX {
            return Err(format!("one request has at most {SUBMISSION_LEN_MAX} events: send them in parts"));
        }
        let groups = daemon.groups();
        let is_own =
            |kind: &str| is_name(kind) && kind.split_once('.').is_some_and(|(group, _)| groups.contains(&group));
        if !self.events.iter().all(|event| is_own(&event.kind)) {
            return Err(format!("each kind of a `{}` begins with `{}.`", daemon.name(), groups.join(".` or `")));
        }
        Ok(())
    }
}

impl Submitted {
    pub(crate) fn into_event(self, source: &str, by: u32, number: u64, wall_ms: u64) -> Event {
        let Self { serial, age_ms, severity, kind, service, message, reason } = self;
        Event {
            time: time_text(wall_ms.saturating_sub(age_ms)),
            by,
            number,
            severity,
            kind,
            node: None,
            keyspace: None,
            source: Some(source.to_owned()),
            serial: Some(serial),
            service: service.as_deref().map(one_line),
            message: one_line(&message),
            reason: reason.as_deref().map(one_line),
        }
    }
}

fn is_name(text: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic())
}

/// With a line break or an escape sequence, a text could pass for another event on a terminal.
fn one_line(text: &str) -> String {
    text.replace(char::is_control, " ")
}
