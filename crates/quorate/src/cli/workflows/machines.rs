//! The commands about definitions and state machines. A file is checked here, by the same parser as in a node, so that checking
//! and drawing need no cluster.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{anyhow, bail};
use quorate_command_line::{Consent, harmless};
use quorate_jsonata::Sandbox;
use quorate_states_language::graph::graph as draw;
use quorate_states_language::{Definition, Diagnostic};
use quorate_workflow_host::{Review, review};
use serde_json::{Value, json};

use super::service::{Service, account, note};
use super::source::{Source, Substitutions};
use super::{Type, arn, arn_prefix, date, document, history, is_execution, short, table, warnings, word};

/// The API demands a role. It counts only with `assume_machine_role`.
pub(super) fn role_arn() -> String {
    format!("arn:aws:iam::{}:role/quorate", account())
}

pub(super) async fn validate(service: &Service, source: &Source, kind: Type) -> anyhow::Result<()> {
    let (errors, diagnostics) = match accepted(&source.text, kind) {
        Ok(definition) => (Vec::new(), warnings::for_validate(service, &source.text, &definition, kind).await),
        Err(errors) => (errors.clone(), Review { errors, warnings: Vec::new() }.diagnostics()),
    };
    warnings::tell(&diagnostics);
    let answer = json!({"result": if errors.is_empty() { "OK" } else { "FAIL" }, "diagnostics": diagnostics});
    service.print(&answer, errors.is_empty().then_some("OK"))?;
    if errors.is_empty() { Ok(()) } else { Err(invalid(&source.name, &errors)) }
}

pub(super) async fn create(
    service: &Service,
    name: &str,
    source: &Source,
    kind: Type,
    role: Option<String>,
) -> anyhow::Result<()> {
    put(service, name, source, kind, role, Same::IsLeft).await
}

pub(super) async fn update(service: &Service, name: &str, source: &Source, role: Option<String>) -> anyhow::Result<()> {
    let old = service.describe_machine(&arn("stateMachine", name)).await?;
    put(service, name, source, Type::of(old["type"] == "EXPRESS"), role, Same::IsWritten).await
}

/// What becomes of a definition that the machine has already. Writing it makes the user its author.
#[derive(PartialEq)]
enum Same {
    IsLeft,
    IsWritten,
}

async fn put(
    service: &Service,
    name: &str,
    source: &Source,
    kind: Type,
    role: Option<String>,
    same: Same,
) -> anyhow::Result<()> {
    let text = source.text.as_str();
    let definition = accepted(text, kind).map_err(|flaws| invalid(&source.name, &flaws))?;
    service.learn_account().await?;
    let (machine_arn, prefix) = (arn("stateMachine", name), arn_prefix());
    let old = match service.describe_machine(&machine_arn).await {
        Err(error) if error.is("StateMachineDoesNotExist") || error.is("InvalidArn") => None,
        described => Some(described?),
    };
    if let Some(old) = old.as_ref().filter(|old| old["type"] != kind.name()) {
        bail!("{name} has the type {}, which cannot change: check --express, or delete it first", word(&old["type"]));
    }
    let mut lines = Vec::new();
    for activity in definition.activities() {
        let described = service.call("DescribeActivity", json!({"activityArn": activity})).await;
        match (described, activity.strip_prefix(&prefix)) {
            (Ok(_), _) => {}
            (Err(error), Some(rest)) if error.is("ActivityDoesNotExist") => {
                let name = rest.trim_start_matches("activity:");
                service.call("CreateActivity", json!({"name": name})).await?;
                lines.push(format!("created the activity {name}"));
            }
            (Err(error), None) if error.is("ActivityDoesNotExist") => {
                note(&format!(
                    "{activity} does not exist, so its tasks will fail. This command creates only {prefix}activity:NAME"
                ));
            }
            (Err(error), _) => note(&format!("cannot tell whether {activity} exists: {error}")),
        }
    }
    let change = match old {
        None => {
            let request = json!({"name": name, "definition": text, "roleArn": role.unwrap_or_else(role_arn), "type": kind.name()});
            service.call("CreateStateMachine", request).await.map(|_| "created")?
        }
        Some(old)
            if same == Same::IsLeft
                && old["definition"] == text
                && old["status"] == "ACTIVE"
                && role.as_ref().is_none_or(|role| old["roleArn"] == *role) =>
        {
            "unchanged"
        }
        Some(_) => {
            let request = json!({"stateMachineArn": machine_arn, "definition": text, "roleArn": role});
            service.call("UpdateStateMachine", request).await.map(|_| "updated")?
        }
    };
    warnings::tell(&warnings::of_cluster(service, text, &definition, kind).await);
    lines.push(format!("{change} {name}"));
    service.print(&json!({"stateMachineArn": machine_arn, "change": change}), lines)
}

