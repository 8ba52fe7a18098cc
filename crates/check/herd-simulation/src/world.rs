//! All that a history consists of, under one lock. Only one task runs at a time, so nobody ever waits for that lock.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::Range;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use quorate_checker::simulate::Draw;
use quorate_herd::time::Instant;
use tokio::sync::Notify;

use crate::code::Functions;
use crate::faults::Faults;
use crate::growth::Homes;
use crate::judge::Judge;
use crate::limits::Limited;
use crate::lists::Listed;
use crate::messages::Messages;
use crate::node::{NODE_COUNT, Node};
use crate::progress::Calls;
use crate::services::Services;
use crate::store::{FIRST_SHARD_COUNT, SHARD_COUNT, Shard};
use crate::timers::Timers;
use crate::workers::Deliveries;
use crate::{Flaw, Guarantee, History, Mutant, Settings, Totals, lock};

pub struct World {
    pub settings: Settings,
    begun: Instant,
    state: Mutex<State>,
    /// Told when a node has learned who the head of a shard is.
    pub heads: Notify,
    /// Told when a stall ends.
    pub resumed: Notify,
    /// Told when a store is created.
    pub created: Notify,
    /// Told when a lock is released.
    pub unlocked: Notify,
}

pub struct State {
    pub draw: Draw,
    pub faults: Faults,
    pub nodes: Vec<Node>,
    pub shards: Vec<Shard>,
    pub services: Services,
    pub judge: Judge,
    pub deliveries: Deliveries,
    pub timers: Timers,
    pub steady: Calls,
    pub homes: Homes,
    /// How many shards have a store.
    pub store_count: usize,
    pub listed: Listed,
    /// Whether this history has limits, signals, triggers and status events. They need the newest feature level.
    pub is_connected: bool,
    /// Whether some of its workflows are code, which needs the same.
    pub has_code: bool,
    pub functions: Functions,
    /// The id of each decision of a journal, by the id of what it follows.
    pub next_decisions: BTreeMap<String, String>,
    pub limited: Limited,
    pub messages: Messages,
    pub log: Log,
}

/// What is reported of a history.
pub struct Log {
    begun: Instant,
    lines: Option<Vec<String>>,
    claim: Option<Guarantee>,
    pub totals: Totals,
    pub flaw: Option<Flaw>,
}

impl World {
    pub fn new(seed: u64, settings: Settings) -> Self {
        let begun = Instant::now();
        let mut draw = Draw::seeded(seed, 0);
        let lines = settings.is_traced.then(Vec::new);
        let faults = Faults::draw(&mut draw);
        let is_old =
            faults.has_upgrade || matches!(settings.mutant, Some(Mutant::LeavesChildren | Mutant::TrustsWallClock));
        let state = State {
            is_connected: !is_old && seed.is_multiple_of(3),
            has_code: !is_old && seed.is_multiple_of(3) && seed % 12 < 6,
            functions: Functions::new(),
            next_decisions: BTreeMap::new(),
            limited: Limited::default(),
            messages: Messages::default(),
            faults,
            nodes: (0..NODE_COUNT).map(|_| Node::draw(&mut draw)).collect(),
            shards: (0..SHARD_COUNT).map(|_| Shard::draw(&mut draw)).collect(),
            services: Services::default(),
            judge: Judge::default(),
            deliveries: Deliveries::default(),
            timers: Timers::default(),
            steady: Calls::default(),
            homes: Homes::default(),
            store_count: FIRST_SHARD_COUNT,
            listed: Listed::default(),
            log: Log { begun, lines, claim: settings.claim, totals: Totals::default(), flaw: None },
            draw,
        };
        Self {
            settings,
            begun,
            state: Mutex::new(state),
            heads: Notify::new(),
            resumed: Notify::new(),
            created: Notify::new(),
            unlocked: Notify::new(),
        }
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// The true time since the history began.
    pub fn elapsed(&self) -> Duration {
        self.begun.elapsed()
    }

    pub fn below(&self, bound: usize) -> usize {
        self.state().draw.below(bound as u64) as usize
    }

    pub fn one_in(&self, count: usize) -> bool {
        self.below(count) == 0
    }

    /// A time within a range of milliseconds.
    pub fn millis(&self, range: Range<u64>) -> Duration {
        Duration::from_millis(range.start + self.state().draw.below(range.end - range.start))
    }

    pub fn note(&self, line: impl Display) {
        self.state().log.note(line);
    }

    /// Ends the history.
    pub fn finish(&self, panic: Option<String>) -> History {
        let mut state = self.state();
        if let Some(words) = panic {
            state.log.refute(Guarantee::Assertions, words);
        }
        for node in &mut state.nodes {
            node.process = None; // it refers to the world
        }
        let totals = Totals { simulated: self.elapsed(), ..state.log.totals.clone() };
        History { flaw: state.log.flaw.take(), totals, trace: state.log.lines.take().unwrap_or_default() }
    }
}

impl Log {
    pub fn elapsed(&self) -> Duration {
        self.begun.elapsed()
    }

    pub fn note(&mut self, line: impl Display) {
        if let Some(lines) = &mut self.lines {
            lines.push(format!("{:8.3}  {line}", self.begun.elapsed().as_secs_f64()));
        }
    }

    pub fn fault(&mut self, kind: &'static str, detail: impl Display) {
        *self.totals.faults.entry(kind).or_default() += 1;
        self.note(format_args!("FAULT {kind}: {detail}"));
    }

    pub fn reach(&mut self, outcome: &'static str) {
        *self.totals.outcomes.entry(outcome).or_default() += 1;
    }

    pub fn refute(&mut self, claim: Guarantee, reason: String) {
        if self.claim.is_some_and(|only| only != claim) && claim != Guarantee::Assertions {
            return;
        }
        let flaw = Flaw { claim, reason };
        self.note(format_args!("REFUTED {flaw}"));
        self.flaw.get_or_insert(flaw);
    }
}
