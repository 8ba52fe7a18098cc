//! What an execution waits for with no end in sight. The engine lists it as stuck when that has lasted for a set time.
//!
//! A wait does not count if a timer ends it, unless retries or postponements can go on for ever, or an undo has no heartbeats. Nor does the
//! wait for a branch, a child or the dataset of a map run: the first two are listed themselves, and the last has limits of its own.

use alloc::format;
use alloc::string::String;

use super::branch::{Attempt, Branch, Phase, Stage};
use super::{Execution, JOB_PREFIX};
use crate::definition::{Resource, STEP_SUFFIX};
use crate::time::Millis;

/// With so many retries, a task counts as stuck despite its heartbeats.
const RETRIES_MIN: u64 = 3;

impl Execution {
    /// When the state began that has waited longest.
    pub fn waits_since(&self) -> Option<Millis> {
        self.queued.or_else(|| Some(self.longest_wait()?.0.entered_at.max(self.redriven.unwrap_or(0))))
    }

    /// What that state waits for, in a sentence without any of the execution's data.
    pub fn describe_wait(&self) -> Option<String> {
        if self.is_queued() {
            return Some("It waits for its turn under the limit of its state machine.".into());
        }
        let (branch, what) = self.longest_wait()?;
        let activity = match (branch.attempt().map(|attempt| &attempt.resource), self.build()) {
            (Some(Resource::Activity(arn)), Some(build)) if arn.ends_with(STEP_SUFFIX) => {
                format!(" Its build is {build}.")
            }
            (Some(Resource::Activity(arn)), _) => {
                format!(" Its activity is {}.", arn.rsplit(':').next().unwrap_or(arn))
            }
            _ => String::new(),
        };
        Some(format!("'{}' {what}.{activity}", branch.state))
    }

    fn longest_wait(&self) -> Option<(&Branch, &'static str)> {
        let waits =
            self.branches.values().filter_map(|branch| Some((branch, wait_of(branch, self.is_compensating())?)));
        waits.min_by_key(|(branch, _)| branch.entered_at)
    }
}

/// Whether the timeout of a first call has been put off by more than its length.
fn is_postponed(branch: &Branch, attempt: &Attempt) -> bool {
    let timeout = attempt.deadline.zip(attempt.timeouts.seconds);
    timeout.is_some_and(|(deadline, seconds)| deadline > branch.entered_at + 2 * seconds * 1000)
}

fn wait_of(branch: &Branch, is_undo: bool) -> Option<&'static str> {
    const RETRIED: &str = "fails again and again";
    match &branch.phase {
        Phase::Locking => Some("waits for its lock"),
        Phase::Beginning { .. } => Some("waits for the operation of another execution"),
        Phase::Pausing(_) => Some(RETRIED),
        Phase::Attempting(attempt) => match &attempt.stage {
            Stage::Offered | Stage::Released => Some("waits for a worker"),
            _ if branch.retries.iter().sum::<u64>() >= RETRIES_MIN => Some(RETRIED),
            _ if attempt.heartbeat_deadline.is_some() => None,
            _ if !branch.retries.is_empty() => Some(RETRIED),
            Stage::Claimed | Stage::Submitted if is_undo => Some("has no answer from its worker, and no heartbeats"),
            Stage::Calling if is_postponed(branch, attempt) => Some("waits for its turn to be called"),
            _ if branch.due().is_some() => None,
            Stage::Claimed => Some("has no answer from its worker, and no timeout"),
            Stage::Listening(_) => Some("waits for a signal, and has no timeout"),
            Stage::Calling => Some("has no answer to its call, and no timeout"),
            Stage::Submitted => Some("has no answer to its task token, and no timeout"),
            Stage::Awaiting { arn, .. } => arn.starts_with(JOB_PREFIX).then_some("waits for a job, and has no timeout"),
        },
        _ => None,
    }
}
