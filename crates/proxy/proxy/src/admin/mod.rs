//! The admin port. It only reads, and runs apart from the workers, so that it answers while they are overloaded.
//!
//! | path | answer |
//! |------|--------|
//! | `/health` | 200 while the proxy serves, 503 while it drains |
//! | `/metrics` | counters for Prometheus |
//! | `/report` | counters, histograms and problems as JSON, for `quorate service show`; `?service=NAME` for one service |
//!
//! A report names files and reasons, so beyond loopback it demands a token. Health does not depend on targets or on the cluster: all
//! proxies would then fail together, and whoever balances over them would have none left.

mod metrics;

use std::collections::VecDeque;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use ::http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header};
use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use quorate_service_catalog::Problem;
use quorate_service_catalog::live::{ProxyReport, ServedReport, TOKEN_VARIABLE};
use serde_json::json;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::Proxy;
use crate::transport::Acceptor;

/// How many connections are open at once. One more closes the oldest, so that silent clients cannot keep a health check out.
const CONNECTIONS_MAX: usize = 64;
/// How long a connection, which carries one request, may last.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(15);
/// The longest request.
const REQUEST_BYTES_MAX: usize = 16 << 10;
/// How long to wait when no descriptor is free.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
const JSON: &str = "application/json";

/// What the admin port knows besides the services.
pub struct Admin {
    /// A random name of this process.
    pub instance: String,
    /// What `/report` demands beyond loopback: the value of `QUORATE_REPORT_TOKEN`, or else a random one.
    pub token: String,
    cluster: Mutex<Option<Following>>,
}

/// How well a proxy follows its cluster.
#[derive(Clone, Default)]
pub struct Following {
    /// The keys that cannot be read.
    pub unreadable: Vec<Problem>,
    /// Why changes do not arrive.
    pub outage: Option<String>,
    /// Whether the services come from the state folder, because the cluster has not answered since the start.
    pub is_from_state: bool,
}

impl Admin {
    pub(crate) fn new() -> Self {
        let token = std::env::var(TOKEN_VARIABLE).ok().filter(|token| !token.is_empty());
        let token = token.unwrap_or_else(|| format!("{:032x}", rand::random::<u128>()));
        Self { instance: format!("{:08x}", rand::random::<u32>()), token, cluster: Mutex::default() }
    }

    /// Notes how well the proxy follows its cluster.
    pub fn on_cluster(&self, following: Following) {
        *self.cluster.lock().unwrap_or_else(PoisonError::into_inner) = Some(following);
    }

