//! What can happen next in a state, and what it leads to.
//!
//! | move | when | leads to |
//! |------|------|----------|
//! | deliver | a message is in flight | a step of the receiver; if that is down the message is gone |
//! | deliver a copy | as above, within the budget | as above, and the message stays in flight |
//! | lose | as above, within the budget | the message is gone |
//! | ask | the asker's last request is answered or lost, or has no answer | a step of the process that is asked |
//! | sync | records are not durable | all of them are (group commit); the messages behind them leave |
//! | ring | an alarm is set, and the rule for alarms allows it | a step of the process |
//! | crash | within the budget | the disk keeps a prefix of what was not durable, one move for each prefix |
//! | lose the disk | within the budget | the process is down, and will begin with nothing |
//! | restart | the process is down | the durable state begins again with `Start` |
//! | tick | clocks are explored | each local clock goes on by its rate |
//!
//! A step that chooses leads to one state for each way to choose. Most moves lead to a state that was visited before, so
//! a move first gives a [`Change`] with the fingerprint that the next state has; the state is made when it is new.

use std::sync::Arc;

use quorate_model::{Instant, Pid};

use super::hosting::{Rules, Stimulus};
use super::local::{Host, Outcome, Output, StepCache};
use super::state::{FaultsUsed, Script, State};
use super::{Alarms, Clocks, Explorer, Faults};
use crate::cast::{AnyMessage, Outline, Status};
use crate::fingerprint::fingerprint;

#[derive(Clone, Copy, Debug)]
pub(super) enum Move {
    Deliver { flight: usize, keep: bool },
    Lose { flight: usize },
    Ask { asker: usize, operation: usize, index: usize },
    Sync { actor: usize },
    Ring { actor: usize, alarm: usize },
    Crash { actor: usize, kept: usize },
    LoseDisk { actor: usize },
    Start { actor: usize },
    Tick,
}

impl Move {
    /// Whether the move is a fault. Progress must not depend on faults.
    pub fn is_fault(&self) -> bool {
        matches!(
            self,
            Self::Lose { .. } | Self::Crash { .. } | Self::LoseDisk { .. } | Self::Deliver { keep: true, .. }
        )
    }
}

/// What a move changes.
pub(super) struct Change<'a> {
    pub made: Move,
    /// The fingerprint of the next state.
    pub print: u128,
    pub outcome: Option<(usize, &'a Outcome)>,
    /// The flight of which one copy leaves the network.
    landed: Option<usize>,
    /// The new progress of the scripts, if it changed.
    script: Option<Script>,
    spent: FaultsUsed,
    tick_count: u32,
    /// A bit for each output that is dropped: a late answer, or a message with too many copies in flight.
    pub dropped: u64,
}

pub(super) struct Stepper<'a> {
    pub outline: &'a Outline,
    pub faults: &'a Faults,
    pub clocks: Option<&'a Clocks>,
    pub host: Host<'a>,
    /// The process that each asker asks.
    asked: Vec<usize>,
    /// Which processes may crash, and which may lose their disks.
    crashable: Vec<bool>,
    losable: Vec<bool>,
}

impl<'a> Stepper<'a> {
    pub fn new(explorer: &'a Explorer<'_>) -> Self {
        let (outline, hosting, faults) = (explorer.outline, explorer.hosting, &explorer.faults);
        let rules = Rules {
            at_once: !faults.slow_disk.unwrap_or(faults.crashes > 0),
            keep_durable: faults.crashes > 0 || faults.disk_losses > 0 || hosting.compacts(),
            timed: explorer.clocks.is_some(),
            breaks_commit: explorer.breaks_commit,
        };
        let may_crash = |pid: &Pid| faults.crash_only.as_ref().is_none_or(|only| only.contains(pid));
        Self {
            outline,
            faults,
            clocks: explorer.clocks.as_ref(),
            host: Host { outline, hosting, rules },
            asked: outline.askers.iter().map(|asker| outline.asked_by(asker)).collect(),
            crashable: outline.pids.iter().map(may_crash).collect(),
            losable: outline.pids.iter().map(|pid| faults.disks.contains(pid)).collect(),
        }
    }

