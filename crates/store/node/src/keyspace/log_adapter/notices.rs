//! The events of one keyspace that its own loop sees: a full disk, alarms, and the leader of a log that is ordered by consensus.

use std::time::Duration;

use quorate_events::{Kind, Notice};
use quorate_kv::{Alarm, AlarmKind};
use quorate_model::{Instant, NodeId};
use quorate_runtime::host::AdapterContext;
use quorate_timing::duration::approximate;

use super::{LogAdapter, Member, Role};

/// A full disk is reported again at this interval for [`REMINDING_OFTEN_FOR`], and then whenever its time has doubled.
const REMINDER_INTERVAL: Duration = Duration::from_secs(10);
const REMINDING_OFTEN_FOR: Duration = Duration::from_secs(30);
const REMINDER_INTERVAL_MAX: Duration = Duration::from_hours(1);

/// What the loop has seen last. It knows no alarms and no leader at first, so that a keyspace that starts or wakes up reports no change.
#[derive(Default)]
pub(super) struct Noticed {
    alarms: Option<Vec<Alarm>>,
    /// The index of the log at which `alarms` was read.
    alarms_at: u64,
    leader: Option<NodeId>,
    full_disk: Option<FullDisk>,
}

struct FullDisk {
    since: Instant,
    reason: &'static str,
    remind_at: Instant,
}

impl LogAdapter {
    /// A notice about this node's part in the keyspace. `what` follows the node's name.
    pub(super) fn notice(&self, kind: Kind, what: &str) -> Notice {
        let me = self.options.me.0;
        Notice::new(kind, format!("node {me} {what}")).node(me).keyspace(&self.options.name)
    }

    pub(super) fn notice_full_disk(&mut self, reason: &'static str, now: Instant) {
        self.noticed.full_disk = Some(FullDisk { since: now, reason, remind_at: now + REMINDER_INTERVAL });
        let what = format!("takes no new work for {} until it has room", self.options.name);
        self.notice(Kind::DiskFull, &what).because(reason).record();
    }

    /// The first client may run into a full disk long after it filled, and its operator looks at the events of that time.
    pub(super) fn remind_of_full_disk(&mut self, now: Instant) {
        let Some(full) = self.noticed.full_disk.as_mut().filter(|full| now >= full.remind_at) else { return };
        let (lasted, reason) = (now - full.since, full.reason);
        let pause = if lasted < REMINDING_OFTEN_FOR { REMINDER_INTERVAL } else { lasted.min(REMINDER_INTERVAL_MAX) };
        full.remind_at = now + pause;
        let what = format!("still has no room for {}, after {}", self.options.name, approximate(lasted));
        self.notice(Kind::DiskFull, &what).because(reason).record();
    }

    pub(super) fn notice_room(&mut self) {
        if self.noticed.full_disk.take().is_some() {
            self.notice(Kind::DiskFreed, &format!("has room for {} again", self.options.name)).record();
        } else {
            tracing::info!("there is room again");
        }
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
