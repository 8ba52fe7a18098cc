//! Scheduled backups and snapshots.
//!
//! Rejected: one list for all nodes. Nodes cannot tell whether two folders of the same name are one.

use std::time::Duration;

use http::header;
use quorate_frontend::Answers;
use quorate_frontend::snapshot::{Backup, ScheduleStatus, SnapshotError};
use quorate_model::NodeId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tonic::Status;

use super::admin::unless_unknown;
use super::content::{Raw, Reply, Served};
use super::page;
use super::parameter::{LIMIT, query};
use super::permission::Needs;
use super::request::Head;
use super::request::{Query, text};
use super::route::routes;
use crate::download;
use crate::refusal::{Code, Refused};
use crate::service::Services;
use crate::survey::{Question, SilentNode, ask, ask_all};
use quorate_etcd::rpc::Rpc;

/// The path of the list of backups.
pub const PATH: &str = "/v1/backups";
/// The path of the list of schedules.
pub const SCHEDULES_PATH: &str = "/v1/backups/schedules";
/// How long a node may take to say what it has in memory, and to list its destination.
const STATUS_MAX: Duration = Duration::from_secs(1);
const LISTING_MAX: Duration = Duration::from_secs(7);

routes! {
    |services, name, head, body|

    /// List the scheduled backups at the destination of a node, newest first.
    listBackups: GET "/v1/backups" -> BackupList {
        needs: Needs::SeeAllNodes,
        run: list(services, head),
        parameters: &[
            query("node", "By default the first node that has a schedule.").at_least(1),
            LIMIT,
            query("before", "The last name of the page before."),
        ],
    }

    /// Show the schedule of each node's backups, and how its last attempt ended.
    ///
    /// Answer: the schedules. Times are in milliseconds since 1970, and counts begin when the node starts.
    listBackupSchedules: GET "/v1/backups/schedules" -> ScheduleList {
        needs: Needs::SeeAllNodes,
        run: list_schedules(services),
    }

    /// Save all keyspaces, users and roles as a file.
    ///
    /// Needs the role `root`. The answer begins when the node has assembled the file.
    saveSnapshot: POST "/v1/snapshot" -> Raw {
        needs: Needs::AsFor(Rpc::Snapshot),
        run: snapshot(services, head),
        parameters: &[query("without", "Keyspaces whose keys are left out, with commas between.")],
    }
}

/// The schedules of all nodes.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ScheduleList {
    /// One for each node that has one.
    pub schedules: Vec<ScheduleRow>,
    /// The nodes that did not say whether they have one.
    pub unanswered: Vec<SilentNode>,
}

/// The schedule of one node.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ScheduleRow {
    /// The number of the node.
    pub node: u32,
    /// The schedule, and how its backups have gone.
    #[serde(flatten)]
    pub status: ScheduleStatus,
}

/// A page of the backups at one destination.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct BackupList {
    /// The node whose destination it is; `None` if no node has a schedule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<u32>,
    /// The backups, newest first.
    pub backups: Vec<Backup>,
    /// How many all pages have.
    pub count: usize,
    /// The path of the page with older ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// Asks a node for its schedule.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct OwnSchedule {}

impl Question for OwnSchedule {
    const NAME: &'static str = "backup-schedule";
    type Answer = Option<ScheduleStatus>;

    async fn answer(self, services: &Services) -> Result<Self::Answer, String> {
        Ok(services.frontend().snapshots.schedule())
    }
}

/// Asks a node for the newest backups whose names come before this one.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct OwnBackups {
    before: Option<String>,
    limit: usize,
}

impl Question for OwnBackups {
    const NAME: &'static str = "backups";
    type Answer = BackupList;

    async fn answer(self, services: &Services) -> Result<BackupList, String> {
        let mut backups = services.frontend().snapshots.list().await.map_err(|error| error.to_string())?;
        let count = backups.len();
        backups.retain(|backup| self.before.as_ref().is_none_or(|before| backup.name < *before));
        backups.sort_by(|one, other| other.name.cmp(&one.name));
        backups.truncate(self.limit);
        Ok(BackupList { backups, count, ..BackupList::default() })
    }
}

async fn list_schedules(services: &Services) -> Served<ScheduleList> {
    Ok(Reply::of(&schedules(services).await))
}

/// Asks all nodes for their schedules.
async fn schedules(services: &Services) -> ScheduleList {
    let answers = ask_all(services, OwnSchedule {}, STATUS_MAX).await;
    let rows = answers.answered.into_iter().filter_map(|(node, status)| Some(ScheduleRow { node, status: status? }));
    ScheduleList { schedules: rows.collect(), unanswered: answers.unanswered }
}

async fn list(services: &Services, head: &Head) -> Served<BackupList> {
    let query = Query::of(head)?;
    let limit = page::limit(&query)? as usize;
    let node = match query.number("node", 1..=u32::MAX.into())? {
        Some(node) => Some(node as u32),
        None => first_with_schedule(services).await?,
    };
    let Some(node) = node else { return Ok(Reply::of(&BackupList::default())) };
    let question = OwnBackups { before: query.get("before").map(|name| text(name)), limit: limit + 1 };
    let mut list = match ask(services, NodeId(node), question, LISTING_MAX).await {
        Ok(list) => list,
        Err(why) => {
            let failure = Refused::unavailable(format!("node {node} cannot list its backups: {why}"));
            return Err(unless_unknown(services.frontend(), NodeId(node), failure).await);
        }
    };
    list.node = Some(node);
    if list.backups.len() > limit {
        list.backups.truncate(limit);
        let next = page::next(PATH, &query, "before", list.backups[limit - 1].name.as_bytes());
        list.next = Some(if query.get("node").is_some() { next } else { format!("{next}&node={node}") });
    }
    Ok(Reply::of(&list))
}

/// A silent node may be the one that has the schedule, so an empty list would be a guess.
async fn first_with_schedule(services: &Services) -> Result<Option<u32>, Refused> {
    let ScheduleList { schedules, unanswered } = schedules(services).await;
    match (schedules.first(), unanswered.first()) {
        (None, Some(SilentNode { node, reason, .. })) => Err(Refused::unavailable(format!(
            "it is not known whether node {node} schedules backups, and no other node does: {reason}"
        ))),
        (first, _) => Ok(first.map(|row| row.node)),
    }
}

/// Takes a snapshot, and answers with the file.
async fn snapshot(services: &Services, head: &Head) -> Served<Raw> {
    let query = Query::of(head)?;
    let without = query.get("without").map(|names| text(names)).unwrap_or_default();
    let without = Vec::from_iter(without.split_terminator(',').map(str::to_owned));
    let mut file = services.frontend().snapshots.take(&without).await.map_err(|error| match error {
        SnapshotError::Cluster(error) => error.into(),
        SnapshotError::Disk(_) => Refused(Code::NoSpace, error.to_string()),
        error => Refused::conflict(error.to_string()),
    })?;
    let (name, bytes) = (format!("snapshot-r{}.db", file.revision.0), file.remaining_bytes);
    let pieces = Answers::of(|sender| async move {
        while file.remaining_bytes > 0 {
            let piece = file.read().await.map_err(|error| Status::internal(error.to_string()))?;
            download::send(&sender, piece).await?;
        }
        Ok(())
    });
    let mut response = download::response("application/octet-stream", &name, pieces);
    response.headers_mut().insert(header::CONTENT_LENGTH, bytes.into());
    Ok(response.into())
}
