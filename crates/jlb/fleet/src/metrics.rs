//! `GET /metrics` of a machine: its report, as Prometheus reads it.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{Request, Response, StatusCode};
use http_body_util::Full;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use quorate_datapath::Handle;
use quorate_fleet_catalog::report::Report;
use quorate_metrics::Page;
use quorate_protocols::jlb::Reason;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const CONNECTIONS_MAX: usize = 32;
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(5);
const REQUEST_BYTES_MAX: usize = 16 << 10;
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

pub(crate) async fn bind(address: Option<SocketAddr>) -> anyhow::Result<Option<TcpListener>> {
    let Some(address) = address else { return Ok(None) };
    TcpListener::bind(address).await.map(Some).with_context(|| format!("--metrics: cannot listen on {address}"))
}

pub(crate) async fn serve(listener: Option<TcpListener>, datapath: &Handle) -> Infallible {
    let Some(listener) = listener else { std::future::pending().await };
    let mut connections = JoinSet::new();
    loop {
        let accepted = listener.accept().await;
        while connections.try_join_next().is_some() {}
        match accepted {
            Ok((socket, _)) if connections.len() < CONNECTIONS_MAX => {
                let datapath = datapath.clone();
                let service = service_fn(move |request| answer(datapath.clone(), request));
                let mut builder = http1::Builder::new();
                builder.keep_alive(false).max_buf_size(REQUEST_BYTES_MAX).header_read_timeout(None);
                connections.spawn(timeout(CONNECTION_TIMEOUT, builder.serve_connection(TokioIo::new(socket), service)));
            }
            Ok(_) => {}
            Err(_) => sleep(ACCEPT_PAUSE).await, // out of descriptors
        }
    }
}

async fn answer<B>(datapath: Handle, request: Request<B>) -> http::Result<Response<Full<Bytes>>> {
    if request.uri().path() != "/metrics" {
        return Response::builder().status(StatusCode::NOT_FOUND).body("only /metrics is here\n".into());
    }
    let report = datapath.report().await.unwrap_or_default();
    Response::builder().header(CONTENT_TYPE, quorate_metrics::CONTENT_TYPE).body(text(&report).into())
}

fn text(report: &Report) -> String {
    let mut page = Page::default();
    put_machine(report, &mut page);
    if report.load.is_some() {
        put_host(report, &mut page);
    }
    if report.flows.contains_key("ingress") {
        put_ingress(report, &mut page);
    }
    page.into_text()
}

fn put_machine(report: &Report, page: &mut Page) {
    page.gauge("quorate_jlb_revision", "The revision of the stored fleet that the machine has.", report.revision);
    let amendments = u64::from(report.amendments);
    page.gauge(
        "quorate_jlb_amendments",
        "How often the deputy has changed that fleet in the cluster's place.",
        amendments,
    );
    page.gauge("quorate_jlb_faults", "What the machine could not set up in its kernel.", report.faults.len());
    page.gauge("quorate_jlb_detours", "Peers that it reaches only through another machine.", report.detours.len());
    page.gauge("quorate_jlb_silent_peers", "Peers that it reaches on no way.", report.silent.len());
    page.gauge("quorate_jlb_recalling_hosts", "Hosts whose flows a tracker has yet to learn.", report.recalling.len());
    for (role, count) in &report.flows {
        page.labelled(&[("role", role)], |page| page.gauge("quorate_jlb_flows", "Flows in the role's table.", *count));
    }
    for (path, count) in [("xdp", report.xdp_packets), ("user-space", report.user_space_packets)] {
        let help = "Packets of clients and services that the machine has moved.";
        page.labelled(&[("path", path)], |page| page.counter("quorate_jlb_packets_total", help, count));
    }
    for (reason, count) in &report.dropped {
        let help = "Packets that the machine has dropped.";
        page.labelled(&[("reason", reason)], |page| page.counter("quorate_jlb_dropped_packets_total", help, *count));
    }
    let role = if report.load.is_some() && !report.flows.contains_key("ingress") { "host-agent" } else { "ingress" };
    for (service, traffic) in &report.services {
        page.labelled(&[("role", role), ("service", service)], |page| {
            page.counter("quorate_jlb_service_packets_total", "Packets that clients have sent.", traffic.packets);
            page.counter("quorate_jlb_service_bytes_total", "Their bytes, from the IP header on.", traffic.bytes);
        });
    }
}

fn put_host(report: &Report, page: &mut Page) {
    page.gauge("quorate_jlb_load", "Flows that count towards the host's limit.", u64::from(report.load.unwrap_or(0)));
    page.gauge(
        "quorate_jlb_weight",
        "The host's weight, less in its slow start.",
        u64::from(report.weight.unwrap_or(0)),
    );
    page.gauge("quorate_jlb_claiming_flows", "Flows that the host has yet to get back.", report.claiming);
    for reason in Reason::ALL.into_iter().filter(|reason| *reason != Reason::Silent).map(Reason::name) {
        let count = report.rejections.get(reason).copied().unwrap_or(0);
        let help = "Offers of new flows that the host has rejected.";
        page.labelled(&[("reason", reason)], |page| page.counter("quorate_jlb_rejections_total", help, count));
    }
    for (service, reason) in &report.unfit {
        let help = "1 while the host wants no new flows of the service.";
        page.labelled(&[("service", service), ("reason", reason)], |page| page.gauge("quorate_jlb_unfit", help, 1_u64));
    }
}

fn put_ingress(report: &Report, page: &mut Page) {
    page.gauge("quorate_jlb_announced_addresses", "Addresses with a route to announce.", report.announced.len());
    page.gauge("quorate_jlb_held_addresses", "Addresses for which it answers in its local network.", report.held.len());
    page.counter("quorate_jlb_resets_total", "Packets answered with a reset or with port unreachable.", report.resets);
    for (service, probe) in &report.probes {
        page.labelled(&[("service", service)], |page| {
            let is_answered = u64::from(probe.error.is_none());
            page.gauge(
                "quorate_jlb_probe_success",
                "1 if the last probe through the whole path was answered.",
                is_answered,
            );
            page.gauge("quorate_jlb_probe_seconds", "How long the last probe took.", probe.took_us as f64 / 1e6);
        });
    }
}
