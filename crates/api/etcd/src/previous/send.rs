//! Sends requests to the client ports of other nodes, as nodes of the previous release expect them.

use std::collections::BTreeMap;
use std::error::Error as _;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use super::unparsed::Unparsed;
use crate::errors::{self, OrStatus};
use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use http::uri::PathAndQuery;
use prost::Message;
use quorate_etcd_messages::metadata::{HAS_LEADER, OPERATION_ID};
use quorate_etcd_messages::rpc::Rpc;
use quorate_http_client::grpc::Dialer;
use quorate_kv::lock::{Mode, Place, queue_of};
use quorate_kv::once::ForwardedId;
use quorate_kv::{Answer, Command, Done, Event, EventKind, LeaseId, Revision};
use quorate_model::Wire;
use quorate_node::keyspace::LeaseTime;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::client::Grpc;
use tonic::metadata::BinaryMetadataValue;
use tonic::transport::Channel;
use tonic::{ConnectError, Request, Response, Status};

use super::super::{client, convert, election};
use super::reserving::Reserving;
use super::{CLAIM, EncodedLock, FENCE, FORWARDED_FOR, FORWARDED_ID, PAGE_BYTES, SHARD, TERM_MS};
use pb::watch_create_request::FilterType;
use pb::watch_request::RequestUnion;
use quorate_etcd_messages::etcdserverpb::{self as pb, watch_client::WatchClient};
use quorate_etcd_messages::v3electionpb::{self, election_client::ElectionClient};
use quorate_etcd_messages::{mvccpb, v3lockpb};
use quorate_frontend::http2::NODE_SILENCE_MAX;
use quorate_frontend::peers::{AnswerStream, ClientPorts, Outcome, Peer, RequestStream};
use quorate_frontend::{
    Call, Error, LeaderEvent, Listener, LockRequest, MemoryPermit, Pending, RangeReply, RangeRequest, Reply,
    Request as FrontendRequest, ReshardRequest, Shard, TxnReply, WatchAnswer, WatchEnd, WatchRequest, WholeRange,
};

/// How long to wait for a connection to another node.
const CONNECT_WITHIN: Duration = Duration::from_millis(500);

/// Sends requests to the client ports of other nodes.
#[derive(Default)]
pub struct PreviousNodes {
    /// The connections by client address.
    channels: Mutex<BTreeMap<String, Channel>>,
}

impl PreviousNodes {
    fn channel(&self, peer: &Peer) -> Option<Channel> {
        let mut channels = self.channels.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(channel) = channels.get(&peer.client) {
            return Some(channel.clone());
        }
        let dialer = Dialer::new(&peer.client, None, CONNECT_WITHIN).ok()?;
        let channel = dialer.keep_alive(NODE_SILENCE_MAX).connect_lazily();
        channels.insert(peer.client.clone(), channel.clone()); // the map stays small: one entry per node
        Some(channel)
    }
}

impl ClientPorts for PreviousNodes {
    fn send<'a>(&'a self, peer: &'a Peer, call: &'a Call, request: &'a FrontendRequest) -> BoxFuture<'a, Outcome> {
        Box::pin(async move {
            let Some(channel) = self.channel(peer) else { return Outcome::Unsent };
            let is_read = matches!(request, FrontendRequest::Range(_) | FrontendRequest::Read(..));
            let outgoing = OutgoingCall { connection: Reserving { channel, is_read }, call };
            match send_in_etcd_messages(outgoing, request.clone()).await {
                Ok(reply) => Outcome::Answered(Ok(reply)),
                Err(status) if was_not_sent(&status) => Outcome::Unsent,
                // The connection failed: this error is not from the node.
                Err(status) if status.source().is_some() => Outcome::Unknown,
                Err(status) => Outcome::Answered(Err(error(&status))),
            }
        })
    }

