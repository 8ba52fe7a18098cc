//! The task `quorate:readVerdict`: samples the proxies each second, adds to a [`Tally`], and judges it. It only reads, so it may run
//! twice. It returns when its time is over, or as soon as the group is worse.
//!
//! | the first that holds | verdict |
//! |----------------------|---------|
//! | no proxy has a working target of the group | worse |
//! | more than `FailingMax` of its targets have failed, and a larger share than of the baseline | worse |
//! | it has more errors, or a latency that is higher by more than `LatencyMarginMs` | worse |
//! | it has more refusals or redirects, by more than `StatusMarginPoints` | worse |
//! | the requests do not rule out that it has `RuleOutPoints` more errors | too few requests |
//! | otherwise | as the experiment says |

use std::time::Duration;

use quorate_kv::{Range, Span};
use quorate_meter::Sample;
use quorate_service_catalog::change::Rejected;
use quorate_service_catalog::experiment::{Comparison, Difference, REQUESTS_MIN, Verdict, compare};
use quorate_service_catalog::stored::settings_key;
use quorate_service_catalog::{DEFAULT_GROUP, check_name};
use quorate_workflow_host::{CallFailure, ServiceTask};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep_until};

use crate::proxies::sample;
use crate::tally::{Marks, Side, Tally};
use crate::{Groups, divide_alike, failure, groups_in, invalid_parameter, other_groups};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// The longest that one call measures.
const SECONDS_MAX: f64 = 3600.0;
/// The default of `StatusMarginPoints`. A release may well move or remove some pages.
const STATUS_MARGIN_POINTS: f64 = 2.0;
/// How many failing targets a reason names.
const NAMED_MAX: usize = 3;

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "PascalCase")]
struct Parameters {
    service: String,
    group: String,
    seconds: f64,
    baseline: Option<String>,
    tally: Option<String>,
    if_groups: Option<Groups>,
    /// Among how many verdicts the chance of a false alarm is divided.
    comparisons: Option<u16>,
    rule_out_points: Option<f64>,
    #[serde(default)]
    latency_margin_ms: f64,
    status_margin_points: Option<f64>,
    #[serde(default)]
    failing_max: usize,
}

pub(crate) async fn run(task: &ServiceTask<'_>) -> Result<Value, CallFailure> {
    let parameters: Parameters = task.parameters()?;
    parameters.check().map_err(invalid_parameter)?;
    let carried = parameters.tally.as_deref().map(serde_json::from_str::<Tally>).transpose();
    let mut carried =
        carried.map_err(|_| invalid_parameter("`Tally` is not what an earlier call has returned".into()))?;
    let (name, mut marks) = (&parameters.service, Marks::new());
    let mut previous: Option<Instant> = None;
    let mut ends_at = None;
    loop {
        let settings = task.read(Range::of(Span::Key(settings_key(name).into()))).await?;
        let weights = groups_in(name, &settings).map_err(failure)?;
        let baseline = parameters.baseline_among(&weights).map_err(failure)?;
        if carried.as_ref().is_some_and(|tally| !divide_alike(&tally.weights, &weights)) {
            marks.clear();
        }
        let mut tally = Tally::resumed(carried.take(), &weights, &parameters.group, baseline);
        let sample = sample(task, name).await?;
        let interval = previous.replace(sample.at).map_or(Duration::ZERO, |previous| sample.at - previous);
        let proxy_count = tally.add(name, &sample, &mut marks, interval.as_micros().div_ceil(1000) as u64);
        let comparison =
            compare(&tally.baseline.counts, &tally.group.counts, parameters.comparisons.unwrap_or(1).into());
        let (verdict, reason) = parameters.judge(&tally, &comparison);
        let ends_at = *ends_at.get_or_insert(sample.at + Duration::from_secs_f64(parameters.seconds));
        if verdict == Verdict::Worse || sample.at >= ends_at {
            let is_blind = proxy_count == 0 && verdict == Verdict::TooFewRequests;
            let reason = if is_blind { why_uncounted(&sample) } else { reason };
            return Ok(described(&tally, &comparison, verdict, &reason, proxy_count));
        }
        carried = Some(tally);
        sleep_until(ends_at.min(sample.at + SAMPLE_INTERVAL)).await;
    }
}

impl Parameters {
    fn check(&self) -> Result<(), String> {
        check_name(&self.service)?;
        if !(0.0..=SECONDS_MAX).contains(&self.seconds) {
            return Err(format!("`Seconds` is 0 to {SECONDS_MAX}: to measure longer, pass `Tally` to another call"));
        }
        if self.rule_out_points.is_some_and(|points| points <= 0.0)
            || self.latency_margin_ms.min(self.status_margin_points.unwrap_or(0.0)) < 0.0
        {
            return Err(
                "`RuleOutPoints` must be above 0, and `LatencyMarginMs` and `StatusMarginPoints` at least 0".to_owned()
            );
        }
        Ok(())
    }

