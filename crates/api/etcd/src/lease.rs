//! The Lease service.

use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::BoxStream;
use quorate_kv::{LeaseId, lease};
use tonic::{Request, Response, Status, Streaming};

use super::convert::header;
use super::kv::held;
use super::{call, previous};
use crate::errors::{self, EtcdError, OrStatus};
use quorate_etcd_messages::etcdserverpb::{self as pb, lease_server};
use quorate_frontend::{Answers, Call, Error, Frontend, LeaderRequired};

/// Another thread encodes an answer that lists more keys or leases.
const SHORT_LIST_LEN_MAX: usize = 4_096;

/// How many renewals of one stream run at once.
const RENEWALS_MAX: usize = 4_096;

/// The service.
#[derive(Clone, Debug)]
pub struct Lease(pub Frontend);

/// Converts to whole seconds, but at least one: 0 means that the lease is gone.
fn in_seconds(term_ms: i64) -> i64 {
    (term_ms / 1_000).max(1)
}

#[tonic::async_trait]
impl lease_server::Lease for Lease {
    async fn lease_grant(
        &self,
        request: Request<pb::LeaseGrantRequest>,
    ) -> Result<Response<pb::LeaseGrantResponse>, Status> {
        let call = call::with_caller(&self.0, &request).or_status()?;
        let exact_ms = previous::term_ms(&self.0, request.metadata());
        let pb::LeaseGrantRequest { id, ttl } = request.into_inner();
        let term_ms = match exact_ms {
            Some(term_ms) => term_ms,
            None => {
                1_000 * lease::term_s(ttl, self.0.limits.lease_ttl_min_s).map_err(|_| EtcdError::LeaseTtlTooLarge)?
            }
        };
        let prolongs = exact_ms.is_some() && id != 0;
        let (revision, LeaseId(id), term_ms) =
            self.0.leases.grant(&call, LeaseId(id), term_ms, prolongs).await.or_status()?;
        let (header, ttl) = (Some(header(&self.0, revision)), in_seconds(term_ms));
        Ok(Response::new(pb::LeaseGrantResponse { header, id, ttl, error: String::new() }))
    }

    async fn lease_revoke(
        &self,
        request: Request<pb::LeaseRevokeRequest>,
    ) -> Result<Response<pb::LeaseRevokeResponse>, Status> {
        let call = call::with_caller(&self.0, &request).or_status()?;
        let revision = self.0.leases.revoke(&call, LeaseId(request.into_inner().id)).await.or_status()?;
        Ok(Response::new(pb::LeaseRevokeResponse { header: Some(header(&self.0, revision)) }))
    }

    type LeaseKeepAliveStream = BoxStream<'static, Result<pb::LeaseKeepAliveResponse, Status>>;

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<pb::LeaseKeepAliveRequest>>,
    ) -> Result<Response<Self::LeaseKeepAliveStream>, Status> {
        let call = call::with_caller(&self.0, &request).or_status()?;
        self.0.leader.check(&call).or_status()?;
        Ok(Response::new(keep_alive(&self.0, &call, request.into_inner().boxed())))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<pb::LeaseTimeToLiveRequest>,
    ) -> Result<Response<pb::LeaseTimeToLiveResponse>, Status> {
        let call = call::with_caller(&self.0, &request).or_status()?;
        let pb::LeaseTimeToLiveRequest { id, keys } = request.into_inner();
        let found = self.0.leases.time_to_live(&call, LeaseId(id), keys).await.or_status()?;
        let (ttl, granted_ttl) =
            found.time.map_or((-1, 0), |time| (time.remaining_ms / 1_000, in_seconds(time.granted_ms)));
        let header = Some(header(&self.0, found.revision));
        let is_long = found.keys.len() > SHORT_LIST_LEN_MAX;
        Ok(held(pb::LeaseTimeToLiveResponse { header, id, ttl, granted_ttl, keys: found.keys }, None, is_long))
    }

    async fn lease_leases(
        &self,
        request: Request<pb::LeaseLeasesRequest>,
    ) -> Result<Response<pb::LeaseLeasesResponse>, Status> {
        let (revision, leases) =
            self.0.leases.list(&call::with_caller(&self.0, &request).or_status()?).await.or_status()?;
        let is_long = leases.len() > SHORT_LIST_LEN_MAX;
        let leases = leases.into_iter().map(|LeaseId(id)| pb::LeaseStatus { id }).collect();
        Ok(held(pb::LeaseLeasesResponse { header: Some(header(&self.0, revision)), leases }, None, is_long))
    }
}

/// Renews leases for as long as the client sends requests. If the client requires a leader, the stream ends with
/// [`Error::NoLeader`] when there is none.
///
/// A Go client renews all its leases on one stream, and each renewal takes a round trip to the head. So all requests that have arrived run
/// at once. Further ones are read only after these were answered, so that no requests pile up here.
pub fn keep_alive(
    frontend: &Frontend,
    call: &Call,
    requests: BoxStream<'static, Result<pb::LeaseKeepAliveRequest, Status>>,
) -> BoxStream<'static, Result<pb::LeaseKeepAliveResponse, Status>> {
    let (renewing, renewed_for) = (frontend.clone(), call.clone());
    // Each item is an answer, or the error that ends the stream. The error around it is for `LeaderRequired`.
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
    let answers = LeaderRequired::new(&frontend.leader, call, renewals);
    answers.map(|answer| answer.unwrap_or_else(|error| Err(errors::status(&error)))).boxed()
}

async fn renew(
    frontend: &Frontend,
    call: &Call,
    request: Result<pb::LeaseKeepAliveRequest, Status>,
) -> Result<pb::LeaseKeepAliveResponse, Status> {
    let id = request?.id;
    let revision = frontend.keyspace.revision();
    frontend.term.announce().await;
    let ttl = frontend.leases.keep_alive(call, LeaseId(id)).await.or_status()?.map_or(0, in_seconds);
    Ok(pb::LeaseKeepAliveResponse { header: Some(header(frontend, revision)), id, ttl })
}
