//! The requests about users and roles. Each has two forms: that of `/v1`, and that of etcd's Auth service, which is sent to etcd itself.

use bytes::Bytes;
use http::Method;
use quorate_cluster_client::Error;
use quorate_command_line::{Line, Output, Remote};
use serde_json::{Value, json};

/// A change in both forms.
pub(super) struct Change {
    pub method: Method,
    pub path: String,
    /// `Null` if it has none.
    pub body: Value,
    /// The call below `/v3/auth/`, and its message.
    pub etcd: (&'static str, Value),
}

impl Change {
    /// Makes the change, and says `done`.
    pub async fn report(self, remote: &Remote, done: String) -> anyhow::Result<()> {
        let answer = match remote.output {
            // The JSON of these commands is etcd's answer, whose header `/v1` lacks.
            Output::Json => v3(remote, self.etcd.0, self.etcd.1).await?,
            Output::Text => self.send(remote).await?,
        };
        remote.output.say(&answer, done)
    }

    pub async fn send(self, remote: &Remote) -> anyhow::Result<Value> {
        let body = if self.body.is_null() { Bytes::new() } else { self.body.to_string().into() };
        match if_known(remote.http_once(self.method, &self.path, body).await)? {
            Some(answer) => Ok(answer),
            None => v3(remote, self.etcd.0, self.etcd.1).await,
        }
    }
}

/// What `/v1` has at `path`; `None` if the server is etcd.
pub(super) async fn get(remote: &Remote, path: &str) -> anyhow::Result<Option<Value>> {
    if_known(v1(remote, Method::GET, path).await)
}

fn if_known(answer: anyhow::Result<Value>) -> anyhow::Result<Option<Value>> {
    match answer {
        Err(error) if error.downcast_ref().is_some_and(Error::is_unknown_route) => Ok(None),
        answer => answer.map(Some),
    }
}

/// Calls etcd's Auth service.
pub(super) async fn v3(remote: &Remote, call: &str, request: Value) -> anyhow::Result<Value> {
    remote.http_once(Method::POST, &format!("/v3/auth/{call}"), request.to_string().into()).await
}

/// Sends a request without a body.
pub(super) async fn v1(remote: &Remote, method: Method, path: &str) -> anyhow::Result<Value> {
    remote.http_once(method, path, Bytes::new()).await
}

/// Prints the names of all `users` or `roles`. `call` lists them in etcd's form.
pub(super) async fn list(remote: &Remote, kind: &str, call: &str) -> anyhow::Result<()> {
    let (mut names, mut next) = (Vec::new(), Some(format!("/v1/{kind}?limit=1000")));
    while let Some(path) = next {
        let Some(page) = get(remote, &path).await? else {
            names = texts(&v3(remote, call, json!({})).await?[kind]);
            break;
        };
        names.extend(items(&page[kind]).map(|row| text(&row["name"]).to_owned()));
        next = page["next"].as_str().map(str::to_owned);
    }
    remote.output.print(&json!({ kind: names }), || names.into_iter().map(Line::from).collect())
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

pub(super) fn texts(list: &Value) -> Vec<String> {
    items(list).map(|item| text(item).to_owned()).collect()
}