    /// The group to compare with: `Baseline`, or `default` if it has a weight, or else the heaviest other one.
    fn baseline_among<'w>(&self, weights: &'w Groups) -> Result<&'w str, Rejected> {
        let Self { service, group, .. } = self;
        if let Some(expected) = self.if_groups.as_ref().filter(|expected| !divide_alike(expected, weights)) {
            return Err(other_groups(service, weights, expected));
        }
        if let Some(missing) =
            [Some(group), self.baseline.as_ref()].into_iter().flatten().find(|it| !weights.contains_key(*it))
        {
            return Err(Rejected::Missing(format!("{service} has no group {missing:.80}")));
        }
        let others = weights.iter().filter(|(name, _)| *name != group);
        let wanted = others.filter(|(name, _)| self.baseline.as_ref().is_none_or(|wanted| wanted == *name));
        let usual = wanted.max_by_key(|(name, weight)| (*name == DEFAULT_GROUP && **weight > 0, **weight));
        let alone = || Rejected::Invalid(format!("{group} needs another group of {service} to be compared with"));
        usual.map(|(name, _)| name.as_str()).ok_or_else(alone)
    }

    /// The verdict, and its reason for people. See the module.
    fn judge(&self, Tally { group, baseline, .. }: &Tally, comparison: &Comparison) -> (Verdict, String) {
        let (name, other) = (&group.name, &baseline.name);
        if group.is_deserted {
            return (Verdict::Worse, format!("{name} has no working target"));
        }
        if group.failing.len() > self.failing_max && group.failing_share() > baseline.failing_share() {
            let named = Vec::from_iter(group.failing.iter().take(NAMED_MAX).map(String::as_str)).join(", ");
            let (failing, all) = (group.failing.len(), group.target_count);
            return (Verdict::Worse, format!("{failing} of {all} targets of {name} were ejected or down: {named}"));
        }
        let Some(errors) = comparison.errors else {
            let [own, usual] = [group, baseline].map(|side| side.counts.attempts());
            return (
                Verdict::TooFewRequests,
                format!("{name} has {own} and {other} {usual}, and each needs {REQUESTS_MIN}"),
            );
        };
        if errors.low > 0.0 {
            let [own, usual] = [group, baseline].map(|side| 100.0 * side.counts.failed_share());
            let fails = if group.counts.abandoned > group.counts.errors { "does not answer" } else { "fails" };
            return (Verdict::Worse, format!("{name} {fails} {own:.2} % of its requests, and {other} {usual:.2} %"));
        }
        let (own, usual) = (&group.counts, &baseline.counts);
        for (verb, difference, counts) in [
            ("refuses", comparison.refusals, [own.refusals, usual.refusals]),
            ("redirects", comparison.redirects, [own.redirects, usual.redirects]),
        ] {
            if difference.is_some_and(|it| 100.0 * it.low > self.status_margin_points.unwrap_or(STATUS_MARGIN_POINTS)) {
                let [own, usual] = [100.0 * own.share(counts[0]), 100.0 * usual.share(counts[1])];
                return (Verdict::Worse, format!("{name} {verb} {own:.2} % of its requests, and {other} {usual:.2} %"));
            }
        }
        for (measure, difference) in [("p50", comparison.p50_ms), ("p99", comparison.p99_ms)] {
            if let Some(Difference { observed, .. }) = difference.filter(|it| it.low > self.latency_margin_ms) {
                return (Verdict::Worse, format!("{measure} of {name} is {observed:.2} ms above that of {other}"));
            }
        }
        let points = 100.0 * errors.high;
        match comparison.verdict {
            _ if self.rule_out_points.is_some_and(|wanted| points >= wanted) => {
                (Verdict::TooFewRequests, format!("{name} may still have {points:.2} points more errors"))
            }
            Verdict::Better => (Verdict::Better, format!("{name} has fewer errors or is faster than {other}")),
            _ => (Verdict::NoDifferenceShown, format!("{name} has at most {points:.2} points more errors")),
        }
    }
}

fn why_uncounted(sample: &Sample) -> String {
    match sample.reports.values().find_map(|report| report.as_ref().err()) {
        Some(why) => format!("{why:.300}"),
        None if sample.reports.is_empty() => "no proxy runs".to_owned(),
        None => "no proxy serves these weights: `quorate proxy list` shows their problems".to_owned(),
    }
}

