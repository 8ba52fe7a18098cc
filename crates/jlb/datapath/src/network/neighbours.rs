//! ARP and neighbour discovery for the addresses of services, on one card and for one family.
//!
//! The process answers by itself, so an ingress that is dead or hangs does not defend an address.
//!
//! Rejected: putting the address on the card, or a proxy entry into the kernel. Both would outlive the process.
//! Source: RFC 826, RFC 5227 and RFC 4861.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::AsRawFd;

use anyhow::Context;
use socket2::{Domain, Protocol, SockFilter, Socket, Type};
use tokio::net::unix::pipe::Receiver;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use super::Device;
use crate::answers::between;
use crate::machine::Command;

/// The address of a card.
pub(crate) type Mac = [u8; 6];

const BROADCAST: Mac = [0xff; 6];
const ARP: u16 = 0x0806;
const IPV6: u16 = 0x86dd;
/// Ethernet and IPv4, with the lengths of their addresses.
const ARP_KIND: [u8; 6] = [0, 1, 8, 0, 6, 4];
const REQUEST: u8 = 1;
const REPLY: u8 = 2;
const SOLICITATION: u8 = 135;
const ADVERTISEMENT: u8 = 136;
const SOLICITED: u8 = 0x40;
const OVERRIDE: u8 = 0x20;
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
/// Only a packet from the same link has so many hops left.
const LINK_HOPS: u8 = 255;
/// Passes a frame of IPv6 only if it is a solicitation or an advertisement.
const DISCOVERY: [SockFilter; 7] = [
    SockFilter::new(0x30, 0, 0, 20),
    SockFilter::new(0x15, 0, 4, 58),
    SockFilter::new(0x30, 0, 0, 54),
    SockFilter::new(0x15, 1, 0, SOLICITATION as u32),
    SockFilter::new(0x15, 0, 1, ADVERTISEMENT as u32),
    SockFilter::new(0x06, 0, 0, 128),
    SockFilter::new(0x06, 0, 0, 0),
];

/// What a neighbour has said.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Remark {
    /// It asks for `target`. Its own address is unspecified if it wants to take that one.
    Asks { target: IpAddr, from: (Mac, IpAddr) },
    /// It has `target`.
    Has { target: IpAddr, mac: Mac },
}

impl Remark {
    pub fn target(self) -> IpAddr {
        let (Self::Asks { target, .. } | Self::Has { target, .. }) = self;
        target
    }

    fn read(frame: &[u8]) -> Option<Self> {
        let mac: Mac = *frame.get(6..)?.first_chunk()?;
        let ipv4_at = |at: usize| Some(IpAddr::from(*frame.get(at..)?.first_chunk::<4>()?));
        let ipv6_at = |at: usize| Some(IpAddr::from(*frame.get(at..)?.first_chunk::<16>()?));
        match u16::from_be_bytes(*frame.get(12..)?.first_chunk()?) {
            ARP if frame.get(14..20)? == ARP_KIND => {
                let (sender, target) = (ipv4_at(28)?, ipv4_at(38)?);
                let is_question = frame[21] == REQUEST && sender != target;
                Some(if is_question {
                    Self::Asks { target, from: (mac, sender) }
                } else {
                    Self::Has { target: sender, mac }
                })
            }
            IPV6 if *frame.get(21)? == LINK_HOPS => match *frame.get(54)? {
                SOLICITATION => Some(Self::Asks { target: ipv6_at(62)?, from: (mac, ipv6_at(22)?) }),
                ADVERTISEMENT => Some(Self::Has { target: ipv6_at(62)?, mac }),
                _ => None,
            },
            _ => None,
        }
    }
}

/// The neighbours on one card.
pub(crate) struct Neighbours {
    pub card: Device,
    /// All of one family.
    pub addresses: BTreeSet<IpAddr>,
    socket: Socket,
    /// Keeps the card in the multicast groups of the addresses.
    _groups: Option<Socket>,
    listener: JoinHandle<Option<()>>,
}

