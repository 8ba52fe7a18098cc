//! What a proxy has seen of one service: counters that only grow, and the present state of each target.
//!
//! Reports of several proxies add up to one, and the difference between two reports says what happened between them. Percentiles can be
//! neither added nor subtracted, so latencies travel as histograms. Unknown fields are skipped, since the proxies may be of two releases.

use std::collections::BTreeMap;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A histogram has two to the power of this many buckets for each doubling of the latency.
const PRECISION_BITS: u32 = 3;
/// Longer latencies count as this one, which is 19 hours.
const MICROS_MAX: u64 = (1 << 36) - 1;

/// One service, since the proxy began to serve it.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default, JsonSchema)]
#[serde(default)]
pub struct ServiceReport {
    /// The present targets, in the order of the configuration.
    pub targets: Vec<TargetReport>,
    /// The present groups. Their counts include targets that have been removed.
    pub groups: BTreeMap<String, Counts>,
    /// Requests that wait in the surge queue now.
    pub queued: u64,
    /// Requests that found the targets and the queue full.
    pub refused_full: u64,
    /// Requests that waited too long in the queue.
    pub refused_timed_out: u64,
    /// Requests that found no healthy target.
    pub refused_no_target: u64,
    /// Requests whose client left while they waited.
    pub left_queue: u64,
    /// Retries that the budget allowed.
    pub retries: u64,
    /// Retries that the budget did not allow.
    pub retries_denied: u64,
}

impl ServiceReport {
    /// Adds the report of another proxy. Where they disagree about a target, the worse state is kept.
    pub fn merge(&mut self, other: &Self) {
        merge_targets(&mut self.targets, &other.targets);
        for (name, counts) in &other.groups {
            self.groups.entry(name.clone()).or_default().merge(counts);
        }
        add(&mut self.queued, other.queued);
        add(&mut self.refused_full, other.refused_full);
        add(&mut self.refused_timed_out, other.refused_timed_out);
        add(&mut self.refused_no_target, other.refused_no_target);
        add(&mut self.left_queue, other.left_queue);
        add(&mut self.retries, other.retries);
        add(&mut self.retries_denied, other.retries_denied);
    }
}

/// One target, since it was added.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default, JsonSchema)]
#[serde(default)]
pub struct TargetReport {
    /// `host:port` or `unix:/path`.
    pub address: String,
    /// The name of its group.
    pub group: String,
    /// Its configured weight.
    pub weight: u32,
    /// Whether it gets requests.
    pub state: TargetState,
    /// Why it is in that state; empty if there is nothing to explain.
    pub reason: String,
    /// Requests or connections in flight now.
    pub in_flight: u64,
    /// The most that may be in flight, as configured or announced.
    pub limit: Option<u64>,
    /// How often it was ejected.
    pub ejections: u64,
    /// What it has answered.
    pub counts: Counts,
    /// Its fence, while it leads the election of its service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fence: Option<u64>,
    /// Whether it is a backup.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub backup: bool,
    /// If it is a name: each of its present addresses. The name has the best of their states, and the sums of all that it has had.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<TargetReport>,
}

fn merge_targets(targets: &mut Vec<TargetReport>, others: &[TargetReport]) {
    let known: BTreeMap<_, _> = targets.iter().map(|target| target.address.clone()).zip(0..).collect();
    for target in others {
        match known.get(&target.address) {
            Some(&at) => TargetReport::merge(&mut targets[at], target),
            None => targets.push(target.clone()),
        }
    }
}

impl TargetReport {
    /// Adds what another proxy reports of the same target.
    pub fn merge(&mut self, other: &Self) {
        if other.state > self.state {
            self.state = other.state;
            self.reason.clone_from(&other.reason);
        }
        self.limit = self.limit.zip(other.limit).map(|(one, other)| one.saturating_add(other));
        self.fence = self.fence.max(other.fence);
        add(&mut self.in_flight, other.in_flight);
        add(&mut self.ejections, other.ejections);
        merge_targets(&mut self.addresses, &other.addresses);
        self.counts.merge(&other.counts);
    }
}

/// Whether a target gets requests, from best to worst.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum TargetState {
    /// It has its whole share.
    #[default]
    Up,
    /// It is in its slow start.
    Starting,
    /// It waits for its first health check.
    Unchecked,
    /// It only finishes what it has.
    Draining,
    /// Its service follows an election, which it does not lead.
    Standby,
    /// It has announced that it takes nothing.
    NotReady,
    /// It failed too many requests in a row.
    Ejected,
    /// It fails its health checks.
    Down,
}

