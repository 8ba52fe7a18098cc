//! Measures the node's [main figures](crate::figures): it reads the counters that exist anyway, and keeps how much each has grown.
//!
//! It sends no message to a loop, so it wakes no keyspace, and goes on while a loop is busy. After each sample it looks whether the data
//! folder is [still there](crate::anchor).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::LocalBoxFuture;
use quorate_etcd_messages::rpc::Rpc;
use quorate_metrics::Distribution;
use quorate_runtime::clock;

use crate::anchor::Anchor;
use crate::figures::{INTERVAL, Percentiles, Rates, Sample};
use crate::keyspace::{Keyspace, LoopMetrics, Usage};
use crate::metrics::{Metrics, cpu_time, resident_bytes};
use crate::mounts::{Mount, Mounts};

const INTERVAL_MS: u64 = INTERVAL.as_millis() as u64;

/// Adds a sample to `metrics.figures` after each interval, until the node stops. `keyspace` is the default one.
///
/// # Errors
/// When the data folder is gone. The node must end then.
pub fn run(
    metrics: Arc<Metrics>,
    keyspace: Keyspace,
    mounts: Mounts,
    mut anchor: Anchor,
) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        let mut before = Reading::of(&metrics, &keyspace, &mounts);
        loop {
            // No interval is shorter than half of the usual one, however early or late the timer was.
            let due_ms = nearest_end_ms(clock::wall_ms()) + INTERVAL_MS;
            tokio::time::sleep(Duration::from_millis(due_ms.saturating_sub(clock::wall_ms())).min(2 * INTERVAL)).await;
            let now = Reading::of(&metrics, &keyspace, &mounts);
            metrics.figures.add(now.sample_since(&before), now.rates_since(&before));
            before = now;
            anchor = tokio::task::spawn_blocking(|| anchor.checked()).await??; // this thread has leases to renew
        }
    })
}

fn nearest_end_ms(time_ms: u64) -> u64 {
    (time_ms + INTERVAL_MS / 2) / INTERVAL_MS * INTERVAL_MS
}

/// The counters at one moment.
struct Reading {
    at: Instant,
    reads: u64,
    writes: u64,
    refusals: u64,
    read_time: Distribution,
    write_time: Distribution,
    cpu_time: Duration,
    /// The keyspaces whose loops run here, by number.
    loops: BTreeMap<u32, LoopReading>,
}

struct LoopReading {
    reads: u64,
    writes: u64,
    sync_time: Option<Distribution>,
}

impl Reading {
    fn of(metrics: &Metrics, keyspace: &Keyspace, mounts: &Mounts) -> Self {
        let of_loop = |usage: &Usage, published: &LoopMetrics| LoopReading {
            reads: usage.reads(),
            writes: usage.writes(),
            sync_time: published.sync_time(),
        };
        let of_mount = |mount: &Mount| Some((mount.number, of_loop(mount.backend.as_ref()?.usage(), &mount.metrics)));
        let mut loops: BTreeMap<_, _> = mounts.all().iter().filter_map(of_mount).collect();
        loops.insert(0, of_loop(keyspace.usage(), &metrics.first_loop));
        Self {
            at: Instant::now(),
            reads: metrics.succeeded(Rpc::Range),
            writes: [Rpc::Put, Rpc::DeleteRange, Rpc::Txn].map(|rpc| metrics.succeeded(rpc)).iter().sum(),
            refusals: metrics.failed.get(),
            read_time: metrics.read_time.distribution(),
            write_time: metrics.write_time.distribution(),
            cpu_time: cpu_time().unwrap_or_default(),
            loops,
        }
    }

    fn sample_since(&self, before: &Self) -> Sample {
        let time = self.at - before.at;
        let syncs = self.loops.iter().filter_map(|(number, now)| {
            let before = before.loops.get(number).and_then(|before| before.sync_time.as_ref());
            Some((now.sync_time.as_ref()?, before))
        });
        Sample {
            time_ms: nearest_end_ms(clock::wall_ms()),
            reads_per_s: rate(self.reads, before.reads, time),
            writes_per_s: rate(self.writes, before.writes, time),
            refusals_per_s: rate(self.refusals, before.refusals, time),
            read_ms: percentiles_ms([(&self.read_time, Some(&before.read_time))]),
            write_ms: percentiles_ms([(&self.write_time, Some(&before.write_time))]),
            sync_ms: percentiles_ms(syncs),
            cpu_cores: rounded(self.cpu_time.saturating_sub(before.cpu_time).div_duration_f64(time)),
            memory_bytes: resident_bytes().unwrap_or(0),
        }
    }