impl Neighbours {
    /// Tells the machine from now on what neighbours say about these addresses.
    pub fn open(card: Device, addresses: BTreeSet<IpAddr>, commands: mpsc::Sender<Command>) -> anyhow::Result<Self> {
        let is_ipv6 = addresses.iter().any(IpAddr::is_ipv6);
        let kind = if is_ipv6 { IPV6 } else { ARP };
        let socket =
            Socket::new(Domain::PACKET, Type::RAW.nonblocking(), Some(Protocol::from(i32::from(kind.to_be()))))?;
        if is_ipv6 {
            socket.attach_filter(&DISCOVERY)?;
        }
        let mut links = nix::ifaddrs::getifaddrs()?.filter_map(|own| own.address?.as_link_addr().copied());
        let link = links.find(|link| link.ifindex() == card.index as usize).context("the card is gone")?;
        nix::sys::socket::bind(socket.as_raw_fd(), &link)?;
        let groups = is_ipv6.then(|| join_groups(&card, &addresses)).transpose()?;
        // Tokio waits for any descriptor that it is told is a pipe.
        let frames = Receiver::from_owned_fd_unchecked(socket.try_clone()?.into())?;
        let listener = tokio::spawn(listen(frames, addresses.clone(), commands));
        Ok(Self { card, addresses, socket, _groups: groups, listener })
    }

    /// Asks whether a neighbour has `target`, in a way that changes no neighbour's cache.
    pub fn ask(&self, target: IpAddr) -> io::Result<usize> {
        match target {
            IpAddr::V4(target) => self.send_arp(BROADCAST, REQUEST, Ipv4Addr::UNSPECIFIED, ([0; 6], target)),
            IpAddr::V6(target) => {
                let group = group_of(target);
                self.send_discovery((mac_of(group), group), [SOLICITATION, 0], Ipv6Addr::UNSPECIFIED, &target.octets())
            }
        }
    }

    /// Tells all neighbours that this card has `target`.
    pub fn announce(&self, target: IpAddr) -> io::Result<usize> {
        match target {
            IpAddr::V4(target) => self.send_arp(BROADCAST, REQUEST, target, ([0; 6], target)),
            IpAddr::V6(target) => self.advertise(target, (mac_of(ALL_NODES), ALL_NODES), OVERRIDE),
        }
    }

    /// Tells one neighbour that has asked.
    pub fn answer(&self, target: IpAddr, (mac, asker): (Mac, IpAddr)) -> io::Result<usize> {
        match (target, asker) {
            (IpAddr::V4(target), IpAddr::V4(asker)) => self.send_arp(mac, REPLY, target, (mac, asker)),
            (IpAddr::V6(target), IpAddr::V6(asker)) if !asker.is_unspecified() => {
                self.advertise(target, (mac, asker), SOLICITED | OVERRIDE)
            }
            _ => self.announce(target),
        }
    }

    fn advertise(&self, target: Ipv6Addr, to: (Mac, Ipv6Addr), flags: u8) -> io::Result<usize> {
        const TARGET_MAC_OPTION: [u8; 2] = [2, 1];
        let body = [&target.octets()[..], &TARGET_MAC_OPTION, &self.card.mac].concat();
        self.send_discovery(to, [ADVERTISEMENT, flags], target, &body)
    }

    fn send_arp(&self, to: Mac, verb: u8, sender: Ipv4Addr, (mac, target): (Mac, Ipv4Addr)) -> io::Result<usize> {
        let body = [&ARP_KIND[..], &[0, verb], &self.card.mac, &sender.octets(), &mac, &target.octets()].concat();
        self.send(to, ARP, &body)
    }

