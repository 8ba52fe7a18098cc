//! What the machines say, side by side: the answers of `GET /v1/jlb` and of `GET /v1/jlb/flows/CLIENT`.
//!
//! These types name each field that they take from the stored fleet, so the secret cannot get into them.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use quorate_protocols::gossip::Roles;
use quorate_protocols::jlb::Fleet;
use quorate_runtime::clock;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::PORT;
use crate::address::node_of;
use crate::inquiry::Answers;
use crate::report::{Probe, Report, Sighting, Traffic};
use crate::stored::{HostSettings, MachineProcess, StoredFleet};

/// The roles that know a flow, in the order in which its first packet meets them.
const WAY: [&str; 4] = ["ingress", "primary", "secondary", "host"];

/// How many services or machines a problem names.
const LISTED_MAX: usize = 3;

/// A whole fleet. The default stands for a cluster without one.
#[derive(Serialize, Deserialize, Default, Debug, JsonSchema)]
#[schemars(rename = "FleetStatus")]
pub struct Status {
    /// Of the stored fleet; 0 if there is none.
    pub revision: u64,
    /// In the order of their addresses.
    pub machines: Vec<MachineRow>,
    /// What the hosts serve.
    pub services: Vec<ServiceRow>,
    /// The hosts that are drained and not in the fleet. They get no new flows when they return.
    pub away: Vec<IpAddr>,
    /// The hosts that were taken for dead and may only be cut off. No lost connection is reset meanwhile.
    #[serde(default)]
    pub missing: Vec<IpAddr>,
    /// What keeps the fleet from serving, or from surviving a failure.
    pub problems: Vec<String>,
}

/// One machine.
#[derive(Serialize, Deserialize, Debug, JsonSchema)]
#[schemars(rename = "JlbMachine")]
pub struct MachineRow {
    /// Its address, which is its name.
    pub address: IpAddr,
    /// What runs on it.
    #[serde(flatten)]
    pub process: MachineProcess,
    /// Whether it gets no new flows.
    pub draining: bool,
    /// When a drained host ends its flows, in milliseconds since 1970.
    #[serde(default)]
    pub deadline_ms: Option<u64>,
    /// What overrules its flags.
    #[serde(default)]
    pub settings: HostSettings,
    /// `up`, `draining`, `claiming`, `recalling`, `behind` or `no answer`. It is text, since a later release may know more.
    pub state: String,
    /// What the machine says about itself. Counters of XDP go on over a restart, and the others begin at 0.
    pub report: Option<Report>,
    /// Why there is no report.
    pub error: Option<String>,
}

/// One service.
#[derive(Serialize, Deserialize, Debug, JsonSchema)]
#[schemars(rename = "JlbService")]
pub struct ServiceRow {
    /// Such as `203.0.113.1:80/tcp`.
    pub service: String,
    /// The name of its object, if it has one.
    #[serde(default)]
    pub name: Option<String>,
    /// How many hosts take new flows.
    pub hosts: usize,
    /// How many of these do not say that they are unfit for it.
    #[serde(default)]
    pub fit_hosts: Option<usize>,
    /// How many ingresses have a route to announce for its address.
    #[serde(default)]
    pub announced_by: usize,
    /// The ingresses that answer ARP or neighbour discovery for its address.
    #[serde(default)]
    pub held_by: Vec<IpAddr>,
    /// The worst of the last probes of all ingresses.
    #[serde(default)]
    pub probe: Option<Probe>,
    /// What the ingresses that have answered got for it.
    pub traffic: Traffic,
}

