//! The events of one keyspace that its own loop sees: alarms, and the leader of a log that is ordered by consensus.

use quorate_events::{Kind, Notice};
use quorate_kv::{Alarm, AlarmKind};
use quorate_model::NodeId;
use quorate_runtime::host::AdapterContext;

use super::{CatchUp, Member, Replica, Role};

/// What the loop has seen last. It knows no alarms and no leader at first, so that a keyspace that starts or wakes up reports no change.
#[derive(Default)]
pub(super) struct Noticed {
    alarms: Option<Vec<Alarm>>,
    /// The index of the log at which `alarms` was read.
    alarms_at: u64,
    leader: Option<NodeId>,
}

impl Noticed {
    /// Records that this node has taken the lead from another one. The `_system` log decides on the heads of chains.
    pub fn notice_leader(&mut self, replica: &Replica, cx: &AdapterContext<'_, Role>) {
        let (Member::Consensus(_), Some(leader)) = (replica.member(cx), replica.head(cx)) else { return };
        if let Some(earlier) = self.leader.replace(leader)
            && earlier != leader
            && leader == replica.options.me
        {
            let reason = format!("node {} fell silent or gave up the lead, and a majority agreed", earlier.0);
            replica.notice(Kind::LeaderChanged, &format!("leads {}", replica.options.name)).because(reason).record();
        }
    }

    /// On the head, records the alarms that were raised or lowered.
    pub fn notice_alarms(&mut self, replica: &Replica, catch_up: &CatchUp, cx: &AdapterContext<'_, Role>) {
        if !catch_up.is_done() {
            return; // the log may be replaying alarms of long ago
        }
        let member = replica.member(cx);
        let applied = member.standing().applied;
        if std::mem::replace(&mut self.alarms_at, applied) == applied {
            return;
        }
        let store = member.machine();
        let view = store.view();
        let quota_bytes = replica.decisions().quota_bytes(replica.options.keyspace).unwrap_or(store.quota_bytes());
        let alarms = view.alarms();
        let Some(before) = self.alarms.replace(alarms.clone()).filter(|_| replica.is_head(cx)) else { return };
        let name = &replica.options.name;
        for alarm in alarms.iter().filter(|alarm| !before.contains(alarm)) {
            let reason = match alarm.kind {
                AlarmKind::NoSpace if quota_bytes == 0 => "a client raised it".to_owned(),
                AlarmKind::NoSpace => format!("it holds {} bytes, and its quota is {quota_bytes}", view.bytes_in_use()),
                AlarmKind::Corrupt => "its members hold different data, or a client raised it".to_owned(),
            };
            let message = format!("keyspace {name} has the alarm {}, and refuses writes", alarm_name(alarm));
            Notice::new(Kind::AlarmRaised, message).keyspace(name).because(reason).record();
        }
        for alarm in before.iter().filter(|alarm| !alarms.contains(alarm)) {
            let message = format!("the alarm {} of keyspace {name} is over", alarm_name(alarm));
            Notice::new(Kind::AlarmLowered, message).keyspace(name).record();
        }
    }
}

fn alarm_name(alarm: &Alarm) -> &'static str {
    match alarm.kind {
        AlarmKind::NoSpace => "NOSPACE",
        AlarmKind::Corrupt => "CORRUPT",
    }
}
