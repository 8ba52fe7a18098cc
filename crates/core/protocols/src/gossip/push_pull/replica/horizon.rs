//! The horizon: a tombstone is forgotten when no replica has, or can still receive, the value that it deleted.
//!
//! 1. This replica has all entries that each other one had when its clock was at least `t`. So it has all writes up to `t`, since later
//!    writes get later stamps.
//! 2. Each other replica has all entries that this one had then. So all replicas have them.
//! 3. The same holds again after [`ReplicaOptions::tombstones_for`](super::ReplicaOptions::tombstones_for). So they have them even if one
//!    of them lost its disk in between.
//! 4. Now `t` becomes the *horizon*, which is on disk and part of each offer. A key with a stamp up to `t` that a replica does not have was
//!    deleted, so no replica accepts it again.
//!
//! The horizon is a fact about all replicas. So a replica that has all writes up to the horizon of another one adopts it, and then their
//! sums are equal again. A replica whose disk was lost does so only when it has all entries of the other.
//!
//! Source: Wuu and Bernstein, "Efficient Solutions to the Replicated Log and Dictionary Problems", PODC 1984.

use quorate_model::time::{HybridTime, Instant};
use quorate_model::{Context, NodeId};

use super::super::Mutant;
use super::super::message::{Offer, Progress, Received, Record};
use super::{Datum, Replica};

/// What this replica knows of another one in its present epoch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub(super) struct Peer {
    epoch: u64,
    /// This replica has all entries that the other one had when its clock said this.
    clock: HybridTime,
    /// What this replica has received of the other one. Offers say so.
    pub received: Received,
    /// When the last offer arrived of which this replica has all entries, however long it took to fetch them.
    pub caught_up_at: Option<Instant>,
    /// How many of this replica's entries the other one has received.
    pub acknowledged: u64,
}

/// The next horizon.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) struct Advance {
    horizon: HybridTime,
    /// How many entries this replica had accepted when it had all writes up to there.
    accepted: u64,
    since: Instant,
}

impl<K: Datum, V: Datum> Replica<K, V> {
    /// Notes what an offer says about its sender. Returns whether the offer is from the sender's present epoch.
    pub(super) fn note_peer(&mut self, node: NodeId, offer: &Offer, cx: &mut Context<'_, Self>) -> bool {
        let Offer { progress, received, .. } = offer;
        let peer = self.peers.entry(node).or_default();
        if progress.epoch < peer.epoch {
            return false;
        }
        if progress.epoch > peer.epoch {
            *peer = Peer { epoch: progress.epoch, ..Peer::default() };
            self.advance = None; // the sender may have lost its disk
        }
        peer.acknowledged = if received.epoch == self.progress.epoch { received.accepted } else { 0 };
        if progress.horizon <= self.complete_up_to() {
            self.move_horizon(progress.horizon, cx);
        }
        true
    }

    /// This replica has all entries that `node` had at this progress, of which it heard at `offered`.
    pub(super) fn note_caught_up(
        &mut self,
        node: NodeId,
        progress: Progress,
        offered: Instant,
        cx: &mut Context<'_, Self>,
    ) {
        let peer = self.peers.entry(node).or_default();
        if peer.epoch != progress.epoch {
            return; // the other replica restarted in the meantime
        }
        peer.clock = peer.clock.max(progress.clock);
        peer.received = peer.received.max(Received { epoch: progress.epoch, accepted: progress.accepted });
        peer.caught_up_at = peer.caught_up_at.max(Some(offered));
        self.move_horizon(progress.horizon, cx);
    }

    /// Whether this replica has all entries that `node` had at this progress.
    pub(super) fn has_received(&self, node: NodeId, progress: Progress) -> bool {
        let received = Received { epoch: progress.epoch, accepted: progress.accepted };
        self.peers.get(&node).is_some_and(|peer| peer.received >= received)
    }

    /// The time up to which this replica has all writes.
    fn complete_up_to(&self) -> HybridTime {
        let others =
            self.others.iter().map(|node| self.peers.get(node).map_or(HybridTime::default(), |peer| peer.clock));
        others.fold(self.progress.clock, HybridTime::min)
    }

    fn move_horizon(&mut self, horizon: HybridTime, cx: &mut Context<'_, Self>) {
        if horizon > self.progress.horizon {
            cx.append(self, Record::Progress(Progress { horizon, ..self.progress }));
        }
    }

    /// Moves the horizon when it is time, and if a tombstone can be forgotten.
    pub(super) fn advance(&mut self, cx: &mut Context<'_, Self>) {
        let Some(Advance { horizon, accepted, since }) = self.advance else {
            let horizon = self.complete_up_to();
            if self.entries.has_tombstone_up_to(horizon) {
                self.advance = Some(Advance { horizon, accepted: self.progress.accepted, since: cx.now });
            }
            return;
        };
        let until = since + self.options.tombstones_for;
        let has_all = |peer: &Peer| peer.acknowledged >= accepted && peer.caught_up_at >= Some(until);
        let all_have = self.others.iter().all(|node| self.peers.get(node).is_some_and(has_all));
        if cx.now >= until && (all_have || self.breaks(Mutant::ForgetsEarly)) {
            self.advance = None;
            self.move_horizon(horizon, cx);
        }
    }
}
