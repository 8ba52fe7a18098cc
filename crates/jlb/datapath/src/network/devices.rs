//! The network cards of a machine. Clients may come on one, the fleet may be on another, and the machine's address on none.

use std::collections::BTreeSet;
use std::net::IpAddr;

use anyhow::{Context, ensure};
use ipnet::IpNet;
use serde_json::Value;

use super::neighbours::Mac;
use super::{TUN, query};
use crate::programs::CARDS_MAX;

/// A network device.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Device {
    pub name: String,
    pub index: u32,
    pub mtu: u32,
    pub is_ethernet: bool,
    pub is_veth: bool,
    pub mac: Mac,
    pub has_carrier: bool,
    /// Its addresses that may be the source of a connection.
    pub networks: Vec<IpNet>,
}

/// The devices that matter to a machine.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Devices {
    /// The one that has the machine's address.
    pub home: Device,
    /// Those that carry packets.
    pub cards: Vec<Device>,
    /// The index of the one with the default route for IPv6.
    pub default_ipv6: Option<u32>,
    pub tun: Option<Device>,
    /// The names of all devices on which the kernel answers ARP, also those without an address.
    pub answering: Vec<String>,
    /// The addresses that other programs have put on cards, which no service can have.
    pub occupied: BTreeSet<IpAddr>,
}

impl Devices {
    /// The cards are those that are `named`. Without names, they are the home device and each other one with an address, except for the
    /// bridges and cables of containers.
    pub fn of(address: IpAddr, named: &[String]) -> anyhow::Result<Self> {
        let listed = query("-details address show")?;
        let has = |link: &Value, key: &str, value: &str| {
            link["addr_info"].as_array().is_some_and(|all| all.iter().any(|address| address[key] == value))
        };
        let home = listed.iter().find(|link| has(link, "local", &address.to_string()));
        let home = device(home.with_context(|| format!("no device has the address {address}"))?)?;
        let defaults = ["-4", "-6"].map(|family| query(&format!("{family} route show default")).unwrap_or_default());
        let is_default =
            |link: &Value| defaults.iter().flatten().any(|route| devices_of(route).any(|it| *it == link["ifname"]));
        let is_card = |link: &&Value| {
            let (name, kind) = (link["ifname"].as_str().unwrap_or_default(), &link["linkinfo"]["info_kind"]);
            if !named.is_empty() {
                return named.iter().any(|own| own == name);
            }
            let is_inner = *kind == "bridge" || *kind == "dummy" || link["link_type"] != "ether";
            let is_wanted = name == home.name || is_default(link) || (has(link, "scope", "global") && !is_inner);
            is_wanted && link["link_type"] != "loopback" && *kind != "dummy"
        };
        let mut cards = listed.iter().filter(is_card).map(device).collect::<anyhow::Result<Vec<_>>>()?;
        cards.sort_by_key(|card| (card.index != home.index, card.index));
        cards.truncate(CARDS_MAX);
        let default_name = defaults[1].first().and_then(|route| devices_of(route).next());
        let default_ipv6 = listed.iter().find(|link| Some(&link["ifname"]) == default_name).map(device).transpose()?;
        let tun = listed.iter().find(|link| link["ifname"] == TUN).map(device).transpose()?;
        let answering = listed.iter().filter(|link| link["link_type"] == "ether" && link["master"].is_null());
        let answering = answering.filter_map(|link| link["ifname"].as_str().map(str::to_owned)).collect();
        let occupied = cards.iter().flat_map(|card| &card.networks).map(IpNet::addr).collect();
        Ok(Self { home, cards, default_ipv6: default_ipv6.map(|device| device.index), tun, answering, occupied })
    }

    /// The address from which the machine `me` talks to addresses of the same family as `other`.
    pub fn source(&self, me: IpAddr, other: IpAddr) -> Option<IpAddr> {
        let own = [&self.home].into_iter().chain(&self.cards).flat_map(|card| &card.networks).map(IpNet::addr);
        [me].into_iter().chain(own).find(|own| own.is_ipv4() == other.is_ipv4())
    }

    /// The address of the machine `me` on the card by which packets for `other` come: that of its network, or else the fleet's.
    pub fn entry_for(&self, me: IpAddr, other: IpAddr) -> Option<IpAddr> {
        let networks = self.card_of(other).into_iter().flat_map(|card| &card.networks);
        let near = Vec::from_iter(networks.filter(|network| network.contains(&other)).map(IpNet::addr));
        near.first().copied().filter(|_| !near.contains(&me)).or_else(|| self.source(me, other))
    }

    /// The card in whose network `service` is, if that card has a carrier.
    pub fn card_of(&self, service: IpAddr) -> Option<&Device> {
        let is_near = |card: &&Device| card.networks.iter().any(|network| network.contains(&service));
        self.cards.iter().filter(|card| card.is_ethernet && card.has_carrier).find(is_near)
    }

    /// Fails unless each of these is a card.
    pub fn check(&self, named: &[String]) -> anyhow::Result<()> {
        for name in named {
            ensure!(self.cards.iter().any(|card| card.name == *name), "--devices: this machine has no device {name}");
        }
        Ok(())
    }

    /// That of the card with the machine's address, or else the smallest of all cards.
    pub fn mtu(&self) -> u32 {
        let of_all = self.cards.iter().map(|card| card.mtu).min().filter(|_| !self.cards.contains(&self.home));
        of_all.unwrap_or(self.home.mtu).min(u16::MAX.into())
    }
}

fn devices_of(route: &Value) -> impl Iterator<Item = &Value> {
    let hops = route["nexthops"].as_array().into_iter().flatten();
    [route].into_iter().chain(hops).map(|hop| &hop["dev"]).filter(|name| name.is_string())
}

fn device(link: &Value) -> anyhow::Result<Device> {
    let number = |key| link[key].as_u64().and_then(|it| it.try_into().ok()).context("`ip` is too old");
    let parts = link["address"].as_str().unwrap_or_default().split(':');
    let mac = Vec::from_iter(parts.flat_map(|part| u8::from_str_radix(part, 16)));
    Ok(Device {
        name: link["ifname"].as_str().context("`ip` is too old")?.to_owned(),
        index: number("ifindex")?,
        mtu: number("mtu")?,
        is_ethernet: link["link_type"] == "ether",
        is_veth: link["linkinfo"]["info_kind"] == "veth",
        mac: mac.try_into().unwrap_or_default(),
        has_carrier: link["flags"].as_array().is_some_and(|flags| flags.iter().any(|flag| flag == "LOWER_UP")),
        networks: networks(link).collect(),
    })
}

pub(super) fn networks(link: &Value) -> impl Iterator<Item = IpNet> {
    let is_passing =
        |address: &Value| ["tentative", "deprecated", "temporary"].iter().any(|flag| address[flag] == true);
    let addresses = link["addr_info"].as_array().into_iter().flatten();
    addresses.filter(move |address| address["scope"] == "global" && !is_passing(address)).filter_map(|address| {
        IpNet::new(address["local"].as_str()?.parse().ok()?, address["prefixlen"].as_u64()?.try_into().ok()?).ok()
    })
}
