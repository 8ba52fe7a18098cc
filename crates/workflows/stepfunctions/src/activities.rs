//! Activities, and the requests of workers: they poll for a task, and answer with its token.

use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_herd::TokenError;
use quorate_states_language::execution::{Input, TaskId};
use serde_json::{Value, json};

use crate::arn::{self, ACTIVITY, Arn};
use crate::catalog::{ATTEMPTS_MAX, Activity, Change, Stored, key};
use crate::exception::Exception;
use crate::page::Page;
use crate::programs::Runnable;
use crate::shape::Request;
use crate::wire::{answer, check_data, date, empty};
use crate::{Answer, Api, Caller, machines, tags};

/// How long a poll waits for a task.
const POLL_WAIT: Duration = Duration::from_secs(60);

/// How long starts rely on having seen that an activity exists.
const EXISTENCE_MILLIS_MAX: u64 = 1000;

impl Api {
    pub(crate) async fn create_activity(&self, request: &Request, caller: &dyn Caller) -> Answer {
        arn::check_name(request.text("name"))?;
        machines::check_encryption(request)?;
        let arn = arn::prefix(caller, ACTIVITY)? + request.text("name");
        let tags = tags::merge(Vec::new(), request, &arn)?;
        let created = |at| answer(json!({"activityArn": arn, "creationDate": date(at)}));
        for _ in 0..ATTEMPTS_MAX {
            if let Some(activity) = self.read::<Activity>(&key::activity(&arn)).await? {
                return created(activity.value.created);
            }
            let (mut change, now) = (Change::default(), self.herd.time.now());
            change.expect(key::activity(&arn), 0);
            change.put(key::activity(&arn), &Activity { created: now });
            change.put(key::tags(&arn), &tags);
            if self.commit(change).await? {
                return created(now);
            }
        }
        Err(Exception::contended())
    }

    pub(crate) async fn delete_activity(&self, request: &Request) -> Answer {
        let arn = Arn::parse(request.text("activityArn"), &[ACTIVITY])?.text;
        for _ in 0..ATTEMPTS_MAX {
            let mut change = Change::default();
            change.delete(key::activity(arn));
            change.delete(key::tags(arn));
            self.delete_policy(arn, &mut change).await?;
            if self.commit(change).await? {
                return empty();
            }
        }
        Err(Exception::contended())
    }

    pub(crate) async fn describe_activity(&self, request: &Request) -> Answer {
        let mut described = item(request.text("activityArn"), &self.activity(request.text("activityArn")).await?);
        described["encryptionConfiguration"] = json!({"type": "AWS_OWNED_KEY"});
        answer(described)
    }

    pub(crate) async fn list_activities(&self, request: &Request, caller: &dyn Caller) -> Answer {
        let arn_prefix = arn::listed_prefix(request, caller, ACTIVITY)?;
        let prefix = key::activity(&arn_prefix);
        let (activities, token) = self.read_page(&prefix, &Page::new(request, &prefix)?).await?;
        let items: Value = activities.iter().map(|activity| item(activity.arn(), activity)).collect();
        answer(json!({"activities": items, "nextToken": token}))
    }

    pub(crate) async fn get_activity_task(&self, request: &Request) -> Answer {
        self.activity(request.text("activityArn")).await?;
        match self.herd.activities.poll(request.text("activityArn"), request.owned("workerName"), POLL_WAIT).await? {
            Some(task) => answer(
                json!({"taskToken": task.token, "input": task.input, "operationId": task.operation_id, "traceParent": task.trace_parent}),
            ),
            None => empty(),
        }
    }

    pub(crate) async fn send_task_success(&self, request: &Request) -> Answer {
        let output = request.text("output");
        if let Err(reason) = check_data(output) {
            // AWS reports a bad token first. A heartbeat finds that out, and says only what is true: the worker is alive.
            self.send_task_heartbeat(request).await?;
            return Err(Exception::client("InvalidOutput", format!("Invalid Output: '{reason}'")));
        }
        self.answer_task(request, |task| Input::Succeed { task, output: output.to_owned() }).await
    }

    pub(crate) async fn send_task_failure(&self, request: &Request) -> Answer {
        self.answer_task(request, |task| Input::Fail {
            task,
            error: request.owned("error"),
            cause: request.owned("cause"),
        })
        .await
    }

    pub(crate) async fn send_task_heartbeat(&self, request: &Request) -> Answer {
        self.answer_task(request, Input::Heartbeat).await
    }

    /// The activities of a program that do not exist. Their tasks fail, as on AWS, instead of waiting for ever.
    pub(crate) async fn missing_activities(&self, runnable: &Runnable) -> Result<Vec<String>, Exception> {
        let (mut missing, now) = (Vec::new(), self.herd.time.now());
        if now.abs_diff(runnable.activities_seen.load(Ordering::Relaxed)) > EXISTENCE_MILLIS_MAX {
            for arn in &runnable.activities {
                if self.herd.catalog.get(&key::activity(arn)).await?.is_none() {
                    missing.push(arn.clone());
                }
            }
            if missing.is_empty() {
                runnable.activities_seen.store(now, Ordering::Relaxed);
            }
        }
        Ok(missing)
    }

    async fn answer_task(&self, request: &Request, input: impl Fn(TaskId) -> Input + Send + Sync) -> Answer {
        let gone = "'Provided task does not exist anymore'";
        match self.herd.activities.answer(request.text("taskToken"), input).await? {
            Ok(()) => empty(),
            Err(TokenError::Invalid) => Err(Exception::invalid_token()),
            Err(TokenError::NoExecution) => {
                Err(Exception::client("TaskDoesNotExist", format!("Task Does Not Exist: {gone}")))
            }
            Err(TokenError::TaskGone) => Err(Exception::client("TaskTimedOut", format!("Task Timed Out: {gone}"))),
        }
    }

    pub(crate) async fn activity(&self, arn: &str) -> Result<Stored<Activity>, Exception> {
        let arn = Arn::parse(arn, &[ACTIVITY])?.text;
        let activity = self.read(&key::activity(arn)).await?;
        activity.ok_or_else(|| Exception::client("ActivityDoesNotExist", format!("Activity Does Not Exist: '{arn}'")))
    }
}

fn item(arn: &str, activity: &Stored<Activity>) -> Value {
    json!({"activityArn": arn, "name": activity.name(), "creationDate": date(activity.value.created)})
}
