//! How a tracker follows the fleet, and learns its flows from the hosts: the host that owns the socket knows the truth.

use alloc::sync::Arc;
use alloc::vec::Vec;

use quorate_model::{Context, NodeId, Service};

use super::Tracker;
use crate::gossip::Roles;
use crate::jlb::{Ballot, Fleet, Flow, FlowDirectory, Mutant, PeerMessage, Placement, Revision, Timer, exactly, send};

/// After so many changes of the trackers without a complete recall, a tracker is informed about no flow.
const CHANGES_MAX: usize = 8;
/// By what factor recalled flows may overfill the table. Beyond it the recall waits, and the tracker stays uninformed.
const OVERFILL_MAX: usize = 4;
/// How many times `patience` a tracker waits for seals, which wait for a disk.
const DOUBT_PATIENCE: u32 = 5;

/// The recall from one host.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Recall {
    revision: Revision,
    after: Option<Flow>,
    has_begun: bool,
}

impl<D: FlowDirectory> Tracker<D> {
    /// (3) Whether the tracker knows the usable placement of `flow`, if there is one.
    pub fn is_informed(&self, flow: &Flow) -> bool {
        let has_kept = |among: &Vec<_>| self.directory.locate(flow, among).is_some_and(|both| both.include(self.me));
        self.doubts.is_empty() && !self.informed_among.is_empty() && self.informed_among.iter().all(has_kept)
    }

    /// The hosts whose flows it has not learned yet.
    pub fn recalling(&self) -> impl Iterator<Item = NodeId> {
        self.recalls.keys().copied()
    }

    pub(super) fn on_fleet(&mut self, fleet: Arc<Fleet>, cx: &mut Context<'_, Self>) {
        // In a revision that this tracker has missed, others may have had its flows. (7) So they may beside an amendment.
        let before = self.fleet.take().filter(|before| before.revision().leads_to(fleet.revision()));
        let before = before.filter(|_| !self.doubts.is_full());
        let is_member = fleet.epoch_of(self.me, Roles::TRACKER) == Some(self.epoch);
        self.revision = fleet.revision();
        core::mem::take(&mut self.offers).into_keys().for_each(|flow| cx.stop(Timer::Flow(flow)));
        if before.is_none() || !is_member {
            (self.placements, self.informed_among, self.recalls) = Default::default();
            self.doubts.clear();
        }
        if !is_member {
            return;
        }
        self.fleet = Some(Arc::clone(&fleet));
        self.host_loads.on_fleet(&fleet);
        let before = before.unwrap_or_default();
        if !fleet.revision().is_amended() && !self.options.breaks(Mutant::NeverDoubts) {
            self.doubt(Arc::clone(&before), cx);
        }
        let have_trackers_changed = before.trackers() != fleet.trackers();
        if have_trackers_changed || fleet.has_lost_hosts_of(&before) {
            let is_own =
                |flow: &Flow| self.directory.locate(flow, fleet.trackers()).is_some_and(|it| it.include(self.me));
            self.placements.retain(|flow, placement| fleet.is_host(placement.host) && is_own(flow));
            self.recalls.retain(|host, _| fleet.is_host(*host));
        }
        // Each of two trackers has all flows, so it has nothing to learn from hosts that it knows.
        let knows_all = !self.informed_among.is_empty() && self.informed_among.iter().all(|among| among.len() <= 2);
        let needs_all = have_trackers_changed && !knows_all;
        if have_trackers_changed && (1..CHANGES_MAX).contains(&self.informed_among.len()) {
            self.informed_among.push(fleet.trackers().to_vec());
        } else if have_trackers_changed {
            self.informed_among.clear();
        }
        // (5) A host that joins later brings no flows.
        if needs_all && !self.options.breaks(Mutant::SkipsRecall) {
            self.plan_recalls(&fleet);
        }
        self.go_on(cx);
    }

    fn plan_recalls(&mut self, fleet: &Fleet) {
        let recall = Recall { revision: self.revision, after: None, has_begun: false };
        self.recalls = fleet.with_role(Roles::HOST_AGENT).map(|host| (host, recall.clone())).collect();
        self.doubts.on_recall(self.revision.stored);
    }

    /// (8)
    fn doubt(&mut self, before: Arc<Fleet>, cx: &mut Context<'_, Self>) {
        let is_waiting = self.doubts.needs_recall();
        self.doubts.add(before);
        if self.doubts.needs_recall() && !is_waiting {
            cx.set(Timer::Doubt, exactly(self.options.patience * DOUBT_PATIENCE));
        }
    }

    pub(super) fn on_doubt(&mut self, cx: &mut Context<'_, Self>) {
        if let Some(fleet) = self.fleet.clone().filter(|_| self.doubts.needs_recall()) {
            self.plan_recalls(&fleet);
            self.go_on(cx);
        }
    }

    pub(super) fn recall(&mut self, host: NodeId, cx: &mut Context<'_, Self>) {
        let (Some(recall), Some(fleet)) = (self.recalls.get_mut(&host), &self.fleet) else { return };
        recall.has_begun = true;
        let Recall { revision, after, .. } = *recall;
        send(
            cx,
            Service::HostAgent,
            host,
            PeerMessage::Recall { revision, trackers: fleet.trackers().to_vec(), after },
        );
        cx.set(Timer::Recall(host), exactly(self.options.patience));
    }

    pub(super) fn on_recalled(
        &mut self,
        host: NodeId,
        page: (Revision, Option<Flow>),
        flows: Vec<(Flow, Ballot)>,
        next: Option<Flow>,
        cx: &mut Context<'_, Self>,
    ) {
        let has_room = self.placements.len() < self.options.flows_max as usize * OVERFILL_MAX;
        let Some(recall) = self.recalls.get_mut(&host).filter(|it| has_room && (it.revision, it.after) == page) else {
            return;
        };
        recall.after = next;
        for (flow, ballot) in flows {
            self.record(flow, Placement { host, ballot }, cx);
        }
        if next.is_some() {
            return self.recall(host, cx);
        }
        self.recalls.remove(&host);
        cx.stop(Timer::Recall(host));
        self.go_on(cx);
    }

    /// Begins the next recalls, and notices when all have ended.
    fn go_on(&mut self, cx: &mut Context<'_, Self>) {
        let room = self.options.recalls_max.saturating_sub(self.recalls.values().filter(|it| it.has_begun).count());
        let waiting = self.recalls.iter().filter(|(_, recall)| !recall.has_begun).map(|(host, _)| *host);
        for host in waiting.take(room).collect::<Vec<_>>() {
            self.recall(host, cx);
        }
        if let Some(fleet) = self.fleet.as_ref().filter(|_| self.recalls.is_empty()) {
            self.informed_among = alloc::vec![fleet.trackers().to_vec()];
            self.doubts.on_recalled();
        }
    }
}
