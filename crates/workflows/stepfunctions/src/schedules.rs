//! Schedules: each tick starts one execution, whichever nodes die.
//!
//! A schedule holds the time of its next tick. The node that leads starts that tick's execution, and only then moves the time on, by
//! compare-and-set. So no tick is lost. The execution's ARN is made of the schedule's name and the tick's time, so a tick that is
//! repeated, after a crash or by two nodes that both believe that they lead, finds its execution and starts no second one.
//!
//! After an outage, the first tick that was missed starts late, and so do those of the last [`CATCH_UP_MILLIS_MAX`]. The ticks between
//! them are skipped. Rejected: starting all of them, which floods the workers just when the cluster has come back.
//!
//! A node whose clock is ahead leaves a next tick that is too far away. So each tick says when it was computed, and the node that leads
//! computes it again if that time has not come yet. Such a node also sees an outage that never was, so what it skipped is made up for.

use std::ops::Range;
use std::time::Duration;

use chrono::DateTime;
use croner::Cron;
use futures_util::future::join_all;
use quorate_states_language::json::without_nulls;
use quorate_states_language::time::{self, Millis};
use serde_json::{Value, json};
use tokio::sync::Mutex;
use xxhash_rust::xxh3::xxh3_128;

use crate::arn::Arn;
use crate::catalog::{ATTEMPTS_MAX, Change, Due, Schedule, Stored, Times, key};
use crate::exception::Exception;
use crate::shape::Request;
use crate::start::{Order, check_input};
use crate::wire::{answer, date, empty};
use crate::{Answer, Api};

/// The length of a name: with a hyphen and a time such as `20261225T180000Z`, it is the name of an execution.
pub const NAME_CHARS_MAX: usize = 63;

/// The size of an input.
pub const INPUT_BYTES_MAX: usize = 8192;

/// The longest interval: 366 days.
pub const INTERVAL_SECONDS_MAX: i64 = 366 * 86_400;

/// The schedules of one machine.
const SCHEDULES_MAX: usize = 100;

/// How old a missed tick may be to be made up for.
const CATCH_UP_MILLIS_MAX: Millis = 10 * 60 * 1000;

/// The ticks that fire at once.
const BATCH_MAX: usize = 64;

/// The ticks that one round checks for a wrong clock.
const CHECKED_MAX: usize = 256;

/// How far the clock of another node may be ahead before its ticks are computed again.
const SKEW_MILLIS_MAX: Millis = 2_000;

impl Api {
    pub(crate) async fn put_schedule(&self, request: &Request) -> Answer {
        let (target, name) = (Arn::qualified(request.text("stateMachineArn"))?, request.text("name"));
        let times = match (request.owned("cron"), request.number("everySeconds")) {
            (Some(cron), None) => Times::Cron(cron),
            (None, Some(seconds)) => Times::EverySeconds(seconds),
            _ => return Err(Exception::validation("A schedule needs either cron or everySeconds")),
        };
        let input = request.optional("input").unwrap_or("{}");
        check_input(input)?;
        let now = self.herd.time.now();
        let first = self.next_tick(&times, now).await?;
        let first = first.map_err(|reason| Exception::validation(format!("Invalid cron expression: {reason}")))?;
        let machine_arn = target.machine();
        for _ in 0..ATTEMPTS_MAX {
            let machine = self.active_machine(&machine_arn).await?;
            self.resolve(&target, &machine_arn, 0).await?;
            let mut schedule = Schedule {
                target: target.text.to_owned(),
                times: times.clone(),
                input: input.to_owned(),
                due: Some(first),
            };
            let (schedules, mut change) = (self.schedules(&machine_arn).await?, Change::default());
            match schedules.iter().find(|old| old.name() == name) {
                Some(old) => {
                    change = Change::after(old);
                    if old.value.times == times {
                        schedule.due = old.value.due.min(Some(first)); // a tick that is due now is not lost
                    }
                    write(&machine_arn, name, old.value.due, &schedule, now, None, &mut change);
                }
                None if schedules.len() >= SCHEDULES_MAX => return Err(Exception::quota("schedules", SCHEDULES_MAX)),
                None => write(&machine_arn, name, None, &schedule, now, None, &mut change),
            }
            if self.commit_to(&machine, change).await? {
                return answer(json!({"nextDate": schedule.due.map(date)}));
            }
        }
        Err(Exception::contended())
    }

