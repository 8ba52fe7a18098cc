//! A worker for the activity `charge`, which runs until Ctrl-C.

use quorate_client::worker::{Failure, Task};
use quorate_client::{Client, Error};
use serde::Deserialize;

#[derive(Deserialize)]
struct Order {
    cents: u64,
}

async fn charge(order: Order, task: Task) -> Result<String, Failure> {
    if order.cents > 10_000 {
        return Err(Failure::refused("CardDeclined", "the limit is 100.00"));
    }
    Ok(format!("receipt {}", task.operation_id()))
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let worker = Client::from_env().worker().activity("charge", charge).concurrency(16);
    worker.run_until(tokio::signal::ctrl_c()).await
}
