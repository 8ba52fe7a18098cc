//! The flags of every command that asks a cluster, and its requests in gRPC and in JSON.

use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use futures_util::future::join_all;
use http::{Method, Response};
use quorate_cluster_client::{Channel, Cluster, Repeat};
use quorate_etcd_messages::metadata::OPERATION_ID;
use quorate_timing::duration::some_seconds;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tonic::Status;

use super::{Endpoints, Output};

/// Which nodes to ask, and how to print their answers.
#[derive(clap::Args, Clone, Debug)]
pub struct Remote {
    /// The nodes to ask, and as whom.
    #[command(flatten)]
    pub endpoints: Endpoints,
    /// How to print.
    #[arg(long, short, short_alias = 'w', alias = "write-out", value_enum, default_value_t, global = true)]
    pub output: Output,
    /// How long to wait for an answer.
    #[arg(long, alias = "timeout-s", default_value = "10s", global = true, value_parser = some_seconds)]
    pub timeout: Duration,
}

impl Remote {
    /// A client of these nodes.
    pub fn cluster(&self) -> Cluster {
        Cluster::new(&self.endpoints, &self.endpoints.credentials, self.timeout)
    }

    /// Makes a gRPC call at the first node that serves it.
    pub async fn call<T>(
        &self,
        send: impl AsyncFn(Channel) -> Result<tonic::Response<T>, Status>,
    ) -> anyhow::Result<T> {
        Ok(self.cluster().call(send).await?)
    }

    /// A gRPC request with the timeout.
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
    pub async fn http<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Option<&impl Serialize>,
    ) -> anyhow::Result<T> {
        Ok(self.cluster().json(method, path, body).await?)
    }

    /// The same with bodies that are not JSON, and with the head of the answer. Does not send a write twice.
    pub async fn http_bytes(&self, method: Method, path: &str, body: Bytes) -> anyhow::Result<Response<Bytes>> {
        let repeat = if method.is_safe() { Repeat::Harmless } else { Repeat::Never };
        Ok(self.cluster().http(method, path, body, repeat).await?)
    }

    /// The same, if the answer is JSON.
    pub async fn http_once<T: DeserializeOwned>(&self, method: Method, path: &str, body: Bytes) -> anyhow::Result<T> {
        let answer = self.http_bytes(method, path, body).await?;
        serde_json::from_slice(answer.body()).context("it answers what is not understood: is it of another version?")
    }

    /// Sends a request without a body. While all nodes decline it, this asks again until the timeout.
    pub async fn http_patiently<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        repeat: Repeat,
    ) -> anyhow::Result<T> {
        let answer = self.cluster().http_patiently(method, path, Bytes::new(), repeat).await?;
        serde_json::from_slice(answer.body()).context("it answers what is not understood: is it of another version?")
    }

    /// The same for a command that also works with etcd. Returns `None` if the server lacks the route.
    pub async fn http_if_known<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
        repeat: Repeat,
    ) -> anyhow::Result<Option<T>> {
        let answer = match self.cluster().http_patiently(method, path, body, repeat).await {
            Err(error) if error.is_unknown_route() => return Ok(None),
            answer => answer?,
        };
        serde_json::from_slice(answer.body()).context("it answers what is not understood: is it of another version?")
    }

    /// Asks all these nodes at once for what is at `path`; `None` for a node that does not answer.
    pub async fn http_each<T: DeserializeOwned>(&self, clients: &[String], path: &str) -> Vec<Option<T>> {
        let bodies = self.bodies(clients, path).await;
        bodies.into_iter().map(|body| serde_json::from_slice(&body?).ok()).collect()
    }

    async fn bodies(&self, clients: &[String], path: &str) -> Vec<Option<Bytes>> {
        let ask = async |client: &String| {
            let answer = self.cluster().only(client).http(Method::GET, path, Bytes::new(), Repeat::Harmless).await;
            answer.ok().map(Response::into_body)
        };
        join_all(clients.iter().map(ask)).await
    }

    /// Asks for what is at `path`.
    pub async fn http_get<T: DeserializeOwned>(&self, path: &str) -> anyhow::Result<T> {
        self.http(Method::GET, path, None::<&()>).await
    }
}
