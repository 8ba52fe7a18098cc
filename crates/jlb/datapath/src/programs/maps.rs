//! The maps: what the processes tell the programs, and what the programs count.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use anyhow::Context;
use aya::maps::{Array, HashMap, MapData, MapError, PerCpuArray};
use aya::{Ebpf, Pod};
use quorate_fleet_catalog::address::{ipv4_of, node_of};
use quorate_fleet_catalog::report::{Report, Traffic};
use quorate_protocols::jlb::{Fleet, Flow, Reason, ServiceAddress};

use super::layout::{self, Key, REFUSALS, REJECTED, REPLIES, SLOTS, SPREAD, Settings};
use crate::Path;
use crate::gue::service_number;

/// The maps that outlive the process.
pub(super) const NAMES: [&str; 9] =
    ["settings", "flows4", "flows6", "buckets", "hosts", "egresses", "machines", "addresses", "counters"];

/// The maps of one machine.
pub(crate) struct Maps {
    /// Written by [`Self::publish`].
    pub settings: Settings,
    /// Whether the process before has left them.
    pub is_inherited: bool,
    published: Option<Settings>,
    settings_map: Array<MapData, [u8; 64]>,
    flows4: HashMap<MapData, [u8; 16], [u16; 2]>,
    flows6: HashMap<MapData, [u8; 40], [u16; 2]>,
    buckets: Array<MapData, [[u32; 4]; 4]>,
    hosts: Array<MapData, [u8; 20]>,
    egresses: Array<MapData, [u8; 4]>,
    machines: HashMap<MapData, [u8; 4], u32>,
    addresses: HashMap<MapData, [u8; 16], u32>,
    counters: PerCpuArray<MapData, [u64; 2]>,
    other_tokens: Array<MapData, [[u8; 8]; 3]>,
    cards: HashMap<MapData, u32, u32>,
    detours: HashMap<MapData, [u8; 4], u32>,
    verdicts: HashMap<MapData, u32, u32>,
    rejections: PerCpuArray<MapData, u64>,
    spreads: HashMap<MapData, [u8; 20], [u16; SPREAD + 1]>,
    doors: HashMap<MapData, [u8; 16], [u32; 2]>,
    /// What the maps have, so that only changes are written.
    written_egresses: Option<Vec<Ipv4Addr>>,
    written_detours: BTreeSet<Ipv4Addr>,
    written_spreads: BTreeMap<ServiceAddress, Vec<(Ipv4Addr, u64)>>,
    host_slots: BTreeMap<Ipv4Addr, u32>,
    service_slots: BTreeMap<ServiceAddress, u32>,
}

impl Maps {
    pub(super) fn take(object: &mut Ebpf, settings: Settings) -> anyhow::Result<Self> {
        let mut take = |name| object.take_map(name).context("the object lacks a map");
        Ok(Self {
            settings,
            is_inherited: false,
            published: None,
            settings_map: take("settings")?.try_into()?,
            flows4: take("flows4")?.try_into()?,
            flows6: take("flows6")?.try_into()?,
            buckets: take("buckets")?.try_into()?,
            hosts: take("hosts")?.try_into()?,
            egresses: take("egresses")?.try_into()?,
            machines: take("machines")?.try_into()?,
            addresses: take("addresses")?.try_into()?,
            counters: take("counters")?.try_into()?,
            other_tokens: take("other_tokens")?.try_into()?,
            cards: take("cards")?.try_into()?,
            detours: take("detours")?.try_into()?,
            verdicts: take("verdicts")?.try_into()?,
            rejections: take("rejections")?.try_into()?,
            spreads: take("spreads")?.try_into()?,
            doors: take("doors")?.try_into()?,
            written_egresses: None,
            written_detours: BTreeSet::new(),
            written_spreads: BTreeMap::new(),
            host_slots: BTreeMap::new(),
            service_slots: BTreeMap::new(),
        })
    }

