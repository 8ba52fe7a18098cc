//! `quorate workflow builds` and `test-engine`: what workflows that are code have beside all other commands.

use std::io::{BufRead, Write};

use quorate_command_line::aside;
use quorate_jsonata::Unconfined;
use quorate_states_language::test_engine::TestEngine;
use serde_json::{Value, json};

use super::history::is_parked;
use super::service::Service;
use super::{arn, date, short, table, word};

pub(super) async fn builds(service: &Service, machine: &str) -> anyhow::Result<()> {
    let answer = service.call("Quorate.ListBuilds", json!({"stateMachineArn": arn("stateMachine", machine)})).await?;
    let row = |build: &Value| {
        let workers = if build["hasWorkers"] == true { "now".to_owned() } else { date(&build["lastWorkerDate"]) };
        vec![
            word(&build["build"]),
            date(&build["creationDate"]),
            workers,
            word(&build["running"]),
            verdict(build).into(),
        ]
    };
    if answer["truncated"] == true {
        aside("more executions run than were counted");
    }
    service
        .print(&answer, table(&["build", "first worker", "last worker", "running", "status"], &answer["builds"], row))
}

fn verdict(build: &Value) -> &'static str {
    match [&build["current"], &build["canGo"], &build["hasWorkers"]].map(|flag| *flag == true) {
        [true, _, true] => "current",
        [true, _, false] => "current, but has no worker",
        [_, true, true] => "can go",
        [_, true, false] => "gone",
        [_, false, true] => "needed",
        [_, false, false] => "its executions move to the current build",
    }
}

/// What to say if this execution is code that no worker is there for. A user who may not see its workflow is told nothing.
pub(super) async fn lack_of_workers(service: &Service, execution: &Value) -> Option<String> {
    if execution["status"] != "RUNNING" || !execution["build"].is_string() || is_parked(execution) {
        return None;
    }
    let machine = &execution["stateMachineArn"];
    let since = date(service.describe_machine(machine.as_str()?).await.ok()?.get("noWorkerSince")?);
    Some(format!("No worker has registered for {} since {since}. Start the program that has its code", short(machine)))
}

/// Answers each line of standard input with a line, until the input ends.
pub(super) fn test_engine() -> anyhow::Result<()> {
    let mut host = Unconfined; // commands have no JSONata
    let mut engine = TestEngine::new(quorate_runtime::clock::wall_ms(), &mut host);
    let mut out = std::io::stdout().lock();
    for line in std::io::stdin().lock().lines() {
        writeln!(out, "{}", engine.answer(&line?))?;
        out.flush()?;
    }
    Ok(())
}
