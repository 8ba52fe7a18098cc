//! Passes on the condition of the node: what its links and its disk know, and the processes cannot see for themselves.
//!
//! The member of a chain reports it to the swamis with its requests for leases. The voters of a default keyspace by consensus ask for no
//! leases, so the adapter reports for them.

use quorate_control::cluster::SYSTEM_KEYSPACE;
use quorate_control::swami;
use quorate_model::Pid;
use quorate_protocols::chain::membership::{self, Asked, Pace, Report};
use quorate_protocols::operation::{Condition, Local, LocalMessage};
use quorate_runtime::clock;
use quorate_runtime::host::{AdapterContext, Busy};

use super::super::disk_shortage;
use super::{LogAdapter, Member, Role};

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

impl LogAdapter {
    /// After each batch: tells the members of this loop what has changed. The next batch repeats what they had no room for.
    pub(super) fn tell_condition(&mut self, cx: &mut AdapterContext<'_, Role>) {
        let (conditions, is_disk_full) = (&mut self.conditions, disk_shortage::is_disk_full());
        if let Some(of_links) = cx.take_condition() {
            (conditions.known, conditions.is_told) = (of_links, false);
        }
        conditions.is_told &= std::mem::replace(&mut conditions.known.is_disk_full, is_disk_full) == is_disk_full;
        conditions.is_rerouted |= cx.take_rerouted();
        if !self.conditions.is_told {
            let known = || Box::new(self.conditions.known.clone());
            let told = self.send_to_system(LocalMessage::Condition(known()), cx);
            self.conditions.is_told = told.and(self.send_to_member(LocalMessage::Condition(known()), cx)).is_ok();
        }
        if self.conditions.is_rerouted {
            let told = self.send_to_system(LocalMessage::Rerouted, cx);
            self.conditions.is_rerouted = told.and(self.send_to_member(LocalMessage::Rerouted, cx)).is_err();
        }
        // The swami of a node that stops gives up that node's places first, since nobody decides for a moment after it.
        if self.conditions.known.is_stopping
            && !self.conditions.has_stepped_aside
            && self.system.is_some()
            && !self.decisions().can_be_relieved(self.options.me)
        {
            self.conditions.has_stepped_aside = self.send_to_system(LocalMessage::StepAside, cx).is_ok();
        }
    }

    /// Sends a message to this node's member of the `_system` log, if this loop runs it.
    pub(super) fn send_to_system(
        &self,
        message: Local<swami::System>,
        cx: &mut AdapterContext<'_, Role>,
    ) -> Result<(), Busy> {
        let member = Pid::consensus(self.options.me.0, SYSTEM_KEYSPACE);
        if self.system.is_some() { cx.push(self.outside(), member, swami::Message::from(message)) } else { Ok(()) }
    }

    /// At each tick, in a default keyspace by consensus: reports to the swamis, so that the picture shows the troubles of this node.
    pub(super) fn report_as_voter(&self, cx: &mut AdapterContext<'_, Role>) {
        let (Some(_), Member::Consensus(member)) = (&self.voting, self.member(cx)) else { return };
        let (last_sync, sync_waited) = member.sync_times(cx.now);
        let pace = Pace { sync: last_sync.max(sync_waited), ..Pace::default() };
        let mut condition = self.conditions.known.clone();
        condition.reach.far.clear(); // a majority waits for no distant node
        let asked = Asked { epoch: self.conditions.epoch, at: cx.now };
        let report = Report { sync_waited, condition, ..Report::of_pace(asked, (!self.is_spare(cx)).into(), pace) };
        for node in &self.swamis {
            let message = swami::Message::Membership(membership::Message::Report(Box::new(report.clone())));
            let _ = cx.push(self.outside(), Pid::swami(node.0, SYSTEM_KEYSPACE), message); // the next tick sends another
        }
    }

    /// Whether reads and writes go to another node at once. The member would say so too, but not while its disk is full or hangs.
    pub(super) fn passes_on(&self, cx: &AdapterContext<'_, Role>) -> bool {
        match self.member(cx) {
            Member::Chain(member) => !member.configuration().is_member(self.options.me),
            Member::Consensus(_) => {
                self.conditions.known.is_disk_full
                    && self.decisions().goes_on_without(self.options.keyspace, self.options.me)
            }
        }
    }
}
