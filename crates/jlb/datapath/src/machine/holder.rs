//! Connects the [takeover](quorate_protocols::jlb::takeover) to the local networks of an ingress.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use quorate_events::Kind;
use quorate_protocols::jlb::{LocalMessage, Precedence, TAKEOVER};
use tokio::sync::mpsc;

use super::Command;
use super::roles::RunningRoles;
use crate::network::{Device, Neighbours, Remark};

/// The local networks in which services have addresses.
pub(super) struct Holder {
    networks: Vec<Neighbours>,
    commands: mpsc::Sender<Command>,
    /// The addresses that the last events have called held.
    noticed: BTreeSet<IpAddr>,
    /// The card that has answered last for each address.
    rivals: BTreeMap<IpAddr, [u8; 6]>,
    fault: Option<String>,
}

impl Holder {
    pub fn new(commands: mpsc::Sender<Command>) -> Self {
        Self { networks: Vec::new(), commands, noticed: BTreeSet::new(), rivals: BTreeMap::new(), fault: None }
    }

    fn network_of(&self, address: IpAddr) -> Option<&Neighbours> {
        self.networks.iter().find(|network| network.addresses.contains(&address))
    }

    fn follow(&mut self, wanted: Vec<(&Device, BTreeSet<IpAddr>)>) {
        let mut before = std::mem::take(&mut self.networks);
        self.fault = None;
        for (card, addresses) in wanted {
            let same = before.iter().position(|network| network.card == *card && network.addresses == addresses);
            let open = || Neighbours::open(card.clone(), addresses, self.commands.clone());
            match same.map_or_else(open, |at| Ok(before.swap_remove(at))) {
                Ok(network) => self.networks.push(network),
                Err(error) => self.fault = Some(format!("cannot answer its neighbours on {}: {error:#}", card.name)),
            }
        }
    }
}

impl RunningRoles {
    /// Tells the takeover which addresses of its local networks the ingress can serve.
    pub(super) fn bid(&mut self) {
        let (Some(edge), Some(network)) = (&mut self.edge, &self.kernel.network) else { return };
        let mut local = BTreeMap::new();
        for address in edge.wanted.borrow().iter() {
            if let Some(card) = network.devices.card_of(*address) {
                local.entry((card.index, address.is_ipv4())).or_insert((card, BTreeSet::new())).1.insert(*address);
            }
        }
        edge.holder.follow(local.into_values().collect());
        let able = edge.holder.networks.iter().flat_map(|network| network.addresses.iter().copied()).collect();
        self.tell(TAKEOVER, LocalMessage::Able(able));
        self.notice_held();
    }

    fn notice_held(&mut self) {
        let (Some(edge), Some(takeover), me) = (&mut self.edge, &self.takeover, self.settings.address) else { return };
        let held: BTreeSet<_> = takeover.process.held().collect();
        for address in held.symmetric_difference(&edge.holder.noticed) {
            let (verb, because) = match (held.contains(address), edge.holder.network_of(*address)) {
                (true, _) => ("holds", "it hears no better bid, and no other machine answers for the address"),
                (false, Some(_)) => ("has let go of", "another machine comes first"),
                (false, None) => ("has let go of", "it cannot serve the address"),
            };
            self.observers.notice(me, Kind::JlbHeld, format!("the ingress {me} of JLB {verb} {address}"), because);
        }
        edge.holder.noticed = held;
    }

    pub(super) fn on_remarked(&mut self, remark: Remark) {
        let (Some(edge), Some(takeover), Some(own)) = (&mut self.edge, &self.takeover, &self.kernel.network) else {
            return;
        };
        let Some(network) = edge.holder.network_of(remark.target()) else { return };
        match remark {
            Remark::Asks { target, from } if takeover.process.holds(target) => {
                let sent = network.answer(target, from);
                self.note(sent);
            }
            Remark::Has { target, mac } if own.devices.cards.iter().all(|card| card.mac != mac) => {
                let precedence = if network.card.mac < mac { Precedence::Own } else { Precedence::Rival };
                edge.holder.rivals.insert(target, mac);
                self.tell(TAKEOVER, LocalMessage::Rival(target, precedence));
            }
            _ => {} // for another machine, or its own echo
        }
    }

    /// Sends what the takeover wants its neighbours to hear about `address`.
    pub(super) fn tell_neighbours(&mut self, address: IpAddr, send: fn(&Neighbours, IpAddr) -> std::io::Result<usize>) {
        if let Some(network) = self.edge.as_ref().and_then(|edge| edge.holder.network_of(address)) {
            self.note(send(network, address));
        }
    }

    /// What keeps the ingress from holding addresses that it should.
    pub(super) fn faults_of_holder(&self) -> Vec<String> {
        let (Some(edge), Some(takeover)) = (&self.edge, &self.takeover) else { return Vec::new() };
        let contested = takeover.process.contested().filter_map(|address| {
            let card = edge.holder.rivals.get(&address)?.map(|byte| format!("{byte:02x}")).join(":");
            Some(format!(
                "leaves {address} to the card {card}, which answers for it. That is an ingress which this one does not \
                 hear, or a machine outside the fleet"
            ))
        });
        edge.holder.fault.iter().cloned().chain(contested).collect()
    }
}
