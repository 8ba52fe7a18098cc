//! A machine's ends in the kernel: the UDP socket, the TUN device, raw sockets towards clients, and the programs.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};

use anyhow::{Context, ensure};
use aya::maps::MapError;
use quorate_fleet_catalog::PORT;
use quorate_fleet_catalog::address::{ipv4_of, node_of};
use quorate_fleet_catalog::report::{Report, sentence};
use quorate_fleet_catalog::stored::StoredFleet;
use quorate_model::NodeId;
use quorate_protocols::gossip::Roles;
use quorate_protocols::jlb::Flow;
use rustix::net::sockopt::{Ipv4PathMtuDiscovery, ip_mtu_discover, set_ip_mtu_discover};
use socket2::{Domain, Protocol, Socket, Type};
use tappers::Tun;
use tokio::sync::watch;

use crate::gue::{Codecs, overhead_bytes};
use crate::network::{self, Applied, Devices, NUMBER, Setup, any_address_like};
use crate::programs::{Maps, ProgramSettings, Programs};
use crate::{Path, Settings};

/// Room for about 10,000 datagrams, since all flows of a dead ingress arrive at once.
const BUFFER_BYTES: usize = 8 << 20;
/// What IPv6 needs.
const PACKET_BYTES_MIN: u32 = 1280;
const IPPROTO_RAW: i32 = 255;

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
    pub devices: Devices,
    /// As `--mtu` has it.
    named_mtu: Option<u32>,
    /// For IPv4 and IPv6.
    raw: [Option<Socket>; 2],
    /// Or why there are none, unless the operator wants none.
    programs: Result<Programs, Option<String>>,
}

impl Kernel {
    pub fn open(settings: &Settings, socket: UdpSocket, codecs: &Codecs, fleet: &StoredFleet) -> anyhow::Result<Self> {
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
        network.setup.send_if_modified(|setup| addresses.filter(|address| setup.served.insert(*address)).count() > 0);
    }

    /// The same for the addresses whose packets an ingress or an egress passes on.
    pub fn pass(&self, addresses: impl Iterator<Item = IpAddr>) {
        let Some(network) = &self.network else { return };
        let mut passed = BTreeSet::from_iter(addresses);
        network.setup.send_if_modified(|setup| {
            passed.extend(setup.passed.iter().filter(|gone| network.devices.card_of(**gone).is_none()));
            let is_news = !setup.knows_fleet || setup.passed != passed;
            (setup.passed, setup.knows_fleet) = (passed, true);
            is_news
        });
    }

    /// Has a host that is an ingress give up its addresses and rules.
    pub fn leave(&self) {
        let Some(network) = &self.network else { return };
        network.setup.send_modify(|setup| setup.has_left = setup.roles.has(Roles::INGRESS.and(Roles::HOST_AGENT)));
    }

    /// A flow that finds no room in XDP stays on the user-space path.
    pub fn speed_up(&mut self, flow: &Flow, host: NodeId) {
        if let Some(Err(error)) = self.maps().map(|maps| maps.add(flow, ipv4_of(host))) {
            tracing::debug!("XDP does not take a flow: {error}");
        }
    }

    /// Takes a flow from XDP.
    pub fn forget(&mut self, flow: &Flow) {
        if let Some(maps) = self.maps() {
            maps.remove(flow);
        }
    }

    pub fn send_to_peer(&self, datagram: &[u8], to: IpAddr) -> io::Result<usize> {
        self.socket.send_to(datagram, (to, PORT))
    }

    /// The same over IPv4, in one packet that no router may cut up.
    pub fn send_whole(&self, datagram: &[u8], to: IpAddr) -> io::Result<usize> {
        let usual = ip_mtu_discover(&self.socket)?;
        set_ip_mtu_discover(&self.socket, Ipv4PathMtuDiscovery::PROBE)?;
        let sent = self.send_to_peer(datagram, to);
        set_ip_mtu_discover(&self.socket, usual)?;
        sent
    }

