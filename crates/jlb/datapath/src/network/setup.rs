//! What each role needs in the kernel. Applying it changes only what is missing, so it can be done again and again.
//!
//! | role    | setting | why |
//! |---------|---------|-----|
//! | ingress | forwarding, and a route for each service to the TUN device | the kernel hands over clients' packets, and answers those that are too big |
//! | ingress | for a further card that did not forward before: a rule that drops all else | the machine does not become a router between its networks |
//! | host    | the services' addresses on the TUN device, and a rule for packets from them | replies pass the agent, and TCP's segments fit |
//! | host    | `arp_ignore`, `arp_announce` | no neighbour takes the host for the service |
//! | host    | behind DNAT: a table of nftables that marks replies | their source is the container's when they are routed |
//! | host    | `accept_local`, `use_oif_addrs_only` | its own programs are clients too |
//! | both    | no `ip_early_demux` | the kernel forwards no packet for which it has found a socket |
//! | all     | forwarding on `lo` | the programs may look up routes |
//! | all     | `rp_filter` is not strict | a packet may come on another device than its answer takes |

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use anyhow::Context;
use quorate_fleet_catalog::address::is_routable;
use quorate_protocols::gossip::Roles;
use serde_json::Value;

use super::rules::{self, ENTRY_TABLE, EarlyRule, SERVICE_TABLE};
use super::switches::{is_set, set};
use super::{Devices, NUMBER, TUN, batch, family, ip, query, run};
use crate::answers::knocker;

/// The mark of replies from a container, and the preference of the rules that keep an ingress from routing.
const NEXT: u32 = NUMBER + 1;
const NFT_TABLE: &str = "inet quorate";

/// What a machine wants.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Setup {
    pub address: IpAddr,
    pub roles: Roles,
    /// As `--devices` has them.
    pub named: Vec<String>,
    /// The largest packet that fits into GUE.
    pub mtu: u32,
    pub has_programs: bool,
    pub probes: bool,
    /// The addresses of the cluster's nodes, which no service may take from an ingress.
    pub nodes: Vec<IpAddr>,
    /// Of an ingress or an egress: the addresses of all services. One that is gone stays, since its packets would otherwise circle
    /// between the router and this machine. One of a local network goes, since a neighbour may get it next.
    pub passed: BTreeSet<IpAddr>,
    /// Of a host: the addresses of its own services.
    pub served: BTreeSet<IpAddr>,
    /// Whether a host knows that it needs no other address.
    pub is_complete: bool,
    /// Whether the machine has heard a fleet, and so knows all addresses to pass.
    pub knows_fleet: bool,
    /// Whether the machine has been drained for good. Its programs then reach the services as those of any machine do.
    pub has_left: bool,
    /// Whether a server of this host is behind DNAT.
    pub is_translated: bool,
}

/// What came of applying it.
#[derive(Default)]
pub(crate) struct Applied {
    /// What was missing.
    pub added: Vec<String>,
    pub faults: Vec<String>,
    /// The addresses that were set up or tried.
    pub addresses: BTreeSet<IpAddr>,
    pub has_left: bool,
    /// Those that the machine does not take, each with its owner.
    pub refused: BTreeMap<IpAddr, &'static str>,
}

impl Setup {
    /// All addresses that the machine has to do with.
    pub fn addresses(&self) -> BTreeSet<IpAddr> {
        &self.passed | &self.served
    }

    /// The machine's own addresses at which the probes of its entry arrive: one for each family and each local network of services.
    pub fn entries(&self, devices: &Devices) -> Vec<IpAddr> {
        let is_probed = self.probes && self.roles.has(Roles::INGRESS);
        let sources = self.passed.iter().filter(|_| is_probed).filter_map(|ip| devices.entry_for(self.address, *ip));
        Vec::from_iter(BTreeSet::from_iter(sources))
    }