    fn send_discovery(
        &self,
        (mac, to): (Mac, Ipv6Addr),
        [kind, flags]: [u8; 2],
        from: Ipv6Addr,
        body: &[u8],
    ) -> io::Result<usize> {
        let mut packet = Vec::new();
        let headers = between(from.into(), to.into(), LINK_HOPS).expect("both are IPv6");
        headers.icmpv6_raw(kind, 0, [flags, 0, 0, 0]).write(&mut packet, body).map_err(io::Error::other)?;
        self.send(mac, IPV6, &packet)
    }

    fn send(&self, to: Mac, kind: u16, body: &[u8]) -> io::Result<usize> {
        self.socket.send(&[&to[..], &self.card.mac, &kind.to_be_bytes(), body].concat())
    }
}

impl Drop for Neighbours {
    fn drop(&mut self) {
        self.listener.abort();
    }
}

async fn listen(frames: Receiver, addresses: BTreeSet<IpAddr>, commands: mpsc::Sender<Command>) -> Option<()> {
    let mut frame = [0; 128];
    loop {
        frames.readable().await.ok()?;
        let remark = frames.try_read(&mut frame).ok().and_then(|length| Remark::read(&frame[..length]));
        if let Some(remark) = remark.filter(|remark| addresses.contains(&remark.target())) {
            commands.send(Command::Remarked(remark)).await.ok()?;
        }
        tokio::task::coop::consume_budget().await;
    }
}

fn join_groups(card: &Device, addresses: &BTreeSet<IpAddr>) -> io::Result<Socket> {
    let socket = Socket::new(Domain::IPV6, Type::DGRAM, None)?;
    let group = |address: &IpAddr| if let IpAddr::V6(address) = address { Some(group_of(*address)) } else { None };
    for group in BTreeSet::from_iter(addresses.iter().filter_map(group)) {
        socket.join_multicast_v6(&group, card.index)?;
    }
    Ok(socket)
}

/// The group to which neighbours send their questions for an address.
fn group_of(address: Ipv6Addr) -> Ipv6Addr {
    Ipv6Addr::from_bits(Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00, 0).to_bits() | address.to_bits() & 0xff_ffff)
}

fn mac_of(group: Ipv6Addr) -> Mac {
    let [.., a, b, c, d] = group.octets();
    [0x33, 0x33, a, b, c, d]
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng};

    use super::*;

    const MAC: Mac = [2, 0, 0, 0, 0, 7];

    fn arp(verb: u8, sender: [u8; 4], target: [u8; 4]) -> Vec<u8> {
        [&BROADCAST[..], &MAC, &[8, 6], &ARP_KIND, &[0, verb], &MAC, &sender, &[0; 6], &target].concat()
    }

    #[test]
    fn an_announcement_and_a_reply_claim_an_address_and_a_question_does_not() {
        let (service, client) = ([10, 0, 0, 100], [10, 0, 0, 5]);
        let has = Some(Remark::Has { target: service.into(), mac: MAC });
        assert_eq!(Remark::read(&arp(REQUEST, service, service)), has);
        assert_eq!(Remark::read(&arp(REPLY, service, client)), has);
        let asks = Remark::Asks { target: service.into(), from: (MAC, client.into()) };
        assert_eq!(Remark::read(&arp(REQUEST, client, service)), Some(asks));
    }

    #[test]
    fn a_frame_that_ends_early_is_no_remark() {
        let mut random = rand::rngs::StdRng::seed_from_u64(1);
        let mut solicitation = vec![0; 78];
        solicitation[12..14].copy_from_slice(&IPV6.to_be_bytes());
        (solicitation[21], solicitation[54]) = (LINK_HOPS, SOLICITATION);
        for mut frame in [arp(REQUEST, [1; 4], [2; 4]), solicitation].into_iter().cycle().take(10_000) {
            assert!(Remark::read(&frame).is_some());
            frame.truncate(random.random_range(0..frame.len()));
            assert_eq!(Remark::read(&frame), None);
        }
    }
}
