//! Loads the programs of `bpf/`, and attaches them in the fastest way that works.
//!
//! Links and maps are pinned, so known flows go on while no process runs. The next process takes over the maps, and swaps its own
//! programs into the links without losing a packet.

mod cards;
mod layout;
mod maps;

use std::collections::BTreeSet;
use std::ffi::CString;
use std::net::IpAddr;
use std::path::{Path as FilePath, PathBuf};

use anyhow::{Context, ensure};
use aya::maps::MapError;
use aya::programs::links::{FdLink, LinkOrder, PinnedLink};
use aya::programs::{SchedClassifier, TcAttach, TcAttachType};
use aya::{Ebpf, EbpfLoader};
use quorate_protocols::gossip::Roles;

use self::cards::{Cards, obstacle};
pub(crate) use self::layout::{CARDS_MAX, Settings as ProgramSettings};
pub(crate) use self::maps::Maps;
use crate::network::{Devices, TUN};
use crate::{Path, Settings};

static OBJECT: &[u8] = aya::include_bytes_aligned!("../../bpf/jlb.bpf.o");
const BPF_FS_MAGIC: u32 = 0xcafe_4a11;

/// The programs of one machine.
pub(crate) struct Programs {
    pub maps: Maps,
    pub cards: Cards,
    /// Why there is no program in TC.
    pub tc_note: Option<String>,
    /// The cards at which TC was tried, by their index.
    sorted: BTreeSet<u32>,
    pins: Option<PathBuf>,
    /// Holds the links that are not pinned.
    object: Ebpf,
}

impl Programs {
    /// `Ok(Err(why))` means the user-space path. `prepare` fills the maps before any packet meets them.
    pub fn start(
        settings: &Settings,
        devices: &Devices,
        own: ProgramSettings,
        prepare: impl FnOnce(&mut Maps) -> Result<(), MapError>,
    ) -> anyhow::Result<Result<Self, Option<String>>> {
        let (folder, mut why) = (folder(&settings.pins, settings.address), None);
        if settings.path != Some(Path::UserSpace) {
            let error = match Self::load(settings, devices, own, prepare, &folder) {
                Ok(programs) => return Ok(Ok(programs)),
                Err(error) => error,
            };
            if let Some(path) = settings.path {
                return Err(error.context(format!("cannot use {}: choose another --path", path.name())));
            }
            why = Some(format!("no XDP: {}", format!("{error:#}").lines().next().unwrap_or_default()));
        }
        unpin(&folder)?; // earlier programs would go on with maps that nobody keeps
        Ok(Err(why))
    }

    fn load(
        settings: &Settings,
        devices: &Devices,
        own: ProgramSettings,
        prepare: impl FnOnce(&mut Maps) -> Result<(), MapError>,
        folder: &FilePath,
    ) -> anyhow::Result<Self> {
        ensure!(settings.address.is_ipv4(), "it wraps packets only in IPv4, and this fleet's network is IPv6");
        let obstacles: Vec<_> = devices.cards.iter().filter_map(|card| obstacle(card, settings.path)).collect();
        ensure!(!devices.cards.is_empty(), "this machine has no network card with an address");
        ensure!(obstacles.len() < devices.cards.len(), "{}", obstacles.join("; "));
        // Flows of another role, another table size or another device mean something else.
        let (roles, flows_max) =
            (settings.roles.0 & (Roles::INGRESS.0 | Roles::HOST_AGENT.0), settings.options.flows_max);
        let pins = pins_in(folder, &format!("v{}-{roles}-{flows_max}-{}", layout::VERSION, devices.home.index))?;
        let (mut loader, bucket_count) = (EbpfLoader::new(), (flows_max / 2).next_power_of_two());
        loader.map_max_entries("buckets", bucket_count);
        loader.map_max_entries("marks", if settings.roles.has(Roles::INGRESS) { bucket_count } else { 1 });
        loader.map_max_entries("flows4", flows_max).map_max_entries("flows6", flows_max);
        for (pins, name) in pins.iter().flat_map(|pins| maps::NAMES.map(|name| (pins, name))) {
            loader.map_pin_path(name, pins.join(name));
        }
        let is_inherited = pins.as_ref().is_some_and(|pins| pins.join("flows4").exists());
        let mut object = loader.load(OBJECT)?;
        let mut maps = Maps::take(&mut object, ProgramSettings { bucket_mask: bucket_count - 1, ..own })?;
        maps.is_inherited = is_inherited;
        prepare(&mut maps)?;
        let cards = Cards::new(settings.path, pins.clone());
        let mut programs = Self { maps, cards, tc_note: None, sorted: BTreeSet::new(), pins: pins.clone(), object };
        programs.follow(devices)?;
        ensure!(programs.cards.paths().next().is_some(), "{}", programs.cards.notes().join("; "));
        if settings.roles.has(Roles::HOST_AGENT) {
            let pin = pins.as_ref().map(|pins| pins.join("reply"));
            if let Err(error) = attach_tc(&mut programs.object, "jlb_reply", TUN, TcAttachType::Egress, pin) {
                programs.tc_note = Some(format!("replies in user space: TC needs Linux 6.6: {error:#}"));
            }
        }
        if pins.is_none() {
            let pins = settings.pins.display();
            tracing::warn!("{pins} is on no BPF file system, so packets stop while this process restarts. See --pins");
        }
        Ok(programs)
    }

