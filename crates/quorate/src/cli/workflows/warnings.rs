//! What `validate` and `create` say about tasks that cannot run. Only a node knows its settings, so `validate` asks one if the user has
//! named the cluster. Otherwise it opens no connection, and finds what no cluster could run.

use quorate_states_language::Definition;
use quorate_workflow_host::{needs_settings, review};
use serde_json::{Value, json};

use super::Type;
use super::service::{Service, note};

/// The warnings about a definition that has no errors.
pub(super) async fn for_validate(service: &Service, text: &str, definition: &Definition, kind: Type) -> Vec<Value> {
    if service.is_named {
        return of_cluster(service, text, definition, kind).await;
    }
    if needs_settings(definition) {
        note("name a cluster with --endpoints to check whether its settings allow these tasks");
    }
    review(definition).diagnostics()
}

/// The warnings of the cluster. If it tells none, those remain that need no cluster.
pub(super) async fn of_cluster(service: &Service, text: &str, definition: &Definition, kind: Type) -> Vec<Value> {
    if needs_settings(definition) {
        match service.call("ValidateStateMachineDefinition", json!({"definition": text, "type": kind.name()})).await {
            Ok(answer) if answer["result"] == "OK" && answer["diagnostics"].get(0).is_some() => {
                return answer["diagnostics"].as_array().cloned().unwrap_or_default();
            }
            Ok(_) => {}
            Err(error) => note(&format!("cannot tell whether the cluster's settings allow these tasks: {error}")),
        }
    }
    review(definition).diagnostics()
}

/// Tells the user of the warnings among these diagnostics.
pub(super) fn tell(diagnostics: &[Value]) {
    for warning in diagnostics.iter().filter(|diagnostic| diagnostic["severity"] == "WARNING") {
        let place = warning["location"].as_str().map(|location| format!(" at {location}")).unwrap_or_default();
        note(&format!("warning{place}: {}", warning["message"].as_str().unwrap_or_default()));
    }
}