    fn rates_since(&self, before: &Self) -> BTreeMap<u32, Rates> {
        let time = self.at - before.at;
        let rates = |(number, now): (&u32, &LoopReading)| {
            let (reads, writes) = before.loops.get(number).map_or((0, 0), |before| (before.reads, before.writes));
            (*number, Rates { reads_per_s: rate(now.reads, reads, time), writes_per_s: rate(now.writes, writes, time) })
        };
        self.loops.iter().map(rates).collect()
    }
}

/// A counter that has fallen belongs to a loop that has started again.
fn rate(now: u64, before: u64, time: Duration) -> f64 {
    rounded(now.checked_sub(before).unwrap_or(now) as f64 / time.as_secs_f64())
}

/// The percentiles of all values that some histograms have got, each given as it is and as it was, unless it is new. All have the same buckets.
fn percentiles_ms<'a>(
    histograms: impl IntoIterator<Item = (&'a Distribution, Option<&'a Distribution>)>,
) -> Option<Percentiles> {
    let mut up_to: Vec<(f64, u64)> = Vec::new();
    for (now, before) in histograms.into_iter().filter(|(now, before)| now.count > before.map_or(0, |it| it.count)) {
        up_to.resize(now.up_to.len(), (0.0, 0));
        for (at, (sum, &(bound, count))) in up_to.iter_mut().zip(&now.up_to).enumerate() {
            let earlier = before.and_then(|before| before.up_to.get(at)).map_or(0, |(_, count)| *count);
            *sum = (bound, sum.1 + count.saturating_sub(earlier));
        }
    }
    let p50 = quantile(&up_to, 0.5)?;
    let p99 = quantile(&up_to, 0.99)?;
    Some(Percentiles { p50: rounded(p50 * 1e3), p99: rounded(p99 * 1e3) })
}

/// Assumes that the values of a bucket are spread evenly, as Prometheus does.
fn quantile(up_to: &[(f64, u64)], share: f64) -> Option<f64> {
    let rank = share * up_to.last()?.1 as f64;
    let (mut lower_bound, mut lower_count) = (0.0, 0.0);
    for &(bound, count) in up_to {
        let count = count as f64;
        if count >= rank && count > lower_count {
            return Some(lower_bound + (bound - lower_bound) * (rank - lower_count) / (count - lower_count));
        }
        (lower_bound, lower_count) = (bound, count);
    }
    None
}

/// Three decimals keep the JSON short.
fn rounded(amount: f64) -> f64 {
    (amount * 1e3).round() / 1e3
}

#[cfg(test)]
mod tests {
    use quorate_metrics::Histogram;

    use super::*;

    fn with(histogram: &Histogram, count: usize, us: u64) -> Distribution {
        (0..count).for_each(|_| histogram.observe(Duration::from_micros(us)));
        histogram.distribution()
    }

    #[test]
    fn percentiles_are_those_of_the_new_values_of_all_histograms() {
        let (quick, slow) = (Histogram::default(), Histogram::default());
        let before = [with(&quick, 1_000, 900_000), with(&slow, 1_000, 1)];
        let now = [with(&quick, 95, 100), with(&slow, 5, 20_000)];
        let Percentiles { p50, p99 } =
            percentiles_ms(now.iter().zip(before.iter().map(Some))).expect("there are values");
        assert!((0.064..0.128).contains(&p50) && (16.384..32.768).contains(&p99), "{p50} {p99}");
        assert_eq!(percentiles_ms(now.iter().zip(now.iter().map(Some))), None);
        assert!(percentiles_ms([(&now[0], None)]).is_some(), "its loop has begun since");
        assert_eq!(percentiles_ms(before.iter().zip(now.iter().map(Some))), None, "their loops have started again");
    }
}
