//! Backpressure: the adapter tells the member whether the log has space, and reports when and why writes are refused.

use std::time::Duration;

use quorate_events::Kind;
use quorate_model::{Instant, NodeId};
use quorate_protocols::operation::LocalMessage;
use quorate_runtime::host::AdapterContext;

use super::super::disk_shortage::DiskShortage;
use super::full_disk::DiskEvents;
use super::{Member, Replica, Role, Standing};

/// How long the head may refuse new work without committing anything before requests are refused at once. Some member is stuck then, and a
/// request that the adapter accepted would only wait until its outcome is reported as unknown.
const STALLED_AFTER: Duration = Duration::from_secs(1);

/// See the module.
#[derive(Default)]
pub(super) struct Backpressure {
    /// Whether the member of the log was last told that there is no space.
    is_full: bool,
    disk_events: DiskEvents,
    disk_shortage: DiskShortage,
    /// While the head refuses new work because too much is uncommitted: the last applied index, and since when it has not changed.
    since: Option<(u64, Instant)>,
    /// Whether the last report was that the head refuses writes because some member is behind.
    reported_stall: bool,
}

impl Backpressure {
    /// Tells the member whether there is space for new entries.
    pub fn report_log_space(&mut self, replica: &Replica, cx: &mut AdapterContext<'_, Role>) {
        // While the store waits for disk space there is no checkpoint, so the log cannot be cut, and new entries would fill it in the end.
        let shortage = if replica.options.store.is_short_of_space() {
            Some("the store has no room on its disk, which is full")
        } else {
            cx.wal().is_short_of_space().then_some("the log has no room on its disk, which is full")
        };
        self.disk_shortage.set(shortage.is_some());
        self.disk_events.notice_shortage(replica, shortage); // the disk may fill or free itself while the log is at `log_bytes`
        let full = shortage.is_some() || cx.wal().is_full();
        if full == self.is_full {
            return;
        }
        let message = if full { LocalMessage::NoSpace } else { LocalMessage::SpaceAgain };
        if replica.send_to_member(message, cx).is_err() {
            return; // the next batch tries again
        }
        self.is_full = full;
        if !full {
            tracing::info!("there is room again");
        } else if shortage.is_none() {
            // Heavy load can do this at each checkpoint, so it is no event.
            tracing::warn!(
                "the log has no room within `log_bytes`: this node takes no new work until a checkpoint of the store has cut \
                 it; should that last, set a larger `log_bytes` and start the node again"
            );
        }
    }

    /// Remembers since when the head has refused new work without committing anything.
    pub fn track(&mut self, standing: Standing, now: Instant) {
        let has_advanced = |(applied, _): (u64, Instant)| applied != standing.applied;
        if !standing.has_backpressure {
            self.since = None;
        } else if self.since.is_none_or(has_advanced) {
            self.since = Some((standing.applied, now));
        }
    }

    /// Reports when the head starts to refuse writes because a member is behind, and when that is over.
    pub fn report_stall(&mut self, replica: &Replica, cx: &AdapterContext<'_, Role>) {
        let is_behind = !self.is_full && self.is_stalled(cx);
        if is_behind == self.reported_stall {
            return;
        }
        self.reported_stall = is_behind;
        let successor = match replica.member(cx) {
            Member::Chain(node) => node.configuration().successor(replica.options.me),
            Member::Consensus(_) => None,
        };
        let name = &replica.options.name;
        if !is_behind {
            return replica.notice(Kind::KeyspaceResumed, &format!("takes writes to {name} again")).record();
        }
        let reason = match successor {
            Some(NodeId(successor)) => {
                format!(
                    "node {successor} or one after it is behind; look for a full disk, a slow one or a node that is down"
                )
            }
            None => "its own disk or a majority of the members is behind".to_owned(),
        };
        replica.notice(Kind::KeyspaceStalled, &format!("refuses writes to {name}")).because(reason).record();
    }

    /// Whether a new command could only wait, because this node or another member has no space.
    pub fn is_stalled(&self, cx: &AdapterContext<'_, Role>) -> bool {
        self.is_full || self.since.is_some_and(|(_, since)| cx.now - since >= STALLED_AFTER)
    }
}
