//! The flags of every command that asks a cluster, and its requests in gRPC and in JSON.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use http::{Method, Response};
use quorate_cluster_client::{Channel, Cluster, Error, Repeat};
use quorate_etcd_messages::etcdserverpb as pb;
use quorate_etcd_messages::metadata::OPERATION_ID;
use quorate_timing::duration::some_seconds;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tonic::Status;

use super::{Endpoints, Output};

/// How long to wait before all nodes are asked again, when none of them took a request.
pub const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Which nodes to ask, and how to print their answers.
#[derive(clap::Args, Clone, Debug)]
pub struct Remote {
    /// Which nodes to ask.
    #[command(flatten)]
    pub endpoints: Endpoints,
    /// How to print.
    #[arg(long, value_enum, default_value_t, global = true)]
    pub output: Output,
    /// How long to wait for an answer.
    #[arg(long, alias = "timeout-s", default_value = "10s", global = true, value_parser = some_seconds)]
    pub timeout: Duration,
}

impl Remote {
    /// A client of these nodes.
    #[must_use]
    pub fn cluster(&self) -> Cluster {
        Cluster::new(&self.endpoints, self.endpoints.credentials(), self.timeout)
    }

    /// Connects to the first node that answers.
    ///
    /// # Errors
    /// When none does; the error says what to do.
    pub async fn connect(&self) -> anyhow::Result<Channel> {
        Ok(self.cluster().connect().await?)
    }

    pub async fn connect_to(&self, address: &str) -> anyhow::Result<Channel> {
        Ok(self.cluster().connect_to(address).await?)
    }

    pub async fn call<T>(
        &self,
        send: impl AsyncFn(Channel) -> Result<tonic::Response<T>, Status>,
    ) -> anyhow::Result<T> {
        Ok(self.cluster().call(send).await?)
    }

    pub async fn range(&self, request: &pb::RangeRequest) -> anyhow::Result<pb::RangeResponse> {
        Ok(self.cluster().range(request).await?)
    }

    pub fn request<T>(&self, message: T) -> tonic::Request<T> {
        self.request_once(message, None)
    }

    /// A request that the cluster executes only once, if `id` is given.
    pub fn request_once<T>(&self, message: T, id: Option<&Bytes>) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        if let Some(id) = id.and_then(|id| id[..].try_into().ok()) {
            request.metadata_mut().insert(OPERATION_ID, id);
        }
        request.set_timeout(self.timeout);
        request
    }

    /// Asks one node after the other until one answers. Two nodes may both execute the request.
    ///
    /// # Errors
    /// When no node answers, or the one that answers refuses.
    pub async fn http<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Option<&impl Serialize>,
    ) -> anyhow::Result<T> {
        Ok(self.cluster().json(method, path, body).await?)
    }

    /// The same with bodies that are not JSON, and with the head of the answer. Does not send a write twice.
    ///
    /// # Errors
    /// As for [`Remote::http`], and when a node stops answering after a write was sent to it.
    pub async fn http_bytes(&self, method: Method, path: &str, body: Bytes) -> anyhow::Result<Response<Bytes>> {
        let repeat = if method.is_safe() { Repeat::Harmless } else { Repeat::Never };
        Ok(self.cluster().http(method, path, body, repeat).await?)
    }

    /// Asks all these nodes at once for what is at `path`; `None` for a node that does not answer.
    pub async fn http_each<T: DeserializeOwned>(
        &self,
        clients: impl IntoIterator<Item = String>,
        path: &str,
    ) -> Vec<Option<T>> {
        let cluster = &self.cluster();
        let asked = clients.into_iter().map(|client| async move { cluster.only(&client).get_json(path).await.ok() });
        join_all(asked).await
    }

    /// Asks for what is at `path`.
    ///
    /// # Errors
    /// As for [`Remote::http`].
    pub async fn http_get<T: DeserializeOwned>(&self, path: &str) -> anyhow::Result<T> {
        self.http(Method::GET, path, None::<&()>).await
    }
}

/// Describes in one line a request that was refused or got no answer: what the node said, with its code, or what is known.
#[must_use]
pub fn refusal(status: &Status) -> String {
    Error::from(status.clone()).to_string()
}

/// The same for a request that only reads.
pub fn read_refusal(status: &Status) -> String {
    Error::of_read(status.clone()).to_string()
}
