//! The claim about clocks. Probes wait for one or two seconds, and a schedule ticks, while the true time is measured.
//!
//! If only clocks go wrong in a history, each must be on time, give or take the length of the jumps that it met. Other faults may delay a
//! timer for as long as they last. In such a history its time counts from the moment at which they ceased.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate_herd::time::sleep;
use quorate_states_language::execution::Start;
use quorate_states_language::time;
use serde_json::json;

use crate::faults::FAULTY_TIME;
use crate::machines::{machine_arn, sequence};
use crate::node::EPOCH_MS;
use crate::people::{create_machine, must};
use crate::world::{State, World};
use crate::{Guarantee, LOOK_INTERVAL};

/// The machine that waits twice for a second, and the one that the schedule starts.
pub const PROBE: &str = "probe";
pub const TICK: &str = "tick";
const PROBE_TIME: Duration = Duration::from_secs(2);
const TICK_INTERVAL: Duration = Duration::from_secs(10);
/// How late a timer may be. A driver notices within a second that its clock was set, and a probe has two timers.
const TOLERANCE: Duration = Duration::from_secs(3);
/// For how long the engine ignores any jump.
const IGNORED_TIME: Duration = Duration::from_secs(10);

#[derive(Default)]
pub struct Timers {
    jumps: Vec<Jump>,
    /// Since when each probe or the schedule waits, and for how long it should.
    waiting: BTreeMap<String, (Duration, Duration)>,
    /// The times of the ticks that have started an execution.
    ticks: BTreeSet<String>,
}

struct Jump {
    length: Duration,
    end: Duration,
    /// The engine follows the end of a jump as late as its beginning, so a delay may come that much later.
    felt_until: Duration,
}

impl Timers {
    pub fn on_jump(&mut self, now: Duration, length: Duration) {
        self.jumps.push(Jump { length, end: now + length, felt_until: now + 2 * length });
    }

    /// A node that starts with a wrong clock cannot tell the correction from a jump.
    pub fn on_start_within_jump(&mut self) {
        if let Some(jump) = self.jumps.last_mut() {
            jump.felt_until = jump.felt_until.max(jump.end + IGNORED_TIME);
        }
    }

    pub fn on_started(&mut self, start: &Start, name: &str, now: Duration) {
        if start.machine_name == PROBE {
            self.waiting.insert(name.to_owned(), (now, PROBE_TIME));
        } else if let Some((since, _)) = self.waiting.get_mut(&start.machine_name) {
            *since = now;
            self.ticks.insert(digits_of_time(&start.name));
        }
    }

    /// A clock that stays ahead starts ticks early. Each tick starts only once, so it is not late when its time comes.
    fn pass_early_tick(&mut self, now: Duration) {
        let due = Duration::from_secs(now.as_secs() - now.as_secs() % TICK_INTERVAL.as_secs());
        if let Some((since, _)) = self.waiting.get_mut(TICK)
            && self.ticks.contains(&digits_of_time(&time::text(EPOCH_MS + due.as_millis() as u64)))
        {
            *since = due.max(*since);
        }
    }

    pub fn on_ended(&mut self, name: &str) {
        self.waiting.remove(name);
    }
}

/// Starts probes while there are faults, in each history with wrong clocks and in some others.
pub async fn probe(world: &World) {
    let has_jumps = world.state().faults.has_jumps();
    if !has_jumps && !world.one_in(8) {
        return;
    }
    let until = world.elapsed() + FAULTY_TIME;
    let wait = |name: &str| (name.to_owned(), json!({"Type": "Wait", "Seconds": 1}));
    create_machine(world, PROBE, &sequence(vec![wait("first"), wait("second")])).await;
    create_machine(world, TICK, &sequence(vec![("only".to_owned(), json!({"Type": "Pass"}))])).await;
    let schedule = json!({"stateMachineArn": machine_arn(TICK), "name": "s", "everySeconds": TICK_INTERVAL.as_secs()});
    must(world, "PutSchedule", schedule).await;
    world.state().timers.waiting.insert(TICK.to_owned(), (world.elapsed(), TICK_INTERVAL));
    while world.elapsed() < until {
        world.ask("StartExecution", &json!({"stateMachineArn": machine_arn(PROBE)})).await;
        sleep(world.millis(500..4_000)).await;
    }
    sleep(2 * TICK_INTERVAL).await;
}

pub async fn watch(world: Arc<World>) {
    loop {
        sleep(LOOK_INTERVAL).await;
        world.state().judge_timers();
    }
}

impl State {
    fn judge_timers(&mut self) {
        let now = self.log.elapsed();
        self.timers.pass_early_tick(now);
        for (name, &(since, time)) in &self.timers.waiting {
            let met = self.timers.jumps.iter().filter(|jump| jump.felt_until + TOLERANCE > since);
            let excused = match self.faults.ceased {
                _ if !self.faults.can_delay_timers() => met.map(|jump| jump.length).sum(),
                Some(ceased) => met.map(|jump| jump.felt_until).fold(ceased, Duration::max).saturating_sub(since),
                None => return,
            };
            if now > since + time + excused + TOLERANCE {
                let reason = format!("{name} should wait {time:?}, and has waited {:?}", now - since);
                return self.log.refute(Guarantee::Timers, format!("{reason}, of which faults excuse {excused:?}"));
            }
        }
    }
}

/// The fourteen digits from the year to the second.
fn digits_of_time(text: &str) -> String {
    text.chars().filter(char::is_ascii_digit).take(14).collect()
}
