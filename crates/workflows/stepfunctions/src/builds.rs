//! Workflows that are code: the builds whose workers run them, and the journal that a worker replays.
//!
//! Each worker registers its build every few seconds, and the answer tells it whose tasks to take.
//!
//! 1. A build has *left*, in the eyes of another one, if that one has been registered without a break for [`LEFT_AFTER_MILLIS`] since the
//!    last registration of the first. An outage of the cluster is a break for all builds, so none seems to have left after it.
//! 2. The newest build that has not left is the *current* one. Its workers put it into the definition, so new executions begin with it.
//! 3. Its workers also take the tasks of builds that have left. An execution moves with the first decision that they make for it.
//!
//! These times only choose a worker. Whichever worker gets an execution, its replay finds out whether the code fits.
//!
//! Rejected: moving all executions when a build leaves. Most of them sleep, and their build may be back before they wake.

use quorate_herd::{BUILD_LABEL, Filter};
use quorate_states_language::execution::Status;
use quorate_states_language::time::Millis;
use serde_json::{Map, Value, json};

use crate::arn::{self, Arn, MACHINE};
use crate::catalog::{ATTEMPTS_MAX, Build, Change, StateMachine, Stored, encode, key};
use crate::exception::Exception;
use crate::shape::Request;
use crate::wire::{answer, date};
use crate::{Answer, Api, Caller};

/// See rule 1.
const LEFT_AFTER_MILLIS: u64 = 20_000;
/// A longer time without a registration is a break.
const BREAK_MILLIS_MIN: u64 = 10_000;
/// A registration that comes sooner after the last one is not stored.
const STORED_EVERY_MILLIS: u64 = 2_000;
/// How many builds of a workflow are remembered. The executions of a build that is forgotten move as any others do.
const BUILDS_MAX: usize = 100;
/// How many running executions the list of builds looks at.
const COUNTED_MAX: usize = 100_000;
const PAGE_LEN: usize = 1000;

impl Api {
    pub(crate) async fn register_build(&self, request: &Request, caller: &dyn Caller) -> Answer {
        let (machine, name) = (Arn::unqualified(request.text("stateMachineArn"))?, request.text("build"));
        let definition = definition_of(request);
        if self.find_machine(machine.text).await?.is_none() {
            self.create_code_machine(&machine, &definition, caller).await?;
        }
        let stored = self.active_machine(machine.text).await?;
        let source = self.read_source(&stored.value.source).await?.ok_or_else(Exception::contended)?;
        if build_in(&source.definition).is_none() {
            let message =
                format!("'{}' has a definition with states. Delete it, or give the code another name", machine.name);
            return Err(Exception::conflict(message));
        }
        let builds = self.renew(machine.text, name).await?;
        let own = builds.iter().find(|build| build.name == name).expect("it was just renewed");
        let is_here = |build: &&Build| !build.has_left_for(own);
        let current = builds.iter().rfind(is_here).unwrap_or(own);
        let mut adopted = Vec::new();
        if current.name == name {
            // The author is left out, or the workers of two users would change the definition by turns.
            if build_in(&source.definition).as_deref() != Some(name)
                || timeout_in(&source.definition) != request.number("timeoutSeconds")
                || source.settings.author.is_none() && caller.user().is_some()
            {
                let members = json!({"stateMachineArn": machine.text, "definition": definition});
                self.update_machine(&Request::of(members), caller).await?;
            }
            adopted.extend(self.herd.pollers.awaited_builds(machine.text));
            adopted.retain(|awaited| !builds.iter().filter(is_here).any(|build| build.name == *awaited));
            adopted.truncate(BUILDS_MAX);
        }
        answer(json!({"current": current.name, "adopts": adopted}))
    }

