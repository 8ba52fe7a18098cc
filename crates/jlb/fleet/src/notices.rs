//! The events of a machine. Each tells a change of the fleet that this machine has written, so no change is told twice.

use std::net::IpAddr;
use std::time::Duration;

use quorate_datapath::{Path, Suspicion};
use quorate_events::{Kind, Notice};
use quorate_fleet_catalog::stored::{StoredFleet, StoredMachine};

/// The first join of a process. It found the fleet `before`.
pub(crate) fn joined(me: IpAddr, entry: &StoredMachine, path: Option<Path>, before: &StoredFleet) -> Notice {
    let start = if before.machines.contains_key(&me) { "has started again" } else { "has started" };
    let path = path.map(|path| format!(", on the path {}", path.name())).unwrap_or_default();
    let drained = if before.draining.contains(&me) { "; it is still drained" } else { "" };
    let roles = entry.process.roles.join(" and ");
    Notice::new(Kind::JlbJoined, format!("the machine {me} joined the fleet of JLB as {roles}"))
        .because(format!("its process {start}{path}{drained}"))
}

/// A further join of a process whose last one was `earlier` ago. It found the fleet `before`.
pub(crate) fn rejoined(me: IpAddr, entry: &StoredMachine, before: &StoredFleet, earlier: Duration) -> Notice {
    let kept = before.machines.get(&me).map(|machine| &machine.process.roles[..]).unwrap_or_default();
    let lost: Vec<_> = entry.process.roles.iter().filter(|role| !kept.contains(role)).map(String::as_str).collect();
    let what = if lost.is_empty() {
        "had lost its place".to_owned()
    } else {
        format!("was removed as {}", lost.join(" and "))
    };
    Notice::new(Kind::JlbRejoined, format!("the machine {me} joined the fleet of JLB again"))
        .because(format!("it {what} while its process ran; its last join was {earlier:.1?} ago"))
}

/// A machine took the roles `lost` from a suspect.
pub(crate) fn removed(me: IpAddr, suspicion: &Suspicion, lost: &[String], revision: u64) -> Notice {
    let Suspicion { suspect, evidence, alive } = suspicion;
    let message =
        format!("the machine {} was removed from the fleet of JLB as {}", suspect.address, lost.join(" and "));
    Notice::new(Kind::JlbRemoved, message).because(format!(
        "{evidence}, says {me}, whose gossip holds {alive} machines alive (revision {revision} of the fleet)"
    ))
}

/// A process that stops gave up the roles `lost`.
pub(crate) fn left(me: IpAddr, lost: &[String]) -> Notice {
    Notice::new(Kind::JlbLeft, format!("the machine {me} left the fleet of JLB as {}", lost.join(" and ")))
        .because("its process was told to stop")
}
