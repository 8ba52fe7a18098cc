//! Which head makes the calls of an execution. Two nodes may lead for a moment, and both make the same call. If one of them is turned away,
//! for example by a connection that is refused, the other's request may still take effect. The operation is then in doubt, not failed.
//!
//! 1. A head makes a call that leaves the cluster, or may have to be undone, only after a step has *claimed* it for the head's term.
//! 2. The step by which a head takes over the claim of another term marks the call as repeated. If the call leaves the cluster, the head
//!    first waits until that term has fallen silent (`terms`), and tells the interpreter that the call was interrupted.
//! 3. A failure of such a call is applied in a later step, and so is judged as that of a repeated request.
//!
//! No clock is involved. A head claims a call in the step that makes it, so a step of its own is needed only after another node's.
//!
//! A record before the fourth version has no claims. From the second on, it names one term for all calls of the ledger, and the newest
//! call that is repeated. The first has no room for a term. There a runner counts as the caller only while the last step is its own, and it
//! remembers the repeated calls itself ([`Untermed`]).

use std::collections::BTreeSet;

use quorate_kv::Revision;
use quorate_states_language::execution::{Call, CallFailure, Callee, Input, Step, TaskId, Verdict, Version};
use serde::{Deserialize, Serialize};

use crate::Record;
use crate::terms::{Tenure, Term};

/// Says which term makes a call.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Claim {
    task: TaskId,
    term: Term,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_repeated: bool,
}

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
    /// Steps 1 and 2. `started` are the calls that the head makes already. Returns whether the record has to be committed.
    pub(crate) fn claim_calls(&mut self, tenure: &Tenure, started: &BTreeSet<TaskId>, step: &mut Step<'_>) -> bool {
        let (term, mut has_changed) = (tenure.term, false);
        for (task, callee) in self.execution.calls_to_account_for() {
            match self.claims.binary_search_by_key(&task, |claim| claim.task) {
                Err(at) => self.claims.insert(at, Claim { task, term, is_repeated: false }),
                Ok(at) => match self.claims[at].term {
                    other if other == term || callee.is_external() && !tenure.has_outlived(other) => continue,
                    Term::NONE if started.contains(&task) => self.claims[at].term = term,
                    _ => {
                        self.claims[at] = Claim { task, term, is_repeated: true };
                        if callee.is_external() && !started.contains(&task) {
                            // An earlier interruption may have aborted its branch.
                            let _ = self.execution.on(Input::Interrupted { task, verdict: Verdict::Unknown }, step);
                        }
                    }
                },
            }
            has_changed = true;
        }
        has_changed
    }

    /// The term that has claimed a call.
    pub(crate) fn claimant(&self, task: TaskId) -> Option<Term> {
        let at = self.claims.binary_search_by_key(&task, |claim| claim.task).ok()?;
        Some(self.claims[at].term)
    }

    /// Gives up the claim of a call that this term has not sent, so that the next one does not count as its repetition.
    pub(crate) fn withdraw_claim(&mut self, task: TaskId, term: Term) {
        self.claims.retain(|claim| (claim.task, claim.term) != (task, term) || claim.is_repeated);
        if let Some(claim) = self.claims.iter_mut().find(|claim| (claim.task, claim.term) == (task, term)) {
            claim.term = Term::NONE;
        }
    }

    pub(crate) fn mark_repeated(&mut self, task: TaskId) {
        if let Some(claim) = self.claims.iter_mut().find(|claim| claim.task == task) {
            claim.is_repeated = true;
        }
    }

    /// Before the step that gives a record the fourth version: any of its calls may have been made.
    pub(crate) fn upgrade_claims(&mut self, step: &Step<'_>) {
        if self.version < Version::FOURTH && step.version >= Version::FOURTH {
            let calls = self.execution.calls_to_account_for().into_iter();
            self.claims = calls.map(|(task, _)| Claim { task, term: Term::NONE, is_repeated: false }).collect();
            self.claims.sort_unstable_by_key(|claim| claim.task);
        }
    }

    pub(crate) fn drop_ended_claims(&mut self) {
        if !self.claims.is_empty() {
            let calls: BTreeSet<_> = self.execution.agenda().calls.into_iter().collect();
            self.claims.retain(|claim| calls.contains(&claim.task));
        }
    }

    /// Steps 1 and 2 before the fourth version, before a head changes anything else. Returns whether the record has to be committed.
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

    /// Step 1 before the fourth version, at the end of a head's step. Nobody else has seen the calls that the step has added.
    pub(crate) fn claim_new_calls(&mut self, term: Term, step: &Step<'_>) {
        if self.newest_unrepeated_call(step).is_some() {
            self.caller = Some(term);
        }
    }

    /// Step 3.
    pub(crate) fn weigh(&self, task: TaskId, failure: CallFailure, untermed: Untermed) -> CallFailure {
        let is_repeated = task <= self.repeated.max(untermed.repeated)
            || self.claims.iter().any(|claim| claim.task == task && claim.is_repeated);
        match is_repeated.then(|| self.execution.call(task)).flatten() {
            Some(Call::Invoke { resource, .. }) => failure.of_repeated_call(Callee::of(&resource)),
            _ => failure,
        }
    }

    fn newest_unrepeated_call(&self, step: &Step<'_>) -> Option<TaskId> {
        let newest = self.execution.newest_call_to_account_for();
        newest.filter(|task| *task > self.repeated && step.version >= Version::SECOND)
    }
}
