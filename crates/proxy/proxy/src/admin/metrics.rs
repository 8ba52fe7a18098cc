//! `/metrics`, for Prometheus.
//!
//! Groups have histograms, and targets only a sum: a histogram for each of 10,000 targets would be more than a scrape should carry. The
//! buckets end at powers of two microseconds, where the proxy's own buckets end too, so no count is an estimate.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate_acme::LiveCertificate;
use quorate_metrics::{Distribution, Page};
use quorate_service_catalog::report::{Counts, ServiceReport, TargetReport, TargetState};
use quorate_service_catalog::rules::Guard;

use crate::guard::Denials;
use crate::transport::Acceptor;
use crate::{Proxy, Served};

/// Unlike that of a node, which is etcd's, it names no character set.
pub(super) const CONTENT_TYPE: &str = "text/plain; version=0.0.4";
/// The buckets end at two to the power of these microseconds: from 128 µs to 67 s.
const BUCKET_EXPONENTS: std::ops::RangeInclusive<u32> = 7..=26;

pub(super) fn text(proxy: &Proxy) -> String {
    let mut page = Page::default();
    put_process(proxy, &mut page);
    page.headings(|page| {
        put_service(&ServiceReport::default(), page);
        put_denials(&Denials::default(), page);
        put_group(&Counts::default(), page);
        put_target(&TargetReport::default(), page);
        put_address(&TargetReport::default(), page);
    });
    for (name, served) in &proxy.table().services {
        page.labelled(&[("service", name)], |page| put_served(served, page));
        page.labelled(&[("service", name)], |page| put_denials(&served.denials, page));
    }
    page.headings(|page| put_certificate(&LiveCertificate::default(), page));
    for (name, served) in &proxy.table().services {
        if let Some((_, certificate)) = served.acceptor.as_ref().and_then(Acceptor::automatic) {
            page.labelled(&[("service", name)], |page| put_certificate(certificate, page));
        }
    }
    page.into_text()
}

fn put_certificate(certificate: &LiveCertificate, page: &mut Page) {
    let expiry = certificate.identity().map_or(0, |identity| identity.certificate().not_after);
    let help = "When the automatic certificate expires, in seconds since 1970; 0 without one.";
    page.gauge("quorate_proxy_certificate_expiry_seconds", help, expiry);
    let help = "1 while the last attempt of any proxy to get it has failed, or this proxy cannot read its record.";
    page.gauge("quorate_proxy_certificate_failing", help, certificate.problem().is_some());
    let help = "Certificates that this process has received from a CA.";
    page.counter("quorate_proxy_certificates_received_total", help, &certificate.received);
    let help = "Attempts of this process to get one that have failed.";
    page.counter("quorate_proxy_certificate_failures_total", help, &certificate.failures);
}

fn put_process(proxy: &Proxy, page: &mut Page) {
    let counters = proxy.counters();
    page.gauge("quorate_proxy_clients", "Open connections of clients, and UDP flows.", counters.clients.load(Relaxed));
    page.gauge("quorate_proxy_clients_max", "The limit of clients.", counters.clients_max);
    page.gauge("quorate_proxy_draining", "Whether the process is ending.", proxy.is_draining());
    page.counter("quorate_proxy_accepted_total", "Connections that were accepted.", &counters.accepted);
    let help = "How often a client met clients_max.";
    page.counter("quorate_proxy_clients_max_reached_total", help, &counters.clients_max_reached);
    let help = "How often no descriptor or memory was left for a client.";
    page.counter("quorate_proxy_accept_errors_total", help, &counters.accept_errors);
    let help = "Lines that the access log lost.";
    page.counter("quorate_proxy_log_lines_dropped_total", help, &counters.log_lines_dropped);
    let dropped = crate::spans::SPANS.as_ref().map_or(0, |spans| spans.dropped.load(Relaxed));
    page.counter("quorate_proxy_spans_dropped_total", "Spans that found the queue for the collector full.", dropped);
    let help = "Responses that passed uncompressed, because the encoders had used up their memory.";
    page.counter("quorate_proxy_compressions_skipped_total", help, &counters.compressions_skipped);
    let help = "Configurations that were put into force.";
    page.counter("quorate_proxy_configurations_total", help, &counters.configurations);
    let help = "Files that were refused.";
    page.counter("quorate_proxy_configurations_refused_total", help, &counters.configurations_refused);

    let mut problems = proxy.table().problems.len();
    if let Some(following) = proxy.admin().following() {
        let help = "Whether changes arrive from the cluster.";
        page.gauge("quorate_proxy_follows_cluster", help, following.outage.is_none());
        let help =
            "Whether the services come from the state folder, because the cluster has not answered since the start.";
        page.gauge("quorate_proxy_serves_stored_services", help, following.is_from_state);
        let help = "How often the services could not be written to the state folder.";
        page.counter("quorate_proxy_state_errors_total", help, &counters.state_errors);
        problems += following.unreadable.len();
    }
    page.gauge("quorate_proxy_problems", "Reasons why services are not served as they are stored.", problems);
}

