//! Gives a node its workflow engine.

use std::sync::Arc;

use anyhow::Context as _;
use quorate_jsonata::Sandbox;
use quorate_node::config::Config;
use quorate_service_tasks::Services;
use quorate_workflow_host::Workflows;

use crate::gateway::GatewayParts;

/// Prepares the engine, which starts when somebody uses it.
pub(crate) fn start(
    config: &Config,
    parts: &GatewayParts,
    jsonata_arguments: Vec<String>,
) -> anyhow::Result<Workflows> {
    // The link in /proc still leads to this program after a package has replaced the file.
    let running = std::path::PathBuf::from("/proc/self/exe");
    let program =
        if running.exists() { running } else { std::env::current_exe().context("cannot find this program")? };
    let sandbox = Sandbox::new(program, jsonata_arguments);
    let for_engine = parts.clone();
    let workflows = Workflows::new(config, sandbox, Arc::new(Services), move || for_engine.frontend());
    let measured = workflows.clone();
    parts.metrics.also(move |page| measured.put_metrics(page));
    tokio::task::spawn_local(workflows.clone().start_when_used(parts.frontend()));
    Ok(workflows)
}
