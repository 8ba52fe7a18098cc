//! Quota and alarms: when a store accepts no writes, and which commands it accepts even then.
//!
//! | command          | no space          | corrupt |
//! |------------------|-------------------|---------|
//! | put              | refused           | refused |
//! | txn with a put   | refused           | refused |
//! | txn without      | accepted          | refused |
//! | delete           | accepted          | refused |
//! | compact          | accepted          | refused |
//! | lease grant      | refused           | refused |
//! | lease revoke     | accepted          | refused |
//! | alarm, mount     | accepted          | accepted |
//! | forget, level    | accepted          | accepted |
//! | prepare          | as a txn          | refused |
//! | finish           | accepted          | accepted |
//! | reshard          | accepted, unless it adds keys | refused |
//!
//! Only the raised alarms, which are replicated, decide what is refused. The quota itself is a setting outside the store, and decides only when
//! the host raises the alarm. So a changed setting cannot make replicas differ.

use alloc::vec::Vec;

use bytes::Bytes;

use super::command::{Alarm, AlarmKind, Command, Op, Refused};
use super::layout;
use super::share::Reshard;
use super::table::Table;
use super::view::View;

/// Whether `command` adds data. Commands that only free space are accepted even without space.
fn adds_data(command: &Command) -> bool {
    match command {
        Command::Put(_) | Command::LeaseGrant { .. } => true,
        Command::Txn(txn) => txn.any_op(&|op| matches!(op, Op::Put(_))),
        Command::Prepare(branch) => branch.ops.iter().any(|op| matches!(op, Op::Put(_))),
        Command::Reshard { step: Reshard::Take { held, .. }, .. } => !held.is_empty(),
        _ => false,
    }
}

impl<T: Table> View<T> {
    /// Whether the store exceeds `quota_bytes`; 0 is no quota. Then its host orders [`Command::AlarmRaise`], and writes are refused once
    /// that alarm is in the log.
    #[must_use]
    pub fn is_over_quota(&self, quota_bytes: u64) -> bool {
        quota_bytes > 0 && self.bytes_in_use() > quota_bytes
    }

    /// Whether an alarm can be lowered without being raised again at once.
    #[must_use]
    pub fn is_well_below_quota(&self, quota_bytes: u64) -> bool {
        quota_bytes == 0 || self.bytes_in_use() < quota_bytes / 10 * 9
    }

    /// The error for `command`, if a raised alarm forbids it.
    pub(crate) fn forbidden(&self, command: &Command) -> Option<Refused> {
        if self.meta.alarms == 0
            || matches!(
                command,
                Command::AlarmRaise(_)
                    | Command::AlarmLower(_)
                    | Command::Mount { .. }
                    | Command::Unmount { .. }
                    | Command::Forget(_)
                    | Command::Level(_)
                    | Command::LeaseTakeOver
                    | Command::Compare
                    | Command::Finish { .. }
            )
        {
            return None;
        }
        let kinds: Vec<AlarmKind> = self.alarms().into_iter().map(|alarm| alarm.kind).collect();
        if kinds.contains(&AlarmKind::Corrupt) {
            return Some(Refused::Corrupt);
        }
        (kinds.contains(&AlarmKind::NoSpace) && adds_data(command)).then_some(Refused::NoSpace)
    }

    /// Raises an alarm, unless it is raised.
    pub(crate) fn raise(&mut self, alarm: Alarm) {
        let at = layout::alarm(alarm);
        if self.table.get(&at).is_none() {
            self.table.insert_at(&at, Bytes::new());
            self.meta.alarms += 1;
            self.meta.bytes += at.len() as u64;
        }
    }

    /// Lowers an alarm. Returns whether it was raised.
    pub(crate) fn lower(&mut self, alarm: Alarm) -> bool {
        let at = layout::alarm(alarm);
        let raised = self.table.get(&at).is_some();
        if raised {
            self.table.remove(&at);
            self.meta.alarms -= 1;
            self.meta.bytes -= at.len() as u64;
        }
        raised
    }
}
