//! `quorate workflow schedule`: starts executions at regular times.

use std::time::Duration;

use anyhow::ensure;
use quorate_timing::duration::some_seconds;
use serde_json::{Value, json};

use super::service::Service;
use super::{arn, date, read_input, table, word};

pub(super) const EXAMPLES: &str = r#"Examples:
  quorate workflow schedule create report nightly --cron '30 2 * * *' --input '{"full": true}'
  quorate workflow schedule create report often --every 10m
  quorate workflow schedule create report weekdays --cron 'cron(0 9 ? * MON-FRI *)' --time-zone Europe/Berlin --overlap skip
  quorate workflow schedule list report
  quorate workflow schedule pause report often
  quorate workflow schedule delete report often"#;

/// What to do with schedules.
#[derive(clap::Subcommand, Debug)]
pub enum ScheduleCommand {
    /// Create or change a schedule.
    #[command(after_help = EXAMPLES)]
    Create(NewSchedule),
    /// List the schedules of a state machine.
    #[command(after_help = EXAMPLES)]
    List {
        /// The state machine.
        machine: String,
    },
    /// Delete a schedule.
    #[command(after_help = EXAMPLES)]
    Delete(Named),
    /// Let a schedule start nothing until it is resumed. The ticks of the pause are not made up for.
    #[command(after_help = EXAMPLES)]
    Pause(Named),
    /// Let a schedule go on with its next tick.
    #[command(after_help = EXAMPLES)]
    Resume(Named),
    /// The earlier name of `create`.
    Put(NewSchedule),
}

/// A schedule.
#[derive(clap::Args, Debug)]
pub struct Named {
    /// The state machine.
    machine: String,
    /// The name of the schedule.
    name: String,
}

/// A schedule to create.
#[derive(clap::Args, Debug)]
pub struct NewSchedule {
    /// The state machine, which may have `:VERSION` or `:ALIAS` after it.
    machine: String,
    /// The name of the schedule. Its executions have this name, followed by their time.
    name: String,
    /// When: minute, hour, day, month, day of the week. Or AWS's cron(…), rate(…) or at(…).
    #[arg(long, required_unless_present = "every", conflicts_with = "every")]
    cron: Option<String>,
    /// How often, in whole seconds.
    #[arg(long, value_parser = some_seconds)]
    every: Option<Duration>,
    /// The time zone of --cron, such as Europe/Berlin. Default: UTC.
    #[arg(long, value_name = "ZONE", conflicts_with = "every")]
    time_zone: Option<String>,
    /// What a tick does while the last execution still runs: start beside it, start nothing, or stop it first. Default: allow.
    #[arg(long, ignore_case = true, value_parser = ["allow", "skip", "replace"])]
    overlap: Option<String>,
    /// The input of each execution; `-` is standard input.
    #[arg(long, default_value = "{}")]
    input: String,
}

pub(super) async fn run(service: &Service, command: ScheduleCommand) -> anyhow::Result<()> {
    match command {
        ScheduleCommand::Create(schedule) | ScheduleCommand::Put(schedule) => create(service, schedule).await,
        ScheduleCommand::List { machine } => {
            let answer = list(service, &machine).await?;
            let row = |schedule: &Value| {
                let every = schedule["everySeconds"].as_u64().map(|every| format!("every {every}s"));
                let when = every.unwrap_or_else(|| word(&schedule["cron"]));
                let overlap = schedule["overlap"].as_str().map(|rule| format!("overlap: {}", rule.to_lowercase()));
                let when =
                    [Some(when), schedule["timeZone"].as_str().map(str::to_owned), overlap].into_iter().flatten();
                let next = if schedule["paused"] == true { "paused".to_owned() } else { date(&schedule["nextDate"]) };
                vec![word(&schedule["name"]), Vec::from_iter(when).join(", "), next, word(&schedule["input"])]
            };
            service.print(&answer, table(&["schedule", "when", "next", "input"], &answer["schedules"], row))
        }
        ScheduleCommand::Pause(Named { machine, name }) => {
            let request = json!({"stateMachineArn": arn("stateMachine", &machine), "name": name, "paused": true});
            service.print(&service.call("Quorate.PauseSchedule", request).await?, [format!("paused {name}")])
        }
        ScheduleCommand::Resume(Named { machine, name }) => {
            let request = json!({"stateMachineArn": arn("stateMachine", &machine), "name": name, "paused": false});
            print_next(service, &name, &service.call("Quorate.PauseSchedule", request).await?)
        }
        ScheduleCommand::Delete(Named { machine, name }) => {
            // The API deletes a mistyped name without a word.
            let listed = list(service, &machine).await?;
            let exists = listed["schedules"].as_array().is_some_and(|all| all.iter().any(|one| one["name"] == name));
            ensure!(exists, "{machine} has no schedule {name}: see `quorate workflow schedule list {machine}`");
            let request = json!({"stateMachineArn": arn("stateMachine", &machine), "name": name});
            service.print(&service.call("Quorate.DeleteSchedule", request).await?, [format!("deleted {name}")])
        }
    }
}

async fn create(service: &Service, schedule: NewSchedule) -> anyhow::Result<()> {
    let NewSchedule { machine, name, cron, every, time_zone, overlap, input } = schedule;
    ensure!(every.is_none_or(|every| every.subsec_nanos() == 0), "--every takes whole seconds");
    let request = json!({
        "stateMachineArn": arn("stateMachine", &machine),
        "name": name,
        "cron": cron,
        "timeZone": time_zone,
        "overlap": overlap.map(|rule| rule.to_uppercase()),
        "everySeconds": every.map(|every| every.as_secs()),
        "input": read_input(&input)?,
    });
    let answer = service.call("Quorate.PutSchedule", request).await?;
    match answer.get("nextDate") {
        Some(_) => print_next(service, &name, &answer),
        None => service.print(&answer, [format!("{name} is changed, and stays paused")]),
    }
}

fn print_next(service: &Service, name: &str, answer: &Value) -> anyhow::Result<()> {
    let next = answer.get("nextDate").map(|at| format!("{name} starts next at {}", date(at)));
    service.print(answer, [next.unwrap_or_else(|| format!("{name} has no tick left"))])
}

async fn list(service: &Service, machine: &str) -> anyhow::Result<Value> {
    Ok(service.call("Quorate.ListSchedules", json!({"stateMachineArn": arn("stateMachine", machine)})).await?)
}
