//! `quorate workflow`: state machines and their executions, through `/v1`.
//!
//! A state machine is called by its name, and an execution `MACHINE:NAME`, which is the end of its ARN. Whole ARNs work too, and
//! are needed for what an SDK has created in another region, and for another account than the cluster's.
//! With `--output json`, answers are printed as the API gives them.

mod code;
pub mod commit;
mod executions;
mod history;
mod machines;
mod map_runs;
mod policies;
mod routes;
mod schedules;
mod search;
mod service;
mod shards;
mod source;
mod task_tokens;
mod test;
mod test_state;
mod triggers;
mod versions;
mod warnings;
pub mod worker;

use std::path::Path;

use anyhow::bail;
use quorate_command_line::{Consent, Line, Remote, Table, left, read_file};
use quorate_states_language::definition::DEFINITION_BYTES_MAX;
use serde_json::Value;

pub(super) use executions::advice as parking_advice;
use service::{Service, account};
use source::{DefinitionFile, Substitutions};
pub(super) use source::{definition_as_json, read_definition};

/// What to do with workflows.
#[derive(clap::Subcommand, Debug)]
#[command(after_help = r#"Example:
  quorate workflow create order order.json
  quorate worker reserve -- ./reserve.sh              in another terminal, for each activity
  quorate workflow start order '{"sku": 7}' --name first --follow
  quorate workflow history order:first
  quorate workflow graph order:first > order.svg"#)]
