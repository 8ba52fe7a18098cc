//! Step 8 of [the deputy's argument](crate::jlb::deputy): a tracker that has followed the stored fleet doubts that nobody has followed an
//! amendment instead. Seals end the doubt within a few milliseconds. Otherwise a recall does.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;

use quorate_model::NodeId;

use crate::jlb::{Fleet, Seal};

/// How many fleets a tracker doubts at a time. With one more, it starts anew.
const DOUBTS_MAX: usize = 16;

/// The stored fleets that may have been amended.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Doubts {
    fleets: Vec<Arc<Fleet>>,
    /// The recall that is under way ends the doubts about earlier stored revisions than this.
    recalled_from: u64,
    /// The latest of each machine.
    seals: BTreeMap<NodeId, Seal>,
}

impl Doubts {
    pub fn is_empty(&self) -> bool {
        self.fleets.is_empty()
    }

    pub fn is_full(&self) -> bool {
        self.fleets.len() >= DOUBTS_MAX
    }

    /// Whether no recall has begun that would end them all.
    pub fn needs_recall(&self) -> bool {
        self.fleets.iter().any(|fleet| fleet.revision().stored >= self.recalled_from)
    }

    /// The tracker has gone from `before` to the next stored fleet.
    pub fn add(&mut self, before: Arc<Fleet>) {
        if before.deputy().is_some() {
            self.seals.retain(|node, _| before.machines().contains_key(node));
            self.fleets.push(before);
            self.drop_sealed();
        }
    }

    pub fn on_sealed(&mut self, from: NodeId, seal: Seal) {
        let known = self.seals.entry(from).or_insert(seal);
        if seal.until > known.until {
            *known = seal;
        }
        self.drop_sealed();
    }

    fn drop_sealed(&mut self) {
        self.fleets.retain(|fleet| {
            let has_sealed = |node: &NodeId| {
                let covers = |seal: &Seal| (seal.since..seal.until).contains(&fleet.revision().stored);
                self.seals.get(node).is_some_and(|seal| covers(seal) && seal.epoch == fleet.machines()[node].epoch)
            };
            !(fleet.deputy().iter().any(has_sealed) || fleet.trackers().iter().all(has_sealed))
        });
    }

    pub fn on_recall(&mut self, stored: u64) {
        if !self.is_empty() {
            self.recalled_from = stored;
        }
    }

    pub fn on_recalled(&mut self) {
        self.fleets.retain(|fleet| fleet.revision().stored >= self.recalled_from);
    }

    pub fn clear(&mut self) {
        self.fleets.clear();
    }
}
