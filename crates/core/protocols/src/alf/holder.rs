//! The holder: asks for a lock, has it, and knows for how long.

use core::convert::Infallible;
use core::time::Duration;

use quorate_model::time::Staleness;
use quorate_model::{Context, Event, Instant, Pid, Process};

use super::{Loss, Message, Mutant, Terms, Timer};

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Phase {
    Idle,
    /// The grantor was asked, and others come first.
    Waiting,
    Holding {
        fence: u64,
        proof: Staleness,
    },
}

/// The process that asks for a lock and holds it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Holder {
    terms: Terms,
    grantor: Pid,
    /// The sender that wants the lock.
    person: Pid,
    /// The number of the last claim. Answers about earlier claims are ignored.
    claim: u64,
    phase: Phase,
    /// The last proof of a lock that was lost since the grantor did not answer. It shows until when nobody else can have the lock.
    ended: Option<Staleness>,
    mutant: Option<Mutant>,
}

impl Holder {
    /// A holder for `person`. It has agreed on `terms` with `grantor`.
    #[must_use]
    pub fn new(terms: Terms, grantor: Pid, person: Pid) -> Self {
        Self { terms, grantor, person, claim: 0, phase: Phase::Idle, ended: None, mutant: None }
    }

    /// Breaks one rule.
    #[must_use]
    pub fn breaking(self, mutant: Mutant) -> Self {
        Self { mutant: Some(mutant), ..self }
    }

    /// The fence of the lock; `None` while the holder does not have it.
    #[must_use]
    pub fn fence(&self) -> Option<u64> {
        match self.phase {
            Phase::Holding { fence, .. } => Some(fence),
            Phase::Idle | Phase::Waiting => None,
        }
    }

    /// The age of the newest proof that the holder has the lock; `None` while it does not.
    #[must_use]
    pub fn staleness(&self, now: Instant) -> Option<Duration> {
        self.proof().map(|proof| proof.age(now))
    }

    /// How long the lock may be used without another proof. Ask before each use, since the machine may have been suspended.
    #[must_use]
    pub fn remaining(&self, now: Instant) -> Duration {
        self.proof().map_or(Duration::ZERO, |proof| proof.remaining(self.usable(), now))
    }

    /// How long it is at least until somebody else can have the lock. After [`Holder::remaining`], use the rest to finish work in progress.
    #[must_use]
    pub fn until_others(&self, now: Instant) -> Duration {
        let proof = self.proof().or(self.ended);
        proof.map_or(Duration::ZERO, |proof| proof.remaining(self.terms.duration, now))
    }

    fn proof(&self) -> Option<Staleness> {
        match self.phase {
            Phase::Holding { proof, .. } => Some(proof),
            Phase::Idle | Phase::Waiting => None,
        }
    }

    fn usable(&self) -> Duration {
        let margin = if self.mutant == Some(Mutant::UsesMargin) { Duration::ZERO } else { self.terms.margin };
        self.terms.duration - margin
    }

    fn ask(&self, cx: &mut Context<'_, Self>) {
        let (claim, asked) = (self.claim, cx.now);
        let message = match self.phase {
            Phase::Idle => return,
            Phase::Waiting => Message::Claim { claim, asked },
            Phase::Holding { fence, .. } => Message::Renew { claim, fence, asked },
        };
        cx.send(self.grantor, message);
        cx.set(Timer::Ask, self.terms.every..self.terms.every);
    }

    /// The lock was ours at some moment after `asked`.
    fn on_held(&mut self, fence: u64, asked: Instant, cx: &mut Context<'_, Self>) {
        let asked = if self.mutant == Some(Mutant::CountsFromAnswer) { cx.now } else { asked };
        let mut proof = Staleness::proven(asked);
        match self.phase {
            Phase::Holding { fence: ours, proof: newest } if ours == fence => {
                proof = newest;
                proof.renew(asked);
            }
            // An old proof is of little use, so the holder asks for a newer one first.
            Phase::Waiting if proof.remaining(self.usable(), cx.now) > self.terms.every.min(self.usable() / 2) => {
                cx.send(self.person, Message::Granted { fence });
            }
            Phase::Waiting => return self.ask(cx),
            Phase::Idle | Phase::Holding { .. } => return, // about an earlier grant
        }
        self.phase = Phase::Holding { fence, proof };
        let left = self.remaining(cx.now);
        cx.set(Timer::End, left..left);
    }

    /// Sends no `Release`: work in progress may use the rest of the time to finish.
    fn lose(&mut self, loss: Loss, cx: &mut Context<'_, Self>) {
        cx.stop(Timer::End);
        cx.stop(Timer::Ask);
        self.ended = self.proof().filter(|_| loss == Loss::Unreachable);
        self.phase = Phase::Idle;
        cx.send(self.person, Message::Lost(loss));
    }
}

impl Process for Holder {
    type Message = Message;
    type Timer = Timer;
    type Record = Infallible;

    fn on(&mut self, event: Event<Self>, cx: &mut Context<'_, Self>) {
        match (self.phase, event) {
            (Phase::Idle, Event::Message { message: Message::Lock, .. }) => {
                // A holder that restarted does not know its earlier claims, but its clock has a later reading.
                self.claim = cx.now.0.max(self.claim + 1);
                (self.phase, self.ended) = (Phase::Waiting, None);
                self.ask(cx);
            }
            (phase, Event::Message { message: Message::Unlock, .. }) => {
                if phase != Phase::Idle {
                    cx.stop(Timer::End);
                    cx.stop(Timer::Ask);
                    self.phase = Phase::Idle;
                    cx.send(self.grantor, Message::Release { claim: self.claim });
                }
                cx.send(self.person, Message::Unlocked);
            }
            (_, Event::Message { message: Message::Held { claim, fence, asked }, .. }) if claim == self.claim => {
                self.on_held(fence, asked, cx);
            }
            (Phase::Holding { .. }, Event::Message { message: Message::Gone { claim }, .. }) if claim == self.claim => {
                self.lose(Loss::Taken, cx);
            }
            (Phase::Holding { .. }, Event::Alarm(Timer::End)) => self.lose(Loss::Unreachable, cx),
            (Phase::Waiting | Phase::Holding { .. }, Event::Alarm(Timer::Ask)) => self.ask(cx),
            _ => {} // about an earlier claim, or for somebody else
        }
    }

    /// A holder that restarts has no lock. The one that it had ends by itself.
    fn replay(&mut self, record: Infallible) {
        match record {}
    }

    fn compact(&self) -> impl Iterator<Item = Infallible> {
        core::iter::empty()
    }
}