    pub(crate) async fn delete_schedule(&self, request: &Request) -> Answer {
        let machine_arn = Arn::qualified(request.text("stateMachineArn"))?.machine();
        for _ in 0..ATTEMPTS_MAX {
            let Some(machine) = self.find_machine(&machine_arn).await? else { return empty() };
            let Some(schedule) = self.read(&key::schedule(&machine_arn, request.text("name"))).await? else {
                return empty();
            };
            let mut change = Change::default();
            remove(&machine_arn, schedule, &mut change);
            if self.commit_to(&machine, change).await? {
                return empty();
            }
        }
        Err(Exception::contended())
    }

    pub(crate) async fn list_schedules(&self, request: &Request) -> Answer {
        let machine_arn = Arn::qualified(request.text("stateMachineArn"))?.machine();
        self.machine(&machine_arn).await?;
        let schedules = self.schedules(&machine_arn).await?;
        let items = schedules.iter().map(|stored| {
            let Schedule { target, times, input, due } = &stored.value;
            let mut item =
                json!({"name": stored.name(), "stateMachineArn": target, "input": input, "nextDate": due.map(date)});
            match times {
                Times::Cron(cron) => item["cron"] = json!(cron),
                Times::EverySeconds(seconds) => item["everySeconds"] = json!(seconds),
            }
            without_nulls(item)
        });
        answer(json!({"schedules": items.collect::<Value>()}))
    }

    /// Fires the earliest ticks that are due, and returns the time until the next one.
    pub(crate) async fn fire_schedules(&self) -> Result<Duration, Exception> {
        let (ticks, now) = (self.read_many::<Due>(key::DUE, None, BATCH_MAX).await?, self.herd.time.now());
        let Some(first) = ticks.first() else { return Ok(Duration::MAX) };
        let outcomes =
            join_all(ticks.iter().filter(|tick| tick.value.at <= now).map(|tick| self.fire(&tick.value))).await;
        // One schedule that cannot fire must not slow down the others.
        match outcomes.iter().any(Result::is_ok) {
            true => Ok(Duration::ZERO),
            false => {
                outcomes.into_iter().collect::<Result<(), _>>().map(|()| Duration::from_millis(first.value.at - now))
            }
        }
    }

    /// Checks the next page of ticks after `last_checked`, and computes those again that come from a clock which was ahead.
    pub(crate) async fn correct_schedules(&self, last_checked: &Mutex<Option<String>>) -> Result<Duration, Exception> {
        let mut last_checked = last_checked.lock().await;
        let ticks = self.read_many::<Due>(key::DUE, last_checked.as_deref(), CHECKED_MAX).await?;
        *last_checked = ticks.get(CHECKED_MAX - 1).map(|last| last.key.clone());
        let now = self.herd.time.now();
        let wrong = ticks.iter().filter(|tick| tick.value.computed > now + SKEW_MILLIS_MAX);
        for outcome in join_all(wrong.map(|tick| self.correct(&tick.value, now))).await {
            outcome?;
        }
        Ok(Duration::MAX)
    }

    async fn correct(&self, Due { at, machine_arn, name, skipped, .. }: &Due, now: Millis) -> Result<(), Exception> {
        let stored = self.read::<Schedule>(&key::schedule(machine_arn, name)).await?;
        let Some(mut stored) = stored.filter(|stored| stored.value.due == Some(*at)) else { return Ok(()) };
        let after = skipped.as_ref().filter(|skipped| skipped.contains(&now)).map_or(now, |skipped| skipped.start);
        let next = self.next_tick(&stored.value.times, after).await?;
        stored.value.due = Some(next.map_or(*at, |next| next.min(*at)));
        let mut change = Change::after(&stored);
        write(machine_arn, name, Some(*at), &stored.value, now, None, &mut change);
        self.commit(change).await.map(drop)
    }

