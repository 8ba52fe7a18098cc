//! `quorate tour`: takes the steps of a running demo, and prints their evidence as it comes.

use std::io::IsTerminal as _;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use http::Method;
use quorate_cluster_client::{Cluster, ErrorKind, Repeat};
use quorate_command_line::{Output, Remote, aside, emit};
use tokio::time::{Instant, sleep};

use super::{Evidence, Pace, Progress, State, StepReport};
use crate::control::TOUR_PATH;
use crate::faults::command::mode;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long all nodes may be silent. A step goes on without them, since `dev` takes it.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// How long a fault stays on show for a person.
const LINGER_MS: u64 = 5000;
/// The width to which stories are wrapped.
const LINE_CHARACTERS_MAX: usize = 100;

/// Which steps to take.
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate dev --demo                  first, in another terminal
  quorate tour                        all steps; Enter begins each
  quorate tour cut lock               two of them
  quorate tour --unattended           without waiting for anybody

Each claim is checked against a real answer. The command fails if one does not hold.")]
pub struct TourArgs {
    /// The steps: head, cut, lock, saga or canary. By default all.
    steps: Vec<String>,
    /// Do not wait for Enter, and leave no fault on show. This is the default without a terminal on standard input.
    #[arg(long)]
    unattended: bool,
}

/// Runs `quorate tour`. With `--output json`, it prints each step when it has ended.
///
/// # Errors
/// When the cluster is no demo, or a claim does not hold.
pub async fn tour(remote: &Remote, args: TourArgs) -> anyhow::Result<()> {
    let mode = mode(remote).await.context("the tour needs `quorate dev --demo` in another terminal")?;
    ensure!(mode.as_deref() == Some("demo"), "this cluster is no demo: start one with `quorate dev --demo`");
    let cluster = remote.cluster();
    let all = ask(&cluster, Method::GET, TOUR_PATH, Bytes::new()).await?.steps;
    let steps = chosen(&all, &args.steps)?;
    let is_attended = !args.unattended && remote.output == Output::Text && std::io::stdin().is_terminal();
    let mut failed = Vec::new();
    for (number, step) in (1..).zip(&steps) {
        tell(remote, introduction(step, number, steps.len()))?;
        if is_attended {
            aside("Press Enter to begin.");
            std::io::stdin().read_line(&mut String::new())?;
        }
        let pace = Pace { linger_ms: if is_attended { LINGER_MS } else { 0 } };
        let ended = take(remote, &cluster, &step.name, pace).await?;
        remote.output.print(&ended, || vec![format!("  In the console: #/{}", ended.page).into(), "".into()])?;
        if ended.state != State::Passed {
            failed.push(ended.name);
        }
    }
    ensure!(failed.is_empty(), "a claim has failed, in: {}", failed.join(", "));
    tell(remote, vec!["All claims have held.".to_owned()])
}

fn chosen<'s>(all: &'s [StepReport], names: &[String]) -> anyhow::Result<Vec<&'s StepReport>> {
    if names.is_empty() {
        return Ok(all.iter().collect());
    }
    let known = Vec::from_iter(all.iter().map(|step| step.name.as_str())).join(", ");
    let named = |name: &String| {
        all.iter()
            .find(|step| step.name == *name)
            .with_context(|| format!("the tour has no step {name}: it has {known}"))
    };
    names.iter().map(named).collect()
}

async fn take(remote: &Remote, cluster: &Cluster, name: &str, pace: Pace) -> anyhow::Result<StepReport> {
    let body = serde_json::to_vec(&pace)?;
    let mut progress = ask(cluster, Method::POST, &format!("{TOUR_PATH}/{name}"), body.into()).await?;
    let mut told_count = 0;
    loop {
        let step = progress.steps.into_iter().find(|step| step.name == name);
        let Some(step) = step.filter(|step| step.state != State::Waiting) else { bail!("the demo was started anew") };
        tell(remote, step.evidence.iter().skip(told_count).flat_map(lines).collect())?;
        told_count = step.evidence.len();
        if step.state != State::Running {
            return Ok(step);
        }
        sleep(POLL_INTERVAL).await;
        progress = ask(cluster, Method::GET, TOUR_PATH, Bytes::new()).await?;
    }
}

/// Asks again for [`SILENCE_MAX`] while no node answers, but never begins a step twice.
async fn ask(cluster: &Cluster, method: Method, path: &str, body: Bytes) -> anyhow::Result<Progress> {
    let repeat = if method.is_safe() { Repeat::Harmless } else { Repeat::Never };
    let began = Instant::now();
    let mut has_told = false;
    loop {
        let error = match cluster.http(method.clone(), path, body.clone(), repeat).await {
            Ok(answer) => return serde_json::from_slice(answer.body()).context("the demo is of another version"),
            Err(error) => error,
        };
        let may_repeat = match error.kind() {
            ErrorKind::NotDone => true,
            ErrorKind::Unknown => repeat == Repeat::Harmless,
            ErrorKind::Refused => false,
        };
        if !may_repeat || began.elapsed() > SILENCE_MAX {
            return Err(error.into());
        }
        if !has_told {
            aside(&format!("No node answers. The tour waits for up to {} s.", SILENCE_MAX.as_secs()));
            has_told = true;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Prints lines for people, and nothing for programs.
fn tell(remote: &Remote, lines: Vec<String>) -> anyhow::Result<()> {
    if remote.output == Output::Text {
        emit(&Vec::from_iter(lines.into_iter().map(Into::into)))?;
    }
    Ok(())
}

fn introduction(step: &StepReport, number: usize, count: usize) -> Vec<String> {
    let mut lines = vec![format!("{number} of {count}: {}", step.title), String::new()];
    for paragraph in [&step.story, &format!("What to look at: {}", step.watch)] {
        lines.extend(wrapped(paragraph));
        lines.push(String::new());
    }
    lines
}

fn wrapped(paragraph: &str) -> Vec<String> {
    let mut lines = Vec::<String>::new();
    for word in paragraph.split(' ') {
        match lines.last_mut().filter(|line| line.len() + word.len() < LINE_CHARACTERS_MAX) {
            Some(line) => *line += &format!(" {word}"),
            None => lines.push(word.to_owned()),
        }
    }
    lines
}

fn lines(Evidence { says, holds, command, answer }: &Evidence) -> Vec<String> {
    let verdict = match holds {
        Some(true) => "holds",
        Some(false) => "FAILS",
        None => "-",
    };
    let mut lines = vec![format!("  {verdict:>5}  {says}")];
    if !command.is_empty() {
        lines.push(format!("           $ {command}"));
    }
    lines.extend(answer.lines().map(|line| format!("           {line}")));
    lines
}
