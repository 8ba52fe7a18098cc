//! `quorate log-level`: shows and changes how much running nodes log. The level belongs to a process, so each endpoint is asked.

use std::time::Duration;

use anyhow::ensure;
use futures_util::future::join_all;
use http::Method;
use quorate_command_line::{Remote, Table, left, log};
use quorate_gateway::v1::{LOG_LEVEL_PATH, LogLevel, NewLogLevel};
use quorate_logging::Level;
use quorate_timing::duration;
use serde::Serialize;

/// Works with the level of the log of each node in `--endpoints`.
#[derive(clap::Subcommand, Debug)]
#[command(after_help = "Examples:
  quorate log-level show
  quorate log-level set debug --for 10m
  quorate log-level set warn --endpoints 10.0.0.2:2379     one node
  quorate log-level unset

Each node in --endpoints is asked, and no other. A node that restarts has the level of its --log-level again.")]
pub enum LogLevelCommand {
    /// Show the level of each node.
    Show,
    /// Change the level, without a restart.
    Set {
        /// The least level that is logged.
        #[arg(value_parser = log::level())]
        level: Level,
        /// Return to the level of --log-level after this time [default: at the next restart].
        #[arg(long = "for", value_name = "TIME", value_parser = duration::some_seconds)]
        duration: Option<Duration>,
    },
    /// Return to the level of --log-level.
    Unset,
}

#[derive(Serialize)]
struct Row<'a> {
    endpoint: &'a str,
    #[serde(flatten)]
    answer: LogLevel,
}

/// Runs `quorate log-level`.
///
/// # Errors
/// When a node refuses or does not answer. The others have been changed all the same.
pub async fn log_level(remote: &Remote, command: LogLevelCommand) -> anyhow::Result<()> {
    let (method, body) = match command {
        LogLevelCommand::Show => (Method::GET, None),
        LogLevelCommand::Set { level, duration } => {
            let duration_ms = duration.map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX));
            (Method::PUT, Some(NewLogLevel { level, duration_ms }))
        }
        LogLevelCommand::Unset => (Method::DELETE, None),
    };
    let cluster = remote.cluster();
    let ask =
        async |endpoint: &String| cluster.only(endpoint).json(method.clone(), LOG_LEVEL_PATH, body.as_ref()).await;
    let answers = join_all(cluster.endpoints().iter().map(ask)).await;
    let (mut rows, mut failures) = (Vec::new(), Vec::new());
    for (endpoint, answer) in cluster.endpoints().iter().zip(answers) {
        match answer {
            Ok(answer) => rows.push(Row { endpoint, answer }),
            Err(error) => failures.push(format!("{endpoint}: {}", quorate_logging::harmless(&error.to_string()))),
        }
    }
    if !rows.is_empty() {
        remote.output.print(&rows, || table(&rows).lines())?;
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

fn table(rows: &[Row<'_>]) -> Table {
    let mut table = Table::new(&[left("endpoint"), left("level"), left("then")]);
    for Row { endpoint, answer: LogLevel { level, configured, left_ms } } in rows {
        let then = match left_ms {
            Some(ms) => format!("{} in {}", configured.name(), duration::approximate(Duration::from_millis(*ms))),
            None if level != configured => format!("{} after a restart", configured.name()),
            None => String::new(),
        };
        table.row(&[endpoint, &level.name(), &then]);
    }
    table
}