pub(super) async fn show(service: &Service, name: &str) -> anyhow::Result<()> {
    let machine = service.describe_machine(&arn("stateMachine", name)).await?;
    service.print(&machine, machine["definition"].as_str().map(|text| document(text.trim_end())))
}

pub(super) async fn list(service: &Service, limit: usize) -> anyhow::Result<()> {
    let answer = service.list("ListStateMachines", json!({}), "stateMachines", limit).await?;
    let row = |machine: &Value| {
        vec![short(&machine["stateMachineArn"]), word(&machine["type"]), date(&machine["creationDate"])]
    };
    service.print(&answer, table(&["machine", "type", "created"], &answer["stateMachines"], row))
}

pub(super) async fn delete(service: &Service, name: &str, consent: Consent) -> anyhow::Result<()> {
    let request = json!({"stateMachineArn": arn("stateMachine", name)});
    service.call("DescribeStateMachine", request.clone()).await?; // the API deletes a mistyped name without a word
    consent.ask(&format!("Delete the state machine {name}, with its versions, aliases and schedules?"))?;
    service.print(&service.call("DeleteStateMachine", request).await?, [format!("deleted {name}")])
}

pub(super) async fn graph(service: &Service, source: &str, substitutions: &Substitutions) -> anyhow::Result<()> {
    let file = Path::new(source);
    let has_extension = [".json", ".yaml", ".yml"].iter().any(|extension| source.ends_with(extension));
    let is_file = source == "-" || (file.exists() && !file.is_dir()) || has_extension;
    let svg = if is_file || (source.contains('/') && !source.contains(':')) {
        draw(&definition_in(&substitutions.read(file)?.text, source)?, &BTreeMap::new())
    } else if is_execution(source) {
        draw_execution(service, source).await?
    } else {
        service.learn_account().await?;
        let described = service.describe_machine(&arn("stateMachine", source)).await?;
        draw(&definition_in(described["definition"].as_str().unwrap_or_default(), source)?, &BTreeMap::new())
    };
    service.print(&json!({"svg": svg}), [document(svg.trim_end())])
}

/// The node draws it, unless its release cannot, or the history is longer than a node replays.
async fn draw_execution(service: &Service, name: &str) -> anyhow::Result<String> {
    service.learn_account().await?;
    let execution = arn("execution", name);
    match service.call("Quorate.DescribeGraph", json!({"executionArn": execution, "format": "svg"})).await {
        Ok(drawn) if drawn["truncatedAt"].is_null() => return Ok(drawn["svg"].as_str().unwrap_or_default().to_owned()),
        Err(error) if !error.is("UnknownOperationException") => return Err(error.into()),
        _ => {}
    }
    let described = service.call("DescribeStateMachineForExecution", json!({"executionArn": execution})).await?;
    let definition = definition_in(described["definition"].as_str().unwrap_or_default(), name)?;
    let marks = history::marks(service, &execution, &definition).await?;
    Ok(draw(&definition, &marks))
}

fn definition_in(text: &str, source: &str) -> anyhow::Result<Definition> {
    parse(text, Type::Standard).map_err(|flaws| invalid(source, &flaws))
}

pub(super) fn parse(text: &str, kind: Type) -> Result<Definition, Vec<Diagnostic>> {
    Definition::parse(text, kind == Type::Express, &mut sandbox())
}

pub(super) fn sandbox() -> Sandbox {
    Sandbox::new("/proc/self/exe".into(), vec!["jsonata-worker".into()])
}

/// A definition that a node would create: it parses, and none of its tasks is misspelled.
fn accepted(text: &str, kind: Type) -> Result<Definition, Vec<Diagnostic>> {
    let definition = parse(text, kind)?;
    let errors = review(&definition).errors;
    if errors.is_empty() { Ok(definition) } else { Err(errors) }
}

pub(super) fn invalid(source: &str, diagnostics: &[Diagnostic]) -> anyhow::Error {
    let lines: String = diagnostics.iter().map(|one| format!("\n  {}", harmless(&one.to_string()))).collect();
    anyhow!("{source} is not a valid definition:{lines}")
}
