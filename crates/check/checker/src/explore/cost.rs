//! What each operation costs when it runs alone and nothing fails: counted, not estimated.
//!
//! Messages arrive in the order in which they were sent, records become durable as soon as nothing else can happen at
//! once, no alarm rings, and the first of all choices is made.

use std::collections::VecDeque;
use std::sync::Arc;

use quorate_model::{Instant, Service};

use super::hosting::{Rules, Stimulus};
use super::local::{Host, Output};
use super::state::{Actor, Flight};
use super::{Explorable, Explorer};
use crate::cast::Cast;

/// A run that sends more messages than this for one operation is taken to have no end.
const MESSAGES_MAX: u64 = 100_000;

/// What one operation costs, from the request until everything has come to rest.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Cost {
    /// Messages between processes of the cast, without the asker's request and its answer.
    pub messages: u64,
    /// Those of them that go from one node to another.
    pub messages_between_nodes: u64,
    /// Message delays from the request to the answer: the longest chain of messages of which one caused the next.
    pub delays: u64,
    /// Records that became durable.
    pub durable_writes: u64,
    /// The longest sequence of durable writes between request and answer in which each waited for the previous one.
    pub writes_in_sequence: u64,
    /// Whether it was answered.
    pub answered: bool,
}

/// The longest chains of messages and of writes that led to a moment.
#[derive(Clone, Copy, Default)]
struct Depth {
    delays: u64,
    writes: u64,
}

/// The cost of each operation of the scripts, asker by asker, run one after the other.
///
/// # Panics
/// If an operation sends messages without end, or to a pid that is neither in the cast nor absent.
#[must_use]
pub fn cost<P: Explorable>(cast: &Cast<P>) -> Vec<Cost> {
    costs(&Explorer::new(cast))
}

fn costs(&Explorer { outline, hosting, .. }: &Explorer<'_>) -> Vec<Cost> {
    let host = Host { outline, hosting, rules: Rules::default() };
    let count = outline.pids.len();
    let actors = (0..count).map(|index| host.unstarted(index)).collect();
    let depths = vec![Depth::default(); count];
    let mut run = Run { host, actors, depths, in_flight: VecDeque::new(), cost: Cost::default(), asker: None };
    for index in 0..count {
        run.step(index, &Stimulus::Start);
    }
    run.come_to_rest();
    let mut costs = Vec::new();
    for (number, asker) in outline.askers.iter().enumerate() {
        for message in &asker.asks {
            run.cost = Cost::default();
            run.asker = Some(number);
            run.depths.fill(Depth::default());
            run.step(outline.asked_by(asker), &Stimulus::Message { from: asker.pid, message, print: 0 });
            run.come_to_rest();
            costs.push(run.cost);
        }
    }
    costs
}

struct Run<'a> {
    host: Host<'a>,
    actors: Vec<Arc<Actor>>,
    depths: Vec<Depth>,
    in_flight: VecDeque<(Flight, Depth)>,
    cost: Cost,
    asker: Option<usize>,
}

impl Run<'_> {
    fn step(&mut self, index: usize, stimulus: &Stimulus<'_>) {
        let outcome = self.host.outcomes(index, &self.actors[index], Instant::default(), stimulus).swap_remove(0);
        self.actors[index] = outcome.actor;
        self.cost.durable_writes += outcome.synced_count as u64;
        let (pids, depth) = (&self.host.outline.pids, self.depths[index]);
        for output in outcome.outputs {
            let to = match output {
                Output::Message(flight) => {
                    let to = pids[usize::from(flight.to)];
                    self.in_flight.push_back((flight, Depth { delays: depth.delays + 1, ..depth }));
                    to
                }
                Output::Gone { to, .. } if to.service != Service::Outside => to,
                Output::Answer { asker, .. } if self.asker == Some(asker) && !self.cost.answered => {
                    self.cost =
                        Cost { delays: depth.delays, writes_in_sequence: depth.writes, answered: true, ..self.cost };
                    continue;
                }
                Output::Answer { .. } | Output::Gone { .. } => continue,
            };
            self.cost.messages += 1;
            self.cost.messages_between_nodes += u64::from(pids[index].node != to.node);
            assert!(self.cost.messages <= MESSAGES_MAX, "one operation sends messages without end");
        }
    }

    fn come_to_rest(&mut self) {
        loop {
            while let Some((Flight { from, to, print, message, .. }, depth)) = self.in_flight.pop_front() {
                let (from, to) = (self.host.outline.pids[usize::from(from)], usize::from(to));
                let before = self.depths[to];
                self.depths[to] =
                    Depth { delays: before.delays.max(depth.delays), writes: before.writes.max(depth.writes) };
                self.step(to, &Stimulus::Message { from, message: &message, print });
            }
            let unsynced: Vec<_> = (0..self.actors.len()).filter(|at| self.actors[*at].unsynced_count > 0).collect();
            if unsynced.is_empty() {
                return;
            }
            for index in unsynced {
                self.depths[index].writes += 1;
                self.step(index, &Stimulus::Sync);
            }
        }
    }
}
