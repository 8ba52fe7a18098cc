//! Follows the settings that the cluster has decided on for this keyspace. Where it has none, the adapter's options count, which are from
//! this node's file.

use std::sync::Arc;

use quorate_control::settings::{Setting, Value};
use quorate_control::swami::State;

use super::LogAdapter;
use crate::config::AutoCompaction;

impl LogAdapter {
    /// The newest decisions of the cluster.
    pub(super) fn decisions(&self) -> Arc<State> {
        match (&self.system, &self.secondary) {
            (Some(system), _) => system.published(),
            (None, Some(secondary)) => secondary.moving.decisions(),
            (None, None) => Arc::default(),
        }
    }

    /// Puts the newest settings into force.
    pub(super) fn follow_settings(&mut self) {
        let (state, own) = (self.decisions(), &self.options);
        let value = |setting| state.setting(own.keyspace, setting);
        let time = |setting| value(setting).and_then(Value::time);
        self.retention.set_term(time(Setting::IdempotencyTtl).unwrap_or(own.operation_ids));
        self.compactor.set_rule(value(Setting::AutoCompaction).map_or(own.auto_compaction, AutoCompaction::of));
        self.comparison.set_interval(time(Setting::Compare).or(own.compare_every).filter(|every| !every.is_zero()));
    }
}