impl std::fmt::Display for TargetState {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.pad(match self {
            Self::Up => "up",
            Self::Starting => "starting",
            Self::Unchecked => "unchecked",
            Self::Draining => "draining",
            Self::Standby => "standby",
            Self::NotReady => "not-ready",
            Self::Ejected => "ejected",
            Self::Down => "down",
        })
    }
}

/// The attempts that a target or a group has answered or failed. A retry counts again.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default, JsonSchema)]
#[serde(default)]
pub struct Counts {
    /// All of them, with the errors.
    pub requests: u64,
    /// Those that failed, also after the head of their response.
    pub errors: u64,
    /// Those with a status 4xx, 501 or 505, or with a status of gRPC that is neither `OK` nor an error of the target.
    pub refusals: u64,
    /// Those with a status 3xx other than 304.
    pub redirects: u64,
    /// Further attempts, whose client left while it waited for the head of the response.
    pub abandoned: u64,
    /// Of those that began well, the time from the choice of the target to the head of its response, or to the connection.
    /// Waits for the client's body do not count.
    pub latency: Histogram,
}

impl Counts {
    /// All attempts, with the abandoned ones.
    pub fn attempts(&self) -> u64 {
        self.requests.saturating_add(self.abandoned)
    }

    /// The share of attempts that gave their client no good answer. A target that hangs shows only in the abandoned ones.
    pub fn failed_share(&self) -> f64 {
        self.share(self.errors.saturating_add(self.abandoned))
    }

    /// What share of all attempts so many are.
    pub fn share(&self, count: u64) -> f64 {
        (count as f64 / self.attempts().max(1) as f64).min(1.0)
    }

    /// Adds other counts.
    pub fn merge(&mut self, other: &Self) {
        add(&mut self.requests, other.requests);
        add(&mut self.errors, other.errors);
        add(&mut self.refusals, other.refusals);
        add(&mut self.redirects, other.redirects);
        add(&mut self.abandoned, other.abandoned);
        self.latency.merge(&other.latency);
    }

    /// What was counted after `earlier`. If the counts have fallen, they began anew, and all of them are later.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Self {
        match self.requests.checked_sub(earlier.requests).zip(self.errors.checked_sub(earlier.errors)) {
            Some((requests, errors)) => Self {
                requests,
                errors,
                refusals: self.refusals.saturating_sub(earlier.refusals),
                redirects: self.redirects.saturating_sub(earlier.redirects),
                abandoned: self.abandoned.saturating_sub(earlier.abandoned),
                latency: self.latency.since(&earlier.latency),
            },
            None => self.clone(),
        }
    }
}

/// Latencies in microseconds, in buckets that are at most an eighth as wide as their values.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default, JsonSchema)]
#[serde(from = "WrittenHistogram", into = "WrittenHistogram")]
pub struct Histogram {
    /// By bucket, up to the last one that is not empty.
    counts: Vec<u64>,
    sum_us: u64,
}

/// The buckets that are not empty, each as its largest value and its count.
#[derive(Serialize, Deserialize, Default, JsonSchema)]
#[serde(default)]
#[schemars(inline)]
struct WrittenHistogram {
    buckets_us: Vec<(u64, u64)>,
    sum_us: u64,
}

impl Histogram {
    /// Counts one latency. This allocates only for one that is longer than all before it.
    pub fn record(&mut self, latency: Duration) {
        let micros = latency.as_micros().min(MICROS_MAX.into()) as u64;
        self.add(bucket_of(micros), 1);
        add(&mut self.sum_us, micros);
    }

    /// How many latencies there are.
    pub fn count(&self) -> u64 {
        self.counts.iter().fold(0, |sum, &count| sum.saturating_add(count))
    }

    /// The sum of all latencies.
    pub fn sum(&self) -> Duration {
        Duration::from_micros(self.sum_us)
    }

    /// The latency that so large a share (0 to 1) does not exceed, interpolated within its bucket. `None` without latencies.
    pub fn quantile(&self, share: f64) -> Option<Duration> {
        let (mut rest, mut micros) = (share * self.count() as f64, None);
        for (bucket, count) in self.filled() {
            let (low, high) = (smallest_in(bucket), smallest_in(bucket + 1) - 1);
            micros = Some(low + ((high - low) as f64 * (rest / count as f64).clamp(0.0, 1.0)) as u64);
            rest -= count as f64;
            if rest <= 0.0 {
                break;
            }
        }
        micros.map(Duration::from_micros)
    }

    /// The buckets that are not empty, in rising order: the largest latency of each, and its own count.
    pub fn buckets(&self) -> impl Iterator<Item = (Duration, u64)> {
        self.filled().map(|(bucket, count)| (Duration::from_micros(smallest_in(bucket + 1) - 1), count))
    }