    fn following(&self) -> Option<Following> {
        self.cluster.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Whether a request to a port that is bound to `bound` gets the report. Takes the same time wherever the first wrong byte is.
    fn admits(&self, bound: Option<SocketAddr>, headers: &HeaderMap) -> bool {
        let given = headers.get(header::AUTHORIZATION).and_then(|value| value.as_bytes().strip_prefix(b"Bearer "));
        let is_token = |given: &[u8]| {
            let differences = given.iter().zip(self.token.bytes()).fold(0, |sum, (a, b)| sum | (a ^ b));
            given.len() == self.token.len() && differences == 0
        };
        bound.is_some_and(|address| address.ip().is_loopback()) || given.is_some_and(is_token)
    }
}

/// Serves the admin port.
pub(crate) async fn run(listener: TcpListener, proxy: Proxy) {
    let mut connections = VecDeque::<JoinHandle<()>>::new();
    loop {
        let Ok((socket, _)) = listener.accept().await else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        connections.retain(|connection| !connection.is_finished());
        if connections.len() >= CONNECTIONS_MAX {
            connections.pop_front().inspect(|oldest| oldest.abort());
        }
        let proxy = proxy.clone();
        let service = service_fn(move |request| std::future::ready(Ok::<_, Infallible>(answer(&proxy, &request))));
        let mut builder = http1::Builder::new();
        builder.keep_alive(false).half_close(true).max_buf_size(REQUEST_BYTES_MAX).header_read_timeout(None);
        let connection = builder.serve_connection(TokioIo::new(socket), service);
        connections.push_back(tokio::spawn(async move { drop(timeout(CONNECTION_TIMEOUT, connection).await) }));
    }
}

fn answer(proxy: &Proxy, request: &Request<Incoming>) -> Response<Full<Bytes>> {
    let refuse = |status, why: &str| response(status, JSON, json!({ "error": why }).to_string());
    let with = |mut response: Response<_>, name, value| {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
        response
    };
    match request.uri().path() {
        _ if !matches!(*request.method(), Method::GET | Method::HEAD) => with(
            refuse(StatusCode::METHOD_NOT_ALLOWED, "the admin port only reads: use GET"),
            header::ALLOW,
            "GET, HEAD",
        ),
        "/health" if proxy.is_draining() => {
            response(StatusCode::SERVICE_UNAVAILABLE, "text/plain", "draining\n".into())
        }
        "/health" if proxy.admin().following().is_some_and(|following| following.is_from_state) => {
            response(StatusCode::OK, "text/plain", "ok, with stored services: the cluster has not answered\n".into())
        }
        "/health" => response(StatusCode::OK, "text/plain", "ok\n".into()),
        "/metrics" => response(StatusCode::OK, metrics::CONTENT_TYPE, metrics::text(proxy)),
        "/report" if !proxy.admin().admits(proxy.admin_address(), request.headers()) => {
            let why = format!("the report needs a token: give the proxy and this command the same {TOKEN_VARIABLE}");
            with(refuse(StatusCode::UNAUTHORIZED, &why), header::WWW_AUTHENTICATE, "Bearer")
        }
        "/report" => match request.uri().query().map(|query| query.strip_prefix("service=")) {
            Some(None) => refuse(StatusCode::BAD_REQUEST, "the only parameter is service=NAME"),
            only => {
                let report =
                    serde_json::to_string(&report(proxy, only.flatten())).expect("plain fields can be written");
                response(StatusCode::OK, JSON, report)
            }
        },
        _ => refuse(StatusCode::NOT_FOUND, "the admin port has /health, /metrics and /report"),
    }
}

fn report(proxy: &Proxy, only: Option<&str>) -> ProxyReport {
    let (table, Following { unreadable, outage, .. }) = (proxy.table(), proxy.admin().following().unwrap_or_default());
    let is_wanted = |name: &str| only.is_none_or(|only| only == name);
    let services = table.services.iter().filter(|(name, _)| is_wanted(name)).map(|(name, served)| {
        let (weights, is_sticky) =
            (served.service.groups.clone(), served.service.sticky.is_some() || served.service.affinity.is_some());
        let certificate = served.acceptor.as_ref().and_then(Acceptor::automatic).map(|(acme, live)| live.report(acme));
        (name.clone(), ServedReport { weights, is_sticky, counters: served.backend.report(), certificate })
    });
    let problems = table.problems.iter().chain(&unreadable).filter(|problem| is_wanted(&problem.service));
    let draining = proxy.is_draining().then(|| "it drains, and accepts no new clients".to_owned());
    ProxyReport {
        instance: proxy.admin().instance.clone(),
        services: services.collect(),
        problems: problems.map(Problem::to_string).chain(outage).chain(draining).collect(),
    }
}

fn response(status: StatusCode, kind: &'static str, body: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::from(body));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn beyond_loopback_only_the_whole_token_gets_the_report() {
        let admin = Admin { token: "secret".to_owned(), ..Admin::new() };
        let admits = |bound: &str, given| {
            let headers = HeaderMap::from_iter([(header::AUTHORIZATION, HeaderValue::from_static(given))]);
            admin.admits(bound.parse().ok(), &headers)
        };
        assert!(admits("127.0.0.1:1", "") && admits("[::1]:1", "") && admits("[::]:1", "Bearer secret"));
        for wrong in ["", "Bearer ", "Bearer secre", "Bearer secrets", "Bearer Secret", "secret"] {
            assert!(!admits("[::]:1", wrong) && !admits("10.0.0.1:1", wrong), "{wrong}");
        }
        assert!(!admin.admits("0.0.0.0:1".parse().ok(), &HeaderMap::new()));
    }
}
