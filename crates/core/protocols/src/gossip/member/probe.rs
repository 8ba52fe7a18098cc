//! Probing: each round, a member asks another one whether it is there. If there is no answer, it asks once more, and also asks a few
//! helpers to ping the target. So a bad connection between two members is not taken for a dead member. All members are probed before one is
//! probed again.
//!
//! Source: Das, Gupta and Motivala, "SWIM", DSN 2002, sections 3.1 and 4.3; Lifeguard (DSN 2018), section IV.A (`Nack`).

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use quorate_model::time::Instant;
use quorate_model::{Context, NodeId, Pid};

use super::super::message::{News, PeerMessage, Timer};
use super::learn::Source;
use super::{Member, Mutant};

/// The probe of this round.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) enum Probe {
    /// The target was pinged, and has not answered.
    Asked { target: NodeId, asked: Instant },
    /// Helpers were asked too, at `helped`. `silent` are the helpers that have sent neither an `Ack` nor a `Nack`.
    Helped { target: NodeId, asked: Instant, helped: Instant, silent: BTreeSet<NodeId>, helper_count: usize },
}

impl Probe {
    fn name(&self) -> (NodeId, Instant) {
        match self {
            Self::Asked { target, asked } | Self::Helped { target, asked, .. } => (*target, *asked),
        }
    }
}

/// A ping for another member.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) struct PingForOther {
    target: NodeId,
    /// The name of the other member's probe.
    asked: Instant,
    /// The name of our ping.
    pinged: Instant,
}

impl Member {
    pub(super) fn set_round(&self, cx: &mut Context<'_, Self>) {
        let round = self.stretched(self.options.round);
        cx.set(Timer::Round, round..round + round / 8);
    }

    pub(super) fn on_round(&mut self, cx: &mut Context<'_, Self>) {
        self.report_left(cx);
        if self.judge(cx)
            && let Some(target) = self.next_target(cx)
        {
            self.probe = Some(Probe::Asked { target, asked: cx.now });
            self.ping(target, cx.now, cx);
            let reply_after = self.stretched(self.options.reply_after);
            cx.set(Timer::Reply, reply_after..reply_after);
        }
        self.set_round(cx);
    }

    pub(super) fn ping(&mut self, target: NodeId, asked: Instant, cx: &mut Context<'_, Self>) {
        let news = self.news_for(target);
        cx.send(cx.peer(target), PeerMessage::Ping { asked, news }.into());
    }

    /// There is a new connection to `node`, perhaps after a while. If we hold it suspect or dead, the ping tells it so at once, and it can
    /// refute. Otherwise it could take long: a member that was cut off has bad health, and so do members whose probes it did not answer, so
    /// their rounds are long.
    pub(super) fn on_connected(&mut self, node: NodeId, cx: &mut Context<'_, Self>) {
        if node != self.me && self.own().is_up() {
            self.ping(node, cx.now, cx);
        }
    }

    /// A probe that is open at the end of its round has failed. Returns false if it gets another round instead.
    fn judge(&mut self, cx: &mut Context<'_, Self>) -> bool {
        match self.probe.take() {
            None => {}
            Some(Probe::Asked { target, asked }) => {
                // The round is over, but its alarm for help did not ring in time. So we were suspended.
                self.receives_badly(1);
                self.probe = Some(Probe::Asked { target, asked });
                self.request_pings(cx);
                return false;
            }
            Some(Probe::Helped { target, helped, silent, helper_count, .. }) => {
                let slept = cx.now - helped > self.stretched(self.options.round + self.options.round / 8);
                // Helpers that could not reach the target say so. Then our own reception is fine. Silent helpers are a sign that it is not.
                self.receives_badly(if helper_count > 0 { silent.len() as u32 } else { 1 });
                if !slept {
                    self.suspect(target, cx);
                }
            }
        }
        true
    }

    /// A member that was not probed since all were probed; `None` if there is no other member.
    fn next_target(&mut self, cx: &mut Context<'_, Self>) -> Option<NodeId> {
        loop {
            if self.unprobed.is_empty() {
                let others = self.table.iter().filter(|fact| fact.is_up() && fact.node != self.me);
                self.unprobed = others.map(|fact| fact.node).collect();
            }
            if self.unprobed.is_empty() {
                return None;
            }
            let target = *cx.choose(&self.unprobed);
            self.unprobed.retain(|node| *node != target);
            // A member that died or left since the list was made is skipped. A new list has only live ones, so the loop ends.
            if self.table.get(target).is_some_and(|fact| fact.is_up()) {
                return Some(target);
            }
        }
    }

