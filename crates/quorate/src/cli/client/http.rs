//! Requests in HTTP and JSON to the first node that answers.

use futures_util::future::join_all;
use http::{Method, Response};
use quorate_cluster_client::Repeat;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Bytes, Target};

impl Target {
    /// Asks one node after the other until one answers. Two nodes may both execute the request.
    ///
    /// # Errors
    /// When no node answers, or the one that answers refuses.
    pub(super) async fn http<T: DeserializeOwned>(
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
    /// As for [`Target::http`], and when a node stops answering after a write was sent to it.
    pub(super) async fn http_bytes(&self, method: Method, path: &str, body: Bytes) -> anyhow::Result<Response<Bytes>> {
        let repeat = if method.is_safe() { Repeat::Harmless } else { Repeat::Never };
        Ok(self.cluster().http(method, path, body, repeat).await?)
    }

    /// Asks all these nodes at once for what is at `path`; `None` for a node that does not answer.
    pub(super) async fn http_each<T: DeserializeOwned>(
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
    /// As for [`Target::http`].
    pub(crate) async fn http_get<T: DeserializeOwned>(&self, path: &str) -> anyhow::Result<T> {
        self.http(Method::GET, path, None::<&()>).await
    }
}
