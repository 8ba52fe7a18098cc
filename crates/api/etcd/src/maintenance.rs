//! The Maintenance service: status, alarms, snapshots, checksums, and changing the leader.

use std::time::Duration;

use quorate_control::swami::{self, Refusal};
use quorate_kv::{Alarm, AlarmKind, Revision};
use quorate_model::NodeId;
use quorate_protocols::chain::ChangeError;
use tokio::time::timeout;
use tonic::Status;

use super::convert::{self, header};
use crate::call::{Answer, CallContext};
use crate::errors::{self, EtcdError, OrStatus};
use quorate_etcd_messages::metadata::TAKES_NO_REVISION;
use quorate_etcd_messages::{cluster_version, etcdserverpb as pb};
use quorate_frontend::auth::Action;
use quorate_frontend::snapshot::{STALL_MAX, SnapshotError};
use quorate_frontend::{Answers, Call, Checksum, Error, Fits, Health, Maintenance, Reply, Request};
use quorate_node::keyspace::View;

/// The metadata of a Snapshot call that names a keyspace to leave out. It may be repeated.
pub const WITHOUT_KEYSPACE: &str = "quorate-without-keyspace";

/// How often to check whether this node knows the new leader.
const MOVED_LOOK: Duration = Duration::from_millis(5);

/// How long the status of a node that is no member waits for a member: three round trips of 300 ms.
const MEMBER_WITHIN: Duration = Duration::from_secs(1);

pub async fn alarm(cx: &CallContext, request: pb::AlarmRequest) -> Answer<pb::AlarmResponse> {
    use pb::alarm_request::AlarmAction;
    let call = cx.call_under_leader()?;
    let action = if request.action() == AlarmAction::Get { Action::Use } else { Action::Administer("Alarm") };
    cx.frontend.gate.authorize(&call, action).await.or_status()?;
    let (id, kind) = (request.member_id, kind(request.alarm()));
    let is_wanted = |alarm: &Alarm| (id == 0 || alarm.member == id) && kind.is_none_or(|kind| alarm.kind == kind);
    let (revision, alarms) = match (request.action(), kind) {
        (AlarmAction::Get, _) => cx.frontend.alarms.list(&is_wanted).await.or_status()?,
        (AlarmAction::Activate, Some(kind)) => {
            cx.frontend.alarms.raise(Alarm { member: id, kind }).await.or_status()?
        }
        (AlarmAction::Deactivate, Some(_)) => cx.frontend.alarms.lower(&is_wanted).await.or_status()?,
        (AlarmAction::Activate | AlarmAction::Deactivate, None) => {
            cx.frontend.alarms.list(&|_| false).await.or_status()?
        }
    };
    let alarms = alarms.into_iter().map(member).collect();
    Ok(pb::AlarmResponse { header: cx.header(revision), alarms })
}

/// The health of this node, once it knows a revision. The revision of a status never goes back, so a node that has known none since its start
/// reads one first, or refuses the call. etcd lets its clients wait that long too.
async fn health_with_revision(cx: &CallContext) -> Answer<Health> {
    let health = cx.frontend.leader.health().await.or_status()?;
    let knows_revision = health.view.is_some() || cx.frontend.keyspace.highest_revision(Revision(0)) > Revision(0);
    if knows_revision || cx.metadata.contains_key(TAKES_NO_REVISION) {
        return Ok(health);
    }
    let (revision, _) = cx.frontend.alarms.of_a_member().await.map_err(|_| errors::status(&Error::NoLeader))?;
    let _: Revision = cx.frontend.keyspace.highest_revision(revision);
    cx.frontend.leader.health().await.or_status()
}

/// The status of this node.
pub async fn status(cx: &CallContext, _: pb::StatusRequest) -> Answer<pb::StatusResponse> {
    let Health { status, view, problem } = health_with_revision(cx).await?;
    let (stored, has_leader) = match &view {
        Some(view) => (Some((view.revision(), view.alarms())), cx.frontend.leader.has_leader()),
        // A node without a current copy serves what the members have.
        None => {
            let stored = timeout(MEMBER_WITHIN, cx.frontend.alarms.of_a_member()).await.ok().and_then(Result::ok);
            let is_answered = stored.is_some();
            (stored, is_answered)
        }
    };
    let (revision, alarms) = stored.unwrap_or_default();
    let revision = cx.frontend.keyspace.highest_revision(revision);
    let leader = if has_leader { status.head } else { 0 };
    let mut errors = Vec::from_iter(problem.map(|problem| format!("quorate: {problem}")));
    errors.extend(alarms.into_iter().map(text));
    if leader == 0 {
        errors.push(errors::text(&Error::NoLeader));
    }
    // Tools divide by both sizes.
    let bytes = convert::wire(view.as_ref().map_or(0, View::bytes_in_use)).max(1);
    let quota_bytes =
        Some(cx.frontend.quota_bytes()).filter(|bytes| *bytes > 0).unwrap_or(cx.frontend.limits.disk_bytes);
    let (header, version) = (header(&cx.frontend, revision), cx.frontend.etcd_version());
    Ok(pb::StatusResponse {
        header: Some(header),
        version: version.to_owned(),
        db_size: bytes,
        leader,
        raft_index: status.log_index,
        raft_term: header.raft_term,
        raft_applied_index: status.applied_index,
        errors,
        db_size_in_use: bytes,
        is_learner: cx.frontend.is_learner(),
        storage_version: cluster_version(version),
        db_size_quota: convert::wire(quota_bytes),
        downgrade_info: Some(pb::DowngradeInfo::default()),
    })
}

