//! `/metrics`, in the text format of Prometheus.
//!
//! Groups have histograms, and targets only a sum: a histogram for each of 10,000 targets would be more than a scrape should carry. The
//! buckets end at powers of two microseconds, where the proxy's own buckets end too, so no count is an estimate.

use std::fmt::{Display, Write as _};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate_service_catalog::report::{ServiceReport, TargetReport, TargetState};

use crate::Proxy;

/// The buckets end at two to the power of these microseconds: from 128 µs to 67 s.
const BUCKET_EXPONENTS: std::ops::RangeInclusive<u32> = 7..=26;

/// The name of a metric, its description, and how to read it. Names that end in `_total` are counters, and the others gauges.
type Metric<T> = (&'static str, &'static str, fn(&T) -> f64);

const OF_SERVICES: [Metric<ServiceReport>; 4] = [
    ("queued", "Requests that wait in the surge queue.", |report| report.queued as f64),
    ("left_queue_total", "Requests whose client left while they waited.", |report| report.left_queue as f64),
    ("retries_total", "Retries that the budget allowed.", |report| report.retries as f64),
    ("retries_denied_total", "Retries that the budget did not allow.", |report| report.retries_denied as f64),
];

const OF_TARGETS: [Metric<TargetReport>; 6] = [
    ("target_up", "Whether the target gets requests.", |target| f64::from(target.state <= TargetState::Starting)),
    ("target_in_flight", "Requests or connections in flight.", |target| target.in_flight as f64),
    ("target_requests_total", "Attempts that the target answered or failed.", |target| target.counts.requests as f64),
    ("target_errors_total", "Attempts that failed.", |target| target.counts.errors as f64),
    ("target_latency_seconds_total", "The sum of the latencies of the other attempts.", |target| {
        target.counts.latency.sum().as_secs_f64()
    }),
    ("target_ejections_total", "How often the target was ejected.", |target| target.ejections as f64),
];

/// All metrics.
pub(super) fn text(proxy: &Proxy) -> String {
    let table = proxy.table();
    // Names and addresses have been validated, so no label needs an escape.
    let reports = table.services.iter().map(|(name, served)| (format!("service=\"{name}\""), served.backend.report()));
    let reports: Vec<_> = reports.collect();
    let mut page = Page::default();
    of_process(&mut page, proxy);
    for (name, help, read) in OF_SERVICES {
        page.begin(name, help);
        reports.iter().for_each(|(service, report)| page.sample(name, service, read(report)));
    }
    page.begin("refused_total", "Requests that reached no target.");
    for (service, report) in &reports {
        let reasons = [
            ("full", report.refused_full),
            ("timed-out", report.refused_timed_out),
            ("no-target", report.refused_no_target),
        ];
        for (reason, count) in reasons {
            page.sample("refused_total", &format!("{service},reason=\"{reason}\""), count);
        }
    }
    for (name, help, read) in OF_TARGETS {
        page.begin(name, help);
        for (service, report) in &reports {
            for target in &report.targets {
                page.sample(
                    name,
                    &format!("{service},group=\"{}\",target=\"{}\"", target.group, target.address),
                    read(target),
                );
            }
        }
    }
    of_groups(&mut page, &reports);
    page.0
}

fn of_process(page: &mut Page, proxy: &Proxy) {
    let (counters, following) = (proxy.counters(), proxy.admin().following());
    let problems = proxy.table().problems.len() + following.as_ref().map_or(0, |following| following.unreadable.len());
    let counted = [
        ("accepted_total", "Connections that were accepted.", &counters.accepted),
        ("clients_max_reached_total", "How often a client met clients_max.", &counters.clients_max_reached),
        ("accept_errors_total", "How often no descriptor or memory was left for a client.", &counters.accept_errors),
        ("log_lines_dropped_total", "Lines that the access log lost.", &counters.log_lines_dropped),
        ("configurations_total", "Configurations that were put into force.", &counters.configurations),
        ("configurations_refused_total", "Files that were refused.", &counters.configurations_refused),
    ];
    let gauges = [
        ("clients", "Open connections of clients, and UDP flows.", counters.clients.load(Relaxed) as u64),
        ("clients_max", "The limit of clients.", counters.clients_max as u64),
        ("draining", "Whether the process is ending.", proxy.is_draining().into()),
        ("problems", "Reasons why services are not served as they are stored.", problems as u64),
    ];
    let follows = following
        .map(|now| ("follows_cluster", "Whether changes arrive from the cluster.", now.outage.is_none().into()));
    let counted = counted.map(|(name, help, counter)| (name, help, counter.load(Relaxed)));
    for (name, help, value) in gauges.into_iter().chain(follows).chain(counted) {
        page.begin(name, help);
        page.line(format_args!("quorate_proxy_{name} {value}"));
    }
}

fn of_groups(page: &mut Page, reports: &[(String, ServiceReport)]) {
    let groups = reports.iter().flat_map(|(service, report)| {
        report.groups.iter().map(move |(group, counts)| (format!("{service},group=\"{group}\""), counts))
    });
    let groups: Vec<_> = groups.collect();
    page.begin("requests_total", "Attempts that a group's targets answered or failed.");
    groups.iter().for_each(|(labels, counts)| page.sample("requests_total", labels, counts.requests));
    page.begin("errors_total", "Attempts that failed.");
    groups.iter().for_each(|(labels, counts)| page.sample("errors_total", labels, counts.errors));
    page.begin_as(
        "histogram",
        "latency_seconds",
        "The time to the head of the response, of attempts that did not fail.",
    );
    for (labels, counts) in &groups {
        for edge in BUCKET_EXPONENTS.map(|exponent| Duration::from_micros(1 << exponent)) {
            let within = counts.latency.buckets().take_while(|(largest, _)| *largest < edge).map(|(_, count)| count);
            page.sample(
                "latency_seconds_bucket",
                &format!("{labels},le=\"{}\"", edge.as_micros() as f64 / 1e6),
                within.sum::<u64>(),
            );
        }
        page.sample("latency_seconds_bucket", &format!("{labels},le=\"+Inf\""), counts.latency.count());
        page.sample("latency_seconds_sum", labels, counts.latency.sum().as_secs_f64());
        page.sample("latency_seconds_count", labels, counts.latency.count());
    }
}

#[derive(Default)]
struct Page(String);

impl Page {
    fn begin(&mut self, name: &str, help: &str) {
        self.begin_as(if name.ends_with("_total") { "counter" } else { "gauge" }, name, help);
    }

    fn begin_as(&mut self, kind: &str, name: &str, help: &str) {
        self.line(format_args!("# HELP quorate_proxy_{name} {help}\n# TYPE quorate_proxy_{name} {kind}"));
    }

    fn sample(&mut self, name: &str, labels: &str, value: impl Display) {
        self.line(format_args!("quorate_proxy_{name}{{{labels}}} {value}"));
    }

    fn line(&mut self, line: impl Display) {
        writeln!(self.0, "{line}").expect("a String takes all");
    }
}