    /// The flows that the process before has left, with their hosts.
    pub fn adopt(&mut self) -> Result<Vec<(Flow, Ipv4Addr)>, MapError> {
        let hosts = self.hosts.iter().map(|host| Ok(Ipv4Addr::from(layout::part(&host?, 0))));
        let hosts: Vec<_> = hosts.collect::<Result<_, MapError>>()?;
        // Another release may have noted the next hops in another form.
        (0..).zip(&hosts).try_for_each(|(slot, host)| self.hosts.set(slot, &layout::host(*host), 0))?;
        let four = self.flows4.iter().map(|entry| entry.map(|(key, slots)| (Key::V4(key), slots)));
        let six = self.flows6.iter().map(|entry| entry.map(|(key, slots)| (Key::V6(key), slots)));
        let mut flows = Vec::new();
        for entry in four.chain(six) {
            let (key, [host_slot, service_slot]) = entry?;
            let (flow, host) = (key.flow(), hosts.get(host_slot as usize).copied().unwrap_or(Ipv4Addr::UNSPECIFIED));
            self.host_slots.insert(host, host_slot.into());
            self.service_slots.insert(flow.service, service_slot.into());
            flows.push((flow, host));
        }
        Ok(flows)
    }

    /// Writes the settings, if they have changed.
    pub fn publish(&mut self) -> Result<(), MapError> {
        if self.published.replace(self.settings) == Some(self.settings) {
            return Ok(());
        }
        self.settings_map.set(0, &self.settings.bytes(), 0)
    }

    /// Call this after the flows of hosts that have left are removed, since their slots become free.
    pub fn set_fleet(&mut self, fleet: &Fleet) -> Result<(), MapError> {
        replace_keys(&mut self.machines, fleet.machines().keys().map(|node| ipv4_of(*node).octets()).collect())?;
        replace_keys(
            &mut self.addresses,
            fleet.services().keys().map(|service| layout::address(service.ip)).collect(),
        )?;
        self.host_slots
            .retain(|host, _| fleet.is_host(node_of((*host).into())) || host.octets() == self.settings.address);
        self.service_slots.retain(|service, _| fleet.services().contains_key(service));
        self.publish()
    }

    /// Both sets of tokens are accepted, and the first is sent.
    pub fn set_tokens(&mut self, [own, other]: [[[u8; 8]; 3]; 2]) -> Result<(), MapError> {
        // When the two change places, the new one is sent first. So only the old one is refused for a moment, which fewer machines send.
        self.settings.tokens = own;
        self.publish()?;
        self.other_tokens.set(0, &other, 0)
    }

    pub(super) fn set_cards(&mut self, cards: impl Iterator<Item = (u32, Path)>) -> Result<(), MapError> {
        replace(
            &mut self.cards,
            cards.map(|(index, path)| (index, if path == Path::NativeXdp { 2 } else { 1 })).collect(),
        )
    }

    /// Without any, a host sends its replies itself. The unspecified address stands for an egress that only user space reaches.
    pub fn set_egresses(&mut self, egresses: Vec<Ipv4Addr>) -> Result<(), MapError> {
        if self.written_egresses.as_ref() != Some(&egresses) {
            (0..).zip(&egresses).try_for_each(|(at, egress)| self.egresses.set(at, &egress.octets(), 0))?;
            self.settings.egress_count = egresses.len() as u32;
            self.written_egresses = Some(egresses);
        }
        self.publish()
    }

    pub fn set_detours(&mut self, hosts: BTreeSet<Ipv4Addr>) -> Result<(), MapError> {
        if hosts != self.written_detours {
            replace_keys(&mut self.detours, hosts.iter().map(Ipv4Addr::octets).collect())?;
            self.written_detours = hosts;
            self.forget_next_hops();
        }
        Ok(())
    }

    /// TC moves the packets for `services` to the device `tun`, and the probes for the machine's `own` addresses.
    pub fn set_doors(&mut self, tun: u32, services: &BTreeSet<IpAddr>, own: &[IpAddr]) -> Result<(), MapError> {
        let services = services.iter().map(|ip| (layout::address(*ip), [tun, 0]));
        replace(&mut self.doors, services.chain(own.iter().map(|ip| (layout::address(*ip), [tun, 1]))).collect())
    }

