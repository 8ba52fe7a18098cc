//! `quorate simulate`: random histories of a protocol, with every fault.

use std::ops::Range;
use std::time::Duration;

use anyhow::bail;
use clap::{ArgMatches, Args, Command, FromArgMatches, Subcommand};
use quorate_checker::protocols::{PROTOCOLS, Protocol, Simulation};
use quorate_checker::simulate::Report;
use quorate_command_line::{Output, Table, emit_paragraph, left, right, say};
use quorate_timing::duration::seconds;
use serde_json::{Value, json};

use super::balancing::{BalancingArgs, simulate_balancing};
use super::drawing::DrawArgs;
use super::herd::{HerdArgs, simulate_herd};
use super::{examples, progress_bar, threads};

/// What to simulate.
#[derive(Subcommand, Debug)]
pub enum SimulateCommand {
    #[command(flatten)]
    One(OneProtocol),
    /// All protocols; prints a table.
    All(SeedArgs),
    /// The workflow engine: sagas with children, stops, crashes and wrong clocks.
    Herd(HerdArgs),
    /// The policies of the load balancer; prints latency, spread and errors.
    Balancing(BalancingArgs),
}

/// The subcommands that are named after a protocol.
#[derive(Debug)]
pub struct OneProtocol(&'static Protocol, SimulateArgs);

/// Which histories, and what to draw.
#[derive(Args, Debug)]
pub struct SimulateArgs {
    #[command(flatten)]
    histories: Histories,
    #[command(flatten)]
    drawing: DrawArgs,
}

/// Many histories, or one.
#[derive(Args, Debug)]
pub struct Histories {
    #[command(flatten)]
    pub seeds: SeedArgs,
    /// Run this one seed only.
    #[arg(long, conflicts_with_all = ["seeds", "first", "lasting"])]
    pub seed: Option<u64>,
}

impl Histories {
    pub fn range(&self) -> Range<u64> {
        self.seed.map_or_else(|| self.seeds.range(), |seed| seed..seed.saturating_add(1))
    }
}

/// Which histories.
#[derive(Args, Debug)]
pub struct SeedArgs {
    /// How many seeds. Each seed is one history of everything that the protocol drives.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 0)]
    first: u64,
    /// Go on for so long, whatever the number of seeds.
    #[arg(long = "for", alias = "for-s", conflicts_with = "seeds", value_parser = seconds)]
    lasting: Option<Duration>,
}

impl Subcommand for OneProtocol {
    fn augment_subcommands(command: Command) -> Command {
        let one = |protocol: &'static Protocol| {
            let line = |arguments: &str| format!("quorate simulate {} {arguments}", protocol.name);
            let lines = [
                (line("--seeds 1000"), ""),
                (line("--for 60s"), ""),
                (line("--seed 4711 --diagram failure.svg"), "one history again; without --seed, the failing one"),
                (line("--seed 4711 --diagram - --steps 300..340"), "some of its steps, in the terminal"),
            ];
            SimulateArgs::augment_args(Command::new(protocol.name).after_help(examples(&lines))).about(protocol.about)
        };
        command.subcommands(PROTOCOLS.iter().map(one))
    }

    fn augment_subcommands_for_update(command: Command) -> Command {
        Self::augment_subcommands(command)
    }

    fn has_subcommand(name: &str) -> bool {
        Protocol::named(name).is_some()
    }
}