    /// The states after all processes have started, in their order: one for each way to give out clock rates, and for each sequence of
    /// choices. Each has a `T`, to which `note` shows what leads to that state.
    pub fn initial_states<T: Clone + Default>(&self, note: impl Fn(&mut T, &State, &Change<'_>)) -> Vec<(State, T)> {
        let count = self.outline.pids.len();
        let rates = self.clocks.map_or(1, |clocks| clocks.rates.len().pow(count as u32));
        let rates = u32::try_from(rates).expect("clock rates to the power of processes stay small");
        let actors: Vec<_> = (0..count).map(|index| self.host.unstarted(index)).collect();
        let script = Script::new(self.outline.askers.iter().map(|asker| asker.asks.len()).sum());
        let unstarted = |rates| (State::new(actors.clone(), script.clone(), rates), T::default());
        let mut states: Vec<_> = (0..rates).map(unstarted).collect();
        let mut cache = StepCache::default();
        for actor in 0..count {
            for (state, noted) in std::mem::take(&mut states) {
                self.changes(&state, Move::Start { actor }, &mut cache, |change| {
                    let mut noted = noted.clone();
                    note(&mut noted, &state, &change);
                    states.push((self.apply(&state, change), noted));
                });
            }
        }
        states
    }

    pub fn pid(&self, index: usize) -> Pid {
        self.outline.pids[index]
    }

    /// What the clock of process number `actor` says.
    pub fn now(&self, state: &State, actor: usize) -> Instant {
        state.now(self.clocks, actor)
    }

    /// All moves of `state`, in an order that depends on nothing but the path that led to it.
    pub fn moves(&self, state: &State, moves: &mut Vec<Move>) {
        moves.clear();
        for flight in 0..state.network.len() {
            moves.push(Move::Deliver { flight, keep: false });
        }
        let mut first = 0;
        for (asker, to) in self.asked.iter().enumerate() {
            let count = self.outline.askers[asker].asks.len();
            if state.actors[*to].is_up
                && let Some(index) = next_ask(&state.script, first, count)
            {
                moves.push(Move::Ask { asker, operation: first + index, index });
            }
            first += count;
        }
        for (actor, it) in state.actors.iter().enumerate() {
            if it.unsynced_count > 0 {
                moves.push(Move::Sync { actor });
            }
            if !it.is_up {
                moves.push(Move::Start { actor });
            }
        }
        let quiet = moves.is_empty();
        self.alarm_moves(state, quiet, moves);
        for flight in 0..state.network.len() {
            if state.spent.copies < self.faults.copies {
                moves.push(Move::Deliver { flight, keep: true });
            }
            if state.spent.losses < self.faults.losses {
                moves.push(Move::Lose { flight });
            }
        }
        if state.spent.crashes < self.faults.crashes {
            for (actor, it) in state.actors.iter().enumerate() {
                if it.is_up && self.crashable[actor] {
                    moves.extend((0..=it.unsynced_count).map(|kept| Move::Crash { actor, kept }));
                }
            }
        }
        if state.spent.disk_losses < self.faults.disk_losses {
            let losing = (0..state.actors.len()).filter(|at| self.losable[*at] && state.actors[*at].is_up);
            moves.extend(losing.map(|actor| Move::LoseDisk { actor }));
        }
    }

    fn alarm_moves(&self, state: &State, quiet: bool, moves: &mut Vec<Move>) {
        let budget = self.faults.alarms_max.is_none_or(|most| state.spent.alarms < most);
        if budget && (self.faults.alarms == Alarms::AnyTime || (self.faults.alarms == Alarms::WhenQuiet && quiet)) {
            for (actor, it) in state.actors.iter().enumerate() {
                let now = self.now(state, actor);
                let due = (0..it.alarms.len()).filter(|alarm| self.clocks.is_none() || it.alarms[*alarm].start <= now);
                moves.extend(due.map(|alarm| Move::Ring { actor, alarm }));
            }
        }
        if let Some(clocks) = self.clocks
            && state.tick_count < clocks.tick_max
        {
            let overdue = state.actors.iter().enumerate().any(|(actor, it)| {
                let now = self.now(state, actor);
                it.alarms.iter().any(|alarm| alarm.end <= now)
            });
            if !overdue || self.faults.alarms == Alarms::Never {
                moves.push(Move::Tick);
            }
        }
    }

    /// Gives `visit` what `made` changes, once for each way to choose.
    pub fn changes(&self, state: &State, made: Move, cache: &mut StepCache, mut visit: impl FnMut(Change<'_>)) {
        let (mut landed, mut spent, mut tick_count, mut script) = (None, state.spent, state.tick_count, None);
        let (actor, stimulus) = match made {
            Move::Deliver { flight, keep } => {
                spent.copies += u16::from(keep);
                landed = (!keep).then_some(flight);
                let flight = &state.network[flight];
                let to = usize::from(flight.to);
                let from = self.pid(flight.from.into());
                let stimulus = Stimulus::Message { from, message: &flight.message, print: flight.print };
                (state.actors[to].is_up.then_some(to), stimulus)
            }
            Move::Lose { flight } => {
                spent.losses += 1;
                landed = Some(flight);
                (None, Stimulus::Sync)
            }
            Move::Ask { asker, operation, index } => {
                let mut asked = Script::clone(&state.script);
                asked.progress[operation].before = asked.answered();
                let who = &self.outline.askers[asker];
                asked.progress[operation].status = if who.waits { Status::Open } else { Status::Unknown };
                script = Some(asked);
                // The fingerprint of a request consists of the asker's number and the position in its script.
                let print = fingerprint(&(u64::MAX, asker, index));
                let stimulus = Stimulus::Message { from: who.pid, message: &who.asks[index], print };
                (Some(self.asked[asker]), stimulus)
            }
            Move::Sync { actor } => (Some(actor), Stimulus::Sync),
            Move::Ring { actor, alarm } => {
                spent.alarms += u16::from(self.faults.alarms_max.is_some());
                (Some(actor), Stimulus::Ring { alarm })
            }
            Move::Crash { actor, kept } => {
                spent.crashes += 1;
                script = self.script_after_crash(state, actor);
                (Some(actor), Stimulus::Crash { kept })
            }
            Move::LoseDisk { actor } => {
                spent.disk_losses += 1;
                script = self.script_after_crash(state, actor);
                (Some(actor), Stimulus::LoseDisk { nth: spent.disk_losses.into() })
            }
            Move::Start { actor } => (Some(actor), Stimulus::Start),
            Move::Tick => {
                tick_count += 1;
                (None, Stimulus::Sync)
            }
        };
        let change = Change { made, print: 0, outcome: None, landed, script, spent, tick_count, dropped: 0 };
        let Some(actor) = actor else {
            return visit(self.finish(state, change));
        };
        let now = self.now(state, actor);
        let outcomes = cache.outcomes(&self.host, actor, &state.actors[actor], now, &stimulus);
        for outcome in &outcomes[1..] {
            let script = change.script.clone();
            visit(self.finish(state, Change { script, outcome: Some((actor, outcome)), ..change }));
        }
        visit(self.finish(state, Change { outcome: Some((actor, &outcomes[0])), ..change }));
    }

    /// Marks the outcome of all open requests to a crashed process as unknown.
    fn script_after_crash(&self, state: &State, actor: usize) -> Option<Script> {
        let mut script = None;
        let mut first = 0;
        for (asker, to) in self.outline.askers.iter().zip(&self.asked) {
            let range = first..first + asker.asks.len();
            first = range.end;
            for at in range {
                if *to == actor && matches!(state.script.progress[at].status, Status::Open) {
                    let script = script.get_or_insert_with(|| Script::clone(&state.script));
                    script.progress[at].status = Status::Unknown;
                }
            }
        }
        script
    }

    /// Decides which outputs are dropped, and computes the fingerprint of the next state.
    fn finish<'c>(&self, state: &State, mut change: Change<'c>) -> Change<'c> {
        let mut print = state.print;
        if let Some(flight) = change.landed {
            print = print.wrapping_sub(state.network[flight].print);
        }
        if let Some((actor, outcome)) = change.outcome {
            print = print.wrapping_sub(state.actors[actor].print).wrapping_add(outcome.actor.print);
            assert!(outcome.outputs.len() <= 64, "a step of an explored process tells at most 64 things");
            for (at, output) in outcome.outputs.iter().enumerate() {
                match output {
                    Output::Message(flight) => {
                        let same = |it: &Output| matches!(it, Output::Message(it) if it.print == flight.print);
                        let sent = outcome.outputs[..at].iter().filter(|it| same(it)).count();
                        let copies = self.copies_in_flight(state, change.landed, flight.print) + sent;
                        if copies >= self.faults.same_max.into() {
                            change.dropped |= 1 << at;
                        } else {
                            print = print.wrapping_add(flight.print);
                        }
                    }
                    Output::Answer { asker, answer, print } => {
                        let script = change.script.get_or_insert_with(|| Script::clone(&state.script));
                        if !self.take_answer(script, *asker, answer, *print) {
                            change.dropped |= 1 << at;
                        }
                    }
                    Output::Gone { .. } => change.dropped |= 1 << at,
                }
            }
        }
        if let Some(script) = &mut change.script {
            script.update_fingerprint();
            print = print.wrapping_sub(state.script.print).wrapping_add(script.print);
        }
        print = print.wrapping_sub(spent_print(state.spent, state.tick_count));
        change.print = print.wrapping_add(spent_print(change.spent, change.tick_count));
        change
    }