fn put_served(served: &Served, page: &mut Page) {
    let report = served.backend.report();
    put_service(&report, page);
    for (code, count) in served.responses.counts().filter(|_| served.service.protocol.is_http()) {
        let help = "Responses to HTTP clients by status, from a target or from the proxy; statuses from 600 on are `other`. A request counts \
                once, for the service that its route leads to, or for the first one if a rule ends it. A gRPC error of the proxy counts \
                with the status that it stands for.";
        page.labelled(&[("code", &code)], |page| page.counter("quorate_proxy_responses_total", help, count));
    }
    if served.service.election.is_some() {
        let fence = report.targets.iter().find_map(|target| target.fence).unwrap_or(0);
        page.gauge(
            "quorate_proxy_election_fence",
            "The fence of the target that leads the service's election, or 0.",
            fence,
        );
    }
}

fn put_service(report: &ServiceReport, page: &mut Page) {
    page.gauge("quorate_proxy_queued", "Requests that wait in the surge queue.", report.queued);
    page.counter("quorate_proxy_left_queue_total", "Requests whose client left while they waited.", report.left_queue);
    page.counter("quorate_proxy_retries_total", "Retries that the budget allowed.", report.retries);
    page.counter("quorate_proxy_retries_denied_total", "Retries that the budget did not allow.", report.retries_denied);
    for (reason, count) in [
        ("full", report.refused_full),
        ("timed-out", report.refused_timed_out),
        ("no-target", report.refused_no_target),
    ] {
        let help = "Requests that reached no target: `full`, `timed-out` or `no-target`.";
        page.labelled(&[("reason", reason)], |page| page.counter("quorate_proxy_refused_total", help, count));
    }
    for (group, counts) in &report.groups {
        page.labelled(&[("group", group)], |page| put_group(counts, page));
    }
    for target in &report.targets {
        page.labelled(&[("group", &target.group), ("target", &target.address)], |page| put_target(target, page));
        for part in &target.addresses {
            let labels = [("group", &*target.group), ("target", &*target.address), ("address", &*part.address)];
            page.labelled(&labels, |page| put_address(part, page));
        }
    }
}

/// One address of a target that is a name.
fn put_address(address: &TargetReport, page: &mut Page) {
    let TargetReport { state, in_flight, counts, .. } = address;
    page.gauge(
        "quorate_proxy_address_up",
        "Whether this address of a name gets requests.",
        *state <= TargetState::Starting,
    );
    page.gauge("quorate_proxy_address_in_flight", "Requests or connections in flight.", *in_flight);
    page.counter(
        "quorate_proxy_address_requests_total",
        "Attempts that the address answered or failed.",
        counts.requests,
    );
    page.counter("quorate_proxy_address_errors_total", "Attempts that failed.", counts.errors);
}

fn put_denials(denials: &Denials, page: &mut Page) {
    for &guard in Guard::ALL {
        let help = "Requests, connections and flows that a guard refused. `rule` is its name.";
        let count = denials.of(guard);
        page.labelled(&[("rule", guard.as_str())], |page| page.counter("quorate_proxy_denied_total", help, count));
    }
}

fn put_group(counts: &Counts, page: &mut Page) {
    let Counts { requests, errors, refusals, redirects, abandoned, latency } = counts;
    page.counter(
        "quorate_proxy_abandoned_total",
        "Further attempts, whose client left before the head of the response.",
        *abandoned,
    );
    page.counter("quorate_proxy_requests_total", "Attempts that a group's targets answered or failed.", *requests);
    page.counter("quorate_proxy_errors_total", "Attempts that failed.", *errors);
    page.counter("quorate_proxy_refusals_total", "Attempts that got a status 4xx, or the like in gRPC.", *refusals);
    page.counter("quorate_proxy_redirects_total", "Attempts that got a redirect.", *redirects);

    let up_to = BUCKET_EXPONENTS.map(|exponent| {
        let edge = Duration::from_micros(1 << exponent);
        let within = latency.buckets().take_while(|(largest, _)| *largest < edge);
        (edge.as_micros() as f64 / 1e6, within.map(|(_, count)| count).sum())
    });
    let latency = Distribution { up_to: up_to.collect(), count: latency.count(), sum: latency.sum().as_secs_f64() };
    let help = "The time to the head of the response, of attempts that did not fail.";
    page.histogram("quorate_proxy_latency_seconds", help, latency);
}

fn put_target(target: &TargetReport, page: &mut Page) {
    page.gauge("quorate_proxy_target_up", "Whether the target gets requests.", target.state <= TargetState::Starting);
    let help = "Whether the target is down or ejected.";
    page.gauge("quorate_proxy_target_failing", help, target.state >= TargetState::Ejected);
    page.gauge("quorate_proxy_target_in_flight", "Requests or connections in flight.", target.in_flight);
    page.counter("quorate_proxy_target_ejections_total", "How often the target was ejected.", target.ejections);

    let Counts { requests, errors, latency, .. } = &target.counts;
    page.counter("quorate_proxy_target_requests_total", "Attempts that the target answered or failed.", *requests);
    page.counter("quorate_proxy_target_errors_total", "Attempts that failed.", *errors);
    let help = "The sum of the latencies of the other attempts.";
    page.counter("quorate_proxy_target_latency_seconds_total", help, latency.sum());
}