    /// A step that fails harms no other.
    pub fn apply(&self, devices: &Devices) -> Applied {
        if self.has_left {
            let left = remove_addresses(|_| true).and_then(|()| ["-4", "-6"].into_iter().try_for_each(rules::remove));
            let faults = Vec::from_iter(left.err().map(|error| format!("{error:#}")));
            return Applied { faults, has_left: true, ..Applied::default() };
        }
        let mut applied = Applied { addresses: self.addresses(), ..Applied::default() };
        let mut outcomes = Vec::new();
        if devices.tun.as_ref().is_some_and(|tun| tun.mtu != self.mtu) {
            outcomes.push(ip(&format!("link set dev {TUN} mtu {}", self.mtu)).map(drop));
        }
        for family_name in ["-4", "-6"] {
            let missing = self.missing(family_name, devices, &mut applied);
            outcomes
                .push(missing.and_then(|missing| batch(family_name, &missing).map(|()| applied.added.extend(missing))));
        }
        if self.is_complete {
            outcomes.push(remove_addresses(|ip| !self.served.contains(ip) || applied.refused.contains_key(ip)));
        }
        // Without its rule, a further card must not forward.
        if outcomes.iter().all(Result::is_ok) {
            outcomes.push(self.set_switches(devices));
        }
        if self.is_translated {
            outcomes.push(self.mark_replies().context("cannot lead the replies of containers through the agent"));
        }
        applied.faults.extend(outcomes.into_iter().filter_map(Result::err).map(|error| format!("{error:#}")));
        applied
    }

    /// A host gets an address last, since it would reset the connections of other hosts until its rules are there.
    fn missing(&self, family_name: &str, devices: &Devices, applied: &mut Applied) -> anyhow::Result<Vec<String>> {
        let (is_ingress, is_host) = (self.roles.has(Roles::INGRESS), self.roles.has(Roles::HOST_AGENT));
        let is_meant = |ip: &IpAddr| family(*ip) == family_name;
        let addresses = Vec::from_iter(applied.addresses.iter().copied().filter(is_meant));
        let mut missing = if is_ingress { self.stale_routes(family_name, devices) } else { Vec::new() };
        if addresses.is_empty() || !(is_ingress || is_host) {
            return Ok(missing);
        }
        let rules = query(&format!("{family_name} rule list"))?;
        if is_ingress {
            missing.extend(self.missing_at_ingress(&addresses, &rules, devices, applied)?);
        } else {
            let defaults = ip(&format!("{family_name} route show default"))?;
            let routers = addresses.iter().filter(|ip| routers_in(&defaults).contains(ip));
            applied.refused.extend(routers.map(|ip| (*ip, "a router")));
        }
        let served = self.served.iter().copied().filter(is_meant).filter(|ip| !applied.refused.contains_key(ip));
        let served = Vec::from_iter(served);
        let mut early = Vec::from_iter(is_host.then_some(EarlyRule::Check));
        if is_ingress {
            if is_host && family_name == "-6" {
                early.extend([EarlyRule::OwnConnections, EarlyRule::OwnQuestions]);
            }
            early.extend(is_host.then_some(EarlyRule::Services));
        } else {
            let unoccupied = served.iter().copied().filter(|ip| !devices.occupied.contains(ip));
            early.extend(unoccupied.map(EarlyRule::OwnClients));
        }
        for entry in self.entries(devices).into_iter().filter(is_meant) {
            if !routes_in(family_name, ENTRY_TABLE).contains_key(&entry.to_string()) {
                missing.push(format!("route replace {entry} dev {TUN} table {ENTRY_TABLE}"));
            }
            early.push(EarlyRule::Entry);
        }
        missing.extend(rules::missing(&early, &rules));
        if !served.is_empty() {
            missing.extend(missing_at_host(&served, &rules)?);
        }
        Ok(missing)
    }

