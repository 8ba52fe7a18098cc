//! What `quorate service show` prints for people.

use quorate_command_line::{Line, Table, facts, left, right};
use quorate_meter::{CertificateLine, Experiment, Figures, Overview, TargetLine};
use quorate_service_catalog::experiment::{Difference, REQUESTS_MIN, Verdict};
use serde_json::Value;

use super::service::summary;

pub(super) fn lines(overview: &Overview) -> Vec<Line> {
    let serving = overview.proxies.iter().filter(|proxy| proxy.serves).count();
    let settings = overview.settings.as_ref().map(summary);
    let settings = settings.map(|[listen, protocol, policy]| format!("{protocol} on {listen}, {policy}; "));
    let settings = settings.unwrap_or_default();
    let Overview { name, seconds, .. } = overview;
    let title =
        format!("{name}: {settings}served by {serving} of {} proxies; last {seconds:.1} s", overview.proxies.len());
    let mut lines = vec![title.into()];
    lines.extend(target_table(overview));
    lines.extend(overview.settings.iter().flat_map(route_lines));
    if overview.queued > 0 || overview.refused > 0 {
        lines
            .push(format!("{} requests wait in queues, and {} were refused", overview.queued, overview.refused).into());
    }
    let targets = overview.targets.iter().flat_map(|line| std::iter::once(line).chain(&line.addresses));
    let reasons = targets.filter_map(|line| Some(format!("{}: {}", line.address, line.reason.as_ref()?)));
    let problems = overview.problems.iter().map(|problem| format!("problem: {problem}"));
    let problems = problems.chain(overview.warnings.iter().map(|warning| format!("warning: {warning}")));
    let of_proxies = overview.proxies.iter().flat_map(|proxy| {
        proxy.problems.iter().map(|problem| format!("problem of the proxy {}: {problem}", proxy.name))
    });
    lines.extend(reasons.chain(problems).chain(of_proxies).map(Line::from));
    lines.extend(overview.certificates.iter().map(certificate_line));
    lines.extend(overview.experiment.iter().flat_map(experiment_lines));
    lines
}

/// The rules of the service, and then its routes in the order in which they are tried.
fn route_lines(settings: &Value) -> Vec<Line> {
    let mut lines = Vec::from_iter(settings.get("rules").map(|rules| format!("rules: {}", keys_of(rules).join(", "))));
    for (route, number) in settings["routes"].as_array().into_iter().flatten().zip(1..) {
        let conditions = Some(keys_of(route).join(", ")).filter(|all| !all.is_empty());
        let to = route["to"]
            .as_str()
            .map(|to| format!("to {to}"))
            .or_else(|| Some(format!("split {}", route.get("split")?)));
        let effects = Vec::from_iter(to.into_iter().chain(keys_of(&route["rules"])));
        let effects = if effects.is_empty() { "to its own targets".to_owned() } else { effects.join(", ") };
        lines.push(format!("route {number}: {} -> {effects}", conditions.as_deref().unwrap_or("all")));
    }
    lines.into_iter().map(Line::from).collect()
}

/// Each condition or rule with its value, unless that may have a secret or a whole page.
pub(super) fn keys_of(table: &Value) -> Vec<String> {
    let written = |(key, value): (&String, &Value)| match (key.as_str(), value) {
        ("to" | "split" | "rules", _) => None,
        ("basic_auth" | "forward_auth" | "request_headers" | "error_pages", _) => Some(key.clone()),
        ("answer", _) => Some(format!("answer {}", value["status"].as_u64().unwrap_or(200))),
        (_, Value::String(text)) => Some(format!("{key} {text}")),
        _ => Some(format!("{key} {value}")),
    };
    table.as_object().into_iter().flatten().filter_map(written).collect()
}

fn certificate_line(CertificateLine { proxies, report }: &CertificateLine) -> Line {
    let mut parts = vec![format!("{} at {} proxies", report.state, proxies.len())];
    parts.extend(report.expires.as_ref().map(|time| format!("expires {time}")));
    parts.extend(report.is_ordering.then(|| "an order is under way".to_owned()));
    parts.extend(report.next_order.as_ref().map(|time| format!("next order {time}")));
    parts.extend(report.problem.as_ref().map(|problem| format!("problem: {problem}")));
    format!("certificate for {}: {}", report.domains.join(", "), parts.join("; ")).into()
}

