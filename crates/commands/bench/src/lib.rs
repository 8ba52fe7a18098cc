//! `quorate bench`: puts a load on any server with etcd's API, and measures it.
//!
//! | file         | what it does                                                   |
//! |--------------|----------------------------------------------------------------|
//! | `connection` | gRPC with as little CPU as HTTP/2 allows                       |
//! | `folder`     | keeps a run under a prefix of its own, and deletes its keys    |
//! | `plan`       | draws keys, values and requests, all from one seed             |
//! | `load`       | runs clients, in a closed or an open loop                      |
//! | `watch`      | measures how late events arrive, with many watchers            |
//! | `report`     | percentiles, errors by kind, and CPU, as text or JSON          |
//!
//! Two rules keep the figures honest. With `--rate`, a latency counts from the moment at which the request was *due*, so a server that
//! stalls is charged for every request that queued meanwhile. And each result includes the client's own CPU: where that is near the number
//! of threads, the measurement shows the limit of the client, not of the server.

pub mod connection;
mod folder;
mod load;
mod plan;
mod report;
mod watch;

use std::time::Duration;

use quorate_command_line::{Endpoints, Output, aside};
use quorate_timing::duration::number_of_seconds;
use tokio::signal::unix::{Signal, SignalKind, signal};

use connection::{CallError, Link};
use folder::Folder;

pub use report::{Latency, Report};

/// Puts a load on a server of etcd's API and prints what it did.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "Examples:
  quorate bench put --clients 64 --duration 10s
  quorate bench get --serializable --clients 1000 --connections 100
  quorate bench mixed --writes-percent 10 --rate 5000
  quorate bench login --user app:secret --cacert ca.crt
  quorate bench watch --clients 100 --rate 200 --output json
  quorate bench fill --keys 1000000 --keep && quorate bench get --keys 1000000 --no-fill

All keys begin with --prefix and `quorate-bench/`; no other key is read or written. They are deleted at the end, also after Ctrl-C.
Their old versions take space until the store is compacted.")]
pub struct BenchArgs {
    /// What to do.
    #[arg(value_enum)]
    pub workload: Workload,
    /// Where to; connections are spread over them.
    #[command(flatten)]
    pub endpoints: Endpoints,
    /// How many clients, each with one request in flight (for `watch`: how many watchers).
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub clients: u32,
    /// How many connections; by default one a client, but at most 16.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub connections: Option<u32>,
    /// Threads of the load generator, each with a runtime of its own.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub threads: u16,
    /// How long.
    #[arg(long = "duration", alias = "duration-s", default_value = "5s", value_parser = number_of_seconds)]
    pub duration_s: f64,
    /// How many requests, in place of a duration.
    #[arg(long)]
    pub count: Option<u64>,
    /// Requests a second over all clients, sent when they are due; by default each client sends the next one at once.
    #[arg(long)]
    pub rate: Option<f64>,
    /// How many different keys.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..=100_000_000))]
    pub keys: u64,
    /// What all keys begin with, to load one keyspace.
    #[arg(long, default_value = "")]
    pub prefix: String,
    /// Bytes of a key, without the prefix.
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u16).range(8..=4096))]
    pub key_bytes: u16,
    /// Bytes of a value.
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u32).range(16..=1_048_576))]
    pub value_bytes: u32,
    /// Keys that one `range` reads.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    pub range_keys: u64,
    /// Read what the node that answers has, which may be behind other nodes.
    #[arg(long)]
    pub serializable: bool,
    /// Writes among the requests of `mixed`.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u8).range(0..=100))]
    pub writes_percent: u8,
    /// How long to wait for an answer.
    #[arg(long = "patience", alias = "patience-s", default_value = "10s", value_parser = number_of_seconds)]
    pub patience_s: f64,
    /// The seed of all random choices: the same seed makes the same requests.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Do not write all keys before a workload that reads: use those that a run with --keep has left, and leave them.
    #[arg(long)]
    pub no_fill: bool,
    /// Do not delete the keys at the end. They are under --prefix and `quorate-bench/kept/`.
    #[arg(long, env = "QUORATE_BENCH_KEEP")]
    pub keep: bool,
    /// How to print the result.
    #[arg(long, short, short_alias = 'w', alias = "write-out", value_enum, default_value_t = Output::Text)]
    pub output: Output,
}

/// What the clients do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Workload {
    /// Write a random key.
    Put,
    /// Write the keys one after the other, each once. With --keep, this fills a store.
    Fill,
    /// Read a random key.
    Get,
    /// Write a random key, unless another client has written it since this one last read it. In that case, read it.
    Cas,
    /// Read several consecutive keys.
    Range,
    /// Read and write random keys.
    Mixed,
    /// Write, and measure the time until each watcher has the event.
    Watch,
    /// Log in as --user, again and again.
    Login,
}

