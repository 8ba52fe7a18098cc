//! Status: how this node's member of the log is, for requests and for the node's own log.

use std::time::Duration;

use quorate_events::Kind;
use quorate_model::Instant;
use quorate_protocols::chain::{Fault, NodeStatus, Place};
use quorate_runtime::host::AdapterContext;

use super::super::{Own, Status};
use super::{LogAdapter, Member, PendingRequest, Role, Standing, SystemAdapter};

/// A member that has had no lease for this long says so.
const LEASELESS_REPORTED_AFTER: Duration = Duration::from_secs(5);

/// Why a node of a chain answers more slowly than it could.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Slowness {
    /// It is the joiner, and its disk may be what keeps it from being a member.
    Disk,
    /// It is a member without a lease.
    NoLease,
}

impl LogAdapter {
    /// Whether this node's data is lost, so that any answer from it would be wrong.
    pub(super) fn is_lost(&self) -> bool {
        matches!(self.fault, Some(Fault::LostOwn { .. }))
    }

    /// Whether the node refuses a request although its member might answer: another node is about to have the keyspace, or too few
    /// founders have agreed on the cluster.
    pub(super) fn withholds(&self, pending: &PendingRequest) -> bool {
        (pending.is_of_client() && self.hands_over())
            || self.system.as_ref().is_some_and(SystemAdapter::awaits_founders)
    }

    /// The status of the loop.
    pub(super) fn status(&self, cx: &AdapterContext<'_, Role>) -> Status {
        let leaseless_for = self.leaseless_since.map_or(Duration::ZERO, |since| cx.now - since);
        let status = self.member(cx).status(self.options.me, leaseless_for);
        let is_current = self.catch_up.is_done();
        self.with_vote(Status { serving: status.serving && is_current, is_current, ..status }, cx)
    }

    /// Reports what keeps the member from serving, when that changes.
    pub(super) fn report_trouble(&mut self, standing: Standing) {
        if standing.fault != self.fault {
            let name = &self.options.name;
            let notice = match &standing.fault {
                Some(why) => {
                    self.notice(Kind::KeyspaceFailed, &format!("does not serve {name}")).because(why.to_string())
                }
                None => self.notice(Kind::KeyspaceResumed, &format!("serves {name} again")),
            };
            notice.record();
            self.fault = standing.fault;
        }
    }

    /// Remembers since when the member of the chain has had no lease. After a process was suspended, its lease is over, and it gets a new
    /// one a moment later. So the time counts from when this is noticed, not from when the lease ended.
    pub(super) fn track_lease(&mut self, cx: &AdapterContext<'_, Role>) {
        let Member::Chain(member) = self.member(cx) else { return };
        let has_lease = !self.needs_lease() || !member.read_lease_left(cx.now).is_zero();
        self.leaseless_since = if has_lease { None } else { self.leaseless_since.or(Some(cx.now)) };
        self.report_slowness(&member.status(), cx.now);
    }

    /// Reports each slowness once, until the node has been a member with a lease again.
    fn report_slowness(&mut self, status: &NodeStatus, now: Instant) {
        let slowness = match (status.place, self.leaseless_since) {
            (Place::Member, None) => None,
            (Place::Member, Some(since)) if now - since >= LEASELESS_REPORTED_AFTER => Some(Slowness::NoLease),
            (Place::Joiner, _) if status.has_slow_disk => Some(Slowness::Disk),
            _ => return,
        };
        let keyspace = &self.options.name;
        let (round_trip_ms, sync_ms) = (status.round_trip.as_millis(), status.sync.as_millis());
        match slowness.filter(|_| slowness != self.slowness) {
            Some(Slowness::Disk) => {
                let what = format!(
                    "has a slow disk, so writes to {keyspace} do not wait for it until the disk is quick again"
                );
                self.notice(Kind::DiskSlow, &what).because(format!("a sync takes {sync_ms} ms")).record();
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

    /// Whether the member of the chain needs a lease to serve.
    pub(super) fn needs_lease(&self) -> bool {
        self.secondary.as_ref().is_none_or(|secondary| !secondary.is_alone)
    }

    /// The status of this node's member of the chain; `None` if consensus orders the log.
    pub(super) fn own(&self, cx: &AdapterContext<'_, Role>) -> Option<Own> {
        let Member::Chain(member) = self.member(cx) else { return None };
        Some(Own {
            status: member.status(),
            read_lease_left: if self.needs_lease() { Some(member.read_lease_left(cx.now)) } else { None },
            acts_on: member.configuration().clone(),
        })
    }
}
