//! Large texts are stored beside their execution, as *parts* that are named by a hash. A text never changes, so a step writes only the
//! parts that are new, and branches with the same input share one.
//!
//! The engine [splits](Execution::split) an execution after a step, and [attaches](Execution::attach) its parts before the next. So the
//! interpreter always sees the whole value. A text that [`Execution::visit_texts`] omits just stays in the record.
//!
//! Rejected: reading a part when a step first needs it, because each access to data could then fail or have to wait.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use core::mem;

use super::branch::{Answer, Attempt, Branch, Errand, Phase};
use super::text::{PartId, Text};
use super::{EXECUTION_BYTES_MAX, Execution, PARTS_BYTES_MAX, Version};

/// A shorter text is never a part.
pub(super) const PART_BYTES_MIN: usize = 1 << 10;
/// An execution whose long texts have no more than this together has no parts, so that one read gets all of it.
const UNSPLIT_BYTES_MAX: usize = 8 << 10;
/// The longest record or part. The rest is for the end, for the chores that it causes, and for what the engine adds.
const VALUE_BYTES_MAX: usize = EXECUTION_BYTES_MAX / 8 * 7;

/// The parts of one execution.
pub type Parts = BTreeMap<PartId, Arc<str>>;

/// Which parts somebody needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Needs {
    /// None, for [`Execution::describe_briefly`] and [`Execution::agenda`].
    Nothing,
    /// The input and the output, for [`Execution::describe`].
    Description,
    /// All of them, for a step, a call or an activity's task.
    Everything,
}

impl Execution {
    /// Returns the form to store, and the parts that it names; `None` if the execution is stored as it is. Needs [`Version::THIRD`].
    pub fn split(&mut self, hash: impl Fn(&str) -> PartId) -> Option<(Self, Parts)> {
        if !self.has_parts() {
            return None;
        }
        let mut parts = Parts::new();
        self.visit_texts(Needs::Everything, &mut |text| {
            let (id, content) = match text {
                Text::Named(id, content) => (*id, content),
                Text::Plain(content) if content.len() >= PART_BYTES_MIN => (hash(content), content),
                _ => return,
            };
            let shared = parts.entry(id).or_insert_with(|| Arc::clone(content));
            *text = Text::Named(id, Arc::clone(shared));
        });
        let mut stored = self.clone();
        stored.detach();
        Some((stored, parts))
    }

    /// Lets go of the texts of its parts.
    pub fn detach(&mut self) {
        self.visit_texts(Needs::Everything, &mut |text| {
            if let Text::Named(id, _) = text {
                *text = Text::Detached(*id);
            }
        });
    }

    /// The parts that are needed and not attached.
    pub fn detached(&mut self, needs: Needs) -> BTreeSet<PartId> {
        let mut ids = BTreeSet::new();
        self.visit_texts(needs, &mut |text| {
            if let Text::Detached(id) = text {
                ids.insert(*id);
            }
        });
        ids
    }

    /// Gives these parts their texts.
    pub fn attach(&mut self, parts: &Parts) {
        self.visit_texts(Needs::Everything, &mut |text| {
            if let Text::Detached(id) = text
                && let Some(content) = parts.get(id)
            {
                *text = Text::Named(*id, Arc::clone(content));
            }
        });
    }

    /// The execution's input, as the user wrote it.
    pub fn input(&self) -> &str {
        self.long_input.as_deref().unwrap_or(&self.start.input)
    }

    /// Gives long inputs and lists the forms in which they can be parts. Needs [`Version::THIRD`].
    pub(super) fn pack(&mut self) {
        if self.start.input.len() >= PART_BYTES_MIN {
            self.long_input = Some(mem::take(&mut self.start.input).into());
        }
        for fork in self.branches.values_mut().filter_map(|branch| branch.fork.as_mut()) {
            fork.pack();
        }
    }

