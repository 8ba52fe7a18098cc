//! The steps of a single process.
//!
//! A step depends only on the process, the state that its host keeps for it, and the event. A large state space repeats the same few
//! thousand steps, so the explorer caches their outcomes. As a result, equal processes in different states share one object.

use std::hash::Hasher;
use std::sync::Arc;

use hashbrown::HashMap;
use quorate_model::{Choose, Instant, Pid, Service};

use super::hosting::{Hosting, Rules, Stimulus};
use super::state::{Actor, Flight};
use crate::cast::{AnyMessage, Outline};
use crate::fingerprint::{Fingerprinter, PlainHash, fingerprint};

/// The most steps in the cache. A full cache is cleared.
const CACHE_LEN_MAX: usize = 1 << 20;

/// The result of a step.
pub(super) struct Outcome {
    pub actor: Arc<Actor>,
    pub synced_count: usize,
    /// The messages that the process sent, in order.
    pub outputs: Vec<Output>,
}

/// A message that a process sent.
pub(super) enum Output {
    Message(Flight),
    /// A message to the asker with this number.
    Answer {
        asker: usize,
        answer: Arc<AnyMessage>,
        print: u128,
    },
    /// A message to a pid at which no process runs.
    Gone {
        to: Pid,
        message: Arc<AnyMessage>,
    },
}

/// Takes the steps of the processes of a cast.
pub(super) struct Host<'a> {
    pub outline: &'a Outline,
    pub hosting: &'a dyn Hosting,
    pub rules: Rules,
}

/// The outcomes of steps, by the fingerprint of each step.
#[derive(Default)]
pub(super) struct StepCache(HashMap<u128, Vec<Outcome>, PlainHash>);

impl StepCache {
    /// See [`Host::outcomes`].
    pub fn outcomes(
        &mut self,
        host: &Host<'_>,
        index: usize,
        actor: &Actor,
        now: Instant,
        stimulus: &Stimulus<'_>,
    ) -> &[Outcome] {
        if self.0.len() >= CACHE_LEN_MAX {
            self.0.clear();
        }
        self.0.entry(step_print(actor, now, stimulus)).or_insert_with(|| host.outcomes(index, actor, now, stimulus))
    }
}

/// The fingerprint of a process covers its place in the cast, and that of a message its receiver.
fn step_print(actor: &Actor, now: Instant, stimulus: &Stimulus<'_>) -> u128 {
    let mut hasher = Fingerprinter::seeded(now.0);
    hasher.write_u128(actor.print);
    match stimulus {
        Stimulus::Start => hasher.write_u8(0),
        Stimulus::Message { print, .. } => hasher.write_u128(*print),
        Stimulus::Ring { alarm } => {
            hasher.write_u8(1);
            hasher.write_usize(*alarm);
        }
        Stimulus::Sync => hasher.write_u8(2),
        Stimulus::LoseDisk { nth } => {
            hasher.write_u8(3);
            hasher.write_u64(*nth);
        }
        Stimulus::Crash { kept } => hasher.write_u64(4 + *kept as u64),
    }
    hasher.print()
}

impl Host<'_> {
    /// Process number `index` before its first start.
    pub fn unstarted(&self, index: usize) -> Arc<Actor> {
        Arc::new(self.hosting.unstarted(self.rules, index))
    }

    /// The outcomes of a step, one for each way to choose. The first one makes the first of all choices.
    pub fn outcomes(&self, index: usize, actor: &Actor, now: Instant, stimulus: &Stimulus<'_>) -> Vec<Outcome> {
        let mut outcomes = Vec::with_capacity(1);
        let mut chance = ScriptedChoices::default();
        loop {
            let step = self.hosting.step(self.rules, index, actor, now, stimulus, &mut chance);
            let outputs = step.sent.into_iter().map(|(to, message, print)| self.output(index, to, message, print));
            let outputs = outputs.collect();
            outcomes.push(Outcome { actor: Arc::new(step.actor), synced_count: step.synced_count, outputs });
            if !chance.advance() {
                return outcomes;
            }
        }
    }

    fn output(&self, index: usize, to: Pid, message: AnyMessage, print: u128) -> Output {
        let message = Arc::new(message);
        match (self.outline.asker_at(to), self.outline.index_of(to)) {
            (Some(asker), _) => Output::Answer { asker, print, answer: message },
            (None, Some(target)) => {
                let (from, to) = (index as u16, target as u16);
                Output::Message(Flight { from, to, copies: 1, print: fingerprint(&(from, to, print)), message })
            }
            (None, None) => {
                let is_expected = to.service == Service::Outside || self.outline.absent.contains(&to);
                assert!(is_expected, "{} tells {to}, who is neither in the cast nor absent", self.outline.pids[index]);
                Output::Gone { to, message }
            }
        }
    }
}

/// A source of choices that enumerates all sequences of choices, one per run of a step.
#[derive(Default)]
struct ScriptedChoices {
    script: Vec<(usize, usize)>,
    at: usize,
}

impl Choose for ScriptedChoices {
    fn choose(&mut self, count: usize) -> usize {
        if self.at == self.script.len() {
            self.script.push((0, count));
        }
        let (chosen, of) = self.script[self.at];
        assert!(of == count, "a process that takes the same step again chooses among as many options");
        self.at += 1;
        chosen
    }
}

impl ScriptedChoices {
    /// Goes on to the next script. False when there is none.
    fn advance(&mut self) -> bool {
        self.at = 0;
        while let Some((chosen, count)) = self.script.pop() {
            if chosen + 1 < count {
                self.script.push((chosen + 1, count));
                return true;
            }
        }
        false
    }
}
