//! `quorate simulate herd`: random histories of the workflow engine. [`quorate_herd_simulation`] has the faults and the claims.

use anyhow::bail;
use clap::Args;
use quorate_command_line::{Output, emit_paragraph, say};
use quorate_herd_simulation::{Report, Seeds, Settings, run};
use serde_json::{Value, json};

use super::simulate::Histories;
use super::{progress_bar, threads};

/// Which histories, and whether to show one.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  quorate simulate herd --seeds 1000
  quorate simulate herd --for 60s
  quorate simulate herd --seed 4711 --trace    one history again")]
pub struct HerdArgs {
    #[command(flatten)]
    histories: Histories,
    /// Print all that happens in the history of `--seed`: its machines, steps, requests and faults.
    #[arg(long, requires = "seed")]
    trace: bool,
}

/// Runs the seeds on all processors.
///
/// # Errors
/// When a history breaks a claim; the error names the seed.
pub fn simulate_herd(args: &HerdArgs, output: Output) -> anyhow::Result<()> {
    let Histories { seeds, seed } = &args.histories;
    let range = args.histories.range();
    let bar = progress_bar("{spinner} herd: {elapsed} {human_pos} histories, {per_sec}");
    let time_max = seeds.time_max(1);
    let report =
        Seeds { range, settings: Settings::default(), threads: threads(), time_max, progress: &|| bar.inc(1) }.run();
    bar.finish_and_clear();
    let traced = Settings { is_traced: true, ..Settings::default() };
    let trace = seed.filter(|_| args.trace).map(|seed| run(seed, traced).trace);
    match output {
        Output::Json => say!("{}", row(&report, trace)),
        Output::Text => {
            for line in trace.into_iter().flatten() {
                say!("{line}");
            }
            let verdict = if report.failure.is_none() { "holds in " } else { "" };
            emit_paragraph(&format!("herd: {verdict}{report}"))?;
            let missing = report.never_happened();
            if report.failure.is_none() && seed.is_none() && !missing.is_empty() {
                say!("never happens: {}", missing.join(", "));
            }
        }
    }
    if let Some((seed, flaw)) = &report.failure {
        bail!("seed {seed} breaks a claim: {flaw}. `quorate simulate herd --seed {seed} --trace` shows its history");
    }
    Ok(())
}

fn row(report: &Report, trace: Option<Vec<String>>) -> Value {
    let totals = &report.totals;
    json!({
        "protocol": "herd",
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
