//! A node together with its machine's storage, which survives a crash like the log.
//!
//! Real storage writes in the background. So before each step, a choice decides whether the oldest pending checkpoint becomes durable;
//! usually it does not. At a crash, a choice decides how many pending checkpoints survive. A generation that the node releases stays in
//! storage until a new generation deletes it.

use quorate_model::{Choose, Context, Event, Process};
use quorate_protocols::{chain, paxos::log};

use super::Lists;
use super::stub_storage::StubStorage;

/// A node that holds machines: its own, and those into which it copies snapshots.
pub trait HoldsMachines: Process {
    /// All machines of the node.
    fn machines(&self) -> impl Iterator<Item = &Lists>;
    /// All machines of the node, mutably.
    fn machines_mut(&mut self) -> impl Iterator<Item = &mut Lists>;
}

impl HoldsMachines for chain::Node<Lists> {
    fn machines(&self) -> impl Iterator<Item = &Lists> {
        self.machines()
    }

    fn machines_mut(&mut self) -> impl Iterator<Item = &mut Lists> {
        self.machines_mut()
    }
}

impl HoldsMachines for log::Node<Lists> {
    fn machines(&self) -> impl Iterator<Item = &Lists> {
        self.machines()
    }

    fn machines_mut(&mut self) -> impl Iterator<Item = &mut Lists> {
        self.machines_mut()
    }
}

/// A node and all generations of its storage.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct WithStorage<N = chain::Node<Lists>> {
    node: N,
    /// Generations that the node holds no more.
    released: Vec<StubStorage>,
    /// The number of the newest generation.
    newest: u64,
}

impl<N: HoldsMachines> Process for WithStorage<N> {
    type Message = N::Message;
    type Timer = N::Timer;
    type Record = N::Record;

    fn on(&mut self, event: Event<Self>, cx: &mut Context<'_, Self>) {
        let kept = self.released.iter_mut();
        for storage in self.node.machines_mut().filter_map(Lists::stub_storage_mut).chain(kept) {
            if storage.is_writing() && *cx.choose(&[false, false, false, true]) {
                storage.write();
            }
        }
        self.step(|node| node.on(event.role(), &mut cx.role()));
    }

    fn replay(&mut self, record: N::Record) {
        self.step(|node| node.replay(record));
    }

    fn compact(&self) -> impl Iterator<Item = N::Record> {
        self.node.compact()
    }

    fn stored(&self) -> u64 {
        self.node.stored()
    }

    fn compact_ahead(&self) -> (u64, Vec<N::Record>) {
        self.node.compact_ahead()
    }
}

impl<N: HoldsMachines> WithStorage<N> {
    /// Wraps a node whose machine was opened from storage.
    #[must_use]
    pub(super) fn new(node: N) -> Self {
        let newest = held(&node).map(|storage| storage.newest).max().unwrap_or(0);
        Self { node, released: Vec::new(), newest }
    }

    /// The node.
    #[must_use]
    pub fn node(&self) -> &N {
        &self.node
    }

    /// The machine that the node finds in storage after a crash.
    pub(super) fn after_crash(&self, chance: &mut dyn Choose) -> Lists {
        let mut generations: Vec<StubStorage> = held(&self.node).chain(&self.released).cloned().collect();
        for storage in &mut generations {
            while storage.is_writing() && chance.choose(2) == 1 {
                storage.write();
            }
        }
        Lists::found(StubStorage::newest_of(generations.into_iter()))
    }

    /// Runs a step, and keeps the generations that the node releases. If the node creates a generation, deletes the obsolete ones.
    fn step(&mut self, step: impl FnOnce(&mut N)) {
        let before: Vec<StubStorage> = held(&self.node).cloned().collect();
        step(&mut self.node);
        let is_held = |generation: u64| held(&self.node).any(|storage| storage.generation == generation);
        let released = before.into_iter().filter(|storage| !is_held(storage.generation) && !storage.is_deleted);
        let released: Vec<_> = released.collect();
        self.released.extend(released);
        let made = held(&self.node).find(|storage| storage.generation > self.newest);
        let Some((made, beside)) = made.map(|storage| (storage.generation, storage.beside)) else {
            return;
        };
        self.newest = made;
        let stays = |generation: u64| generation == made || Some(generation) == beside;
        self.released.retain(|storage| stays(storage.generation));
        for storage in self.node.machines_mut().filter_map(Lists::stub_storage_mut) {
            storage.newest = made;
            storage.is_deleted |= !stays(storage.generation);
        }
    }
}

fn held<N: HoldsMachines>(node: &N) -> impl Iterator<Item = &StubStorage> {
    node.machines().filter_map(Lists::stub_storage)
}
