//! The commands of `quorate trace` that record a running cluster, and look at what it has recorded.

use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use http::Method;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use quorate_command_line::{Line, Output, Remote, Table, aside, left, right};
use quorate_diagram::{Diagram, WINDOW_STEPS};
use quorate_events::Severity;
use quorate_gateway::v1::{Awaited, NewTrace, RequestList, TRACES_PATH, TraceList, TraceRow, TraceState};
use quorate_timing::duration;
use quorate_traces::{EXCERPT_STEPS_MAX, Excerpt, Relation, duration_text};
use tokio::signal::unix::{SignalKind, signal};

use super::drawing::DrawArgs;

/// Stands for the id of the newest trace.
pub const LATEST: &str = "latest";

/// What to do with the traces of a cluster.
#[derive(clap::Subcommand, Debug)]
pub enum LiveCommand {
    /// Record the steps and messages of all nodes for a few seconds. A trace holds no keys and no values.
    #[command(after_help = "Examples:
  quorate trace record                         the next 3 seconds
  quorate trace record --until-event member    the 3 seconds before a chain changes its members, and a moment more

Ctrl-C ends it early. The node that is asked keeps the trace for an hour. This needs no majority.")]
    Record(RecordArgs),
    /// End a recording early.
    #[command(after_help = "Example:
  quorate trace record --detach --duration 30s && quorate put a 1 && quorate trace stop")]
    Stop(Which),
    /// List the traces that the nodes keep.
    #[command(after_help = "Example:
  quorate trace list")]
    List,
    /// List the requests of clients in a trace, slowest first.
    #[command(after_help = "Example:
  quorate trace requests --call put")]
    Requests {
        /// Only calls that contain this text, whatever the case.
        #[arg(long)]
        call: Option<String>,
        /// How many to show, at most 1000.
        #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..=1_000))]
        limit: u16,
        #[command(flatten)]
        which: Which,
    },
    /// Draw one request's way through all nodes and disks, the second around an event, or any steps of a trace.
    #[command(after_help = "Examples:
  quorate trace draw --request put                             the slowest put
  quorate trace draw --request 97 --diagram way.svg            the request that arrived in step 97, as a picture
  quorate trace draw --around member.left --no-heartbeats      the second around the first such event")]
    Draw(DrawTraceArgs),
    /// Forget a trace.
    #[command(after_help = "Example:
  quorate trace forget --id 1-1798363200123")]
    Forget(Which),
}

/// Which trace.
#[derive(clap::Args, Debug)]
pub struct Which {
    /// The trace, as `quorate trace list` names it.
    #[arg(long, value_parser = id, default_value = LATEST)]
    id: String,
}

/// What to record.
#[derive(clap::Args, Debug)]
pub struct RecordArgs {
    /// For how long, at most 30s. With --until-event: how much to keep before the event.
    #[arg(long, default_value = "3s", value_parser = duration::some_seconds)]
    duration: Duration,
    /// Record until the next event of this kind, like `member.left`, or of this group, or of any kind. It waits at most 10 minutes.
    #[arg(long, value_name = "KIND", num_args = 0..=1)]
    until_event: Option<Option<String>>,
    /// Wait only for an event that is at least so severe: `info`, `warning` or `error`.
    #[arg(long, requires = "until_event")]
    severity: Option<Severity>,
    /// Return as soon as all nodes record.
    #[arg(long)]
    detach: bool,
}

/// What to draw.
#[derive(clap::Args, Debug)]
pub struct DrawTraceArgs {
    /// The way of the request that arrived in this step, or of the slowest one whose call contains this text.
    #[arg(long, value_name = "STEP|CALL", conflicts_with = "around")]
    request: Option<String>,
    /// The second around this step, or around the first event of this kind or group of kinds.
    #[arg(long, value_name = "STEP|KIND")]
    around: Option<String>,
    /// Only the loops of this keyspace.
    #[arg(long)]
    keyspace: Option<String>,
    #[command(flatten)]
    drawing: DrawArgs,
    #[command(flatten)]
    which: Which,
}

/// Takes the id of a trace, which becomes part of a path.
pub fn id(text: &str) -> Result<String, String> {
    let is_plain = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    is_plain.then(|| text.to_owned()).ok_or_else(|| "an id looks like 1-1798363200123".to_owned())
}

/// Runs one of these commands.
pub async fn run(remote: &Remote, command: LiveCommand) -> anyhow::Result<()> {
    match command {
        LiveCommand::Record(args) => record(remote, args).await,
        LiveCommand::Stop(Which { id }) => {
            let row = stop(remote, &id).await?;
            report(remote, &row)
        }
        LiveCommand::List => list(remote).await,
        LiveCommand::Requests { call, limit, which } => requests(remote, &which.id, call.as_deref(), limit).await,
        LiveCommand::Draw(args) => draw(remote, args).await,
        LiveCommand::Forget(Which { id }) => {
            let path = format!("{TRACES_PATH}/{id}");
            let answer: serde_json::Value = remote.http_once(Method::DELETE, &path, Bytes::new()).await?;
            remote.output.print(&answer, || vec!["the trace is forgotten".into()])
        }
    }
}

