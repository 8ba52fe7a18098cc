//! `quorate workflow test`: runs a definition with the test cases of a mock file, here and without waiting, and compares each end with
//! what is expected.
//!
//! Rejected: expectations within the mock file, because other tools read that file too.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, anyhow, bail, ensure};
use quorate_command_line::{Line, Output};
use quorate_runtime::clock;
use quorate_states_language::Definition;
use quorate_states_language::execution::{Description, Start};
use quorate_states_language::graph::{Replay, graph};
use quorate_states_language::json::{self, without_nulls};
use quorate_states_language::mock_file::{MOCK_FILE_BYTES_MAX, NoTestCase, TestCase, machine_names, test_case_names};
use quorate_states_language::test_run::{Obstacle, TEST_EVENTS_MAX, TestRun, test_run};
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value, json};

use super::machines::{invalid, parse, role_arn, sandbox};
use super::service::Service;
use super::source::{DefinitionFile, read_data};
use super::{Type, arn, history, read_input, unique_name, word};

pub(super) const EXAMPLES: &str = r#"Examples:
  quorate workflow test order.asl.yaml --mocks mocks.json --case Sunny --expect-output '{"paid": true}'
  quorate workflow test order.asl.yaml --mocks mocks.json --case Declined --expect-error Card.Declined --graph declined.svg
  quorate workflow test order.asl.yaml --mocks mocks.json --expectations expected.yaml     all cases

A file of expectations has Input, Status, Error, Output and States for each case, all optional:
  Declined: {Input: {sku: 7}, Error: Card.Declined, States: [Charge, Apologize]}"#;

const STATUSES: [&str; 3] = ["SUCCEEDED", "FAILED", "TIMED_OUT"];
/// How many states of a path, and how many characters of data, the report in text shows.
const SHOWN_STATES_MAX: usize = 30;
const SHOWN_CHARS_MAX: usize = 1000;

/// A definition to test.
#[derive(clap::Args, Debug)]
pub struct Test {
    #[command(flatten)]
    definition: DefinitionFile,
    /// A mock file of Step Functions Local, in JSON or YAML. Without one, the definition runs once and can have no task.
    #[arg(long, value_name = "FILE", env = "SFN_MOCK_CONFIG")]
    mocks: Option<PathBuf>,
    /// The state machine in the mock file, if that has several.
    #[arg(long)]
    machine: Option<String>,
    /// Run this test case. May be repeated. By default all run.
    #[arg(long = "case", value_name = "CASE", requires = "mocks")]
    cases: Vec<String>,
    /// The input, as JSON; `-` is standard input. By default that of the expectations, or {}.
    #[arg(long, allow_negative_numbers = true)]
    input: Option<String>,
    /// What each case starts with and must end with, in JSON or YAML. The flags go first.
    #[arg(long, value_name = "FILE", requires = "mocks")]
    expectations: Option<PathBuf>,
    /// The status at the end. By default SUCCEEDED, or FAILED if an error is expected.
    #[arg(long, value_name = "STATUS", ignore_case = true, value_parser = STATUSES)]
    expect_status: Option<String>,
    /// The name of the error at the end.
    #[arg(long, value_name = "ERROR")]
    expect_error: Option<String>,
    /// The whole output, as JSON.
    #[arg(long, value_name = "JSON", allow_negative_numbers = true)]
    expect_output: Option<String>,
    /// States that must be entered in this order. Others may lie between them.
    #[arg(long, value_name = "STATE,...", value_delimiter = ',')]
    expect_states: Vec<String>,
    /// Run it as an express workflow.
    #[arg(long)]
    express: bool,
    /// Print the events, too.
    #[arg(long)]
    history: bool,
    /// Draw the path of the one case into this file, as SVG.
    #[arg(long, value_name = "FILE")]
    graph: Option<PathBuf>,
}

/// What a case starts with and must end with.
#[derive(Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "PascalCase")]
struct Expectation {
    #[serde(deserialize_with = "present")]
    input: Option<Value>,
    status: Option<String>,
    error: Option<String>,
    #[serde(deserialize_with = "present")]
    output: Option<Value>,
    states: Vec<String>,
}

