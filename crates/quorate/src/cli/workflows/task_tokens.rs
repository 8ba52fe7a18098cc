//! `quorate workflow task`: answers a task that waits for its token.

use serde_json::json;

use super::read_input;
use super::service::{Call, Service};

pub(super) const EXAMPLES: &str = r#"Examples:
  quorate workflow task succeed "$token" '{"approved": true}'
  quorate workflow task fail "$token" --error Rejected --cause 'over the budget'
  quorate workflow task heartbeat "$token""#;

/// What to tell a task.
#[derive(clap::Subcommand, Debug)]
pub enum TaskCommand {
    /// Give the task its result.
    #[command(after_help = EXAMPLES)]
    Succeed {
        /// The task's token.
        #[arg(value_name = "TOKEN")]
        task_token: String,
        /// JSON; `-` is standard input.
        #[arg(default_value = "{}", allow_negative_numbers = true)]
        result: String,
    },
    /// Let the task fail.
    #[command(after_help = EXAMPLES)]
    Fail {
        /// The task's token.
        #[arg(value_name = "TOKEN")]
        task_token: String,
        /// The name of the error, which `Retry` and `Catch` match.
        #[arg(long)]
        error: Option<String>,
        /// Why, for people.
        #[arg(long)]
        cause: Option<String>,
    },
    /// Say that the work goes on, so that `HeartbeatSeconds` begins anew.
    #[command(after_help = EXAMPLES)]
    Heartbeat {
        /// The task's token.
        #[arg(value_name = "TOKEN")]
        task_token: String,
    },
}

pub(super) async fn run(service: &Service, command: TaskCommand) -> anyhow::Result<()> {
    // A repeated answer would find the task gone, and be reported as refused although the first has counted.
    let (call, done) = match command {
        TaskCommand::Succeed { task_token, result } => {
            let request = json!({"taskToken": task_token, "output": read_input(&result)?});
            (Call::new("SendTaskSuccess", request).at_most_once(), "the task has its result")
        }
        TaskCommand::Fail { task_token, error, cause } => {
            let request = json!({"taskToken": task_token, "error": error, "cause": cause});
            (Call::new("SendTaskFailure", request).at_most_once(), "the task has its error")
        }
        TaskCommand::Heartbeat { task_token } => {
            (Call::new("SendTaskHeartbeat", json!({"taskToken": task_token})), "the task still waits")
        }
    };
    service.print(&service.send(&call).await?, [done])
}
