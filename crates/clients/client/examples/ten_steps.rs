//! The load of `bench/workflows/peers.py`: `ten_steps ENDPOINT WARM_UP_S` starts executions of the machine `ten`, and is the worker of their ten
//! tasks on the activity `step`. Its standard input and output are those of `bench/workflows/peers/closed_load.py`.

use std::error::Error;
use std::sync::Arc;
use std::time::{Duration, Instant};

use http::Method;
use quorate_client::Client;
use quorate_client::http::Connections;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::Notify;
use tokio::task::JoinSet;

const STEPS: u64 = 10;
const PATIENCE: Duration = Duration::from_secs(60);

type Failed = Box<dyn Error + Send + Sync>;

#[derive(Serialize, Deserialize)]
struct Counter {
    client: usize,
    count: u64,
}

struct Load {
    endpoint: String,
    connections: Connections,
    /// For each client, the signal that the last task of its execution has run.
    last_steps: Vec<Notify>,
    /// When to begin counting, to end counting, and to stop.
    times: [Instant; 3],
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Failed> {
    let endpoint = std::env::args().nth(1).ok_or("name a node")?;
    let warm_up_s: f64 = std::env::args().nth(2).ok_or("name the seconds of the warm-up")?.parse()?;
    println!("ready");
    let line = std::io::stdin().lines().next().ok_or("there is no input")??;
    let numbers: Vec<f64> = line.split(' ').map(str::parse).collect::<Result<_, _>>()?;
    let [clients, begin, end, stop] = numbers[..] else { return Err("the input has four numbers".into()) };
    let (clients, now) = (clients as usize, Instant::now());
    // The input is sent at the beginning of the warm-up.
    let times = [begin, end, stop].map(|time| now + Duration::from_secs_f64(warm_up_s + time - begin));
    let worker = Client::new([&endpoint]).worker().concurrency(clients);
    let last_steps = (0..clients).map(|_| Notify::new()).collect();
    let load = Arc::new(Load { endpoint, connections: Connections::default(), last_steps, times });

    let shared = Arc::clone(&load);
    let worker = worker.activity("step", move |Counter { client, count }, _| {
        if count + 1 == STEPS {
            shared.last_steps[client].notify_one();
        }
        async move { Ok(Counter { client, count: count + 1 }) }
    });
    let running: JoinSet<_> = (0..clients).map(|client| Arc::clone(&load).run_client(client)).collect();
    let mut reports = Vec::new();
    worker.run_until(async { reports = running.join_all().await }).await?;
    let times: Vec<_> = reports.into_iter().collect::<Result<_, _>>()?;
    println!("{}", json!({"failed": 0, "ms": times.concat()}));
    Ok(())
}

impl Load {
    /// Returns the milliseconds of each execution that ended in the measured time. One that does not succeed is an error.
    async fn run_client(self: Arc<Self>, client: usize) -> Result<Vec<f64>, Failed> {
        let [begin, end, stop] = self.times;
        let mut times = Vec::new();
        while Instant::now() < stop {
            let sent = Instant::now();
            let start = json!({"input": Counter { client, count: 0 }}).to_string();
            let started = self.ask(Method::POST, "/v1/workflows/ten/executions", start).await?;
            let arn = started["executionArn"].as_str().ok_or_else(|| started.to_string())?;
            self.last_steps[client].notified().await;
            let described = self.ask(Method::GET, &format!("/v1/executions/{arn}?wait=30s"), String::new()).await?;
            let output = described["output"].as_str().ok_or_else(|| described.to_string())?;
            if serde_json::from_str::<Counter>(output)?.count != STEPS {
                return Err(described.to_string().into());
            }
            let ended = Instant::now();
            if (begin..end).contains(&ended) {
                times.push((ended - sent).as_secs_f64() * 1e3);
            }
        }
        Ok(times)
    }

    async fn ask(&self, method: Method, path: &str, body: String) -> Result<Value, Failed> {
        let answer = self.connections.ask(&self.endpoint, &method, path, body.into(), PATIENCE).await?;
        Ok(serde_json::from_slice(answer.body())?)
    }
}
