//! What lists show of an execution, and the writes that keep it current.

use quorate_kv::Op;
use quorate_states_language::execution::Status;
use quorate_states_language::time::Millis;
use serde::{Deserialize, Serialize};

use crate::Record;
use crate::layout;
use crate::record::Indexed;
use crate::store::{delete, encode, put};

/// An execution in a list.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Summary {
    /// Its ARN.
    pub arn: String,
    /// Its name.
    pub name: String,
    /// Its state machine.
    pub machine_arn: String,
    /// The version that it runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version_arn: Option<String>,
    /// The alias through which it was started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alias_arn: Option<String>,
    /// Whether and how it has ended.
    pub status: Status,
    /// When it started.
    pub started: Millis,
    /// When it ended.
    pub stopped: Option<Millis>,
    /// How often it was redriven.
    pub redrive_count: u64,
    /// When it was last redriven.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub redriven: Option<Millis>,
}

impl Record {
    /// What a step from `before` to `now` writes for lists.
    pub(crate) fn summary_writes(&self, before: Option<&Indexed>, now: &Indexed) -> Vec<Op> {
        let is_same = before.is_some_and(|before| before.version == now.version && before.summary == now.summary);
        let Some(group) = self.group.filter(|_| !is_same) else { return Vec::new() };
        vec![put(layout::summary(group, now.summary.started, self.id), encode(&now.summary))]
    }

    /// The writes that take this execution out of all lists.
    pub(crate) fn summary_deletes(&self, indexed: &Indexed) -> Vec<Op> {
        Vec::from_iter(self.group.map(|group| delete(layout::summary(group, indexed.summary.started, self.id))))
    }
}
