//! Exchange: members regularly compare all their facts, so that they converge whatever was lost.
//!
//! A whole member table does not fit a datagram, and member tables rarely differ. So members compare summaries of parts. A part is a range of members,
//! with a digest over the facts about them. Where digests are equal, nobody answers. Where they differ, a long part is split, and the
//! shorter parts are compared. Of a short part, one member offers all its facts, and the other returns its greater ones. Each message is a
//! datagram and needs no other one to have arrived. So members store nothing in between, and the next comparison finds what was lost. If
//! nothing differs, a comparison costs one small datagram. With `d` differences among `n` members it costs some `d log n` datagrams.
//!
//! Rejected: a stream for the whole state, as others use. It needs connections, timeouts and bounds of its own, and transfers facts that
//! both sides have.
//!
//! Each time a member compares with one live member, and with one that it has lost: a seed that it does not hold alive, or a member that it
//! holds dead. Otherwise nobody would contact these after a network partition.
//!
//! Source: Demers et al., "Epidemic Algorithms for Replicated Database Maintenance", PODC 1987, section 1.3 (anti-entropy, checksums);
//! Meyer, "Range-Based Set Reconciliation", SRDS 2023.

use alloc::sync::Arc;
use alloc::vec::Vec;

use quorate_model::{Context, NodeId, Pid, Wire};

use super::super::fact::{Fact, Standing};
use super::super::message::{News, Part, PeerMessage, Timer};
use super::super::wire::PARTS_LEN_MAX;
use super::learn::Source;
use super::{HEAD_BYTES_MAX, Member, Mutant};

/// A part with at most this many facts is offered whole, if it fits a message.
const OFFER_LEN_MAX: usize = 8;

/// Into how many parts a long part is split.
const SPLIT_LEN: usize = 16;

/// All members.
const ALL: (NodeId, NodeId) = (NodeId(0), NodeId(u32::MAX));

impl Member {
    pub(super) fn set_exchange(&mut self, cx: &mut Context<'_, Self>) {
        if self.breaks(Mutant::NeverCompares) {
            return;
        }
        let wait = if self.found_new { self.options.round } else { self.exchange_wait * 2 };
        self.found_new = false;
        self.exchange_wait = wait.min(self.options.exchange_after);
        cx.set(Timer::Exchange, self.exchange_wait..self.exchange_wait + self.exchange_wait / 4);
    }

    pub(super) fn on_exchange(&mut self, cx: &mut Context<'_, Self>) {
        let others = self.table.iter().filter(|fact| fact.is_up() && fact.node != self.me);
        let others: Vec<_> = others.map(|fact| fact.node).collect();
        let lost = self.lost();
        for group in [others, lost] {
            if !group.is_empty() {
                let partner = *cx.choose(&group);
                self.compare_with(partner, cx);
            }
        }
        self.set_exchange(cx);
    }

    /// The members that we have lost: those that we hold dead, and seeds without any fact.
    fn lost(&self) -> Vec<NodeId> {
        if self.breaks(Mutant::LeavesTheLost) {
            return Vec::new();
        }
        let dead = self
            .departed
            .keys()
            .filter(|node| self.table.get(**node).is_some_and(|fact| fact.standing == Standing::Dead));
        let strangers = self.seeds.iter().filter(|seed| **seed != self.me && self.table.get(**seed).is_none());
        dead.chain(strangers).copied().collect()
    }

    pub(super) fn compare_with(&mut self, partner: NodeId, cx: &mut Context<'_, Self>) {
        if !self.breaks(Mutant::NeverCompares) {
            let all = self.table.part(ALL.0, ALL.1);
            cx.send(cx.peer(partner), PeerMessage::Compare(Vec::from([all])).into());
        }
    }

    pub(super) fn on_compare(&mut self, from: Pid, theirs: &[Part], cx: &mut Context<'_, Self>) {
        let mut parts = Vec::new();
        let mut answer_count = 0;
        for part in theirs {
            if self.table.part(part.first, part.last) == *part || answer_count >= self.options.answers_len_max {
                continue;
            }
            let facts = self.table.between(part.first, part.last);
            if facts.len() <= 1 || (facts.len() <= OFFER_LEN_MAX && self.fits(facts)) {
                answer_count += 1;
                let facts = facts.to_vec();
                cx.send(from, PeerMessage::Offer { first: part.first, last: part.last, facts }.into());
            } else {
                parts.extend(self.table.split(part.first, part.last, SPLIT_LEN));
            }
        }
        self.compare_parts(from, &parts, answer_count, cx);
    }

    fn compare_parts(&self, to: Pid, parts: &[Part], answer_count: usize, cx: &mut Context<'_, Self>) {
        let left = self.options.answers_len_max.saturating_sub(answer_count);
        for parts in parts.chunks(PARTS_LEN_MAX).take(left) {
            cx.send(to, PeerMessage::Compare(parts.to_vec()).into());
        }
    }

    pub(super) fn on_offer(
        &mut self,
        from: Pid,
        first: NodeId,
        last: NodeId,
        theirs: &News,
        cx: &mut Context<'_, Self>,
    ) {
        self.learn_all(theirs, Source::Exchange, cx);
        let above = |held: &&Arc<Fact>| {
            theirs.iter().find(|fact| fact.node == held.node).is_none_or(|fact| held.rank() > fact.rank())
        };
        let facts: Vec<_> = self.table.between(first, last).iter().filter(above).cloned().collect();
        let messages = self.pack(facts);
        if messages.len() > self.options.answers_len_max {
            return self.compare_parts(from, &self.table.split(first, last, SPLIT_LEN), 0, cx);
        }
        for facts in messages {
            cx.send(from, PeerMessage::Give(facts).into());
        }
    }

    pub(super) fn on_give(&mut self, facts: &News, cx: &mut Context<'_, Self>) {
        self.learn_all(facts, Source::Exchange, cx);
    }

    fn facts_bytes_max(&self) -> usize {
        self.options.message_bytes_max.saturating_sub(HEAD_BYTES_MAX)
    }

    fn fits(&self, facts: &[Arc<Fact>]) -> bool {
        facts.iter().map(|fact| fact.to_bytes().len()).sum::<usize>() <= self.facts_bytes_max()
    }

    /// Distributes facts over as few messages as they fit, in order.
    fn pack(&self, facts: Vec<Arc<Fact>>) -> Vec<News> {
        let mut messages: Vec<News> = Vec::new();
        let mut left = 0;
        for fact in facts {
            let wire_bytes = fact.to_bytes().len();
            match messages.last_mut() {
                Some(message) if wire_bytes <= left => {
                    left -= wire_bytes;
                    message.push(fact);
                }
                _ => {
                    left = self.facts_bytes_max().saturating_sub(wire_bytes);
                    messages.push(Vec::from([fact]));
                }
            }
        }
        messages
    }
}