fn target_table(overview: &Overview) -> Vec<Line> {
    if overview.targets.is_empty() {
        return vec!["no targets".into()];
    }
    let names = ["target", "group", "state"].map(left);
    let numbers = ["weight", "in flight", "requests/s", "errors", "p50", "p99"].map(right);
    let mut table = Table::new(&[&names[..], &numbers].concat());
    for target in &overview.targets {
        table.row_of(target_cells(target).into());
        for address in &target.addresses {
            let mut cells = target_cells(address);
            cells[0].insert_str(0, "  ");
            table.row_of(cells.into());
        }
    }
    table.lines()
}

fn target_cells(target: &TargetLine) -> [String; 9] {
    let state = match Vec::from_iter(&target.states)[..] {
        [] => if target.draining { "draining" } else { "-" }.to_owned(),
        [(state, _)] => state.clone(),
        ref several => Vec::from_iter(several.iter().map(|(state, count)| format!("{state} at {count}"))).join(", "),
    };
    let state = if let Some(fence) = target.fence { format!("{state}, leads with fence {fence}") } else { state };
    let state = if target.backup { state + " (backup)" } else { state };
    let state = if target.lease.is_some() { state + " (lease)" } else { state };
    let [rate, errors, p50, p99] = figure_cells(&target.figures);
    let (weight, in_flight) = (target.weight.to_string(), target.in_flight.to_string());
    [target.address.clone(), target.group.clone(), state, weight, in_flight, rate, errors, p50, p99]
}

fn experiment_lines(experiment: &Experiment) -> Vec<Line> {
    let numbers = ["weight", "requests", "requests/s", "errors", "p50", "p99"].map(right);
    let mut table = Table::new(&[&[left("group")][..], &numbers].concat());
    for group in &experiment.groups {
        let [rate, errors, p50, p99] = figure_cells(&group.figures);
        table.row(&[&group.name, &group.weight, &group.figures.requests, &rate, &errors, &p50, &p99]);
    }
    let mut lines = vec!["".into(), format!("experiment: last {:.1} s", experiment.seconds).into()];
    lines.extend(table.lines());
    let mut has_intervals = false;
    for (name, comparison) in experiment.groups.iter().filter_map(|group| Some((&group.name, group.comparison?))) {
        let verdict = match comparison.verdict {
            Verdict::TooFewRequests => {
                &format!("too few requests; each group needs {REQUESTS_MIN}. Measure longer, with --over or --watch")
            }
            Verdict::NoDifferenceShown => "no difference shown; there may be one within these intervals",
            Verdict::Better => "better",
            Verdict::Worse => "worse",
        };
        lines.push(format!("{name} against {}: {verdict}", experiment.baseline).into());
        if comparison.verdict != Verdict::TooFewRequests {
            has_intervals = true;
            lines.extend(facts(&[
                ("  errors", difference(comparison.errors, 100.0, "points")),
                ("  refusals", difference(comparison.refusals, 100.0, "points")),
                ("  redirects", difference(comparison.redirects, 100.0, "points")),
                ("  p50", difference(comparison.p50_ms, 1.0, "ms")),
                ("  p99", difference(comparison.p99_ms, 1.0, "ms")),
            ]));
        }
    }
    if has_intervals {
        lines.push("95 % confidence for all intervals and all looks of this run, if requests are independent.".into());
    }
    if has_intervals && experiment.sticky {
        lines.push("Clients are sticky: if a few of them send most requests, the intervals are too narrow.".into());
    }
    lines
}

fn figure_cells(figures: &Figures) -> [String; 4] {
    let cell = |value: Option<f64>, unit| value.map_or("-".to_owned(), |value| format!("{value:.2} {unit}"));
    let errors = (figures.requests > 0).then(|| 100.0 * figures.errors as f64 / figures.requests as f64);
    [
        format!("{:.1}", figures.requests_per_second),
        cell(errors, "%"),
        cell(figures.p50_ms, "ms"),
        cell(figures.p99_ms, "ms"),
    ]
}

fn difference(difference: Option<Difference>, scale: f64, unit: &str) -> String {
    let Some(Difference { observed, low, high }) = difference else {
        return "too few requests".to_owned();
    };
    format!("{:+.2} {unit} ({:+.2} to {:+.2})", observed * scale, low * scale, high * scale)
}
