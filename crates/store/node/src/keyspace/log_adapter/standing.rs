//! Status: how this node's member of the log is, for requests and for the node's own log.

use std::time::Duration;

use quorate_events::Kind;
use quorate_model::Instant;
use quorate_protocols::chain::{Fault, NodeStatus, Place};
use quorate_runtime::host::AdapterContext;

use super::super::Status;
use super::{CatchUp, Member, Replica, Role, Standing};

/// A member that has had no lease for this long says so.
const LEASELESS_REPORTED_AFTER: Duration = Duration::from_secs(5);

/// Why a node of a chain answers more slowly than it could.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Slowness {
    /// It is the joiner, and its disk may be what keeps it from being a member.
    Disk,
    /// It is a member without a lease.
    NoLease,
}

/// Remembers what keeps the member from serving, or from serving quickly.
#[derive(Default)]
pub(super) struct Health {
    /// The fault that was last reported.
    fault: Option<Fault>,
    /// Since when the member of a chain has had no lease although it needs one to serve, or a voter has heard from no leader.
    leaseless_since: Option<Instant>,
    /// The slowness that was last reported.
    slowness: Option<Slowness>,
}

impl Health {
    /// Whether this node's data is lost, so that any answer from it would be wrong.
    pub fn is_lost(&self) -> bool {
        matches!(self.fault, Some(Fault::LostOwn { .. }))
    }

    /// The status of the loop.
    pub fn status(&self, replica: &Replica, catch_up: &CatchUp, cx: &AdapterContext<'_, Role>) -> Status {
        let leaseless_for = self.leaseless_since.map_or(Duration::ZERO, |since| cx.now - since);
        let status = replica.member(cx).status(replica.options.me, leaseless_for);
        let is_current = catch_up.is_done();
        with_vote(replica, Status { serving: status.serving && is_current, is_current, ..status }, cx)
    }

    /// Reports what keeps the member from serving, when that changes.
    pub fn report_trouble(&mut self, replica: &Replica, standing: Standing) {
        if standing.fault != self.fault {
            let name = &replica.options.name;
            let notice = match &standing.fault {
                Some(why) => {
                    replica.notice(Kind::KeyspaceFailed, &format!("does not serve {name}")).because(why.to_string())
                }
                None => replica.notice(Kind::KeyspaceResumed, &format!("serves {name} again")),
            };
            notice.record();
            self.fault = standing.fault;
        }
    }

    /// Remembers since when the member of the chain has had no lease. After a process was suspended, its lease is over, and it gets a new
    /// one a moment later. So the time counts from when this is noticed, not from when the lease ended.
    pub fn track_lease(&mut self, replica: &Replica, cx: &AdapterContext<'_, Role>) {
        let Member::Chain(member) = replica.member(cx) else { return };
        let has_lease = !replica.needs_lease() || !member.read_lease_left(cx.now).is_zero();
        self.leaseless_since = if has_lease { None } else { self.leaseless_since.or(Some(cx.now)) };
        self.report_slowness(replica, &member.status(), cx.now);
    }

    /// In a default keyspace by consensus: remembers since when this node has heard from no leader.
    pub fn track_leader(&mut self, replica: &Replica, cx: &AdapterContext<'_, Role>) {
        let (true, Member::Consensus(member)) = (replica.has_voters(), replica.member(cx)) else { return };
        let is_led = replica.is_spare(cx) || member.has_granted(cx.now);
        self.leaseless_since = if is_led { None } else { self.leaseless_since.or(Some(cx.now)) };
    }

    /// Reports each slowness once, until the node has been a member with a lease again.
    fn report_slowness(&mut self, replica: &Replica, status: &NodeStatus, now: Instant) {
        let slowness = match (status.place, self.leaseless_since) {
            (Place::Member, None) => None,
            (Place::Member, Some(since)) if now - since >= LEASELESS_REPORTED_AFTER => Some(Slowness::NoLease),
            (Place::Joiner, _) if status.has_slow_disk => Some(Slowness::Disk),
            _ => return,
        };
        let keyspace = &replica.options.name;
        let (round_trip_ms, sync_ms) = (status.round_trip.as_millis(), status.sync.as_millis());
        match slowness.filter(|_| slowness != self.slowness) {
            Some(Slowness::Disk) => {
                let what = format!(
                    "has a slow disk, so writes to {keyspace} do not wait for it until the disk is quick again"
                );
                replica.notice(Kind::DiskSlow, &what).because(format!("a sync takes {sync_ms} ms")).record();
            }
            Some(Slowness::NoLease) => tracing::warn!(
                %keyspace,
                "this member gets no lease, so each read has to ask the others: no node decides on members, or that node is far away \
                 (the last round trip took {round_trip_ms} ms)"
            ),
            None => {} // nothing new
        }
        self.slowness = slowness;
    }
}

/// `status`, with what the member of a default keyspace by consensus cannot know itself.
fn with_vote(replica: &Replica, status: Status, cx: &AdapterContext<'_, Role>) -> Status {
    if !replica.has_voters() {
        return status;
    }
    let has_part = !replica.is_spare(cx);
    let head = replica.head(cx).map_or(0, |head| head.0.into());
    Status { head, configuration: replica.signals.term(), serving: status.serving && has_part, has_part, ..status }
}
