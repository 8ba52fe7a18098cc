//! Attaches the XDP program to each network card, in the fastest way that its driver takes, and says why a faster one was not taken.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::Context;
use aya::Ebpf;
use aya::programs::links::{FdLink, PinnedLink};
use aya::programs::{Xdp, XdpMode};

use crate::Path;
use crate::network::{Device, Devices};

/// The ways, the fastest first. Reading a frame in pieces costs a call, so that program is only for cards that need it.
const WAYS: [(Path, XdpMode, &str); 3] = [
    (Path::NativeXdp, XdpMode::Driver, "jlb_receive"),
    (Path::NativeXdp, XdpMode::Driver, "jlb_receive_pieces"),
    (Path::GenericXdp, XdpMode::Skb, "jlb_receive"),
];

/// The cards that have been tried, by their index.
pub(crate) struct Cards {
    wanted: Option<Path>,
    pins: Option<PathBuf>,
    tried: BTreeMap<u32, Card>,
}

struct Card {
    device: Device,
    path: Path,
    /// Why it has no faster one.
    note: Option<String>,
}

/// Why a card is not even tried.
pub(super) fn obstacle(card: &Device, wanted: Option<Path>) -> Option<String> {
    let name = &card.name;
    if !card.is_ethernet {
        return Some(format!("{name} is no Ethernet device"));
    }
    let why = "is a veth device, where XDP loses packets unless the other end is prepared. Then say --path";
    (card.is_veth && wanted.is_none()).then(|| format!("{name} {why}"))
}

impl Cards {
    pub(super) fn new(wanted: Option<Path>, pins: Option<PathBuf>) -> Self {
        Self { wanted, pins, tried: BTreeMap::new() }
    }

    /// The cards that have a program.
    pub fn paths(&self) -> impl Iterator<Item = (&Device, Path)> {
        self.tried.values().filter(|card| card.path != Path::UserSpace).map(|card| (&card.device, card.path))
    }

    pub fn notes(&self) -> Vec<String> {
        let mut notes = Vec::from_iter(self.tried.values().filter_map(|card| card.note.clone()));
        let has = |wanted| self.paths().any(|(_, path)| path == wanted);
        if has(Path::NativeXdp) && has(Path::GenericXdp) {
            let why =
                "packets from a native card to a generic one take the user-space path: --path generic-xdp avoids it";
            notes.push(why.to_owned());
        }
        notes
    }

    pub(super) fn follow(&mut self, object: &mut Ebpf, devices: &Devices) -> anyhow::Result<()> {
        self.tried.retain(|index, _| devices.cards.iter().any(|card| card.index == *index));
        // The pin of the card with the machine's address has no number.
        let pin_name = |card: &Device, path: Path| match card.index {
            index if index == devices.home.index => path.name().to_owned(),
            index => format!("{}-{index}", path.name()),
        };
        let new: Vec<_> = devices.cards.iter().filter(|card| !self.tried.contains_key(&card.index)).collect();
        for device in new {
            let pin = |path| self.pins.as_ref().map(|pins| pins.join(pin_name(device, path)));
            let (path, note) = match obstacle(device, self.wanted) {
                Some(why) => (Path::UserSpace, Some(why)),
                None => attach(object, device, self.wanted, pin),
            };
            self.tried.insert(device.index, Card { device: device.clone(), path, note });
        }
        let kept: Vec<_> = self.paths().map(|(card, path)| pin_name(card, path)).collect();
        for pin in self.pins.iter().flat_map(std::fs::read_dir).flatten().flatten() {
            let name = pin.file_name().to_string_lossy().into_owned();
            if name.contains("-xdp") && !kept.contains(&name) {
                std::fs::remove_file(pin.path())?;
            }
        }
        Ok(())
    }
}

fn attach(
    object: &mut Ebpf,
    device: &Device,
    wanted: Option<Path>,
    pin: impl Fn(Path) -> Option<PathBuf>,
) -> (Path, Option<String>) {
    let ways = || WAYS.into_iter().filter(|(path, ..)| wanted.is_none_or(|wanted| wanted == *path));
    let name = &device.name;
    for (path, _, program) in ways() {
        if pin(path).is_some_and(|pin| take_over(object, program, &pin).is_ok()) {
            let is_slower = wanted.is_none() && path != Path::NativeXdp;
            return (
                path,
                is_slower.then(|| format!("{name} keeps the path of the process before, until `jlb clean`")),
            );
        }
    }
    for pin in [Path::NativeXdp, Path::GenericXdp].into_iter().filter_map(&pin) {
        let _ = std::fs::remove_file(pin); // there may be none
    }
    let mut note = None;
    for (path, mode, program) in ways() {
        match attach_anew(object, program, device, mode, pin(path)) {
            Ok(()) => return (path, note.filter(|_| path != Path::NativeXdp)),
            Err(error) => {
                let why = format!("{error:#}").lines().next().unwrap_or_default().to_owned();
                note = Some(format!("{name}, with an MTU of {}, takes no {}: {why}", device.mtu, path.name()));
            }
        }
    }
    (Path::UserSpace, note)
}

fn loaded<'a>(object: &'a mut Ebpf, name: &str) -> anyhow::Result<&'a mut Xdp> {
    let program: &mut Xdp = object.program_mut(name).context("the object lacks a program")?.try_into()?;
    if program.fd().is_err() {
        program.load()?;
    }
    Ok(program)
}

/// Swaps the program into the link of the process before, without losing a packet.
fn take_over(object: &mut Ebpf, name: &str, pin: &std::path::Path) -> anyhow::Result<()> {
    let link = FdLink::from(PinnedLink::from_pin(pin)?).try_into()?;
    let program = loaded(object, name)?;
    let link = program.attach_to_link(link)?;
    program.take_link(link)?; // only the pin holds it, so that removing the pin detaches it
    Ok(())
}

fn attach_anew(
    object: &mut Ebpf,
    name: &str,
    device: &Device,
    mode: XdpMode,
    pin: Option<PathBuf>,
) -> anyhow::Result<()> {
    let program = loaded(object, name)?;
    let link = program.attach(device.index, mode)?;
    if let Some(pin) = pin {
        FdLink::try_from(program.take_link(link)?)?.pin(pin)?;
    }
    Ok(())
}
