//! `quorate jlb status` and `quorate jlb flow`: what the machines say, side by side.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};

use anyhow::bail;
use futures_util::StreamExt;
use quorate_datapath::report::{self, Report, Sighting, Traffic};
use quorate_datapath::stored::{StoredFleet, StoredMachine};
use quorate_protocols::gossip::Roles;
use serde::Serialize;
use serde_json::json;

use crate::cli::shared::{Line, Remote, Table, left, right};
use crate::cli::workflows::date;

/// How many machines are asked at a time.
const ASKED_MAX: usize = 64;

#[derive(Serialize)]
struct Row<'a> {
    address: Ipv4Addr,
    #[serde(flatten)]
    machine: &'a StoredMachine,
    draining: bool,
    report: Option<Report>,
    /// Why there is no report.
    error: Option<String>,
}

async fn ask(fleet: &StoredFleet, client: Option<SocketAddr>) -> Vec<Row<'_>> {
    let rows = fleet.machines.iter().map(async |(&address, machine)| {
        let report = report::ask(address, &fleet.secret, client).await;
        let error = report.as_ref().err().map(ToString::to_string);
        Row { address, machine, draining: fleet.draining.contains(&address), report: report.ok(), error }
    });
    futures_util::stream::iter(rows).buffered(ASKED_MAX).collect().await
}

pub(super) async fn status(remote: &Remote, fleet: &StoredFleet) -> anyhow::Result<()> {
    let machines = ask(fleet, None).await;
    let problems = problems(fleet, &machines);
    remote.output.print(&json!({ "revision": fleet.revision, "machines": machines, "problems": problems }), || {
        let mut lines = machine_table(&machines, fleet.revision);
        lines.push("".into());
        lines.extend(service_table(fleet, &machines));
        let notes = machines.iter().filter_map(dropped).chain(problems.iter().cloned());
        let notes = Vec::from_iter(notes.map(Line::from));
        if !notes.is_empty() {
            lines.push("".into());
            lines.extend(notes);
        }
        lines
    })
}