/// Hands all steps of a trace to `take`, in excerpts.
pub async fn each_excerpt(
    remote: &Remote,
    id: &str,
    mut take: impl FnMut(&Diagram) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let TraceRow { id, .. } = row(remote, id).await?;
    let mut next = Some(1);
    while let Some(first) = next {
        let path = format!("{TRACES_PATH}/{id}/diagram?first={first}&limit={EXCERPT_STEPS_MAX}");
        let excerpt: Excerpt = remote.http_get(&path).await?;
        take(&excerpt.diagram)?;
        next = excerpt.more;
    }
    Ok(())
}

/// How two steps of a trace are related.
pub async fn relation(remote: &Remote, id: &str, first: usize, second: usize) -> anyhow::Result<Relation> {
    remote.http_get(&format!("{TRACES_PATH}/{id}/order?first={first}&second={second}")).await
}

async fn record(remote: &Remote, args: RecordArgs) -> anyhow::Result<()> {
    let until = args.until_event.map(|kind| Awaited { kind, severity: args.severity });
    let wish = NewTrace { duration: Some(duration::format(args.duration)), until };
    let body = serde_json::to_vec(&wish)?;
    let begun: TraceRow = remote.http_once(Method::POST, TRACES_PATH, body.into()).await?;
    let doing = format!("trace {} is {}", begun.id, state_text(begun.state));
    if args.detach {
        return remote.output.print(&begun, || vec![format!("{doing}: `quorate trace stop` ends it").into()]);
    }
    let mut ctrl_c = signal(SignalKind::interrupt())?;
    if remote.output == Output::Text {
        aside(&format!("{doing}: Ctrl-C ends it"));
    }
    let done = tokio::select! {
        done = until_done(remote, &begun.id) => done?,
        _ = ctrl_c.recv() => stop(remote, &begun.id).await?,
    };
    report(remote, &done)
}

async fn stop(remote: &Remote, id: &str) -> anyhow::Result<TraceRow> {
    remote.http(Method::POST, &format!("{TRACES_PATH}/{id}/stop"), None::<&()>).await
}

async fn until_done(remote: &Remote, id: &str) -> anyhow::Result<TraceRow> {
    let wait_ms = (remote.timeout / 2).as_millis().max(1);
    loop {
        let row: TraceRow = remote.http_get(&format!("{TRACES_PATH}/{id}?wait={wait_ms}ms")).await?;
        if row.state == TraceState::Done {
            return Ok(row);
        }
    }
}

async fn row(remote: &Remote, id: &str) -> anyhow::Result<TraceRow> {
    remote.http_get(&format!("{TRACES_PATH}/{id}")).await
}

/// Says what a trace holds, what it lacks, and how to look at it.
fn report(remote: &Remote, row: &TraceRow) -> anyhow::Result<()> {
    remote.output.print(row, || {
        let summary = &row.summary;
        let (steps, requests, took) = (summary.step_count, summary.request_count, seconds(summary.duration_us));
        let plural = if requests == 1 { "" } else { "s" };
        let mut lines = vec![format!("trace {} has {steps} steps and {requests} request{plural}, in {took}", row.id)];
        for node in summary.nodes.iter().filter(|node| node.is_cut) {
            let (from, until) = (seconds(node.from_us), seconds(node.until_us));
            lines.push(format!(
                "node {} was cut: it had room for {} steps, from {from} to {until}",
                node.node, node.step_count
            ));
        }
        lines.extend(row.unanswered.iter().map(|silent| format!("node {} is missing: {}", silent.node, silent.reason)));
        lines.extend(
            summary
                .events
                .iter()
                .map(|event| format!("step {} is the event {}: {}", event.step, event.kind, event.message)),
        );
        lines.push("look at it with `quorate trace requests`, `draw`, `show --live` or `before --live`".to_owned());
        lines.into_iter().map(Line::from).collect()
    })
}

async fn list(remote: &Remote) -> anyhow::Result<()> {
    let list: TraceList = remote.http_get(TRACES_PATH).await?;
    remote.output.print(&list, || {
        if list.traces.is_empty() {
            return vec!["there is no trace: `quorate trace record` makes one".into()];
        }
        let counts = [right("took"), right("steps"), right("requests"), right("events")];
        let columns = [left("id"), left("began")].into_iter().chain(counts).chain([left("state")]);
        let mut table = Table::new(&Vec::from_iter(columns));
        for TraceRow { id, state, began, summary, unanswered } in &list.traces {
            let cut = if summary.nodes.iter().any(|node| node.is_cut) { ", cut" } else { "" };
            let missing = String::from_iter(unanswered.iter().map(|silent| format!(", without node {}", silent.node)));
            let (took, state) = (seconds(summary.duration_us), format!("{}{cut}{missing}", state_text(*state)));
            table.row(&[id, began, &took, &summary.step_count, &summary.request_count, &summary.events.len(), &state]);
        }
        table.lines()
    })?;
    for silent in &list.unanswered {
        aside(&format!("the traces of node {} are missing: {}", silent.node, silent.reason));
    }
    Ok(())
}

