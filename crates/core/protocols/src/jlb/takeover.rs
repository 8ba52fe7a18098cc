//! The takeover: one ingress *holds* an address of the local network, which means that it answers ARP and neighbour discovery for it.
//!
//! | event                                    | does                            | sends                        |
//! |------------------------------------------|---------------------------------|------------------------------|
//! | a round                                  | forgets silent ingresses        | all ingresses: Bids          |
//! | it hears no better bid than its own      | begins to ask                   | the network: who has it?     |
//! | nobody has answered for two rounds       | holds the address               | the network: an announcement |
//! | somebody has answered                    | waits for a second              |                              |
//! | it hears a better bid, or cannot serve   | lets the address go             |                              |
//! | another machine announces a held address | the lesser card keeps it        | the network: an announcement |
//!
//! Bids only spread the addresses and make a takeover fast. The network decides who may hold one. So ingresses that share a switch agree
//! on one holder even if none of their messages arrives, and no ingress takes the address of a stranger. When the switch is cut in two,
//! each part has a holder. Two holders harm no flow, since any ingress forwards any packet.
//!
//! Rejected: VRRP, whose backup takes the address whenever it misses the master's messages. Also rejected: asking the network in each
//! round, since switches shut down a port that sends much ARP.
//! Source: Cheshire, "IPv4 Address Conflict Detection", RFC 5227.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::IpAddr;
use core::time::Duration;

use quorate_model::{Context, Event, NodeId, Process};

use super::{
    Fleet, LocalMessage, Message, Mutant, Options, PeerMessage, Record, ServiceAddress, TAKEOVER, Timer, exactly,
    output, send,
};
use crate::gossip::Roles;

const ROUND: Duration = Duration::from_millis(50);
/// After so many rounds, the bids of an ingress are forgotten.
const SILENT_ROUNDS: u32 = 4;
/// In so many rounds an ingress asks, before it holds an address.
const ASKING_ROUNDS: u32 = 2;
/// For so many rounds it leaves an address to a machine that has answered.
const WAITING_ROUNDS: u32 = 20;
/// A holder announces an address after so many rounds again, since a broadcast may be lost.
const REPEATED_AFTER: [u32; 2] = [2, WAITING_ROUNDS];
/// From then on it announces the address once in so many rounds, so that two holders meet.
const REFRESH_ROUNDS: u32 = 100;

/// For each address that an ingress can serve, its place in the line. The lowest place wins, and then the lowest machine.
pub type Bids = BTreeMap<ServiceAddress, u32>;

/// Which of two cards that announce one address keeps it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Precedence {
    /// This machine's.
    Own,
    /// The other one.
    Rival,
}

/// The takeover at one ingress.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Takeover {
    options: Options,
    fleet: Arc<Fleet>,
    bids: Bids,
    /// The last bids of each other ingress, and their age in rounds.
    heard: BTreeMap<NodeId, (Bids, u32)>,
    /// The addresses for which it hears no better bid.
    wanted: BTreeMap<IpAddr, Phase>,
}

/// Each phase counts its rounds.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Phase {
    Asking(u32),
    Waiting(u32),
    Holding(u32),
}

impl Takeover {
    /// The takeover of an ingress that can serve no address yet.
    #[must_use]
    pub fn new(options: Options) -> Self {
        Self { options, fleet: Arc::default(), bids: Bids::new(), heard: BTreeMap::new(), wanted: BTreeMap::new() }
    }

    /// Whether this machine answers for the address.
    #[must_use]
    pub fn holds(&self, address: IpAddr) -> bool {
        matches!(self.wanted.get(&address), Some(Phase::Holding(_)))
    }

    /// The addresses that it holds.
    pub fn held(&self) -> impl Iterator<Item = IpAddr> {
        self.wanted.keys().copied().filter(|address| self.holds(*address))
    }

    /// The addresses that it would hold if another machine did not answer for them.
    pub fn contested(&self) -> impl Iterator<Item = IpAddr> {
        self.wanted.iter().filter(|(_, phase)| matches!(phase, Phase::Waiting(_))).map(|(address, _)| *address)
    }

    /// The line of each address begins one ingress further on, so the addresses spread evenly.
    fn on_able(&mut self, able: &BTreeSet<IpAddr>, cx: &mut Context<'_, Self>) {
        let ingresses = Vec::from_iter(self.fleet.with_role(Roles::INGRESS));
        let own = ingresses.iter().position(|node| *node == cx.me.node).unwrap_or(0);
        let count = ingresses.len().max(1);
        let place = |number: usize| ((own + count - number % count) % count) as u32;
        let bids = able.iter().enumerate().map(|(number, ip)| (ServiceAddress::whole(*ip), place(number))).collect();
        if bids != self.bids {
            self.bids = bids;
            self.bid(cx);
            self.decide(cx.me.node);
        }
    }

