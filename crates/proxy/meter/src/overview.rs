//! One service with its live figures, as `quorate service show` and `/v1` give it.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_service_catalog::experiment::{Comparison, compare};
use quorate_service_catalog::live::{ProxyReport, Window};
use quorate_service_catalog::report::{Counts, TargetReport};
use quorate_service_catalog::stored::ServiceRow;
use quorate_service_catalog::{CertificateReport, DEFAULT_GROUP};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;

use crate::Meter;

/// A service and its live figures.
#[derive(Serialize, Debug, JsonSchema)]
#[schemars(rename = "ServiceOverview")]
pub struct Overview {
    /// Its name.
    pub name: String,
    /// See [`ServiceRow::revision`]. A service of a proxy without a cluster has none.
    pub revision: Option<u64>,
    /// The settings of the service, without its targets.
    #[schemars(with = "Option<quorate_service_catalog::Service>")]
    pub settings: Option<Value>,
    /// How long was measured.
    pub seconds: f64,
    /// What all its targets have answered.
    pub figures: Figures,
    /// The targets that are stored, and those that a proxy still has.
    pub targets: Vec<TargetLine>,
    /// Requests that wait in queues now.
    pub queued: u64,
    /// Requests that reached no target.
    pub refused: u64,
    /// If it has several groups.
    pub experiment: Option<Experiment>,
    /// Its automatic certificate: one line for each state in which some proxy has it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub certificates: Vec<CertificateLine>,
    /// The proxies that were asked.
    pub proxies: Vec<ProxyLine>,
    /// What is wrong with its keys, or with the measurement.
    pub problems: Vec<String>,
    /// See [`ServiceRow::warnings`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// One target, at all proxies together.
#[derive(Serialize, Default, Debug, JsonSchema)]
pub struct TargetLine {
    /// `host:port`.
    pub address: String,
    /// The name of its group.
    pub group: String,
    /// Its configured weight.
    pub weight: u32,
    /// Whether an operator drains it.
    pub draining: bool,
    /// Whether it is a backup.
    pub backup: bool,
    /// Its fence, if a proxy sees it as the leader of the service's election.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fence: Option<u64>,
    /// The lease that it disappears with, in hexadecimal.
    pub lease: Option<String>,
    /// How many proxies see it as `up`, `starting`, `unchecked`, `draining`, `standby`, `not-ready`, `ejected` or `down`.
    pub states: BTreeMap<String, usize>,
    /// Why one of them does not use it.
    pub reason: Option<String>,
    /// Requests or connections now.
    pub in_flight: u64,
    /// What it has answered.
    #[serde(flatten)]
    pub figures: Figures,
    /// If it is a name: each of its addresses.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<TargetLine>,
}

impl TargetLine {
    /// Adds what one proxy reports.
    fn add(&mut self, target: &TargetReport) {
        (self.group, self.weight, self.backup) = (target.group.clone(), target.weight, target.backup);
        self.fence = self.fence.max(target.fence);
        self.in_flight = self.in_flight.saturating_add(target.in_flight);
        *self.states.entry(target.state.to_string()).or_default() += 1;
        if !target.reason.is_empty() {
            self.reason = Some(target.reason.clone());
        }
    }
}

/// What one proxy says about the service.
#[derive(Serialize, Debug, JsonSchema)]
pub struct ProxyLine {
    /// Its name.
    pub name: String,
    /// Whether its report has the service.
    pub serves: bool,
    /// What is wrong with the service there, or why there is no report.
    pub problems: Vec<String>,
}

/// An automatic certificate, as some proxies report it.
#[derive(Serialize, Debug, JsonSchema)]
pub struct CertificateLine {
    /// The names of those proxies.
    pub proxies: Vec<String>,
    /// What they say.
    #[serde(flatten)]
    pub report: CertificateReport,
}

/// The groups of a service, each compared with one of them.
#[derive(Serialize, Debug, JsonSchema)]
pub struct Experiment {
    /// How long was measured with the present weights.
    pub seconds: f64,
    /// The group that the others are compared with.
    pub baseline: String,
    /// Whether clients stay in their group.
    pub sticky: bool,
    /// All groups, by name.
    pub groups: Vec<GroupLine>,
}

/// One group of an [`Experiment`].
#[derive(Serialize, Debug, JsonSchema)]
pub struct GroupLine {
    /// Its name.
    pub name: String,
    /// Its share of the requests.
    pub weight: u32,
    /// What its targets have answered.
    #[serde(flatten)]
    pub figures: Figures,
    /// `None` for the baseline.
    pub comparison: Option<Comparison>,
}

/// Rate, errors and latency.
#[derive(Serialize, Default, Debug, JsonSchema)]
#[schemars(rename = "TrafficFigures")]
pub struct Figures {
    /// See [`Counts::requests`].
    pub requests: u64,
    /// See [`Counts::errors`].
    pub errors: u64,
    /// The mean rate.
    pub requests_per_second: f64,
    /// The median latency, if any request has succeeded.
    pub p50_ms: Option<f64>,
    /// The 99th percentile.
    pub p99_ms: Option<f64>,
}

impl Figures {
    pub(crate) fn of_all(window: &Window) -> Self {
        let mut counts = Counts::default();
        window.groups.values().for_each(|group| counts.merge(group));
        Self::of(Some(&counts), window.length)
    }

