//! `quorate trace`: the steps of a running cluster or of a simulated history, and which could have caused which.

use anyhow::Context as _;
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use quorate_checker::protocols::{PROTOCOLS, Protocol};
use quorate_command_line::{Output, Remote, Table, aside, emit, left, right, say};
use quorate_diagram::{Diagram, Step};
use quorate_traces::{Relation, Verdict, duration_text};
use serde_json::json;

use super::live_trace::{self, LiveCommand};

/// Looks at one history step by step.
#[derive(clap::Subcommand, Debug)]
pub enum TraceCommand {
    #[command(flatten)]
    Live(LiveCommand),
    /// List the steps with their numbers.
    #[command(after_help = "Examples:
  quorate trace show --live | grep 'on disk'   of the newest trace of the cluster
  quorate trace show | grep dies               of a simulated history")]
    Show(TraceArgs),
    /// Say whether a step happened before another, after it, or concurrently, and by which messages one told the other.
    #[command(after_help = "Examples:
  quorate trace before --live 12 80            could step 12 of the newest trace have caused step 80?
  quorate trace before 12 80                   the same in a simulated history")]
    Before {
        /// The number of a step, as `quorate trace show` has it.
        first: usize,
        /// The number of another.
        second: usize,
        #[command(flatten)]
        args: TraceArgs,
    },
}

/// Which history: a trace of the cluster, or the same as that of `quorate simulate`.
#[derive(clap::Args, Debug)]
pub struct TraceArgs {
    /// The newest trace of the cluster, and not a simulated history.
    #[arg(long, conflicts_with_all = ["of", "seed"])]
    live: bool,
    /// This trace of the cluster, as `quorate trace list` names it.
    #[arg(long, value_parser = live_trace::id, conflicts_with_all = ["of", "seed"])]
    id: Option<String>,
    /// A simulated history of this protocol.
    #[arg(long, value_parser = protocol_parser(), default_value = "chain")]
    of: &'static Protocol,
    /// The seed of that history.
    #[arg(long, default_value_t = 0)]
    seed: u64,
}

/// How steps are printed.
#[derive(Clone, Copy)]
struct Form {
    output: Output,
    has_times: bool,
}

/// Takes the name of a protocol.
fn protocol_parser() -> impl TypedValueParser<Value = &'static Protocol> {
    let names = PROTOCOLS.iter().map(|protocol| PossibleValue::new(protocol.name).help(protocol.about));
    PossibleValuesParser::new(names).map(|name| Protocol::named(&name).expect("clap refuses other names"))
}

/// Runs `quorate trace`.
///
/// # Errors
/// When there is no such trace or step, or no node answers.
pub async fn trace(remote: &Remote, command: TraceCommand) -> anyhow::Result<()> {
    match command {
        TraceCommand::Live(command) => live_trace::run(remote, command).await,
        TraceCommand::Show(args) => match args.live_id() {
            Some(id) => {
                live_trace::each_excerpt(remote, id, |steps| show(steps, &steps.steps, args.form(remote))).await
            }
            None => {
                let history = args.simulated();
                show(&history, &history.steps, args.form(remote))
            }
        },
        TraceCommand::Before { first, second, args } => {
            let relation = match args.live_id() {
                Some(id) => live_trace::relation(remote, id, first, second).await?,
                None => simulated_relation(&args.simulated(), first, second)?,
            };
            before(&relation, (first, second), args.form(remote))
        }
    }
}

impl TraceArgs {
    fn live_id(&self) -> Option<&str> {
        self.id.as_deref().or(self.live.then_some(live_trace::LATEST))
    }

    fn form(&self, remote: &Remote) -> Form {
        Form { output: remote.output, has_times: self.live_id().is_some() }
    }

    /// Says which history it is, since the other commands of `trace` mean the recorded one by default.
    fn simulated(&self) -> Diagram {
        let (name, seed) = (self.of.name, self.seed);
        aside(&format!("this is a simulation of {name} with seed {seed}; `--live` asks about the recorded trace"));
        self.of.simulations[0].diagram(name, seed)
    }
}

fn simulated_relation(history: &Diagram, first: usize, second: usize) -> anyhow::Result<Relation> {
    Relation::within(history, first, second).with_context(|| {
        let (number, last) = (if history.step(first).is_none() { first } else { second }, history.step_count);
        format!("there is no step {number}: the history has steps 1 to {last}; `quorate trace show` lists them")
    })
}

fn before(relation: &Relation, (first, second): (usize, usize), form: Form) -> anyhow::Result<()> {
    let Relation { order, messages, diagram } = relation;
    if form.output == Output::Json {
        say!("{}", json!({ "order": order, "messages": messages }));
        return Ok(());
    }
    show(diagram, [first, second].into_iter().filter_map(|number| diagram.step(number)), form)?;
    say!("");
    match order {
        Verdict::Before => say!("{first} happened before {second}: {first} -> {second}"),
        Verdict::After => say!("{first} happened after {second}: {second} -> {first}"),
        Verdict::Concurrent => {
            say!("{first} and {second} are concurrent, {first} || {second}: neither can have caused the other")
        }
        Verdict::Equal => say!("{first} and {second} are one step"),
        Verdict::Unknown => say!(
            "no recorded messages connect {first} and {second}, but others may: the trace lacks a node, or a time near these steps"
        ),
    }
    if form.has_times && *order == Verdict::Concurrent {
        say!(
            "a trace does not see what travels through a client, a watch, gossip about members, or a node's shared memory"
        );
    }
    if matches!(order, Verdict::Before | Verdict::After) {
        match messages.len() {
            0 => say!("both are steps of one process, in this order"),
            1 => say!("one message told the later of the earlier:"),
            count => say!("{count} messages told the later of the earlier:"),
        }
        let ends = messages.iter().flat_map(|(sent, received)| [*sent, *received]);
        show(diagram, ends.filter_map(|number| diagram.step(number)), form)?;
    }
    Ok(())
}

fn show<'d>(diagram: &'d Diagram, steps: impl IntoIterator<Item = &'d Step>, form: Form) -> anyhow::Result<()> {
    let mut columns = vec![right("step").at_least(6), left("process").at_least(11), left("what")];
    if form.has_times {
        columns.insert(1, right("time").at_least(11));
    }
    let mut table = Table::untitled(&columns);
    for step in steps {
        let (number, process, what) = (step.number, &diagram.lines[step.line].name, diagram.whole_words(step));
        let time_us = step.time_us.unwrap_or(0);
        match (form.output, form.has_times) {
            (Output::Json, false) => say!("{}", json!({ "number": number, "process": process, "what": what })),
            (Output::Json, true) => {
                say!("{}", json!({ "number": number, "process": process, "what": what, "time_us": time_us }))
            }
            (Output::Text, false) => table.row(&[&number, process, &what]),
            (Output::Text, true) => table.row(&[&number, &duration_text(time_us), process, &what]),
        }
    }
    Ok(emit(&table.lines())?)
}
