//! Injects and heals the faults of a simulated run.

use std::time::Duration;

use quorate_diagram::{Kind, Step};
use quorate_model::DecodeError;

use super::{ScheduledEvent, Seat, World, nanos};
use crate::cast::Status;
use crate::simulate::disk::Disk;
use crate::simulate::hosted::Input;
use crate::simulate::{Draw, Fault, Links};
use crate::trace::crashed;

/// How long a node works on after it was told to stop.
const STOPS_WITHIN: Duration = Duration::from_millis(100);

impl World<'_> {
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
            fault @ (Fault::Pause { node, lasts } | Fault::Work { node, lasts }) => {
                self.nodes[*node].host.works_for = matches!(fault, Fault::Work { .. }).then_some(*lasts);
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
            Fault::Link { from, to, flaw, lasts } => {
                self.counts.partitions += 1;
                self.network.set_flaw(*from, *to, Some(*flaw));
                self.after(*lasts, ScheduledEvent::FaultEnds { index });
            }
            Fault::FullDisk { node, lasts } => {
                self.fill_disk(*node, true);
                self.after(*lasts, ScheduledEvent::FaultEnds { index });
            }
            Fault::HangingDisk { node, lasts } => {
                self.counts.slow_disks += 1;
                self.nodes[*node].hangs_until = nanos(self.plan.heals_at).min(self.now + nanos(*lasts));
            }
            Fault::Stop { node, .. } => {
                self.change_condition(*node, |condition| condition.is_stopping = true);
                self.after(STOPS_WITHIN, ScheduledEvent::FaultEnds { index });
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
            Fault::Stop { node, down } => {
                self.crash(*node, down.saturating_sub(STOPS_WITHIN) * u32::from(!self.healed), false)
            }
            _ if self.healed => {} // all partitions are over already
            Fault::Partition { side, out, back, .. } => self.network.wall(side, *out, *back, false),
            Fault::Link { from, to, .. } => self.network.set_flaw(*from, *to, None),
            Fault::FullDisk { node, .. } => self.fill_disk(*node, false),
            Fault::SlowDisk { node, .. } => self.nodes[*node].slow_factor = 1,
            // These faults end with events of their own.
            Fault::Crash { .. }
            | Fault::SyncFails { .. }
            | Fault::Pause { .. }
            | Fault::Work { .. }
            | Fault::LoseDisk { .. }
            | Fault::HangingDisk { .. } => {}
        }
    }

    fn lose_disk(&mut self, node: usize, down: Duration) {
        if !self.outline.may_lose.as_ref().is_some_and(|may_lose| may_lose(self, self.nodes[node].id)) {
            return;
        }
        self.counts.lost_disks += 1;
        self.crash(node, down, false);
        for seat in self.seats.iter_mut().filter(|seat| seat.node == node) {
            seat.disk = Disk::default();
            seat.process.lose_disk(self.counts.lost_disks);
        }
    }

    pub(super) fn crash(&mut self, node: usize, down: Duration, tears: bool) {
        self.nodes[node].paused = None;
        self.deferred.retain(|(other, _)| *other != node);
        self.end_host(node);
        for seat in 0..self.seats.len() {
            if self.seats[seat].node != node || !self.seats[seat].is_up() {
                continue;
            }
            let it = &mut self.seats[seat];
            it.process.crash(&mut self.draw);
            it.alarms.clear();
            it.syncing = false;
            it.epoch += 1;
            let left = it.disk.crash(&mut self.draw, tears);
            self.counts.torn += u64::from(left.torn);
            let pid = it.pid;
            self.note(pid, 11, left.kept as u64, || crashed(pid, left.kept));
            for asker in 0..self.askers.len() {
                if self.outline.askers[asker].to == pid
                    && let Some(at) = self.askers[asker].open
                {
                    self.done[at].status = Status::Unknown;
                    self.close(asker);
                }
            }
        }
        self.after(down, ScheduledEvent::Restart { node });
    }

    pub(super) fn restart(&mut self, node: usize) {
        if self.is_gone(node) {
            return;
        }
        let was_down = self.seats.iter().any(|seat| seat.node == node && !seat.is_up());
        for seat in 0..self.seats.len() {
            if self.seats[seat].node != node || self.seats[seat].is_up() {
                continue;
            }
            if let Err(error) = self.seats[seat].recover(&mut self.draw) {
                return self.failure = Some(format!("a log is read back after a crash ({error})"));
            }
            let pid = self.seats[seat].pid;
            self.note(pid, 12, 0, || Step::new(pid, Kind::Start, ""));
            self.step(seat, Input::Start);
        }
        if was_down {
            self.start_host(node);
        }
    }

    pub(super) fn resume(&mut self, node: usize) {
        self.nodes[node].paused = None;
        self.end_work(node);
        let deferred: Vec<_> = self.deferred.extract_if(.., |(other, _)| *other == node).collect();
        for (_, scheduled) in deferred {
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
            if self.nodes[node].host.condition.is_disk_full {
                self.fill_disk(node, false);
            }
            if self.is_gone(node) {
                self.crash(node, Duration::ZERO, false);
            }
            self.restart(node);
        }
    }
}

impl Seat<'_> {
    /// Brings the process up from its disk: sometimes from a snapshot, as after a compaction.
    fn recover(&mut self, draw: &mut Draw) -> Result<(), DecodeError> {
        self.process.recover(self.disk.recover()?)?;
        if draw.per_mille(300) {
            self.process.compact(&mut self.disk);
            self.process.crash(draw);
            self.process.recover(self.disk.recover()?)?;
        }
        Ok(())
    }
}
