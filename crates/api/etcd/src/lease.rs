//! The Lease service.

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::future::join_all;
use quorate_kv::{LeaseId, lease};
use tonic::Streaming;
use tonic::codegen::BoxStream;

use super::convert::header;
use crate::call::{Answer, CallContext};
use crate::errors::{self, EtcdError, OrStatus};
use quorate_etcd_messages::etcdserverpb as pb;
use quorate_frontend::{Answers, Call, Error, Frontend, Granted, Request};
use quorate_node::keyspace::LeaseTime;

/// Another thread encodes an answer that lists more keys or leases.
const SHORT_LIST_LEN_MAX: usize = 4_096;

/// How many renewals of one stream run at once.
const RENEWALS_MAX: usize = 4_096;

type Renewals = BoxStream<pb::LeaseKeepAliveResponse>;

/// Converts to whole seconds, but at least one: 0 means that the lease is gone.
fn in_seconds(term_ms: i64) -> i64 {
    (term_ms / 1_000).max(1)
}

pub async fn grant(cx: &CallContext, request: pb::LeaseGrantRequest) -> Answer<pb::LeaseGrantResponse> {
    let call = cx.call()?;
    let term_s = lease::term_s(request.ttl, cx.frontend.limits.lease_ttl_min_s);
    let term_ms = 1_000 * term_s.map_err(|_| EtcdError::LeaseTtlTooLarge)?;
    let grant = Request::GrantLease { id: LeaseId(request.id), term_ms, prolongs: false };
    let (revision, LeaseId(id), term_ms): Granted = cx.frontend.gate.ask(&call, grant).await.or_status()?;
    Ok(pb::LeaseGrantResponse { header: cx.header(revision), id, ttl: in_seconds(term_ms), error: String::new() })
}

pub async fn revoke(cx: &CallContext, request: pb::LeaseRevokeRequest) -> Answer<pb::LeaseRevokeResponse> {
    let revision = cx.frontend.gate.ask(&cx.call()?, Request::RevokeLease(LeaseId(request.id))).await.or_status()?;
    Ok(pb::LeaseRevokeResponse { header: cx.header(revision) })
}

pub async fn keep_alive(cx: &CallContext, requests: Streaming<pb::LeaseKeepAliveRequest>) -> Answer<Renewals> {
    let call = cx.call_of_stream().await?;
    Ok(renewals(&cx.frontend, &call, requests.boxed()))
}

pub async fn time_to_live(
    cx: &mut CallContext,
    request: pb::LeaseTimeToLiveRequest,
) -> Answer<pb::LeaseTimeToLiveResponse> {
    let (gate, call, lease) = (&cx.frontend.gate, cx.call()?, LeaseId(request.id));
    let answer = if request.keys {
        gate.lease_with_keys(&call, lease).await
    } else {
        gate.ask(&call, Request::TimeToLive(lease, false)).await
    };
    let (revision, time, keys): (_, Option<LeaseTime>, Vec<Bytes>) = answer.or_status()?;
    let (ttl, granted_ttl) = time.map_or((-1, 0), |time| (time.remaining_ms / 1_000, in_seconds(time.granted_ms)));
    cx.hold(None, keys.len() > SHORT_LIST_LEN_MAX);
    Ok(pb::LeaseTimeToLiveResponse { header: cx.header(revision), id: request.id, ttl, granted_ttl, keys })
}

pub async fn list(cx: &mut CallContext, _: pb::LeaseLeasesRequest) -> Answer<pb::LeaseLeasesResponse> {
    let (revision, leases): (_, Vec<LeaseId>) = cx.frontend.gate.ask(&cx.call()?, Request::Leases).await.or_status()?;
    cx.hold(None, leases.len() > SHORT_LIST_LEN_MAX);
    let leases = leases.into_iter().map(|LeaseId(id)| pb::LeaseStatus { id }).collect();
    Ok(pb::LeaseLeasesResponse { header: cx.header(revision), leases })
}

/// Renews leases for as long as the client sends requests. If the client requires a leader, the stream ends with
/// [`Error::NoLeader`] when there is none.
///
/// A Go client renews all its leases on one stream, and each renewal takes a round trip to the head. So all requests that have arrived run
/// at once. Further ones are read only after these were answered, so that no requests pile up here.
pub fn renewals(frontend: &Frontend, call: &Call, requests: BoxStream<pb::LeaseKeepAliveRequest>) -> Renewals {
    let (renewing, renewed_for) = (frontend.clone(), call.clone());
    // Each item is an answer, or the error that ends the stream. The error around it is for `required_for`.
    let renewals = Answers::<_, Error>::of(|sender| async move {
        let mut batches = requests.ready_chunks(RENEWALS_MAX);
        while let Some(batch) = batches.next().await {
            let renewals = batch.into_iter().map(|request| renew(&renewing, &renewed_for, request));
            for answer in join_all(renewals).await {
                let is_last = answer.is_err();
                sender.send(answer).await?;
                if is_last {
                    return Ok(());
                }
            }
        }
        Ok(())
    });
    let answers = frontend.leader.required_for(call, renewals);
    answers.map(|answer| answer.unwrap_or_else(|error| Err(errors::status(&error)))).boxed()
}

async fn renew(
    frontend: &Frontend,
    call: &Call,
    request: Answer<pb::LeaseKeepAliveRequest>,
) -> Answer<pb::LeaseKeepAliveResponse> {
    let id = request?.id;
    frontend.term.announce().await;
    let (revision, term_ms) = match frontend.gate.keep_alive(call, LeaseId(id)).await {
        // Go's client gives up its leases on this error, so only `required_for` says it, when it has lasted.
        Err(Error::NoLeader) => Err(Error::TimedOut),
        renewed => renewed,
    }
    .or_status()?;
    let ttl = term_ms.map_or(0, in_seconds);
    Ok(pb::LeaseKeepAliveResponse { header: Some(header(frontend, revision)), id, ttl })
}
