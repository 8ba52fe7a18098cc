//! `/v1/leases`: lists leases with their times, shows one with its keys, and revokes it. The permissions are those of etcd's calls.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use http::request::Parts;
use quorate_etcd::rpc::Rpc;
use quorate_frontend::{Error, Frontend, Request};
use quorate_kv::LeaseId;
use quorate_node::keyspace::LeaseTime;
use quorate_node::parse;
use serde::Serialize;
use tokio::time::{Instant, timeout_at};

use super::error::Refused;
use super::kv::{counted, text_or_base64};
use super::page;
use super::request::{Query, text};
use crate::pages::to_json;
use crate::service::Services;

const PATH: &str = "/v1/leases";
/// For how many leases the head is asked at once, and how long a list waits for all of their times.
const TIMES_AT_ONCE: usize = 128;
const TIMES_WITHIN: Duration = Duration::from_secs(3);

#[derive(Serialize)]
struct LeaseRow {
    lease: String,
    term_ms: i64,
    /// Left out if the head did not tell, or if the lease has just ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    left_ms: Option<i64>,
}

#[derive(Serialize)]
struct LeasePage {
    /// Of all pages together.
    count: u64,
    leases: Vec<LeaseRow>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

#[derive(Serialize)]
struct ShownLease {
    #[serde(flatten)]
    row: LeaseRow,
    keys: Vec<LeasedKey>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    unreached: BTreeSet<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

#[derive(Serialize)]
struct LeasedKey {
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
}

pub(super) async fn list(services: &Services, head: &Parts) -> Result<String, Refused> {
    let query = Query::of(head, &["after", "limit"])?;
    let limit = page::limit(&query)?;
    let after = query.get("after").map(|after| id_of(&text(after))).transpose()?;
    let (frontend, call) = (services.frontend(), services.call());
    // The first lease may be `after` itself, and one beyond the page shows that more follow.
    let reading = frontend.gate.leases(&call, after.unwrap_or(LeaseId(i64::MIN)), limit + 2);
    let (count, mut terms) = counted(services, Rpc::LeaseLeases, reading).await?;
    terms.retain(|(lease, _)| Some(*lease) != after);
    let more = terms.len() > limit as usize;
    terms.truncate(limit as usize);

    let ids: Vec<_> = terms.iter().map(|(lease, _)| *lease).collect();
    let rows = terms.into_iter().zip(times(frontend, &ids).await).map(|((lease, term_ms), time)| LeaseRow {
        lease: format!("{:x}", lease.0),
        term_ms,
        left_ms: time.map(|time| time.remaining_ms),
    });
    let leases: Vec<_> = rows.collect();
    let next = leases.last().filter(|_| more).map(|last| page::next(PATH, &query, "after", last.lease.as_bytes()));
    Ok(to_json(&LeasePage { count, leases, next }))
}

/// The time of each lease; `None` for one that has ended, or about which the head did not answer soon.
pub(super) async fn times(frontend: &Frontend, leases: &[LeaseId]) -> Vec<Option<LeaseTime>> {
    let (deadline, mut times) = (Instant::now() + TIMES_WITHIN, Vec::new());
    for some in leases.chunks(TIMES_AT_ONCE) {
        let asked: Vec<_> = some.iter().map(|lease| frontend.keyspace.remaining(*lease)).collect();
        let Ok(answers) = timeout_at(deadline, join_all(asked)).await else { break };
        times.extend(answers.into_iter().map(|answer| answer.ok().flatten()));
    }
    times.resize_with(leases.len(), || None);
    times
}

pub(super) async fn show(services: &Services, id: &str, head: &Parts) -> Result<String, Refused> {
    let id = id_of(id)?;
    let query = Query::of(head, &["after", "limit"])?;
    let (limit, frontend, call) = (page::limit(&query)?, services.frontend(), services.call());
    let reading = async {
        let time = frontend.keyspace.remaining(id).await?.ok_or(Error::LeaseNotFound)?;
        Ok((time, frontend.gate.lease_keys(&call, id, page::first_after(&query), limit).await?))
    };
    let (time, found) = counted(services, Rpc::LeaseTimeToLive, reading).await?;

    let lease = format!("{:x}", id.0);
    let last = found.keys.last().filter(|_| found.more);
    let next = last.map(|last| page::next(&format!("{PATH}/{lease}"), &query, "after", last));
    let keys = found.keys.iter().map(text_or_base64).map(|(key, key_base64)| LeasedKey { key, key_base64 }).collect();
    let row = LeaseRow { lease, term_ms: time.granted_ms, left_ms: Some(time.remaining_ms) };
    Ok(to_json(&ShownLease { row, keys, unreached: found.unreached, next }))
}

pub(super) async fn revoke(services: &Services, id: &str, head: &Parts) -> Result<String, Refused> {
    Query::of(head, &[])?;
    let (call, revoke) = (services.call(), Request::RevokeLease(id_of(id)?));
    counted(services, Rpc::LeaseRevoke, services.frontend().gate.answer(&call, revoke)).await?;
    Ok("{}".to_owned())
}

fn id_of(text: &str) -> Result<LeaseId, Refused> {
    parse::lease(text).map_err(Refused::bad_request)
}
