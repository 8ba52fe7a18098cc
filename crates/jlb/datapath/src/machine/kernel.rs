//! A machine's ends in the kernel: the UDP socket, the TUN device, raw sockets towards clients, and the programs.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};

use anyhow::{Context, ensure};
use quorate_protocols::gossip::Roles;
use quorate_protocols::jlb::{Fleet, Flow, Packet};
use socket2::{Domain, Protocol, Socket, Type};
use tappers::Tun;

use crate::gue::OVERHEAD_BYTES;
use crate::network::{self, Device};
use crate::programs::{Maps, ProgramSettings, Programs};
use crate::{Path, Settings};

/// Room for about 10,000 datagrams, since all flows of a dead ingress arrive at once.
const BUFFER_BYTES: usize = 8 << 20;
/// IPv6 needs 1,280 bytes.
const MTU_MIN: u32 = 1280 + OVERHEAD_BYTES;
const IPPROTO_RAW: i32 = 255;

pub(super) struct Kernel {
    pub socket: UdpSocket,
    pub tun: Option<Tun>,
    /// The largest packet that fits into GUE.
    pub mtu: u32,
    roles: Roles,
    device: Option<Device>,
    /// For IPv4 and IPv6.
    raw: [Option<Socket>; 2],
    programs: Option<Programs>,
    /// The addresses of services that the kernel is set up for.
    routed: BTreeSet<IpAddr>,
    nodes: Vec<IpAddr>,
}

impl Kernel {
    pub fn open(settings: &Settings, socket: UdpSocket, tokens: [[u8; 8]; 3], fleet: &Fleet) -> anyhow::Result<Self> {
        socket.set_nonblocking(true)?;
        if rustix::net::sockopt::set_socket_recv_buffer_size_force(&socket, BUFFER_BYTES).is_err() {
            rustix::net::sockopt::set_socket_recv_buffer_size(&socket, BUFFER_BYTES)?;
        }
        let (roles, routed, nodes) = (settings.roles, BTreeSet::new(), settings.nodes.clone());
        let mut kernel =
            Self { socket, tun: None, mtu: 0, roles, device: None, raw: [None, None], programs: None, routed, nodes };
        if roles == Roles::TRACKER {
            return Ok(kernel);
        }
        let device = Device::with(settings.address)?;
        let mtu = settings.mtu.unwrap_or(device.mtu.min(u16::MAX.into()));
        let range = MTU_MIN..=device.mtu;
        ensure!(range.contains(&mtu), "the MTU must be from {MTU_MIN} to that of {}, {}", device.name, device.mtu);
        kernel.mtu = mtu - OVERHEAD_BYTES;
        if roles.has(Roles::INGRESS) || roles.has(Roles::HOST_AGENT) {
            kernel.tun = Some(network::open_tun(kernel.mtu)?);
        }
        if roles.has(Roles::HOST_AGENT) || roles.has(Roles::EGRESS) {
            let raw = |domain| Socket::new(domain, Type::RAW.nonblocking(), Some(Protocol::from(IPPROTO_RAW)));
            let four = raw(Domain::IPV4).context("cannot send with the address of a service. This role needs root")?;
            kernel.raw = [Some(four), raw(Domain::IPV6).ok()];
        }
        settings
            .services
            .iter()
            .map(|service| service.ip)
            .collect::<BTreeSet<_>>()
            .into_iter()
            .try_for_each(network::serve)?;
        let own = ProgramSettings {
            tokens,
            address: settings.address.octets(),
            roles: roles.0,
            ifindex: device.index,
            mtu: kernel.mtu,
            spacing_ns: 1_000_000_000 / settings.new_flows_max.max(1),
            generation: rand::random_range(1..u32::MAX / 2),
            limit: settings.options.limit,
            ..ProgramSettings::default()
        };
        kernel.programs = Programs::start(settings, &device, own, fleet)?;
        kernel.device = Some(device);
        Ok(kernel)
    }

    pub fn path(&self) -> Option<Path> {
        self.device.as_ref().map(|_| self.programs.as_ref().map_or(Path::UserSpace, |programs| programs.path))
    }

    pub fn maps(&mut self) -> Option<&mut Maps> {
        self.programs.as_mut().map(|programs| &mut programs.maps)
    }

    /// A service that fails harms no other, and is tried again with the next fleet. The route of a service that is gone stays, since its
    /// packets would otherwise circle between the router and this machine.
    pub fn set_fleet(&mut self, fleet: &Fleet) -> anyhow::Result<()> {
        self.maps().map(|maps| maps.set_fleet(fleet)).transpose()?;
        let addresses: BTreeSet<_> = fleet.services().keys().map(|service| service.ip).collect();
        for ip in &addresses - &self.routed {
            match self.route(ip) {
                Ok(()) => _ = self.routed.insert(ip),
                Err(error) => tracing::error!("cannot serve {ip}: {error:#}"),
            }
        }
        Ok(())
    }

    fn route(&self, ip: IpAddr) -> anyhow::Result<()> {
        let Some(device) = &self.device else { return Ok(()) };
        if self.roles.has(Roles::INGRESS) {
            ensure!(!self.nodes.contains(&ip), "it is the address of a node. Correct --serve at the hosts");
            network::attract(ip)?;
        }
        if self.roles.has(Roles::INGRESS) || (self.roles.has(Roles::EGRESS) && self.programs.is_some()) {
            device.forward(ip)?;
            device.forward(Ipv4Addr::UNSPECIFIED.into())?;
        }
        Ok(())
    }

    /// A flow that finds no room in XDP stays on the user-space path.
    pub fn speed_up(&mut self, flow: &Flow, host: Ipv4Addr) {
        if let Some(Err(error)) = self.maps().map(|maps| maps.add(flow, host)) {
            tracing::debug!("XDP does not take a flow: {error}");
        }
    }

    pub fn send_to_socket(&self, packet: &Packet) -> io::Result<usize> {
        self.tun.as_ref().ok_or(io::ErrorKind::NotFound)?.send(&packet.bytes)
    }

    pub fn send_to_client(&self, packet: &Packet) -> io::Result<usize> {
        let socket = self.raw[usize::from(packet.flow.client.is_ipv6())].as_ref().ok_or(io::ErrorKind::NotFound)?;
        socket.send_to(&packet.bytes, &SocketAddr::new(packet.flow.client, 0).into())
    }
}
