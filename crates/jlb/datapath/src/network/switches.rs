//! The kernel's settings below `/proc/sys/net` that each role needs. The table in `setup` says why.

use std::net::IpAddr;

use anyhow::Context;
use quorate_protocols::gossip::Roles;

use super::{Device, Devices, Setup, TUN};

impl Setup {
    pub(super) fn set_switches(&self, devices: &Devices) -> anyhow::Result<()> {
        let (is_ingress, is_host) = (self.roles.has(Roles::INGRESS), self.roles.has(Roles::HOST_AGENT));
        let names = || devices.cards.iter().map(|card| card.name.as_str());
        if self.has_programs {
            set("ipv4/conf/lo/forwarding", "1")?;
        }
        if is_ingress && self.addresses().iter().any(IpAddr::is_ipv4) {
            names().try_for_each(|name| set(&format!("ipv4/conf/{name}/forwarding"), "1"))?;
        }
        let forwards = is_ingress || (self.roles.has(Roles::EGRESS) && self.has_programs);
        if forwards && self.addresses().iter().any(IpAddr::is_ipv6) && !is_set("ipv6/conf/all/forwarding", "1") {
            // A machine that forwards ignores the advertisements of its router, unless this is 2.
            let advertisements = names().map(|name| format!("ipv6/conf/{name}/accept_ra"));
            advertisements.filter(|setting| is_set(setting, "1")).try_for_each(|setting| set(&setting, "2"))?;
            set("ipv6/conf/all/forwarding", "1")?;
        }
        let has_detours =
            (is_host && self.has_programs) || (is_ingress && (is_host || self.probes || devices.cards.len() > 1));
        for name in names().filter(|_| has_detours).chain(is_host.then_some(TUN)) {
            if effective(name, "rp_filter") == 1 {
                let loosened = set(&format!("ipv4/conf/{name}/rp_filter"), "2");
                if is_host && self.has_programs {
                    loosened?; // otherwise most packets pass without it
                }
            }
        }
        if is_ingress && is_host {
            set("ipv4/ip_early_demux", "0")?;
        }
        // IPv6 would take the service's address for the source of a connection to it. An ingress names the source in its routes.
        let has_ipv6 = |card: &&Device| card.networks.iter().any(|network| network.addr().is_ipv6());
        let needs_source = !is_ingress && self.served.iter().any(IpAddr::is_ipv6);
        for card in devices.cards.iter().filter(|_| needs_source).filter(has_ipv6) {
            let _ = set(&format!("ipv6/conf/{}/use_oif_addrs_only", card.name), "1"); // as below
        }
        // XDP unwraps the packets of the host's own connections on the card.
        for name in names().filter(|_| is_host && !is_ingress && self.has_programs).chain(is_host.then_some(TUN)) {
            let _ = set(&format!("ipv4/conf/{name}/accept_local"), "1"); // a container may not, and other clients do not need it
        }
        for name in devices.answering.iter().filter(|_| is_host) {
            // With 3, the kernel answers for all its addresses but those of the scope `host`.
            for (setting, value) in [("arp_ignore", "3"), ("arp_announce", "2")] {
                if effective(name, setting) == 0 {
                    let _ = set(&format!("ipv4/conf/{name}/{setting}"), value); // a container may not
                }
            }
        }
        Ok(())
    }
}

fn get(setting: &str) -> String {
    std::fs::read_to_string(format!("/proc/sys/net/{setting}")).unwrap_or_default().trim().to_owned()
}

pub(super) fn is_set(setting: &str, value: &str) -> bool {
    get(setting) == value
}

/// The kernel takes the greater of a device's own value and that of all.
fn effective(device: &str, setting: &str) -> u32 {
    let of = |name| get(&format!("ipv4/conf/{name}/{setting}")).parse().unwrap_or(0);
    of(device).max(of("all"))
}

pub(super) fn set(setting: &str, value: &str) -> anyhow::Result<()> {
    if is_set(setting, value) {
        return Ok(());
    }
    let path = format!("/proc/sys/net/{setting}");
    let advice = || format!("cannot write {value} to {path}: run as root, or set it before");
    std::fs::write(&path, value).with_context(advice)?;
    tracing::info!("has set {path} to {value}");
    Ok(())
}
