//! The verdict of an experiment: whether a group has more errors, refusals or redirects than the baseline, or higher latency, and how
//! sure that is.
//!
//! People watch a canary and stop when they see something. An ordinary 95 % interval is then wrong far more often than one time in
//! twenty, because each look is another chance. So these intervals are wide enough to hold at all looks together:
//!
//! 1. The 5 % are divided among five measures and all compared groups (Bonferroni).
//! 2. A boundary that grows slowly with the number of requests takes the place of the normal quantile (Robbins's normal mixture).
//! 3. An interval for a share has the values whose likelihood ratio is within that boundary. Unlike the normal approximation, this
//!    does not condemn a small group for a single error.
//! 4. The intervals of two error rates are combined as in Newcombe's method. An interval for a percentile lies between two ranks, and is
//!    widened to the edges of the histogram's buckets; two of them are subtracted end from end.
//!
//! The steps are approximations, so the tests measure false alarms and power. All of it assumes independent requests, which those of one
//! sticky client are not.
//!
//! Sources: Robbins, "Statistical Methods Related to the Law of the Iterated Logarithm", 1970; Newcombe, "Interval Estimation for the
//! Difference Between Independent Proportions", 1998.

use schemars::JsonSchema;
use serde::Serialize;

use crate::report::{Counts, Histogram};

/// With fewer requests in either group, there is no verdict.
pub const REQUESTS_MIN: u64 = 100;
/// How often an experiment with equal groups may show a difference.
const FALSE_ALARMS: f64 = 0.05;
/// The spread of the mixture, in requests. The boundary is tightest at about ten times as many.
const MIXTURE_REQUESTS: f64 = 200.0;
/// By what factor the upper edge of a bucket is at most above its lower edge.
const BUCKET_RATIO: f64 = 1.125;

/// How a group differs from the baseline. Positive differences are worse.
#[derive(Serialize, Clone, Copy, PartialEq, Debug, JsonSchema)]
pub struct Comparison {
    /// What the differences amount to.
    pub verdict: Verdict,
    /// Of the share of errors and abandoned attempts, from -1 to 1. Each difference is `None` while there are too few requests for it.
    pub errors: Option<Difference>,
    /// Of the share of refusals, such as 404. Fewer make no group better: it may have stopped checking its clients.
    pub refusals: Option<Difference>,
    /// The same for redirects.
    pub redirects: Option<Difference>,
    /// Of the median latency, in milliseconds.
    pub p50_ms: Option<Difference>,
    /// Of the 99th percentile, in milliseconds.
    pub p99_ms: Option<Difference>,
}

/// What an experiment shows.
#[derive(Serialize, Clone, Copy, PartialEq, Eq, Debug, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// One of the groups has fewer than [`REQUESTS_MIN`] requests.
    TooFewRequests,
    /// Every interval includes 0. The groups may still differ by as much as the intervals allow.
    NoDifferenceShown,
    /// At least one measure is better, and none is shown to be worse.
    Better,
    /// At least one measure is worse.
    Worse,
}

/// A difference and its confidence interval.
#[derive(Serialize, Clone, Copy, PartialEq, Debug, JsonSchema)]
#[schemars(rename = "GroupDifference")]
pub struct Difference {
    /// The difference that was observed.
    pub observed: f64,
    /// The lower end.
    pub low: f64,
    /// The upper end.
    pub high: f64,
}

/// Compares a group with the baseline. `group_count` is how many groups are compared with it.
pub fn compare(baseline: &Counts, group: &Counts, group_count: usize) -> Comparison {
    if baseline.attempts().min(group.attempts()) < REQUESTS_MIN {
        return Comparison {
            verdict: Verdict::TooFewRequests,
            errors: None,
            refusals: None,
            redirects: None,
            p50_ms: None,
            p99_ms: None,
        };
    }
    let alpha = FALSE_ALARMS / (5 * group_count.max(1)) as f64;
    let difference = |share: &dyn Fn(&Counts) -> f64| {
        let [base, own] = [baseline, group].map(|counts| rate(share(counts), counts.attempts(), alpha));
        let observed = own.value - base.value;
        Some(Difference {
            observed,
            low: observed - (own.value - own.low).hypot(base.high - base.value),
            high: observed + (own.high - own.value).hypot(base.value - base.low),
        })
    };
    let errors = difference(&Counts::failed_share);
    let refusals = difference(&|counts| counts.share(counts.refusals));
    let redirects = difference(&|counts| counts.share(counts.redirects));
    let [p50_ms, p99_ms] = [0.5, 0.99].map(|share| {
        let (base, own) = (percentile(&baseline.latency, share, alpha)?, percentile(&group.latency, share, alpha)?);
        Some(Difference { observed: own.value - base.value, low: own.low - base.high, high: own.high - base.low })
    });
    let is_worse =
        [errors, refusals, redirects, p50_ms, p99_ms].iter().flatten().any(|difference| difference.low > 0.0);
    let is_better = [errors, p50_ms, p99_ms].iter().flatten().any(|difference| difference.high < 0.0);
    let verdict = match (is_worse, is_better) {
        (true, _) => Verdict::Worse,
        (false, true) => Verdict::Better,
        (false, false) => Verdict::NoDifferenceShown,
    };
    Comparison { verdict, errors, refusals, redirects, p50_ms, p99_ms }
}

/// A measure of one group, with its interval.
struct Estimate {
    value: f64,
    low: f64,
    high: f64,
}

fn rate(value: f64, attempts: u64, alpha: f64) -> Estimate {
    let limit = divergence_max(attempts, alpha);
    let [low, high] = [0.0, 1.0].map(|end| furthest(value, end, |rate| divergence(value, rate) <= limit));
    Estimate { value, low, high }
}

