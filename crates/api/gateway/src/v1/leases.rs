//! `/v1/leases`: grants, renews, lists, shows and revokes leases. The permissions are those of etcd's calls.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use http::request::Parts;
use quorate_etcd::rpc::Rpc;
use quorate_frontend::{Error, Frontend, Granted, Request};
use quorate_kv::{LeaseId, lease};
use quorate_node::keyspace::LeaseTime;
use quorate_node::parse;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout_at};
use tonic::body::Body;

use super::error::Refused;
use super::kv::{counted, text_or_base64};
use super::page;
use super::request::{Query, parse_json, read_body, text};
use crate::pages::to_json;
use crate::service::Services;

/// The path of the leases.
pub const PATH: &str = "/v1/leases";
/// The longest request for a lease.
const WISH_BYTES_MAX: usize = 1 << 10;
/// For how many leases the head is asked at once, and how long a list waits for all of their times.
const TIMES_AT_ONCE: usize = 128;
const TIMES_WITHIN: Duration = Duration::from_secs(3);

/// A request for a lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LeaseWish {
    /// How long it is to last from each renewal on. The node raises this to whole seconds, and to its shortest term.
    pub term_ms: u64,
}

/// A lease that was granted or renewed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct GrantedLease {
    /// In hexadecimal.
    pub lease: String,
    /// How long it lasts, counted from before the request.
    pub term_ms: i64,
}

/// A lease and its times.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LeaseRow {
    /// In hexadecimal.
    pub lease: String,
    /// How long it lasts from each renewal on.
    pub term_ms: i64,
    /// Left out if the head was not asked or did not tell, or if the lease has just ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub left_ms: Option<i64>,
}

/// A page of all leases.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LeasePage {
    /// Of all pages together.
    pub count: u64,
    /// In the order of their ids.
    pub leases: Vec<LeaseRow>,
    /// The path of the next page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// A lease with a page of its keys.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ShownLease {
    /// The lease.
    #[serde(flatten)]
    pub row: LeaseRow,
    /// In the order of their bytes.
    pub keys: Vec<LeasedKey>,
    /// The keyspaces that did not answer.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unreached: BTreeSet<String>,
    /// The path of the next page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// A key of a lease.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LeasedKey {
    /// The key, if it is UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The key, if it is not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_base64: Option<String>,
}

pub(super) async fn grant(services: &Services, head: &Parts, body: Body) -> Result<String, Refused> {
    Query::of(head, &[])?;
    let body = read_body(body, WISH_BYTES_MAX).await?;
    let wish: LeaseWish = parse_json(&body)?;
    let frontend = services.frontend();
    let term_s = lease::term_s(wish.term_ms.div_ceil(1_000).cast_signed(), frontend.limits.lease_ttl_min_s);
    let term_s = term_s.map_err(|_| Refused::bad_request(format!("a lease lasts at most {} s", lease::TERM_S_MAX)))?;
    let (call, grant) =
        (services.call(), Request::GrantLease { id: LeaseId(0), term_ms: term_s * 1_000, prolongs: false });
    let (_, id, term_ms) = counted(services, Rpc::LeaseGrant, frontend.gate.ask::<Granted>(&call, grant)).await?;
    Ok(to_json(&GrantedLease { lease: format!("{:x}", id.0), term_ms }))
}

pub(super) async fn renew(services: &Services, id: &str, head: &Parts) -> Result<String, Refused> {
    Query::of(head, &[])?;
    let id = id_of(id)?;
    let lease = format!("{:x}", id.0);
    let (_, term_ms) = services.frontend().gate.keep_alive(&services.call(), id).await?;
    let term_ms =
        term_ms.ok_or_else(|| Refused::not_found(format!("lease {lease} is gone: it ran out or was revoked")))?;
    Ok(to_json(&GrantedLease { lease, term_ms }))
}

pub(super) async fn list(services: &Services, head: &Parts) -> Result<String, Refused> {
    let query = Query::of(head, &["after", "limit", "terms_only"])?;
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
    let times = if query.flag("terms_only")? { vec![None; ids.len()] } else { times(frontend, &ids).await };
    let rows = terms.into_iter().zip(times).map(|((lease, term_ms), time)| LeaseRow {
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
        let asked: Vec<_> = some.iter().map(|lease| frontend.gate.remaining(*lease)).collect();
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
        let time = frontend.gate.remaining(id).await?.ok_or(Error::LeaseNotFound)?;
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
