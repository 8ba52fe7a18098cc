//! Finds out what a packet from the TUN device or a datagram from a peer is, and gives it to the part of the machine that takes it.

use std::net::IpAddr;

use bytes::Bytes;
use etherparse::IpSlice;
use quorate_fleet_catalog::address::node_of;
use quorate_model::{NodeId, Service, Wire};
use quorate_protocols::jlb::{LocalMessage, Message, Packet, PeerMessage, ProbeMessage, Stage, Transport, pid};

use super::driver::Input;
use super::host_probe::HostProbes;
use super::roles::RunningRoles;
use crate::health::Knocks;
use crate::packet::{self, Direction, Headers};
use crate::report::Refusal;

/// What the datagram of an entry's probe carries.
const NUMBER_BYTES: usize = 8;

impl RunningRoles {
    /// A packet from the TUN device: a client's at an ingress, and a service's at a host.
    pub fn on_packet(&mut self, bytes: &[u8]) {
        let direction = self.direction_of(bytes);
        let read = packet::read(bytes, direction);
        if direction == Direction::Reply && Knocks::is_answer(bytes) {
            return match read {
                Ok(headers) if HostProbes::is_own(&headers.flow) => self.on_probe_answered(headers.flow, bytes),
                _ => self.on_knock_answered(bytes),
            };
        }
        match (read, &mut self.edge) {
            (Ok(headers), _) if headers.length > self.kernel.mtu() => self.refuse(Refusal::TooBig),
            (Ok(headers), _) => self.on_read(&headers, bytes, direction),
            // The kernel cuts the whole datagram up again, when it is on its way to the host.
            (Err(Refusal::Fragment), Some(edge)) => match edge.fragments.add(bytes) {
                Ok(None) => {}
                Ok(Some(whole)) => match packet::read(&whole, direction) {
                    Ok(headers) => self.on_read(&headers, &whole, direction),
                    Err(refusal) => self.refuse(refusal),
                },
                Err(refusal) => self.refuse(refusal),
            },
            (Err(Refusal::OtherProtocol), Some(_)) => self.on_other_protocol(bytes),
            (Err(refusal), _) => self.refuse(refusal),
        }
    }

    fn direction_of(&self, bytes: &[u8]) -> Direction {
        let is_for_ingress = || {
            let to = IpSlice::from_slice(bytes).ok().map(|ip| ip.destination_addr());
            to.zip(self.kernel.network.as_ref()).is_some_and(|(to, network)| network.takes(to))
        };
        let is_request = self.edge.is_some() && (self.host.is_none() || is_for_ingress());
        if is_request { Direction::Request } else { Direction::Reply }
    }

    fn on_read(&mut self, headers: &Headers, bytes: &[u8], direction: Direction) {
        let (flow, bytes) = (headers.flow, &bytes[..headers.length]);
        let packet = Packet { flow, stage: self.stage_of(headers), returns: 0, bytes: Bytes::copy_from_slice(bytes) };
        let is_own = |ip| self.kernel.network.as_ref().is_some_and(|network| network.is_own(ip));
        match direction {
            Direction::Reply => self.tell(Service::HostAgent, LocalMessage::Reply(packet)),
            Direction::Request if flow.service.transport == Transport::Udp && is_own(flow.service.ip) => {
                self.on_entered(flow.service.ip, &bytes[bytes.len() - NUMBER_BYTES..]);
            }
            Direction::Request if packet.stage.opens() && !self.is_allowed(&flow) => self.refuse(Refusal::NotAllowed),
            Direction::Request => self.tell(Service::Ingress, LocalMessage::Request(packet)),
        }
    }

    fn stage_of(&self, headers: &Headers) -> Stage {
        let server = headers.quic_server_id.and_then(|id| self.quic_servers.get(&(id, headers.flow.service)));
        server.map_or(headers.stage, |host| Stage::Migrates(*host))
    }