/// A percentile in milliseconds. `None` while it may be beyond the slowest request that was seen.
fn percentile(latency: &Histogram, share: f64, alpha: f64) -> Option<Estimate> {
    let count = latency.count();
    let limit = divergence_max(count.max(1), alpha);
    if divergence(1.0, share) <= limit {
        return None;
    }
    let [least, most] =
        [0.0, 1.0].map(|end| furthest(share, end, |seen| divergence(seen, share) <= limit) * count as f64);
    let [low, high] = [least.ceil(), most.floor() + 1.0].map(|rank| {
        let mut below = 0.0;
        let bucket = latency.buckets().find(|(_, count)| {
            below += *count as f64;
            below >= rank.max(1.0)
        });
        bucket.map(|(edge, _)| edge.as_secs_f64() * 1e3)
    });
    Some(Estimate { value: latency.quantile(share)?.as_secs_f64() * 1e3, low: low? / BUCKET_RATIO, high: high? })
}

/// The largest divergence between an observed and a true share that chance explains after `count` requests.
fn divergence_max(count: u64, alpha: f64) -> f64 {
    let count = count as f64;
    let boundary_squared = (1.0 + MIXTURE_REQUESTS / count) * ((1.0 + count / MIXTURE_REQUESTS) / (alpha * alpha)).ln();
    boundary_squared / (2.0 * count)
}

/// The Kullback-Leibler divergence of two shares: the logarithm of the likelihood ratio, per request.
fn divergence(seen: f64, truth: f64) -> f64 {
    let term = |seen: f64, truth: f64| if seen > 0.0 { seen * (seen / truth).ln() } else { 0.0 };
    term(seen, truth) + term(1.0 - seen, 1.0 - truth)
}

/// The value nearest to `outside` that is still within, by bisection.
fn furthest(mut inside: f64, mut outside: f64, is_within: impl Fn(f64) -> bool) -> f64 {
    for _ in 0..48 {
        let middle = inside.midpoint(outside);
        *if is_within(middle) { &mut inside } else { &mut outside } = middle;
    }
    inside
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// A group's share of errors, its mean latency in milliseconds, and its requests between two looks.
    type Group = (f64, f64, u32);

    /// SplitMix64, as a share between 0 and 1.
    fn draw(state: &mut u64) -> f64 {
        *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (*state ^ (*state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed >> 11) as f64 + 0.5) / (1_u64 << 53) as f64
    }

    fn serve(counts: &mut Counts, (errors, mean_ms, requests): Group, state: &mut u64) {
        for _ in 0..requests {
            counts.requests += 1;
            counts.errors += u64::from(draw(state) < errors);
            counts.latency.record(Duration::from_secs_f64(-draw(state).ln() * mean_ms / 1e3));
        }
    }

    /// In how many of 100 experiments somebody who looks 20 times, and stops at the first difference, sees `worse` and `better`.
    fn outcomes(baseline: Group, group: Group) -> [usize; 2] {
        let first_difference = |mut state: u64| {
            let (mut base, mut own) = (Counts::default(), Counts::default());
            let mut looks = (0..20).map(|_| {
                serve(&mut base, baseline, &mut state);
                serve(&mut own, group, &mut state);
                compare(&base, &own, 1).verdict
            });
            looks.find(|verdict| matches!(verdict, Verdict::Worse | Verdict::Better))
        };
        let verdicts: Vec<_> = (0..100).filter_map(first_difference).collect();
        let counted = [Verdict::Worse, Verdict::Better].map(|one| verdicts.iter().filter(|its| **its == one).count());
        println!("{baseline:?} against {group:?}: {counted:?}");
        counted
    }

    #[test]
    fn equal_groups_rarely_differ_however_often_somebody_looks() {
        for (errors, base, own) in [(0.2, 100, 100), (0.01, 100, 100), (0.001, 450, 50)] {
            let [worse, better] = outcomes((errors, 10.0, base), (errors, 10.0, own));
            assert!(worse + better <= 2, "{errors}: {worse} and {better}");
        }
    }

    #[test]
    fn two_thousand_requests_show_five_times_the_errors_and_twice_the_latency() {
        assert!(matches!(outcomes((0.01, 10.0, 100), (0.05, 10.0, 100)), [95..=100, 0]));
        assert!(matches!(outcomes((0.01, 10.0, 100), (0.01, 20.0, 100)), [95..=100, 0]));
        assert!(matches!(outcomes((0.01, 10.0, 100), (0.01, 5.0, 100)), [0, 95..=100]));
    }

    #[test]
    fn one_error_does_not_condemn_a_small_group_and_failing_fast_is_worse() {
        let sample = |group, errors| {
            let mut counts = Counts::default();
            serve(&mut counts, group, &mut 1);
            Counts { errors, ..counts }
        };
        let baseline = sample((0.0, 10.0, 50_000), 0);
        assert_eq!(compare(&baseline, &sample((0.0, 10.0, 99), 99), 1).verdict, Verdict::TooFewRequests);
        let small = compare(&baseline, &sample((0.0, 10.0, 100), 0), 1);
        assert_eq!((small.verdict, small.p99_ms), (Verdict::NoDifferenceShown, None));
        let usual = Counts { errors: 5, ..baseline.clone() };
        assert_eq!(compare(&usual, &sample((0.0, 10.0, 100), 1), 1).verdict, Verdict::NoDifferenceShown);
        assert_eq!(compare(&baseline, &sample((0.0, 0.1, 1_000), 1_000), 1).verdict, Verdict::Worse);
    }
}