    /// Whether the record, one part, or all parts together are longer than they may be.
    pub(super) fn is_too_large(&mut self, version: Version) -> bool {
        let is_too_long = |stored: &Self| serde_json::to_vec(stored).is_ok_and(|json| json.len() > VALUE_BYTES_MAX);
        if version < Version::THIRD || !self.has_parts() {
            return is_too_long(self);
        }
        // Texts that share their memory become one part. Others may, too, but finding that out takes their hashes.
        let (mut stored, mut lengths) = (self.clone(), BTreeMap::new());
        stored.visit_texts(Needs::Everything, &mut |text| {
            if text.len() >= PART_BYTES_MIN {
                lengths.insert(text.as_ptr(), text.len());
                *text = Text::Detached(0);
            }
        });
        is_too_long(&stored)
            || lengths.values().any(|bytes| *bytes > VALUE_BYTES_MAX)
            || lengths.values().sum::<usize>() > PARTS_BYTES_MAX
    }

    fn has_parts(&mut self) -> bool {
        let (mut bytes, mut has_named) = (0, false);
        self.visit_texts(Needs::Everything, &mut |text| {
            has_named |= matches!(text, Text::Named(..));
            if text.len() >= PART_BYTES_MIN {
                bytes += text.len();
            }
        });
        // A wide fork takes many steps, and each would write these texts again.
        let mut forks = self.branches.values().filter_map(|branch| branch.fork.as_ref());
        has_named || bytes > UNSPLIT_BYTES_MAX || bytes > 0 && forks.any(|fork| fork.packed.is_some())
    }

    /// Visits each text that may be a part. This list is a stored format: it may only get longer, and only with a new version.
    fn visit_texts(&mut self, needs: Needs, visit: &mut dyn FnMut(&mut Text)) {
        if needs == Needs::Nothing {
            return;
        }
        let output = self.end.as_mut().and_then(|end| end.output.as_mut());
        self.long_input.iter_mut().chain(output).for_each(&mut *visit);
        self.code.iter_mut().flat_map(|code| code.described_texts()).for_each(&mut *visit);
        if needs == Needs::Description {
            return;
        }
        self.code.iter_mut().for_each(|code| code.visit_texts(visit));
        for branch in self.branches.values_mut() {
            branch.visit_texts(visit);
        }
        for chore in self.chores.values_mut() {
            match &mut chore.errand {
                Errand::StopNested { arguments, .. } => arguments.iter_mut().for_each(&mut *visit),
                Errand::Record { result, .. } => result.iter_mut().for_each(&mut *visit),
                Errand::Export { transfer, .. } => visit(&mut transfer.arguments),
                Errand::StopExecution(_) | Errand::StopChild { .. } | Errand::Unlock { .. } => {}
            }
        }
        self.inbox.waiting.iter_mut().for_each(|(_, payload)| visit(payload));
        for operation in &mut self.ledger {
            operation.visit_texts(visit);
        }
    }
}

impl Branch {
    fn visit_texts(&mut self, visit: &mut dyn FnMut(&mut Text)) {
        visit(&mut self.input);
        self.variables.values_mut().for_each(&mut *visit);
        match &mut self.phase {
            Phase::Beginning { attempt, .. } | Phase::Attempting(attempt) => attempt.visit_texts(visit),
            Phase::Reading(transfer) | Phase::Writing(transfer) => visit(&mut transfer.arguments),
            _ => {} // no other phase has data
        }
        let Some(fork) = &mut self.fork else { return };
        fork.arguments.iter_mut().chain(&mut fork.selector_input).for_each(&mut *visit);
        fork.items.iter_mut().chain(fork.results.iter_mut().flatten()).for_each(&mut *visit);
        if let Some(packed) = &mut fork.packed {
            visit(&mut packed.items);
            packed.results.iter_mut().for_each(&mut *visit);
        }
        if let Some(batcher) = &mut fork.batcher {
            batcher.input.iter_mut().chain(&mut batcher.items).for_each(visit);
        }
    }
}

impl Attempt {
    fn visit_texts(&mut self, visit: &mut dyn FnMut(&mut Text)) {
        visit(&mut self.arguments);
        if let Some(Answer::Success(output)) = &mut self.early {
            visit(output);
        }
    }
}
