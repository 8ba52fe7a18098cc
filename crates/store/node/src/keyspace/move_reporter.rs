//! When a keyspace moves to other nodes, the adapter on each node compares the decided move with its own state, and reports the steps that
//! it has completed. This reporter repeats each report until the `_system` log has it. See [`quorate_control::swami::Move`] for
//! the steps.

use std::sync::Arc;
use std::time::Duration;

use quorate_control::swami::{Command, State, Step};
use quorate_model::Instant;
use quorate_protocols::paxos::log::Request;
use tokio::sync::watch;

use super::{Directory, Keyspace};

/// How long to wait before a step is reported again.
const REPEAT_INTERVAL: Duration = Duration::from_millis(500);

/// See the module.
#[derive(Clone, Debug)]
pub struct MoveReporter {
    keyspace: u32,
    directory: watch::Receiver<Directory>,
    /// The loop that runs this node's part of the `_system` log.
    system: Keyspace,
    /// The last report: the revision at which the move had last changed, and when the step was reported.
    last_report: Option<(u64, Instant)>,
}

impl MoveReporter {
    /// The reporter for the keyspace with this number.
    #[must_use]
    pub fn new(keyspace: u32, directory: watch::Receiver<Directory>, system: Keyspace) -> Self {
        Self { keyspace, directory, system, last_report: None }
    }

    /// The newest decisions.
    pub(super) fn state(&self) -> Arc<State> {
        Arc::clone(&self.directory.borrow().state)
    }

    /// The decisions, if the keyspace is moving.
    pub(super) fn state_if_moving(&self) -> Option<Arc<State>> {
        Some(self.state()).filter(|state| state.moves.contains_key(&self.keyspace))
    }

    /// All decisions.
    pub(super) fn directory(&self) -> watch::Ref<'_, Directory> {
        self.directory.borrow()
    }

    /// Reports a completed step.
    pub(super) fn report(&mut self, state: &State, step: Step, now: Instant) {
        let Some(at) = state.moves.get(&self.keyspace).map(|it| it.at) else { return };
        if self.last_report.is_some_and(|(reported, when)| reported == at && now - when < REPEAT_INTERVAL) {
            return;
        }
        self.last_report = Some((at, now));
        self.system.submit_to_system(Request::Command(Command::Moved { keyspace: self.keyspace, at, step }));
    }
}