    fn copies_in_flight(&self, state: &State, landed: Option<usize>, print: u128) -> usize {
        let found = state.network.iter().position(|flight| flight.print == print);
        found.map_or(0, |at| usize::from(state.network[at].copies) - usize::from(landed == Some(at)))
    }

    /// Records the answer if it matches the asker's open request, and returns whether it did.
    fn take_answer(&self, script: &mut Script, asker: usize, answer: &Arc<AnyMessage>, print: u128) -> bool {
        let first: usize = self.outline.askers[..asker].iter().map(|asker| asker.asks.len()).sum();
        let asks = &self.outline.askers[asker].asks;
        let open = (0..asks.len()).find(|at| matches!(script.progress[first + at].status, Status::Open));
        let Some(at) = open.filter(|&at| self.outline.answers(&asks[at], answer)) else { return false };
        script.progress[first + at].status = Status::Answered(Arc::clone(answer));
        script.progress[first + at].answer_print = print;
        true
    }

    /// The state after a change.
    pub fn apply(&self, state: &State, change: Change<'_>) -> State {
        let mut next = state.clone();
        if let Some(flight) = change.landed {
            next.land(flight);
        }
        if let Some((actor, outcome)) = change.outcome {
            next.actors[actor] = Arc::clone(&outcome.actor);
            for (at, output) in outcome.outputs.iter().enumerate() {
                if let Output::Message(flight) = output
                    && change.dropped & (1 << at) == 0
                {
                    next.launch(flight.clone());
                }
            }
        }
        if let Some(script) = change.script {
            next.script = Arc::new(script);
        }
        next.spent = change.spent;
        next.tick_count = change.tick_count;
        next.print = change.print;
        next
    }
}

fn spent_print(spent: FaultsUsed, tick_count: u32) -> u128 {
    fingerprint(&(spent, tick_count))
}

/// The index within its script of the operation that an asker can ask now.
fn next_ask(script: &Script, first: usize, count: usize) -> Option<usize> {
    for index in 0..count {
        match script.progress[first + index].status {
            Status::Waiting => return Some(index),
            Status::Open => return None,
            Status::Unknown | Status::Answered(_) => {}
        }
    }
    None
}