impl FromArgMatches for OneProtocol {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let (name, arguments) = matches.subcommand().expect("clap refuses a command without its subcommand");
        let protocol = Protocol::named(name).expect("clap has asked `has_subcommand`");
        Ok(Self(protocol, SimulateArgs::from_arg_matches(arguments)?))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl SeedArgs {
    pub(super) fn range(&self) -> Range<u64> {
        match self.lasting {
            Some(_) => self.first..u64::MAX,
            None => self.first..self.first.saturating_add(self.seeds),
        }
    }

    /// How long each of so many simulations may take.
    pub(super) fn time_max(&self, simulations: usize) -> Duration {
        self.lasting.map_or(Duration::MAX, |lasting| lasting / simulations as u32)
    }
}

fn as_json(protocol: &Protocol, simulation: &Simulation, report: &Report) -> Value {
    json!({
        "protocol": protocol.name,
        "machine": simulation.machine,
        "holds": report.failure.is_none(),
        "runs": report.runs,
        "operations": report.operations,
        "events": report.events,
        "simulated_h": report.simulated.as_secs_f64() / 3600.0,
        "faults": report.counts.total(),
        "seconds": report.elapsed.as_secs_f64(),
        "failure": report.failure.as_ref().map(|failure| (failure.seed, &failure.property)),
    })
}

/// Runs `quorate simulate`.
///
/// # Errors
/// When a history breaks a claim; the error names the seed.
pub fn simulate_command(command: SimulateCommand, output: Output) -> anyhow::Result<()> {
    match command {
        SimulateCommand::One(OneProtocol(protocol, args)) => simulate_one(protocol, &args, output),
        SimulateCommand::All(seeds) => simulate_all(&seeds, output),
        SimulateCommand::Balancing(args) => simulate_balancing(&args, output),
        SimulateCommand::Herd(args) => simulate_herd(&args, output),
    }
}

fn simulate_one(protocol: &Protocol, args: &SimulateArgs, output: Output) -> anyhow::Result<()> {
    let time_max = args.histories.seeds.time_max(protocol.simulations.len());
    for (at, simulation) in protocol.simulations.iter().enumerate() {
        let machine = simulation.machine;
        let report = run(protocol, simulation, args.histories.range(), time_max);
        if output == Output::Json {
            say!("{}", as_json(protocol, simulation, &report));
        } else {
            let verdict = if report.holds() { "holds in " } else { "" };
            emit_paragraph(&format!("{machine}: {verdict}{report}"))?;
        }
        if let Some(failure) = &report.failure {
            // A run that panics before its first step has nothing to draw.
            if args.drawing.diagram.is_some() && !failure.trace.is_empty() {
                args.drawing.draw(&simulation.diagram(protocol.name, failure.seed))?;
            }
            bail!("seed {} breaks a claim over {machine}: {}", failure.seed, failure.property);
        }
        if let (0, Some(seed), Some(_)) = (at, args.histories.seed, &args.drawing.diagram) {
            args.drawing.draw(&simulation.diagram(protocol.name, seed))?;
        }
    }
    Ok(())
}

fn simulate_all(seeds: &SeedArgs, output: Output) -> anyhow::Result<()> {
    let mut table = Table::new(&[
        left("protocol").at_least(16),
        right("runs").at_least(8),
        right("operations").at_least(10),
        right("faults").at_least(10),
        right("seconds").at_least(7),
        left("verdict"),
    ]);
    let time_max = seeds.time_max(PROTOCOLS.iter().map(|protocol| protocol.simulations.len()).sum());
    let mut broken = Vec::new();
    for protocol in PROTOCOLS {
        for simulation in protocol.simulations {
            let report = run(protocol, simulation, seeds.range(), time_max);
            let machine = simulation.machine;
            let verdict = match (&report.failure, report.never_happened.first()) {
                (Some(failure), _) => {
                    format!("seed {} breaks a claim over {machine}: {}", failure.seed, failure.property)
                }
                (None, Some(claim)) => format!("holds over {machine}, but never happens: {claim}"),
                (None, None) => format!("holds over {machine}"),
            };
            output.print(&as_json(protocol, simulation, &report), || {
                let (faults, seconds) = (report.counts.total(), format!("{:.1}", report.elapsed.as_secs_f64()));
                table.row(&[&protocol.name, &report.runs, &report.operations, &faults, &seconds, &verdict]);
                table.take_lines()
            })?;
            if report.failure.is_some() {
                broken.push(format!("{}: {verdict}", protocol.name));
            }
        }
    }
    if broken.is_empty() { Ok(()) } else { bail!("{}", broken.join("; ")) }
}

/// Runs seeds on all processors, and shows how many have begun.
fn run(protocol: &Protocol, simulation: &Simulation, range: Range<u64>, time_max: Duration) -> Report {
    let bar = progress_bar("{spinner} {prefix}: {elapsed} {human_pos} histories, {per_sec}");
    let bar = bar.with_prefix(format!("{}, {}", protocol.name, simulation.machine));
    let report = simulation.run(range, threads(), time_max, &|| bar.inc(1));
    bar.finish_and_clear();
    report
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_protocol_can_be_asked_for() {
        let command = || SimulateCommand::augment_subcommands(Command::new("simulate").no_binary_name(true));
        command().debug_assert();
        for protocol in PROTOCOLS {
            let line = [protocol.name, "--seed", "4711", "--diagram", "failure.svg"];
            let matches = command().try_get_matches_from(line).expect("clap takes it");
            let parsed = SimulateCommand::from_arg_matches(&matches).expect("it has all its values");
            assert!(matches!(parsed, SimulateCommand::One(OneProtocol(parsed, _)) if parsed.name == protocol.name));
        }
    }
}