pub enum WorkflowCommand {
    /// Create a state machine and the activities that it names, or give it a new definition.
    #[command(after_help = "Examples:
  quorate workflow create order order.json     executions that are running keep their old definition
  quorate workflow create order order.asl.yaml --set Table=orders --substitutions staging.yaml")]
    Create {
        /// The name of the state machine.
        name: String,
        #[command(flatten)]
        file: DefinitionFile,
        /// Make it an express workflow: at most five minutes, and no history.
        #[arg(long)]
        express: bool,
        /// The role whose rights its calls to AWS have, if the nodes have `assume_machine_role`.
        #[arg(long, value_name = "ARN")]
        role: Option<String>,
    },
    /// Give a state machine a new definition, and become its author.
    #[command(after_help = "Example:
  quorate workflow update order order.json     executions that are running keep their old definition")]
    Update {
        /// The name of the state machine.
        name: String,
        #[command(flatten)]
        file: DefinitionFile,
        /// The role whose rights its calls to AWS have, if the nodes have `assume_machine_role`.
        #[arg(long, value_name = "ARN")]
        role: Option<String>,
    },
    /// Check a definition. Needs no cluster; with --endpoints, also warns of tasks that its settings do not allow.
    #[command(after_help = "Example:
  quorate workflow validate order.json")]
    Validate {
        #[command(flatten)]
        file: DefinitionFile,
        /// Refuse what express workflows cannot do.
        #[arg(long)]
        express: bool,
    },
    /// Run a definition with mocked tasks and without waits, and check its end. Needs no cluster.
    #[command(after_help = test::EXAMPLES)]
    Test(Box<test::Test>),
    /// Run one state of a definition, with a mock or with its real task.
    #[command(after_help = test_state::EXAMPLES)]
    TestState(Box<test_state::TestState>),
    /// Be the engine of a library's tests of workflows that are code, on standard input and output.
    #[command(hide = true)]
    TestEngine,
    /// Start an execution, and print its name.
    #[command(after_help = r#"Examples:
  quorate workflow start order '{"sku": 7}'
  quorate workflow start order - --name order-17 < input.json     a name can be used only once
  quorate workflow start order --label customer=42 --priority 10
  total=$(quorate workflow start order --follow | jq .total)"#)]
    Start {
        #[command(flatten)]
        execution: executions::NewExecution,
        /// Print events to standard error until it ends, and then its output. Fail unless it succeeds.
        #[arg(long, short)]
        follow: bool,
    },
    /// Show the status of an execution, or the definition of a state machine.
    #[command(after_help = "Examples:
  quorate workflow show order:first
  quorate workflow show order > order.json")]
    Show {
        /// `MACHINE:NAME`, `MACHINE`, or an ARN.
        name: String,
    },
    /// Print the events of an execution.
    #[command(after_help = "Examples:
  quorate workflow history order:first --follow
  quorate workflow history order:first --output json     one event a line, with all of its data")]
    History {
        /// `MACHINE:NAME`, or an ARN.
        execution: String,
        /// Go on until the execution ends.
        #[arg(long, short)]
        follow: bool,
    },
    /// Continue an execution from the step that failed, or resume its parked compensation.
    #[command(after_help = "Examples:
  quorate workflow redrive order:first --follow
  quorate workflow redrive order:first --latest     after `quorate workflow update` has mended the definition
  quorate workflow redrive checkout:17 --build 1.4.1     for code that was parked")]
    Redrive {
        /// `MACHINE:NAME`, or an ARN.
        execution: String,
        /// Go on under this version or alias of the state machine.
        #[arg(long, value_name = "VERSION")]
        under: Option<String>,
        /// Go on under the present definition of the state machine.
        #[arg(long, conflicts_with = "under")]
        latest: bool,
        /// For a workflow that is code: go on with the workers of this build.
        #[arg(long, conflicts_with_all = ["under", "latest"])]
        build: Option<String>,
        /// Print events to standard error until it ends, and then its output. Fail unless it succeeds.
        #[arg(long, short)]
        follow: bool,
    },
    /// Send a signal to an execution. It is kept until a task waits for it.
    #[command(after_help = r#"Examples:
  quorate workflow signal order:first approved '{"limit": 500}'
  quorate workflow signal order:first approved --id ticket-7     the same id counts once"#)]
    Signal {
        /// `MACHINE:NAME`, or an ARN.
        execution: String,
        /// The name of the signal.
        name: String,
        /// JSON; `-` is standard input.
        #[arg(default_value = "{}", allow_negative_numbers = true)]
        payload: String,
        /// Makes the signal safe to send again. By default a random one.
        #[arg(long)]
        id: Option<String>,
    },
    /// Stop an execution. Its children are stopped, and its completed steps are compensated, if they say how.
    #[command(after_help = "Example:
  quorate workflow stop order:first --cause 'cancelled by the customer'")]
    Stop {
        /// `MACHINE:NAME`, or an ARN.
        execution: String,
        /// The name of an error, for the history.
        #[arg(long)]
        error: Option<String>,
        /// Why, for the history.
        #[arg(long)]
        cause: Option<String>,
    },
    /// Hold the compensation of an execution until you redrive it. An undo that is under way may still take effect.
    #[command(after_help = "Example:
  quorate workflow park order:first --reason 'the refund service pays twice'
  quorate workflow redrive order:first     goes on")]
    Park {
        /// `MACHINE:NAME`, or an ARN.
        execution: String,
        /// Why, for whoever finds it parked.
        #[arg(long)]
        reason: Option<String>,
    },
    /// List the state machines; or executions, newest first, if you name a machine or say which.
    #[command(after_help = "Examples:
  quorate workflow list
  quorate workflow list order --status failed
  quorate workflow list --since 1h --name 4711     of all machines
  quorate workflow list order --name-prefix 2026-12
  quorate workflow list order --error CardDeclined --label customer=42
  quorate workflow list MAP_RUN_ARN --status failed
  quorate workflow list --status parked")]
    List {
        #[command(flatten)]
        search: search::Search,
        /// Only executions with this status. `parked` lists those that wait for a person, and `stuck` those that make no progress.
        #[arg(long, ignore_case = true)]
        #[arg(value_parser = ["running", "succeeded", "failed", "timed_out", "aborted", "parked", "stuck"])]
        status: Option<String>,
        /// Print at most so many; 0 is all.
        #[arg(long, default_value_t = 100)]
        limit: usize,
    },
    /// Count the executions of each state machine, or of one, by their status.
    #[command(after_help = "Examples:
  quorate workflow count
  quorate workflow count order --since 24h")]
    Count(search::Search),
    /// Show the builds of a workflow that is code, and which of them no execution needs any more.
    #[command(after_help = "Example:
  quorate workflow builds checkout")]
    Builds {
        /// The name of the workflow.
        machine: String,
    },
    /// Show how many tasks of each activity wait, and when a worker last polled.
    #[command(after_help = "Example:
  quorate workflow queues")]
    Queues,
    /// Show the shards over which executions are spread, and the node that heads each.
    #[command(after_help = "Examples:
  quorate workflow shards
  quorate workflow shards --output json")]
    Shards,
    /// Add shards, so that more nodes take executions.
    #[command(after_help = shards::RESHARD_EXAMPLES)]
    Reshard {
        /// How many there should be, at most 64. By default one for each node.
        #[arg(long, value_name = "N")]
        shards: Option<u32>,
    },
    /// Delete a state machine with its versions, aliases, schedules and triggers; or one execution that has ended.
    #[command(after_help = "Examples:
  quorate workflow delete order          asks first, on a terminal
  quorate workflow delete order --yes
  quorate workflow delete order:first")]
    Delete {
        /// The state machine, or `MACHINE:NAME` for an execution.
        machine: String,
        #[command(flatten)]
        consent: Consent,
    },
    /// Draw a definition as SVG. For an execution, mark where it is.
    #[command(after_help = "Examples:
  quorate workflow graph order.json > order.svg     needs no cluster
  quorate workflow graph order > order.svg
  quorate workflow graph order:first > order.svg")]
    Graph {
        /// A file, `MACHINE`, `MACHINE:NAME`, or an ARN.
        source: String,
        #[command(flatten)]
        substitutions: Substitutions,
    },
    /// Show how far the distributed Map states of an execution are.
    #[command(after_help = "Example:
  quorate workflow map-run import:first")]
    MapRun {
        /// `MACHINE:NAME`, or the ARN of an execution or of a map run.
        name: String,
    },
    /// Answer a task that waits for its token.
    #[command(subcommand, after_help = task_tokens::EXAMPLES)]
    Task(task_tokens::TaskCommand),
    /// Publish and list the versions of a state machine.
    #[command(subcommand, after_help = versions::VERSION_EXAMPLES)]
    Version(versions::VersionCommand),
    /// Give a name to a version, or share the executions between two.
    #[command(subcommand, after_help = versions::ALIAS_EXAMPLES)]
    Alias(versions::AliasCommand),
    /// Start executions at regular times.
    #[command(subcommand, after_help = schedules::EXAMPLES)]
    Schedule(schedules::ScheduleCommand),
    /// Start an execution for each change of a key, or for each message of a queue.
    #[command(subcommand, after_help = triggers::EXAMPLES)]
    Trigger(triggers::TriggerCommand),
    /// Limit how many executions of a state machine, or tasks of an activity, run at once or begin in a period.
    #[command(after_help = policies::LIMIT_EXAMPLES)]
    Limit(policies::Limit),
    /// Say how long the executions of a state machine are kept.
    #[command(after_help = policies::RETENTION_EXAMPLES)]
    Retention(policies::Retention),
    /// Show the unfinished operations that have a resource in their `Affects`.
    #[command(after_help = "Example:
  quorate workflow operations account/42")]
    Operations {
        /// The name of the resource.
        resource: String,
    },
}