pub(super) fn run(service: &Service, test: &Test) -> anyhow::Result<()> {
    let (source, kind) = (test.definition.read()?, Type::of(test.express));
    let definition = parse(&source.text, kind).map_err(|flaws| invalid(&source.name, &flaws))?;
    let (machine, cases) = test.cases(&definition)?;
    ensure!(test.graph.is_none() || cases.len() == 1, "--graph draws one case: choose it with --case");
    let (mut reports, mut lines, mut host) = (Vec::new(), Vec::new(), sandbox());
    for (case, expectation) in cases {
        let name = case.name.clone();
        let now = clock::wall_ms();
        let run = test_run(&definition, start(&machine, kind, case, &expectation), now, &mut host);
        let mut report = report(&name, &run, &expectation.problems(&run));
        lines.extend(describe(&report));
        if test.history && service.output == Output::Json {
            report["events"] = events(&run).collect();
        } else if test.history {
            lines.extend(events(&run).map(|event| history::line(service, &event)));
        }
        if let Some(file) = &test.graph {
            draw(&definition, &run, file)?;
        }
        reports.push(report);
    }
    let (total, passed) = (reports.len(), reports.iter().filter(|report| report["passed"] == true).count());
    lines.push(format!("{passed} of {total} passed").into());
    service.print(&json!({"passed": passed, "failed": total - passed, "cases": reports}), lines)?;
    ensure!(passed == total, "{} did not end as expected", source.name);
    Ok(())
}

impl Test {
    /// The name of the state machine, and the cases to run.
    fn cases(&self, definition: &Definition) -> anyhow::Result<(String, Vec<(TestCase, Expectation)>)> {
        let flags = self.expectation()?;
        let Some(path) = &self.mocks else {
            return Ok((self.machine.clone().unwrap_or_else(|| "test".into()), vec![(TestCase::empty("test"), flags)]));
        };
        let file = read_data(path, MOCK_FILE_BYTES_MAX)?;
        let machine = match (&self.machine, &machine_names(&file)[..]) {
            (Some(machine), _) => machine.clone(),
            (None, [only]) => (*only).to_owned(),
            (None, []) => bail!("{} is no mock file: it has nothing in StateMachines", path.display()),
            (None, several) => bail!("choose one of the state machines with --machine: {}", several.join(", ")),
        };
        let all = test_case_names(&file, &machine);
        ensure!(!all.is_empty(), "{} has no TestCases for the state machine {machine}", path.display());
        let expectations = self.expectations.as_deref().map(|path| read_expectations(path, &all)).transpose()?;
        let names = if self.cases.is_empty() { all } else { self.cases.iter().map(String::as_str).collect() };
        let mut cases = Vec::new();
        for name in names {
            let case = TestCase::read(&file, &machine, name, definition)
                .map_err(|(NoTestCase::Missing(reason) | NoTestCase::Flawed(reason))| anyhow!(reason))?;
            let written = expectations.as_ref().and_then(|all| all.get(name)).filter(|written| !written.is_null());
            let written = written.map(|written| serde_json::from_str(&written.to_string())).transpose();
            let written = written.with_context(|| format!("the expectation of {name} is not valid"))?;
            cases.push((case, flags.clone().or(written.unwrap_or_default())));
        }
        Ok((machine, cases))
    }

    fn expectation(&self) -> anyhow::Result<Expectation> {
        let input = self.input.as_deref().map(read_input).transpose()?;
        let input = input.map(|input| serde_json::from_str(&input)).transpose()?;
        let output = self.expect_output.as_deref().map(serde_json::from_str).transpose();
        let output = output.context("--expect-output is not JSON")?;
        let (status, error) = (self.expect_status.clone(), self.expect_error.clone());
        let states = self.expect_states.iter().map(|state| state.trim().to_owned()).filter(|state| !state.is_empty());
        Ok(Expectation { input, status, error, output, states: states.collect() })
    }
}

impl Expectation {
    fn or(self, other: Self) -> Self {
        Self {
            input: self.input.or(other.input),
            status: self.status.or(other.status),
            error: self.error.or(other.error),
            output: self.output.or(other.output),
            states: if self.states.is_empty() { other.states } else { self.states },
        }
    }

