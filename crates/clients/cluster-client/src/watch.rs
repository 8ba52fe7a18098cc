//! Watches: at one node, and across the failures of nodes.
//!
//! A node may die while it is watched. Its last message says where to go on, so a [`Watch`] continues at the next node that answers, from
//! the revision after that message. Its reader notices nothing.

use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_client::failover::{PAUSE_MAX, Policy, Rounds};
use quorate_etcd_messages::etcdserverpb::{self as pb, watch_client::WatchClient, watch_request::RequestUnion};
use quorate_etcd_messages::metadata::HAS_LEADER;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::metadata::{MetadataMap, MetadataValue};

use crate::error::{Detail, without_prefix};
use crate::{Channel, Cluster, Error, ErrorKind, MESSAGE_BYTES_MAX};

/// After so much silence, a follower asks its node for a sign of life; after as much again, it leaves the node.
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// Reports each change once and in order, whichever node it comes from.
pub struct Watch {
    cluster: Cluster,
    /// Its start is the revision after the last change that was reported.
    create: pb::WatchCreateRequest,
    stream: Option<WatchStream>,
}

impl Watch {
    /// A watch that begins when it is first read.
    #[must_use]
    pub fn new(cluster: &Cluster, create: pb::WatchCreateRequest) -> Self {
        Self { cluster: cluster.clone(), create, stream: None }
    }

    /// The first revision whose changes have not been reported.
    #[must_use]
    pub fn next_revision(&self) -> i64 {
        self.create.start_revision
    }

    /// Waits for the next answer that has changes.
    ///
    /// # Errors
    /// When a node refuses or cancels the watch, when no node takes it at first, or none takes it over within the timeout.
    pub async fn next(&mut self) -> Result<pb::WatchResponse, Error> {
        loop {
            let answer = match &mut self.stream {
                None => self.open(Rounds::One).await?,
                Some(stream) => match stream.next().await {
                    Err(error) if error.kind() != ErrorKind::Refused => {
                        sleep(PAUSE_MAX).await; // nodes may take a watch and end it at once, again and again
                        self.open(Rounds::For { duration: self.cluster.timeout(), pause_max: PAUSE_MAX }).await?
                    }
                    answer => answer?,
                },
            };
            if answer.created && self.create.start_revision == 0 {
                // "From now on" means from when the watch was first created.
                self.create.start_revision = answer.header.map_or(0, |header| header.revision + 1);
            }
            // The server never splits a revision over several answers, unless the client asks for that.
            if let Some(last) = answer.events.iter().filter_map(|event| Some(event.kv.as_ref()?.mod_revision)).max() {
                self.create.start_revision = last + 1;
                return Ok(answer);
            }
        }
    }

    /// Finds a node that takes the watch, and returns its first answer.
    async fn open(&mut self, rounds: Rounds) -> Result<pb::WatchResponse, Error> {
        let mut failover = self.cluster.nodes.failover(Policy::harmless(rounds));
        while let Some(channel) = self.cluster.connect_to_next(&mut failover).await {
            let taken = async {
                let mut stream = WatchStream::open(channel, self.create.clone(), MESSAGE_BYTES_MAX).await?;
                Ok::<_, Error>((stream.next().await?, stream))
            };
            match taken.await {
                Ok((answer, stream)) => {
                    self.stream = Some(stream);
                    return Ok(answer);
                }
                Err(error) if error.kind() == ErrorKind::Refused => return Err(error),
                Err(error) => failover.on_miss(error.miss(), &error),
            }
        }
        Err(Error::gave_up(&failover))
    }
}

/// A watch at one node.
pub struct WatchStream {
    requests: mpsc::Sender<pb::WatchRequest>,
    answers: Streaming<pb::WatchResponse>,
}

impl WatchStream {
    /// Opens a watch whose answers have at most `answer_bytes_max`.
    ///
    /// # Errors
    /// When the node does not take the stream.
    pub async fn open(
        channel: Channel,
        create: pb::WatchCreateRequest,
        answer_bytes_max: usize,
    ) -> Result<Self, Error> {
        Self::open_with(channel, create, answer_bytes_max, MetadataMap::new()).await
    }

    /// Opens a watch that its node ends when it is cut off.
    pub(crate) async fn open_with_leader(channel: Channel, create: pb::WatchCreateRequest) -> Result<Self, Error> {
        let mut metadata = MetadataMap::new();
        metadata.insert(HAS_LEADER, MetadataValue::from_static("true"));
        Self::open_with(channel, create, MESSAGE_BYTES_MAX, metadata).await
    }

    fn open_with(
        channel: Channel,
        create: pb::WatchCreateRequest,
        answer_bytes_max: usize,
        metadata: MetadataMap,
    ) -> BoxFuture<'static, Result<Self, Error>> {
        Box::pin(async move {
            let (requests, receiver) = mpsc::channel(2);
            let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
            requests.try_send(create).expect("a new channel has room");
            let mut request = tonic::Request::new(ReceiverStream::new(receiver));
            *request.metadata_mut() = metadata;
            let mut client = WatchClient::new(channel).max_decoding_message_size(answer_bytes_max);
            let answers = client.watch(request).await.map_err(Error::of_session)?.into_inner();
            Ok(Self { requests, answers })
        })
    }

    /// Waits for the next answer, for as long as it takes. Dropping the future loses nothing.
    ///
    /// # Errors
    /// When the stream has ended, or the node has cancelled the watch; see [`Error::compacted_at`].
    pub async fn next(&mut self) -> Result<pb::WatchResponse, Error> {
        let answer = self.answers.message().await.map_err(Error::of_session)?.ok_or_else(ended)?;
        if answer.compact_revision != 0 {
            let error = Error::new(ErrorKind::Refused, "changes were compacted before the watch saw them");
            return Err(error.with(Detail::CompactedAt(answer.compact_revision)));
        }
        if answer.canceled {
            let reason = without_prefix(&answer.cancel_reason);
            return Err(Error::new(ErrorKind::Refused, format!("the watch was cancelled: {reason}")));
        }
        Ok(answer)
    }

    /// The same, but it also fails when the node stalls, which breaks no connection.
    pub(crate) async fn next_of_live_node(&mut self) -> Result<pb::WatchResponse, Error> {
        if let Ok(answer) = timeout(SILENCE_MAX, self.next()).await {
            return answer;
        }
        let progress = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
        self.requests.try_send(pb::WatchRequest { request_union: Some(progress) }).map_err(|_| ended())?;
        let answer = timeout(SILENCE_MAX, self.next()).await;
        answer.unwrap_or_else(|_| Err(Error::new(ErrorKind::Unknown, "the node fell silent")))
    }
}

fn ended() -> Error {
    Error::new(ErrorKind::Unknown, "the node ended the watch")
}
