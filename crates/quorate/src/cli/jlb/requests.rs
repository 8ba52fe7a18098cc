//! The requests of `quorate jlb`, which go to `/v1/jlb` if the fleet has a cluster.
//!
//! A firewall may keep the nodes from the machines. The command then reads the fleet's key, and asks the machines from here.

use std::net::{IpAddr, SocketAddr};

use anyhow::{Context, ensure};
use http::Method;
use quorate_client::api::encoded;
use quorate_cluster_client::Repeat;
use quorate_command_line::Remote;
use quorate_fleet::{FleetFile, FleetStore};
use quorate_fleet_catalog::change::{Change, Changed};
use quorate_fleet_catalog::inquiry::{INQUIRY_TIMEOUT, ask_all};
use quorate_fleet_catalog::status::{Status, Way};
use quorate_fleet_catalog::stored::{HostSettings, StoredFleet};
use quorate_fleet_catalog::{NO_FLEET, PATH};
use quorate_runtime::clock;
use serde::de::DeserializeOwned;

use super::listed;

/// Who knows the fleet.
pub(super) enum Authority<'a> {
    Cluster(&'a Remote),
    /// The machines of a file without a cluster.
    Machines(&'a FleetFile),
}

impl Authority<'_> {
    pub async fn status(&self) -> anyhow::Result<Status> {
        match self {
            Self::Cluster(remote) => status(remote).await,
            Self::Machines(file) => listed::status(file).await,
        }
    }

    pub async fn way(&self, client: SocketAddr) -> anyhow::Result<Way> {
        match self {
            Self::Cluster(remote) => way(remote, client).await,
            Self::Machines(file) => Ok(listed::way(file, client).await),
        }
    }

    pub async fn change(&self, wanted: Change, address: IpAddr) -> anyhow::Result<Changed> {
        match self {
            Self::Cluster(remote) => change(remote, wanted, address).await,
            Self::Machines(file) => listed::change(file, wanted, address).await,
        }
    }
}

pub(super) async fn status(remote: &Remote) -> anyhow::Result<Status> {
    let status: Status = inquire(remote, PATH).await?;
    ensure!(status.revision > 0, NO_FLEET);
    if status.machines.is_empty() || status.machines.iter().any(|machine| machine.report.is_some()) {
        return Ok(status);
    }
    let fleet = read(remote).await?;
    Ok(Status::of(&fleet, ask_all(&fleet, None).await))
}

async fn way(remote: &Remote, client: SocketAddr) -> anyhow::Result<Way> {
    let path = format!("{PATH}/flows/{}", encoded(&client.to_string()));
    let way: Way = inquire(remote, &path).await?;
    if way.answered > 0 {
        return Ok(way);
    }
    let fleet = read(remote).await?;
    Ok(Way::of(client, ask_all(&fleet, Some(client)).await))
}

async fn change(remote: &Remote, change: Change, address: IpAddr) -> anyhow::Result<Changed> {
    let (method, path) = match &change {
        Change::Drain { deadline_ms } => {
            let within = deadline_ms.map(|at_ms| format!("?deadline={}ms", at_ms.saturating_sub(clock::wall_ms())));
            (Method::POST, format!("{PATH}/machines/{address}/drain{}", within.unwrap_or_default()))
        }
        Change::Set(HostSettings { weight, limit, services }) => {
            let numbers = [("weight", weight), ("limit", limit)].map(|(name, it)| it.map(|it| format!("{name}={it}")));
            let serve = services.as_ref().map(|services| format!("serve={}", encoded(&services.join(","))));
            let query = Vec::from_iter(numbers.into_iter().chain([serve]).flatten()).join("&");
            (Method::POST, format!("{PATH}/machines/{address}/settings?{query}"))
        }
        Change::Reset => (Method::DELETE, format!("{PATH}/machines/{address}/settings")),
        Change::Undrain => (Method::POST, format!("{PATH}/machines/{address}/undrain")),
        Change::Remove => (Method::DELETE, format!("{PATH}/machines/{address}")),
    };
    // A second removal would hit a machine that has joined again, and a late drain would undo a later undrain.
    remote.http_patiently(method, &path, Repeat::Never).await
}

/// Sends a request for which the node asks the machines. The time that they may take does not count towards `--timeout`.
async fn inquire<T: DeserializeOwned>(remote: &Remote, path: &str) -> anyhow::Result<T> {
    let patient = Remote { timeout: remote.timeout.saturating_add(INQUIRY_TIMEOUT), ..remote.clone() };
    patient.http_patiently(Method::GET, path, Repeat::Harmless).await
}

pub(super) async fn read(remote: &Remote) -> anyhow::Result<StoredFleet> {
    FleetStore::new(&remote.cluster()).read().await?.context(NO_FLEET)
}
