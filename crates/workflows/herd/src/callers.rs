//! Which head makes the calls of an execution. Two nodes may lead for a moment, and both make the same call. If one of them is turned away,
//! for example by a connection that is refused, the other's request may still take effect. The operation is then in doubt, not failed.
//!
//! 1. Each time that a node becomes a head, it draws a *term*. The record names the term that makes its calls.
//! 2. A head makes a call that may have to be undone only from a record that names its term, or that marks the call as repeated.
//! 3. The step by which a head replaces another term marks the calls so far as repeated.
//! 4. A failure of such a call is applied in a later step, and so is judged as that of a repeated request.
//!
//! No clock is involved. A head names itself in the step that makes the call, so a step of its own is needed only after another node's.
//!
//! A record of the first version has no room for a term. There a runner counts as the caller only while the last step is its own, and it
//! remembers the repeated calls itself ([`Untermed`]).

use quorate_kv::Revision;
use quorate_states_language::execution::{Call, CallFailure, Callee, Step, TaskId, Version};
use serde::{Deserialize, Serialize};

use crate::Record;

/// One period in which a node is the head of a shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Term(pub u64);

/// What a runner knows instead of terms, while its record has the first version.
#[derive(Clone, Copy, Default)]
pub(crate) struct Untermed {
    /// The revision at which the runner has last taken over or made the calls.
    pub revision: Revision,
    /// The newest call that another head may have made too.
    repeated: TaskId,
}

impl Untermed {
    /// Like [`Record::take_over_calls`]. The commit changes only the revision, which tells any other runner that it is not alone.
    pub fn take_over_calls(&mut self, record: &Record, step: &Step<'_>) -> bool {
        if step.version >= Version::SECOND || record.revision == self.revision {
            return false;
        }
        let Some(newest) = record.execution.newest_call_to_account_for().filter(|task| *task > self.repeated) else {
            return false;
        };
        self.repeated = newest;
        true
    }
}

impl Record {
    /// Step 3, before a head changes anything else. Returns whether the record has to be committed before any call.
    pub(crate) fn take_over_calls(&mut self, term: Term, step: &Step<'_>) -> bool {
        let Some(newest) = self.newest_unrepeated_call(step).filter(|_| self.caller != Some(term)) else {
            return false;
        };
        // The first version does not say whether somebody makes the calls.
        if self.caller.is_some() || self.version < Version::SECOND {
            self.repeated = newest;
        }
        self.caller = Some(term);
        true
    }

    /// Step 2, at the end of a head's step. Nobody else has seen the calls that the step has added.
    pub(crate) fn claim_new_calls(&mut self, term: Term, step: &Step<'_>) {
        if self.newest_unrepeated_call(step).is_some() {
            self.caller = Some(term);
        }
    }

    /// Step 4.
    pub(crate) fn weigh(&self, task: TaskId, failure: CallFailure, untermed: Untermed) -> CallFailure {
        match (task <= self.repeated.max(untermed.repeated)).then(|| self.execution.call(task)).flatten() {
            Some(Call::Invoke { resource, .. }) => failure.of_repeated_call(Callee::of(&resource)),
            _ => failure,
        }
    }

    fn newest_unrepeated_call(&self, step: &Step<'_>) -> Option<TaskId> {
        let newest = self.execution.newest_call_to_account_for();
        newest.filter(|task| *task > self.repeated && step.version >= Version::SECOND)
    }
}
