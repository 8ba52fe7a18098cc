//! `/v1/leases`: grants, renews, lists, shows and revokes leases. The permissions are those of etcd's calls.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_etcd::rpc::Rpc;
use quorate_frontend::{Error, Frontend, Granted, Request};
use quorate_kv::{LeaseId, lease};
use quorate_node::keyspace::LeaseTime;
use quorate_node::parse;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout_at};

use super::content::{Empty, Reply, Sent, Served};
use super::kv::{counted, text_or_base64};
use super::page;
use super::parameter::{AFTER, LIMIT, Parameter, in_path, query};
use super::permission::Needs;
use super::request::Head;
use super::request::{Query, text};
use super::route::Rate;
use super::route::routes;
use crate::refusal::{Code, Refused};
use crate::service::Services;

/// The path of the leases.
pub const PATH: &str = "/v1/leases";
/// The longest request for a lease.
const WISH_BYTES_MAX: usize = 1 << 10;
/// For how many leases the head is asked at once, and how long a list waits for all of their times.
const TIMES_AT_ONCE: usize = 128;
const TIMES_WITHIN: Duration = Duration::from_secs(3);

const LEASE: Parameter = in_path("lease", "The lease, in hexadecimal.");

routes! {
    |services, name, head, body|

    /// List leases.
    ///
    /// In the order of their ids as signed numbers. The caller must be allowed to read the keys of all leases.
    listLeases: GET "/v1/leases" -> LeasePage {
        needs: Needs::Login,
        run: list(services, head),
        parameters: &[
            query("after", "The last lease of the page before."),
            query("terms_only", "Leave `left_ms` out, for which the node asks the head about each lease.").flag(),
            LIMIT,
        ],
    }

    /// Make a lease.
    ///
    /// Any user may. A request that is sent twice makes two leases.
    grantLease: POST "/v1/leases" (NewLease) -> GrantedLease {
        needs: Needs::Login,
        run: grant(services, head, body),
        example: r#"{"term_ms": 60000}"#,
    }

    /// Renew a lease.
    ///
    /// Three times in its term, or more often. A lease that has ended is answered with 404.
    renewLease: POST "/v1/leases/{lease}/renew" -> GrantedLease {
        needs: Needs::Login,
        run: renew(services, name, head),
        rate: Rate::Free,
        parameters: &[LEASE],
    }

    /// Show a lease and its keys.
    ///
    /// The keys are from all keyspaces, in the order of their bytes. A lease that has ended is answered with 404.
    showLease: GET "/v1/leases/{lease}" -> ShownLease {
        needs: Needs::Login,
        run: show(services, name, head),
        parameters: &[LEASE, AFTER, LIMIT],
    }

    /// End a lease and delete its keys.
    ///
    /// A lease that has ended is answered with 404.
    revokeLease: DELETE "/v1/leases/{lease}" -> Empty {
        needs: Needs::Login,
        run: revoke(services, name, head),
        rate: Rate::Free,
        parameters: &[LEASE],
    }
}

/// A request for a lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewLease {
    /// How long it is to last from each renewal on. The node raises this to whole seconds, and to its shortest term.
    pub term_ms: u64,
}

/// A lease that was granted or renewed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GrantedLease {
    /// In hexadecimal.
    pub lease: String,
    /// How long it lasts, counted from before the request.
    pub term_ms: i64,
}

/// A lease and its times.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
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
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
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
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ShownLease {
    /// The lease.
    #[serde(flatten)]
    pub row: LeaseRow,
    /// In the order of their bytes.
    pub keys: Vec<LeasedKey>,
    /// The keyspaces that did not answer, and whose part is missing; only those that the caller may see or read. Left out if there are none.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unreached: BTreeSet<String>,
    /// The path of the next page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// A key of a lease.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct LeasedKey {
    /// The key, if it is UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The key, if it is not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_base64: Option<String>,
}

async fn grant(services: &Services, head: &Head, body: Sent<NewLease>) -> Served<GrantedLease> {
    Query::of(head)?;
    let wish = body.json_within(WISH_BYTES_MAX).await?;
    let frontend = services.frontend();
    let term_s = lease::term_s(wish.term_ms.div_ceil(1_000).cast_signed(), frontend.limits.lease_ttl_min_s);
    let term_s = term_s.map_err(|_| Refused::bad_request(format!("a lease lasts at most {} s", lease::TERM_S_MAX)))?;
    let (call, grant) =
        (services.call(), Request::GrantLease { id: LeaseId(0), term_ms: term_s * 1_000, prolongs: false });
    let (_, id, term_ms) = counted(services, Rpc::LeaseGrant, frontend.gate.ask::<Granted>(&call, grant)).await?;
    Ok(Reply::of(&GrantedLease { lease: format!("{:x}", id.0), term_ms }))
}

async fn renew(services: &Services, id: &str, head: &Head) -> Served<GrantedLease> {
    Query::of(head)?;
    let id = id_of(id)?;
    let lease = format!("{:x}", id.0);
    let (_, term_ms) = services.frontend().gate.keep_alive(&services.call(), id).await?;
    let term_ms = term_ms
        .ok_or_else(|| Refused(Code::NoSuchLease, format!("lease {lease} is gone: it ran out or was revoked")))?;
    Ok(Reply::of(&GrantedLease { lease, term_ms }))
}

async fn list(services: &Services, head: &Head) -> Served<LeasePage> {
    let query = Query::of(head)?;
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
    Ok(Reply::of(&LeasePage { count, leases, next }))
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

async fn show(services: &Services, id: &str, head: &Head) -> Served<ShownLease> {
    let id = id_of(id)?;
    let query = Query::of(head)?;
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
    Ok(Reply::of(&ShownLease { row, keys, unreached: found.unreached, next }))
}

async fn revoke(services: &Services, id: &str, head: &Head) -> Served<Empty> {
    Query::of(head)?;
    let (call, revoke) = (services.call(), Request::RevokeLease(id_of(id)?));
    counted(services, Rpc::LeaseRevoke, services.frontend().gate.answer(&call, revoke)).await?;
    Ok(Reply::done())
}

fn id_of(text: &str) -> Result<LeaseId, Refused> {
    parse::lease(text).map_err(Refused::bad_request)
}
