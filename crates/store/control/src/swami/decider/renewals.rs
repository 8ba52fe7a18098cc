//! How a swami answers the nodes of chains: their requests for leases, and their reports.

use core::time::Duration;

use quorate_model::{Context, Instant, NodeId, Pid};

use super::super::Mutant;
use super::{Phase, Swami, send};
use quorate_protocols::chain::membership::{self, Asked, Report};
use quorate_protocols::paxos::log::Lease;

impl Swami {
    /// Handles a message from a node of a chain.
    pub(super) fn on_membership(&mut self, from: Pid, message: &membership::Message, cx: &mut Context<'_, Self>) {
        let (number, node) = (from.shard, from.node);
        match *message {
            membership::Message::Renew { asked, prefix_len, .. } => self.on_renew(number, node, asked, prefix_len, cx),
            membership::Message::RenewAt { asked, prefix_len, pace, .. } => {
                self.on_observations(number, node, Report::of_pace(asked, prefix_len, pace), cx);
            }
            membership::Message::Report(ref report) => self.on_observations(number, node, Report::clone(report), cx),
            _ => self.on_news(number, node, message, cx),
        }
    }

    fn on_observations(&mut self, number: u32, node: NodeId, report: Report, cx: &mut Context<'_, Self>) {
        let (asked, prefix_len) = (report.asked, report.prefix_len);
        for (working, _) in report.condition.reach.working.iter().filter(|(_, keyspace)| *keyspace == number) {
            self.wait_for_work(number, *working, cx.now);
        }
        let is_alarming = self.patience.as_mut().is_some_and(|it| it.on_report(number, node, report, cx.now));
        // So the lease of such a node has run out by the time that its own report, which takes the same bad links, confirms the trouble.
        if !self.patience.as_ref().is_some_and(|it| it.reports.is_unreached(number, node, cx.now)) {
            self.on_renew(number, node, asked, prefix_len, cx);
        }
        if is_alarming {
            self.decide_one(number, cx);
        }
    }

    /// Restarts the timeout of a node that is silent only because it is at work. It gets no lease by that.
    fn wait_for_work(&mut self, number: u32, node: NodeId, now: Instant) {
        let Some(patience) = self.patience.as_mut().filter(|it| !it.reports.is_unreached(number, node, now)) else {
            return;
        };
        patience.on_work(number, node, now);
        if let Phase::Deciding(deciding) = &mut self.phase
            && let Some(monitor) = deciding.monitors.get_mut(&number).filter(|monitor| !monitor.is_leaving(node))
        {
            monitor.wait_for(node, now);
        }
    }

    fn on_renew(&mut self, number: u32, node: NodeId, asked: Asked, prefix_len: u64, cx: &mut Context<'_, Self>) {
        if let Some(patience) = &mut self.patience {
            patience.on_renew(number, node, asked, prefix_len > 0, cx.now);
        }
        self.peek_at_sleep(number, cx);
        let grants_to_leaving = self.breaks(Mutant::GrantsToLeaving);
        let claimed_len = if self.breaks(Mutant::GrantsToOld) { u64::MAX } else { prefix_len };
        let is_patient = self.patience.is_some();
        let term = self.term(number, node, cx.now);
        let lease_ends = cx.now + Lease { term, ..self.lease }.bound();
        let Phase::Deciding(deciding) = &mut self.phase else { return }; // the node asks all swamis if none answers
        let (Some(chain), Some(monitor)) = (deciding.state.chains.get(&number), deciding.monitors.get_mut(&number))
        else {
            return; // a chain that we do not know yet
        };
        let is_joiner = chain.configuration.joiner() == Some(node);
        if is_joiner {
            monitor.offer_to(asked.epoch);
        }
        if !monitor.knows_its_position(node, claimed_len) {
            // A distant node hears of a change a round trip later, and is not silent meanwhile. A joiner has time enough, and one
            // that may not begin its join has to time out.
            if is_patient && prefix_len > 0 && !is_joiner && !monitor.is_leaving(node) {
                monitor.wait_for(node, cx.now);
            }
            send(node, number, monitor.news_for(node, &chain.configuration, deciding.state.level), cx);
        } else if !monitor.is_leaving(node) || grants_to_leaving {
            assert!(
                self.mutant.is_some() || lease_ends <= deciding.until,
                "a swami must not grant a lease that outlives its own lead: the next swami would not wait for it"
            );
            monitor.grant(node, (term > self.lease.term).then_some(lease_ends), cx.now);
            send(node, number, membership::Message::Granted { asked, term }, cx);
        }
    }

    /// The longest term that the swami may grant a node now: the lease ends, on any clock, before the lead does.
    fn term(&self, number: u32, node: NodeId, now: Instant) -> Duration {
        let usual = self.lease.term;
        let wanted = self.patience.as_ref().map_or(usual, |patience| patience.term(number, node, usual));
        match &self.phase {
            _ if self.breaks(Mutant::GrantsForTooLong) || self.breaks(Mutant::OutlivesItsRight) => wanted,
            Phase::Deciding(deciding) => Lease { term: wanted, ..self.lease() }.within(deciding.until - now),
            Phase::Idle | Phase::TakingOver { .. } => Duration::ZERO,
        }
    }

    fn on_news(&mut self, number: u32, node: NodeId, report: &membership::Message, cx: &mut Context<'_, Self>) {
        let Phase::Deciding(deciding) = &mut self.phase else { return }; // the deciding swami gets it too, or asks
        let (Some(chain), Some(monitor)) = (deciding.state.chains.get(&number), deciding.monitors.get_mut(&number))
        else {
            return; // a chain that we do not know yet
        };
        let (configuration, level) = (&chain.configuration, deciding.state.level);
        match *report {
            membership::Message::ActsOn { prefix_len, caught_up, .. } => {
                monitor.on_acts_on(node, prefix_len, cx.now);
                if prefix_len < configuration.prefix_len() {
                    send(node, number, monitor.news_for(node, configuration, level), cx);
                } else if caught_up && prefix_len == configuration.prefix_len() && node == configuration.tail() {
                    monitor.mark_caught_up(prefix_len);
                    self.decide_one(number, cx);
                }
            }
            membership::Message::Retired { revision } if monitor.on_retired(node, revision) => {
                self.decide_one(number, cx);
            }
            membership::Message::Empty { prefix_len } => {
                monitor.on_empty(node, prefix_len);
                if prefix_len < configuration.prefix_len() {
                    send(node, number, monitor.news_for(node, configuration, level), cx);
                }
            }
            _ => {} // no news, or meant for a node
        }
    }
}
