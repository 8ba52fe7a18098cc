//! `quorate workflow trigger`: starts an execution for each change of a key, or for each message of a queue.

use anyhow::Context as _;
use serde_json::{Value, json};

use super::service::Service;
use super::{arn, table, word};

pub(super) const EXAMPLES: &str = "Examples:
  quorate workflow trigger create resize uploads --prefix uploads/
  quorate workflow trigger create order queue --queue https://sqs.eu-west-1.amazonaws.com/123456789012/orders
  quorate workflow trigger list resize
  quorate workflow trigger pause resize uploads     changes and messages wait until it is resumed
  quorate workflow trigger delete resize uploads";

/// What to do with triggers.
#[derive(clap::Subcommand, Debug)]
pub enum TriggerCommand {
    /// Create or change a trigger. It reads with your rights.
    #[command(after_help = EXAMPLES)]
    Create {
        #[command(flatten)]
        trigger: Named,
        /// Start an execution for each later change of a key with this prefix.
        #[arg(long, required_unless_present = "queue", conflicts_with = "queue")]
        prefix: Option<String>,
        /// Start an execution for each message of this queue of SQS.
        #[arg(long, value_name = "URL")]
        queue: Option<String>,
    },
    /// List the triggers of a state machine, with their problems.
    #[command(after_help = EXAMPLES)]
    List {
        /// The state machine.
        machine: String,
    },
    /// Let a trigger start nothing until it is resumed.
    #[command(after_help = EXAMPLES)]
    Pause(Named),
    /// Let a trigger go on where it was.
    #[command(after_help = EXAMPLES)]
    Resume(Named),
    /// Delete a trigger.
    #[command(after_help = EXAMPLES)]
    Delete(Named),
}

/// A trigger.
#[derive(clap::Args, Debug)]
pub struct Named {
    /// The state machine. For a new trigger, `:VERSION` or `:ALIAS` may follow.
    machine: String,
    /// The name of the trigger, with which those of its executions begin.
    name: String,
}

pub(super) async fn run(service: &Service, command: TriggerCommand) -> anyhow::Result<()> {
    let (request, done) = match command {
        TriggerCommand::Create { trigger: Named { machine, name }, prefix, queue } => (
            json!({"stateMachineArn": arn("stateMachine", &machine), "name": name, "prefix": prefix, "queueUrl": queue}),
            "created",
        ),
        TriggerCommand::Pause(trigger) => (with_pause(&find(service, &trigger).await?, json!(true)), "paused"),
        TriggerCommand::Resume(trigger) => (with_pause(&find(service, &trigger).await?, json!(false)), "resumed"),
        TriggerCommand::List { machine } => {
            let answer = list(service, &machine).await?;
            return service.print(&answer, table(&["trigger", "source", "state"], &answer["triggers"], row));
        }
        TriggerCommand::Delete(trigger) => {
            let found = find(service, &trigger).await?; // the API deletes a mistyped name without a word
            let request = json!({"stateMachineArn": found["stateMachineArn"], "name": trigger.name});
            return service
                .print(&service.call("Quorate.DeleteTrigger", request).await?, [format!("deleted {}", trigger.name)]);
        }
    };
    let answer = service.call("Quorate.PutTrigger", request).await?;
    service.print(&answer, [format!("{done} {}", word(&answer["name"]))])
}

fn with_pause(trigger: &Value, paused: Value) -> Value {
    let kept = ["stateMachineArn", "name", "prefix", "queueUrl"].map(|member| (member, trigger[member].clone()));
    kept.into_iter().chain([("paused", paused)]).collect()
}

fn row(trigger: &Value) -> Vec<String> {
    let state = match (trigger["problem"].as_str(), trigger["gap"].as_str()) {
        _ if trigger["paused"] == true => "paused".to_owned(),
        (Some(_), _) => format!("failing: {}", word(&trigger["problem"])),
        (None, Some(gap)) => format!("working, but {gap}"),
        (None, None) => "working".to_owned(),
    };
    vec![word(&trigger["name"]), word(trigger.get("prefix").unwrap_or(&trigger["queueUrl"])), state]
}

async fn find(service: &Service, Named { machine, name }: &Named) -> anyhow::Result<Value> {
    let listed = list(service, machine).await?;
    let found = listed["triggers"].as_array().into_iter().flatten().find(|one| one["name"] == *name).cloned();
    found.with_context(|| format!("{machine} has no trigger {name}: see `quorate workflow trigger list {machine}`"))
}

async fn list(service: &Service, machine: &str) -> anyhow::Result<Value> {
    Ok(service.call("Quorate.ListTriggers", json!({"stateMachineArn": arn("stateMachine", machine)})).await?)
}