    pub fn forget_next_hops(&mut self) {
        self.settings.generation = self.settings.generation % u32::from(u16::MAX) + 1;
    }

    pub fn set_verdicts(&mut self, unfit: &BTreeMap<ServiceAddress, Reason>) -> Result<(), MapError> {
        replace(&mut self.verdicts, unfit.iter().map(|(service, why)| (service_number(service), *why as u32)).collect())
    }

    /// The services without flows, each with its hosts and their shares.
    pub fn set_spreads(&mut self, spreads: BTreeMap<ServiceAddress, Vec<(Ipv4Addr, u64)>>) -> Result<(), MapError> {
        let before = std::mem::take(&mut self.written_spreads);
        for gone in before.keys().filter(|service| !spreads.contains_key(service)) {
            self.spreads.remove(&layout::service(gone))?;
        }
        for (service, shares) in spreads.iter().filter(|(service, shares)| before.get(service) != Some(shares)) {
            let (total, mut sum) = (shares.iter().map(|(_, share)| share).sum::<u64>().max(1), 0);
            let mut table = [self.service_slot(*service)?; SPREAD + 1];
            let place = |sum: u64| 1 + (sum * SPREAD as u64 / total) as usize;
            for (host, share) in shares {
                table[place(sum)..place(sum + share)].fill(self.host_slot(*host)?);
                sum += share;
            }
            self.spreads.insert(&layout::service(service), &table, 0)?;
        }
        self.written_spreads = spreads;
        Ok(())
    }

    pub fn add(&mut self, flow: &Flow, host: Ipv4Addr) -> Result<(), MapError> {
        let slots = [self.host_slot(host)?, self.service_slot(flow.service)?];
        self.insert(Key::of(flow), slots)
    }

    fn host_slot(&mut self, host: Ipv4Addr) -> Result<u16, MapError> {
        let (slot, is_new) = slot(&mut self.host_slots, host);
        if is_new {
            self.hosts.set(slot, &layout::host(host), 0)?;
            self.reset(slot)?;
        }
        Ok(slot as u16)
    }

    fn service_slot(&mut self, service: ServiceAddress) -> Result<u16, MapError> {
        let (slot, is_new) = slot(&mut self.service_slots, service);
        if is_new {
            self.reset(SLOTS + slot)?;
        }
        Ok(slot as u16)
    }

    /// Hides a host's flow from XDP, but not from the next process.
    pub fn park(&mut self, flow: &Flow) {
        if let Some(slots) = self.take_out(Key::of(flow)) {
            let _ = self.insert(Key::of(flow).parked(), slots); // its own place has just become free
        }
    }

    /// Call this before a parked flow is added again.
    pub fn unpark(&mut self, flow: &Flow) {
        self.take_out(Key::of(flow).parked());
    }

    pub fn remove(&mut self, flow: &Flow) {
        self.take_out(Key::of(flow)).or_else(|| self.take_out(Key::of(flow).parked()));
    }

    fn insert(&mut self, key: Key, slots: [u16; 2]) -> Result<(), MapError> {
        match key {
            Key::V4(key) => {
                self.clear_entry(&key)?;
                self.flows4.insert(&key, &slots, 0)?;
                let (entry, hash) = layout::entry(&key, slots);
                let mut bucket = self.buckets.get(&(hash & self.settings.bucket_mask), 0)?;
                let Some(free) = bucket.iter_mut().find(|own| own[3] == 0).filter(|_| !Key::V4(key).is_parked()) else {
                    return Ok(());
                };
                *free = entry;
                self.buckets.set(hash & self.settings.bucket_mask, &bucket, 0)
            }
            Key::V6(key) => self.flows6.insert(&key, &slots, 0),
        }
    }

