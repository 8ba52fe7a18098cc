//! `quorate workflow test-state`: runs one state on a node, and shows its data after each stage.

use std::time::Duration;

use anyhow::{anyhow, bail, ensure};
use quorate_command_line::{facts, harmless};
use quorate_states_language::Definition;
use quorate_states_language::definition::Kind;
use quorate_states_language::json::without_nulls;
use serde_json::{Value, json};

use super::machines::{invalid, parse, role_arn};
use super::service::{Call, CallError, Service};
use super::source::{DefinitionFile, Source};
use super::{Type, read_input, word};

pub(super) const EXAMPLES: &str = r#"Examples:
  quorate workflow test-state order.asl.yaml --state Charge --input '{"sku": 7}' --mock-result '{"paid": true}' --inspect
  quorate workflow test-state order.asl.yaml --state Charge --mock-error Bank.Busy --retries 2
  quorate workflow test-state order.asl.yaml --state Charge     without a mock, the task is carried out"#;

/// The longest that a node lets the task of a test take.
const TASK_TIME_MAX: Duration = Duration::from_secs(300);
/// How many states a message lists.
const LISTED_STATES_MAX: usize = 30;
/// The stages of a state's data, in their order.
const STAGES: [(&str, &str); 12] = [
    ("input", "input"),
    ("afterInputPath", "after InputPath"),
    ("afterParameters", "after Parameters"),
    ("afterArguments", "after Arguments"),
    ("afterItemsPointer", "after ItemsPointer"),
    ("afterItemsPath", "after ItemsPath"),
    ("afterItemSelector", "after ItemSelector"),
    ("afterItemBatcher", "after ItemBatcher"),
    ("result", "result"),
    ("afterResultSelector", "after ResultSelector"),
    ("afterResultPath", "after ResultPath"),
    ("variables", "variables"),
];

/// A state to test.
#[derive(clap::Args, Debug)]
#[command(group(clap::ArgGroup::new("mock").args(["mock_result", "mock_error"])))]
pub struct TestState {
    #[command(flatten)]
    definition: DefinitionFile,
    /// The state within the definition. Without it, the file holds a single state.
    #[arg(long)]
    state: Option<String>,
    /// Its input, as JSON; `-` is standard input.
    #[arg(long, default_value = "{}", allow_negative_numbers = true)]
    input: String,
    /// The variables that it sees, as a JSON object.
    #[arg(long, value_name = "JSON")]
    variables: Option<String>,
    /// The result of its task, or of all its branches or items.
    #[arg(long, value_name = "JSON", allow_negative_numbers = true)]
    mock_result: Option<String>,
    /// The name of an error in place of that result.
    #[arg(long, value_name = "ERROR")]
    mock_error: Option<String>,
    /// The cause of that error.
    #[arg(long, value_name = "CAUSE", requires = "mock_error")]
    mock_cause: Option<String>,
    /// How --mock-result is checked against the service's response. By default strict.
    #[arg(long, ignore_case = true, value_parser = ["strict", "present", "none"], requires = "mock_result")]
    validation: Option<String>,
    /// How often the state has been retried before.
    #[arg(long)]
    retries: Option<u32>,
    /// The context object, as JSON.
    #[arg(long, value_name = "JSON", requires = "mock")]
    context: Option<String>,
    /// Show the data after each stage.
    #[arg(long)]
    inspect: bool,
}

pub(super) async fn run(service: &Service, test: TestState) -> anyhow::Result<()> {
    let source = test.definition.read()?;
    let error = test.mock_error.map(|error| without_nulls(json!({"error": error, "cause": test.mock_cause})));
    let mode = test.validation.filter(|_| test.mock_result.is_some()).map(|mode| mode.to_uppercase());
    let mock = without_nulls(json!({"result": test.mock_result, "errorOutput": error, "fieldValidationMode": mode}));
    let is_mocked = mock != json!({});
    let request = json!({
        "definition": source.text,
        "stateName": test.state,
        "roleArn": role_arn(),
        "input": read_input(&test.input)?,
        "variables": test.variables,
        "mock": is_mocked.then_some(mock),
        "context": test.context,
        "stateConfiguration": test.retries.map(|retries| json!({"retrierRetryCount": retries})),
        "inspectionLevel": if test.inspect { "DEBUG" } else { "INFO" },
    });
    check_choice(&source, test.state.as_deref(), &request["mock"])?;
    let call = Call::new("TestState", request.clone());
    let answer = match service.send(&if is_mocked { call } else { call.waiting(TASK_TIME_MAX).at_most_once() }).await {
        Ok(answer) => answer,
        Err(error) => return Err(explained(service, request, error).await),
    };
    service.print(&answer, facts(&known(&answer)))?;
    ensure!(answer["status"] != "FAILED", "the state has failed");
    Ok(())
}

/// The API's refusals know neither the flags nor the states that there are. Flaws of a single state are left to the node.
fn check_choice(source: &Source, state: Option<&str>, mock: &Value) -> anyhow::Result<()> {
    let Source { name: file, text } = source;
    let Ok(written) = serde_json::from_str::<Value>(text) else { return Ok(()) };
    if written.get("States").is_none() {
        ensure!(state.is_none() || written.get("Type").is_none(), "{file} holds a single state: leave out --state");
        return Ok(());
    }
    let definition = parse(text, Type::Standard).map_err(|flaws| invalid(file, &flaws))?;
    let Some(name) = state else {
        bail!("{file} is a whole definition: choose one of its states with --state: {}", listed(&definition));
    };
    let Some(chosen) = definition.states.get(name) else {
        bail!("{file} has no state '{name}'. It has: {}", listed(&definition));
    };
    let needs_mock = matches!(chosen.kind, Kind::Map(_) | Kind::Parallel(_)) && mock.is_null();
    ensure!(!needs_mock, "a {} state needs --mock-result or --mock-error", chosen.type_name);
    Ok(())
}

fn listed(definition: &Definition) -> String {
    let mut names = Vec::from_iter(definition.states.keys().take(LISTED_STATES_MAX).map(|name| format!("'{name}'")));
    if definition.states.len() > LISTED_STATES_MAX {
        names.push("...".to_owned());
    }
    harmless(&names.join(", ")).to_string()
}

/// Names `--validation none` if the node takes the mocked result with it. A test with a mock has no effect, so it can be tried.
async fn explained(service: &Service, mut request: Value, error: CallError) -> anyhow::Error {
    if error.is("ValidationException") && request["mock"]["result"].is_string() {
        request["mock"]["fieldValidationMode"] = "NONE".into();
        if service.call("TestState", request).await.is_ok() {
            return anyhow!("{error}. With --validation none, the result is taken as it is");
        }
    }
    error.into()
}

fn known(answer: &Value) -> Vec<(&'static str, String)> {
    let inspected = &answer["inspectionData"];
    let mut known = vec![("status", word(&answer["status"]))];
    known.extend(STAGES.map(|(member, title)| (title, word(&inspected[member]))));
    known.extend(["output", "error", "cause"].map(|member| (member, word(&answer[member]))));
    let pause = inspected["errorDetails"]["retryBackoffIntervalSeconds"].as_u64();
    known.push(("retry after", pause.map(|seconds| format!("{seconds}s")).unwrap_or_default()));
    known.push(("next", word(&answer["nextState"])));
    known
}
