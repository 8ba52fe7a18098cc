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
//!
//! With a rule for overlaps, a tick first writes into the schedule that it may start, and starts only then. So of two nodes that both
//! believe that they lead, one cannot skip a tick that the other starts.

use std::ops::Range;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_model::Feature;
use quorate_states_language::execution::{Input, Status};
use quorate_states_language::json::without_nulls;
use quorate_states_language::time::{self, Millis};
use serde_json::{Value, json};
use tokio::sync::Mutex;
use xxhash_rust::xxh3::xxh3_128;

use crate::arn::Arn;
use crate::catalog::{ATTEMPTS_MAX, Change, Due, Overlap, Schedule, Stored, Times, key};
use crate::exception::Exception;
use crate::shape::Request;
use crate::start::{Order, check_input};
use crate::times::time_zone;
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
        let overlap = request.get("overlap").and_then(|rule| serde_json::from_value(rule.clone()).ok());
        let (time_zone, is_paused) = (request.owned("timeZone"), request.is_true("paused"));
        let (target_arn, input) = (target.text.to_owned(), input.to_owned());
        let mut wanted =
            Schedule { target: target_arn, times, input, due: None, time_zone, overlap, is_paused, last: None };
        self.check_schedule(&wanted).await?;
        let now = self.herd.time.now();
        let first = self.next_tick(&wanted, now).await?;
        let kind = if request.text("cron").starts_with("at(") { "time" } else { "cron expression" };
        let first = first.map_err(|reason| Exception::validation(format!("Invalid {kind}: {reason}")))?;
        wanted.due = (!is_paused).then_some(first);
        let machine_arn = target.machine();
        for _ in 0..ATTEMPTS_MAX {
            let machine = self.active_machine(&machine_arn).await?;
            self.resolve(&target, &machine_arn, 0).await?;
            let mut schedule = wanted.clone();
            let (schedules, mut change) = (self.schedules(&machine_arn).await?, Change::default());
            match schedules.iter().find(|old| old.name() == name) {
                Some(old) => {
                    change = Change::after(old);
                    schedule.last = old.value.last;
                    if (&old.value.times, &old.value.time_zone) == (&wanted.times, &wanted.time_zone)
                        && !old.value.is_paused
                    {
                        schedule.due = old.value.due.min(wanted.due); // a tick that is due now is not lost
                    }
                    if old.value.is_paused && request.get("paused").is_none() {
                        (schedule.is_paused, schedule.due) = (true, None); // a deployment must not end somebody's pause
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

    async fn check_schedule(&self, schedule: &Schedule) -> Result<(), Exception> {
        if let Some(name) = &schedule.time_zone {
            time_zone(name).map_err(|reason| Exception::validation(format!("Invalid time zone: {reason}")))?;
            if schedule.times.is_interval() {
                return Err(Exception::validation("A time zone does not change an interval, so leave it out"));
            }
        }
        if schedule.time_zone.is_some()
            || schedule.overlap.is_some()
            || schedule.is_paused
            || schedule.times.is_of_aws()
        {
            let what = "a schedule with a time zone, a rule for overlaps, a pause or a form of AWS";
            self.herd.steps.require(Feature::FourthExecutions, what).await?;
        }
        Ok(())
    }

    /// The ticks of a pause are not made up for.
    pub(crate) async fn pause_schedule(&self, request: &Request) -> Answer {
        let (machine_arn, name) = (Arn::qualified(request.text("stateMachineArn"))?.machine(), request.text("name"));
        let is_paused = request.get("paused").is_none_or(|is_paused| *is_paused == true);
        for _ in 0..ATTEMPTS_MAX {
            let missing = || Exception::client("ResourceNotFound", format!("'{machine_arn}' has no schedule '{name}'"));
            let mut stored = self.read::<Schedule>(&key::schedule(&machine_arn, name)).await?.ok_or_else(missing)?;
            let (was_due, now) = (stored.value.due, self.herd.time.now());
            if std::mem::replace(&mut stored.value.is_paused, is_paused) == is_paused {
                return answer(json!({"nextDate": was_due.map(date)}));
            }
            self.check_schedule(&stored.value).await?;
            stored.value.due = if is_paused { None } else { self.next_tick(&stored.value, now).await?.ok() };
            let mut change = Change::after(&stored);
            write(&machine_arn, name, was_due, &stored.value, now, None, &mut change);
            if self.commit(change).await? {
                return answer(json!({"nextDate": stored.value.due.map(date)}));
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
            let Schedule { target, times, input, due, time_zone, overlap, is_paused, .. } = &stored.value;
            let mut item =
                json!({"name": stored.name(), "stateMachineArn": target, "input": input, "nextDate": due.map(date),
                    "timeZone": time_zone, "overlap": overlap, "paused": is_paused.then_some(true)});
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
        let mut after = None;
        loop {
            let (ticks, now) =
                (self.read_many::<Due>(key::DUE, after.as_deref(), BATCH_MAX).await?, self.herd.time.now());
            let (due, later) = ticks.split_at(ticks.partition_point(|tick| tick.value.at <= now));
            // Schedules that cannot fire must not slow down the others.
            let fired = join_all(due.iter().map(|tick| self.fire(&tick.value))).await;
            if let Some(exception) = fired.iter().find_map(|outcome| outcome.as_ref().err()) {
                tracing::debug!("a tick of a schedule is tried again: {}", exception.message);
            }
            if fired.iter().any(Result::is_ok) {
                return Ok(Duration::ZERO);
            }
            match due.get(BATCH_MAX - 1) {
                Some(last) => after = Some(last.key.clone()),
                None => {
                    return Ok(later.first().map_or(Duration::MAX, |next| Duration::from_millis(next.value.at - now)));
                }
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
        let next = self.next_tick(&stored.value, after).await?;
        stored.value.due = Some(next.map_or(*at, |next| next.min(*at)));
        let mut change = Change::after(&stored);
        write(machine_arn, name, Some(*at), &stored.value, now, None, &mut change);
        self.commit(change).await.map(drop)
    }

    pub(crate) async fn fire(&self, Due { at, machine_arn, name, skipped, .. }: &Due) -> Result<(), Exception> {
        let stored = self.read::<Schedule>(&key::schedule(machine_arn, name)).await?;
        let Some(mut stored) = stored.filter(|stored| stored.value.due == Some(*at)) else { return Ok(()) };
        if let Some(overlap) = stored.value.overlap.filter(|_| stored.value.last != Some(*at)) {
            let running = match stored.value.last {
                Some(last) => self.running_execution(&order(machine_arn, name, &stored.value, last)).await?,
                None => None,
            };
            match (running, overlap) {
                (None, _) => {
                    stored.value.last = Some(*at);
                    let mut change = Change::after(&stored);
                    change.put(stored.key.clone(), &stored.value);
                    return self.commit(change).await.map(drop); // the next round starts it
                }
                (Some(arn), Overlap::Replace) => return self.stop_for_next_tick(&arn, name).await,
                (Some(arn), Overlap::Skip) => {
                    tracing::info!("the schedule {name} skips a tick, since {arn} still runs")
                }
            }
        }
        if stored.value.overlap.is_none() || stored.value.last == Some(*at) {
            match self.start(order(machine_arn, name, &stored.value, *at)).await {
                Ok(_) => {}
                Err(exception) if exception.status >= 500 => return Err(exception),
                Err(exception) if exception.name == "StateMachineDeleting" => {}
                Err(exception) => {
                    tracing::warn!("the schedule {name} of {machine_arn} started no execution: {exception}")
                }
            }
        }
        // If this node's time has just come back from the future, the next tick still follows from that future.
        let now = self.herd.time.now().max(*at);
        let after = now.saturating_sub(CATCH_UP_MILLIS_MAX).max(*at);
        stored.value.due = self.next_tick(&stored.value, after).await?.ok();
        let skipped = if after > *at { Some(*at..now) } else { skipped.clone() };
        let mut change = Change::after(&stored);
        write(machine_arn, name, Some(*at), &stored.value, now, skipped, &mut change);
        self.commit(change).await.map(drop)
    }

    async fn running_execution(&self, order: &Order) -> Result<Option<String>, Exception> {
        let Some(arn) = self.started_by(order).await? else { return Ok(None) };
        let record = self.herd.records.load(&arn).await?;
        Ok(record.filter(|record| record.execution.status() == Status::Running).map(|_| arn))
    }

    /// Fails while the execution undoes its steps, so that the tick stays due and holds up no other.
    async fn stop_for_next_tick(&self, arn: &str, schedule: &str) -> Result<(), Exception> {
        if self.herd.records.load(arn).await?.is_some_and(|record| record.execution.is_compensating()) {
            return Err(Exception::contended());
        }
        let cause = Some(format!("The next tick of the schedule {schedule} replaces it"));
        Ok(self.herd.steps.apply(arn, Input::Stop { error: None, cause }).await.map(drop)?)
    }

    /// The search for a date that never comes takes a while, so it runs on another thread.
    async fn next_tick(&self, schedule: &Schedule, after: Millis) -> Result<Result<Millis, String>, Exception> {
        let (times, zone) = (schedule.times.clone(), schedule.time_zone.clone());
        Ok(self.herd.evaluator.with_host(move |_| times.next(zone.as_deref(), after)).await?)
    }

    async fn schedules(&self, machine_arn: &str) -> Result<Vec<Stored<Schedule>>, Exception> {
        self.read_many(&key::schedule(machine_arn, ""), None, SCHEDULES_MAX).await
    }
}

/// What the tick at this time starts.
fn order(machine_arn: &str, name: &str, schedule: &Schedule, at: Millis) -> Order {
    let execution_name = format!("{name}-{}", time::text(at).replace(".000", "").replace(['-', ':'], ""));
    Order {
        target: schedule.target.clone(),
        origin: Some(xxh3_128(format!("{machine_arn}/{execution_name}").as_bytes())),
        name: Some(execution_name),
        input: schedule.input.clone(),
        ..Order::default()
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
