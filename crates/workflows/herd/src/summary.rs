//! What lists show of an execution, and the writes that keep it and its indexes current. They are part of the step's one transaction.
//!
//! | version of the record | its summary | indexes |
//! |-----------------------|-------------|---------|
//! | first, second | in [`List::unindexed`] | none |
//! | third | in [`List::indexed`] | [`List::with_status`], [`List::with_name`] |
//!
//! 1. At each revision, an execution is in exactly one of these rows. The step that raises its version moves it.
//! 2. A node of an earlier release refuses a record of the third version, so it can neither change nor remove what is indexed.
//! 3. A search reads the unindexed summaries in the same transaction as an index. So it misses nothing, however late an earlier release
//!    has written, and it is fast as soon as `backfill` has left none.
//!
//! The keys of indexes have no value. A start writes two of them, an end replaces one, and the steps between write none.
//!
//! Rejected: one list of summaries, and a mark that says when its indexes are complete. A write of an earlier release that is still on its
//! way would make the mark untrue.

use bytes::Bytes;
use quorate_kv::Op;
use quorate_states_language::execution::{Labels, Status, Version};
use quorate_states_language::time::Millis;
use serde::{Deserialize, Serialize};

use crate::Record;
use crate::layout::{List, Place};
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
    /// The name of the error that ended it. From the fourth version on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Its labels.
    #[serde(default, skip_serializing_if = "Labels::is_empty")]
    pub labels: Labels,
}

impl Record {
    /// What a step from `before` to `now` writes for lists.
    pub(crate) fn summary_writes(&self, before: Option<&Indexed>, now: &Indexed) -> Vec<Op> {
        let is_same = before.is_some_and(|before| before.version == now.version && before.summary == now.summary);
        if is_same {
            return Vec::new();
        }
        let old = before.map(|before| self.list_keys(before)).unwrap_or_default();
        let new = self.list_keys(now);
        let Some((summary, indexes)) = new.split_first() else { return Vec::new() };
        let mut writes = vec![put(summary.clone(), encode(&now.summary))];
        writes.extend(indexes.iter().filter(|key| !old.contains(key)).map(|key| put(key.clone(), "")));
        writes.extend(old.into_iter().filter(|key| !new.contains(key)).map(delete));
        writes
    }

    /// The writes that take this execution out of all lists.
    pub(crate) fn summary_deletes(&self, indexed: &Indexed) -> Vec<Op> {
        self.list_keys(indexed).into_iter().map(delete).collect()
    }

    /// The key of its summary, and then those of the indexes.
    fn list_keys(&self, indexed: &Indexed) -> Vec<Bytes> {
        let Some(group) = self.group else { return Vec::new() };
        let summary = &indexed.summary;
        let place = Place::new(summary.started, self.id);
        if indexed.version < Version::THIRD {
            return vec![List::unindexed(group).key(place)];
        }
        vec![
            List::indexed(group).key(place),
            List::with_status(group, summary.status, summary.redrive_count).key(place),
            List::with_name(group, &summary.name).key(place),
        ]
    }
}