    fn watch(
        &self,
        peer: &Peer,
        listener: Listener,
        requests: RequestStream,
    ) -> Pending<'_, AnswerStream<WatchAnswer>> {
        let Listener { requires_leader, forwarded_for } = listener;
        let call = Call { requires_leader, forwarded_for, ..Call::default() };
        let (sender, receiver) = mpsc::channel(1);
        tokio::spawn(async move {
            let mut requests = requests.map(watch_request);
            while let Some(request) = requests.next().await
                && sender.send(request).await.is_ok()
            {}
        });
        let (channel, request) = (self.channel(peer), with_call(&call, ReceiverStream::new(receiver)));
        Box::pin(async move {
            let mut client = WatchClient::new(channel.ok_or(Error::NoLeader)?);
            let answers = client.watch(request).await.map_err(|status| error(&status))?.into_inner();
            Ok(answers.map(watch_answer).boxed())
        })
    }

    fn observe(&self, peer: &Peer, call: &Call, name: &Bytes) -> Pending<'_, AnswerStream<LeaderEvent>> {
        let channel = self.channel(peer);
        let request = with_call(call, v3electionpb::LeaderRequest { name: name.clone() });
        Box::pin(async move {
            let mut client = ElectionClient::new(channel.ok_or(Error::NoLeader)?);
            let answers = client.observe(request).await.map_err(|status| error(&status))?;
            Ok(answers.into_inner().map(|answer| leader(answer.map_err(|status| error(&status))?)).boxed())
        })
    }
}

/// Builds a gRPC request, with the options of its call in the metadata.
fn with_call<M>(call: &Call, message: M) -> Request<M> {
    let mut request = Request::new(message);
    let metadata = request.metadata_mut();
    if let Some(number) = call.forwarded_for {
        metadata.insert(FORWARDED_FOR, number.into());
    }
    if call.requires_leader {
        metadata.insert(HAS_LEADER, "true".parse().expect("it is text"));
    }
    match call.operation_id.as_ref().map(|id| (id, ForwardedId::of(id))) {
        Some((_, Some(ForwardedId { session, number, finished_below }))) => {
            metadata.insert(FORWARDED_ID, format!("{session}/{number}/{finished_below}").parse().expect("it is text"));
        }
        // This id came from a client's metadata, so it is valid there.
        Some((id, None)) => drop(id[..].try_into().map(|id| metadata.insert(OPERATION_ID, id))),
        None => {}
    }
    request
}

fn with_shard<M>(mut request: Request<M>, shard: Option<Shard>) -> Result<Request<M>, Error> {
    if let Some(Shard { number, count }) = shard {
        check_node(&request)?;
        request.metadata_mut().insert(SHARD, format!("{number}/{count}").parse().expect("it is text"));
    }
    Ok(request)
}

/// Refuses a request that needs metadata, if this node was removed: no other node accepts metadata from it.
fn check_node<M>(request: &Request<M>) -> Result<(), Error> {
    if request.metadata().contains_key(FORWARDED_FOR) { Ok(()) } else { Err(Error::Removed) }
}

/// Whether the connection failed before the request was sent.
fn was_not_sent(status: &Status) -> bool {
    std::iter::successors(status.source(), |&cause| cause.source()).any(|cause| cause.is::<ConnectError>())
}

/// Translates the code and the text of a node's error back to an [`Error`].
#[must_use]
pub fn error(status: &Status) -> Error {
    let is_it = |error: &&Error| errors::code(error) == status.code() && errors::text(error) == status.message();
    let known = Error::PLAIN.iter().find(is_it).cloned();
    known.unwrap_or_else(|| Error::Other { code: status.code() as u32, text: status.message().to_owned() })
}

/// A call to another node that has yet to be sent.
struct OutgoingCall<'c> {
    connection: Reserving,
    call: &'c Call,
}

impl OutgoingCall<'_> {
    async fn send<A: Message + Default>(self, rpc: Rpc, request: Request<impl Message>) -> Result<Response<A>, Status> {
        let request = request.map(|message| message.encode_to_vec());
        let (metadata, answer, extensions) = self.send_bytes(rpc, request).await?.into_parts();
        let answer = A::decode(answer).map_err(|error| Status::internal(error.to_string()))?;
        Ok(Response::from_parts(metadata, answer, extensions))
    }

    /// Knows no type of message, so that tonic's client is compiled once.
    async fn send_bytes(self, rpc: Rpc, request: Request<Vec<u8>>) -> Result<Response<Bytes>, Status> {
        let (package, method) = rpc.names();
        let path = PathAndQuery::try_from(format!("/{package}/{method}")).expect("names are letters and dots");
        let mut client = Grpc::new(self.connection).max_decoding_message_size(usize::MAX);
        client.ready().await.map_err(Status::from_error)?;
        client.unary(request, path, Unparsed).await
    }

    async fn unary<A: Message + Default>(self, rpc: Rpc, message: impl Message) -> Result<A, Status> {
        let request = with_call(self.call, message);
        self.send(rpc, request).await.map(Response::into_inner)
    }

    /// Sends a call whose answer has only a header, and returns its revision. One type reads all such answers.
    async fn revision_after(self, rpc: Rpc, message: impl Message) -> Result<Revision, Status> {
        let answer: pb::CompactionResponse = self.unary(rpc, message).await?;
        Ok(client::at(answer.header))
    }
}