    async fn create_code_machine(
        &self,
        machine: &Arn<'_>,
        definition: &str,
        caller: &dyn Caller,
    ) -> Result<(), Exception> {
        if machine.text != arn::prefix(caller, MACHINE)? + machine.name {
            return Err(Exception::no_machine(machine.text));
        }
        let role_arn = format!("arn:aws:iam::{}:role/quorate", caller.account());
        let members = json!({"name": machine.name, "definition": definition, "roleArn": role_arn});
        match self.create_machine(&Request::of(members), caller).await {
            Err(exception) if exception.name != "StateMachineAlreadyExists" => Err(exception),
            _ => Ok(()),
        }
    }

    /// Notes that a build has a worker. Returns all builds, the oldest first.
    async fn renew(&self, machine_arn: &str, name: &str) -> Result<Vec<Build>, Exception> {
        for _ in 0..ATTEMPTS_MAX {
            let stored = self.read::<Vec<Build>>(&key::builds(machine_arn)).await?;
            let (revision, mut builds) = stored.map(|stored| (stored.revision, stored.value)).unwrap_or_default();
            if !note_worker(&mut builds, name, self.herd.time.now()) {
                return Ok(builds);
            }
            let mut change = Change::after(&self.active_machine(machine_arn).await?);
            change.expect(key::builds(machine_arn), revision);
            change.put(key::builds(machine_arn), &builds);
            if self.commit(change).await? {
                return Ok(builds);
            }
        }
        Err(Exception::contended())
    }

    pub(crate) async fn list_builds(&self, request: &Request) -> Answer {
        let arn = Arn::unqualified(request.text("stateMachineArn"))?.text;
        let Stored { value: machine, .. } = self.machine(arn).await?;
        let current = self.read_source(&machine.source).await?.and_then(|source| build_in(&source.definition));
        let builds = self.builds(arn).await?;
        let (running, is_complete) =
            if builds.is_empty() { (Map::new(), true) } else { self.running_by_build(&machine).await? };
        let now = self.herd.time.now();
        let is_current = |build: &Build| current.as_ref() == Some(&build.name);
        let is_served = builds.iter().any(|build| is_current(build) && build.has_workers(now));
        let item = |build: &Build| {
            let running = running.get(&build.name);
            let may_take_over = !is_served && build.has_workers(now); // rule 2
            json!({
                "build": build.name,
                "creationDate": date(build.created),
                "lastWorkerDate": date(build.seen),
                "hasWorkers": build.has_workers(now),
                "current": is_current(build),
                "running": running.unwrap_or(&json!(0)),
                "canGo": !is_current(build) && !may_take_over && running.is_none() && is_complete,
            })
        };
        answer(json!({"builds": builds.iter().rev().map(item).collect::<Value>(), "truncated": !is_complete}))
    }

    /// When a worker last registered, if `definition` is code and no build has workers.
    pub(crate) async fn no_worker_since(&self, arn: &str, definition: &str) -> Result<Option<Millis>, Exception> {
        if build_in(definition).is_none() {
            return Ok(None);
        }
        let latest = self.builds(arn).await?.into_iter().max_by_key(|build| build.seen);
        Ok(latest.filter(|build| !build.has_workers(self.herd.time.now())).map(|build| build.seen))
    }

    /// How many executions run with each build, and whether those are all.
    async fn running_by_build(&self, machine: &StateMachine) -> Result<(Map<String, Value>, bool), Exception> {
        let filter = Filter { status: Some(Status::Running), ..Filter::default() };
        let (mut counts, mut cursor) = (Map::new(), None);
        for _ in 0..COUNTED_MAX / PAGE_LEN {
            let (summaries, next) =
                self.herd.search.executions(&[&machine.id], &filter, cursor.as_deref(), PAGE_LEN).await?;
            for build in summaries.iter().filter_map(|summary| summary.labels.get(BUILD_LABEL)) {
                let count = counts.entry(build).or_insert(Value::Null);
                *count = (count.as_u64().unwrap_or(0) + 1).into();
            }
            cursor = next;
            if cursor.is_none() {
                break;
            }
        }
        Ok((counts, cursor.is_none()))
    }

