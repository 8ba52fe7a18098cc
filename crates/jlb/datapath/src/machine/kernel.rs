//! A machine's ends in the kernel: the UDP socket, the TUN device, raw sockets towards clients, and the programs.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};

use anyhow::{Context, ensure};
use aya::maps::MapError;
use quorate_fleet_catalog::report::{Report, sentence};
use quorate_protocols::gossip::Roles;
use quorate_protocols::jlb::{Fleet, Flow, Packet};
use socket2::{Domain, Protocol, Socket, Type};
use tappers::Tun;
use tokio::sync::watch;

use crate::gue::{Codecs, OVERHEAD_BYTES};
use crate::network::{self, Applied, Devices, NUMBER, Setup};
use crate::programs::{Maps, ProgramSettings, Programs};
use crate::{Path, Settings};

/// Room for about 10,000 datagrams, since all flows of a dead ingress arrive at once.
const BUFFER_BYTES: usize = 8 << 20;
/// IPv6 needs 1,280 bytes.
const MTU_MIN: u32 = 1280 + OVERHEAD_BYTES;
const IPPROTO_RAW: i32 = 255;
/// How many faults a report names.
const FAULTS_MAX: usize = 16;

pub(super) struct Kernel {
    pub socket: UdpSocket,
    /// `None` for a machine that is only a tracker.
    pub network: Option<Network>,
}

/// What a machine needs that moves packets.
pub(super) struct Network {
    pub tun: Option<Tun>,
    /// Its repair follows it.
    pub setup: watch::Sender<Setup>,
    /// What came of it last.
    pub applied: Applied,
    devices: Devices,
    /// For IPv4 and IPv6.
    raw: [Option<Socket>; 2],
    /// Or why there are none, unless the operator wants none.
    programs: Result<Programs, Option<String>>,
}

impl Kernel {
    pub fn open(settings: &Settings, socket: UdpSocket, codecs: &Codecs, fleet: &Fleet) -> anyhow::Result<Self> {
        socket.set_nonblocking(true)?;
        if rustix::net::sockopt::set_socket_recv_buffer_size_force(&socket, BUFFER_BYTES).is_err() {
            rustix::net::sockopt::set_socket_recv_buffer_size(&socket, BUFFER_BYTES)?;
        }
        let network = (settings.roles != Roles::TRACKER).then(|| Network::open(settings, codecs, fleet)).transpose()?;
        Ok(Self { socket, network })
    }

    /// The slowest of its cards that have a program.
    pub fn path(&self) -> Option<Path> {
        let paths = self.network.as_ref()?.programs.iter().flat_map(|programs| programs.cards.paths());
        Some(paths.map(|(_, path)| path).max().unwrap_or(Path::UserSpace))
    }

    /// The largest packet that fits into GUE.
    pub fn mtu(&self) -> usize {
        self.network.as_ref().map_or(0, |network| network.setup.borrow().mtu as usize)
    }

    pub fn maps(&mut self) -> Option<&mut Maps> {
        self.network.as_mut()?.programs.as_mut().ok().map(|programs| &mut programs.maps)
    }

    /// Changes the maps, if there are any.
    pub fn tell_xdp(&mut self, change: impl FnOnce(&mut Maps) -> Result<(), MapError>) {
        if let Some(Err(error)) = self.maps().map(change) {
            tracing::warn!("cannot tell XDP of a change: {error}");
        }
    }

    /// Has the kernel set up for these addresses of services too. That may take seconds, so another thread does it.
    pub fn serve(&self, addresses: impl Iterator<Item = IpAddr>) {
        let Some(network) = &self.network else { return };
        network
            .setup
            .send_if_modified(|setup| addresses.filter(|address| setup.addresses.insert(*address)).count() > 0);
    }

    /// A flow that finds no room in XDP stays on the user-space path.
    pub fn speed_up(&mut self, flow: &Flow, host: Ipv4Addr) {
        if let Some(Err(error)) = self.maps().map(|maps| maps.add(flow, host)) {
            tracing::debug!("XDP does not take a flow: {error}");
        }
    }

    pub fn send_to_socket(&self, packet: &[u8]) -> io::Result<usize> {
        self.network.as_ref().and_then(|network| network.tun.as_ref()).ok_or(io::ErrorKind::NotFound)?.send(packet)
    }

    pub fn send_to_client(&self, packet: &Packet) -> io::Result<usize> {
        let socket = self.network.as_ref().and_then(|it| it.raw[usize::from(packet.flow.client.is_ipv6())].as_ref());
        socket.ok_or(io::ErrorKind::NotFound)?.send_to(&packet.bytes, &SocketAddr::new(packet.flow.client, 0).into())
    }

