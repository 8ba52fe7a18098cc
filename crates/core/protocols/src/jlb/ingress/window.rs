//! How many flows an ingress asks for at a time. Without a limit, a burst makes the queues of trackers and hosts longer than anybody
//! waits. Then all ask again and again, and hardly a flow opens.
//!
//! Each service has its own windows, so one whose hosts are silent holds up no other. And new flows have theirs apart from flows that
//! go on, which only need to be looked up.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::jlb::{Flow, ServiceAddress, Stage};

/// The size of a window. With 5 ms for one placement, it allows 25,000 flows a second.
const ASKED_MAX: usize = 128;
/// How many new flows wait for one window. Their packets take about a quarter of the room that new flows have.
const WAITING_MAX: usize = 2048;

/// The windows that have a flow, by the service and by whether the flows are new.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Windows(BTreeMap<(ServiceAddress, bool), Window>);

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Window {
    asked: BTreeSet<Flow>,
    waiting: VecDeque<Flow>,
}

impl Windows {
    /// Whether the flow could not even wait.
    pub fn is_full(&self, flow: &Flow, stage: Stage) -> bool {
        stage.opens() && self.0.get(&(flow.service, true)).is_some_and(|window| window.waiting.len() >= WAITING_MAX)
    }

    /// Whether the flow gets a place at once. If not, it waits.
    pub fn enter(&mut self, flow: Flow, stage: Stage) -> bool {
        let window = self.0.entry((flow.service, stage.opens())).or_default();
        let has_room = window.asked.len() < ASKED_MAX;
        if has_room {
            window.asked.insert(flow);
        } else {
            window.waiting.push_back(flow);
        }
        has_room
    }

    /// Whether the flow has a place that no other one waits for.
    pub fn may_stay(&self, flow: &Flow) -> bool {
        let mut own = self.0.range((flow.service, false)..=(flow.service, true));
        own.any(|(_, window)| window.asked.contains(flow) && window.waiting.is_empty())
    }

    /// Returns the flow that takes the place of `flow`: the oldest that still waits.
    pub fn leave(&mut self, flow: Flow, still_waits: impl Fn(&Flow) -> bool) -> Option<Flow> {
        let mut own = self.0.range_mut((flow.service, false)..=(flow.service, true));
        let (&key, window) = own.find(|(_, window)| window.asked.contains(&flow))?;
        window.asked.remove(&flow);
        let next = core::iter::from_fn(|| window.waiting.pop_front()).find(still_waits);
        window.asked.extend(next);
        if window.asked.is_empty() {
            self.0.remove(&key);
        }
        next
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;
    use crate::jlb::Transport;

    fn flow(client_port: u16, port: u16) -> Flow {
        let ip = [203, 0, 113, 1].into();
        Flow { client: ip, client_port, service: ServiceAddress { ip, port, transport: Transport::Tcp } }
    }

    #[test]
    fn flows_beyond_the_window_wait_in_order() {
        let mut windows = Windows::default();
        let waiting: Vec<_> = (0..131).filter(|at| !windows.enter(flow(*at, 80), Stage::Opens)).collect();
        assert_eq!((waiting, windows.may_stay(&flow(0, 80))), (alloc::vec![128, 129, 130], false));
        let mut leave = |at| windows.leave(flow(at, 80), |next| next.client_port != 129).map(|next| next.client_port);
        assert_eq!([0, 0, 1, 2].map(&mut leave), [Some(128), None, Some(130), None]);
        assert!((3..131).all(|at| leave(at).is_none()));
        assert_eq!(windows, Windows::default());
    }

    #[test]
    fn a_full_window_holds_up_no_other_service_and_no_flow_that_goes_on() {
        let mut windows = Windows::default();
        (0..128 + 2048).for_each(|at| _ = windows.enter(flow(at, 80), Stage::Opens));
        assert!(windows.is_full(&flow(9000, 80), Stage::Opens));
        for (flow, stage) in [(flow(9000, 80), Stage::Continues), (flow(9000, 81), Stage::Opens)] {
            assert!(!windows.is_full(&flow, stage) && windows.enter(flow, stage) && windows.may_stay(&flow));
        }
    }
}
