//! When the flows of a host end: a TCP flow when its socket is gone, a UDP flow when its client has been silent or its server is gone.
//!
//! XDP tells nobody of the packets that it delivers. So a flow that seems over is first only taken from XDP. Its next packet then comes
//! through user space and puts it back, and the flow is closed only if none comes.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use quorate_protocols::jlb::{Flow, ServiceAddress, Transport};

/// The time between two sweeps.
pub(super) const SWEEP: Duration = Duration::from_secs(1);
/// After how many sweeps without a socket a TCP flow is closed. A handshake with a SYN cookie has no socket yet.
const TCP_SWEEPS: u32 = 4;

/// The flows of a host that are open, or were given up and may still be claimed.
pub(super) struct Expiry {
    flows: HashMap<Flow, Life>,
    udp_sweeps: u32,
}

struct Life {
    since_ms: u64,
    quiet_sweeps: u32,
}

/// What a sweep has found.
#[derive(Default, PartialEq, Debug)]
pub(super) struct Swept {
    /// To be taken from XDP.
    pub doubted: Vec<Flow>,
    pub ended: Vec<Flow>,
    /// The UDP services that have flows.
    pub talking: BTreeSet<ServiceAddress>,
}

impl Expiry {
    pub fn new(udp_idle: Duration) -> Self {
        // A sweep may come at once, and XDP hides the packets of the first half.
        let udp_sweeps = (udp_idle.as_secs().min(1 << 24) as u32 + 1) * 2;
        Self { flows: HashMap::new(), udp_sweeps }
    }

    pub fn add(&mut self, flow: Flow, since_ms: u64) {
        self.flows.insert(flow, Life { since_ms, quiet_sweeps: 0 });
    }

    pub fn remove(&mut self, flow: &Flow) {
        self.flows.remove(flow);
    }

    /// Removes and returns so many flows.
    pub fn take(&mut self, count: usize) -> Vec<Flow> {
        self.flows.extract_if(|_, _| true).take(count).map(|(flow, _)| flow).collect()
    }

    pub fn since_ms(&self, flow: &Flow) -> Option<u64> {
        self.flows.get(flow).map(|life| life.since_ms)
    }

    /// Notes a packet or a socket. Returns whether the flow has to be put back into XDP.
    pub fn on_life(&mut self, flow: &Flow) -> bool {
        let limit = limit(flow, self.udp_sweeps);
        self.flows.get_mut(flow).is_some_and(|life| std::mem::take(&mut life.quiet_sweeps) >= limit / 2)
    }

    /// `is_gone` says whether the server of a UDP service has closed its socket. A sender that never pauses would stay with it for ever.
    pub fn sweep(&mut self, is_gone: impl Fn(&ServiceAddress) -> bool) -> Swept {
        let mut swept = Swept::default();
        for (flow, life) in &mut self.flows {
            life.quiet_sweeps += 1;
            if flow.service.transport == Transport::Udp {
                if is_gone(&flow.service) {
                    swept.ended.push(*flow);
                    continue;
                }
                swept.talking.insert(flow.service);
            }
            let limit = limit(flow, self.udp_sweeps);
            assert!(life.quiet_sweeps <= limit, "the sweep that ends a flow also forgets it");
            swept.doubted.extend((life.quiet_sweeps == limit / 2).then_some(*flow));
            swept.ended.extend((life.quiet_sweeps >= limit).then_some(*flow));
        }
        swept.ended.iter().for_each(|flow| _ = self.flows.remove(flow));
        swept
    }
}

fn limit(flow: &Flow, udp_sweeps: u32) -> u32 {
    if flow.service.transport == Transport::Tcp { TCP_SWEEPS } else { udp_sweeps }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flow_leaves_xdp_before_it_ends_and_a_packet_brings_it_back() {
        let service = quorate_fleet_catalog::address::service("203.0.113.1:53/udp").expect("it is a service");
        let (flow, mut expiry) = (Flow { client: service.ip, client_port: 1, service }, Expiry::new(SWEEP));
        expiry.add(flow, 0);
        for _ in 0..2 {
            assert_eq!(expiry.sweep(|_| false), Swept { talking: [service].into(), ..Swept::default() });
            assert_eq!(expiry.sweep(|_| false).doubted, [flow]);
            assert_eq!(expiry.sweep(|_| false), Swept { talking: [service].into(), ..Swept::default() });
            assert!(expiry.on_life(&flow) && !expiry.on_life(&flow));
        }
        assert_eq!([(); 4].map(|()| expiry.sweep(|_| false).ended.len()), [0, 0, 0, 1]);
    }
}
