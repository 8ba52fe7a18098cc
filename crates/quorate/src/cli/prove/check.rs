//! `quorate check`: every interleaving of a small instance of a protocol.

use std::time::Duration;

use anyhow::bail;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches, Subcommand, value_parser};
use quorate_checker::explore::Verdict;
use quorate_checker::protocols::{Instance, PROTOCOLS, Protocol, Setting, Settings, Values};
use quorate_checker::{Exploration, trace};
use quorate_command_line::{Line, Output, Table, emit, emit_paragraph, left, right};
use quorate_diagram::Diagram;
use quorate_timing::duration::seconds;
use serde::Serialize;

use super::drawing::DrawArgs;
use super::{examples, progress_bar, threads};

/// The subcommand that runs all protocols.
const ALL: &str = "all";

/// What to explore.
#[derive(Debug)]
pub enum CheckCommand {
    /// One protocol.
    One(&'static Protocol, Settings, CheckArgs),
    /// All protocols, each with its default settings.
    All(LimitArgs),
}

/// When to stop, and what to draw.
#[derive(Args, Debug)]
pub struct CheckArgs {
    #[command(flatten)]
    limit: LimitArgs,
    #[command(flatten)]
    drawing: DrawArgs,
}

/// When to stop.
#[derive(Args, Debug)]
pub struct LimitArgs {
    /// Give up on a protocol after so long.
    #[arg(long, alias = "time-max-s", default_value = "10m", value_parser = seconds)]
    time_max: Duration,
}

impl Subcommand for CheckCommand {
    fn augment_subcommands(command: Command) -> Command {
        let one = |protocol: &'static Protocol| {
            let small = &protocol.exploration;
            let line = |arguments: &str| format!("quorate check {} {arguments}", protocol.name);
            let mut lines: Vec<_> = small.examples.iter().map(|(arguments, note)| (line(arguments), *note)).collect();
            lines.push((
                line(&format!("--diagram {}.svg", protocol.name)),
                "draws the counterexample, or a run without faults",
            ));
            let command = Command::new(protocol.name).after_help(examples(&lines));
            CheckArgs::augment_args(command.args(small.settings.iter().map(flag))).about(protocol.about)
        };
        // The arguments bring a description of their own.
        let all = LimitArgs::augment_args(Command::new(ALL));
        let all = all.about("All protocols, each with its default settings; prints a table");
        command.subcommands(PROTOCOLS.iter().map(one)).subcommand(all)
    }

    fn augment_subcommands_for_update(command: Command) -> Command {
        Self::augment_subcommands(command)
    }

    fn has_subcommand(name: &str) -> bool {
        name == ALL || Protocol::named(name).is_some()
    }
}

impl FromArgMatches for CheckCommand {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let (name, arguments) = matches.subcommand().expect("clap refuses a command without its subcommand");
        let Some(protocol) = Protocol::named(name) else {
            return LimitArgs::from_arg_matches(arguments).map(Self::All);
        };
        let settings = Settings::new(protocol.exploration.settings, |setting| match setting.values {
            Values::Number(_, default) => arguments.get_one(setting.flag).copied().unwrap_or(default),
            Values::Switch => arguments.get_flag(setting.flag).into(),
        });
        Ok(Self::One(protocol, settings, CheckArgs::from_arg_matches(arguments)?))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

fn flag(setting: &'static Setting) -> Arg {
    let flag = Arg::new(setting.flag).long(setting.flag);
    match &setting.values {
        Values::Number(range, default) => {
            let range = i64::from(*range.start())..=i64::from(*range.end());
            let flag = flag.value_parser(value_parser!(u32).range(range));
            flag.value_name("COUNT").help(format!("{} [default: {default}]", setting.help))
        }
        Values::Switch => flag.action(ArgAction::SetTrue).help(setting.help),
    }
}

#[derive(Serialize)]
struct CheckReport {
    protocol: &'static str,
    verdict: String,
    holds: bool,
    states: u64,
    seconds: f64,
    costs: Vec<CostRow>,
}

#[derive(Serialize)]
struct CostRow {
    operation: &'static str,
    messages_between_nodes: u64,
    delays: u64,
    durable_writes: u64,
    writes_in_sequence: u64,
}

impl CheckReport {
    fn new(protocol: &'static str, instance: &dyn Instance, run: &Exploration) -> Self {
        let costs = instance.costs().into_iter().map(|(operation, cost)| CostRow {
            operation,
            messages_between_nodes: cost.messages_between_nodes,
            delays: cost.delays,
            durable_writes: cost.durable_writes,
            writes_in_sequence: cost.writes_in_sequence,
        });
        Self {
            protocol,
            verdict: run.verdict.to_string(),
            holds: run.verdict.holds(),
            states: run.states,
            seconds: run.elapsed.as_secs_f64(),
            costs: costs.collect(),
        }
    }

    fn verdict_lines(&self, verdict: &Verdict) -> Vec<Line> {
        let rate = self.states as f64 / self.seconds.max(1e-9);
        let verdict = format!("{} ({:.1} s, {rate:.0} states/s)", verdict_text(verdict), self.seconds);
        verdict.lines().map(Line::from).collect()
    }