/// Why there is no result.
#[derive(Debug, thiserror::Error)]
pub enum BenchError {
    /// An argument is invalid. Nothing was sent.
    #[error("{0}")]
    Argument(String),
    /// The keys could not all be written beforehand. Some may have been.
    #[error(
        "cannot write all keys at first: {0}; `bench fill --keep` writes them one by one, and `--no-fill` goes on with what is there"
    )]
    Prepare(#[source] CallError),
    /// A connection to an endpoint or a watch on it could not be opened. Nothing was measured.
    #[error("cannot start: {0}")]
    Start(#[source] CallError),
    /// The system refused a thread or a runtime. Nothing was measured.
    #[error("cannot start a thread: {0}")]
    Thread(#[from] std::io::Error),
}

impl BenchArgs {
    /// The number of connections, at most one for each client.
    fn connection_count(&self) -> u32 {
        self.connections.unwrap_or(self.clients.min(16)).min(self.clients)
    }

    /// The number of threads, at most one for each connection.
    fn thread_count(&self) -> u32 {
        u32::from(self.threads).min(self.connection_count())
    }

    fn link(&self, endpoint: &str) -> Link {
        Link::secured(endpoint, self.endpoints.credentials.clone())
    }

    fn request_timeout(&self) -> Duration {
        Duration::from_secs_f64(self.patience_s)
    }

    fn check(&self) -> Result<(), BenchError> {
        let positive = |name: &str, value: f64, most: f64| match value > 0.0 && value <= most {
            true => Ok(()),
            false => Err(BenchError::Argument(format!("--{name} is {value}: give more than 0 and at most {most}"))),
        };
        positive("duration", self.duration_s, 86_400.0)?;
        positive("patience", self.patience_s, 3_600.0)?;
        self.rate.map_or(Ok(()), |rate| positive("rate", rate, 10_000_000.0))?;
        if self.endpoints.iter().any(|endpoint| !endpoint.contains(':')) {
            return Err(BenchError::Argument("--endpoints: give each as host:port".into()));
        }
        if self.workload == Workload::Login && self.endpoints.credentials.login().is_none() {
            return Err(BenchError::Argument("`login` needs --user NAME:PASSWORD".into()));
        }
        if self.workload == Workload::Range && self.range_keys > self.keys {
            return Err(BenchError::Argument("--range-keys is more than --keys".into()));
        }
        Ok(())
    }
}

/// Runs `quorate bench`: measures, prints the result, and deletes the keys.
///
/// # Errors
/// See [`BenchError`], or why the result could not be printed. A failed request is no error here: the report counts it.
pub async fn run(args: BenchArgs) -> anyhow::Result<()> {
    args.check()?;
    let (stopper, stopped) = tokio::sync::watch::channel(());
    let stop = Stop(stopped);
    if args.workload == Workload::Login {
        return print(&measure(args.clone(), stop).await?, args.output); // it has no keys
    }
    let folder = Folder::choose(&args).await?;
    let mut measuring = Box::pin(measure(BenchArgs { prefix: folder.prefix.clone(), ..args.clone() }, stop));
    if folder.is_kept {
        return print(&measuring.await?, args.output);
    }

    let mut signals = Signals::listen()?;
    let ended = tokio::select! {
        outcome = &mut measuring => Ended::Measured(outcome),
        kind = signals.next() => Ended::Interrupted(kind),
    };
    drop(stopper);
    let clean_up = async {
        if matches!(ended, Ended::Interrupted(_)) {
            aside("deleting the keys of this run; Ctrl-C again leaves them");
            // A write that is still in flight would land after the deletion.
            drop(measuring.await);
        }
        folder.remove(&args).await;
    };
    tokio::select! {
        () = clean_up => {}
        _ = signals.next() => aside(&format!("warning: the keys of this run are left. {}", folder.advice())),
    }
    match ended {
        Ended::Measured(outcome) => print(&outcome?, args.output),
        Ended::Interrupted(kind) => std::process::exit(128 + kind.as_raw_value()), // as shells report a signal
    }
}

/// How a run has ended.
enum Ended {
    Measured(Result<Report, BenchError>),
    Interrupted(SignalKind),
}

/// The signals that ask a program to end.
struct Signals {
    interrupt: Signal,
    terminate: Signal,
}

impl Signals {
    fn listen() -> std::io::Result<Self> {
        Ok(Self { interrupt: signal(SignalKind::interrupt())?, terminate: signal(SignalKind::terminate())? })
    }

    async fn next(&mut self) -> SignalKind {
        tokio::select! {
            _ = self.interrupt.recv() => SignalKind::interrupt(),
            _ = self.terminate.recv() => SignalKind::terminate(),
        }
    }
}

/// Tells the threads of a run to send no further request. It is requested by dropping the sender.
#[derive(Clone)]
struct Stop(tokio::sync::watch::Receiver<()>);

impl Stop {
    fn is_requested(&self) -> bool {
        self.0.has_changed().is_err()
    }

    /// Sleeps until `due`, or until a stop is requested.
    async fn sleep_until(&self, due: std::time::Instant) {
        let mut stopped = self.0.clone();
        let _ = tokio::time::timeout_at(due.into(), stopped.changed()).await; // the caller asks which it was
    }
}

/// Runs the workload on the keys that begin with `args.prefix`. Its threads have their own runtimes, and the caller's runtime only waits.
async fn measure(args: BenchArgs, stop: Stop) -> Result<Report, BenchError> {
    let fills = matches!(args.workload, Workload::Get | Workload::Cas | Workload::Range | Workload::Mixed);
    if fills && !args.no_fill {
        plan::fill(&args, &stop).await?;
    }
    let load = tokio::task::spawn_blocking(move || match args.workload {
        Workload::Watch => watch::run(&args, &stop),
        _ => load::run(&args, &stop),
    });
    load.await.unwrap_or_else(|_| Err(BenchError::Argument("the load stopped without a result".into())))
}

fn print(report: &Report, output: Output) -> anyhow::Result<()> {
    output.print(report, || report.lines())
}