fn machine_table(rows: &[Row<'_>], revision: u64) -> Vec<Line> {
    let names = ["machine", "roles", "path", "state"].map(left);
    let numbers = ["flows", "load", "rejected", "by XDP", "by user space"].map(right);
    let mut table = Table::new(&[&names[..], &numbers].concat());
    for row in rows {
        table.row_of(cells(row, revision));
    }
    table.lines()
}

fn service_table(fleet: &StoredFleet, rows: &[Row<'_>]) -> Vec<Line> {
    let mut traffic = BTreeMap::<&str, Traffic>::new();
    let reports = rows.iter().filter_map(|row| row.report.as_ref());
    let of_ingresses = reports.filter(|report| report.flows.contains_key("ingress"));
    for (service, own) in of_ingresses.flat_map(|report| &report.services) {
        traffic.entry(service).or_default().add(own.packets, own.bytes);
    }
    let mut table =
        Table::new(&[left("service"), right("hosts for new flows"), right("packets in"), right("bytes in")]);
    for (service, hosts) in fleet.fleet().services() {
        let Traffic { packets, bytes } = traffic.get(&*service.to_string()).copied().unwrap_or_default();
        table.row(&[service, &hosts.len(), &packets, &bytes]);
    }
    table.lines()
}

fn dropped(row: &Row<'_>) -> Option<String> {
    let report = row.report.as_ref().filter(|report| !report.dropped.is_empty())?;
    let counts: Vec<_> = report.dropped.iter().map(|(why, count)| format!("{count} {why}")).collect();
    Some(format!("{} has dropped: {}", row.address, counts.join(", ")))
}

fn cells(row: &Row<'_>, revision: u64) -> Vec<String> {
    let (address, roles) = (row.address.to_string(), row.machine.roles.join(","));
    let Some(report) = &row.report else {
        return vec![address, roles, String::new(), "no answer".to_owned()];
    };
    let state = match () {
        () if report.revision < revision => "behind",
        () if !report.recalling.is_empty() => "recalling",
        () if report.claiming > 0 => "claiming",
        () if row.draining => "draining",
        () => "up",
    };
    let limit = report.limit.map(|limit| format!(" of {limit}")).unwrap_or_default();
    let of_packets = |count: u64| if report.path.is_none() { String::new() } else { count.to_string() };
    vec![
        address,
        roles,
        report.path.clone().unwrap_or_default(),
        state.to_owned(),
        report.flows.values().map(u64::to_string).collect::<Vec<_>>().join(","),
        report.load.map(|load| format!("{load}{limit}")).unwrap_or_default(),
        report.load.map(|_| report.rejected.to_string()).unwrap_or_default(),
        of_packets(report.xdp_packets),
        of_packets(report.user_space_packets),
    ]
}

/// What keeps the fleet from serving, or from surviving a failure.
fn problems(stored: &StoredFleet, rows: &[Row<'_>]) -> Vec<String> {
    let (fleet, mut problems) = (stored.fleet(), Vec::new());
    for role in [Roles::INGRESS, Roles::TRACKER, Roles::HOST_AGENT] {
        if fleet.with_role(role).next().is_none() {
            problems.extend(role.names().map(|name| format!("no flow can open: start `quorate {name}`")));
        }
    }
    if fleet.trackers().len() == 1 {
        problems.push("flows depend on one tracker: start `quorate tracker` on a second machine".to_owned());
    }
    for (service, _) in fleet.services().iter().filter(|(_, hosts)| hosts.is_empty()) {
        problems.push(format!("all hosts of {service} are draining, so new flows get no answer"));
    }
    for Row { address, error, .. } in rows {
        let advice = format!("If it is gone and stays in this list, say `quorate jlb remove {address}`");
        problems
            .extend(error.iter().map(|error| format!("cannot ask {address} on its TCP port 6080: {error}. {advice}")));
    }
    problems
}

#[derive(Serialize)]
struct Seen {
    machine: Ipv4Addr,
    #[serde(flatten)]
    sighting: Sighting,
}

pub(super) async fn flow(remote: &Remote, fleet: &StoredFleet, client: SocketAddr) -> anyhow::Result<()> {
    let (mut sightings, mut unasked) = (Vec::new(), Vec::new());
    for Row { address: machine, report, .. } in ask(fleet, Some(client)).await {
        match report {
            Some(report) => sightings.extend(report.sightings.into_iter().map(|sighting| Seen { machine, sighting })),
            None => unasked.push(machine),
        }
    }
    let silent = unasked.iter().map(|machine| format!("{machine} does not answer"));
    if sightings.is_empty() {
        let silent: String = silent.map(|line| format!("; {line}")).collect();
        bail!(
            "no machine knows a flow of {client}. A flow is forgotten a few seconds after its end, and while its host is removed{silent}"
        );
    }
    let order = |role: &str| ["ingress", "primary", "secondary", "host"].iter().position(|own| *own == role);
    sightings.sort_by_key(|seen| (seen.sighting.service.clone(), order(&seen.sighting.role)));
    let mut lines = Vec::new();
    for Sighting { service, host, decided_by, revision, since_ms, .. } in sightings.iter().map(|seen| &seen.sighting) {
        let Some(since) = since_ms.map(|ms| date(&(ms as f64 / 1e3).into())) else { continue };
        lines.push(Line::from(match (decided_by, revision) {
            (Some(tracker), Some(revision)) => {
                format!("{client} to {service} is at {host}, by an offer of the tracker {tracker} at {since} (revision {revision})")
            }
            _ => format!("{client} to {service} is at {host}, whose agent found it when it started at {since}"),
        }));
    }
    let mut table = Table::new(&["known to", "machine", "service", "host"].map(left));
    for Seen { machine, sighting } in &sightings {
        table.row(&[&sighting.role, machine, &sighting.service, &sighting.host]);
    }
    lines.extend(table.lines());
    lines.extend(silent.map(Line::from));
    remote.output.print(&json!({ "client": client, "sightings": sightings, "silent": unasked }), || lines)
}
