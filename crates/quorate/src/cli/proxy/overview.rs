//! What `quorate service show` prints, as JSON and as tables.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_service_catalog::experiment::{Comparison, Difference, REQUESTS_MIN, Verdict};
use quorate_service_catalog::report::Counts;
use serde::Serialize;
use serde_json::Value;

use super::service::summary;
use crate::cli::shared::{Line, Table, facts, left, right};

/// A service and its live figures.
#[derive(Serialize)]
pub(super) struct Overview {
    pub name: String,
    pub revision: Option<u64>,
    pub settings: Option<Value>,
    /// How long was measured.
    pub seconds: f64,
    pub targets: Vec<TargetLine>,
    pub queued: u64,
    pub refused: u64,
    pub experiment: Option<Experiment>,
    pub proxies: Vec<ProxyLine>,
    pub problems: Vec<String>,
}

#[derive(Serialize, Default)]
pub(super) struct TargetLine {
    pub address: String,
    pub group: String,
    pub weight: u32,
    pub draining: bool,
    pub lease: Option<String>,
    /// How many proxies see the target in each state.
    pub states: BTreeMap<String, usize>,
    pub reason: Option<String>,
    pub in_flight: u64,
    #[serde(flatten)]
    pub figures: Figures,
}

#[derive(Serialize)]
pub(super) struct ProxyLine {
    pub name: String,
    pub serves: bool,
    pub problems: Vec<String>,
}

#[derive(Serialize)]
pub(super) struct Experiment {
    pub seconds: f64,
    pub baseline: String,
    pub sticky: bool,
    pub groups: Vec<GroupLine>,
}

#[derive(Serialize)]
pub(super) struct GroupLine {
    pub name: String,
    pub weight: u32,
    #[serde(flatten)]
    pub figures: Figures,
    pub comparison: Option<Comparison>,
}

/// Rate, errors and latency.
#[derive(Serialize, Default)]
pub(super) struct Figures {
    requests: u64,
    errors: u64,
    requests_per_second: f64,
    p50_ms: Option<f64>,
    p99_ms: Option<f64>,
}

impl Figures {
    pub fn of(counts: Option<&Counts>, within: Duration) -> Self {
        let Some(Counts { requests, errors, latency }) = counts else { return Self::default() };
        let [p50_ms, p99_ms] = [0.5, 0.99].map(|share| Some(latency.quantile(share)?.as_secs_f64() * 1e3));
        let requests_per_second = *requests as f64 / within.as_secs_f64().max(1e-3);
        Self { requests: *requests, errors: *errors, requests_per_second, p50_ms, p99_ms }
    }

    fn cells(&self) -> [String; 4] {
        let cell = |value: Option<f64>, unit| value.map_or("-".to_owned(), |value| format!("{value:.2} {unit}"));
        let errors = (self.requests > 0).then(|| 100.0 * self.errors as f64 / self.requests as f64);
        [
            format!("{:.1}", self.requests_per_second),
            cell(errors, "%"),
            cell(self.p50_ms, "ms"),
            cell(self.p99_ms, "ms"),
        ]
    }
}

impl Overview {
    pub fn lines(&self) -> Vec<Line> {
        let serving = self.proxies.iter().filter(|proxy| proxy.serves).count();
        let settings = self.settings.as_ref().map(summary);
        let settings = settings.map(|[listen, protocol, policy]| format!("{protocol} on {listen}, {policy}; "));
        let settings = settings.unwrap_or_default();
        let Self { name, seconds, .. } = self;
        let title =
            format!("{name}: {settings}served by {serving} of {} proxies; last {seconds:.1} s", self.proxies.len());
        let mut lines = vec![title.into()];
        lines.extend(self.target_table());
        if self.queued > 0 || self.refused > 0 {
            lines.push(format!("{} requests wait in queues, and {} were refused", self.queued, self.refused).into());
        }
        let reasons =
            self.targets.iter().filter_map(|line| Some(format!("{}: {}", line.address, line.reason.as_ref()?)));
        let problems = self.problems.iter().map(|problem| format!("problem: {problem}"));
        let of_proxies = self.proxies.iter().flat_map(|proxy| {
            proxy.problems.iter().map(|problem| format!("problem of the proxy {}: {problem}", proxy.name))
        });
        lines.extend(reasons.chain(problems).chain(of_proxies).map(Line::from));
        lines.extend(self.experiment.iter().flat_map(Experiment::lines));
        lines
    }