    /// Adds the paths, the faults, and what the programs have counted.
    pub fn describe(&self, report: &mut Report) {
        report.path = self.path().map(|path| path.name().to_owned());
        let Some(network) = &self.network else { return };
        report.path_notes = network.path_notes();
        report.setting_up = !network.setup.borrow().addresses.is_subset(&network.applied.addresses);
        report.faults.extend(network.applied.faults.iter().take(FAULTS_MAX).map(|fault| sentence(fault)));
        if let Ok(programs) = &network.programs {
            let paths = programs.cards.paths().map(|(card, path)| (sentence(&card.name).replace(' ', "?"), path));
            report.devices = paths.map(|(name, path)| (name, path.name().to_owned())).collect();
            programs.maps.count_into(report);
        }
    }
}

impl Network {
    fn open(settings: &Settings, codecs: &Codecs, fleet: &Fleet) -> anyhow::Result<Self> {
        let (roles, devices) = (settings.roles, Devices::of(settings.address, &settings.devices)?);
        devices.check(&settings.devices)?;
        let (mtu, most) = (settings.mtu.unwrap_or(devices.mtu()), devices.mtu());
        ensure!(
            (MTU_MIN..=most).contains(&mtu),
            "the MTU must be from {MTU_MIN} to that of the machine's device, {most}"
        );
        let mtu = mtu - OVERHEAD_BYTES;
        let has_tun = roles.has(Roles::INGRESS) || roles.has(Roles::HOST_AGENT);
        let tun = has_tun.then(|| network::open_tun(mtu)).transpose()?;
        let raw = |domain| {
            let socket = Socket::new(domain, Type::RAW.nonblocking(), Some(Protocol::from(IPPROTO_RAW)))?;
            if roles.has(Roles::HOST_AGENT) {
                socket.set_mark(NUMBER)?;
            }
            io::Result::Ok(socket)
        };
        let four = raw(Domain::IPV4).context("cannot send with the address of a service. This role needs root")?;
        let mut setup = Setup {
            address: settings.address,
            roles,
            named: settings.devices.clone(),
            mtu,
            has_programs: false,
            probes: settings.probe_every.is_some(),
            nodes: settings.nodes.clone(),
            addresses: settings.services.iter().map(|service| service.ip).collect(),
            is_complete: false,
            is_translated: false,
        };
        let own = ProgramSettings {
            address: settings.address.octets(),
            roles: roles.0,
            ifindex: devices.home.index,
            mtu,
            spacing_ns: 1_000_000_000 / settings.new_flows_max.max(1),
            generation: rand::random_range(1..u16::MAX.into()),
            limit: settings.options.limit,
            ..ProgramSettings::default()
        };
        let prepare = |maps: &mut Maps| {
            maps.settings.tokens = codecs.tokens()[0];
            maps.set_egresses(super::host::egresses(settings.address, fleet.egresses().iter().copied(), |_| false))?;
            maps.set_tokens(codecs.tokens())?;
            maps.set_fleet(fleet)
        };
        let programs = Programs::start(settings, &devices, own, prepare)?;
        setup.has_programs = programs.is_ok();
        let applied = setup.apply(&devices);
        ensure!(applied.faults.is_empty(), "{}", applied.faults.join("; "));
        let (raw, setup) = ([Some(four), raw(Domain::IPV6).ok()], watch::Sender::new(setup));
        let network = Self { tun, setup, applied, devices, raw, programs };
        network.path_notes().iter().for_each(|note| tracing::info!("{note}"));
        Ok(network)
    }

    fn path_notes(&self) -> Vec<String> {
        let notes = match &self.programs {
            Ok(programs) => programs.cards.notes().into_iter().chain(programs.reply_note.clone()).collect(),
            Err(why) => Vec::from_iter(why.clone()),
        };
        notes.iter().map(|note| sentence(note)).collect()
    }

    /// Has the replies of containers led through the agent from now on.
    pub fn on_translated(&self) {
        self.setup.send_if_modified(|setup| !std::mem::replace(&mut setup.is_translated, true));
    }

    /// For the repair, which begins with what has been added since the start.
    pub fn follow_setup(&self) -> watch::Receiver<Setup> {
        let mut setups = self.setup.subscribe();
        setups.mark_changed();
        setups
    }

    pub fn on_repaired(&mut self, repaired: anyhow::Result<(Applied, Devices)>) {
        let before = std::mem::take(&mut self.applied.faults);
        match repaired {
            Ok((applied, devices)) if devices == self.devices => self.applied = applied,
            Ok((applied, devices)) => {
                self.applied = applied;
                if let Ok(Err(error)) = self.programs.as_mut().map(|programs| programs.follow(&devices)) {
                    self.applied.faults.push(format!("cannot follow its network cards: {error:#}"));
                }
                self.devices = devices;
            }
            Err(error) => self.applied.faults.push(format!("cannot look at its network: {error:#}")),
        }
        self.applied.faults.iter().filter(|fault| !before.contains(fault)).for_each(|fault| tracing::error!("{fault}"));
    }
}