/// Runs `quorate workflow`.
///
/// # Errors
/// When no node answers, the request is refused, a definition is not valid, or an execution that is followed does not succeed.
pub async fn workflow(remote: &Remote, command: WorkflowCommand) -> anyhow::Result<()> {
    let service = &Service::new(remote);
    if !command.begins_offline() {
        service.learn_account().await?;
    }
    match command {
        WorkflowCommand::Create { name, file, express, role } => {
            machines::create(service, &name, &file.read()?, Type::of(express), role).await
        }
        WorkflowCommand::Update { name, file, role } => machines::update(service, &name, &file.read()?, role).await,
        WorkflowCommand::Validate { file, express } => {
            machines::validate(service, &file.read()?, Type::of(express)).await
        }
        WorkflowCommand::Test(test) => test::run(service, &test),
        WorkflowCommand::TestState(test) => test_state::run(service, *test).await,
        WorkflowCommand::Start { execution, follow } => {
            let request = executions::start_request(execution)?;
            if follow { executions::run(service, request).await } else { executions::start(service, request).await }
        }
        WorkflowCommand::Show { name } if is_execution(&name) => {
            executions::show(service, &execution_arn(&name)?).await
        }
        WorkflowCommand::Show { name } => machines::show(service, &name).await,
        WorkflowCommand::History { execution, follow: false } => {
            history::print(service, &execution_arn(&execution)?).await
        }
        WorkflowCommand::History { execution, follow: true } => {
            history::follow(service, &execution_arn(&execution)?).await
        }
        WorkflowCommand::Redrive { execution, under, latest, build, follow } => {
            let (arn, version) = (execution_arn(&execution)?, under.or(latest.then(|| "$LATEST".to_owned())));
            if follow {
                executions::rerun(service, &arn, version, build).await
            } else {
                executions::redrive(service, &arn, version, build).await
            }
        }
        WorkflowCommand::Signal { execution, name, payload, id } => {
            executions::signal(service, &execution_arn(&execution)?, &name, &payload, id).await
        }
        WorkflowCommand::Stop { execution, error, cause } => {
            executions::stop(service, &execution_arn(&execution)?, error, cause).await
        }
        WorkflowCommand::Park { execution, reason } => {
            executions::park(service, &execution_arn(&execution)?, reason).await
        }
        WorkflowCommand::List { search, status: None, limit } if search.is_empty() => {
            machines::list(service, limit).await
        }
        WorkflowCommand::List { search, status, limit } => search::list(service, search, status, limit).await,
        WorkflowCommand::Count(search) => search::count(service, search).await,
        WorkflowCommand::Builds { machine } => code::builds(service, &machine).await,
        WorkflowCommand::TestEngine => code::test_engine(),
        WorkflowCommand::Queues => search::queues(service).await,
        WorkflowCommand::Shards => shards::list(remote).await,
        WorkflowCommand::Reshard { shards } => shards::reshard(remote, shards).await,
        WorkflowCommand::Delete { machine: name, consent } if is_execution(&name) => {
            executions::delete(service, &execution_arn(&name)?, consent).await
        }
        WorkflowCommand::Delete { machine, consent } => machines::delete(service, &machine, consent).await,
        WorkflowCommand::Graph { source, substitutions } => machines::graph(service, &source, &substitutions).await,
        WorkflowCommand::MapRun { name } => map_runs::show(service, &name).await,
        WorkflowCommand::Task(command) => task_tokens::run(service, command).await,
        WorkflowCommand::Version(command) => versions::version(service, command).await,
        WorkflowCommand::Alias(command) => versions::alias(service, command).await,
        WorkflowCommand::Schedule(command) => schedules::run(service, command).await,
        WorkflowCommand::Trigger(command) => triggers::run(service, command).await,
        WorkflowCommand::Limit(limit) => policies::limit(service, limit).await,
        WorkflowCommand::Retention(retention) => policies::retention(service, retention).await,
        WorkflowCommand::Operations { resource } => executions::operations(service, &resource).await,
    }
}

