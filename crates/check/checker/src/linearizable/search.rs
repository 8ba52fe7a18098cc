//! The search for a linear order: Wing and Gong's, with Lowe's memory of dead ends.
//!
//! Calls and returns stand in one list, in the order of time. Walk it: a call whose answer fits the present state is
//! taken out together with its return, and the walk begins again at the front. Meeting a return means that its call
//! should have been taken and could not be: the last decision is taken back. A pair (operations taken, state) that was
//! met before is a dead end.
//!
//! A call that the spec calls free ([`Spec::is_free`]) is taken before any other, and is no decision: if nothing follows
//! from there, nothing follows from the place before it.
//!
//! The memory holds 128-bit fingerprints of such pairs, so that a step costs the same in a long history as in a short
//! one. Two different pairs share a fingerprint, and a good order could be missed, with odds of n^2 / 2^129 for n pairs:
//! below 1e-23 for a billion.

use std::hash::Hash;

use hashbrown::HashSet;

use super::{Spec, Timed, Verdict};
use crate::fingerprint::{Fingerprinter, PlainHash, fingerprint};

const NONE: u32 = u32::MAX;

/// Judges a history.
pub fn check<S: Spec>(spec: &S, calls: &[Timed<S::Op, S::Ret>]) -> Verdict {
    check_within(spec, calls, usize::MAX)
}

/// Judges a history, and gives up after `states_max` steps of the search.
pub fn check_within<S: Spec>(spec: &S, calls: &[Timed<S::Op, S::Ret>], states_max: usize) -> Verdict {
    let mut search = Search::new(spec, calls);
    let mut from = search.list.front();
    while search.list.left > 0 {
        if search.steps >= states_max {
            return Verdict::Unfinished;
        }
        if search.place(from) {
            from = search.list.front();
        } else if let Some(next) = search.take_back() {
            from = next;
        } else {
            return Verdict::Not { longest: search.longest, stuck: search.stuck };
        }
    }
    Verdict::Linearizable(search.taken.iter().map(|taken| taken.call as usize).collect())
}

/// An operation that has its place in the order.
struct Taken<S> {
    at: u32,
    call: u32,
    /// The state before it.
    before: S,
    is_free: bool,
}

struct Search<'a, S: Spec> {
    spec: &'a S,
    calls: &'a [Timed<S::Op, S::Ret>],
    list: List,
    state: S::State,
    taken: Vec<Taken<S::State>>,
    /// The fingerprint of the set of operations in `taken`.
    taken_print: u128,
    seen: HashSet<u128, PlainHash>,
    steps: usize,
    longest: Vec<usize>,
    /// The length of the common prefix of `taken` and `longest`.
    agree: usize,
    stuck: usize,
}

impl<'a, S: Spec> Search<'a, S> {
    fn new(spec: &'a S, calls: &'a [Timed<S::Op, S::Ret>]) -> Self {
        Self {
            spec,
            calls,
            list: List::new(calls),
            state: spec.initial(),
            taken: Vec::new(),
            taken_print: 0,
            seen: HashSet::default(),
            steps: 0,
            longest: Vec::new(),
            agree: 0,
            stuck: 0,
        }
    }

    /// Takes the next call, starting at `from`, that fits and leads to an unvisited state. Returns whether there was one.
    fn place(&mut self, from: u32) -> bool {
        // The search resumes at a later entry only after it has found no free call at this position.
        if from == self.list.front()
            && let Some((at, after)) = self.free()
        {
            return self.take(at, after, true);
        }
        let mut at = from;
        loop {
            assert!(at != NONE, "a return is met before the list ends while one is left");
            let Entry { call, is_return, mate, next, .. } = self.list.entries[at as usize];
            if is_return {
                self.record(call);
                return false;
            }
            // An unknown outcome that changes nothing here may as well have had none: taking it cannot help.
            let may_help =
                |search: &Self, after: &S::State| *after != search.state && search.allows_next_return(at, after);
            if let Some(after) = self.step(call).filter(|after| mate != NONE || may_help(self, after))
                && self.take(at, after, false)
            {
                return true;
            }
            at = next;
        }
    }

    /// Whether the first return after entry `at` can still be explained from `state`. Without this, the search would try calls of unknown
    /// outcome in all their orders.
    fn allows_next_return(&self, mut at: u32, state: &S::State) -> bool {
        while !self.list.entries[at as usize].is_return {
            at = self.list.entries[at as usize].next;
        }
        let Timed { op, ret, .. } = &self.calls[self.list.entries[at as usize].call as usize];
        ret.as_ref().is_none_or(|ret| self.spec.may_still_answer(state, op, ret))
    }