    /// Returns how many messages the datagram had.
    pub fn on_datagram(&mut self, from: IpAddr, datagram: &[u8]) -> usize {
        let sender = node_of(from);
        let is_known = self.fleet.machines().contains_key(&sender);
        let read = if is_known { self.codecs.decode(from, datagram) } else { Err(Refusal::UnknownSender) };
        let Ok(messages) = read.map_err(|refusal| self.refuse(refusal)) else { return 0 };
        let count = messages.len();
        if count == 0 {
            self.on_message(sender, None);
        }
        for message in messages {
            match message {
                PeerMessage::Relay { from, to, message } => self.on_relay(sender, from, to, message),
                PeerMessage::Hello { .. } => {
                    self.addresses.add(from); // the file of this machine may lack the sender
                    self.on_message(sender, Some(message));
                }
                message => self.on_message(sender, Some(message)),
            }
        }
        count
    }

    /// A message passes one relay at most, and only between machines of the fleet.
    fn on_relay(&mut self, last_hop: NodeId, from: NodeId, to: NodeId, message: Bytes) {
        if ![from, to].iter().all(|node| self.fleet.machines().contains_key(node)) {
            return self.refuse(Refusal::UnknownSender);
        }
        if to != self.node() {
            if last_hop == from {
                self.send_directly(to, Some(&PeerMessage::Relay { from, to, message }));
            }
            return;
        }
        match (!message.is_empty()).then(|| PeerMessage::from_bytes(message)).transpose() {
            Ok(message) => self.on_message(from, message),
            Err(_) => self.refuse(Refusal::Malformed),
        }
    }

    /// Without a message, it is a heartbeat.
    fn on_message(&mut self, from: NodeId, message: Option<PeerMessage>) {
        if from != self.node() {
            self.heartbeats.on_heard(from);
        }
        let is_admitted = |message: &_| self.listed.as_ref().is_none_or(|it| it.roster.process.admits(from, message));
        let Some(mut message) = message.filter(is_admitted) else { return };
        match &mut message {
            PeerMessage::Returned(packet) => {
                // The host has not looked for a QUIC server's id.
                let read = packet::read(&packet.bytes, Direction::Request);
                packet.stage = read.map_or(packet.stage, |headers| self.stage_of(&headers));
            }
            PeerMessage::Forward(packet) if HostProbes::is_own(&packet.flow) => {
                return self.note(self.kernel.send_to_socket(&packet.bytes));
            }
            PeerMessage::Bids(bids) => bids.retain(|address, _| !self.is_behind_failed_entry(address.ip)),
            PeerMessage::Probe(probe) => return self.on_probe(from, probe.clone()),
            PeerMessage::MeanLoad(load) => return self.on_mean_load(*load),
            _ => {}
        }
        self.before_agent(&message);
        // Only an audit's answer goes by the sender's role, and both roles that audit take it.
        let from = pid(Service::Tracker, from);
        let Some((last, others)) = message.receivers().split_last() else { return };
        others.iter().for_each(|service| self.step(*service, Input::Message(from, Message::Peer(message.clone()))));
        self.step(*last, Input::Message(from, Message::Peer(message)));
    }

    fn on_probe(&mut self, from: NodeId, message: ProbeMessage) {
        match message {
            ProbeMessage::Bounce(packet) => {
                // XDP does not cut up what it has wrapped, so neither may the way of a probe.
                let must_stay_whole = self.kernel.maps().is_some() && packet.bytes.len() <= self.kernel.mtu();
                let to = self.addresses.of(from);
                self.codecs.encode(to, Some(&PeerMessage::Forward(packet)), &mut self.datagram);
                match must_stay_whole {
                    true => self.note(self.kernel.send_whole(&self.datagram, to)),
                    false => self.note(self.kernel.send_to_peer(&self.datagram, to)),
                }
            }
            ProbeMessage::Enter(address, number) => self.note(self.kernel.send_to_entry(number, address)),
            ProbeMessage::Entered(address) => self.on_other_entered(address),
        }
    }
}