async fn requests(remote: &Remote, id: &str, call: Option<&str>, limit: u16) -> anyhow::Result<()> {
    let list = slowest(remote, id, call.unwrap_or_default(), limit).await?;
    remote.output.print(&list, || {
        if list.requests.is_empty() {
            return vec!["no such request arrived while the trace was recorded".into()];
        }
        let columns = [right("step"), right("answer"), right("node"), right("arrived"), right("took"), left("call")];
        let mut table = Table::new(&columns);
        for request in &list.requests {
            let answer = request.answer.map_or_else(|| "-".to_owned(), |step| step.to_string());
            let took = request.took_us.map_or_else(|| "-".to_owned(), duration_text);
            table.row(&[&request.step, &answer, &request.node, &duration_text(request.time_us), &took, &request.call]);
        }
        table.lines()
    })?;
    if list.next.is_some() && remote.output == Output::Text {
        aside(&format!("these are the slowest of {}", list.count));
    }
    Ok(())
}

async fn slowest(remote: &Remote, id: &str, call: &str, limit: u16) -> anyhow::Result<RequestList> {
    let call = utf8_percent_encode(call, NON_ALPHANUMERIC);
    remote.http_get(&format!("{TRACES_PATH}/{id}/requests?limit={limit}&call={call}")).await
}

async fn draw(remote: &Remote, args: DrawTraceArgs) -> anyhow::Result<()> {
    let DrawTraceArgs { request, around, keyspace, drawing, which } = args;
    let row = row(remote, &which.id).await?;
    let limit = if drawing.steps.is_some() { EXCERPT_STEPS_MAX } else { WINDOW_STEPS };
    let mut parameters = vec![format!("limit={limit}")];
    if let Some(wanted) = request {
        let step = arrival(remote, &row, &wanted).await?;
        parameters.push(format!("request={step}"));
    }
    if let Some(wanted) = around {
        let step = middle(&row, &wanted)?;
        parameters.push(format!("around={step}"));
    }
    if let Some(steps) = &drawing.steps {
        let [first, last] = [steps.start(), steps.end()].map(|number| (*number).clamp(1, u32::MAX as usize));
        parameters.push(format!("first={first}&last={last}"));
    }
    parameters.extend(keyspace.map(|name| format!("keyspace={}", utf8_percent_encode(&name, NON_ALPHANUMERIC))));
    parameters.extend(drawing.no_heartbeats.then(|| "heartbeats=false".to_owned()));
    let path = format!("{TRACES_PATH}/{}/diagram?{}", row.id, parameters.join("&"));
    let excerpt: Excerpt = remote.http_get(&path).await?;
    match (&drawing.diagram, remote.output) {
        (Some(_), _) => drawing.draw(&excerpt.diagram)?,
        (None, Output::Text) => drawing.print(&excerpt.diagram)?,
        (None, Output::Json) => return remote.output.print(&excerpt, Vec::new),
    }
    if let Some(next) = excerpt.more {
        aside(&format!("there is more: add `--steps {next}..`"));
    }
    Ok(())
}

/// The step that `--request` means.
async fn arrival(remote: &Remote, row: &TraceRow, wanted: &str) -> anyhow::Result<usize> {
    if let Ok(step) = wanted.parse() {
        return Ok(step);
    }
    let list = slowest(remote, &row.id, wanted, 1).await?;
    let why = || format!("trace {} has no request like `{wanted}`: `quorate trace requests` lists them", row.id);
    list.requests.first().map(|request| request.step).with_context(why)
}

/// The step that `--around` means.
fn middle(row: &TraceRow, wanted: &str) -> anyhow::Result<usize> {
    let is_meant = |kind: &str| kind == wanted || kind.split('.').next() == Some(wanted);
    let event = row.summary.events.iter().find(|event| is_meant(&event.kind));
    let why = || {
        format!("trace {} has no event `{wanted}`: `quorate trace record --until-event {wanted}` waits for one", row.id)
    };
    wanted.parse().ok().or(event.map(|event| event.step)).with_context(why)
}

fn state_text(state: TraceState) -> &'static str {
    match state {
        TraceState::Recording => "being recorded",
        TraceState::Waiting => "waiting for an event",
        TraceState::Done => "done",
    }
}

fn seconds(time_us: u64) -> String {
    format!("{:.2} s", time_us as f64 / 1e6)
}