    fn table(&self) -> u32 {
        if self.roles.has(Roles::HOST_AGENT) { SERVICE_TABLE } else { NUMBER }
    }

    fn stale_routes(&self, family: &str, devices: &Devices) -> Vec<String> {
        let (table, wanted) = (self.table(), self.addresses());
        let present = routes_in(family, table).into_keys().filter_map(|to| to.parse::<IpAddr>().ok());
        let stale = present.filter(|ip| self.knows_fleet && !wanted.contains(ip) && devices.card_of(*ip).is_some());
        stale.map(|ip| format!("route delete {ip} table {table}")).collect()
    }

    fn missing_at_ingress(
        &self,
        addresses: &[IpAddr],
        rules: &[Value],
        devices: &Devices,
        applied: &mut Applied,
    ) -> anyhow::Result<Vec<String>> {
        let (family, is_host) = (family(addresses[0]), self.roles.has(Roles::HOST_AGENT));
        let table = self.table();
        // The machine's own connections would otherwise come from the service's address, which a host has too.
        let source = devices.source(self.address, addresses[0]).filter(|_| is_host).map(|own| own.to_string());
        let (routes, mut missing) = (routes_in(family, table), Vec::new());
        if !is_host && !rules.iter().any(is_rule_of_ingress) {
            missing.push(format!("rule add preference {NUMBER} lookup {NUMBER}"));
        }
        let is_set_up = |ip: &&IpAddr| routes.get(&ip.to_string()) == Some(&source) && !devices.occupied.contains(ip);
        let new = Vec::from_iter(addresses.iter().filter(|ip| !is_set_up(ip)));
        let main = if new.is_empty() { String::new() } else { ip(&format!("{family} route show"))? };
        let routers = routers_in(&main);
        // An earlier release had its routes in the main table, where a routing daemon would go on announcing them.
        let earlier: BTreeSet<_> =
            main.lines().filter_map(|line| Some(line.split_once(&format!(" dev {TUN} "))?.0)).collect();
        for &service in new {
            let owners = [
                (self.nodes.contains(&service), "a node"),
                (routers.contains(&service), "a router"),
                (devices.occupied.contains(&service), "one of its own cards"),
            ];
            if let Some((_, owner)) = owners.into_iter().find(|(has_it, _)| *has_it) {
                applied.refused.insert(service, owner);
                if routes.contains_key(&service.to_string()) {
                    missing.push(format!("route delete {service} table {table}"));
                }
                continue;
            }
            let source = source.as_ref().map(|own| format!(" src {own}")).unwrap_or_default();
            missing.push(format!("route replace {service} dev {TUN} table {table}{source}"));
            if earlier.contains(&*service.to_string()) {
                missing.push(format!("route delete {service} dev {TUN}"));
            }
        }
        for card in devices.cards.iter().filter(|card| family == "-4" && **card != devices.home) {
            if is_set(&format!("ipv4/conf/{}/forwarding", card.name), "0") && !has_rule(rules, NEXT, "iif", &card.name)
            {
                missing.push(format!("rule add preference {NEXT} iif {} blackhole", card.name));
            }
        }
        Ok(missing)
    }

