//! Injects and heals the faults of a simulated run.

use std::time::Duration;

use quorate_model::trace::What;
use quorate_model::{Event, Outbox};

use super::super::disk::Disk;
use super::{ScheduledEvent, World, node_ids};
use crate::cast::View;
use crate::simulate::plan::Fault;
use crate::simulate::{Links, Simulated};

impl<P: Simulated> World<'_, P> {
    pub(super) fn fault(&mut self, index: usize) {
        if self.healed {
            return;
        }
        match &self.plan.faults[index].1 {
            Fault::Crash { node, down, tears } => {
                self.counts.crashes += 1;
                self.crash(*node, *down, *tears);
            }
            Fault::LoseDisk { node, down } => self.lose_disk(*node, *down),
            Fault::SyncFails { node, down } => self.nodes[*node].sync_fails_for = Some(*down),
            Fault::Pause { node, lasts } => {
                self.counts.pauses += 1;
                let pause = index as u64;
                self.nodes[*node].paused = Some(pause);
                self.after(*lasts, ScheduledEvent::Resume { node: *node, pause });
            }
            Fault::Partition { side, out, back, lasts } => {
                self.counts.partitions += 1;
                self.network.wall(side, *out, *back, true);
                self.after(*lasts, ScheduledEvent::FaultEnds { index });
            }
            Fault::Cut { between, lasts } => {
                self.counts.partitions += 1;
                self.network.cut(*between, true);
                self.after(*lasts, ScheduledEvent::FaultEnds { index });
            }
            Fault::SlowDisk { node, factor, lasts } => {
                self.counts.slow_disks += 1;
                self.nodes[*node].slow_factor = *factor;
                self.after(*lasts, ScheduledEvent::FaultEnds { index });
            }
        }
    }

    pub(super) fn fault_ends(&mut self, index: usize) {
        match &self.plan.faults[index].1 {
            _ if self.healed => {} // all partitions are over already
            Fault::Partition { side, out, back, .. } => self.network.wall(side, *out, *back, false),
            Fault::Cut { between, .. } => self.network.cut(*between, false),
            Fault::SlowDisk { node, .. } => self.nodes[*node].slow_factor = 1,
            // These faults end with events of their own.
            Fault::Crash { .. } | Fault::SyncFails { .. } | Fault::Pause { .. } | Fault::LoseDisk { .. } => {}
        }
    }

    fn lose_disk(&mut self, node: usize, down: Duration) {
        let id = node_ids(self.cast)[node];
        if !self.cast.losable.as_ref().is_some_and(|it| (it.may_lose)(&View::new(self), id)) {
            return;
        }
        self.counts.lost_disks += 1;
        self.crash(node, down, false);
        for seat in 0..self.seats.len() {
            if self.seats[seat].node == node {
                let begun = self.cast.begins(seat, self.counts.lost_disks);
                let it = &mut self.seats[seat];
                (it.disk, it.opened, it.durable) = (Disk::default(), begun.clone(), begun);
            }
        }
    }

    pub(super) fn crash(&mut self, node: usize, down: Duration, tears: bool) {
        self.nodes[node].paused = None;
        self.deferred.retain(|(other, _)| *other != node);
        for seat in 0..self.seats.len() {
            if self.seats[seat].node != node || self.seats[seat].live.is_none() {
                continue;
            }
            self.reopen(seat);
            let it = &mut self.seats[seat];
            it.live = None;
            it.outbox = Outbox::new();
            it.alarms.clear();
            it.syncing = false;
            it.epoch += 1;
            let left = it.disk.crash(&mut self.draw, tears);
            self.counts.torn += u64::from(left.torn);
            let pid = it.pid;
            self.note(pid, 11, left.kept as u64, || What::Crash { kept: left.kept });
            for asker in 0..self.askers.len() {
                if self.cast.askers[asker].to == pid
                    && let Some(at) = self.askers[asker].open
                {
                    self.done[at].unknown = true;
                    self.close(asker);
                }
            }
        }
        self.after(down, ScheduledEvent::Restart { node });
    }

    /// Opens the storage that a crashing process leaves behind, for its next start.
    fn reopen(&mut self, seat: usize) {
        let it = &mut self.seats[seat];
        if let (Some(reopen), Some(dead)) = (&self.cast.reopen, &it.live) {
            it.opened = reopen(it.pid, &it.opened, dead, &mut self.draw);
        }
    }

    /// Replays the log on top of the process's own storage.
    fn recovered(&mut self, seat: usize) -> Option<P> {
        let it = &mut self.seats[seat];
        let mut process = it.opened.clone();
        match it.disk.recover::<P::Record>() {
            Ok(records) => records.into_iter().for_each(|record| process.replay(record)),
            Err(error) => {
                self.failure = Some(format!("a log is read back after a crash ({error})"));
                return None;
            }
        }
        Some(process)
    }

    pub(super) fn restart(&mut self, node: usize) {
        if self.is_gone(node) {
            return;
        }
        for seat in 0..self.seats.len() {
            if self.seats[seat].node != node || self.seats[seat].live.is_some() {
                continue;
            }
            let Some(mut process) = self.recovered(seat) else { return };
            // Sometimes from a snapshot, as after a compaction.
            if self.draw.per_mille(300) {
                self.seats[seat].disk.compact(process.compact());
                self.seats[seat].live = Some(process);
                self.reopen(seat);
                let Some(compacted) = self.recovered(seat) else { return };
                process = compacted;
            }
            let it = &mut self.seats[seat];
            it.durable = process.clone();
            it.live = Some(process);
            let pid = it.pid;
            self.note(pid, 12, 0, || What::Start);
            self.step(seat, Event::Start);
        }
    }

    pub(super) fn resume(&mut self, node: usize) {
        self.nodes[node].paused = None;
        let (mine, others) = std::mem::take(&mut self.deferred).into_iter().partition(|(other, _)| *other == node);
        self.deferred = others;
        let mine: Vec<_> = mine;
        for (_, scheduled) in mine {
            self.at(self.now, scheduled);
        }
    }

    pub(super) fn heal(&mut self) {
        self.healed = true;
        self.network.heal();
        self.links = Links::good();
        for node in 0..self.nodes.len() {
            self.nodes[node].slow_factor = 1;
            self.nodes[node].sync_fails_for = None;
            if self.nodes[node].paused.is_some() {
                self.resume(node);
            }
            if self.is_gone(node) {
                self.crash(node, Duration::ZERO, false);
            }
            self.restart(node);
        }
    }
}
