//! The inbox of an execution. A *signal* stays there until a task `quorate:waitForSignal` takes it, so it may come before its wait.
//!
//! 1. The inbox is part of the execution. So the step that takes a signal also ends the task: no signal is lost or taken twice.
//! 2. Signals of one name are taken in the order of their arrival, by the task that has waited longest.
//! 3. The execution remembers the ids of its latest signals, and ignores a signal that has one of them.
//!
//! Rejected: an event in the history for each arrival, because AWS's clients know no such type. The task's result shows the payload.

use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::attempt::Outcome;
use super::branch::{BranchId, Phase, Stage, Text, value};
use super::fault::Fault;
use super::run::Run;
use super::task::waits_for_token;
use super::{Execution, Refusal, Verdict};

/// How many signals may wait in one inbox.
pub const SIGNALS_MAX: usize = 256;
/// How long their payloads may be together.
pub const SIGNAL_BYTES_MAX: usize = 1 << 20;
/// How many ids an execution remembers.
const IDS_MAX: usize = 1_024;

/// A message to an execution.
#[derive(Clone, Debug)]
pub struct Signal {
    /// What a task waits for.
    pub name: String,
    /// Valid JSON, which becomes the task's result.
    pub payload: String,
    /// Makes it safe to repeat.
    pub id: Option<String>,
}

/// A stored format, from the fourth version on.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Inbox {
    /// Names and payloads, the oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waiting: Vec<(String, Text)>,
    /// Hashes of the ids, the oldest first.
    #[serde(default, skip_serializing_if = "VecDeque::is_empty")]
    ids: VecDeque<u64>,
}

impl Inbox {
    pub fn is_unused(&self) -> bool {
        self.waiting.is_empty() && self.ids.is_empty()
    }

    fn has_room_for(&self, signal: &Signal) -> bool {
        let bytes: usize = self.waiting.iter().map(|(_, payload)| payload.len()).sum();
        self.waiting.len() < SIGNALS_MAX && bytes + signal.payload.len() <= SIGNAL_BYTES_MAX
    }
}

impl Signal {
    fn hashed_id(&self) -> Option<u64> {
        let digest = Sha256::digest(self.id.as_ref()?.as_bytes());
        Some(digest.iter().take(8).fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }
}

impl Execution {
    /// Whether a signal with this id has arrived before.
    pub fn has_received(&self, signal: &Signal) -> bool {
        signal.hashed_id().is_some_and(|id| self.inbox.ids.contains(&id))
    }

    /// The names of the signals that no task has taken, the oldest first.
    pub fn unread_signals(&self) -> impl Iterator<Item = &str> {
        self.inbox.waiting.iter().map(|(name, _)| name.as_str())
    }

    /// The tasks that wait for somebody's word: `{state, signal}` or `{state, taskToken}`.
    pub fn waits(&self) -> impl Iterator<Item = Value> {
        self.branches.values().filter_map(|branch| {
            let attempt = branch.attempt()?;
            match &attempt.stage {
                Stage::Listening(name) => Some(json!({"state": branch.state, "signal": name})),
                Stage::Submitted if waits_for_token(&attempt.resource) => {
                    Some(json!({"state": branch.state, "taskToken": self.token(attempt.task)}))
                }
                _ => None,
            }
        })
    }

    /// The task that has waited longest for a signal with this name, or for any signal.
    pub(crate) fn listener(&self, name: Option<&str>) -> Option<(super::TaskId, BranchId)> {
        let listening = self.branches.iter().filter_map(|(id, branch)| {
            let attempt = branch.attempt()?;
            let Stage::Listening(wanted) = &attempt.stage else { return None };
            name.is_none_or(|name| name == wanted).then_some((attempt.task, *id))
        });
        listening.min()
    }
}

impl Run<'_, '_> {
    pub fn on_signal(&mut self, signal: &Signal) -> Result<(), Refusal> {
        if self.execution.has_received(signal) && !self.execution.breaks(super::Mutant::ForgetsSignalIds) {
            return Err(Refusal::Repeated);
        }
        if self.execution.end.is_some() {
            return Err(Refusal::Ended);
        }
        let listener = self.execution.listener(Some(&signal.name));
        let inbox = &mut self.execution.inbox;
        if listener.is_none() && !inbox.has_room_for(signal) {
            return Err(Refusal::InboxFull);
        }
        inbox.ids.extend(signal.hashed_id());
        if inbox.ids.len() > IDS_MAX {
            inbox.ids.pop_front();
        }
        match listener {
            Some((_, id)) => self.hand_signal_to(id, signal.name.clone(), signal.payload.as_str().into()),
            None => inbox.waiting.push((signal.name.clone(), signal.payload.as_str().into())),
        }
        Ok(())
    }

    /// Lets the attempt that a branch has just made wait for its signal, unless the inbox has one.
    pub fn listen(&mut self, id: BranchId) {
        let Phase::Attempting(attempt) = &mut self.execution.branch_mut(id).phase else { return };
        let arguments = value(&attempt.arguments);
        let Some(name) = arguments["Name"].as_str() else {
            let fault = Fault::runtime(String::from("The task quorate:waitForSignal needs a string as its Name."));
            return self.conclude(id, Outcome::Failed(fault, Verdict::NotDone), None);
        };
        attempt.stage = Stage::Listening(name.into());
        if let Some(at) = self.execution.inbox.waiting.iter().position(|(other, _)| other == name) {
            let (name, payload) = self.execution.inbox.waiting.remove(at);
            self.hand_signal_to(id, name, payload);
        }
    }

    /// Takes back signals that code has not seen, the oldest first. They come before those in the inbox.
    pub fn return_signals(&mut self, signals: Vec<(String, Text)>) {
        let mut unwanted = Vec::new();
        for (name, payload) in signals {
            match self.execution.listener(Some(&name)) {
                Some((_, id)) => self.hand_signal_to(id, name, payload),
                None => unwanted.push((name, payload)),
            }
        }
        self.execution.inbox.waiting.splice(..0, unwanted);
    }

    fn hand_signal_to(&mut self, id: BranchId, name: String, payload: Text) {
        let command = self.execution.branch(id).index as u64;
        self.wake(id);
        self.conclude(id, Outcome::Done(value(&payload)), Some(payload));
        self.note_signal(command, name);
    }
}
