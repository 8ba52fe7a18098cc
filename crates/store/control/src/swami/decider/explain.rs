//! How a swami tells its own node why it proposes a change.

use quorate_model::{Context, Pid};
use quorate_protocols::chain::Change;

use super::super::explanation::{Evidence, Explanation};
use super::super::{Message, Observed};
use super::{Phase, Swami};

impl Swami {
    /// Makes the swami send an [`Explanation`] to `observer`, which must be on its node.
    #[must_use]
    pub fn observed_by(mut self, observer: Pid) -> Self {
        self.observer = Some(observer);
        self
    }

    /// Says that this swami proposes a change, with the reason if that is not in the state.
    pub(super) fn explain(&self, chain: u32, change: Change, observed: &Observed, cx: &mut Context<'_, Self>) {
        let (Some(observer), Phase::Deciding(deciding)) = (self.observer, &self.phase) else { return };
        let state = &deciding.state;
        let Some(decided) = state.chains.get(&chain) else { return };
        let reports = self.patience.as_ref().map(|patience| &patience.reports);
        let awake_since = self.patience.as_ref().and_then(|patience| patience.awake_since(chain));
        let evidence = Evidence { chain, observed, state, reports, awake_since, lately: self.lease.term * 2 / 3 };
        let finding = match change {
            Change::Leave(node) | Change::Vacate(node) | Change::Lead(node) => Some(evidence.about(node, cx.now)),
            Change::Join(_) | Change::Admit(_) | Change::Reopen => None,
        };
        cx.send(observer, Message::Explained(Explanation { chain, revision: decided.revision, change, finding }));
    }
}