impl Status {
    /// Reads the answers of the machines of `stored`.
    #[must_use]
    pub fn of(stored: &StoredFleet, answers: Answers) -> Self {
        let rows = answers.reports().filter_map(|(address, report)| {
            let machine = stored.machines.get(&address)?;
            let draining = stored.draining.contains(&address);
            let state = match &report {
                Err(_) => "no answer",
                Ok(report) if report.revision < stored.revision || report.setting_up => "behind",
                Ok(report) if !report.recalling.is_empty() => "recalling",
                Ok(report) if report.claiming > 0 => "claiming",
                Ok(_) if draining => "draining",
                Ok(_) => "up",
            };
            Some(MachineRow {
                address,
                process: machine.process.clone(),
                draining,
                deadline_ms: stored.deadline_ms(address),
                settings: stored.settings.get(&address).cloned().unwrap_or_default(),
                state: state.to_owned(),
                error: report.as_ref().err().map(ToString::to_string),
                report: report.ok(),
            })
        });
        let machines: Vec<_> = rows.collect();
        let fleet = stored.fleet();
        Self {
            revision: stored.revision,
            services: services(stored, &fleet, &machines),
            away: stored.draining.iter().copied().filter(|host| !stored.machines.contains_key(host)).collect(),
            missing: stored.missed(clock::wall_ms()).collect(),
            problems: problems(&fleet, &machines),
            machines,
        }
    }
}

fn services(stored: &StoredFleet, fleet: &Fleet, machines: &[MachineRow]) -> Vec<ServiceRow> {
    let mut traffic = BTreeMap::<&str, Traffic>::new();
    let reports = machines.iter().filter_map(|row| row.report.as_ref());
    let of_ingresses = reports.filter(|report| report.flows.contains_key("ingress"));
    for (service, own) in of_ingresses.flat_map(|report| &report.services) {
        traffic.entry(service).or_default().add(own.packets, own.bytes);
    }
    let report_of = BTreeMap::from_iter(machines.iter().filter_map(|row| Some((row.address, row.report.as_ref()?))));
    let by_node = BTreeMap::from_iter(report_of.iter().map(|(address, report)| (node_of(*address), *report)));
    let names = stored.services.iter().flat_map(|(name, object)| object.services().map(move |service| (service, name)));
    let names = BTreeMap::from_iter(names);
    let rows = fleet.services().iter().map(|(address, hosts)| {
        let service = address.to_string();
        let is_fit = |host: &&_| by_node.get(*host).is_some_and(|it| !it.unfit.contains_key(&service));
        let probes = report_of.values().filter_map(|report| report.probes.get(&service));
        ServiceRow {
            name: names.get(address).map(|name| (*name).clone()),
            held_by: report_of.iter().filter(|(_, it)| it.held.contains(&address.ip)).map(|(at, _)| *at).collect(),
            hosts: hosts.len(),
            fit_hosts: Some(hosts.iter().filter(is_fit).count()),
            announced_by: report_of.values().filter(|report| report.announced.contains(&address.ip)).count(),
            probe: probes.max_by_key(|probe| (probe.error.is_some(), probe.took_us)).cloned(),
            traffic: traffic.get(&*service).copied().unwrap_or_default(),
            service,
        }
    });
    rows.collect()
}

fn problems(fleet: &Fleet, machines: &[MachineRow]) -> Vec<String> {
    let mut problems = Vec::new();
    for role in [Roles::INGRESS, Roles::TRACKER, Roles::HOST_AGENT] {
        if fleet.with_role(role).next().is_none() {
            problems.extend(role.names().map(|name| format!("no flow can open: start `quorate {name}`")));
        }
    }
    if fleet.trackers().len() == 1 {
        // A machine of a file stays in the list without roles while it is down.
        let is_down = machines.iter().any(|machine| machine.process.roles.is_empty());
        let remedy =
            if is_down { "bring the other machines back" } else { "start `quorate tracker` on a second machine" };
        problems.push(format!("flows depend on one tracker: {remedy}"));
    }
    for (service, _) in fleet.services().iter().filter(|(_, hosts)| hosts.is_empty()) {
        problems.push(format!("all hosts of {service} are draining, so new flows get no answer"));
    }
    for MachineRow { address, error, process, .. } in machines {
        if let Some(error) = error {
            let advice = if process.roles.is_empty() {
                "Start `quorate jlb run` there with this file, or take it out of the file".to_owned()
            } else {
                format!("If it is gone and stays in this list, say `quorate jlb remove {address}`")
            };
            problems.push(format!("cannot ask {address} on its TCP port {PORT}: {error}. {advice}"));
        }
    }
    for service in fleet.services().keys().filter(|service| fleet.needs_check(service)) {
        let name = service.to_string();
        let hosts = machines.iter().filter(|row| !row.draining && row.process.services.contains(&name));
        let mut reasons = hosts.filter_map(|row| Some(row.report.as_ref()?.unfit.get(&name)));
        if reasons.all(|reason| reason.is_some_and(|reason| reason == "check" || reason == "not_listening")) {
            problems.push(format!("no host of {service} passes the check that it requires, so new flows are refused"));
        }
    }
    let down = machines.iter().filter(|row| row.error.is_some() && row.process.roles.is_empty());
    let down = Vec::from_iter(down.map(|row| row.address));
    for MachineRow { address, report, .. } in machines {
        problems.extend(report.iter().flat_map(|report| problems_of(*address, report, &down)));
    }
    problems
}

