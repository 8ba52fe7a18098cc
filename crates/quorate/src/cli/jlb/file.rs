//! `quorate jlb init`, `check` and `apply`: writes the file of a fleet, checks one, and puts its services into a cluster.

use std::fs::OpenOptions;
use std::io::{ErrorKind, Write};
use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use anyhow::{Context, anyhow, bail};
use quorate_command_line::Remote;
use quorate_fleet::{FleetFile, FleetStore};
use quorate_fleet_catalog::change::Changed;
use quorate_fleet_catalog::stored::{Secret, StoredFleet};
use serde_json::json;

pub(super) fn init(remote: &Remote, path: &Path, machines: &[IpAddr], serve: &[String]) -> anyhow::Result<()> {
    let list = |items: Vec<String>| Vec::from_iter(items.iter().map(|item| json!(item.trim()).to_string())).join(", ");
    let text = format!(
        "# A fleet of JLB. Each machine has this same file, and follows its changes.
secret = \"{}\"
machines = [{}]

[services.main]
serve = [{}]
# check = \"http://127.0.0.1:80/health\"
# allow = [\"10.0.0.0/8\"]
",
        Secret::drawn().text(),
        list(machines.iter().map(ToString::to_string).collect()),
        list(serve.to_vec()),
    );
    FleetFile::parse(&text)?;
    let write = || {
        std::fs::create_dir_all(path.parent().unwrap_or(path))?;
        OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?.write_all(text.as_bytes())
    };
    let shown = path.display();
    write().map_err(|error| match error.kind() {
        ErrorKind::AlreadyExists => anyhow!("{shown} exists: edit it, or name another file with --file"),
        _ => anyhow!("cannot write {shown}: {error}. Run this as root, or name another file with --file"),
    })?;
    let said = format!("wrote {shown}, with a new secret. Copy it to each machine, and start `quorate jlb run` there");
    remote.output.say(&json!({ "file": path }), said)
}

pub(super) fn check(remote: &Remote, path: &Path) -> anyhow::Result<()> {
    let services = Vec::from_iter(FleetFile::read(path)?.services.into_keys());
    let said = format!("{} is valid, with the services: {}", path.display(), services.join(", "));
    remote.output.say(&json!({ "services": services }), said)
}

pub(super) async fn apply(remote: &Remote, file: &FleetFile) -> anyhow::Result<()> {
    let before = super::requests::read(remote).await?;
    let replace = |fleet: &mut StoredFleet| {
        if let Some((address, _)) = fleet.machines.iter().find(|(_, machine)| machine.process.level.is_none()) {
            bail!("{address} runs an earlier release, which would ignore the services: upgrade it first");
        }
        fleet.services.clone_from(&file.services);
        Ok(())
    };
    let fleet = FleetStore::new(&remote.cluster()).change(&before, &replace).await.context("nothing was changed")?;
    let mut changes = Vec::new();
    for (name, object) in &file.services {
        match before.services.get(name) {
            None => changes.push(format!("added {name}")),
            Some(old) if old != object => changes.push(format!("changed {name}")),
            Some(_) => {}
        }
    }
    let removed = before.services.keys().filter(|name| !file.services.contains_key(*name));
    changes.extend(removed.map(|name| format!("removed {name}")));
    let said =
        if changes.is_empty() { "the cluster has these services already".to_owned() } else { changes.join(", ") };
    remote.output.say(&Changed { revision: fleet.revision }, said)
}