    fn free(&mut self) -> Option<(u32, S::State)> {
        let mut at = self.list.front();
        while at != NONE && !self.list.entries[at as usize].is_return {
            let Entry { call, next, .. } = self.list.entries[at as usize];
            if self.spec.is_free(&self.calls[call as usize].op)
                && let Some(after) = self.step(call)
            {
                return Some((at, after));
            }
            at = next;
        }
        None
    }

    fn step(&mut self, call: u32) -> Option<S::State> {
        self.steps += 1;
        let timed = &self.calls[call as usize];
        self.spec.step(&self.state, &timed.op, timed.ret.as_ref())
    }

    /// Takes a call, unless the search was there already.
    fn take(&mut self, at: u32, after: S::State, is_free: bool) -> bool {
        let call = self.list.entries[at as usize].call;
        let print = self.taken_print ^ print_of(call);
        if !self.seen.insert(print ^ fingerprint(&after)) {
            return false;
        }
        self.taken_print = print;
        self.taken.push(Taken { at, call, before: std::mem::replace(&mut self.state, after), is_free });
        self.list.take(at);
        true
    }

    /// Undoes the last decision and the free calls after it. Returns where the search resumes, or `None` if no decision is left.
    fn take_back(&mut self) -> Option<u32> {
        while let Some(Taken { at, call, before, is_free }) = self.taken.pop() {
            self.taken_print ^= print_of(call);
            self.state = before;
            self.list.put_back(at);
            self.agree = self.agree.min(self.taken.len());
            if !is_free {
                return Some(self.list.entries[at as usize].next);
            }
        }
        None
    }

    /// Remembers the longest order so far, and the call that could not follow it.
    fn record(&mut self, stuck: u32) {
        if self.taken.len() >= self.longest.len() {
            self.longest.truncate(self.agree);
            self.longest.extend(self.taken[self.agree..].iter().map(|taken| taken.call as usize));
            (self.agree, self.stuck) = (self.taken.len(), stuck as usize);
        }
    }
}

fn print_of(call: u32) -> u128 {
    let mut hasher = Fingerprinter::seeded(0x6361_6c6c);
    call.hash(&mut hasher);
    hasher.print()
}

struct Entry {
    call: u32,
    is_return: bool,
    /// Where the return of this call stands; none when the outcome is not known.
    mate: u32,
    previous: u32,
    next: u32,
}

/// Calls and returns in the order of time, without those that are taken. Entry 0 is the head.
struct List {
    entries: Vec<Entry>,
    /// Calls with a known outcome that are not taken yet.
    left: usize,
}

impl List {
    fn new<O, R>(calls: &[Timed<O, R>]) -> Self {
        assert!(calls.len() < (NONE / 2) as usize, "a history has fewer than two thousand million operations");
        // At the same time, calls stand before returns: then they overlap.
        let mut order: Vec<(u64, bool, u32)> = Vec::with_capacity(calls.len() * 2);
        for (index, call) in calls.iter().enumerate() {
            order.push((call.invoked, false, index as u32));
            if call.ret.is_some() {
                order.push((call.returned.max(call.invoked), true, index as u32));
            }
        }
        order.sort_unstable();
        let mut entries = vec![Entry { call: NONE, is_return: false, mate: NONE, previous: NONE, next: NONE }];
        let mut called_at = vec![NONE; calls.len()];
        let mut left = 0;
        for (_, is_return, call) in order {
            let at = entries.len() as u32;
            entries.push(Entry { call, is_return, mate: NONE, previous: at - 1, next: NONE });
            entries[at as usize - 1].next = at;
            if is_return {
                entries[called_at[call as usize] as usize].mate = at;
                left += 1;
            } else {
                called_at[call as usize] = at;
            }
        }
        Self { entries, left }
    }

    fn front(&self) -> u32 {
        self.entries[0].next
    }

    fn unlink(&mut self, at: u32) {
        let Entry { previous, next, .. } = self.entries[at as usize];
        self.entries[previous as usize].next = next;
        if next != NONE {
            self.entries[next as usize].previous = previous;
        }
    }

    fn relink(&mut self, at: u32) {
        let Entry { previous, next, .. } = self.entries[at as usize];
        self.entries[previous as usize].next = at;
        if next != NONE {
            self.entries[next as usize].previous = at;
        }
    }

    fn take(&mut self, at: u32) {
        self.unlink(at);
        let mate = self.entries[at as usize].mate;
        if mate != NONE {
            self.unlink(mate);
            self.left -= 1;
        }
    }

    fn put_back(&mut self, at: u32) {
        let mate = self.entries[at as usize].mate;
        if mate != NONE {
            self.relink(mate);
            self.left += 1;
        }
        self.relink(at);
    }
}
