//! `quorate simulate herd`: random histories of the workflow engine. [`quorate_herd_simulation`] has the faults and the claims.

use anyhow::bail;
use clap::{Args, Command};
use quorate_herd_simulation::{Report, Seeds, Settings, run};
use serde_json::{Value, json};

use super::simulate::SeedArgs;
use super::{examples, progress_bar, threads};
use crate::cli::shared::{Output, emit_paragraph, say};

/// The name of the subcommand.
pub const HERD: &str = "herd";

/// Which histories, and whether to show one.
#[derive(Args, Debug)]
pub struct HerdArgs {
    #[command(flatten)]
    seeds: SeedArgs,
    /// Run this one seed only.
    #[arg(long, conflicts_with_all = ["seeds", "first", "lasting"])]
    seed: Option<u64>,
    /// Print all that happens in the history of `--seed`: its machines, steps, requests and faults.
    #[arg(long, requires = "seed")]
    trace: bool,
}

impl HerdArgs {
    /// The subcommand.
    pub fn command() -> Command {
        let line = |arguments: &str| format!("quorate simulate {HERD} {arguments}");
        let lines =
            [(line("--seeds 1000"), ""), (line("--for 60s"), ""), (line("--seed 4711 --trace"), "one history again")];
        Self::augment_args(Command::new(HERD).after_help(examples(&lines)))
            .about("The workflow engine: sagas with children, stops, crashes and wrong clocks")
    }
}

/// Runs the seeds on all processors.
///
/// # Errors
/// When a history breaks a claim; the error names the seed.
pub fn simulate_herd(args: &HerdArgs, output: Output) -> anyhow::Result<()> {
    let range = args.seed.map_or_else(|| args.seeds.range(), |seed| seed..seed.saturating_add(1));
    let bar = progress_bar("{spinner} herd: {elapsed} {human_pos} histories, {per_sec}");
    let time_max = args.seeds.time_max(1);
    let report =
        Seeds { range, settings: Settings::default(), threads: threads(), time_max, progress: &|| bar.inc(1) }.run();
    bar.finish_and_clear();
    let traced = Settings { is_traced: true, ..Settings::default() };
    let trace = args.seed.filter(|_| args.trace).map(|seed| run(seed, traced).trace);
    match output {
        Output::Json => say!("{}", row(&report, trace)),
        Output::Text => {
            for line in trace.into_iter().flatten() {
                say!("{line}");
            }
            let verdict = if report.failure.is_none() { "holds in " } else { "" };
            emit_paragraph(&format!("{HERD}: {verdict}{report}"))?;
            let missing = report.never_happened();
            if report.failure.is_none() && args.seed.is_none() && !missing.is_empty() {
                say!("never happens: {}", missing.join(", "));
            }
        }
    }
    if let Some((seed, flaw)) = &report.failure {
        bail!("seed {seed} breaks a claim: {flaw}. `quorate simulate {HERD} --seed {seed} --trace` shows its history");
    }
    Ok(())
}

fn row(report: &Report, trace: Option<Vec<String>>) -> Value {
    let totals = &report.totals;
    json!({
        "protocol": HERD,
        "holds": report.failure.is_none(),
        "runs": report.runs,
        "executions": totals.executions,
        "steps": totals.steps,
        "simulated_h": totals.simulated.as_secs_f64() / 3600.0,
        "faults": totals.faults.values().sum::<u64>(),
        "outcomes": totals.outcomes,
        "seconds": report.elapsed.as_secs_f64(),
        "failure": report.failure.as_ref().map(|(seed, flaw)| (seed, flaw.to_string())),
        "trace": trace,
    })
}
