//! The events of one keyspace that its own loop sees: alarms, and the leader of a log that is ordered by consensus.

use quorate_events::{Kind, Notice};
use quorate_kv::{Alarm, AlarmKind};
use quorate_model::NodeId;
use quorate_runtime::host::AdapterContext;

use super::{LogAdapter, Member, Role};

/// What the loop has seen last. It knows no alarms and no leader at first, so that a keyspace that starts or wakes up reports no change.
#[derive(Default)]
pub(super) struct Noticed {
    alarms: Option<Vec<Alarm>>,
    /// The index of the log at which `alarms` was read.
    alarms_at: u64,
    leader: Option<NodeId>,
}

impl LogAdapter {
    /// A notice about this node's part in the keyspace. `what` follows the node's name.
    pub(super) fn notice(&self, kind: Kind, what: &str) -> Notice {
        let me = self.options.me.0;
        Notice::new(kind, format!("node {me} {what}")).node(me).keyspace(&self.options.name)
    }

    /// Records that this node has taken the lead from another one. The `_system` log decides on the heads of chains.
    pub(super) fn notice_leader(&mut self, cx: &AdapterContext<'_, Role>) {
        let (Member::Consensus(_), Some(leader)) = (self.member(cx), self.head(cx)) else { return };
        if let Some(earlier) = self.noticed.leader.replace(leader)
            && earlier != leader
            && leader == self.options.me
        {
            let reason = format!("node {} fell silent or gave up the lead, and a majority agreed", earlier.0);
            self.notice(Kind::LeaderChanged, &format!("leads {}", self.options.name)).because(reason).record();
        }
    }

    /// On the head, records the alarms that were raised or lowered.
    pub(super) fn notice_alarms(&mut self, cx: &AdapterContext<'_, Role>) {
        if !self.catch_up.is_done() {
            return; // the log may be replaying alarms of long ago
        }
        let member = self.member(cx);
        let applied = member.standing().applied;
        if std::mem::replace(&mut self.noticed.alarms_at, applied) == applied {
            return;
        }
        let store = member.machine();
        let view = store.view();
        let quota_bytes = self.decisions().quota_bytes(self.options.keyspace).unwrap_or(store.quota_bytes());
        let alarms = view.alarms();
        let Some(before) = self.noticed.alarms.replace(alarms.clone()).filter(|_| self.is_head(cx)) else { return };
        let name = &self.options.name;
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