    fn on_bids(&mut self, from: NodeId, bids: Bids, me: NodeId) {
        if self.heard.insert(from, (bids, 0)).is_none() {
            // That ingress may have held these addresses while the two did not hear each other.
            for phase in self.wanted.values_mut() {
                *phase = if matches!(phase, Phase::Holding(_)) { Phase::Holding(0) } else { Phase::Asking(0) };
            }
        }
        self.decide(me);
    }

    fn on_rival(&mut self, address: IpAddr, precedence: Precedence) {
        let Some(phase) = self.wanted.get_mut(&address) else { return };
        *phase = match (*phase, precedence) {
            (Phase::Asking(_), _) if self.options.breaks(Mutant::TakesUnasked) => *phase,
            (Phase::Holding(_), Precedence::Rival) if self.options.breaks(Mutant::NeverYields) => *phase,
            (Phase::Asking(_), _) | (Phase::Holding(_), Precedence::Rival) => Phase::Waiting(0),
            // It answers once a second at most, since a stranger may answer each announcement with its own.
            (Phase::Holding(WAITING_ROUNDS..), Precedence::Own) => Phase::Holding(0),
            _ => *phase,
        };
    }

    fn on_round(&mut self, cx: &mut Context<'_, Self>) {
        self.heard.values_mut().for_each(|(_, rounds)| *rounds += 1);
        self.heard.retain(|_, (_, rounds)| *rounds < SILENT_ROUNDS);
        if !self.bids.is_empty() {
            self.bid(cx);
        }
        self.decide(cx.me.node);
        for (address, phase) in &mut self.wanted {
            *phase = match *phase {
                Phase::Waiting(WAITING_ROUNDS) => Phase::Asking(1),
                Phase::Waiting(rounds) => Phase::Waiting(rounds + 1),
                Phase::Asking(ASKING_ROUNDS) => Phase::Holding(1),
                Phase::Asking(rounds) => Phase::Asking(rounds + 1),
                Phase::Holding(rounds) if rounds == WAITING_ROUNDS + REFRESH_ROUNDS => {
                    Phase::Holding(WAITING_ROUNDS + 1)
                }
                Phase::Holding(rounds) => Phase::Holding(rounds + 1),
            };
            match *phase {
                Phase::Asking(_) => output(cx, LocalMessage::Ask(*address)),
                Phase::Holding(rounds) if rounds == 1 || REPEATED_AFTER.contains(&(rounds - 1)) => {
                    output(cx, LocalMessage::Announce(*address));
                }
                _ => {}
            }
        }
        cx.set(Timer::Bid, exactly(ROUND));
    }

    fn bid(&self, cx: &mut Context<'_, Self>) {
        let me = cx.me.node;
        for ingress in self.fleet.with_role(Roles::INGRESS).filter(|node| *node != me && self.fleet.is_current(*node)) {
            send(cx, TAKEOVER, ingress, PeerMessage::Bids(self.bids.clone()));
        }
    }

    /// Places are compared as their ingresses have stated them. So the best of all bids is always wanted, whatever fleets the two know.
    fn decide(&mut self, me: NodeId) {
        let is_best = |(address, own): &(&ServiceAddress, &u32)| {
            self.heard.iter().all(|(node, (bids, _))| bids.get(address).is_none_or(|place| (*own, me) < (place, *node)))
        };
        let phase = |address: IpAddr| self.wanted.get(&address).copied().unwrap_or(Phase::Asking(0));
        self.wanted = self.bids.iter().filter(is_best).map(|(address, _)| (address.ip, phase(address.ip))).collect();
    }
}

impl Process for Takeover {
    type Message = Message;
    type Timer = Timer;
    type Record = Record;

    fn on(&mut self, event: Event<Self>, cx: &mut Context<'_, Self>) {
        match event {
            Event::Start | Event::Alarm(Timer::Bid) => self.on_round(cx),
            Event::Message { from, message: Message::Peer(PeerMessage::Bids(bids)) } => {
                self.on_bids(from.node, bids, cx.me.node);
            }
            Event::Message { message: Message::Local(message), .. } => match message {
                LocalMessage::Fleet(fleet) => self.fleet = fleet,
                LocalMessage::Able(able) => self.on_able(&able, cx),
                LocalMessage::Rival(address, precedence) => self.on_rival(address, precedence),
                _ => {} // meant for another process
            },
            _ => {} // the same
        }
    }

    fn replay(&mut self, _: Record) {}

    fn compact(&self) -> impl Iterator<Item = Record> {
        core::iter::empty()
    }
}