    fn cost_lines(&self) -> Vec<Line> {
        if self.costs.is_empty() {
            return Vec::new();
        }
        let numbers = ["messages", "delays", "durable writes", "writes in sequence"].map(right);
        let mut table = Table::new(&[&[left("operation")][..], &numbers].concat());
        for CostRow { operation, messages_between_nodes, delays, durable_writes, writes_in_sequence } in &self.costs {
            table.row(&[operation, messages_between_nodes, delays, durable_writes, writes_in_sequence]);
        }
        let mut lines = vec![Line::from(""), Line::from("What a run without faults costs:")];
        lines.extend(table.lines());
        lines
    }
}

/// Runs `quorate check`.
///
/// # Errors
/// When a claim is refuted, or time runs out.
pub fn check(command: CheckCommand, output: Output) -> anyhow::Result<()> {
    match command {
        CheckCommand::One(protocol, settings, args) => {
            check_one(protocol.name, &*(protocol.exploration.build)(&settings), &args, output)
        }
        CheckCommand::All(limit) => check_all(limit.time_max, output),
    }
}

fn check_one(protocol: &'static str, instance: &dyn Instance, args: &CheckArgs, output: Output) -> anyhow::Result<()> {
    let run = explore(protocol, instance, args.limit.time_max);
    let report = CheckReport::new(protocol, instance, &run);
    output.print(&report, || report.verdict_lines(&run.verdict))?;
    if !run.trace.is_empty() {
        let counterexample = counterexample(protocol, &run);
        args.drawing.draw(&counterexample)?;
        if output == Output::Text && !args.drawing.is_to_terminal() {
            args.drawing.print(&counterexample)?;
        }
    } else if args.drawing.diagram.is_some() {
        let title = format!("A run of {protocol} without faults");
        args.drawing.draw(&trace::diagram(&title, instance.example(), None))?;
    }
    if output == Output::Text {
        emit(&report.cost_lines())?;
    }
    match output {
        _ if report.holds => Ok(()),
        Output::Text => bail!("{}", verdict_text(&run.verdict)),
        Output::Json => bail!("{}", report.verdict),
    }
}

fn check_all(time_max: Duration, output: Output) -> anyhow::Result<()> {
    let mut table = Table::new(&[left("protocol").at_least(16), right("seconds").at_least(7), left("verdict")]);
    let mut broken = Vec::new();
    for protocol in PROTOCOLS {
        let small = &protocol.exploration;
        let instance = (small.build)(&Settings::new(small.settings, Setting::default));
        let run = explore(protocol.name, &*instance, time_max);
        let report = CheckReport::new(protocol.name, &*instance, &run);
        output.print(&report, || {
            table.row(&[&report.protocol, &format!("{:.1}", report.seconds), &verdict_text(&run.verdict)]);
            table.take_lines()
        })?;
        if !report.holds {
            broken.push((protocol.name, run));
        }
    }
    for (protocol, run) in &broken {
        if output == Output::Text {
            emit_paragraph(&format!("\n{protocol}: {}", verdict_text(&run.verdict)))?;
            if !run.trace.is_empty() {
                DrawArgs::default().print(&counterexample(protocol, run))?;
            }
        }
    }
    let names: Vec<_> = broken.iter().map(|(protocol, _)| *protocol).collect();
    if names.is_empty() { Ok(()) } else { bail!("not shown to hold: {}", names.join(", ")) }
}

/// Explores on all processors, and shows how far it is.
fn explore(protocol: &'static str, instance: &dyn Instance, time_max: Duration) -> Exploration {
    let bar = progress_bar("{spinner} {prefix}: {elapsed} {human_pos} states, {per_sec}, {msg}").with_prefix(protocol);
    let run = instance.explore(threads(), time_max, &mut |progress| {
        bar.set_position(progress.states);
        bar.set_message(format!("depth {}, {} waiting", progress.depth, progress.frontier));
    });
    bar.finish_and_clear();
    run
}

/// The verdict for people. It leaves out the explorer's count of moves: a move is several steps of the diagram that follows.
fn verdict_text(verdict: &Verdict) -> String {
    match verdict {
        Verdict::Refuted { property, .. } => format!("refuted: {property}"),
        _ => verdict.to_string(),
    }
}

fn counterexample(protocol: &str, run: &Exploration) -> Diagram {
    run.diagram(&format!("A counterexample for {protocol}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_example_in_the_help_can_be_typed() {
        let command = || CheckCommand::augment_subcommands(Command::new("check").no_binary_name(true));
        command().debug_assert();
        for protocol in PROTOCOLS {
            for (arguments, _) in protocol.exploration.examples {
                let line = std::iter::once(protocol.name).chain(arguments.split_whitespace());
                let matches = command().try_get_matches_from(line).expect("clap takes it");
                let parsed = CheckCommand::from_arg_matches(&matches).expect("it has all its values");
                assert!(matches!(parsed, CheckCommand::One(parsed, ..) if parsed.name == protocol.name));
            }
        }
    }
}