impl WorkflowCommand {
    /// Whether the command reads a file first, and may need no cluster. If it then needs one, it learns the account itself.
    fn begins_offline(&self) -> bool {
        matches!(
            self,
            Self::Create { .. } | Self::Validate { .. } | Self::Test(_) | Self::TestEngine | Self::Graph { .. }
        )
    }
}

/// The type of a state machine.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Type {
    Standard,
    Express,
}

impl Type {
    fn of(express_flag: bool) -> Self {
        if express_flag { Self::Express } else { Self::Standard }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Standard => "STANDARD",
            Self::Express => "EXPRESS",
        }
    }
}

/// How the ARNs begin that a request without a signature creates.
fn arn_prefix() -> String {
    format!("arn:aws:states:us-east-1:{}:", account())
}

/// `kind` is `stateMachine`, `execution` or `activity`.
pub(crate) fn arn(kind: &str, name: &str) -> String {
    if name.starts_with("arn:") { name.into() } else { format!("{}{kind}:{name}", arn_prefix()) }
}

fn is_execution(name: &str) -> bool {
    if name.starts_with("arn:") { name.split(':').nth(5) != Some("stateMachine") } else { name.contains(':') }
}

fn execution_arn(name: &str) -> anyhow::Result<String> {
    if !is_execution(name) {
        bail!("`{name}` is no execution: say MACHINE:NAME, as `quorate workflow list {name}` prints it");
    }
    Ok(arn("execution", name))
}

