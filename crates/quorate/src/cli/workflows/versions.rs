//! `quorate workflow version` and `alias`: definitions that stay as they are, and names that lead to one or two of them.

use anyhow::{bail, ensure};
use serde_json::{Value, json};

use super::service::Service;
use super::{arn, date, short, table, word};

pub(super) const VERSION_EXAMPLES: &str = "Examples:
  quorate workflow version publish order --description 'with refunds'     prints order:3
  quorate workflow version list order
  quorate workflow start order:3";

pub(super) const ALIAS_EXAMPLES: &str = "Examples:
  quorate workflow alias create order live 2
  quorate workflow alias create order live 2=90 3=10     a tenth of the executions runs version 3
  quorate workflow alias list order
  quorate workflow start order:live
  quorate workflow alias delete order live";

/// What to do with versions.
#[derive(clap::Subcommand, Debug)]
pub enum VersionCommand {
    /// Keep the current definition as a version, unless it is one already.
    #[command(after_help = VERSION_EXAMPLES)]
    Publish {
        /// The state machine.
        machine: String,
        /// What is new in it.
        #[arg(long)]
        description: Option<String>,
    },
    /// List the versions of a state machine, newest first.
    #[command(after_help = VERSION_EXAMPLES)]
    List {
        /// The state machine.
        machine: String,
        /// Print at most so many; 0 is all.
        #[arg(long, default_value_t = 100)]
        limit: usize,
    },
}

/// What to do with aliases.
#[derive(clap::Subcommand, Debug)]
pub enum AliasCommand {
    /// Create an alias, or lead it to other versions.
    #[command(after_help = ALIAS_EXAMPLES)]
    Create {
        /// The state machine.
        machine: String,
        /// The name of the alias.
        name: String,
        /// The number of a version, or two as VERSION=PERCENT that add up to 100.
        #[arg(required = true, num_args = 1..=2, value_name = "VERSION", value_parser = weighted)]
        versions: Vec<(u32, u32)>,
        /// What it is for.
        #[arg(long)]
        description: Option<String>,
    },
    /// List the aliases of a state machine, with their versions.
    #[command(after_help = ALIAS_EXAMPLES)]
    List {
        /// The state machine.
        machine: String,
    },
    /// Delete an alias. Its versions stay.
    #[command(after_help = ALIAS_EXAMPLES)]
    Delete {
        /// The state machine.
        machine: String,
        /// The name of the alias.
        name: String,
    },
}

pub(super) async fn version(service: &Service, command: VersionCommand) -> anyhow::Result<()> {
    match command {
        VersionCommand::Publish { machine, description } => {
            let request = json!({"stateMachineArn": arn("stateMachine", &machine), "description": description});
            let answer = service.call("PublishStateMachineVersion", request).await?;
            service.print(&answer, [short(&answer["stateMachineVersionArn"])])
        }
        VersionCommand::List { machine, limit } => {
            let request = json!({"stateMachineArn": arn("stateMachine", &machine)});
            let answer = service.list("ListStateMachineVersions", request, "stateMachineVersions", limit).await?;
            let row = |one: &Value| vec![short(&one["stateMachineVersionArn"]), date(&one["creationDate"])];
            service.print(&answer, table(&["version", "published"], &answer["stateMachineVersions"], row))
        }
    }
}

pub(super) async fn alias(service: &Service, command: AliasCommand) -> anyhow::Result<()> {
    match command {
        AliasCommand::Create { machine, name, versions, description } => {
            create_alias(service, &arn("stateMachine", &machine), &name, &versions, description).await
        }
        AliasCommand::List { machine } => list_aliases(service, &arn("stateMachine", &machine)).await,
        AliasCommand::Delete { machine, name } => {
            let request = json!({"stateMachineAliasArn": format!("{}:{name}", arn("stateMachine", &machine))});
            // The API deletes a mistyped name without a word.
            match service.call("DescribeStateMachineAlias", request.clone()).await {
                Err(error) if error.is("ResourceNotFound") => {
                    bail!("{machine} has no alias {name}: see `quorate workflow alias list {machine}`")
                }
                described => drop(described?),
            }
            service.print(&service.call("DeleteStateMachineAlias", request).await?, [format!("deleted {name}")])
        }
    }
}

async fn create_alias(
    service: &Service,
    machine_arn: &str,
    name: &str,
    versions: &[(u32, u32)],
    description: Option<String>,
) -> anyhow::Result<()> {
    ensure!(
        versions.iter().map(|(_, percent)| percent).sum::<u32>() == 100,
        "the shares must add up to 100: 2=90 3=10"
    );
    let route = |(version, percent): &(u32, u32)| json!({"stateMachineVersionArn": format!("{machine_arn}:{version}"), "weight": percent});
    let (routes, alias_arn) = (versions.iter().map(route).collect::<Value>(), format!("{machine_arn}:{name}"));
    let update = json!({"stateMachineAliasArn": alias_arn, "routingConfiguration": routes, "description": description});
    let create = json!({"name": name, "routingConfiguration": routes, "description": description});
    let changed = match service.call("UpdateStateMachineAlias", update).await {
        Err(error) if error.is("ResourceNotFound") => service.call("CreateStateMachineAlias", create).await,
        updated => updated,
    };
    match changed {
        Err(error) if error.is("ResourceNotFound") => {
            bail!("there is no such version: see `quorate workflow version list {}`", short(&machine_arn.into()))
        }
        changed => drop(changed?),
    }
    let answer = json!({"stateMachineAliasArn": alias_arn, "routingConfiguration": routes});
    service.print(&answer, [format!("{} leads to {}", short(&answer["stateMachineAliasArn"]), shares(&routes))])
}

async fn list_aliases(service: &Service, machine_arn: &str) -> anyhow::Result<()> {
    let request = json!({"stateMachineArn": machine_arn});
    let listed = service.list("ListStateMachineAliases", request, "stateMachineAliases", 0).await?;
    let mut aliases = Vec::new();
    for alias in listed["stateMachineAliases"].as_array().into_iter().flatten() {
        let request = json!({"stateMachineAliasArn": alias["stateMachineAliasArn"]});
        match service.call("DescribeStateMachineAlias", request).await {
            Err(error) if error.is("ResourceNotFound") => {} // it has just been deleted
            described => aliases.push(described?),
        }
    }
    let row = |one: &Value| {
        let name = short(&one["stateMachineAliasArn"]);
        vec![name, shares(&one["routingConfiguration"]), date(&one["updateDate"]), word(&one["description"])]
    };
    let answer = json!({"stateMachineAliases": aliases});
    service.print(&answer, table(&["alias", "versions", "updated", "description"], &answer["stateMachineAliases"], row))
}

/// The routes of an alias as `create` takes them.
fn shares(routes: &Value) -> String {
    let share = |route: &Value| {
        let arn = word(&route["stateMachineVersionArn"]);
        let version = arn.rsplit(':').next().unwrap_or_default();
        if route["weight"] == 100 { version.to_owned() } else { format!("{version}={}", route["weight"]) }
    };
    Vec::from_iter(routes.as_array().into_iter().flatten().map(share)).join(" ")
}

/// Takes a version also as `publish` prints it.
fn weighted(text: &str) -> Result<(u32, u32), String> {
    let (version, percent) = text.split_once('=').unwrap_or((text, "100"));
    let version = version.rsplit(':').next().and_then(|number| number.parse().ok());
    let percent = percent.trim_end_matches('%').parse().ok().filter(|percent| *percent <= 100);
    version.zip(percent).ok_or_else(|| "say the number of a version, or VERSION=PERCENT".to_owned())
}
