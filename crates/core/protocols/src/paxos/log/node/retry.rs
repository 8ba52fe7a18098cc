//! Retries: when a member repeats what is unanswered, or tries to lead.

use quorate_model::{Context, Machine};

use super::super::leader::Phase;
use super::super::message::Timer;
use super::{DOUBLINGS_MAX, Node, Waiting};
use crate::operation::LocalMessage;

impl<M: Machine> Node<M> {
    /// Keeps the alarm set exactly while something is unanswered, so that an idle log is silent.
    pub(super) fn update_alarm(&mut self, cx: &mut Context<'_, Self>) {
        let waiting = match &self.phase {
            Phase::Following if self.asked || self.behind || self.reads.wait_for_log() => Some(Waiting::Leader),
            Phase::Following if self.observer.is_some() && self.is_member() => Some(Waiting::Leader),
            Phase::Following if self.is_amnesic() => Some(Waiting::Leader),
            Phase::Following => None,
            Phase::Preparing(_) => Some(Waiting::Promises),
            Phase::Leading(leading) => {
                let applied = self.replica.applied;
                let lags = leading.peers.values().any(|peer| peer.applied < applied || peer.held < leading.last);
                (lags || applied < leading.last || leading.round.is_open).then_some(Waiting::Members)
            }
        };
        if waiting == self.waiting {
            return;
        }
        // A node that is not a member never campaigns, so it need not back off.
        let doublings = if self.is_member() { self.attempts.min(DOUBLINGS_MAX) } else { 0 };
        match waiting {
            None => cx.stop(Timer::Retry),
            Some(Waiting::Leader) => self.await_leader(doublings, cx),
            Some(Waiting::Promises) => cx.set(Timer::Retry, self.wait_for_promises()),
            Some(Waiting::Members) => cx.set(Timer::Retry, self.options.retry_after..self.options.retry_after * 2),
        }
        self.waiting = waiting;
    }

    pub(super) fn on_retry(&mut self, cx: &mut Context<'_, Self>) {
        let awaits_work = !self.is_called() && self.is_leader_at_work(cx);
        let has_stood_still = self.end_wait(cx.now);
        match &self.phase {
            Phase::Following if has_stood_still => {} // the leader's messages may be waiting for us
            Phase::Following if awaits_work => {}
            Phase::Following if self.is_copied_to() => {} // the copy makes progress, so we need no leader yet
            Phase::Following if self.is_member() => self.campaign(cx),
            Phase::Following => {
                if self.is_amnesic() {
                    self.ask_to_recall(cx);
                }
                self.attempts = (self.attempts + 1) % (self.replica.members.nodes().len() as u32 + 1); // the next guide
                self.asked = false;
                self.nudge(cx);
            }
            Phase::Preparing(_) => self.ask_for_promises(cx),
            Phase::Leading(_) => self.probe(cx),
        }
    }

    /// Repeats at once what may have been lost on an old route.
    pub(super) fn on_rerouted(&mut self, cx: &mut Context<'_, Self>) {
        if matches!(self.phase, Phase::Leading(_)) {
            self.confirm_lead(cx);
            self.probe(cx);
        }
        cx.send_without(self.newer_than(0), cx.own_client(), LocalMessage::Moved.into());
    }
}