    pub(crate) fn of(counts: Option<&Counts>, within: Duration) -> Self {
        let Some(Counts { requests, errors, latency, .. }) = counts else { return Self::default() };
        let [p50_ms, p99_ms] = [0.5, 0.99].map(|share| Some(latency.quantile(share)?.as_secs_f64() * 1e3));
        let requests_per_second = *requests as f64 / within.as_secs_f64().max(1e-3);
        Self { requests: *requests, errors: *errors, requests_per_second, p50_ms, p99_ms }
    }
}

impl Overview {
    /// What `meter` shows of the service `name`, which the cluster has as `stored`. Without `baseline`, groups are compared with `default`
    /// if that has a weight, or else with the heaviest.
    ///
    /// # Errors
    /// When the service has groups, and `baseline` is none of them.
    pub fn of(meter: &Meter, name: &str, stored: Option<&ServiceRow>, baseline: Option<&str>) -> Result<Self, String> {
        let proxy = |(proxy, report): (&String, &Result<ProxyReport, String>)| ProxyLine {
            name: proxy.clone(),
            serves: report.as_ref().is_ok_and(|report| report.services.contains_key(name)),
            problems: report.as_ref().map_or_else(|why| vec![why.clone()], |report| report.problems.clone()),
        };
        let (sample, window) = (meter.sample(), meter.window(name));
        let experiment = experiment(meter, name, baseline)?;
        Ok(Self {
            name: name.to_owned(),
            revision: stored.map(|row| row.revision),
            settings: stored.map(|row| row.settings.clone()),
            seconds: window.length.as_secs_f64(),
            figures: Figures::of_all(&window),
            targets: targets(meter, name, stored, &window),
            queued: sample.served(name).values().fold(0, |sum, served| sum.saturating_add(served.counters.queued)),
            refused: window.refused,
            experiment,
            certificates: certificates(meter, name),
            proxies: sample.reports.iter().map(proxy).collect(),
            problems: stored.iter().flat_map(|row| &row.problems).cloned().collect(),
            warnings: stored.iter().flat_map(|row| &row.warnings).cloned().collect(),
        })
    }
}

fn targets(meter: &Meter, service: &str, stored: Option<&ServiceRow>, window: &Window) -> Vec<TargetLine> {
    let mut lines = BTreeMap::<String, TargetLine>::new();
    let mut parts = BTreeMap::<(&str, &str), TargetLine>::new();
    for target in meter.sample().served(service).into_values().flat_map(|served| &served.counters.targets) {
        lines.entry(target.address.clone()).or_default().add(target);
        for part in &target.addresses {
            parts.entry((&target.address, &part.address)).or_default().add(part);
        }
    }
    for ((name, address), part) in parts {
        let figures = Figures::of(window.addresses.get(name).and_then(|parts| parts.get(address)), window.length);
        let part = TargetLine { address: address.to_owned(), figures, ..part };
        lines.entry(name.to_owned()).or_default().addresses.push(part);
    }
    for target in stored.iter().flat_map(|row| &row.targets) {
        let line = lines.entry(target.address.clone()).or_default();
        target.group.as_deref().unwrap_or(DEFAULT_GROUP).clone_into(&mut line.group);
        (line.weight, line.draining, line.lease) = (target.weight, target.draining, target.lease.clone());
        line.backup = target.backup;
    }
    let complete = |(address, line)| TargetLine {
        figures: Figures::of(window.targets.get(&address), window.length),
        address,
        ..line
    };
    lines.into_iter().map(complete).collect()
}

fn certificates(meter: &Meter, service: &str) -> Vec<CertificateLine> {
    let mut lines = Vec::<CertificateLine>::new();
    for (proxy, report) in &meter.sample().reports {
        let served = report.as_ref().ok().and_then(|report| report.services.get(service));
        let Some(report) = served.and_then(|served| served.certificate.as_ref()) else { continue };
        match lines.iter_mut().find(|line| line.report == *report) {
            Some(line) => line.proxies.push(proxy.clone()),
            None => lines.push(CertificateLine { proxies: vec![proxy.clone()], report: report.clone() }),
        }
    }
    lines
}

fn experiment(meter: &Meter, service: &str, baseline: Option<&str>) -> Result<Option<Experiment>, String> {
    let (weights, window) = (meter.sample().weights(service), meter.experiment(service));
    // `default` comes first, so that the verdict stays about the canary when that has most requests.
    let usual = weights.iter().max_by_key(|(name, weight)| (*name == DEFAULT_GROUP && **weight > 0, **weight, *name));
    let Some((usual, _)) = usual.filter(|_| weights.len() > 1) else { return Ok(None) };
    let baseline = baseline.unwrap_or(usual);
    if !weights.contains_key(baseline) {
        let groups = Vec::from_iter(weights.keys().cloned()).join(", ");
        return Err(format!("{service} has no group {baseline}, only {groups}"));
    }
    let counts = |name: &str| window.groups.get(name).cloned().unwrap_or_default();
    let line = |(name, weight): (&String, &u32)| GroupLine {
        name: name.clone(),
        weight: *weight,
        figures: Figures::of(window.groups.get(name), window.length),
        comparison: (name != baseline).then(|| compare(&counts(baseline), &counts(name), weights.len() - 1)),
    };
    Ok(Some(Experiment {
        seconds: window.length.as_secs_f64(),
        baseline: baseline.to_owned(),
        sticky: meter.sample().served(service).values().any(|served| served.is_sticky),
        groups: weights.iter().map(line).collect(),
    }))
}
