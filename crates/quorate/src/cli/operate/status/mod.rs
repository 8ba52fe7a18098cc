//! `quorate status`: shows every endpoint, side by side.

pub(super) mod can_lose;
mod clusters;
pub(super) mod workflows;

use std::collections::BTreeSet;
use std::error::Error as _;
use std::time::Duration;

use anyhow::bail;
use quorate_cluster_client::{Error, START};
use quorate_command_line::{Line, Remote, Table, left, right};
use quorate_etcd_messages::etcdserverpb as pb;
use quorate_etcd_messages::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_etcd_messages::metadata::TAKES_NO_REVISION;
use quorate_gateway::v1::{CHAINS_PATH, CanLose, ChainList, SETTINGS_PATH};
use quorate_node::settings::Overview;
use serde::Serialize;
use tonic::metadata::MetadataValue;

use super::{chain, settings};

/// How long a node that has told its status may take to say what it knows of its cluster.
const DETAILS_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default, Serialize)]
struct Row {
    endpoint: String,
    /// The place of the node in the chain.
    #[serde(skip_serializing_if = "Option::is_none")]
    place: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<pb::StatusResponse>,
    /// The same for all endpoints of a cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    can_lose: Option<CanLose>,
    /// What an operator should look at.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

/// Runs `quorate status`.
///
/// # Errors
/// When no node tells its status.
pub async fn status(remote: &Remote) -> anyhow::Result<()> {
    let (mut rows, mut refusal) = (Vec::new(), None);
    for endpoint in remote.endpoints.iter() {
        let mut row = Row { endpoint: endpoint.clone(), ..Row::default() };
        match status_of(remote, endpoint).await {
            Ok(status) => row.status = Some(status),
            Err(error) => {
                row.error = Some(error.to_string());
                // A status without a source is the node's own answer, which may ask for a login.
                if error.status().is_some_and(|status| status.source().is_none()) {
                    refusal = row.error.clone();
                }
            }
        }
        rows.push(row);
    }
    add_warnings(remote, &mut rows).await;
    remote.output.print(&rows, || lines(&rows))?;
    if rows.iter().all(|row| row.status.is_none()) {
        match refusal {
            Some(why) => bail!("no node tells its status: {why}"),
            None => bail!("no node answers. {START}"),
        }
    }
    Ok(())
}

/// Asks the nodes that answered about their clusters.
async fn add_warnings(remote: &Remote, rows: &mut [Row]) {
    let patience = remote.timeout;
    let remote = Remote { timeout: remote.timeout.min(DETAILS_TIMEOUT), ..remote.clone() };
    let mut rows: Vec<_> = rows.iter_mut().filter(|row| row.status.is_some()).collect();
    let endpoints: Vec<_> = rows.iter().map(|row| row.endpoint.clone()).collect();
    let lists = remote.http_each::<ChainList>(&endpoints, CHAINS_PATH).await;
    add_places(&mut rows, &lists);
    let claims = rows.iter().zip(&lists).filter_map(|(row, list)| {
        let cluster_id = row.status.as_ref()?.header?.cluster_id;
        Some(clusters::ClusterView { endpoint: &row.endpoint, cluster_id, list: list.as_ref() })
    });
    let verdict = match clusters::warning(&claims.collect::<Vec<_>>()) {
        // The chains of several clusters cannot be judged together.
        Some(warning) => chain::Verdict { warnings: vec![warning], can_lose: None },
        None => {
            let answers = endpoints.iter().zip(&lists).filter_map(|(endpoint, list)| Some((endpoint, list.as_ref()?)));
            chain::verdict(&remote, patience, &answers.collect::<Vec<_>>()).await
        }
    };
    let overviews = remote.http_each::<Overview>(&endpoints, SETTINGS_PATH).await;
    for (row, overview) in rows.iter_mut().zip(&overviews) {
        row.can_lose.clone_from(&verdict.can_lose);
        row.warnings.extend(verdict.warnings.clone());
        row.warnings.extend(overview.iter().flat_map(|own| settings::warnings(own, overviews.iter().flatten())));
    }
}

/// Takes all places in a cluster from the newest list. A node that has just returned still believes in its old place.
fn add_places(rows: &mut [&mut Row], lists: &[Option<ChainList>]) {
    let headers: Vec<_> =
        rows.iter().map(|row| row.status.as_ref().and_then(|status| status.header).unwrap_or_default()).collect();
    for (row, header) in rows.iter_mut().zip(&headers) {
        let of_cluster = headers.iter().zip(lists).filter(|(other, _)| other.cluster_id == header.cluster_id);
        let newest = of_cluster.filter_map(|(_, list)| list.as_ref()).max_by_key(|list| list.revision);
        let node = u32::try_from(header.member_id).ok();
        row.place = newest.zip(node).map(|(list, node)| list.places().get(&node).copied().unwrap_or("none"));
    }
}

async fn status_of(remote: &Remote, endpoint: &str) -> Result<pb::StatusResponse, Error> {
    let mut maintenance = MaintenanceClient::new(remote.cluster().connect_to(endpoint).await?);
    let mut request = remote.request(pb::StatusRequest {});
    request.metadata_mut().insert(TAKES_NO_REVISION, MetadataValue::from_static("true"));
    Ok(maintenance.status(request).await.map_err(Error::of_read)?.into_inner())
}

fn lines(rows: &[Row]) -> Vec<Line> {
    let numbers = ["member", "place", "revision", "applied", "bytes"].map(right);
    let mut table = Table::new(&[&[left("endpoint")][..], &numbers, &[left("problems")]].concat());
    for Row { endpoint, place, error, status, .. } in rows {
        let Some(status) = status else {
            table.row(&[endpoint, &"", &"", &"", &"", &"", &error.as_deref().unwrap_or("does not answer")]);
            continue;
        };
        let header = status.header.unwrap_or_default();
        let member = format!("{:x}", header.member_id);
        let place = place.unwrap_or("?");
        let problems = Vec::from_iter(status.errors.iter().map(|error| error.trim_end())).join("  ");
        let pb::StatusResponse { raft_applied_index: applied, db_size: bytes, .. } = status;
        table.row(&[endpoint, &member, &place, &header.revision, applied, bytes, &problems]);
    }
    let warnings: BTreeSet<_> = rows.iter().flat_map(|row| &row.warnings).collect();
    let mut lines = table.lines();
    lines.extend(rows.iter().find_map(|row| can_lose::answer(row.can_lose.as_ref()?)).map(Line::from));
    lines.extend(warnings.iter().map(|warning| format!("warning: {warning}").into()));
    lines
}