fn described(tally: &Tally, comparison: &Comparison, verdict: Verdict, reason: &str, proxy_count: usize) -> Value {
    let side = |Side { name, counts, failing, .. }: &Side| {
        let [p50, p99] = [0.5, 0.99].map(|share| Some(counts.latency.quantile(share)?.as_micros() as f64 / 1e3));
        json!({
            "Name": name, "Requests": counts.requests, "Errors": counts.errors, "P50Ms": p50, "P99Ms": p99,
            "Refusals": counts.refusals, "Redirects": counts.redirects,
            "Abandoned": counts.abandoned, "FailingTargets": failing.len(),
        })
    };
    let interval = |difference: Option<Difference>, scale: f64| {
        let rounded = |value: f64| (value * scale * 1e4).round() / 1e4;
        difference
            .map(|it| json!({ "Observed": rounded(it.observed), "Low": rounded(it.low), "High": rounded(it.high) }))
    };
    json!({
        "Verdict": verdict,
        "Reason": reason,
        "Seconds": tally.elapsed_ms as f64 / 1e3,
        "MeasuredSeconds": tally.measured_ms as f64 / 1e3,
        "Proxies": proxy_count,
        "Group": side(&tally.group),
        "Baseline": side(&tally.baseline),
        "Differences": {
            "ErrorPoints": interval(comparison.errors, 100.0),
            "RefusalPoints": interval(comparison.refusals, 100.0),
            "RedirectPoints": interval(comparison.redirects, 100.0),
            "P50Ms": interval(comparison.p50_ms, 1.0),
            "P99Ms": interval(comparison.p99_ms, 1.0),
        },
        // As text, so that no expression changes its numbers, and no definition comes to depend on its members.
        "Tally": json!(tally).to_string(),
    })
}

#[cfg(test)]
mod tests {
    use quorate_service_catalog::report::Counts;

    use super::*;

    fn side(name: &str, requests: u64, errors: u64, millis: u64) -> Side {
        let mut counts = Counts { requests, errors, ..Counts::default() };
        (errors..requests).for_each(|_| counts.latency.record(Duration::from_millis(millis)));
        Side { name: name.to_owned(), counts, target_count: 4, ..Side::default() }
    }

    fn verdict(group: Side, baseline: Side, comparisons: usize) -> Verdict {
        let given = json!({ "Service": "web", "Group": "new", "Seconds": 1, "RuleOutPoints": 2, "LatencyMarginMs": 5 });
        let parameters: Parameters = serde_json::from_value(given).expect("they are valid");
        let comparison = compare(&baseline.counts, &group.counts, comparisons);
        parameters.judge(&Tally { group, baseline, ..Tally::default() }, &comparison).0
    }

    #[test]
    fn a_group_passes_only_with_enough_requests_to_rule_out_more_errors() {
        let against_usual = |group| verdict(group, side("old", 5000, 0, 2), 3);
        assert_eq!(against_usual(side("new", 200, 0, 2)), Verdict::TooFewRequests);
        assert_eq!(against_usual(side("new", 500, 0, 2)), Verdict::NoDifferenceShown);
        assert_eq!(against_usual(side("new", 500, 25, 2)), Verdict::Worse);
        assert_eq!(against_usual(side("new", 500, 0, 6)), Verdict::NoDifferenceShown, "that is within the margin");
        assert_eq!(against_usual(side("new", 500, 0, 12)), Verdict::Worse);
    }

    #[test]
    fn more_refusals_or_redirects_than_the_baseline_has_are_worse() {
        let mixed = |name, refusals, redirects| {
            let side = side(name, 1000, 0, 2);
            Side { counts: Counts { refusals, redirects, ..side.counts.clone() }, ..side }
        };
        let against_usual = |refusals, redirects| verdict(mixed("new", refusals, redirects), mixed("old", 100, 300), 1);
        assert_eq!([against_usual(110, 290), against_usual(0, 0)], [Verdict::NoDifferenceShown; 2]);
        assert_eq!([against_usual(400, 0), against_usual(0, 1000)], [Verdict::Worse; 2]);
    }

    #[test]
    fn an_ejected_target_condemns_its_group_unless_the_baseline_fails_as_much() {
        let failing = |name| Side { failing: ["a:1".to_owned()].into(), ..side(name, 5000, 0, 2) };
        assert_eq!(verdict(failing("new"), side("old", 5000, 0, 2), 1), Verdict::Worse);
        assert_eq!(verdict(failing("new"), failing("old"), 1), Verdict::NoDifferenceShown);
    }
}