    fn clear_entry(&mut self, key: &[u8; 16]) -> Result<(), MapError> {
        let (entry, hash) = layout::entry(key, [0; 2]);
        let mut bucket = self.buckets.get(&(hash & self.settings.bucket_mask), 0)?;
        let Some(own) = bucket.iter_mut().find(|own| own[..3] == entry[..3] && own[3] >> 24 == entry[3] >> 24) else {
            return Ok(());
        };
        *own = [0; 4];
        self.buckets.set(hash & self.settings.bucket_mask, &bucket, 0)
    }

    fn take_out(&mut self, key: Key) -> Option<[u16; 2]> {
        match key {
            Key::V4(key) => {
                self.flows4.get(&key, 0).ok().filter(|_| self.clear_entry(&key).and(self.flows4.remove(&key)).is_ok())
            }
            Key::V6(key) => self.flows6.get(&key, 0).ok().filter(|_| self.flows6.remove(&key).is_ok()),
        }
    }

    /// Adds what the programs have counted.
    pub fn count_into(&self, report: &mut Report) {
        for (host, slot) in self.host_slots.iter().filter(|(host, _)| host.octets() != self.settings.address) {
            let Traffic { packets, bytes } = self.counter(*slot);
            report.hosts.entry((*host).into()).or_default().add(packets, bytes);
        }
        for (service, slot) in &self.service_slots {
            let Traffic { packets, bytes } = self.counter(SLOTS + slot);
            report.services.entry(service.to_string()).or_default().add(packets, bytes);
            report.xdp_packets += packets;
        }
        for (at, refusal) in (2 * SLOTS..).zip(REFUSALS) {
            *report.dropped.entry(refusal.name().to_owned()).or_default() += self.counter(at).packets;
        }
        report.rejected += self.counter(REJECTED).packets;
        for reason in Reason::ALL {
            let count: u64 = self.rejections.get(&(reason as u32), 0).map_or(0, |cores| cores.iter().sum());
            *report.rejections.entry(reason.name().to_owned()).or_default() += count;
        }
        report.xdp_packets += self.counter(REPLIES).packets;
    }

    fn counter(&self, at: u32) -> Traffic {
        let mut sum = Traffic::default();
        if let Ok(cores) = self.counters.get(&at, 0) {
            cores.iter().for_each(|[packets, bytes]| sum.add(*packets, *bytes));
        }
        sum
    }

    fn reset(&mut self, at: u32) -> Result<(), MapError> {
        let zeros = vec![[0; 2]; self.counters.get(&at, 0)?.len()];
        self.counters.set(at, zeros.try_into()?, 0)
    }
}

/// The slot of `key`, and whether it is new. A fleet has fewer hosts and services than there are slots.
fn slot<K: Ord>(slots: &mut BTreeMap<K, u32>, key: K) -> (u32, bool) {
    if let Some(slot) = slots.get(&key) {
        return (*slot, false);
    }
    let taken: BTreeSet<_> = slots.values().copied().collect();
    let free = (0..SLOTS).find(|slot| !taken.contains(slot)).unwrap_or(SLOTS);
    slots.insert(key, free);
    (free, true)
}

fn replace_keys<K: Pod + Ord>(map: &mut HashMap<MapData, K, u32>, wanted: BTreeSet<K>) -> Result<(), MapError> {
    let present = map.keys().collect::<Result<BTreeSet<_>, _>>()?;
    present.difference(&wanted).try_for_each(|key| map.remove(key))?;
    wanted.difference(&present).try_for_each(|key| map.insert(key, &1, 0))
}

fn replace<K: Pod + Ord, V: Pod>(map: &mut HashMap<MapData, K, V>, wanted: BTreeMap<K, V>) -> Result<(), MapError> {
    let present = map.keys().collect::<Result<Vec<_>, _>>()?;
    present.iter().filter(|key| !wanted.contains_key(key)).try_for_each(|key| map.remove(key))?;
    wanted.iter().try_for_each(|(key, value)| map.insert(key, value, 0))
}