    fn target_table(&self) -> Vec<Line> {
        if self.targets.is_empty() {
            return vec!["no targets".into()];
        }
        let names = ["target", "group", "state"].map(left);
        let numbers = ["weight", "in flight", "requests/s", "errors", "p50", "p99"].map(right);
        let mut table = Table::new(&[&names[..], &numbers].concat());
        for target in &self.targets {
            table.row_of(target.cells().into());
        }
        table.lines()
    }
}

impl TargetLine {
    fn cells(&self) -> [String; 9] {
        let state = match Vec::from_iter(&self.states)[..] {
            [] => if self.draining { "draining" } else { "-" }.to_owned(),
            [(state, _)] => state.clone(),
            ref several => {
                Vec::from_iter(several.iter().map(|(state, count)| format!("{state} at {count}"))).join(", ")
            }
        };
        let state = if self.lease.is_some() { state + " (lease)" } else { state };
        let [rate, errors, p50, p99] = self.figures.cells();
        let (weight, in_flight) = (self.weight.to_string(), self.in_flight.to_string());
        [self.address.clone(), self.group.clone(), state, weight, in_flight, rate, errors, p50, p99]
    }
}

impl Experiment {
    fn lines(&self) -> Vec<Line> {
        let numbers = ["weight", "requests", "requests/s", "errors", "p50", "p99"].map(right);
        let mut table = Table::new(&[&[left("group")][..], &numbers].concat());
        for group in &self.groups {
            let [rate, errors, p50, p99] = group.figures.cells();
            table.row(&[&group.name, &group.weight, &group.figures.requests, &rate, &errors, &p50, &p99]);
        }
        let mut lines = vec!["".into(), format!("experiment: last {:.1} s", self.seconds).into()];
        lines.extend(table.lines());
        let mut has_intervals = false;
        for (name, comparison) in self.groups.iter().filter_map(|group| Some((&group.name, group.comparison?))) {
            let verdict = match comparison.verdict {
                Verdict::TooFewRequests => &format!(
                    "too few requests; each group needs {REQUESTS_MIN}. Measure longer, with --over or --watch"
                ),
                Verdict::NoDifferenceShown => "no difference shown; there may be one within these intervals",
                Verdict::Better => "better",
                Verdict::Worse => "worse",
            };
            lines.push(format!("{name} against {}: {verdict}", self.baseline).into());
            if comparison.verdict != Verdict::TooFewRequests {
                has_intervals = true;
                lines.extend(facts(&[
                    ("  errors", difference(comparison.errors, 100.0, "points")),
                    ("  p50", difference(comparison.p50_ms, 1.0, "ms")),
                    ("  p99", difference(comparison.p99_ms, 1.0, "ms")),
                ]));
            }
        }
        if has_intervals {
            lines.push(
                "95 % confidence for all intervals and all looks of this run, if requests are independent.".into(),
            );
        }
        if has_intervals && self.sticky {
            lines.push("Clients are sticky: if a few of them send most requests, the intervals are too narrow.".into());
        }
        lines
    }
}

fn difference(difference: Option<Difference>, scale: f64, unit: &str) -> String {
    let Some(Difference { observed, low, high }) = difference else {
        return "too few requests".to_owned();
    };
    format!("{:+.2} {unit} ({:+.2} to {:+.2})", observed * scale, low * scale, high * scale)
}
