//! Finds the running proxies, and asks each for its report.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, bail};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::{Request, header};
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper_util::rt::TokioIo;
use quorate_client::http::error_in;
use quorate_etcd_messages::etcdserverpb as pb;
use quorate_node::parse::prefix_end;
use quorate_service_catalog::live::{ProxyReport, TOKEN_VARIABLE};
use quorate_service_catalog::stored::{PROXIES_PREFIX, RunningProxy};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::cli::client::Target;
use pb::kv_client::KvClient;

/// The most proxies that are asked, and how many of them at once.
const PROXIES_MAX: i64 = 1_000;
const ASKED_AT_ONCE: usize = 128;
/// How long a proxy may take, and how long its report may be.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
const REPORT_BYTES_MAX: usize = 64 << 20;

/// Proxies by name.
pub(super) type Proxies = BTreeMap<String, RunningProxy>;
/// The report of each proxy, or why there is none.
pub(super) type Reports = BTreeMap<String, Result<ProxyReport, String>>;

/// The name of this machine.
pub(super) fn host() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Proxies that the user names by their admin addresses.
pub(super) fn named(addresses: &[String]) -> Proxies {
    let token = std::env::var(TOKEN_VARIABLE).unwrap_or_default();
    let proxy = |admin: &String| RunningProxy { host: host(), admin: admin.clone(), token: token.clone() };
    addresses.iter().map(|admin| (admin.clone(), proxy(admin))).collect()
}

/// The proxies that have registered. Of two at one address, the newer has taken over from the older.
pub(super) async fn registered(target: &Target) -> anyhow::Result<Proxies> {
    let (key, range_end) = (Bytes::from(PROXIES_PREFIX), prefix_end(PROXIES_PREFIX.as_bytes()));
    let request = pb::RangeRequest { key, range_end, limit: PROXIES_MAX, ..Default::default() };
    let mut found = target.call(async |node| KvClient::new(node).range(target.request(request.clone())).await).await?;
    found.kvs.sort_by_key(|kv| kv.create_revision);
    let by_address = found.kvs.iter().filter_map(|kv| {
        let proxy: RunningProxy = serde_json::from_slice(&kv.value).ok()?;
        let name = String::from_utf8_lossy(kv.key.strip_prefix(PROXIES_PREFIX.as_bytes())?).into_owned();
        Some(((proxy.host.clone(), proxy.admin.clone()), (name, proxy)))
    });
    Ok(by_address.collect::<BTreeMap<_, _>>().into_values().collect())
}

/// Asks each proxy about one service.
pub(super) async fn collect(proxies: &Proxies, service: &str) -> Reports {
    let asked = stream::iter(proxies).map(|(name, proxy)| async move {
        let report = timeout(REPORT_TIMEOUT, report(proxy, service)).await.context("it does not answer").flatten();
        (name.clone(), report.map_err(|why| format!("no report from {}: {why:#}", proxy.admin)))
    });
    asked.buffer_unordered(ASKED_AT_ONCE).collect().await
}

async fn report(proxy: &RunningProxy, service: &str) -> anyhow::Result<ProxyReport> {
    if proxy.admin.parse::<SocketAddr>().is_ok_and(|admin| admin.ip().is_loopback()) && proxy.host != host() {
        bail!("that is the loopback address of {}: run this there, or start the proxy with --admin :PORT", proxy.host);
    }
    let socket = TcpStream::connect(&proxy.admin).await?;
    let (mut requests, connection) = hyper::client::conn::http1::handshake(TokioIo::new(socket)).await?;
    tokio::spawn(connection); // it ends when `requests` is dropped, and the request gets its error
    let request = Request::get(format!("/report?service={service}"))
        .header(header::HOST, &proxy.admin)
        .header(header::AUTHORIZATION, format!("Bearer {}", proxy.token));
    let (head, body) = requests.send_request(request.body(Empty::<Bytes>::new())?).await?.into_parts();
    let body = Limited::new(body, REPORT_BYTES_MAX).collect().await.map_err(anyhow::Error::from_boxed)?.to_bytes();
    if !head.status.is_success() {
        bail!("{}: {:.200}", head.status, error_in(&body));
    }
    serde_json::from_slice(&body).context("the answer is no report: is that the admin address of a proxy?")
}
