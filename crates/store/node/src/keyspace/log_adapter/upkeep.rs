//! Commands that the head's adapter proposes itself: the alarm for a store that exceeds its quota, and the feature level of the cluster.

use quorate_control::cluster::SYSTEM_KEYSPACE;
use quorate_control::swami;
use quorate_kv::{Alarm, AlarmKind, Command};
use quorate_model::Pid;
use quorate_protocols::chain::{LocalMessage, Request};
use quorate_runtime::host::{AdapterContext, Busy};

use super::super::Role;
use super::{LogAdapter, PendingRequest};

impl LogAdapter {
    /// On the head, raises the alarm when the store exceeds its quota. As in etcd, an operator lowers the alarm of the default keyspace.
    /// There is no such request for other keyspaces, so the adapter lowers their alarm when there is space again.
    pub(super) fn update_quota_alarm(&mut self, cx: &mut AdapterContext<'_, Role>) {
        if !self.is_head(cx) || self.is_alarm_pending {
            return;
        }
        let store = self.member(cx).machine();
        let quota_bytes = self.decisions().quota_bytes(self.options.keyspace).unwrap_or(store.quota_bytes());
        let raised = || store.view().alarms().into_iter().find(|alarm| alarm.kind == AlarmKind::NoSpace);
        let command = if store.view().is_over_quota(quota_bytes) && raised().is_none() {
            Command::AlarmRaise(Alarm { member: self.options.me.0.into(), kind: AlarmKind::NoSpace })
        } else if self.secondary.is_some()
            && store.view().is_well_below_quota(quota_bytes)
            && let Some(alarm) = raised()
        {
            Command::AlarmLower(alarm)
        } else {
            return;
        };
        self.is_alarm_pending = true;
        self.request(PendingRequest::Alarm, Request::Command(command), cx);
    }

    /// Tells the members of this loop the feature level of the cluster. On the head, raises the level of the store to it.
    pub(super) fn raise_feature_level(&mut self, cx: &mut AdapterContext<'_, Role>) {
        let decided = match (&self.system, &self.secondary) {
            (Some(system), _) => system.level(cx),
            (None, Some(secondary)) => secondary.moving.level(),
            (None, None) => 0,
        };
        if decided > self.told_level && self.tell_level(decided, cx).is_ok() {
            self.told_level = decided; // else the next batch tries again
        }
        if !self.is_level_pending && self.member(cx).machine().view().level() < decided && self.is_head(cx) {
            self.is_level_pending = true;
            self.request(PendingRequest::Level, Request::Command(Command::Level(decided)), cx);
        }
    }

    fn tell_level(&self, level: u32, cx: &mut AdapterContext<'_, Role>) -> Result<(), Busy> {
        if self.system.is_some() {
            let member = Pid::consensus(self.options.me.0, SYSTEM_KEYSPACE);
            cx.push(self.outside(), member, swami::Message::from(LocalMessage::Level(level)))?;
        }
        self.send_to_member(LocalMessage::Level(level), cx)
    }
}
