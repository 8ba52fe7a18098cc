//! What the deciding swami observes of one chain: which of its nodes count as dead, and which as responsive.

use alloc::collections::BTreeMap;
use core::time::Duration;

use quorate_model::{Instant, NodeId};

use super::super::Mutant;
use super::super::decide::Observed;
use super::super::patience::{FAST_TIMEOUT_MAX, removal_timeout};
use super::super::picture::{Harm, Unfit};
use super::super::system::Chain;
use super::{Deciding, Phase, Swami};

impl Swami {
    /// Whether the tail of a chain has said that its commits wait for the joiner.
    fn awaits_joiner(&self, number: u32, chain: &Chain) -> bool {
        let report = self.patience.as_ref().and_then(|patience| patience.reports.of_tail(number, &chain.configuration));
        report.is_some_and(|report| report.awaits_joiner)
    }

    /// For how long each node of a chain may go without a lease before it counts as dead. One that still answers other nodes gets as long as a
    /// write may wait, since its requests may be lost on the links of this swami.
    pub(super) fn timeouts<'a>(
        &'a self,
        deciding: &'a Deciding,
        number: u32,
        now: Instant,
    ) -> impl Fn(NodeId) -> Duration + 'a {
        let chain = deciding.state.chains.get(&number).filter(|chain| !self.awaits_joiner(number, chain));
        let (lease, unawaited) = (self.lease().bound(), chain.and_then(|chain| chain.configuration.joiner()));
        let timeout = removal_timeout(lease, self.patience.as_ref(), number, unawaited);
        let is_going = move |node| {
            deciding.unfit.get(&number).and_then(|it| it.get(&node)).is_some_and(|it| it.harm() >= Harm::Departure)
        };
        let is_retiring = move |node| deciding.monitors.get(&number).is_some_and(|monitor| monitor.is_retiring(node));
        let reports = self.patience.as_ref().filter(|_| !self.breaks(Mutant::HearsNoWitness)).map(|it| &it.reports);
        move |node| match timeout(node) {
            _ if is_retiring(node) && is_going(node) => lease,
            own if !is_retiring(node)
                && reports.is_some_and(|it| it.is_vouched_for(number, node, self.log.node, now)) =>
            {
                own.max(FAST_TIMEOUT_MAX)
            }
            own => own,
        }
    }

    /// What the swami has observed of one chain. `None` if there is nothing to decide: the chain sleeps, or a change is pending.
    pub(super) fn observed(&self, number: u32, unfit: BTreeMap<NodeId, Unfit>, now: Instant) -> Option<Observed> {
        let Phase::Deciding(deciding) = &self.phase else { return None };
        let monitor = deciding.monitors.get(&number).filter(|monitor| monitor.pending.is_none())?;
        let chain = deciding.state.chains.get(&number).filter(|_| !deciding.asleep.contains(&number))?;
        // A live member renews once or twice in two thirds of a term. So a responsive member renewed later than an expired one.
        let leases =
            monitor.observed(self.timeouts(deciding, number, now), self.lease.term * 2 / 3, now, &self.suspected);
        let mut observed = Observed { unfit, awaits_joiner: self.awaits_joiner(number, chain), ..leases };
        match self.mutant {
            Some(Mutant::AdmitsEarly) => observed.caught_up = true,
            Some(Mutant::TrustsTheSilent) => observed.there = observed.may_serve.clone(),
            Some(Mutant::WaitsForNobody) => observed.may_serve.clear(),
            Some(Mutant::Ignores(trouble)) => observed.unfit.retain(|_, unfit| unfit.trouble != trouble),
            Some(Mutant::SkipsProbation) => observed.unfit.retain(|_, unfit| !unfit.is_over),
            _ => {} // it observes as it should
        }
        Some(observed)
    }
}
