//! The workers of the demo's state machines. Their effects are keys, so that the tour can see an effect and its undoing. Each may be
//! repeated, as a task can come twice.

use std::time::Duration;

use quorate_client::Client;
use quorate_worker::{Call, StepFunctions};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::Demo;

/// The activity `approve` has no worker, so that one queue waits for the user.
const ACTIVITIES: [&str; 6] = ["reserve", "release", "charge", "refund", "ship", "count"];
/// The longest that a node holds a poll for a task.
const POLL_WAIT: Duration = Duration::from_secs(60);
/// The pause after a refusal.
const PAUSE: Duration = Duration::from_secs(1);

/// Why a task has failed: the name of the error, and its cause.
struct Failure(&'static str, String);

impl From<quorate_client::Error> for Failure {
    /// The workflow tries a task again whose outcome is not known.
    fn from(error: quorate_client::Error) -> Self {
        Self("Quorate.Unknown", error.to_string())
    }
}

pub fn start(demo: &Demo, client: &Client) {
    for activity in ACTIVITIES {
        let (api, client) = (StepFunctions::new(demo.cluster.clone(), |_| {}), client.clone());
        demo.spawn(async move {
            loop {
                if work(&api, &client, activity).await.is_err() {
                    sleep(PAUSE).await; // a fault, or the user has deleted the activity
                }
            }
        });
    }
}

/// Waits for one task, and does it.
async fn work(api: &StepFunctions, client: &Client, activity: &str) -> anyhow::Result<()> {
    let arn = format!("arn:aws:states:us-east-1:000000000000:activity:{activity}");
    let poll = Call::new("GetActivityTask", json!({ "activityArn": arn, "workerName": "demo" })).waiting(POLL_WAIT);
    let task = api.send(&poll).await?;
    let Some(token) = task["taskToken"].as_str().filter(|token| !token.is_empty()) else { return Ok(()) };
    let input = serde_json::from_str(task["input"].as_str().unwrap_or_default())?;
    let report = match perform(client, activity, &input).await {
        Ok(output) => Call::new("SendTaskSuccess", json!({ "taskToken": token, "output": output.to_string() })),
        Err(Failure(error, cause)) => {
            Call::new("SendTaskFailure", json!({ "taskToken": token, "error": error, "cause": cause }))
        }
    };
    api.send(&report).await?;
    Ok(())
}

async fn perform(client: &Client, activity: &str, input: &Value) -> Result<Value, Failure> {
    let text = |name: &str| input[name].as_str().unwrap_or("unnamed");
    let reservation = format!("orders/reservations/{}", text("order"));
    let payment = format!("ledger/payments/{}", text("order"));
    Ok(match activity {
        "reserve" => json!({ "revision": client.put(reservation, text("item")).await? }),
        "release" => json!({ "released": client.delete(reservation).await? }),
        "charge" => json!({ "revision": client.put(payment, input["price_cents"].to_string()).await? }),
        "refund" => json!({ "refunded": client.delete(payment).await? }),
        "count" => json!({ "prefix": text("prefix"), "keys": client.entries(text("prefix")).await?.entries.len() }),
        _ if text("to") == "the moon" => {
            return Err(Failure("Shipping.NoCarrier", "no carrier goes to the moon".to_owned()));
        }
        _ => json!({ "shipped": text("item") }),
    })
}
