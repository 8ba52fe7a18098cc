//! An execution under the limit of its state machine holds a *ticket*, and so does each task under the limit of its activity.
//!
//! ```text
//! Waiting -> Admitted -> Begun -> (gone)
//! ```
//!
//! A step that finds a limit issues the ticket. Nothing is done or offered while it waits, and only `admission` admits it. An execution
//! has then begun, and a task has begun once a worker claims it. The step that ends the execution or the attempt drops the ticket. Its id
//! is random, so a ticket that is gone never returns.

use std::collections::BTreeSet;

use quorate_model::{DecodeError, Reader, Wire, Writer};
use quorate_states_language::execution::{Input, Refusal, Step, TaskId, Version};
use quorate_states_language::time::Millis;
use serde::{Deserialize, Serialize};

use crate::Record;
use crate::layout::Id;
use crate::policies::Limited;

/// See the module. A stored format, from the fourth version on.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Ticket {
    pub id: u64,
    /// `None` for the execution itself.
    pub task: Option<TaskId>,
    /// The state machine or the activity.
    pub subject: Id,
    pub key: u64,
    pub issued: Millis,
    pub stage: Stage,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Stage {
    Waiting = 0,
    Admitted = 1,
    Begun = 2,
}

impl Ticket {
    fn issue(limited: &Limited, task: Option<TaskId>, input: &str, step: &mut Step<'_>) -> Self {
        let (subject, key) = (limited.subject, limited.key_in(input));
        Self { id: step.host.random(), task, subject, key, issued: step.now, stage: Stage::Waiting }
    }
}

impl Wire for Ticket {
    fn encode(&self, out: &mut Writer) {
        self.id.encode(out);
        self.task.encode(out);
        self.subject.encode(out);
        self.key.encode(out);
        self.issued.encode(out);
        (self.stage as u64).encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self {
            id: Wire::decode(input)?,
            task: Wire::decode(input)?,
            subject: Wire::decode(input)?,
            key: Wire::decode(input)?,
            issued: Wire::decode(input)?,
            stage: match u64::decode(input)? {
                0 => Stage::Waiting,
                1 => Stage::Admitted,
                _ => Stage::Begun,
            },
        })
    }
}

impl Record {
    /// At the end of each step: drops, advances and issues tickets. Returns whether it has issued one.
    pub(crate) fn update_tickets(&mut self, step: &mut Step<'_>) -> bool {
        if step.version < Version::FOURTH || self.tickets.is_empty() && !self.policies.has_limits() {
            return false;
        }
        let open: BTreeSet<_> = self.execution.activity_tasks().map(|(task, ..)| task).collect();
        let offered: BTreeSet<_> = self.execution.agenda().activities.into_iter().map(|(task, _)| task).collect();
        let has_ended = self.has_ended();
        self.tickets.retain(|ticket| ticket.task.map_or(!has_ended, |task| open.contains(&task)));
        for ticket in &mut self.tickets {
            if ticket.stage == Stage::Admitted && ticket.task.is_none_or(|task| !offered.contains(&task)) {
                ticket.stage = Stage::Begun;
            }
        }
        let served: BTreeSet<_> = self.tickets.iter().map(|ticket| ticket.task).collect();
        if self.execution.is_queued()
            && !served.contains(&None)
            && let Some(limited) = self.policies.limited(&self.execution.started_with().machine_arn)
        {
            self.tickets.push(Ticket::issue(limited, None, self.execution.input(), step));
        }
        for (task, arn, input) in self.execution.activity_tasks() {
            if offered.contains(&task)
                && !served.contains(&Some(task))
                && let Some(limited) = self.policies.limited(arn)
            {
                self.tickets.push(Ticket::issue(limited, Some(task), input, step));
            }
        }
        self.tickets.len() > served.len()
    }

    /// Whether a limit keeps this task from workers.
    pub(crate) fn holds_back(&self, task: TaskId, step: &Step<'_>) -> bool {
        if let Some(ticket) = self.tickets.iter().find(|ticket| ticket.task == Some(task)) {
            return ticket.stage == Stage::Waiting;
        }
        let is_limited = |(other, arn, _)| other == task && self.policies.limited(arn).is_some();
        step.version >= Version::FOURTH && self.policies.has_limits() && self.execution.activity_tasks().any(is_limited)
    }

    /// The tasks whose tickets wait.
    pub(crate) fn held_back(&self) -> BTreeSet<TaskId> {
        self.tickets.iter().filter(|ticket| ticket.stage == Stage::Waiting).filter_map(|ticket| ticket.task).collect()
    }

    /// Whether the execution, or one of its tasks, waits for its turn under a limit.
    #[must_use]
    pub fn waits_for_limit(&self) -> bool {
        self.tickets.iter().any(|ticket| ticket.stage == Stage::Waiting)
    }

    /// `None` if the ticket is gone.
    pub(crate) fn stage_of(&self, ticket: u64) -> Option<Stage> {
        self.tickets.iter().find(|known| known.id == ticket).map(|known| known.stage)
    }

    /// The key that a new ticket would have. `None` if its limit has none.
    fn present_key(&self, task: Option<TaskId>) -> Option<u64> {
        let (arn, input) = match task {
            None => (self.execution.started_with().machine_arn.as_str(), self.execution.input()),
            Some(task) => {
                self.execution.activity_tasks().find(|it| it.0 == task).map(|(_, arn, input)| (arn, input))?
            }
        };
        self.policies.limited(arn).filter(|limited| limited.key.is_some()).map(|limited| limited.key_in(input))
    }

    pub(crate) fn admit(&mut self, ticket: u64, step: &mut Step<'_>) -> Result<(), Refusal> {
        let at = self.tickets.iter().position(|known| known.id == ticket && known.stage == Stage::Waiting);
        let at = at.ok_or(Refusal::TaskGone)?;
        let Ticket { task, key, .. } = self.tickets[at];
        if self.present_key(task).is_some_and(|present| present != key) {
            self.tickets.remove(at); // the limit has another key now, and this step ends with a new ticket for that
            return Ok(());
        }
        self.tickets[at].stage = Stage::Admitted;
        if task.is_none() {
            let _ = self.execution.on(Input::Admit, step); // it may have been stopped, and wait for its children
        }
        Ok(())
    }
}
