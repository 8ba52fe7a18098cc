//! A pod's requests to Kubernetes' API, with the token of its service account.
//!
//! Rejected: the crate `kube`, whose generated types would add minutes to each build for four requests.

use std::path::Path;
use std::time::Duration;
use std::{env, fs};

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use http::{Method, Request, StatusCode, header};
use quorate_http_client::Connection;
use quorate_tls::ClientOptions;
use serde_json::{Value, json};

/// Where Kubernetes mounts the token, the CA and the namespace.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// The variable in which the pod's specification passes the name of its machine.
const MACHINE_VARIABLE: &str = "QUORATE_KUBERNETES_NODE";
const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// Above the largest object that Kubernetes stores.
const ANSWER_BYTES_MAX: usize = 4 << 20;

/// The ConfigMap in which founders claim their first start, as it was read.
pub(super) struct Claims {
    path: String,
    object: Value,
}

impl Claims {
    /// Reads the claims of the founders in this StatefulSet.
    pub async fn read(set: &str) -> anyhow::Result<Self> {
        let path = format!("/api/v1/namespaces/{}/configmaps/{set}-founders", account_file("namespace")?);
        Ok(Self { object: call(Method::GET, &path, Bytes::new()).await?, path })
    }

    pub fn get(&self, key: &str) -> Option<&str> {
        self.object["data"][key].as_str()
    }

    /// Adds the keys that are missing. Fails if the ConfigMap has changed since it was read.
    pub async fn add(&self, keys: &[String], value: &str) -> anyhow::Result<()> {
        let missing = keys.iter().filter(|key| self.get(key).is_none());
        let data: serde_json::Map<_, _> = missing.map(|key| (key.clone(), value.into())).collect();
        if !data.is_empty() {
            let patch =
                json!({ "metadata": { "resourceVersion": self.object["metadata"]["resourceVersion"] }, "data": data });
            call(Method::PATCH, &self.path, patch.to_string().into()).await?;
        }
        Ok(())
    }
}

/// How many pods the StatefulSet is to have.
pub(super) async fn replicas(set: &str) -> anyhow::Result<u64> {
    let path = format!("/apis/apps/v1/namespaces/{}/statefulsets/{set}", account_file("namespace")?);
    call(Method::GET, &path, Bytes::new()).await?["spec"]["replicas"].as_u64().context("it has no `replicas`")
}

/// The zone of this pod's machine; empty if the machine has none, or the pod is not told its machine.
pub(super) async fn zone() -> anyhow::Result<String> {
    let Ok(machine) = env::var(MACHINE_VARIABLE) else { return Ok(String::new()) };
    let machine = call(Method::GET, &format!("/api/v1/nodes/{machine}"), Bytes::new()).await?;
    Ok(machine["metadata"]["labels"][ZONE_LABEL].as_str().unwrap_or_default().to_owned())
}

async fn call(method: Method, path: &str, body: Bytes) -> anyhow::Result<Value> {
    let what = format!("Kubernetes does not allow or answer {method} {path}");
    let answered = tokio::time::timeout(ANSWER_TIMEOUT, exchange(method, path, body)).await;
    answered.unwrap_or_else(|late| Err(late.into())).context(what)
}

/// Reads the token each time, since Kubernetes replaces it.
async fn exchange(method: Method, path: &str, body: Bytes) -> anyhow::Result<Value> {
    let (Ok(host), Ok(port)) = (env::var("KUBERNETES_SERVICE_HOST"), env::var("KUBERNETES_SERVICE_PORT")) else {
        bail!("KUBERNETES_SERVICE_HOST is not set: --stateful-set works only in a pod");
    };
    let address = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
    let tls =
        ClientOptions { cacert: Some(Path::new(ACCOUNT).join("ca.crt")), ..ClientOptions::default() }.connector()?;
    let request = Request::builder()
        .method(method)
        .uri(path)
        .header(header::HOST, &address)
        .header(header::AUTHORIZATION, format!("Bearer {}", account_file("token")?))
        .header(header::CONTENT_TYPE, "application/merge-patch+json")
        .body(body)?;
    let answer = Connection::open(&address, Some(&tls)).await?.fetch(request, ANSWER_BYTES_MAX).await?;
    let object: Value = serde_json::from_slice(answer.body()).with_context(|| answer.status())?;
    ensure!(answer.status() == StatusCode::OK, "{}: {}", answer.status(), object["message"]);
    Ok(object)
}

fn account_file(name: &str) -> anyhow::Result<String> {
    let text = fs::read_to_string(Path::new(ACCOUNT).join(name));
    let text =
        text.with_context(|| format!("cannot read {ACCOUNT}/{name}: the pod needs the token of a service account"))?;
    Ok(text.trim().to_owned())
}