async fn send_in_etcd_messages(outgoing: OutgoingCall<'_>, request: FrontendRequest) -> Result<Reply, Status> {
    let unexpected = || errors::status(&Error::UnexpectedReply);
    Ok(match request {
        FrontendRequest::Range(RangeRequest { range, serializable, page_bytes, shard, .. }) => {
            let mut request =
                with_shard(with_call(outgoing.call, client::range(&range, serializable)), shard).or_status()?;
            if let Some(bytes) = page_bytes.filter(|_| outgoing.call.forwarded_for.is_some()) {
                request.metadata_mut().insert(PAGE_BYTES, bytes.into());
            }
            let (_, answer, mut extensions) =
                outgoing.send::<pb::RangeResponse>(Rpc::Range, request).await?.into_parts();
            let whole = WholeRange::received(client::at(answer.header), client::found(answer));
            Reply::Range(RangeReply::Whole(WholeRange { permit: extensions.remove(), ..whole }))
        }
        FrontendRequest::Read(txn, serializable) => {
            let request = with_call(outgoing.call, client::txn(txn, serializable));
            let (_, answer, mut extensions) = outgoing.send::<pb::TxnResponse>(Rpc::Txn, request).await?.into_parts();
            let permit: Option<MemoryPermit> = extensions.remove();
            let (revision, done) = (client::at(answer.header), client::txn_done(answer));
            Reply::Read(TxnReply { revision, done, is_slow_to_encode: permit.is_some(), permit })
        }
        FrontendRequest::Change(command) => change(outgoing, command).await?,
        FrontendRequest::GrantLease { id, term_ms, prolongs } => {
            let mut request = with_call(outgoing.call, pb::LeaseGrantRequest { id: id.0, ttl: term_ms / 1_000 });
            if prolongs || term_ms % 1_000 > 0 {
                check_node(&request).or_status()?;
            }
            if (prolongs || id == LeaseId(0)) && outgoing.call.forwarded_for.is_some() {
                request.metadata_mut().insert(TERM_MS, term_ms.into());
            }
            let answer: pb::LeaseGrantResponse = outgoing.send(Rpc::LeaseGrant, request).await?.into_inner();
            Reply::Granted(client::at(answer.header), LeaseId(answer.id), 1_000 * answer.ttl)
        }
        FrontendRequest::RevokeLease(LeaseId(id)) => {
            Reply::At(outgoing.revision_after(Rpc::LeaseRevoke, pb::LeaseRevokeRequest { id }).await?)
        }
        FrontendRequest::TimeToLive(LeaseId(id), keys) => {
            let request = pb::LeaseTimeToLiveRequest { id, keys };
            let answer: pb::LeaseTimeToLiveResponse = outgoing.unary(Rpc::LeaseTimeToLive, request).await?;
            let time = LeaseTime { granted_ms: 1_000 * answer.granted_ttl, remaining_ms: 1_000 * answer.ttl };
            Reply::TimeToLive(client::at(answer.header), (answer.ttl >= 0).then_some(time), answer.keys)
        }
        FrontendRequest::RenewLease(LeaseId(id)) => {
            // A stream with one request has one answer.
            let answer: pb::LeaseKeepAliveResponse =
                outgoing.unary(Rpc::LeaseKeepAlive, pb::LeaseKeepAliveRequest { id }).await?;
            Reply::Renewed(client::at(answer.header), (answer.ttl > 0).then_some(1_000 * answer.ttl))
        }
        // Only a node that was removed sends these to a port for clients.
        FrontendRequest::Maintain(..) | FrontendRequest::Versions(..) | FrontendRequest::Turn(_) => {
            return Err(errors::status(&Error::Removed));
        }
        FrontendRequest::Leases => {
            let answer: pb::LeaseLeasesResponse = outgoing.unary(Rpc::LeaseLeases, pb::LeaseLeasesRequest {}).await?;
            Reply::Leases(client::at(answer.header), answer.leases.iter().map(|lease| LeaseId(lease.id)).collect())
        }
        FrontendRequest::Lock(LockRequest { name, lease, mode, value, has_other_locks, is_resumable, wait_ms }) => {
            let value = String::from_utf8_lossy(&value).into_owned();
            let is_shared = mode == Mode::Shared;
            let claim = EncodedLock { is_shared, value, is_within: has_other_locks, is_named: is_resumable, wait_ms };
            let queue = queue_of(&name);
            let mut request = with_call(outgoing.call, v3lockpb::LockRequest { name, lease: lease.0 });
            if claim != EncodedLock::default() {
                check_node(&request).or_status()?;
            }
            if outgoing.call.forwarded_for.is_some() {
                let claim = serde_json::to_vec(&claim).expect("plain fields can be written");
                request.metadata_mut().insert_bin(CLAIM, BinaryMetadataValue::from_bytes(&claim));
            }
            let answer: Response<v3lockpb::LockResponse> = outgoing.send(Rpc::Lock, request).await?;
            let fence = answer.metadata().get(FENCE).and_then(|fence| fence.to_str().ok()?.parse().ok());
            let created = Revision(fence.ok_or_else(unexpected)?);
            let answer = answer.into_inner();
            Reply::Holds(client::at(answer.header), Place { queue, key: answer.key, created, lease })
        }
        FrontendRequest::Unlock(key) => {
            Reply::At(outgoing.revision_after(Rpc::Unlock, v3lockpb::UnlockRequest { key }).await?)
        }
        FrontendRequest::Campaign { name, lease, value } => {
            let request = v3electionpb::CampaignRequest { name, lease: lease.0, value };
            let answer: v3electionpb::CampaignResponse = outgoing.unary(Rpc::Campaign, request).await?;
            Reply::Holds(client::at(answer.header), election::place(answer.leader.ok_or_else(unexpected)?))
        }
        FrontendRequest::Proclaim(place, value) => {
            let request = v3electionpb::ProclaimRequest { leader: Some(leader_key(place)), value };
            Reply::At(outgoing.revision_after(Rpc::Proclaim, request).await?)
        }
        FrontendRequest::Leader(name) => {
            let answer = outgoing.unary(Rpc::Leader, v3electionpb::LeaderRequest { name }).await?;
            let LeaderEvent { revision, leader } = leader(answer).or_status()?;
            Reply::Leader(revision, leader)
        }
        FrontendRequest::Resign(place) => {
            let request = v3electionpb::ResignRequest { leader: Some(leader_key(place)) };
            Reply::At(outgoing.revision_after(Rpc::Resign, request).await?)
        }
        // The previous release has no such requests.
        FrontendRequest::CorruptAlarms(_)
        | FrontendRequest::Names(_)
        | FrontendRequest::History(_)
        | FrontendRequest::Leased(..)
        | FrontendRequest::LowerAlarm(..)
        | FrontendRequest::RefreshUsers
        | FrontendRequest::Branch(..)
        | FrontendRequest::Internal(..)
        | FrontendRequest::CheckLease(_) => return Err(unexpected()),
        FrontendRequest::Reshard(shard, wanted) => {
            let put = pb::PutRequest { value: wanted.to_bytes(), ..Default::default() };
            let request = with_shard(with_call(outgoing.call, put), Some(shard)).or_status()?;
            let answer: pb::PutResponse = outgoing.send(Rpc::Put, request).await?.into_inner();
            let value = answer.prev_kv.ok_or_else(unexpected)?.value;
            match wanted {
                ReshardRequest::Order(..) => Reply::Resharded(Answer::from_bytes(value).map_err(|_| unexpected())?),
                ReshardRequest::Leaving(..) => Reply::Leaving(Wire::from_bytes(value).map_err(|_| unexpected())?),
            }
        }
    })
}