    fn mark_replies(&self) -> anyhow::Result<()> {
        let rule = |service: &IpAddr| {
            let family = nft_family(service);
            let of = format!("ct direction reply ct status dnat ct original {family} daddr {service}");
            // A container knows no smaller MTU, and would lose a datagram to learn it. One that must stay whole has no number.
            let cut = format!("{of} ip protocol udp ip length > {} ip id != 0 ip frag-off set 0\n", self.mtu);
            format!(
                "{}{of} meta mark set {NEXT} tcp flags & syn == syn tcp option maxseg size set {}\n",
                if service.is_ipv4() { &cut[..] } else { "" },
                self.segment_bytes(service)
            )
        };
        let present = run("nft", &format!("list table {NFT_TABLE}"), "", "nftables").unwrap_or_default();
        let has_rule = |service: &IpAddr| {
            let ends = [format!(" daddr {service} "), format!("size set {}", self.segment_bytes(service))];
            present.lines().any(|line| ends.iter().all(|end| line.contains(end)))
        };
        if self.served.iter().all(has_rule) {
            return Ok(());
        }
        // The agent's own copy of a reply would seem to be a new connection, and get another port.
        let rules = String::from_iter(self.served.iter().map(rule));
        // DNAT would give a client's packet to the container before the ingress has chosen a host.
        let untracked =
            |service: &IpAddr| format!("iifname != {{ {TUN}, lo }} {} daddr {service} notrack\n", nft_family(service));
        let untracked = String::from_iter(self.served.iter().filter(|_| self.roles.has(Roles::INGRESS)).map(untracked));
        let script = format!(
            "table {NFT_TABLE}\ndelete table {NFT_TABLE}\ntable {NFT_TABLE} {{
             chain forwarded {{ type filter hook prerouting priority -140\n{rules} }}
             chain arrived {{ type filter hook prerouting priority -300\n{untracked} }}
             chain redirected {{ type route hook output priority -140\n{rules} }}
             chain sent {{ type filter hook output priority -300\nmeta mark {NUMBER} notrack\n }}\n}}\n"
        );
        run("nft", "--file -", &script, "nftables").map(drop)
    }

    fn segment_bytes(&self, service: &IpAddr) -> u32 {
        self.mtu - if service.is_ipv4() { 40 } else { 60 }
    }
}

/// The next hops in what `ip route show` has printed.
fn routers_in(routes: &str) -> BTreeSet<IpAddr> {
    let words = || routes.split_whitespace();
    words().zip(words().skip(1)).filter(|(word, _)| *word == "via").filter_map(|(_, hop)| hop.parse().ok()).collect()
}

/// Takes some addresses of services from the TUN device.
fn remove_addresses(is_gone: impl Fn(&IpAddr) -> bool) -> anyhow::Result<()> {
    let links = query(&format!("address show dev {TUN}"))?;
    let present = links.iter().filter_map(|link| link["addr_info"].as_array()).flatten();
    let present = present.filter_map(|address| address["local"].as_str()?.parse::<IpAddr>().ok());
    for gone in present.filter(|address| is_routable(*address) && is_gone(address)) {
        let (family, bits) = (family(gone), if gone.is_ipv4() { 32 } else { 128 });
        ip(&format!("{family} address delete {gone}/{bits} dev {TUN}"))?;
        let _ = ip(&format!("{family} rule delete preference {NUMBER} from {gone}")); // another program may have
    }
    Ok(())
}

/// Whether the process before has left the setup of the opposite role. A host's route with the rule of an ingress would lead all packets
/// of the machine into the TUN device.
pub(crate) fn is_for_other_roles(roles: Roles) -> bool {
    ["-4", "-6"].into_iter().any(|family| {
        let rules = query(&format!("{family} rule list")).unwrap_or_default();
        if roles.has(Roles::HOST_AGENT) {
            return rules.iter().any(is_rule_of_ingress);
        }
        routes_in(family, NUMBER).contains_key("default")
            || has_rule(&rules, NUMBER - 1, "fwmark", &format!("{NUMBER:#x}"))
    })
}

fn nft_family(ip: &IpAddr) -> &'static str {
    if ip.is_ipv4() { "ip" } else { "ip6" }
}

/// The rule that leads all packets to the table of an ingress that is no host.
fn is_rule_of_ingress(rule: &Value) -> bool {
    rule["priority"] == NUMBER && rule["src"] == "all" && rule["fwmark"].is_null() && rule["dst"].is_null()
}

