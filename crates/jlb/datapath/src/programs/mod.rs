//! Loads the programs of `bpf/`, and attaches them in the fastest way that works.
//!
//! Links and maps are pinned, so known flows go on while no process runs. The next process takes over the maps, and swaps its own
//! programs into the links without losing a packet.

mod layout;
mod maps;

use std::net::Ipv4Addr;
use std::path::{Path as FilePath, PathBuf};

use anyhow::{Context, bail};
use aya::programs::links::{FdLink, LinkOrder, PinnedLink};
use aya::programs::tc::TcAttachOptions;
use aya::programs::{SchedClassifier, TcAttachType, Xdp, XdpMode};
use aya::{Ebpf, EbpfLoader};
use quorate_protocols::gossip::Roles;
use quorate_protocols::jlb::Fleet;

pub(crate) use self::layout::Settings as ProgramSettings;
pub(crate) use self::maps::Maps;
use crate::network::{Device, TUN};
use crate::{Path, Settings};

static OBJECT: &[u8] = aya::include_bytes_aligned!("../../bpf/jlb.bpf.o");
const BPF_FS_MAGIC: u32 = 0xcafe_4a11;

/// The programs of one machine, while they are attached.
pub(crate) struct Programs {
    pub path: Path,
    pub maps: Maps,
    /// Holds the links that are not pinned.
    _object: Ebpf,
}

impl Programs {
    /// `None` means the user-space path.
    pub fn start(
        settings: &Settings,
        device: &Device,
        own: ProgramSettings,
        fleet: &Fleet,
    ) -> anyhow::Result<Option<Self>> {
        let folder = folder(&settings.pins, settings.address);
        if settings.path != Some(Path::UserSpace) {
            let error = match Self::load(settings, device, own, fleet, &folder) {
                Ok(programs) => return Ok(Some(programs)),
                Err(error) => error,
            };
            if let Some(path) = settings.path {
                return Err(error.context(format!("cannot use {}: choose another --path", path.name())));
            }
            tracing::info!("cannot use XDP: {}", format!("{error:#}").lines().next().unwrap_or_default());
        }
        unpin(&folder)?; // earlier programs would go on with maps that nobody keeps
        Ok(None)
    }

    fn load(
        settings: &Settings,
        device: &Device,
        own: ProgramSettings,
        fleet: &Fleet,
        folder: &FilePath,
    ) -> anyhow::Result<Self> {
        if !device.is_ethernet {
            bail!("{} is no Ethernet device", device.name);
        }
        if device.is_veth && settings.path.is_none() {
            bail!(
                "{} is a veth device, where XDP loses packets unless the other end is prepared. Then say --path",
                device.name
            );
        }
        // Flows of another role, another table size or another device mean something else.
        let (roles, flows_max) =
            (settings.roles.0 & (Roles::INGRESS.0 | Roles::HOST_AGENT.0), settings.options.flows_max);
        let pins = pins_in(folder, &format!("v{}-{roles}-{flows_max}-{}", layout::VERSION, device.index))?;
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
        maps.set_fleet(fleet)?;
        let path = attach_xdp(&mut object, device, settings.path, pins.as_deref())?;
        if settings.roles.has(Roles::HOST_AGENT) {
            device.loosen_path_filter()?;
            if let Err(error) = attach_tc(&mut object, pins.as_deref()) {
                tracing::warn!("replies take the user-space path, since the fast one needs Linux 6.6: {error:#}");
            }
        }
        if pins.is_none() {
            let pins = settings.pins.display();
            tracing::warn!("{pins} is on no BPF file system, so packets stop while this process restarts. See --pins");
        }
        Ok(Self { path, maps, _object: object })
    }
}

/// Where the machine with this address pins its programs. The file system allows no dot in a name.
pub(crate) fn folder(pins: &FilePath, address: Ipv4Addr) -> PathBuf {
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

fn attach_xdp(
    object: &mut Ebpf,
    device: &Device,
    wanted: Option<Path>,
    pins: Option<&FilePath>,
) -> anyhow::Result<Path> {
    let program: &mut Xdp = object.program_mut("jlb_receive").context("the object lacks a program")?.try_into()?;
    program.load()?;
    let modes = [(Path::NativeXdp, XdpMode::Driver), (Path::GenericXdp, XdpMode::Skb)];
    let is_wanted = |path| wanted.is_none_or(|wanted| wanted == path);
    for (path, pin) in pins.iter().flat_map(|pins| modes.map(|(path, _)| (path, pins.join(path.name())))) {
        let Ok(link) = PinnedLink::from_pin(&pin) else { continue };
        if is_wanted(path) && program.attach_to_link(FdLink::from(link).try_into()?).is_ok() {
            return Ok(path);
        }
        std::fs::remove_file(pin)?;
    }
    let mut failure = None;
    for (path, mode) in modes.into_iter().filter(|(path, _)| is_wanted(*path)) {
        match (program.attach_to_if_index(device.index, mode), pins) {
            (Err(error), _) => failure = Some(error),
            (Ok(_), None) => return Ok(path),
            (Ok(link), Some(pins)) => {
                FdLink::try_from(program.take_link(link)?)?.pin(pins.join(path.name()))?;
                return Ok(path);
            }
        }
    }
    Err(failure.context("no mode was tried")?).with_context(|| format!("{} takes no program", device.name))
}

fn attach_tc(object: &mut Ebpf, pins: Option<&FilePath>) -> anyhow::Result<()> {
    let program: &mut SchedClassifier =
        object.program_mut("jlb_reply").context("the object lacks a program")?.try_into()?;
    program.load()?;
    let pin = pins.map(|pins| pins.join("reply"));
    if let Some((pin, link)) = pin.as_ref().and_then(|pin| Some((pin, PinnedLink::from_pin(pin).ok()?))) {
        if program.attach_to_link(FdLink::from(link).try_into()?).is_ok() {
            return Ok(());
        }
        std::fs::remove_file(pin)?; // its device is gone
    }
    let link =
        program.attach_with_options(TUN, TcAttachType::Egress, TcAttachOptions::TcxOrder(LinkOrder::default()))?;
    if let Some(pin) = pin {
        FdLink::try_from(program.take_link(link)?)?.pin(pin)?;
    }
    Ok(())
}
