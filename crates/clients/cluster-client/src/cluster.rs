//! The nodes of a cluster, and gRPC calls to the first one that serves them.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use quorate_client::failover::{Failover, Miss, Nodes, Policy, Rounds};
use quorate_client::http::Connections;
use quorate_etcd_messages::etcdserverpb::{self as pb, kv_client::KvClient};
use tonic::Status;

use crate::channel::unsent;
use crate::{Channel, Credentials, Error, ErrorKind};

/// The nodes of a cluster, and how to reach them. Clones share HTTP connections, and the node that is asked first.
#[derive(Clone, Debug)]
pub struct Cluster {
    pub(crate) nodes: Nodes,
    pub(crate) connections: Arc<Connections>,
    credentials: Credentials,
    timeout: Duration,
}

impl Cluster {
    /// `timeout` is how long a node may take to answer, and for how long nodes that decline a request are asked again.
    #[must_use]
    pub fn new(endpoints: &[String], credentials: &Credentials, timeout: Duration) -> Self {
        let connections = Arc::new(Connections::secured(credentials.security()));
        Self { nodes: Nodes::new(endpoints), connections, credentials: credentials.clone(), timeout }
    }

    /// A single node, with the same credentials and timeout.
    #[must_use]
    pub fn only(&self, endpoint: &str) -> Self {
        Self::new(&[endpoint.to_owned()], &self.credentials, self.timeout)
    }

    /// The published client, on the same nodes and connections.
    #[must_use]
    pub fn client(&self) -> quorate_client::Client {
        quorate_client::Client::sharing(self.nodes.clone(), Arc::clone(&self.connections))
    }

    /// The addresses of the nodes.
    #[must_use]
    pub fn endpoints(&self) -> &[String] {
        self.nodes.endpoints()
    }

    /// How long a node may take to answer.
    #[must_use]
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// A request with that timeout.
    pub fn request<T>(&self, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        request.set_timeout(self.timeout);
        request
    }

    /// Connects to the first node that answers.
    ///
    /// # Errors
    /// When none does; the error says what to do.
    pub async fn connect(&self) -> Result<Channel, Error> {
        let mut failover = self.nodes.failover(Policy::harmless(Rounds::One));
        self.connect_to_next(&mut failover).await.ok_or_else(|| Error::gave_up(&failover))
    }

    /// Connects to one node.
    ///
    /// # Errors
    /// When it does not answer.
    pub fn connect_to<'c>(&'c self, endpoint: &'c str) -> BoxFuture<'c, Result<Channel, Error>> {
        Box::pin(async move {
            let dialer = Channel::dialer(endpoint, &self.credentials)?;
            // A request that was sent to a stalled node is never sent to another one, so this finds out first whether the node answers.
            let probe = Connections::secured(self.credentials.security());
            probe.reach(endpoint, self.timeout).await.map_err(unsent)?;
            Channel::dial(dialer, &self.credentials).await
        })
    }

    /// Sends a request to one node after the other, and returns the first answer. A node that is in no chain, such as a node that was
    /// killed and has just come back, does nothing and says so. Then this asks the next node, and all nodes again until the timeout.
    /// A request that may have been done is not sent again.
    ///
    /// # Errors
    /// When no node serves the request.
    pub async fn call<T>(&self, send: impl AsyncFn(Channel) -> Result<tonic::Response<T>, Status>) -> Result<T, Error> {
        let mut call = Call::begin(self);
        loop {
            match send(call.channel().await?).await {
                Ok(answer) => return Ok(answer.into_inner()),
                Err(status) => call.on_error(status.into())?,
            }
        }
    }

    /// Reads keys at the first node that can.
    ///
    /// # Errors
    /// When no node serves the request.
    pub async fn range(&self, request: &pb::RangeRequest) -> Result<pb::RangeResponse, Error> {
        let mut call = Call::begin(self);
        loop {
            match KvClient::new(call.channel().await?).range(self.request(request.clone())).await {
                Ok(answer) => return Ok(answer.into_inner()),
                Err(status) => call.on_error(Error::of_read(status))?,
            }
        }
    }

    /// Connects to the next node of a failover that answers.
    pub(crate) async fn connect_to_next(&self, failover: &mut Failover<'_>) -> Option<Channel> {
        while let Some(endpoint) = failover.next().await {
            match self.connect_to(endpoint).await {
                Ok(channel) => return Some(channel),
                Err(error) => failover.on_miss(Miss::Unsent, &error),
            }
        }
        None
    }
}

/// The part of a call that does not depend on its messages, and so is compiled once.
struct Call<'c> {
    cluster: &'c Cluster,
    failover: Failover<'c>,
    /// What the last node that declined has said.
    declined: Option<Error>,
}

impl<'c> Call<'c> {
    fn begin(cluster: &'c Cluster) -> Self {
        let failover =
            cluster.nodes.failover(Policy { rounds: Rounds::WhileDeclined(cluster.timeout), unknowns_max: 1 });
        Self { cluster, failover, declined: None }
    }

    /// The channel for the next attempt.
    fn channel(&mut self) -> BoxFuture<'_, Result<Channel, Error>> {
        let connected = async move {
            let channel = self.cluster.connect_to_next(&mut self.failover).await;
            channel.ok_or_else(|| match self.declined.take() {
                Some(declined) if self.failover.was_declined() => declined,
                _ => Error::gave_up(&self.failover),
            })
        };
        connected.boxed()
    }

    /// Returns the error, unless another node may be asked.
    fn on_error(&mut self, error: Error) -> Result<(), Error> {
        if error.kind() != ErrorKind::NotDone {
            return Err(error);
        }
        self.failover.on_miss(Miss::Declined, &error);
        self.declined = Some(error);
        Ok(())
    }
}