    pub(super) fn on_ping(&mut self, from: Pid, asked: Instant, news: &News, cx: &mut Context<'_, Self>) {
        self.learn_all(news, Source::Rumour, cx);
        self.acknowledge(from, self.me, asked, cx);
        if self.table.get(from.node).is_none() {
            self.compare_with(from.node, cx); // with a stranger, so that both get to know each other
        }
    }

    fn acknowledge(&mut self, to: Pid, target: NodeId, asked: Instant, cx: &mut Context<'_, Self>) {
        let news = self.news_for(to.node);
        cx.send(to, PeerMessage::Ack { target, asked, news }.into());
    }

    pub(super) fn on_ack(
        &mut self,
        from: Pid,
        target: NodeId,
        asked: Instant,
        news: &News,
        cx: &mut Context<'_, Self>,
    ) {
        self.learn_all(news, Source::Rumour, cx);
        if self.probe.as_ref().is_some_and(|probe| probe.name() == (target, asked)) {
            self.probe = None;
            self.health.better();
            cx.stop(Timer::Reply);
        }
        if from.node == target {
            self.forward_ack(target, asked, cx);
        }
    }

    /// Tells the members for which we pinged `target` that it is there.
    fn forward_ack(&mut self, target: NodeId, pinged: Instant, cx: &mut Context<'_, Self>) {
        let reached = self.pings_for_others.iter().filter(|(_, help)| help.target == target && help.pinged == pinged);
        let askers: Vec<_> = reached.map(|(asker, help)| (*asker, help.asked)).collect();
        for (asker, asked) in askers {
            self.pings_for_others.remove(&asker);
            cx.stop(Timer::PingRequest(asker));
            self.acknowledge(cx.peer(asker), target, asked, cx);
        }
    }

    pub(super) fn request_pings(&mut self, cx: &mut Context<'_, Self>) {
        let Some(Probe::Asked { target, asked }) = self.probe else { return }; // it answered, or the round is over
        let mut silent = BTreeSet::new();
        if !self.breaks(Mutant::AsksNoHelp) {
            let others =
                self.table.iter().filter(|fact| fact.is_alive() && fact.node != self.me && fact.node != target);
            let mut others: Vec<_> = others.map(|fact| fact.node).collect();
            while silent.len() < self.options.helpers_len && !others.is_empty() {
                let helper = *cx.choose(&others);
                others.retain(|node| *node != helper);
                silent.insert(helper);
            }
        }
        // Ping the target again ourselves, since most often a single datagram was lost.
        self.ping(target, asked, cx);
        for &helper in &silent {
            let news = self.news_for(helper);
            cx.send(cx.peer(helper), PeerMessage::PingRequest { target, asked, news }.into());
        }
        self.probe = Some(Probe::Helped { target, asked, helped: cx.now, helper_count: silent.len(), silent });
    }

    pub(super) fn on_ping_request(
        &mut self,
        from: Pid,
        target: NodeId,
        asked: Instant,
        news: &News,
        cx: &mut Context<'_, Self>,
    ) {
        self.learn_all(news, Source::Rumour, cx);
        if target == self.me {
            return self.acknowledge(from, target, asked, cx);
        }
        if self.pings_for_others.len() >= self.options.helping_len_max
            && !self.pings_for_others.contains_key(&from.node)
        {
            return; // the sender then knows no more than before
        }
        self.pings_for_others.insert(from.node, PingForOther { target, asked, pinged: cx.now });
        // Half of the time that the sender waits, so that our answer arrives before its round is over.
        let wait = self.options.reply_after / 2;
        cx.set(Timer::PingRequest(from.node), wait..wait);
        self.ping(target, cx.now, cx);
    }

    pub(super) fn give_up_ping_for(&mut self, asker: NodeId, cx: &mut Context<'_, Self>) {
        if let Some(help) = self.pings_for_others.remove(&asker) {
            cx.send(cx.peer(asker), PeerMessage::Nack { target: help.target, asked: help.asked }.into());
        }
    }

    pub(super) fn on_nack(&mut self, from: Pid, target: NodeId, asked: Instant) {
        if let Some(probe) = &mut self.probe
            && probe.name() == (target, asked)
            && let Probe::Helped { silent, .. } = probe
        {
            silent.remove(&from.node);
        }
    }
}