    /// Sends the probe of an ingress's entry, which its kernel knows by the two ports.
    pub fn send_to_entry(&self, number: u64, to: SocketAddr) -> io::Result<usize> {
        if to.is_ipv4() == self.socket.local_addr()?.is_ipv4() {
            return self.socket.send_to(&number.to_le_bytes(), to);
        }
        let socket = Socket::new(Domain::for_address(to), Type::DGRAM.nonblocking(), None)?;
        if to.is_ipv6() {
            socket.set_only_v6(true)?;
        }
        socket.bind(&SocketAddr::new(any_address_like(to.ip()), PORT).into())?;
        socket.send_to(&number.to_le_bytes(), &to.into())
    }

    pub fn send_to_socket(&self, packet: &[u8]) -> io::Result<usize> {
        self.network.as_ref().and_then(|network| network.tun.as_ref()).ok_or(io::ErrorKind::NotFound)?.send(packet)
    }

    pub fn send_to_client(&self, client: IpAddr, packet: &[u8]) -> io::Result<usize> {
        let socket = self.network.as_ref().and_then(|it| it.raw[usize::from(client.is_ipv6())].as_ref());
        socket.ok_or(io::ErrorKind::NotFound)?.send_to(packet, &SocketAddr::new(client, 0).into())
    }

    /// Adds the paths, the faults, and what the programs have counted.
    pub fn describe(&self, report: &mut Report) {
        report.path = self.path().map(|path| path.name().to_owned());
        let Some(network) = &self.network else { return };
        report.path_notes = network.path_notes();
        let setup = network.setup.borrow();
        report.setting_up =
            !network.applied.has_left && (setup.has_left || !setup.addresses().is_subset(&network.applied.addresses));
        report.faults.extend(network.faults());
        if let Ok(programs) = &network.programs {
            let paths = programs.cards.paths().map(|(card, path)| (sentence(&card.name).replace(' ', "?"), path));
            report.devices = paths.map(|(name, path)| (name, path.name().to_owned())).collect();
            programs.maps.count_into(report);
        }
    }
}

