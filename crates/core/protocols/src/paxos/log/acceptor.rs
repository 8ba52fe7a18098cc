//! The acceptor: what a member has promised, and what it voted for in each slot. All of it is durable.
//!
//! The votes are also the log: if a member knows that a slot is chosen, its vote there holds the chosen item.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::super::ballot::Ballot;
use super::message::{Batch, Item, Vote, Votes};

/// Promises and votes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) struct Acceptor<C> {
    /// Whether it has all promises and votes that it ever gave.
    remembers: bool,
    promised: Ballot,
    /// The slots up to this one are applied, and their votes are forgotten.
    base: u64,
    /// The records say that the slots up to this one are chosen. Those after `base` have votes, which hold the chosen items.
    marked: u64,
    votes: BTreeMap<u64, Vote<C>>,
}

impl<C: Clone> Acceptor<C> {
    /// An acceptor with no promise and no votes after slot `base`. It does not know yet whether it has lost any.
    pub fn new(base: u64) -> Self {
        Self { remembers: false, promised: Ballot::default(), base, marked: base, votes: BTreeMap::new() }
    }

    /// Whether it has all promises and votes that it ever gave.
    pub fn remembers(&self) -> bool {
        self.remembers
    }

    /// Restores the promise and the votes that other members reported. Keeps votes of higher ballots that it has learned meanwhile.
    pub fn recall(&mut self, promised: Ballot, votes: Votes<C>) {
        self.remembers = true;
        self.promise(promised);
        for (slot, vote) in votes {
            self.promise(vote.ballot);
            if slot > self.base && self.get(slot).is_none_or(|known| known.ballot < vote.ballot) {
                self.votes.insert(slot, vote);
            }
        }
    }

    /// The highest promised ballot. The acceptor takes part in no lower one.
    pub fn promised(&self) -> Ballot {
        self.promised
    }

    /// The slot before the first that may be held.
    pub fn base(&self) -> u64 {
        self.base
    }

    /// The last slot that it voted in, or that was applied.
    pub fn last(&self) -> u64 {
        self.votes.last_key_value().map_or(self.base, |(slot, _)| *slot)
    }

    /// Raises the promise to `ballot`.
    pub fn promise(&mut self, ballot: Ballot) {
        self.promised = self.promised.max(ballot);
    }

    /// Votes for `items` in the slots from `first` on.
    pub fn vote(&mut self, ballot: Ballot, first: u64, items: &[Item<C>]) {
        self.promise(ballot); // a vote implies a promise
        for (slot, item) in (first..).zip(items).filter(|(slot, _)| *slot > self.base) {
            self.votes.insert(slot, Vote { ballot, item: item.clone() });
        }
    }

    /// Notes that the votes in `ballot` before slot `end` are chosen. It stops at the first slot without such a vote.
    pub fn mark(&mut self, ballot: Ballot, end: u64) {
        while self.marked + 1 < end && self.voted_in(self.marked + 1, ballot) {
            self.marked += 1;
        }
    }

    /// The last slot that the records show to be chosen.
    pub fn marked(&self) -> u64 {
        self.marked
    }

    /// The vote in `slot`, if there was one and it is held.
    pub fn get(&self, slot: u64) -> Option<&Vote<C>> {
        self.votes.get(&slot)
    }

    /// Whether it voted in `slot` in this ballot.
    pub fn voted_in(&self, slot: u64, ballot: Ballot) -> bool {
        self.votes.get(&slot).is_some_and(|vote| vote.ballot == ballot)
    }

    /// The votes after `slot`, with their slots.
    pub fn after(&self, slot: u64) -> impl Iterator<Item = (u64, &Vote<C>)> {
        self.votes.range(slot.saturating_add(1)..).map(|(slot, vote)| (*slot, vote))
    }

    /// The consecutive items after `slot` and up to `last`, up to a total weight of `weight_max`. The first item may exceed it.
    pub fn batch_after(&self, slot: u64, last: u64, weight_max: usize, weight: impl Fn(&Item<C>) -> usize) -> Batch<C> {
        let mut total = 0;
        let mut batch = Vec::new();
        for (next, (at, vote)) in (slot + 1..=last).zip(self.after(slot)) {
            total += weight(&vote.item);
            if at != next || (total > weight_max && !batch.is_empty()) {
                break;
            }
            batch.push(vote.item.clone());
        }
        batch.into()
    }

    /// Forgets the votes up to `slot`, which were applied.
    pub fn forget(&mut self, slot: u64) {
        if slot > self.base {
            self.votes = self.votes.split_off(&(slot + 1));
            self.base = slot;
            self.marked = self.marked.max(slot);
        }
    }

    /// Removes the oldest vote and returns it.
    pub fn forget_first(&mut self) -> Option<Vote<C>> {
        let (slot, vote) = self.votes.pop_first()?;
        self.base = slot;
        self.marked = self.marked.max(slot);
        Some(vote)
    }
}
