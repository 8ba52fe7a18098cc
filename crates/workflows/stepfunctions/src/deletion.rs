//! Deletes state machines. A machine can have more parts than one change holds, and executions that still run.
//!
//! 1. One change marks the machine as `DELETING` and leaves a note under `deleting/`. From then on nothing is added to it or started.
//! 2. Its running executions are stopped.
//! 3. When none runs any more, its executions are forgotten, which frees their names for a new machine with the same ARN.
//!    One that has ended may have calls left, such as that of a `ResultWriter`. It stays until a later round.
//! 4. When none is left, its schedules, triggers, aliases and versions are deleted, some at a time, and with the last ones the machine and the note.
//!
//! The request does what it can at once, which is all of it for a small machine that is idle. The node that leads does the rest. Every
//! step may be repeated by any node. A start that read the machine before step 1 may come after step 3; its execution has its own copy of
//! the program, and runs to its end.

use std::time::Duration;

use futures_util::future::try_join_all;
use quorate_herd::{Error, Filter};
use quorate_states_language::execution::{Input, Status};

use crate::arn::Arn;
use crate::catalog::{ATTEMPTS_MAX, Alias, Change, Schedule, StateMachine, Stored, Trigger, Version, key};
use crate::exception::Exception;
use crate::shape::Request;
use crate::wire::empty;
use crate::{Answer, Api, schedules, versions};

/// The parts of each kind that one change deletes. Each takes at most two writes.
const PARTS_MAX: usize = 10;

/// The executions, and the machines, that one read returns.
const BATCH_MAX: usize = 100;

/// The executions that are stopped or forgotten at once. Each is in memory meanwhile.
const CONCURRENCY_MAX: usize = 16;

impl Api {
    pub(crate) async fn delete_machine(&self, request: &Request) -> Answer {
        let arn = Arn::unqualified(request.text("stateMachineArn"))?.text;
        for _ in 0..ATTEMPTS_MAX {
            let Some(mut machine) = self.find_machine(arn).await? else { return empty() };
            if machine.value.is_deleting {
                return empty();
            }
            machine.value.is_deleting = true;
            let mut change = Change::default();
            change.put(key::deleting(arn), &arn);
            if self.commit_to(&machine, change).await? {
                // The deletion is decided, so an error must not reach the sender. The node that leads tries again.
                self.delete_if_small(arn).await.ok();
                return empty();
            }
        }
        Err(Exception::contended())
    }

    /// Takes each unfinished deletion as far as it can go now.
    pub(crate) async fn finish_deletions(&self) -> Result<Duration, Exception> {
        let mut after = None;
        loop {
            let notes = self.read_many::<String>(&key::deleting(""), after.as_deref(), BATCH_MAX).await?;
            for Stored { value: arn, .. } in &notes {
                if let Err(exception) = self.finish_deletion(arn).await {
                    tracing::debug!("the deletion of {arn} has to wait: {exception}");
                }
            }
            after = notes.into_iter().nth(BATCH_MAX - 1).map(|last| last.key);
            if after.is_none() {
                return Ok(Duration::MAX);
            }
        }
    }

    async fn delete_if_small(&self, arn: &str) -> Result<(), Exception> {
        let Some(machine) = self.doomed_machine(arn).await? else { return Ok(()) };
        let (executions, more) =
            self.herd.search.executions(&[&machine.value.id], &Filter::default(), None, BATCH_MAX).await?;
        if more.is_none() && executions.iter().all(|summary| summary.status != Status::Running) {
            for some in executions.chunks(CONCURRENCY_MAX) {
                try_join_all(some.iter().map(|summary| self.herd.expiry.forget(&summary.arn))).await?;
            }
            self.delete_parts(arn, &machine.value.id).await?;
        }
        Ok(())
    }