async fn change(outgoing: OutgoingCall<'_>, command: Command) -> Result<Reply, Status> {
    Ok(match command {
        Command::Put(put) => {
            let answer: pb::PutResponse = outgoing.unary(Rpc::Put, client::put(put)).await?;
            Reply::Changed(client::at(answer.header), Done::Put(answer.prev_kv.map(client::key_value)))
        }
        Command::Delete(delete) => {
            let answer: pb::DeleteRangeResponse = outgoing.unary(Rpc::DeleteRange, client::delete(&delete)).await?;
            let prev_kvs = answer.prev_kvs.into_iter().map(client::key_value).collect();
            Reply::Changed(client::at(answer.header), Done::Delete(answer.deleted.unsigned_abs(), prev_kvs))
        }
        Command::Txn(txn) => {
            let answer: pb::TxnResponse = outgoing.unary(Rpc::Txn, client::txn(txn, false)).await?;
            Reply::Changed(client::at(answer.header), Done::Txn(client::txn_done(answer)))
        }
        Command::Compact(revision) => {
            let request = pb::CompactionRequest { revision: convert::wire(revision.0), physical: false };
            Reply::Changed(outgoing.revision_after(Rpc::Compact, request).await?, Done::Compacted)
        }
        _ => return Err(errors::status(&Error::UnexpectedReply)), // no client can send such a command
    })
}

