//! Retries: one alarm repeats all messages that have got no answer.

use core::time::Duration;

use quorate_model::{Context, Machine};

use super::super::message::Timer;
use super::Node;
use super::position::Position;
use crate::operation::LocalMessage;

/// When to repeat unanswered messages.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Retry {
    /// The pause before that.
    pub pause: Duration,
    /// The pause that the alarm is set with, while it is set.
    pub set_with: Option<Duration>,
    /// The commit index when the alarm last rang.
    pub committed: u64,
}

impl<M: Machine> Node<M> {
    /// Keeps the alarm set exactly while something is unanswered, so that an idle chain is silent.
    pub(super) fn update_alarm(&mut self, cx: &mut Context<'_, Self>) {
        let wanted = (self.awaits_neighbours() || self.is_behind()).then_some(self.retry.pause);
        if let Some(pause) = wanted.filter(|_| wanted != self.retry.set_with) {
            cx.set(Timer::Retry, pause..pause * 2);
        } else if wanted.is_none() && self.retry.set_with.is_some() {
            cx.stop(Timer::Retry);
        }
        self.retry.set_with = wanted;
    }

    /// Whether this node waits for an answer from another node of the chain.
    fn awaits_neighbours(&self) -> bool {
        let awaits_more = match &self.position {
            Position::Outside => return false,
            Position::Joiner(joiner) => joiner.snapshot_in.is_some(),
            Position::Member(member) => member.reads.open_request().is_some() || self.own_joiner().is_some(),
        };
        awaits_more || self.unconfirmed.waits() || !self.is_linked() || !self.joined || self.log.last() > self.committed
    }

    /// Repeats at once what may have been lost on an old route.
    pub(super) fn on_rerouted(&mut self, cx: &mut Context<'_, Self>) {
        self.renew_lease(cx);
        self.retry = Retry { pause: self.options.retry_after / 2, committed: self.committed, ..self.retry };
        self.on_retry(cx);
        if self.is_member() {
            self.repeat_commit(cx);
        }
        cx.send_without(self.recent_records.len(), cx.own_client(), LocalMessage::Moved.into());
    }

    /// Repeats unanswered messages.
    pub(super) fn on_retry(&mut self, cx: &mut Context<'_, Self>) {
        self.retry.set_with = None;
        if self.is_behind() || self.own_joiner().is_some() {
            self.tell_swamis(cx);
        }
        self.nudge(cx);
        self.ask_to_identify(cx);
        self.continue_copy(cx);
        let greets = self.position.receiver().is_some_and(|receiver| !self.joined || receiver.epoch.is_none());
        let is_stuck = self.log.last() > self.committed && self.committed == self.retry.committed;
        if greets {
            self.send_hello(cx);
        }
        if is_stuck && !matches!(self.position, Position::Outside) && (self.is_tail() || !greets) {
            self.pass_again(cx);
            self.ask_what_is_durable(cx);
            // Back off, so that retries do not burden a chain that is stuck, for example behind a full disk.
            self.retry.pause = (self.retry.pause * 2).min(self.options.retry_after_max);
        }
        self.remind_joiner(cx);
        self.ask_tail_again(cx);
        self.ask_to_confirm(cx);
        self.retry.pause = self.retry.pause.max(self.options.retry_after); // it is shorter after a move
        self.retry.committed = self.committed;
    }
}
