//! The probe of an ingress's entry: another machine sends it a datagram, which its kernel treats like a client's packet. So the datagram
//! enters by the card, and passes the firewall's forward chain on its way to the TUN device.
//!
//! An ingress whose entry fails gives up the addresses that come by that entry, but only while another ingress says that its own entry works. A
//! firewall may refuse the probe and admit clients, and then all ingresses would give up. It also ignores the bids of the others for those
//! addresses. If its card and theirs do not share a network any more, then each holds them in its own part.
//!
//! Rejected: a probe to the service's address. The router chooses the ingress for it, and never one that has withdrawn its route.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use quorate_model::NodeId;
use quorate_protocols::gossip::Roles;
use quorate_protocols::jlb::{PeerMessage, ProbeMessage};

use super::roles::RunningRoles;
use super::ticks_of;
use crate::GOSSIP_PORT;

/// After so many ticks without its datagram, an ingress asks the next machine.
const REPEAT_TICKS: u64 = 3;
/// After so many questions in vain, its entry has failed.
const TRIES_MAX: u32 = 6;
/// For how many of its own periods the word of another ingress counts.
const TRUSTED_PERIODS: u64 = 3;

/// The probes of one ingress, by the address at which they arrive.
#[derive(Default)]
pub(super) struct EntryProbes(BTreeMap<IpAddr, Entry>);

#[derive(Default)]
struct Entry {
    /// The tick of the next question.
    due: u64,
    /// What the datagram will have.
    number: u64,
    tries: u32,
    /// The last tick in which another ingress said that its like entry works.
    other_passed_at: Option<u64>,
}

impl RunningRoles {
    pub(super) fn on_tick_of_entry_probes(&mut self) {
        let (Some(edge), Some(network)) = (&mut self.edge, &self.kernel.network) else { return };
        let own = network.entries();
        edge.entries.0.retain(|address, _| own.contains(address));
        for address in own {
            let helpers = self.helpers(address);
            let Some(entry) = self.edge.as_mut().map(|edge| edge.entries.0.entry(address).or_default()) else { return };
            if helpers.is_empty() {
                entry.tries = 0;
            } else if entry.due <= self.ticks {
                entry.tries = entry.tries.saturating_add(1);
                entry.due = self.ticks + REPEAT_TICKS;
                entry.number = rand::random();
                let helper = helpers[rand::random_range(0..helpers.len())];
                let question = ProbeMessage::Enter((address, GOSSIP_PORT).into(), entry.number);
                self.send_directly(helper, Some(&PeerMessage::Probe(question)));
            }
        }
    }

    /// The machines that can send to `address`. In the other family than the fleet's, those are the hosts that answer clients of it. On
    /// another card, they are the ingresses.
    fn helpers(&self, address: IpAddr) -> Vec<NodeId> {
        let is_like = |other: IpAddr| other.is_ipv4() == address.is_ipv4();
        let home = self.kernel.network.as_ref().and_then(|own| own.devices.source(self.settings.address, address));
        let mut helpers = Vec::new();
        for (node, machine) in self.fleet.machines() {
            let has_clients = self.fleet.egresses().is_empty() && machine.services.iter().any(|own| is_like(own.ip));
            let can_send = match home == Some(address) {
                true => is_like(self.settings.address) || has_clients,
                false => machine.roles.has(Roles::INGRESS),
            };
            if can_send && self.fleet.is_current(*node) && self.links.process.is_direct(*node) {
                helpers.push(*node);
            }
        }
        helpers
    }

    /// A datagram with this `payload` has come through the TUN device, for the machine's own `address`.
    pub(super) fn on_entered(&mut self, address: IpAddr, payload: &[u8]) {
        let Some((edge, every)) = self.edge.as_mut().zip(self.settings.probe_every) else { return };
        let Some(entry) = edge.entries.0.get_mut(&address).filter(|it| payload == it.number.to_le_bytes()) else {
            return;
        };
        entry.tries = 0;
        entry.due = self.ticks + ticks_of(every);
        entry.number = rand::random();
        let is_other = |node: &NodeId| *node != self.node() && self.fleet.is_current(*node);
        let word = PeerMessage::Probe(ProbeMessage::Entered((address, GOSSIP_PORT).into()));
        for ingress in Vec::from_iter(self.fleet.with_role(Roles::INGRESS).filter(is_other)) {
            self.send_directly(ingress, Some(&word));
        }
    }

    /// Another ingress says that its entry at `address` works.
    pub(super) fn on_other_entered(&mut self, address: SocketAddr) {
        let own = self.kernel.network.as_ref().and_then(|network| network.entry_for(address.ip()));
        if let Some(entry) = self.edge.as_mut().zip(own).and_then(|(edge, own)| edge.entries.0.get_mut(&own)) {
            entry.other_passed_at = Some(self.ticks);
        }
    }

    /// Whether the probe fails at the entry by which packets for `service` come.
    pub(super) fn is_behind_failed_entry(&self, service: IpAddr) -> bool {
        let entry_for = || self.kernel.network.as_ref()?.entry_for(service);
        self.failed_entries().any(|(address, _)| Some(*address) == entry_for())
    }

    /// The entries whose services this ingress should leave to others.
    pub(super) fn closed_entries(&self) -> Vec<IpAddr> {
        let trusted_ticks = self.settings.probe_every.map_or(0, ticks_of).saturating_mul(TRUSTED_PERIODS);
        let has_other = |entry: &Entry| entry.other_passed_at.is_some_and(|at| self.ticks - at <= trusted_ticks);
        self.failed_entries().filter(|(_, entry)| has_other(entry)).map(|(address, _)| *address).collect()
    }

    /// What has failed, with the likely cause and its remedy.
    pub(super) fn faults_of_entry_probes(&self) -> Vec<String> {
        let fault = |(address, _): (&IpAddr, _)| {
            let program = if address.is_ipv4() { "iptables" } else { "ip6tables" };
            format!(
                "has failed the probe of its entry at {address}: that card does not reach the other machines, or its \
                 kernel does not forward packets to quorate0, as behind Docker, ufw or firewalld. Then accept them in the forward chain, for example with `{program} -I FORWARD -o quorate0 -j ACCEPT`"
            )
        };
        self.failed_entries().map(fault).collect()
    }

    fn failed_entries(&self) -> impl Iterator<Item = (&IpAddr, &Entry)> {
        self.edge.iter().flat_map(|edge| &edge.entries.0).filter(|(_, entry)| entry.tries > TRIES_MAX)
    }
}
