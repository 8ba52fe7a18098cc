//! Commands that the head's adapter proposes itself: the alarm for a store that exceeds its quota, and the feature level of the cluster.
//! The adapter also tells its member that level, and where the swamis are.

use quorate_control::cluster::SYSTEM_KEYSPACE;
use quorate_kv::{Alarm, AlarmKind, Command};
use quorate_model::{NodeId, Pid};
use quorate_protocols::chain::LocalMessage;
use quorate_runtime::host::{AdapterContext, Busy};

use super::{Chore, Replica, Requests, Role};

/// What the members of this loop were last told about the cluster.
#[derive(Default)]
pub(super) struct Upkeep {
    /// The nodes whose swamis the member of the chain requests its lease from.
    swamis: Vec<NodeId>,
    told_level: u32,
}

impl Upkeep {
    pub fn swamis(&self) -> &[NodeId] {
        &self.swamis
    }

    /// Tells the members of this loop the feature level of the cluster. On the head, raises the level of the store to it.
    pub fn raise_feature_level(
        &mut self,
        replica: &Replica,
        requests: &mut Requests,
        cx: &mut AdapterContext<'_, Role>,
    ) {
        let decided = match (&replica.system, &replica.secondary) {
            (Some(system), _) => system.level(cx),
            (None, Some(secondary)) => secondary.reporter.directory().state.level,
            (None, None) => 0,
        };
        if decided > self.told_level && tell_level(replica, decided, cx).is_ok() {
            self.told_level = decided; // else the next batch tries again
        }
        let is_behind = replica.member(cx).machine().view().level() < decided;
        if is_behind && !requests.is_in_flight(Chore::Level) && replica.is_head(cx) {
            requests.order(replica, Chore::Level, Command::Level(decided), cx);
        }
    }

    /// Tells the member of a chain where to request its lease.
    pub fn tell_swamis(&mut self, replica: &Replica, cx: &mut AdapterContext<'_, Role>) {
        let swamis = match (&replica.system, &replica.secondary) {
            (Some(system), _) => system.members(cx),
            (None, Some(secondary)) if !secondary.is_alone => Some(secondary.reporter.directory().system.clone()),
            _ => None,
        };
        let Some(swamis) = swamis.filter(|swamis| *swamis != self.swamis) else { return };
        let pids = swamis.iter().map(|node| Pid::swami(node.0, SYSTEM_KEYSPACE)).collect();
        if replica.send_to_member(LocalMessage::Swamis(pids), cx).is_ok() {
            self.swamis = swamis; // else the next tick tries again
        }
    }
}

/// On the head, raises the alarm when the store exceeds its quota. As in etcd, an operator lowers the alarm of the default keyspace.
/// There is no such request for other keyspaces, so the adapter lowers their alarm when there is space again.
pub(super) fn update_quota_alarm(replica: &Replica, requests: &mut Requests, cx: &mut AdapterContext<'_, Role>) {
    if !replica.is_head(cx) || requests.is_in_flight(Chore::Alarm) {
        return;
    }
    let store = replica.member(cx).machine();
    let quota_bytes = replica.decisions().quota_bytes(replica.options.keyspace).unwrap_or(store.quota_bytes());
    let raised = || store.view().alarms().into_iter().find(|alarm| alarm.kind == AlarmKind::NoSpace);
    let command = if store.view().is_over_quota(quota_bytes) && raised().is_none() {
        Command::AlarmRaise(Alarm { member: replica.options.me.0.into(), kind: AlarmKind::NoSpace })
    } else if replica.secondary.is_some()
        && store.view().is_well_below_quota(quota_bytes)
        && let Some(alarm) = raised()
    {
        Command::AlarmLower(alarm)
    } else {
        return;
    };
    requests.order(replica, Chore::Alarm, command, cx);
}

fn tell_level(replica: &Replica, level: u32, cx: &mut AdapterContext<'_, Role>) -> Result<(), Busy> {
    replica.send_to_system(LocalMessage::Level(level), cx)?;
    replica.send_to_member(LocalMessage::Level(level), cx)
}
