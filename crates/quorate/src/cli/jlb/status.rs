//! `quorate jlb status` and `quorate jlb flow`: what the machines say, side by side.

use std::collections::BTreeMap;

use anyhow::bail;
use quorate_command_line::{Line, Remote, Table, left, right};
use quorate_fleet_catalog::report::{Probe, Sighting};
use quorate_fleet_catalog::status::{MachineRow, Seen, ServiceRow, Status, Way};
use quorate_fleet_catalog::stored::HostSettings;

use crate::cli::workflows::date;

pub(super) fn status(remote: &Remote, status: &Status) -> anyhow::Result<()> {
    let Status { machines, services, problems, .. } = status;
    remote.output.print(status, || {
        let mut lines = machine_table(machines);
        lines.push("".into());
        lines.extend(service_table(services));
        let missing = status.missing.iter().map(|host| {
            format!("{host} may only be cut off, so no lost connection is reset. If it is gone, say `quorate jlb remove {host}`")
        });
        let unheld = services.iter().filter(|row| row.name.is_some() && row.announced_by > 0 && row.held_by.is_empty());
        let unheld = unheld.map(|row| format!("no machine holds the address of {}: routers must send it here", row.service));
        let notes = machines.iter().flat_map(notes).chain(missing).chain(unheld).chain(problems.iter().cloned());
        let notes = Vec::from_iter(notes.map(Line::from));
        if !notes.is_empty() {
            lines.push("".into());
            lines.extend(notes);
        }
        lines
    })
}

fn machine_table(rows: &[MachineRow]) -> Vec<Line> {
    let names = ["machine", "roles", "path", "state"].map(left);
    let numbers = ["flows", "load", "weight", "rejected", "by XDP", "by user space"].map(right);
    let mut table = Table::new(&[&names[..], &numbers].concat());
    for row in rows {
        table.row_of(cells(row));
    }
    table.lines()
}

fn service_table(services: &[ServiceRow]) -> Vec<Line> {
    let numbers = ["hosts for new flows", "fit", "announced by", "probe", "packets in", "bytes in"].map(right);
    let is_named = services.iter().any(|row| row.name.is_some() || !row.held_by.is_empty());
    let names = ["held by", "name"].map(left).into_iter().filter(|_| is_named);
    let mut table = Table::new(&Vec::from_iter([left("service")].into_iter().chain(numbers).chain(names)));
    for ServiceRow { service, name, hosts, fit_hosts, announced_by, held_by, probe, traffic } in services {
        let fit = fit_hosts.map(|count| count.to_string()).unwrap_or_default();
        let probe = match probe {
            None => String::new(),
            Some(Probe { error: Some(_), .. }) => "failed".to_owned(),
            Some(Probe { took_us, .. }) => format!("{:.1} ms", *took_us as f64 / 1e3),
        };
        let counts = [traffic.packets.to_string(), traffic.bytes.to_string()];
        let mut cells = vec![service.clone(), hosts.to_string(), fit, announced_by.to_string(), probe];
        cells.extend(counts);
        if is_named {
            cells.push(Vec::from_iter(held_by.iter().map(ToString::to_string)).join(","));
            cells.push(name.clone().unwrap_or_default());
        }
        table.row_of(cells);
    }
    table.lines()
}

fn notes(row: &MachineRow) -> Vec<String> {
    let Some(report) = &row.report else { return Vec::new() };
    let counted = |what, counts: &BTreeMap<String, u64>| {
        let counts: Vec<_> = counts.iter().map(|(why, count)| format!("{count} {why}")).collect();
        (!counts.is_empty()).then(|| format!("has {what}: {}", counts.join(", ")))
    };
    let deadline = row.deadline_ms.map(|at_ms| format!("ends its flows at {}", date(&(at_ms as f64 / 1e3).into())));
    let set =
        (row.settings != HostSettings::default()).then(|| "goes by `quorate jlb set`, not by its flags".to_owned());
    let slower = report.path_notes.iter().map(|note| format!("takes a slower path: {note}"));
    let notes = [counted("dropped", &report.dropped), counted("rejected", &report.rejections), deadline, set];
    notes.into_iter().flatten().chain(slower).map(|note| format!("{} {note}", row.address)).collect()
}

fn cells(row: &MachineRow) -> Vec<String> {
    let (address, roles) = (row.address.to_string(), row.process.roles.join(","));
    let Some(report) = &row.report else {
        return vec![address, roles, String::new(), row.state.clone()];
    };
    let limit = report.limit.map(|limit| format!(" of {limit}")).unwrap_or_default();
    let of_packets = |count: u64| if report.path.is_none() { String::new() } else { count.to_string() };
    vec![
        address,
        roles,
        report.path.clone().unwrap_or_default(),
        row.state.clone(),
        Vec::from_iter(row.process.roles.iter().filter_map(|role| report.flows.get(role)).map(u64::to_string))
            .join(","),
        report.load.map(|load| format!("{load}{limit}")).unwrap_or_default(),
        report.weight.map(|weight| weight.to_string()).unwrap_or_default(),
        report.load.map(|_| report.rejected.to_string()).unwrap_or_default(),
        of_packets(report.xdp_packets),
        of_packets(report.user_space_packets),
    ]
}

pub(super) fn flow(remote: &Remote, way: &Way) -> anyhow::Result<()> {
    let Way { client, sightings, .. } = way;
    let silent = way.silent.iter().map(|machine| format!("{machine} does not answer"));
    if sightings.is_empty() {
        let silent: String = silent.map(|line| format!("; {line}")).collect();
        bail!(
            "no machine knows a flow of {client}. A flow is forgotten a few seconds after its end, and while its host is removed{silent}"
        );
    }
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
    for Seen { machine, sighting } in sightings {
        table.row(&[&sighting.role, machine, &sighting.service, &sighting.host]);
    }
    lines.extend(table.lines());
    lines.extend(silent.map(Line::from));
    remote.output.print(way, || lines)
}
