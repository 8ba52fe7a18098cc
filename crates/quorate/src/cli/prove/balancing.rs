//! `quorate simulate balancing`: compares the policies of the load balancer. [`quorate_balance::simulation`] has the model.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use quorate_balance::simulation::{Plot, Row, Scenario, Setup};
use quorate_command_line::{Output, Table, emit_paragraph, left, right, say};
use quorate_timing::duration::seconds;

/// A run keeps every latency: 48 KB for each simulated second.
const DURATION_MAX: Duration = Duration::from_secs(3600);

/// Which runs, and what to draw.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  quorate simulate balancing --plot balancing.svg
  quorate simulate balancing --scenarios slow --balancers 1,30 --output json")]
pub struct BalancingArgs {
    /// What happens to the first of 20 targets.
    #[arg(long, value_delimiter = ',', default_values = Scenario::ALL.map(Scenario::name), value_parser = scenario())]
    scenarios: Vec<Scenario>,
    /// How many balancers share the requests, up to 1,000.
    #[arg(long, value_delimiter = ',', default_value = "1,10,100", value_parser = clap::value_parser!(u32).range(1..=1000))]
    balancers: Vec<u32>,
    /// Simulated time of each run, with 3,000 requests a second.
    #[arg(long, default_value = "60s", value_parser = seconds)]
    duration: Duration,
    /// The same seed gives the same figures.
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// Draw the results to this SVG file.
    #[arg(long)]
    plot: Option<PathBuf>,
}

fn scenario() -> impl TypedValueParser<Value = Scenario> {
    PossibleValuesParser::new(Scenario::ALL.map(Scenario::name))
        .map(|name| Scenario::ALL.into_iter().find(|scenario| scenario.name() == name).expect("clap has checked it"))
}

/// Prints a line for each run.
///
/// # Errors
/// When the duration is out of range, or the plot cannot be written.
pub fn simulate_balancing(args: &BalancingArgs, output: Output) -> anyhow::Result<()> {
    ensure!((Duration::from_secs(1)..=DURATION_MAX).contains(&args.duration), "--duration must be from 1s to 1h");
    let mut table = Table::new(&[
        left("scenario").at_least(8),
        right("balancers").at_least(9),
        left("policy").at_least(17),
        right("p50 ms").at_least(7),
        right("p99 ms").at_least(7),
        right("p99.9 ms").at_least(8),
        right("spread").at_least(6),
        right("errors").at_least(7),
    ]);
    let mut rows = Vec::new();
    for setup in Setup::all(&args.scenarios, &args.balancers, args.duration, args.seed) {
        let row = setup.run();
        let json = serde_json::json!({
            "scenario": setup.scenario.name(), "balancers": setup.balancers, "policy": setup.contender.name(),
            "requests": row.requests, "errors": row.errors, "spread": row.spread,
            "p50_ms": row.p50_ms, "p99_ms": row.p99_ms, "p999_ms": row.p999_ms,
        });
        output.print(&json, || {
            let (scenario, policy) = (setup.scenario.name(), setup.contender.name());
            let [p99, p999] = [row.p99_ms, row.p999_ms].map(|ms| format!("{ms:.0}"));
            let (p50, spread) = (format!("{:.1}", row.p50_ms), format!("{:.2}", row.spread));
            table.row(&[&scenario, &setup.balancers, &policy, &p50, &p99, &p999, &spread, &row.errors]);
            table.take_lines()
        })?;
        rows.push(row);
    }
    if output == Output::Text {
        say!("");
        emit_paragraph(Row::LEGEND)?;
    }
    let Some(path) = &args.plot else { return Ok(()) };
    std::fs::write(path, Plot(&rows).to_string()).with_context(|| format!("cannot write {}", path.display()))
}