    /// Gives each new card a program.
    pub fn follow(&mut self, devices: &Devices) -> anyhow::Result<()> {
        self.cards.follow(&mut self.object, devices)?;
        let has_tun = self.maps.settings.roles & (Roles::INGRESS.0 | Roles::HOST_AGENT.0) != 0;
        for (card, _) in self.cards.paths().filter(|(card, _)| has_tun && self.sorted.insert(card.index)) {
            let pin = self.pins.as_ref().map(|pins| pins.join(format!("sort-{}", card.index)));
            if let Err(error) = attach_tc(&mut self.object, "jlb_sort", &card.name, TcAttachType::Ingress, pin) {
                self.tc_note = Some(format!("new flows pass the forward chain: TC needs Linux 6.6: {error:#}"));
            }
        }
        self.maps.settings.ifindex = devices.default_ipv6.unwrap_or(devices.home.index);
        Ok(self.maps.set_cards(self.cards.paths().map(|(card, path)| (card.index, path)))?)
    }
}

/// Where the machine with this address pins its programs. The file system allows no dot in a name.
pub(crate) fn folder(pins: &FilePath, address: IpAddr) -> PathBuf {
    pins.join(format!("quorate-{}", address.to_string().replace('.', "-")))
}

/// Detaches the programs, and frees the maps.
pub(crate) fn unpin(folder: &FilePath) -> anyhow::Result<()> {
    if !folder.exists() {
        return Ok(());
    }
    std::fs::remove_dir_all(folder).with_context(|| format!("cannot remove {}", folder.display()))
}

/// The folder `name`, after all others have been removed. `None` if nothing can be pinned here.
fn pins_in(folder: &FilePath, name: &str) -> anyhow::Result<Option<PathBuf>> {
    if !rustix::fs::statfs(folder.parent().unwrap_or(folder)).is_ok_and(|system| system.f_type as u32 == BPF_FS_MAGIC) {
        return Ok(None);
    }
    let pins = folder.join(name);
    if !pins.exists() {
        unpin(folder)?;
        std::fs::create_dir_all(&pins).with_context(|| format!("cannot make {}", pins.display()))?;
    }
    Ok(Some(pins))
}

fn attach_tc(
    object: &mut Ebpf,
    name: &str,
    device: &str,
    side: TcAttachType,
    pin: Option<PathBuf>,
) -> anyhow::Result<()> {
    let program: &mut SchedClassifier = object.program_mut(name).context("the object lacks a program")?.try_into()?;
    if program.fd().is_err() {
        program.load()?;
    }
    if let Some((pin, link)) = pin.as_ref().and_then(|pin| Some((pin, PinnedLink::from_pin(pin).ok()?))) {
        if program.attach_to_link(FdLink::from(link).try_into()?).is_ok() {
            return Ok(());
        }
        std::fs::remove_file(pin)?; // its device is gone
    }
    let link = program
        .attach(CString::new(device)?.as_c_str(), TcAttach::Tcx { attach_type: side, order: LinkOrder::default() })?;
    if let Some(pin) = pin {
        FdLink::try_from(program.take_link(link)?)?.pin(pin)?;
    }
    Ok(())
}