    pub(crate) async fn get_journal(&self, request: &Request) -> Answer {
        let (arn, record) = self.execution(request).await?;
        let journal = record.execution.journal();
        let journal =
            journal.ok_or_else(|| Exception::validation(format!("'{}' is not code, and has no journal", arn.text)))?;
        let from = request.number("from").unwrap_or(0);
        let entries = self.herd.records.journal(&record, from).await?;
        let entries = entries.iter().map(|entry| String::from_utf8_lossy(entry)).collect::<Vec<_>>().join(",");
        let input = if from == 0 { format!(r#""input":{},"#, encode(&journal.input)) } else { String::new() };
        Ok(format!(r#"{{"run":"{}","length":{},{input}"decisions":[{entries}]}}"#, journal.run, journal.len))
    }
}

impl Build {
    fn has_workers(&self, now: Millis) -> bool {
        now.saturating_sub(self.seen) < BREAK_MILLIS_MIN
    }

    /// Rule 1.
    fn has_left_for(&self, other: &Self) -> bool {
        self.seen.max(other.since) + LEFT_AFTER_MILLIS < other.seen
    }
}

/// Returns whether that has changed the list.
fn note_worker(builds: &mut Vec<Build>, name: &str, now: Millis) -> bool {
    let Some(build) = builds.iter_mut().find(|build| build.name == name) else {
        if let Some((oldest, _)) =
            builds.iter().enumerate().min_by_key(|(_, it)| it.seen).filter(|_| builds.len() >= BUILDS_MAX)
        {
            builds.remove(oldest);
        }
        builds.push(Build { name: name.to_owned(), created: now, since: now, seen: now });
        return true;
    };
    let pause = now.abs_diff(build.seen);
    if pause >= BREAK_MILLIS_MIN {
        build.since = now;
    }
    if pause >= STORED_EVERY_MILLIS {
        build.seen = now;
    }
    pause >= STORED_EVERY_MILLIS
}

fn definition_of(request: &Request) -> String {
    let mut definition = json!({"Code": {"Build": request.text("build")}});
    if let Some(seconds) = request.number("timeoutSeconds") {
        definition["TimeoutSeconds"] = seconds.into();
    }
    definition.to_string()
}

/// The build in a definition that is code.
fn build_in(definition: &str) -> Option<String> {
    Some(serde_json::from_str::<Value>(definition).ok()?["Code"]["Build"].as_str()?.to_owned())
}

fn timeout_in(definition: &str) -> Option<u64> {
    serde_json::from_str::<Value>(definition).ok()?["TimeoutSeconds"].as_u64()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Registers these builds every 3 s, between two times in seconds.
    fn run(builds: &mut Vec<Build>, names: &[&str], seconds: std::ops::Range<u64>) {
        for second in seconds.step_by(3) {
            for name in names {
                note_worker(builds, name, second * 1000);
            }
        }
    }

    #[test]
    fn a_build_has_left_only_when_another_one_has_long_been_there_without_it() {
        let mut builds = Vec::new();
        run(&mut builds, &["old", "new"], 0..60);
        run(&mut builds, &["new"], 60..76);
        assert!(!builds[0].has_left_for(&builds[1]));
        run(&mut builds, &["new"], 78..82);
        assert!(builds[0].has_left_for(&builds[1]));
        assert!(!builds[1].has_left_for(&builds[1]));
    }

    #[test]
    fn no_build_has_left_after_an_outage() {
        let mut builds = Vec::new();
        run(&mut builds, &["old", "new"], 0..60);
        run(&mut builds, &["old"], 3600..3615);
        assert!(!builds[1].has_left_for(&builds[0]));
    }

    #[test]
    fn the_build_that_is_forgotten_is_the_one_that_has_been_away_longest() {
        let mut builds = Vec::new();
        for number in 0..2 * BUILDS_MAX as u64 {
            run(&mut builds, &["kept", &number.to_string()], 3 * number..3 * number + 1);
        }
        assert_eq!((builds.len(), builds[0].name.as_str()), (BUILDS_MAX, "kept"));
    }
}