    /// How a run differs from this.
    fn problems(&self, run: &TestRun) -> Vec<String> {
        if let Some(obstacle) = &run.obstacle {
            return vec![match obstacle {
                Obstacle::Unmocked(name) => format!("the case has no mocked response for '{name}'"),
                Obstacle::Endless => {
                    format!("it has no end within {TEST_EVENTS_MAX} events, or its history is too large")
                }
                Obstacle::Parked(reason) => format!("its compensation is parked: {reason}"),
            }];
        }
        let Description { status, error, output, .. } = &run.description;
        let mut problems = Vec::new();
        let expected = self.status.as_deref().unwrap_or(if self.error.is_some() { "FAILED" } else { "SUCCEEDED" });
        if !expected.eq_ignore_ascii_case(status.name()) {
            problems.push(format!("expected the status {}", expected.to_uppercase()));
        }
        if let Some(expected) = self.error.as_ref().filter(|expected| Some(*expected) != error.as_ref()) {
            problems.push(format!("expected the error {expected}"));
        }
        // Both are parsed alike, so the order of members and the spelling of numbers do not count.
        if let Some(expected) = self.output.as_ref().map(Value::to_string)
            && output.as_deref().map(json::parse) != Some(json::parse(&expected))
        {
            problems.push(format!("expected the output {expected}"));
        }
        let mut entered = run.states.iter();
        if let Some(at) = self.states.iter().position(|expected| !entered.any(|state| state == expected)) {
            let after = self.states[..at].last().map(|before| format!(" after {before}")).unwrap_or_default();
            problems.push(format!("expected the state {}{after}", self.states[at]));
        }
        problems
    }
}

/// A misspelled case would be tested against the default, and might pass.
fn read_expectations(path: &Path, cases: &[&str]) -> anyhow::Result<Map<String, Value>> {
    let Value::Object(expectations) = read_data(path, MOCK_FILE_BYTES_MAX)? else {
        bail!("{} must have an expectation under the name of each case", path.display());
    };
    if let Some(unknown) = expectations.keys().find(|name| !cases.contains(&name.as_str())) {
        bail!("{} names the case {unknown}, and the mock file has only {}", path.display(), cases.join(", "));
    }
    Ok(expectations)
}

/// Tells a member that is null from one that is absent.
fn present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Value>, D::Error> {
    Value::deserialize(deserializer).map(Some)
}

fn start(machine: &str, kind: Type, case: TestCase, expectation: &Expectation) -> Start {
    let resource = if kind == Type::Express { "express" } else { "execution" };
    Start {
        arn: arn(resource, &format!("{machine}:{}", case.name)),
        name: case.name.clone(),
        machine_arn: arn("stateMachine", machine),
        machine_name: machine.to_owned(),
        role_arn: role_arn(),
        input: expectation.input.as_ref().map_or_else(|| "{}".to_owned(), Value::to_string),
        token_prefix: unique_name(),
        mocks: Some(Arc::new(case)),
        ..Start::default()
    }
}

fn report(case: &str, run: &TestRun, problems: &[String]) -> Value {
    let Description { status, output, error, cause, started, stopped, .. } = &run.description;
    without_nulls(json!({
        "case": case, "passed": problems.is_empty(), "problems": problems, "status": status.name(),
        "output": output, "error": error, "cause": cause, "states": run.states,
        "skippedSeconds": stopped.map(|stopped| (stopped - started) / 1000),
    }))
}

/// One line for a case that has passed, and all that is known for one that has not.
fn describe(report: &Value) -> Vec<Line> {
    let states = report["states"].as_array().map_or(&[][..], Vec::as_slice);
    let mut path = Vec::from_iter(states.iter().take(SHOWN_STATES_MAX).map(word)).join(" > ");
    if states.len() > SHOWN_STATES_MAX {
        path += &format!(" > ... ({} states)", states.len());
    }
    let end = format!("{} {}", word(&report["status"]), word(&report["error"]));
    let (case, end) = (word(&report["case"]), end.trim_end());
    if report["passed"] == true {
        return vec![format!("ok    {case}: {end} after {path}").into()];
    }
    let problems = report["problems"].as_array().into_iter().flatten().map(word);
    let known = ["output", "cause"].into_iter().filter(|key| !report[key].is_null());
    let known = known.map(|key| format!("the {key} is {}", word(&report[key])));
    let details = problems.chain(known).map(|detail| format!("      {detail:.SHOWN_CHARS_MAX$}"));
    std::iter::once(format!("FAIL  {case}: {end} after {path}")).chain(details).map(Line::from).collect()
}

fn events(run: &TestRun) -> impl Iterator<Item = Value> {
    run.history.iter().filter_map(|line| serde_json::from_str(line).ok())
}

fn draw(definition: &Definition, run: &TestRun, file: &Path) -> anyhow::Result<()> {
    let mut replay = Replay::new(definition, None);
    for event in events(run) {
        replay.on_event(event);
    }
    let marks = replay.finish(Some(&run.description.active_states)).marks();
    std::fs::write(file, graph(definition, &marks)).with_context(|| format!("cannot write {}", file.display()))
}