    /// Adds the latencies of another histogram.
    pub fn merge(&mut self, other: &Self) {
        other.filled().for_each(|(bucket, count)| self.add(bucket, count));
        add(&mut self.sum_us, other.sum_us);
    }

    /// The latencies that were recorded after `earlier`.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Self {
        let mut later = Self { counts: Vec::new(), sum_us: self.sum_us.saturating_sub(earlier.sum_us) };
        for (bucket, count) in self.filled() {
            later.add(bucket, count.saturating_sub(earlier.counts.get(bucket).copied().unwrap_or(0)));
        }
        later
    }

    fn filled(&self) -> impl Iterator<Item = (usize, u64)> {
        self.counts.iter().copied().enumerate().filter(|&(_, count)| count > 0)
    }

    fn add(&mut self, bucket: usize, count: u64) {
        if count > 0 {
            if self.counts.len() <= bucket {
                self.counts.resize(bucket + 1, 0);
            }
            add(&mut self.counts[bucket], count);
        }
    }
}

impl From<WrittenHistogram> for Histogram {
    fn from(written: WrittenHistogram) -> Self {
        let mut histogram = Self { counts: Vec::new(), sum_us: written.sum_us };
        for (micros, count) in written.buckets_us {
            histogram.add(bucket_of(micros.min(MICROS_MAX)), count);
        }
        histogram
    }
}

impl From<Histogram> for WrittenHistogram {
    fn from(histogram: Histogram) -> Self {
        let buckets_us = histogram.buckets().map(|(largest, count)| (largest.as_micros() as u64, count)).collect();
        Self { buckets_us, sum_us: histogram.sum_us }
    }
}

/// Like a floating-point number: the exponent, then the highest bits.
fn bucket_of(micros: u64) -> usize {
    let shift = (micros | (1 << PRECISION_BITS)).ilog2() - PRECISION_BITS;
    ((u64::from(shift) << PRECISION_BITS) + (micros >> shift)) as usize
}

fn smallest_in(bucket: usize) -> u64 {
    let shift = (bucket >> PRECISION_BITS).saturating_sub(1);
    ((bucket - (shift << PRECISION_BITS)) as u64) << shift
}

/// A report that was read from elsewhere can hold any number.
fn add(sum: &mut u64, more: u64) {
    *sum = sum.saturating_add(more);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts(millis: impl Iterator<Item = u64>) -> Counts {
        let mut latency = Histogram::default();
        millis.for_each(|millis| latency.record(Duration::from_millis(millis)));
        Counts { requests: latency.count(), latency, ..Counts::default() }
    }

    #[test]
    fn each_latency_lies_in_its_bucket_and_buckets_are_narrow() {
        for micros in (0..5000).chain([MICROS_MAX]) {
            let (low, next) = (smallest_in(bucket_of(micros)), smallest_in(bucket_of(micros) + 1));
            assert!((low..next).contains(&micros) && next - low <= (low / 8).max(1), "{micros}");
        }
    }

    #[test]
    fn counts_add_up_and_subtract_and_survive_json() {
        let (early, late, all) = (counts(1..=600), counts(601..=1000), counts(1..=1000));
        let mut sum = early.clone();
        sum.merge(&late);
        assert_eq!(sum, all);
        assert_eq!(all.since(&early), late);
        assert_eq!(late.since(&all), late, "counts that fell have begun anew");
        let text = serde_json::to_string(&all).expect("counts can be written");
        assert_eq!(serde_json::from_str::<Counts>(&text).expect("and read"), all);
        assert!((495..=505).contains(&all.latency.quantile(0.5).expect("it is not empty").as_millis()));
        assert_eq!(Histogram::default().quantile(0.5), None);
    }

    #[test]
    fn merged_reports_keep_the_worse_state_of_a_target() {
        let report = |state, addresses: &[&str]| {
            let target = |&at: &&str| TargetReport { address: at.into(), state, in_flight: 1, ..Default::default() };
            ServiceReport { targets: addresses.iter().map(target).collect(), ..Default::default() }
        };
        let mut sum = report(TargetState::Up, &["a:1", "b:1"]);
        sum.merge(&report(TargetState::Down, &["c:1", "b:1"]));
        let seen: Vec<_> =
            sum.targets.iter().map(|target| (&*target.address, target.state, target.in_flight)).collect();
        assert_eq!(seen, [("a:1", TargetState::Up, 1), ("b:1", TargetState::Down, 2), ("c:1", TargetState::Down, 1)]);
    }
}
