//! Audits: a table's owner asks hosts in turn whether its flows still exist. So a lost `Closed` leaks nothing, and only hosts need to
//! know when a flow is idle.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Bound;
use core::time::Duration;

use quorate_model::{Context, Pid, Process, Service};

use super::{Ballot, Flow, Message, Mutant, Options, PAGE_FLOWS_MAX, PeerMessage, Placement, Timer, exactly, pid};

/// The time between two steps.
const STEP: Duration = Duration::from_secs(1);
/// In how many steps a table is audited.
const STEPS: usize = 60;

/// How far the audit of one table is.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Audit {
    after: Option<Flow>,
    is_running: bool,
}

impl Audit {
    /// Call this when the table gets an entry.
    pub fn start<P: Process<Timer = Timer>>(&mut self, options: &Options, cx: &mut Context<'_, P>) {
        if !self.is_running && !options.breaks(Mutant::NeverAudits) {
            self.is_running = true;
            cx.set(Timer::Audit, exactly(STEP));
        }
    }

    pub fn on_alarm<V, P: Process<Message = Message, Timer = Timer>>(
        &mut self,
        table: &BTreeMap<Flow, V>,
        placement_of: fn(&V) -> Placement,
        cx: &mut Context<'_, P>,
    ) {
        let share = (table.len() / STEPS).max(PAGE_FLOWS_MAX);
        let (mut pages, mut count) = (Pages::default(), 0);
        for (flow, value) in table.range(after(self.after)).take(share) {
            let Placement { host, ballot } = placement_of(value);
            pages.add(pid(Service::HostAgent, host), *flow, ballot);
            (self.after, count) = (Some(*flow), count + 1);
        }
        pages.send(PeerMessage::Audit, cx);
        self.after = self.after.filter(|_| count == share);
        self.is_running = !table.is_empty();
        if self.is_running {
            cx.set(Timer::Audit, exactly(STEP));
        }
    }
}

/// The flows after `flow`, or all.
pub(super) fn after(flow: Option<Flow>) -> (Bound<Flow>, Bound<Flow>) {
    (flow.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded)
}

/// Flows, sorted by who is to hear of them.
#[derive(Default)]
pub(super) struct Pages(BTreeMap<Pid, Vec<(Flow, Ballot)>>);

impl Pages {
    pub fn add(&mut self, to: Pid, flow: Flow, ballot: Ballot) {
        self.0.entry(to).or_default().push((flow, ballot));
    }

    pub fn send<P: Process<Message = Message>>(
        self,
        message: fn(Vec<(Flow, Ballot)>) -> PeerMessage,
        cx: &mut Context<'_, P>,
    ) {
        for (to, flows) in self.0 {
            flows.chunks(PAGE_FLOWS_MAX).for_each(|page| cx.send(to, Message::Peer(message(page.to_vec()))));
        }
    }
}