pub async fn defragment(cx: &CallContext, _: pb::DefragmentRequest) -> Answer<pb::DefragmentResponse> {
    let _: Revision = maintain(cx, Maintenance::Defragment).await?;
    // etcd sends no header in this answer, and its Rust client relies on that.
    Ok(pb::DefragmentResponse { header: None })
}

pub async fn hash(cx: &CallContext, _: pb::HashRequest) -> Answer<pb::HashResponse> {
    let Checksum { revision, hash, .. } = maintain(cx, Maintenance::Hash).await?;
    Ok(pb::HashResponse { header: cx.header(revision), hash })
}

pub async fn hash_kv(cx: &CallContext, request: pb::HashKvRequest) -> Answer<pb::HashKvResponse> {
    let at = convert::revision(request.revision);
    let Checksum { revision, compacted, hash } = maintain(cx, Maintenance::HashHistory(at)).await?;
    Ok(pb::HashKvResponse {
        header: cx.header(revision),
        hash,
        compact_revision: if compacted == Revision(0) { -1 } else { convert::wire(compacted.0) },
        hash_revision: convert::wire(if at == Revision(0) { revision } else { at }.0),
    })
}

/// Asks the default keyspace. The gateway has checked that the sender may make the call.
async fn maintain<T: Fits<Reply>>(cx: &CallContext, request: Maintenance) -> Answer<T> {
    cx.frontend.gate.ask(&Call::of_node(), Request::Maintain(0, request)).await.or_status()
}

/// Takes a snapshot, and sends it in pieces.
pub async fn snapshot(cx: &CallContext, _: pb::SnapshotRequest) -> Answer<Answers<pb::SnapshotResponse, Status>> {
    // Once more, since the message may arrive long after the headers that were checked.
    cx.frontend.gate.authorize(&cx.call()?, Action::Administer("Snapshot")).await.or_status()?;
    let without = cx.metadata.get_all(WITHOUT_KEYSPACE).into_iter();
    let without: Vec<_> = without.filter_map(|name| name.to_str().ok()).map(str::to_owned).collect();
    let frontend = cx.frontend.clone();
    Ok(Answers::of(|sender| async move {
        let mut file = frontend.snapshots.take(&without).await.map_err(snapshot_status)?;
        let header = Some(header(&frontend, file.revision));
        while file.remaining_bytes > 0 {
            let (blob, remaining_bytes) = (file.read().await.map_err(snapshot_status)?, file.remaining_bytes);
            let version = cluster_version(frontend.etcd_version());
            let response = pb::SnapshotResponse { header, remaining_bytes, blob, version };
            let sent = timeout(STALL_MAX, sender.send(response)).await;
            sent.map_err(|_| Error::AnswerNotRead).or_status()?.or_status()?;
        }
        Ok(())
    }))
}

pub async fn move_leader(cx: &CallContext, request: pb::MoveLeaderRequest) -> Answer<pb::MoveLeaderResponse> {
    let target = request.target_id;
    let node = u32::try_from(target).map_err(|_| EtcdError::BadTransferee)?;
    let command = swami::Command::Lead { chain: 0, node: NodeId(node) };
    match cx.frontend.topology.decide(command).await.or_status()? {
        swami::Answer::Refused(Refusal::Unfit(ChangeError::Leads(_))) => {} // the node is the leader already
        swami::Answer::Refused(refusal @ Refusal::NoChain) => {
            return Err(Status::failed_precondition(format!("quorate: {refusal}")));
        }
        swami::Answer::Refused(_) => return Err(EtcdError::BadTransferee.into()),
        _ => {}
    }
    let moved = async {
        while cx.frontend.keyspace.status().await.is_ok_and(|status| status.head != target) {
            tokio::time::sleep(MOVED_LOOK).await;
        }
    };
    timeout(cx.frontend.keyspace.patience(), moved).await.map_err(|_| Error::TimedOut).or_status()?;
    Ok(pb::MoveLeaderResponse { header: cx.header(Revision(0)) })
}

/// No release of etcd can open the data, so there is no valid target.
pub async fn downgrade(_: &CallContext, request: pb::DowngradeRequest) -> Answer<pb::DowngradeResponse> {
    let cancels = request.action() == pb::downgrade_request::DowngradeAction::Cancel;
    Err(if cancels { EtcdError::NoDowngrade } else { EtcdError::BadDowngradeTarget }.into())
}

/// Only the cluster's own errors may be `Unavailable`: etcd's client repeats such a call many times before it shows the reason.
fn snapshot_status(error: SnapshotError) -> Status {
    match error {
        SnapshotError::Cluster(error) => errors::status(&error),
        error => Status::failed_precondition(format!("quorate: {error}")),
    }
}

fn kind(kind: pb::AlarmType) -> Option<AlarmKind> {
    match kind {
        pb::AlarmType::None => None,
        pb::AlarmType::Nospace => Some(AlarmKind::NoSpace),
        pb::AlarmType::Corrupt => Some(AlarmKind::Corrupt),
    }
}

fn member(alarm: Alarm) -> pb::AlarmMember {
    let kind = match alarm.kind {
        AlarmKind::NoSpace => pb::AlarmType::Nospace,
        AlarmKind::Corrupt => pb::AlarmType::Corrupt,
    };
    pb::AlarmMember { member_id: alarm.member, alarm: kind as i32 }
}

/// The text of an alarm, as etcd prints it.
fn text(alarm: Alarm) -> String {
    format!("memberID:{} alarm:{} ", alarm.member, member(alarm).alarm().as_str_name())
}
