//! `quorate time`: shows the clocks that leases are counted on.
//!
//! It reads a node's clock twice, with a pause between, and its own clock before and after each reading. The node read its clock at some
//! moment between those two. So the rate of the node's clock against our own is known, with an error that is the time of both requests in
//! proportion to the pause.

use std::time::Duration;

use anyhow::{Context, bail};
use bytes::Bytes;
use http::Method;
use quorate_client::http::{Connections, error_in};
use quorate_command_line::{Remote, Table, left, right};
use quorate_gateway::v1::{TIME_PATH, TimeRow};
use quorate_model::Instant;
use quorate_model::time::DRIFT_PER_MILLION;
use quorate_runtime::clock;
use quorate_timing::duration;
use serde::Serialize;

/// How often to read a clock. The reading with the shortest request counts.
const READINGS: usize = 10;

/// Shows clocks.
#[derive(clap::Subcommand, Debug)]
pub enum TimeCommand {
    /// Show the monotonic clock of each node, and how fast it runs against the clock of this machine.
    #[command(after_help = "Examples:
  quorate time show
  quorate time show --over 60s       the longer, the more exact

A lock or a lease lasts so many seconds on two clocks. Whoever grants it waits for what both may run apart in that time: more than is
shown here, or one of them is broken.")]
    Show {
        /// How long to watch the clocks.
        #[arg(long, default_value = "5s", value_parser = duration::parse)]
        over: Duration,
    },
}

#[derive(Serialize)]
struct ClockReport {
    endpoint: String,
    #[serde(flatten)]
    clock: TimeRow,
    /// How much faster the clock runs as the kernel adjusts it than without that, in millionths.
    steered_per_million: f64,
    /// How much faster the clock runs than that of this machine, in millionths.
    drift_per_million: f64,
    /// By how much `drift_per_million` may be wrong.
    error_per_million: f64,
}

/// A reading of a node's clock, with our own clock before and after.
struct Reading {
    before: Instant,
    after: Instant,
    clock: TimeRow,
}

/// Runs `quorate time`.
pub async fn time(remote: &Remote, TimeCommand::Show { over }: TimeCommand) -> anyhow::Result<()> {
    let connections = Connections::secured(remote.endpoints.credentials.security());
    let (mut first, mut why) = (Vec::new(), Vec::new());
    for endpoint in remote.endpoints.iter() {
        match read(&connections, endpoint).await {
            Ok(reading) => first.push((endpoint, reading)),
            Err(error) => why.push(format!("{endpoint}: {error:#}")),
        }
    }
    if first.is_empty() {
        bail!("no node answers ({})", why.join("; "));
    }
    tokio::time::sleep(over).await;
    let mut report = Vec::new();
    for (endpoint, first) in first {
        let last = read(&connections, endpoint).await.with_context(|| endpoint.clone())?;
        report.push(compare(endpoint, &first, last));
    }
    remote.output.print(&report, || {
        let columns = [
            left("endpoint"),
            left("source"),
            right("processor"),
            right("NTP steers"),
            left("against this machine's clock"),
        ];
        let mut table = Table::new(&columns);
        for node in &report {
            let mhz = node.clock.processor_mhz.map(|mhz| format!("{mhz:.0} MHz")).unwrap_or_default();
            let steered = format!("{:+.1} ppm", node.steered_per_million);
            let drift = format!("{:+.1} ppm, give or take {:.1}", node.drift_per_million, node.error_per_million);
            table.row(&[&node.endpoint, &node.clock.source, &mhz, &steered, &drift]);
        }
        let mut lines = table.lines();
        lines.push(format!("whoever grants a lease allows for {DRIFT_PER_MILLION} ppm between two clocks").into());
        lines.extend(why.iter().map(|why| format!("no answer from {why}").into()));
        lines
    })
}

/// The best of several readings: the one with the shortest request.
async fn read(connections: &Connections, endpoint: &str) -> anyhow::Result<Reading> {
    let mut best = read_once(connections, endpoint).await?;
    for _ in 0..READINGS {
        let next = read_once(connections, endpoint).await?;
        if next.after - next.before < best.after - best.before {
            best = next;
        }
    }
    Ok(best)
}

async fn read_once(connections: &Connections, endpoint: &str) -> anyhow::Result<Reading> {
    let before = clock::now();
    let answer = connections.ask(endpoint, &Method::GET, TIME_PATH, Bytes::new(), Duration::from_secs(2)).await?;
    let after = clock::now();
    let clock = serde_json::from_slice(answer.body());
    Ok(Reading { before, after, clock: clock.with_context(|| error_in(answer.body()))? })
}

fn compare(endpoint: &str, first: &Reading, last: Reading) -> ClockReport {
    let theirs = last.clock.chip_ns.saturating_sub(first.clock.chip_ns) as f64;
    // Between the two readings, our clock went on by at least `least` and at most `most`.
    let least = last.before.since(first.after).as_nanos() as f64;
    let most = last.after.since(first.before).as_nanos() as f64;
    let ours = f64::midpoint(least, most);
    let unsteered = last.clock.unsteered_ns.saturating_sub(first.clock.unsteered_ns) as f64;
    let system = last.clock.system_ns.saturating_sub(first.clock.system_ns) as f64;
    ClockReport {
        endpoint: endpoint.to_owned(),
        clock: last.clock,
        steered_per_million: (system / unsteered - 1.0) * 1e6,
        drift_per_million: (theirs / ours - 1.0) * 1e6,
        error_per_million: (most - least) / 2.0 / ours * 1e6,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reading(before_ms: u64, after_ms: u64, chip_ns: u64) -> Reading {
        let at = |ms: u64| Instant(ms * 1_000_000);
        let clock = TimeRow {
            chip_ns,
            unsteered_ns: chip_ns,
            system_ns: chip_ns,
            source: "tsc".to_owned(),
            processor_mhz: None,
        };
        Reading { before: at(before_ms), after: at(after_ms), clock }
    }

    #[test]
    fn the_true_rate_is_within_the_error() {
        // The other clock runs a thousandth too fast, and was read at the very beginning or the very end of each request.
        for (first_at, last_at) in [(10, 10_010), (12, 10_010), (10, 10_014), (12, 10_014)] {
            let chip = |ms: u64| 777 + ms * 1_001_000;
            let report = compare("a", &reading(10, 12, chip(first_at)), reading(10_010, 10_014, chip(last_at)));
            assert!(
                (report.drift_per_million - 1_000.0).abs() <= report.error_per_million * 1.001,
                "{first_at} {last_at}"
            );
            assert!(report.error_per_million < 400.0);
        }
    }
}
