//! Learning: a member keeps the greater of two facts about another member, and refutes wrong facts about itself.
//!
//! Source: SWIM (DSN 2002), sections 4.1 and 4.2; Lifeguard (DSN 2018), section IV.B.

use alloc::collections::BTreeSet;
use alloc::sync::Arc;

use quorate_model::{Context, NodeId};

use super::super::fact::{Fact, Incarnation, Standing};
use super::super::message::{LocalMessage, Record, Timer};
use super::super::suspicion::{self, CONFIRMATIONS_MAX, Suspicion};
use super::{Member, Mutant};

/// How a fact arrived.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Source {
    /// As a rumour in another message.
    Rumour,
    /// By a comparison.
    Exchange,
}

impl Member {
    pub(super) fn learn_all(&mut self, facts: &[Arc<Fact>], source: Source, cx: &mut Context<'_, Self>) {
        for fact in facts {
            self.learn(fact, source, cx);
        }
    }

    fn learn(&mut self, fact: &Arc<Fact>, source: Source, cx: &mut Context<'_, Self>) {
        if fact.node == self.me {
            return self.refute(fact, cx);
        }
        let Some(held) = self.table.get(fact.node) else { return self.meet(fact, source, cx) };
        if fact.rank() > held.rank() {
            self.rumour(fact);
            self.accept(Arc::clone(fact), cx);
        } else if fact.rank() == held.rank()
            && let Standing::Suspected { by, .. } = fact.standing
        {
            self.confirm(fact, by, cx);
        }
    }

    /// Learns of a new member. Dead ones are ignored: there is no fact to correct, and forgotten members stay forgotten.
    fn meet(&mut self, fact: &Arc<Fact>, source: Source, cx: &mut Context<'_, Self>) {
        if !fact.is_up() || self.table.len() >= self.options.members_len_max {
            return;
        }
        match source {
            Source::Rumour => self.rumour(fact),
            Source::Exchange => self.found_new = true, // others know these members already, so they are no rumour
        }
        self.accept(Arc::clone(fact), cx);
    }

    pub(super) fn rumour(&mut self, fact: &Arc<Fact>) {
        self.rumours.begin(Arc::clone(fact), self.options.rumours_len_max);
    }

    /// Keeps `fact`, and does what follows from it.
    pub(super) fn accept(&mut self, fact: Arc<Fact>, cx: &mut Context<'_, Self>) {
        let node = fact.node;
        if self.suspicions.remove(&node).is_some() {
            cx.stop(Timer::Suspicion(node));
        }
        let was_up = self.table.get(node).is_some_and(|held| held.is_up());
        self.table.put(Arc::clone(&fact));
        if fact.is_up() {
            self.departed.remove(&node);
            if !was_up && node != self.me && !self.unprobed.is_empty() {
                let place = self.unprobed.partition_point(|other| *other < node);
                self.unprobed.insert(place, node);
            }
        } else if node != self.me {
            self.note_departed(node, cx);
        }
        if let Standing::Suspected { by, .. } = fact.standing {
            self.suspicions.insert(node, Suspicion { begun: cx.now, due: cx.now, by: BTreeSet::from([by]) });
            self.set_suspicion(node, cx);
        }
        if let Some(observer) = self.observer {
            cx.send(observer, LocalMessage::Changed(fact).into());
        }
    }

    /// Suspects `node`, which did not answer us.
    pub(super) fn suspect(&mut self, node: NodeId, cx: &mut Context<'_, Self>) {
        let Some(held) = self.table.get(node).cloned() else { return };
        if !self.own().is_up() {
            return; // a member that leaves does not judge others
        }
        match &held.standing {
            Standing::Alive(_) if self.breaks(Mutant::DoesNotSuspect) => {
                self.declare(Fact { standing: Standing::Dead, ..*held }, cx);
            }
            Standing::Alive(profile) => {
                let standing = Standing::Suspected { profile: Arc::clone(profile), by: self.me };
                self.declare(Fact { standing, ..*held }, cx);
            }
            Standing::Suspected { profile, .. } => {
                let standing = Standing::Suspected { profile: Arc::clone(profile), by: self.me };
                let fact = Arc::new(Fact { standing, ..*held });
                self.confirm(&fact, self.me, cx);
            }
            Standing::Dead | Standing::Left => {} // it died or left during the probe
        }
    }

