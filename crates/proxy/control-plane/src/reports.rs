//! Finds the running proxies, and asks each for its report.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, bail};
use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use http::{Request, header};
use quorate_client::api::prefix_end;
use quorate_client::http::error_in;
use quorate_cluster_client::Cluster;
use quorate_etcd_messages::etcdserverpb as pb;
use quorate_http_client::Connection;
use quorate_service_catalog::live::{ProxyReport, TOKEN_VARIABLE};
use quorate_service_catalog::stored::{PROXIES_PREFIX, RunningProxy};
use tokio::time::timeout;

use crate::host;

/// The most proxies that are asked, and how many of them at once.
const PROXIES_MAX: i64 = 1_000;
const ASKED_AT_ONCE: usize = 128;
/// How long a proxy may take, and how long its report may be.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
const REPORT_BYTES_MAX: usize = 64 << 20;

/// Proxies by name.
pub type Proxies = BTreeMap<String, RunningProxy>;
/// The report of each proxy, or why there is none.
pub type Reports = BTreeMap<String, Result<ProxyReport, String>>;

/// Proxies that the user names by their admin addresses.
#[must_use]
pub fn named(addresses: &[String]) -> Proxies {
    let token = std::env::var(TOKEN_VARIABLE).unwrap_or_default();
    let proxy = |admin: &String| RunningProxy { host: host(), admin: admin.clone(), token: token.clone() };
    addresses.iter().map(|admin| (admin.clone(), proxy(admin))).collect()
}

/// The proxies that have registered. Of two at one address, the newer has taken over from the older.
///
/// # Errors
/// When no node answers, or the user may not read their keys.
pub async fn registered(cluster: &Cluster) -> anyhow::Result<Proxies> {
    let range_end = prefix_end(PROXIES_PREFIX.as_bytes());
    let request = pb::RangeRequest { key: PROXIES_PREFIX.into(), range_end, limit: PROXIES_MAX, ..Default::default() };
    let mut found = cluster.range(&request).await?;
    found.kvs.sort_by_key(|kv| kv.create_revision);
    let by_address = found.kvs.iter().filter_map(|kv| {
        let proxy: RunningProxy = serde_json::from_slice(&kv.value).ok()?;
        let name = String::from_utf8_lossy(kv.key.strip_prefix(PROXIES_PREFIX.as_bytes())?).into_owned();
        Some(((proxy.host.clone(), proxy.admin.clone()), (name, proxy)))
    });
    Ok(by_address.collect::<BTreeMap<_, _>>().into_values().collect())
}

/// Asks each proxy about one service, or about all.
#[must_use]
pub fn collect<'a>(proxies: &'a Proxies, service: Option<&'a str>) -> LocalBoxFuture<'a, Reports> {
    let asked = stream::iter(proxies).map(move |(name, proxy)| async move {
        let report = timeout(REPORT_TIMEOUT, report(proxy, service)).await.context("it does not answer").flatten();
        (name.clone(), report.map_err(|why| format!("no report from {}: {why:#}", proxy.admin)))
    });
    asked.buffer_unordered(ASKED_AT_ONCE).collect().boxed_local()
}

async fn report(proxy: &RunningProxy, service: Option<&str>) -> anyhow::Result<ProxyReport> {
    if proxy.admin.parse::<SocketAddr>().is_ok_and(|admin| admin.ip().is_loopback()) && proxy.host != host() {
        bail!("that is the loopback address of {}: run this there, or start the proxy with --admin :PORT", proxy.host);
    }
    let path = service.map_or_else(|| "/report".to_owned(), |service| format!("/report?service={service}"));
    let request = Request::get(path)
        .header(header::HOST, &proxy.admin)
        .header(header::AUTHORIZATION, format!("Bearer {}", proxy.token))
        .body(Bytes::new())?;
    let mut connection = Connection::open(&proxy.admin, None).await?;
    let answer = connection.fetch(request, REPORT_BYTES_MAX).await?;
    if !answer.status().is_success() {
        bail!("{}: {:.200}", answer.status(), error_in(answer.body()));
    }
    serde_json::from_slice(answer.body()).context("the answer is no report: is that the admin address of a proxy?")
}