/// The machines of a file that are `down` have a problem of their own.
fn problems_of(machine: IpAddr, report: &Report, down: &[IpAddr]) -> Vec<String> {
    let mut problems = Vec::from_iter(report.faults.iter().map(|fault| format!("{machine} {fault}")));
    for (why, services) in grouped(report.unfit.iter().map(|(service, reason)| (explained(reason), service))) {
        problems.push(format!("{machine} wants no new flows of {services}: {why}"));
    }
    let failed = report.probes.iter().filter_map(|(service, probe)| Some((probe.error.as_deref()?, service)));
    for (why, services) in grouped(failed) {
        problems.push(format!("the probe of {services} through {machine} has failed: {why}"));
    }
    let detours = report.detours.iter().map(|(peer, relay)| format!("{peer} only through {relay}"));
    let silent = report.silent.iter().filter(|peer| !down.contains(peer)).map(|peer| format!("{peer} on no way"));
    let broken = Vec::from_iter(detours.chain(silent));
    if !broken.is_empty() {
        problems.push(format!("{machine} reaches {}: check the way for UDP {PORT}", listed(&broken)));
    }
    problems
}

/// What the name of a host's reason means.
#[must_use]
pub fn explained(reason: &str) -> &str {
    match reason {
        "cpu" => "its server has no CPU left",
        "stopping" => "its agent is stopping",
        "queue" => "its server does not accept the connections that wait",
        "check" => "its health check fails",
        "probe" => "a client's packets do not reach its server",
        "not_listening" => "no server listens",
        other => other,
    }
}

fn grouped<'a>(services: impl Iterator<Item = (&'a str, &'a String)>) -> Vec<(&'a str, String)> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    services.for_each(|(why, service)| groups.entry(why).or_default().push(service.clone()));
    groups.into_iter().map(|(why, services)| (why, listed(&services))).collect()
}

fn listed(names: &[String]) -> String {
    match names.split_at_checked(LISTED_MAX).filter(|(_, rest)| !rest.is_empty()) {
        Some((first, rest)) => format!("{} and {} more", first.join(", "), rest.len()),
        None => names.join(", "),
    }
}

/// What the machines know about the flows from one port of a client.
#[derive(Serialize, Deserialize, Debug, JsonSchema)]
pub struct Way {
    /// The client.
    pub client: SocketAddr,
    /// By service, and then from the ingress to the host.
    pub sightings: Vec<Seen>,
    /// The machines that did not answer.
    pub silent: Vec<IpAddr>,
    /// How many machines did.
    pub answered: usize,
}

/// One machine's entry for a flow.
#[derive(Serialize, Deserialize, Debug, JsonSchema)]
pub struct Seen {
    /// The machine.
    pub machine: IpAddr,
    /// Its entry.
    #[serde(flatten)]
    pub sighting: Sighting,
}

impl Way {
    /// Reads the answers to the question about `client`.
    #[must_use]
    pub fn of(client: SocketAddr, answers: Answers) -> Self {
        let mut way = Self { client, sightings: Vec::new(), silent: Vec::new(), answered: 0 };
        for (machine, report) in answers.reports() {
            let Ok(report) = report else {
                way.silent.push(machine);
                continue;
            };
            way.answered += 1;
            way.sightings.extend(report.sightings.into_iter().map(|sighting| Seen { machine, sighting }));
        }
        let place = |role: &str| WAY.iter().position(|own| *own == role);
        way.sightings.sort_by_cached_key(|seen| (seen.sighting.service.clone(), place(&seen.sighting.role)));
        way
    }
}