fn missing_at_host(addresses: &[IpAddr], rules: &[Value]) -> anyhow::Result<Vec<String>> {
    let family = family(addresses[0]);
    let links = query(&format!("{family} address show dev {TUN}"))?;
    let present = || links.iter().filter_map(|link| link["addr_info"].as_array()).flatten();
    let mut missing = Vec::new();
    let route = format!("route replace default dev {TUN} table {NUMBER}");
    if !routes_in(family, NUMBER).contains_key("default") {
        missing.push(route.clone());
    }
    let knocker = knocker(addresses[0]).to_string();
    for (preference, key, value, rule) in [
        (NUMBER - 1, "fwmark", format!("{NUMBER:#x}"), format!("fwmark {NUMBER} lookup main")),
        (NUMBER, "fwmark", format!("{NEXT:#x}"), format!("fwmark {NEXT} lookup {NUMBER}")),
        (NUMBER, "dst", knocker.clone(), format!("to {knocker} lookup {NUMBER}")),
    ] {
        if !has_rule(rules, preference, key, &value) {
            missing.push(format!("rule add preference {preference} {rule}"));
        }
    }
    for service in addresses {
        // Neither address is ever chosen as the source of the host's own connections.
        let flags = if service.is_ipv6() { "nodad noprefixroute preferred_lft 0" } else { "scope host" };
        let add = format!("address replace {service} dev {TUN} {flags}");
        match present().find(|address| address["local"] == service.to_string()) {
            None => missing.push(add),
            // An earlier release has added it with another scope. A device loses its routes with its last address.
            Some(address) if service.is_ipv4() && address["scope"] != "host" => {
                missing.extend([format!("address delete {service}/32 dev {TUN}"), add, route.clone()]);
            }
            // The route that the kernel adds with it would keep the host's own connections on the machine.
            Some(address) if service.is_ipv6() && address["noprefixroute"] != true => missing.push(add),
            Some(_) => {}
        }
        if !has_rule(rules, NUMBER, "src", &service.to_string()) {
            missing.push(format!("rule add preference {NUMBER} from {service} lookup {NUMBER}"));
        }
    }
    Ok(missing)
}

fn has_rule(rules: &[Value], preference: u32, key: &str, value: &str) -> bool {
    rules.iter().any(|rule| rule["priority"] == preference && rule[key] == value)
}

/// The destinations in a table of JLB, each with its source address. The kernel does not know a table without routes.
fn routes_in(family: &str, table: u32) -> BTreeMap<String, Option<String>> {
    let routes = query(&format!("{family} route show table {table}")).unwrap_or_default();
    let text = |value: &Value| value.as_str().map(str::to_owned);
    routes.iter().filter_map(|route| Some((text(&route["dst"])?, text(&route["prefsrc"])))).collect()
}

/// Removes the TUN device with its addresses and routes, the rules, and the table of nftables.
pub(crate) fn remove() -> anyhow::Result<()> {
    // The addresses go first: without the routes and rules, the kernel would reset the connections of other hosts. A device that is
    // deleted loses its routes before its addresses.
    if query(&format!("link show dev {TUN}")).is_ok() {
        remove_addresses(|_| true)?;
        ip(&format!("link delete dev {TUN}"))?;
    }
    for rule in query(&format!("-4 rule list preference {NEXT}"))? {
        if let Some(card) = rule["iif"].as_str().filter(|_| rule["action"] == "blackhole") {
            let _ = set(&format!("ipv4/conf/{card}/forwarding"), "0"); // the card may be gone
            ip(&format!("-4 rule delete preference {NEXT} iif {card} blackhole"))?;
        }
    }
    for family in ["-4", "-6"] {
        rules::remove(family)?;
        for rule in
            [format!("preference {} fwmark {NUMBER}", NUMBER - 1), format!("preference {NUMBER} lookup {NUMBER}")]
        {
            while ip(&format!("{family} rule delete {rule}")).is_ok() {}
        }
    }
    let _ = run("nft", &format!("delete table {NFT_TABLE}"), "", "nftables"); // most machines have none
    Ok(())
}