impl Network {
    fn open(settings: &Settings, codecs: &Codecs, stored: &StoredFleet) -> anyhow::Result<Self> {
        let (roles, devices) = (settings.roles, Devices::of(settings.address, &settings.devices)?);
        devices.check(&settings.devices)?;
        let (mtu, most) = (settings.mtu.unwrap_or(devices.mtu()), devices.mtu());
        let least = PACKET_BYTES_MIN + overhead_bytes(settings.address);
        ensure!((least..=most).contains(&mtu), "the MTU must be from {least} to that of the machine's device, {most}");
        let (mtu, fleet) = (mtu - overhead_bytes(settings.address), &stored.fleet());
        let has_tun = roles.has(Roles::INGRESS) || roles.has(Roles::HOST_AGENT);
        let mut tun = has_tun.then(|| network::open_tun(mtu)).transpose()?;
        if has_tun && network::is_for_other_roles(roles) {
            drop(tun);
            network::remove()?;
            tun = Some(network::open_tun(mtu)?);
        }
        let devices = Devices::of(settings.address, &settings.devices)?; // now with the TUN device
        let served = roles.has(Roles::HOST_AGENT).then(|| stored.served_by(settings.address, &settings.services));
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
            passed: BTreeSet::new(),
            served: served.into_iter().flatten().map(|service| service.ip).collect(),
            is_complete: false,
            knows_fleet: false,
            has_left: false,
            is_translated: false,
        };
        let own = ProgramSettings {
            address: ipv4_of(node_of(settings.address)).octets(),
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
            maps.set_egresses(super::host::egresses(
                node_of(settings.address),
                fleet.egresses().iter().copied(),
                |_| false,
            ))?;
            maps.set_tokens(codecs.tokens())?;
            maps.set_fleet(fleet)
        };
        let programs = Programs::start(settings, &devices, own, prepare)?;
        setup.has_programs = programs.is_ok();
        let applied = setup.apply(&devices);
        ensure!(applied.faults.is_empty(), "{}", applied.faults.join("; "));
        let (raw, setup) = ([Some(four), raw(Domain::IPV6).ok()], watch::Sender::new(setup));
        let mut network = Self { tun, setup, applied, devices, named_mtu: settings.mtu, raw, programs };
        network.open_doors();
        network.path_notes().iter().for_each(|note| tracing::info!("{note}"));
        Ok(network)
    }

    fn path_notes(&self) -> Vec<String> {
        let notes = match &self.programs {
            Ok(programs) => programs.cards.notes().into_iter().chain(programs.tc_note.clone()).collect(),
            Err(why) => Vec::from_iter(why.clone()),
        };
        notes.iter().map(|note| sentence(note)).collect()
    }

    /// Whether the kernel leads packets for this address to the ingress.
    pub fn takes(&self, address: IpAddr) -> bool {
        let setup = self.setup.borrow();
        setup.passed.contains(&address) || setup.served.contains(&address) || self.is_own(address)
    }

    /// Whether the machine has this address, and not for a service.
    pub fn is_own(&self, address: IpAddr) -> bool {
        self.devices.occupied.contains(&address) || self.devices.home.networks.iter().any(|own| own.addr() == address)
    }

    /// The own addresses at which the probes of the ingress's entry arrive.
    pub fn entries(&self) -> Vec<IpAddr> {
        let setup = self.setup.borrow();
        if setup.passed.is_subset(&self.applied.addresses) { setup.entries(&self.devices) } else { Vec::new() }
    }

    /// The one of those by whose card packets for `other` come.
    pub fn entry_for(&self, other: IpAddr) -> Option<IpAddr> {
        self.devices.entry_for(self.setup.borrow().address, other)
    }

    /// The addresses of services that the kernel is set up for.
    pub fn ready(&self) -> BTreeSet<IpAddr> {
        self.applied.addresses.iter().copied().filter(|address| !self.applied.refused.contains_key(address)).collect()
    }

    fn faults(&self) -> Vec<String> {
        let refused = self.applied.refused.iter().map(|(service, owner)| {
            format!("cannot serve {service}: it is the address of {owner}. Give the service an address of its own, or stop the program that has this one, such as keepalived")
        });
        let home = &self.devices.home;
        let unplugged = (home.is_ethernet && !home.has_carrier).then(|| format!("has no carrier on {}", home.name));
        self.applied.faults.iter().cloned().chain(refused).chain(unplugged).collect()
    }

    fn open_doors(&mut self) {
        let (services, own) = (self.ready(), self.setup.borrow().entries(&self.devices));
        let (Ok(programs), Some(tun)) = (&mut self.programs, &self.devices.tun) else { return };
        if let Err(error) = programs.maps.set_doors(tun.index, &services, &own) {
            self.applied.faults.push(format!("cannot tell TC its addresses: {error}"));
        }
    }

    /// The packets in GUE shrink and grow with the MTU of the cards.
    fn follow_mtu(&mut self) {
        let overhead = overhead_bytes(self.setup.borrow().address);
        let (of_cards, least) = (self.devices.mtu(), PACKET_BYTES_MIN + overhead);
        if of_cards < least {
            self.applied.faults.push(format!("has a card with an MTU of {of_cards}, and needs {least}"));
        }
        let mtu = self.named_mtu.unwrap_or(u32::MAX).min(of_cards).max(least) - overhead;
        self.setup.send_if_modified(|setup| std::mem::replace(&mut setup.mtu, mtu) != mtu);
        if let Ok(programs) = &mut self.programs {
            programs.maps.settings.mtu = mtu;
        }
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
        let before = self.faults();
        self.applied.faults.clear();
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
        self.follow_mtu();
        self.open_doors();
        self.faults().iter().filter(|fault| !before.contains(fault)).for_each(|fault| tracing::error!("{fault}"));
    }
}
