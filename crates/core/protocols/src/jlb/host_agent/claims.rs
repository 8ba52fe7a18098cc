//! How a host that was taken for dead gets its flows back. The trackers have forgotten them, and may have placed some elsewhere. So the
//! host gives up all, and then asks for each as an ingress does for a QUIC connection that migrates.
//!
//! Each answer lets the next question go, so the trackers set the pace. When no answer comes, the host goes on slowly, round after round.
//!
//! Rejected: showing the old flows in a recall. A tracker could then name the old host of a flow before it has heard of the new one.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use quorate_model::{Context, NodeId, Service};

use super::HostAgent;
use crate::jlb::audit::after;
use crate::jlb::{Ballot, Flow, FlowDirectory, Mutant, PeerMessage, Record, Stage, Timer, exactly, send};

/// How many flows a host asks for at a time.
const ASKED_MAX: usize = 32;

/// The flows that a host has sockets for, and the trackers may not know.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Claims {
    pub flows: BTreeSet<Flow>,
    /// The last one that was asked for.
    asked: Option<Flow>,
    /// Whether an answer has come since the last alarm.
    is_answered: bool,
}

impl<D: FlowDirectory> HostAgent<D> {
    /// Before its start: the flow has a socket, but no table says that it is open. The process before may have been claiming it.
    pub fn add_claim(&mut self, flow: Flow) {
        self.claims.flows.insert(flow);
    }

    /// How many flows it has yet to get back or lose.
    pub fn claim_count(&self) -> usize {
        self.claims.flows.len()
    }

    /// (5) The fleet lacks this host.
    pub(super) fn give_up(&mut self, cx: &mut Context<'_, Self>) {
        self.leave(cx);
        for flow in self.open.keys().copied().filter(|_| !self.options.breaks(Mutant::KeepsFlows)).collect::<Vec<_>>() {
            self.add_claim(flow);
            cx.append(self, Record::Removed(flow));
        }
    }

    pub(super) fn claim(&mut self, cx: &mut Context<'_, Self>) {
        let is_answered = core::mem::take(&mut self.claims.is_answered);
        if self.joined.is_none() || self.claims.flows.is_empty() {
            self.claims.asked = None;
            return;
        }
        if !is_answered {
            self.claims.asked = self.claims.asked.filter(|asked| Some(asked) < self.claims.flows.last());
            (0..ASKED_MAX).for_each(|_| self.ask_for_next(cx));
        }
        cx.set(Timer::Claim, exactly(self.options.patience * 2));
    }

    fn ask_for_next(&mut self, cx: &mut Context<'_, Self>) {
        let Some(&flow) = self.claims.flows.range(after(self.claims.asked)).next() else { return };
        self.claims.asked = Some(flow);
        if let Some(trackers) = self.directory.locate(&flow, self.fleet.trackers()) {
            send(cx, Service::Tracker, trackers.primary, PeerMessage::Find(flow, Stage::Migrates(cx.me.node)));
        }
    }

    pub(super) fn on_found(&mut self, flow: Flow, host: NodeId, ballot: Option<Ballot>, cx: &mut Context<'_, Self>) {
        if self.joined.is_none() || !self.claims.flows.contains(&flow) {
            return;
        }
        if host == cx.me.node {
            self.open_reserved(flow, ballot, cx);
        } else if self.is_open(&flow) {
            cx.append(self, Record::Removed(flow));
        }
        if host != cx.me.node || self.is_open(&flow) {
            self.claims.flows.remove(&flow);
        }
        self.claims.is_answered = !self.claims.flows.is_empty();
        self.ask_for_next(cx);
    }
}
