//! Passes on the condition of the node: what its links and its disk know, and the processes cannot see for themselves.
//!
//! The member of a chain reports it to the swamis with its requests for leases. The voters of a default keyspace by consensus ask for no
//! leases, so the adapter reports for them.

use quorate_control::cluster::SYSTEM_KEYSPACE;
use quorate_control::swami;
use quorate_model::{NodeId, Pid};
use quorate_protocols::chain::membership::{self, Asked, Pace, Report};
use quorate_protocols::operation::{Condition, LocalMessage};
use quorate_runtime::clock;
use quorate_runtime::host::AdapterContext;

use super::super::disk_shortage;
use super::{Member, Replica, Role};

/// What the adapter knows, and what it has yet to tell.
pub(super) struct Conditions {
    known: Condition,
    is_told: bool,
    is_rerouted: bool,
    has_stepped_aside: bool,
    /// Tells the reports of this process from those of an earlier one.
    epoch: u64,
}

impl Default for Conditions {
    fn default() -> Self {
        let (known, epoch) = (Condition::default(), clock::wall_ms());
        Self { known, is_told: true, is_rerouted: false, has_stepped_aside: false, epoch }
    }
}

impl Conditions {
    /// After each batch: tells the members of this loop what has changed. The next batch repeats what they had no room for.
    pub fn tell(&mut self, replica: &Replica, cx: &mut AdapterContext<'_, Role>) {
        let is_disk_full = disk_shortage::is_disk_full();
        if let Some(of_links) = cx.take_condition() {
            (self.known, self.is_told) = (of_links, false);
        }
        self.is_told &= std::mem::replace(&mut self.known.is_disk_full, is_disk_full) == is_disk_full;
        self.is_rerouted |= cx.take_rerouted();
        if !self.is_told {
            let known = || Box::new(self.known.clone());
            let told = replica.send_to_system(LocalMessage::Condition(known()), cx);
            self.is_told = told.and(replica.send_to_member(LocalMessage::Condition(known()), cx)).is_ok();
        }
        if self.is_rerouted {
            let told = replica.send_to_system(LocalMessage::Rerouted, cx);
            self.is_rerouted = told.and(replica.send_to_member(LocalMessage::Rerouted, cx)).is_err();
        }
        // The swami of a node that stops gives up that node's places first, since nobody decides for a moment after it.
        if self.known.is_stopping
            && !self.has_stepped_aside
            && replica.system.is_some()
            && !replica.decisions().can_be_relieved(replica.options.me)
        {
            self.has_stepped_aside = replica.send_to_system(LocalMessage::StepAside, cx).is_ok();
        }
    }

    /// At each tick, in a default keyspace by consensus: reports to the swamis, so that the picture shows the troubles of this node.
    pub fn report_as_voter(&self, replica: &Replica, swamis: &[NodeId], cx: &mut AdapterContext<'_, Role>) {
        let (true, Member::Consensus(member)) = (replica.has_voters(), replica.member(cx)) else { return };
        let (last_sync, sync_waited) = member.sync_times(cx.now);
        let pace = Pace { sync: last_sync.max(sync_waited), ..Pace::default() };
        let mut condition = self.known.clone();
        condition.reach.far.clear(); // a majority waits for no distant node
        let asked = Asked { epoch: self.epoch, at: cx.now };
        let report = Report { sync_waited, condition, ..Report::of_pace(asked, (!replica.is_spare(cx)).into(), pace) };
        for node in swamis {
            let message = swami::Message::Membership(membership::Message::Report(Box::new(report.clone())));
            let _ = cx.push(replica.outside(), Pid::swami(node.0, SYSTEM_KEYSPACE), message); // the next tick sends another
        }
    }

    /// Whether reads and writes go to another node at once. The member would say so too, but not while its disk is full or hangs.
    pub fn passes_on(&self, replica: &Replica, cx: &AdapterContext<'_, Role>) -> bool {
        match replica.member(cx) {
            Member::Chain(member) => !member.configuration().is_member(replica.options.me),
            Member::Consensus(_) => {
                self.known.is_disk_full
                    && replica.decisions().goes_on_without(replica.options.keyspace, replica.options.me)
            }
        }
    }
}
