//! A connection to one node at a time, for commands that run for months.

use std::time::Duration;

use anyhow::{Context, bail};
use quorate_etcd_messages::etcdserverpb as pb;
use quorate_etcd_messages::mvccpb::Event;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataValue;

use crate::cli::channel::Channel;
use crate::cli::client::{Target, refusal};
use pb::watch_client::WatchClient;
use pb::watch_request::RequestUnion;

/// After so much silence, a watch asks its node for a sign of life; after as much again, it fails.
const SILENCE_MAX: Duration = Duration::from_secs(2);
/// The longest message that is read from a node.
pub(super) const MESSAGE_BYTES_MAX: usize = 16 << 20;

/// The nodes of `--endpoints`, of which one is in use.
pub(super) struct Nodes {
    pub target: Target,
    at: usize,
    channel: Option<Channel>,
}

impl Nodes {
    pub fn new(target: &Target) -> Self {
        Self { target: target.clone(), at: 0, channel: None }
    }

    /// The connection to the node in use.
    pub async fn channel(&mut self) -> anyhow::Result<Channel> {
        if let Some(channel) = &self.channel {
            return Ok(channel.clone());
        }
        let address = &self.target.endpoints[self.at];
        let channel = self.target.connect_to(address).await.map_err(|why| anyhow::anyhow!("{address}: {why:#}"))?;
        Ok(self.channel.insert(channel).clone())
    }

    /// Only the node in use, for a request that must not wait for a stalled one.
    pub fn current(&self) -> Target {
        Target { endpoints: self.target.endpoints.only(&self.target.endpoints[self.at]), ..self.target.clone() }
    }

    /// Turns to the next node. Starting with the first one again would stay with a node that accepts connections but is cut off.
    pub fn leave(&mut self) {
        self.channel = None;
        self.at = (self.at + 1) % self.target.endpoints.len();
    }
}

/// A watch that also fails when its node stalls, which breaks no connection.
pub(super) struct Watch {
    requests: mpsc::Sender<pb::WatchRequest>,
    answers: tonic::Streaming<pb::WatchResponse>,
}

impl Watch {
    pub async fn open(nodes: &mut Nodes, create: pb::WatchCreateRequest) -> anyhow::Result<Self> {
        let (requests, receiver) = mpsc::channel(2);
        requests.try_send(pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) })?;
        let mut request = tonic::Request::new(ReceiverStream::new(receiver));
        request.metadata_mut().insert("hasleader", MetadataValue::from_static("true")); // a node that is cut off ends the watch
        let mut client = WatchClient::new(nodes.channel().await?).max_decoding_message_size(MESSAGE_BYTES_MAX);
        let opened = timeout(nodes.target.timeout, client.watch(request)).await;
        Ok(Self { requests, answers: opened.context("the node does not answer")??.into_inner() })
    }

    /// The next changes, of which there may be none.
    pub async fn next(&mut self) -> anyhow::Result<Vec<Event>> {
        let answer = if let Ok(answer) = timeout(SILENCE_MAX, self.answers.message()).await {
            answer
        } else {
            let progress = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
            self.requests.try_send(pb::WatchRequest { request_union: Some(progress) })?;
            timeout(SILENCE_MAX, self.answers.message()).await.context("the node fell silent")?
        };
        let answer = answer?.context("the node ended the watch")?;
        match (answer.canceled, answer.compact_revision) {
            (false, _) => Ok(answer.events),
            (true, 0) => bail!("the watch was cancelled: {}", answer.cancel_reason),
            (true, _) => bail!("changes were compacted before the watch saw them"),
        }
    }
}

/// An error in one line.
pub(super) fn explained(error: &anyhow::Error) -> String {
    match error.downcast_ref::<tonic::Status>() {
        Some(status) if std::error::Error::source(status).is_some() => "the connection to the node broke".to_owned(),
        Some(status) => refusal(status),
        None => format!("{error:#}"),
    }
}
