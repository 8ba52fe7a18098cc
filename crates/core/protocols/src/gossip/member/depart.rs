//! Speaking for itself: a member changes its profile or leaves. Also is_forgetting members that died or left.

use alloc::sync::Arc;
use alloc::vec::Vec;

use quorate_model::{Context, NodeId, Pid};

use super::super::fact::{Fact, Incarnation, Standing};
use super::super::message::{LocalMessage, Timer};
use super::super::profile::Profile;
use super::Member;

impl Member {
    pub(super) fn on_describe(&mut self, asker: Pid, profile: Profile, cx: &mut Context<'_, Self>) {
        if profile.check().is_err() {
            return cx.send(asker, LocalMessage::Refused.into());
        }
        let own = Arc::clone(self.own());
        if own.is_up() && profile != *self.profile {
            self.profile = Arc::new(profile);
            let Incarnation { epoch, count } = own.incarnation;
            self.speak(Incarnation { epoch, count: count + 1 }, cx);
        }
        cx.send(asker, LocalMessage::Done.into());
    }

    /// Declares that we leave. Tells at once as many members as each rumour is sent to. The rounds go on until the rumour ends.
    pub(super) fn on_leave(&mut self, asker: Pid, cx: &mut Context<'_, Self>) {
        self.leaving = Some(asker);
        let own = Arc::clone(self.own());
        if own.is_up() {
            self.probe = None;
            let Incarnation { epoch, count } = own.incarnation;
            let incarnation = Incarnation { epoch, count: count + 1 };
            self.declare(Fact { node: self.me, incarnation, standing: Standing::Left }, cx);
            let others = self.table.iter().filter(|fact| fact.is_up());
            let mut others: Vec<_> = others.map(|fact| fact.node).collect();
            for _ in 0..self.spread_max() {
                if others.is_empty() {
                    break;
                }
                let other = *cx.choose(&others);
                others.retain(|node| *node != other);
                self.ping(other, cx.now, cx);
            }
        }
        self.report_left(cx);
    }

    /// Answers the request to leave once the rumour has ended, or if there is nobody to tell.
    pub(super) fn report_left(&mut self, cx: &mut Context<'_, Self>) {
        if let Some(asker) = self.leaving
            && (!self.rumours.is_spreading(self.me) || self.table.up_len() == 0)
        {
            self.leaving = None;
            cx.send(asker, LocalMessage::Done.into());
        }
    }

    /// Notes when `node` died or left. Beyond the bound, the first of these members is forgotten.
    pub(super) fn note_departed(&mut self, node: NodeId, cx: &mut Context<'_, Self>) {
        self.departed.insert(node, cx.now);
        if self.departed.len() > self.options.departed_len_max
            && let Some((&first, _)) = self.departed.iter().min_by_key(|(_, since)| **since)
        {
            self.forget_one(first, cx);
        }
        if !self.is_forgetting {
            self.is_forgetting = true;
            self.set_forget(cx);
        }
    }

    fn set_forget(&self, cx: &mut Context<'_, Self>) {
        cx.set(Timer::Forget, self.options.departed_for..self.options.departed_for + self.options.departed_for / 8);
    }

    pub(super) fn on_forget(&mut self, cx: &mut Context<'_, Self>) {
        let long_ago = self.departed.iter().filter(|(_, since)| cx.now - **since >= self.options.departed_for);
        let long_ago: Vec<_> = long_ago.map(|(node, _)| *node).collect();
        for node in long_ago {
            self.forget_one(node, cx);
        }
        self.is_forgetting = !self.departed.is_empty();
        if self.is_forgetting {
            self.set_forget(cx);
        }
    }

    fn forget_one(&mut self, node: NodeId, cx: &mut Context<'_, Self>) {
        self.departed.remove(&node);
        self.table.forget(node);
        self.rumours.end(node);
        if let Some(observer) = self.observer {
            cx.send(observer, LocalMessage::Forgotten(node).into());
        }
    }
}