/// The name that these commands take for an ARN.
fn short(arn: &Value) -> String {
    let arn = word(arn);
    arn.strip_prefix(&arn_prefix()).and_then(|rest| rest.split_once(':')).map_or(arn.clone(), |(_, name)| name.into())
}

/// A value as text: a string without its quotes. JSON and causes often have several lines, which read better joined than escaped.
fn word(value: &Value) -> String {
    let text = match value {
        Value::Null => String::new(),
        Value::String(text) => text.trim_end().into(),
        other => other.to_string(),
    };
    text.replace(['\n', '\r', '\t'], " ")
}

fn label(argument: &str) -> Result<(String, String), &'static str> {
    argument.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned())).ok_or("write NAME=VALUE")
}

/// The member `labels` of a call.
fn labels(pairs: &[(String, String)]) -> Option<Value> {
    (!pairs.is_empty()).then(|| pairs.iter().cloned().collect())
}

/// The API counts seconds since 1970.
pub(super) fn date(seconds: &Value) -> String {
    let millis = seconds.as_f64().map(|seconds| (seconds * 1000.0).round() as u64);
    millis.map(quorate_states_language::time::text).unwrap_or_default()
}

/// A name that nobody else has.
pub(super) fn unique_name() -> String {
    use quorate_states_language::Host;
    let mut host = quorate_jsonata::Unconfined;
    quorate_states_language::expression::uuid(host.random(), host.random())
}

/// Reads a file of at most the size of a definition.
fn read_text(file: &Path) -> anyhow::Result<String> {
    read_file(file, DEFINITION_BYTES_MAX)
}

/// The input of an execution, from an argument.
fn read_input(argument: &str) -> anyhow::Result<String> {
    read_json("input", argument)
}

fn read_json(what: &str, argument: &str) -> anyhow::Result<String> {
    let input = if argument == "-" { read_text(Path::new("-"))? } else { argument.into() };
    match quorate_states_language::json::parse(&input) {
        Ok(_) => Ok(input.trim().into()),
        Err(reason) => bail!("the {what} is not JSON ({reason}). To read it from a file, say: - < FILE"),
    }
}

/// A definition, an output or a picture, which a pipe gets unchanged.
fn document(text: &str) -> Line {
    Line::Value(text.to_owned().into())
}

/// The lines of a table with a row for each item. Without items it has none.
fn table(titles: &[&'static str], items: &Value, cells: fn(&Value) -> Vec<String>) -> Vec<Line> {
    let Some(items) = items.as_array().filter(|items| !items.is_empty()) else { return Vec::new() };
    let mut table = Table::new(&Vec::from_iter(titles.iter().copied().map(left)));
    for item in items {
        table.row_of(cells(item));
    }
    table.lines()
}