fn leader_key(place: Place) -> v3electionpb::LeaderKey {
    let name = Bytes::copy_from_slice(place.name());
    v3electionpb::LeaderKey { name, key: place.key, rev: convert::wire(place.created.0), lease: place.lease.0 }
}

fn leader(answer: v3electionpb::LeaderResponse) -> Result<LeaderEvent, Error> {
    let leader = client::key_value(answer.kv.ok_or(Error::UnexpectedReply)?);
    Ok(LeaderEvent { revision: client::at(answer.header), leader })
}

fn watch_request(request: WatchRequest) -> pb::WatchRequest {
    let union = match request {
        WatchRequest::Create(spec) => {
            let (key, range_end) = client::span(&spec.span);
            let filters = [(spec.puts, FilterType::Noput), (spec.deletes, FilterType::Nodelete)];
            RequestUnion::CreateRequest(pb::WatchCreateRequest {
                key,
                range_end,
                start_revision: spec.start.map_or(0, |start| convert::wire(start.0)),
                filters: filters.iter().filter(|(wanted, _)| !wanted).map(|(_, filter)| *filter as i32).collect(),
                prev_kv: spec.prev_kv,
                watch_id: spec.watch_id,
                ..Default::default()
            })
        }
        WatchRequest::Cancel(watch_id) => RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id }),
        WatchRequest::Progress | WatchRequest::Refuse(_) => RequestUnion::ProgressRequest(pb::WatchProgressRequest {}),
    };
    pb::WatchRequest { request_union: Some(union) }
}

fn watch_answer(answer: Result<pb::WatchResponse, Status>) -> Result<WatchAnswer, Error> {
    let answer = answer.map_err(|status| error(&status))?;
    let end = match (answer.canceled, answer.compact_revision, &*answer.cancel_reason) {
        (false, ..) => None,
        (true, 0, "") => Some(WatchEnd::Cancelled),
        (true, 0, reason) => Some(WatchEnd::Refused(error(&Status::unavailable(reason)))),
        (true, compacted, _) => Some(WatchEnd::Compacted(convert::revision(compacted))),
    };
    let event = |event: mvccpb::Event| {
        let kind =
            if event.r#type == mvccpb::event::EventType::Put as i32 { EventKind::Put } else { EventKind::Delete };
        Some(Event { kind, kv: client::key_value(event.kv?), prev_kv: event.prev_kv.map(client::key_value) })
    };
    Ok(WatchAnswer {
        watch_id: answer.watch_id,
        revision: client::at(answer.header),
        created: answer.created,
        end,
        events: answer.events.into_iter().filter_map(event).collect(),
        splits: false,
    })
}

/// The connections to client ports, which all threads of a node share.
#[must_use]
pub fn nodes() -> Arc<dyn ClientPorts> {
    Arc::new(PreviousNodes::default())
}
