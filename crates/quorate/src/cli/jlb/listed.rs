//! `quorate jlb` for a fleet that is listed in a file, and has no cluster. The command asks the machines itself, with the file's secret.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use anyhow::{Context, bail, ensure};
use futures_util::future::{join_all, select_ok};
use quorate_fleet::FleetFile;
use quorate_fleet_catalog::change::{Change, Changed};
use quorate_fleet_catalog::inquiry::{ask_all, ask_for_fleet, give_order};
use quorate_fleet_catalog::report::Order;
use quorate_fleet_catalog::status::{Status, Way};
use quorate_fleet_catalog::stored::StoredFleet;

/// The fleet as each machine that answers has it.
type Views = BTreeMap<IpAddr, StoredFleet>;

/// Whether the machines of a file that names a cluster are yet to move there. The first that answers says so.
pub(super) async fn has_yet_to_move(file: &FleetFile) -> bool {
    let fleet = file.fleet();
    let asked = file.machines.iter().map(|address| Box::pin(ask_for_fleet(&fleet.secret, *address)));
    file.fits_roster() && matches!(select_ok(asked).await, Ok((Some(_), _)))
}

async fn view_of(fleet: &StoredFleet, machine: IpAddr) -> anyhow::Result<StoredFleet> {
    ask_for_fleet(&fleet.secret, machine).await?.context("it runs with a cluster: name that in the file")
}

pub(super) async fn status(file: &FleetFile) -> anyhow::Result<Status> {
    let mut fleet = file.fleet();
    let (views, answers) = tokio::join!(views(&fleet), ask_all(&fleet, None));
    let views = views?;
    // Each machine knows best about itself. A machine is behind only if it has no view yet.
    for (address, view) in &views {
        fleet.machines.extend(view.machines.get(address).map(|own| (*address, own.clone())));
        fleet.draining.extend(view.draining.get(address));
        fleet.deadlines.extend(&view.deadlines);
        fleet.settings.extend(view.settings.clone());
        fleet.missing.extend(&view.missing);
    }
    fleet.revision = views.values().map(|view| view.revision).min().unwrap_or(0);
    let mut status = Status::of(&fleet, answers);
    for row in status.machines.iter_mut().filter(|row| row.report.is_some() && row.process.roles.is_empty()) {
        "behind".clone_into(&mut row.state);
    }
    status.problems.extend(problems(file, &views));
    Ok(status)
}

fn problems(file: &FleetFile, views: &Views) -> Vec<String> {
    let mut problems = Vec::new();
    let members = |view| Vec::from_iter(members_of(view).map(|address| address.to_string())).join(" with ");
    let parts = Vec::from_iter(BTreeSet::from_iter(views.values().map(members).filter(|part| !part.is_empty())));
    if parts.len() > 1 {
        problems.push(format!("the fleet is split, and each part goes on alone: {}", parts.join("; ")));
    }
    let unlisted = views.values().flat_map(members_of).filter(|address| !file.machines.contains(address));
    for address in BTreeSet::from_iter(unlisted) {
        problems.push(format!("{address} is in the fleet, and not in this file: stop it, or add it to `machines`"));
    }
    for (address, _) in views.iter().filter(|(_, view)| view.services != file.services) {
        problems.push(format!("{address} has other services than this file: copy the same file to all machines"));
    }
    problems
}

fn members_of(view: &StoredFleet) -> impl Iterator<Item = IpAddr> {
    view.machines.iter().filter(|(_, machine)| !machine.process.roles.is_empty()).map(|(address, _)| *address)
}

pub(super) async fn way(file: &FleetFile, client: SocketAddr) -> Way {
    Way::of(client, ask_all(&file.fleet(), Some(client)).await)
}

/// A machine keeps its own drain and settings. Only a removal goes to the others, which stop waiting for the machine.
pub(super) async fn change(file: &FleetFile, change: Change, subject: IpAddr) -> anyhow::Result<Changed> {
    let fleet = file.fleet();
    let views = if change == Change::Remove {
        views(&fleet).await?
    } else {
        ensure!(
            file.machines.contains(&subject),
            "the fleet has no machine {subject}: `quorate jlb status` lists them"
        );
        let advice = || format!("cannot ask {subject}. Without a cluster, only a machine that runs can be changed");
        Views::from([(subject, view_of(&fleet, subject).await.with_context(advice)?)])
    };
    if change == Change::Remove {
        let is_member = views.values().flat_map(members_of).any(|address| address == subject);
        ensure!(
            !is_member && !views.contains_key(&subject),
            "{subject} runs: stop it first, and then take it out of the file"
        );
        let is_known = views.values().any(|view| view.machines.contains_key(&subject));
        ensure!(is_known, "the fleet has no machine {subject}: `quorate jlb status` lists them");
    }
    for (address, view) in &views {
        let epoch = view.tenure(*address).map_or(0, |tenure| tenure.epoch);
        let order = Order { epoch, revision: view.revision, subject, change: change.clone() };
        give_order(&fleet.secret, *address, &order).await.with_context(|| format!("{address} has not done that"))?;
    }
    Ok(Changed { revision: views.values().map(|view| view.revision).max().unwrap_or(0) })
}

async fn views(fleet: &StoredFleet) -> anyhow::Result<Views> {
    let asked = fleet.machines.keys().map(async |address| (*address, view_of(fleet, *address).await));
    let (mut views, mut errors) = (Views::new(), Vec::new());
    for (address, answer) in join_all(asked).await {
        match answer {
            Ok(view) => _ = views.insert(address, view),
            Err(error) => errors.push(format!("{address}: {error}")),
        }
    }
    if views.is_empty() {
        bail!("no machine of the file answers on TCP 6080. Start `quorate jlb run` on them ({})", errors.join("; "));
    }
    Ok(views)
}
