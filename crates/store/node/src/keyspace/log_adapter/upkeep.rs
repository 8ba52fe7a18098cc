//! Commands that the head's adapter proposes itself: the alarm for a store that exceeds its quota, and the feature level of the cluster.
//! The adapter also tells its member that level, and where the swamis are.

use quorate_control::cluster::SYSTEM_KEYSPACE;
use quorate_kv::{Alarm, AlarmKind, Command};
use quorate_model::Pid;
use quorate_protocols::chain::LocalMessage;
use quorate_runtime::host::{AdapterContext, Busy};

use super::{Chore, LogAdapter, Role};

impl LogAdapter {
    /// On the head, raises the alarm when the store exceeds its quota. As in etcd, an operator lowers the alarm of the default keyspace.
    /// There is no such request for other keyspaces, so the adapter lowers their alarm when there is space again.
    pub(super) fn update_quota_alarm(&mut self, cx: &mut AdapterContext<'_, Role>) {
        if !self.is_head(cx) || self.chores.contains(&Chore::Alarm) {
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
        self.order(Chore::Alarm, command, cx);
    }

    /// Tells the members of this loop the feature level of the cluster. On the head, raises the level of the store to it.
    pub(super) fn raise_feature_level(&mut self, cx: &mut AdapterContext<'_, Role>) {
        let decided = match (&self.system, &self.secondary) {
            (Some(system), _) => system.level(cx),
            (None, Some(secondary)) => secondary.reporter.directory().state.level,
            (None, None) => 0,
        };
        if decided > self.told_level && self.tell_level(decided, cx).is_ok() {
            self.told_level = decided; // else the next batch tries again
        }
        let is_behind = self.member(cx).machine().view().level() < decided;
        if is_behind && !self.chores.contains(&Chore::Level) && self.is_head(cx) {
            self.order(Chore::Level, Command::Level(decided), cx);
        }
    }

    /// Tells the member of a chain where to request its lease.
    pub(super) fn tell_swamis(&mut self, cx: &mut AdapterContext<'_, Role>) {
        let swamis = match (&self.system, &self.secondary) {
            (Some(system), _) => system.members(cx),
            (None, Some(secondary)) if !secondary.is_alone => Some(secondary.reporter.directory().system.clone()),
            _ => None,
        };
        let Some(swamis) = swamis.filter(|swamis| *swamis != self.swamis) else { return };
        let pids = swamis.iter().map(|node| Pid::swami(node.0, SYSTEM_KEYSPACE)).collect();
        if self.send_to_member(LocalMessage::Swamis(pids), cx).is_ok() {
            self.swamis = swamis; // else the next tick tries again
        }
    }

    fn tell_level(&self, level: u32, cx: &mut AdapterContext<'_, Role>) -> Result<(), Busy> {
        self.send_to_system(LocalMessage::Level(level), cx)?;
        self.send_to_member(LocalMessage::Level(level), cx)
    }
}