    /// Keeps a fact that we made ourselves, and spreads it.
    pub(super) fn declare(&mut self, fact: Fact, cx: &mut Context<'_, Self>) {
        let fact = Arc::new(fact);
        self.rumour(&fact);
        self.accept(fact, cx);
    }

    /// Another member suspects the same one. So it is less likely that only the first one receives badly.
    fn confirm(&mut self, fact: &Arc<Fact>, by: NodeId, cx: &mut Context<'_, Self>) {
        let Some(suspicion) = self.suspicions.get_mut(&fact.node) else { return };
        if suspicion.by.len() > CONFIRMATIONS_MAX || !suspicion.by.insert(by) {
            return; // there are enough confirmations, or this one is not new
        }
        self.rumour(fact);
        self.set_suspicion(fact.node, cx);
    }

    fn set_suspicion(&mut self, node: NodeId, cx: &mut Context<'_, Self>) {
        // The members that could confirm: all but us, the suspect, and the one that suspects already.
        let wanted = self.table.up_len().saturating_sub(3).min(CONFIRMATIONS_MAX);
        let shortest = self.stretched(self.options.round * self.options.suspicion_rounds * self.doublings());
        let Some(suspicion) = self.suspicions.get_mut(&node) else { return };
        let lasts = suspicion::lasts(shortest, suspicion.by.len() - 1, wanted);
        suspicion.due = (suspicion.begun + lasts).max(cx.now);
        let left = suspicion.due - cx.now;
        cx.set(Timer::Suspicion(node), left..left);
    }

    pub(super) fn on_suspicion_over(&mut self, node: NodeId, cx: &mut Context<'_, Self>) {
        let Some(held) = self.table.get(node).cloned() else { return };
        let wait = self.stretched(self.options.round);
        let Some(suspicion) = self.suspicions.get_mut(&node) else { return }; // it died, left or refuted
        if cx.now - suspicion.due > self.options.reply_after {
            // The alarm rings late, since we were suspended. The refutation may be in our mailbox.
            suspicion.due = cx.now + wait;
            return cx.set(Timer::Suspicion(node), wait..wait);
        }
        if self.own().is_up() {
            self.declare(Fact { standing: Standing::Dead, ..*held }, cx);
        }
    }

    /// Our fact about ourselves.
    pub(super) fn own(&self) -> &Arc<Fact> {
        self.table.get(self.me).expect("a member that has started holds a fact about itself")
    }

    /// Another member has a fact about us that we did not make. Unless we left, we declare that we are alive, with a greater fact.
    fn refute(&mut self, fact: &Arc<Fact>, cx: &mut Context<'_, Self>) {
        let own = Arc::clone(self.own());
        if !own.is_up() || self.breaks(Mutant::NeverRefutes) {
            return;
        }
        if fact.rank() <= own.rank() {
            // The sender has not heard our refutation. All of its rumours may have been lost while we were cut off.
            if !fact.is_alive() && !self.rumours.is_spreading(self.me) {
                self.rumour(&own);
            }
            return;
        }
        // Probably we answered too late.
        self.receives_badly(1);
        if self.breaks(Mutant::RefutesWithoutRaising) {
            return self.rumour(&own);
        }
        if fact.incarnation.epoch > self.epoch {
            // We had more epochs than our disk knows.
            cx.append(self, Record::Epoch(fact.incarnation.epoch + 1));
            self.speak(Incarnation { epoch: self.epoch, count: 0 }, cx);
        } else {
            self.speak(Incarnation { count: fact.incarnation.count + 1, ..fact.incarnation }, cx);
        }
    }

    /// Declares that we are alive.
    pub(super) fn speak(&mut self, incarnation: Incarnation, cx: &mut Context<'_, Self>) {
        let standing = Standing::Alive(Arc::clone(&self.profile));
        self.declare(Fact { node: self.me, incarnation, standing }, cx);
    }
}