    async fn finish_deletion(&self, arn: &str) -> Result<(), Exception> {
        let Some(Stored { value: machine, .. }) = self.doomed_machine(arn).await? else { return Ok(()) };
        if self.for_each_execution(&machine, Some(Status::Running), |execution| self.abort(execution, arn)).await? == 0
        {
            self.for_each_execution(&machine, None, async |execution| {
                self.herd.expiry.forget(&execution).await.map(drop)
            })
            .await?;
            while self.delete_parts(arn, &machine.id).await? {}
        }
        Ok(())
    }

    /// Acts on the ARN of each execution of a machine, and returns how many there were.
    async fn for_each_execution<F: Future<Output = Result<(), Error>>>(
        &self,
        machine: &StateMachine,
        status: Option<Status>,
        act: impl Fn(String) -> F,
    ) -> Result<usize, Error> {
        let filter = Filter { status, ..Filter::default() };
        let (mut count, mut cursor) = (0, None);
        loop {
            let (executions, next) =
                self.herd.search.executions(&[&machine.id], &filter, cursor.as_deref(), BATCH_MAX).await?;
            for some in executions.chunks(CONCURRENCY_MAX) {
                count += try_join_all(some.iter().map(|summary| act(summary.arn.clone()))).await?.len();
            }
            cursor = next;
            if cursor.is_none() {
                return Ok(count);
            }
        }
    }

    async fn abort(&self, arn: String, machine_arn: &str) -> Result<(), Error> {
        let record = self.herd.records.load(&arn).await?;
        // Each round finds an execution again while it compensates, and a stop is a write.
        if record.is_some_and(|record| !record.execution.is_compensating()) {
            let cause = Some(format!("State machine {machine_arn} has been deleted"));
            self.herd.steps.apply(&arn, Input::Stop { error: None, cause }).await?;
        }
        Ok(())
    }

    /// Deletes some parts of a machine, and with the last ones the machine. Returns whether more can be deleted now.
    async fn delete_parts(&self, arn: &str, id: &str) -> Result<bool, Exception> {
        let Some(mut machine) = self.doomed_machine(arn).await?.filter(|machine| machine.value.id == id) else {
            return Ok(false);
        };
        let (left, _) = self.herd.search.executions(&[id], &Filter::default(), None, 1).await?;
        if !left.is_empty() {
            return Ok(false);
        }
        let schedules = self.read_many::<Schedule>(&key::schedule(arn, ""), None, PARTS_MAX).await?;
        let triggers = self.read_many::<Trigger>(&key::trigger(arn, ""), None, PARTS_MAX).await?;
        let aliases = self.read_many::<Alias>(&key::alias(arn, ""), None, PARTS_MAX).await?;
        let versions = self.read_many::<Version>(&key::versions(arn), None, PARTS_MAX).await?;
        let largest_count = schedules.len().max(triggers.len()).max(aliases.len()).max(versions.len());
        let mut change = Change::default();
        schedules.into_iter().for_each(|schedule| schedules::remove(arn, schedule, &mut change));
        triggers.into_iter().for_each(|trigger| change.delete(trigger.key));
        aliases.into_iter().for_each(|alias| change.delete(alias.key));
        versions.into_iter().for_each(|version| versions::remove(&mut machine.value, version, &mut change));
        if largest_count == PARTS_MAX {
            return self.commit_to(&machine, change).await;
        }
        self.delete_policy(arn, &mut change).await?;
        change.expect(machine.key.clone(), machine.revision);
        for key in
            [machine.key, key::source(&machine.value.source), key::tags(arn), key::builds(arn), key::deleting(arn)]
        {
            change.delete(key);
        }
        self.commit(change).await?;
        Ok(false)
    }

    /// The machine, unless its deletion is finished: one with this ARN that is not being deleted is a new one.
    async fn doomed_machine(&self, arn: &str) -> Result<Option<Stored<StateMachine>>, Exception> {
        Ok(self.find_machine(arn).await?.filter(|machine| machine.value.is_deleting))
    }
}
