//! Sets up the kernel's network with `ip`: the TUN device, and the routes that lead packets into it. All of it outlives the process.
//!
//! | role    | setting | why |
//! |---------|---------|-----|
//! | ingress | forwarding, and a route for each service to the TUN device | the kernel hands over clients' packets, and answers those that are too big |
//! | host    | the services' addresses on the TUN device, and a rule for packets from them | replies pass the agent, and TCP's segments fit |
//! | egress  | forwarding | XDP may look up routes |

use std::net::{IpAddr, Ipv4Addr};
use std::process::Command;

use anyhow::{Context, bail, ensure};
use serde_json::Value;
use tappers::{Interface, Tun};

/// The name of the TUN device.
pub(crate) const TUN: &str = "quorate0";
/// The table with the route of replies, the preference of its rules, and the mark of replies that have passed the TUN device.
const NUMBER: u32 = 6080;

/// The network device that has the machine's address.
pub(crate) struct Device {
    pub name: String,
    pub index: u32,
    pub mtu: u32,
    pub is_ethernet: bool,
    pub is_veth: bool,
}

impl Device {
    pub fn with(address: Ipv4Addr) -> anyhow::Result<Self> {
        let found = query(&format!("-4 address show to {address}/32"))?;
        let name = found["ifname"].as_str().with_context(|| format!("no device has the address {address}"))?;
        let link = query(&format!("-details link show dev {name}"))?;
        let number = |key| link[key].as_u64().and_then(|it| it.try_into().ok()).context("`ip` is too old");
        Ok(Self {
            name: name.to_owned(),
            index: number("ifindex")?,
            mtu: number("mtu")?,
            is_ethernet: link["link_type"] == "ether",
            is_veth: link["linkinfo"]["info_kind"] == "veth",
        })
    }

    /// Lets the kernel route packets to `ip` that arrive here.
    pub fn forward(&self, ip: IpAddr) -> anyhow::Result<()> {
        if ip.is_ipv4() {
            return set(&format!("ipv4/conf/{}/forwarding", self.name), "1");
        }
        // A machine that forwards ignores the advertisements of its router, unless this is 2.
        let advertisements = format!("ipv6/conf/{}/accept_ra", self.name);
        if is_set(&advertisements, "1") && is_set("ipv6/conf/all/forwarding", "0") {
            set(&advertisements, "2")?;
        }
        set("ipv6/conf/all/forwarding", "1")
    }

    /// XDP delivers a client's packets on this device, although the replies leave on another.
    pub fn loosen_path_filter(&self) -> anyhow::Result<()> {
        set(&format!("ipv4/conf/{}/rp_filter", self.name), "2")
    }
}

/// The address from which this machine reaches others.
///
/// # Errors
/// When it has no default route.
pub fn default_address() -> anyhow::Result<Ipv4Addr> {
    let route = query("-4 route get 192.0.2.1").ok(); // asks the routing table, and sends nothing
    let address = route.and_then(|route| route["prefsrc"].as_str()?.parse().ok());
    address.context("cannot tell at which address other machines reach this one: say --address")
}

/// Opens the TUN device, which takes packets of up to `mtu` bytes.
pub(crate) fn open_tun(mtu: u32) -> anyhow::Result<Tun> {
    if query(&format!("link show dev {TUN}")).is_err() {
        ip(&format!("tuntap add dev {TUN} mode tun"))?;
        let _ = ip(&format!("link set dev {TUN} addrgenmode none")); // fails where the kernel has no IPv6
    }
    let mut tun = Tun::new_named(Interface::new(TUN)?).with_context(|| {
        format!("cannot open {TUN}. Does another role run here? One process can have several: see --also")
    })?;
    tun.set_nonblocking(true)?;
    ip(&format!("link set dev {TUN} mtu {mtu} txqueuelen 4096 multicast off up"))?;
    Ok(tun)
}

/// At an ingress: leads the packets for `service` into the TUN device.
pub(crate) fn attract(service: IpAddr) -> anyhow::Result<()> {
    let routers = query(&format!("{} route show via {service}", family(service)))?;
    ensure!(routers.is_null(), "it is the address of a router. Correct --serve at the hosts");
    ip(&format!("{} route replace {service} dev {TUN}", family(service))).map(drop)
}

/// At a host: lets sockets have the address `service`, and leads their packets into the TUN device.
pub(crate) fn serve(service: IpAddr) -> anyhow::Result<()> {
    let family = family(service);
    // A deprecated address is never chosen as the source of the host's own connections.
    let flags = if service.is_ipv6() { "nodad preferred_lft 0" } else { "" };
    ip(&format!("{family} address replace {service} dev {TUN} {flags}"))?;
    ip(&format!("{family} route replace default dev {TUN} table {NUMBER}"))?;
    for (preference, rule, table) in [
        (NUMBER - 1, format!("fwmark {NUMBER}"), "main".to_owned()),
        (NUMBER, format!("from {service}"), NUMBER.to_string()),
    ] {
        if ip(&format!("{family} rule list preference {preference} {rule}"))?.trim().is_empty() {
            ip(&format!("{family} rule add preference {preference} {rule} lookup {table}"))?;
        }
    }
    Ok(())
}

/// Removes the TUN device with its addresses and routes, and the rules.
pub(crate) fn remove() -> anyhow::Result<()> {
    for family in ["-4", "-6"] {
        for rule in
            [format!("preference {} fwmark {NUMBER}", NUMBER - 1), format!("preference {NUMBER} lookup {NUMBER}")]
        {
            while ip(&format!("{family} rule delete {rule}")).is_ok() {}
        }
    }
    if query(&format!("link show dev {TUN}")).is_ok() {
        ip(&format!("link delete dev {TUN}"))?;
    }
    Ok(())
}

fn family(ip: IpAddr) -> &'static str {
    if ip.is_ipv4() { "-4" } else { "-6" }
}

fn is_set(setting: &str, value: &str) -> bool {
    std::fs::read_to_string(format!("/proc/sys/net/{setting}")).is_ok_and(|now| now.trim() == value)
}

fn set(setting: &str, value: &str) -> anyhow::Result<()> {
    if is_set(setting, value) {
        return Ok(());
    }
    let path = format!("/proc/sys/net/{setting}");
    tracing::info!("setting {path} to {value}");
    std::fs::write(&path, value)
        .with_context(|| format!("cannot write {value} to {path}: run as root, or set it before"))
}

/// The first thing that `ip` lists.
fn query(words: &str) -> anyhow::Result<Value> {
    let listed: Vec<Value> = serde_json::from_str(&ip(&format!("-json {words}"))?).context("`ip` is too old")?;
    Ok(listed.into_iter().find(|item| item.as_object().is_some_and(|it| it.len() > 1)).unwrap_or_default())
}

fn ip(words: &str) -> anyhow::Result<String> {
    let output = Command::new("ip").args(words.split_whitespace()).output();
    let output = output.context("cannot run `ip`: install the package iproute2")?;
    if !output.status.success() {
        let said = String::from_utf8_lossy(&output.stderr);
        let is_forbidden = !rustix::process::geteuid().is_root();
        bail!("`ip {words}` failed: {}{}", said.trim(), if is_forbidden { ". This role needs root" } else { "" });
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