    pub(crate) async fn fire(&self, Due { at, machine_arn, name, skipped, .. }: &Due) -> Result<(), Exception> {
        let stored = self.read::<Schedule>(&key::schedule(machine_arn, name)).await?;
        let Some(mut stored) = stored.filter(|stored| stored.value.due == Some(*at)) else { return Ok(()) };
        let execution_name = format!("{name}-{}", time::text(*at).replace(".000", "").replace(['-', ':'], ""));
        let order = Order {
            target: stored.value.target.clone(),
            origin: Some(xxh3_128(format!("{machine_arn}/{execution_name}").as_bytes())),
            name: Some(execution_name),
            input: stored.value.input.clone(),
            ..Order::default()
        };
        match self.start(order).await {
            Ok(_) => {}
            Err(exception) if exception.status >= 500 => return Err(exception),
            Err(exception) if exception.name == "StateMachineDeleting" => {}
            Err(exception) => tracing::warn!("the schedule {name} of {machine_arn} started no execution: {exception}"),
        }
        // If this node's time has just come back from the future, the next tick still follows from that future.
        let now = self.herd.time.now().max(*at);
        let after = now.saturating_sub(CATCH_UP_MILLIS_MAX).max(*at);
        stored.value.due = self.next_tick(&stored.value.times, after).await?.ok();
        let skipped = if after > *at { Some(*at..now) } else { skipped.clone() };
        let mut change = Change::after(&stored);
        write(machine_arn, name, Some(*at), &stored.value, now, skipped, &mut change);
        self.commit(change).await.map(drop)
    }

    /// The search for a date that never comes takes a while, so it runs on another thread.
    async fn next_tick(&self, times: &Times, after: Millis) -> Result<Result<Millis, String>, Exception> {
        let times = times.clone();
        Ok(self.herd.evaluator.with_host(move |_| times.next(after)).await?)
    }

    async fn schedules(&self, machine_arn: &str) -> Result<Vec<Stored<Schedule>>, Exception> {
        self.read_many(&key::schedule(machine_arn, ""), None, SCHEDULES_MAX).await
    }
}

impl Times {
    /// The first tick after a time, which is a whole second, or why there is none.
    fn next(&self, after: Millis) -> Result<Millis, String> {
        let after_seconds = after / 1000;
        let seconds = match self {
            Self::EverySeconds(interval) => (after_seconds + 1).next_multiple_of(*interval),
            Self::Cron(text) => {
                let cron: Cron = text.parse().map_err(|error| format!("{error}"))?;
                let start = DateTime::from_timestamp(after_seconds as i64, 0).ok_or("the clock is out of range")?;
                cron.find_next_occurrence(&start, false).map_err(|_| "no time in the future matches it")?.timestamp()
                    as u64
            }
        };
        Ok(seconds * 1000)
    }
}

/// Writes a schedule, and moves its entry among the ticks from `was_due`.
fn write(
    machine_arn: &str,
    name: &str,
    was_due: Option<Millis>,
    schedule: &Schedule,
    now: Millis,
    skipped: Option<Range<Millis>>,
    change: &mut Change,
) {
    change.put(key::schedule(machine_arn, name), schedule);
    if let Some(at) = was_due.filter(|_| was_due != schedule.due) {
        change.delete(key::due(at, machine_arn, name));
    }
    if let Some(at) = schedule.due {
        change.put(
            key::due(at, machine_arn, name),
            &Due { at, machine_arn: machine_arn.to_owned(), name: name.to_owned(), computed: now, skipped },
        );
    }
}

/// Deletes a schedule and its next tick. A tick changes the schedule but not the machine, so the schedule is a condition of its own.
pub fn remove(machine_arn: &str, schedule: Stored<Schedule>, change: &mut Change) {
    if let Some(at) = schedule.value.due {
        change.delete(key::due(at, machine_arn, schedule.name()));
    }
    change.expect(schedule.key.clone(), schedule.revision);
    change.delete(schedule.key);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn next(times: Times, after: &str) -> Result<String, String> {
        times.next(time::parse(after).expect("it is a time") as Millis).map(time::text)
    }

    #[test]
    fn the_next_tick_is_later_and_a_whole_second() {
        let cron = |text: &str| Times::Cron(text.to_owned());
        assert_eq!(next(Times::EverySeconds(60), "2026-12-25T18:00:00Z").as_deref(), Ok("2026-12-25T18:01:00.000Z"));
        assert_eq!(next(cron("* * * * * *"), "2026-12-25T18:00:00.999Z").as_deref(), Ok("2026-12-25T18:00:01.000Z"));
        assert_eq!(next(cron("30 3 * * MON"), "2026-12-25T18:00:00Z").as_deref(), Ok("2026-12-28T03:30:00.000Z"));
        for never in ["0 0 30 2 *", "0 0 0 1 1 * 2020", "61 * * * *", "*/0 * * * *", "é", " "] {
            assert!(next(cron(never), "2026-12-25T18:00:00Z").is_err(), "{never}");
        }
    }
}
