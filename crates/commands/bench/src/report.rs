//! The results of a benchmark, for people and for programs.

use std::collections::BTreeMap;
use std::time::Duration;

use hdrhistogram::Histogram;
use quorate_command_line::{Line, Table, left, right};
use serde::Serialize;

use super::BenchArgs;

/// Histograms keep latencies to three digits, from 1 us to an hour.
const DIGITS: u8 = 3;
const LATENCY_US_MAX: u64 = 3_600_000_000;

/// The kinds of answers whose latencies are measured separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// The server read the store.
    Read,
    /// The server changed the store, or a compare-and-set lost its race.
    Write,
    /// A watcher received an event.
    Event,
}

const KINDS: [(Kind, &str); 3] = [(Kind::Read, "read"), (Kind::Write, "write"), (Kind::Event, "event")];

/// What one thread has counted.
pub(super) struct Tally {
    latencies: [Histogram<u64>; KINDS.len()],
    /// Compare-and-sets that lost their race.
    pub(super) races_lost: u64,
    errors: BTreeMap<String, u64>,
}

impl Tally {
    pub(super) fn new() -> Self {
        let empty =
            || Histogram::new_with_max(LATENCY_US_MAX, DIGITS).expect("the bounds of a histogram are constants");
        Self { latencies: [empty(), empty(), empty()], races_lost: 0, errors: BTreeMap::new() }
    }

    pub(super) fn add_latency(&mut self, kind: Kind, latency: Duration) {
        let us = u64::try_from(latency.as_micros()).unwrap_or(LATENCY_US_MAX);
        self.latencies[kind as usize].saturating_record(us.max(1));
    }

    pub(super) fn add_errors(&mut self, kind: String, count: u64) {
        *self.errors.entry(kind).or_default() += count;
    }

    pub(super) fn add(&mut self, other: &Self) {
        for (mine, theirs) in self.latencies.iter_mut().zip(&other.latencies) {
            mine.add(theirs).expect("all histograms have the same bounds");
        }
        self.races_lost += other.races_lost;
        for (kind, count) in &other.errors {
            self.add_errors(kind.clone(), *count);
        }
    }

    pub(super) fn answered(&self) -> u64 {
        self.latencies.iter().map(Histogram::len).sum()
    }
}

/// Percentiles of one kind of answer, in milliseconds.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Latency {
    /// How many answers.
    pub count: u64,
    /// Half of the answers were at least as fast.
    pub p50_ms: f64,
    /// 90 of 100 were.
    pub p90_ms: f64,
    /// 99 of 100 were.
    pub p99_ms: f64,
    /// 999 of 1,000 were.
    pub p999_ms: f64,
    /// The slowest.
    pub max_ms: f64,
}

/// The result of a workload.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Report {
    /// What the clients did.
    pub workload: String,
    /// How many clients there were.
    pub clients: u32,
    /// How many connections they shared.
    pub connections: u32,
    /// How long it took.
    pub seconds: f64,
    /// The number of answers without an error.
    pub operations: u64,
    /// Answers per second.
    pub per_second: f64,
    /// Requests that failed or got no answer, by error.
    pub errors: BTreeMap<String, u64>,
    /// Compare-and-sets that lost their race; they are answers, not errors.
    pub races_lost: u64,
    /// Latency by kind of answer: read, write, event.
    pub latency: BTreeMap<String, Latency>,
    /// The CPU time that the load generator itself used for each answer, in microseconds.
    pub client_cpu_us_per_operation: f64,
    /// How many cores the load generator used.
    pub client_cores: f64,
}

impl Report {
    pub(super) fn new(args: &BenchArgs, tally: &Tally, took: Duration, cpu: Duration) -> Self {
        let (operations, seconds) = (tally.answered(), took.as_secs_f64());
        let latency = KINDS
            .iter()
            .map(|&(kind, name)| (name, &tally.latencies[kind as usize]))
            .filter(|(_, latencies)| !latencies.is_empty())
            .map(|(name, latencies)| {
                let ms = |quantile| latencies.value_at_quantile(quantile) as f64 / 1e3;
                let (count, max_ms) = (latencies.len(), latencies.max() as f64 / 1e3);
                let (p50_ms, p90_ms, p99_ms, p999_ms) = (ms(0.5), ms(0.9), ms(0.99), ms(0.999));
                (name.to_string(), Latency { count, p50_ms, p90_ms, p99_ms, p999_ms, max_ms })
            })
            .collect();
        Self {
            workload: format!("{:?}", args.workload).to_lowercase(),
            clients: args.clients,
            connections: args.connection_count(),
            seconds,
            operations,
            per_second: operations as f64 / seconds,
            errors: tally.errors.clone(),
            races_lost: tally.races_lost,
            latency,
            client_cpu_us_per_operation: cpu.as_secs_f64() * 1e6 / operations.max(1) as f64,
            client_cores: cpu.as_secs_f64() / seconds,
        }
    }

    /// The report for people.
    pub(super) fn lines(&self) -> Vec<Line> {
        let Self { workload, clients, connections, seconds, per_second, operations, .. } = self;
        let mut lines: Vec<Line> = vec![
            format!("{workload}: {clients} clients on {connections} connections, {seconds:.1} s").into(),
            format!("{per_second:.0}/s ({operations} answers)").into(),
            "".into(),
        ];
        let columns = [left("ms"), right("p50"), right("p90"), right("p99"), right("p99.9"), right("max")];
        let mut table = Table::new(&columns);
        for (kind, latency) in &self.latency {
            let Latency { p50_ms, p90_ms, p99_ms, p999_ms, max_ms, .. } = latency;
            let [p50, p90, p99, p999, max] = [p50_ms, p90_ms, p99_ms, p999_ms, max_ms].map(|ms| format!("{ms:.2}"));
            table.row(&[kind, &p50, &p90, &p99, &p999, &max]);
        }
        lines.extend(table.lines());
        lines.push("".into());
        if self.races_lost > 0 {
            lines.push(format!("{} compare-and-sets lost their race", self.races_lost).into());
        }
        for (kind, count) in &self.errors {
            lines.push(format!("{count} errors: {kind}").into());
        }
        let (cpu_us, cores) = (self.client_cpu_us_per_operation, self.client_cores);
        lines.push(format!("the load itself: {cpu_us:.1} us of CPU an answer, {cores:.2} cores").into());
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tallies_add_up() {
        let (mut one, mut other) = (Tally::new(), Tally::new());
        one.add_latency(Kind::Read, Duration::from_millis(2));
        other.add_latency(Kind::Read, Duration::from_millis(4));
        other.add_latency(Kind::Write, Duration::ZERO);
        other.add_errors("busy".into(), 3);
        one.add_errors("busy".into(), 1);
        one.add(&other);
        assert_eq!(one.answered(), 3);
        assert_eq!(one.errors["busy"], 4);
        assert_eq!(one.latencies[Kind::Read as usize].max() / 1000, 4);
    }
}
