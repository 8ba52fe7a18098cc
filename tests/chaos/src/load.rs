//! The load of a run: starts and stops clients and watchers, and judges their history.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use tokio::task::JoinHandle;

use crate::history::{History, Run};
use crate::judge::{self, Verdict};
use crate::{client, etcdctl, watcher};

/// The settings of the clients.
#[derive(clap::Args, Clone, Debug)]
pub struct LoadArgs {
    /// Clients that read and write.
    #[arg(long, default_value_t = 12)]
    pub clients: u32,
    /// Further clients, which run `etcdctl` for each request.
    #[arg(long, default_value_t = 0)]
    pub etcdctl_clients: u32,
    /// Requests a second of each client.
    #[arg(long, default_value_t = 40.0)]
    pub rate: f64,
    /// Groups of two keys that they read and write.
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub groups: u32,
    /// How long a client waits for an answer before it calls the outcome unknown.
    #[arg(long, default_value_t = 3.0)]
    pub patience_s: f64,
    /// The random seed. The same seed gives the same order of faults, but not the same scheduling of threads.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Where to write the history, one JSON object a line; by default only when it is refused.
    #[arg(long)]
    pub history: Option<PathBuf>,
}

impl LoadArgs {
    fn patience(&self) -> Duration {
        Duration::from_secs_f64(self.patience_s)
    }
}

/// Running clients and watchers.
pub struct Load {
    run: Arc<Run>,
    args: LoadArgs,
    /// The cluster's revision before the run.
    base: i64,
    clients: Vec<JoinHandle<()>>,
    watchers: Vec<JoinHandle<()>>,
}

/// The result of a finished run.
pub struct Ended {
    /// What the clients and watchers recorded.
    pub history: History,
    /// The judge's verdict on the history.
    pub verdict: Verdict,
    args: LoadArgs,
}

impl Load {
    /// Starts the load against `endpoints`.
    ///
    /// # Errors
    /// When the first node does not answer.
    pub async fn start(endpoints: &[String], args: &LoadArgs) -> anyhow::Result<Self> {
        let run = Arc::new(Run::new(endpoints, args.seed, args.groups));
        let base =
            client::revision(&endpoints[0]).await.context("the cluster does not answer before the first fault")?;
        let watchers =
            (0..=endpoints.len()).map(|number| tokio::spawn(watcher::watch(run.clone(), number, base + 1))).collect();
        let mut clients: Vec<_> = (0..args.clients)
            .map(|number| tokio::spawn(client::Client::new(run.clone(), number, args.patience()).run(args.rate)))
            .collect();
        for number in args.clients..args.clients + args.etcdctl_clients {
            clients.push(tokio::spawn(etcdctl::ask_on(run.clone(), number, args.patience())));
        }
        Ok(Self { run, args: args.clone(), base, clients, watchers })
    }

    /// The state that clients and watchers share.
    pub fn run(&self) -> &Arc<Run> {
        &self.run
    }

    /// Stops the load, and judges the history.
    ///
    /// # Errors
    /// When no node answers the final read, despite retries.
    pub async fn end(self) -> anyhow::Result<Ended> {
        self.run.stop();
        for client in self.clients {
            client.await.context("a client stopped")?;
        }
        let finals = client::finals(&self.run).await?;
        let last = finals.iter().map(|state| state.revision).max().unwrap_or(self.base);
        self.run.finish(last);
        for watcher in self.watchers {
            watcher.await.context("a watcher stopped")?;
        }
        let history = self.run.take();
        let verdict = judge::judge(&history, &finals, self.base);
        Ok(Ended { history, verdict, args: self.args })
    }
}

impl Ended {
    /// Prints the verdict, and saves the history if the judge refused it.
    ///
    /// # Errors
    /// When the history was refused, or cannot be saved.
    pub fn print(&self, name: &str) -> anyhow::Result<()> {
        println!("{}", self.verdict.summary);
        if let Some(path) = self.keep()? {
            println!("history: {}", path.display());
        }
        for accusation in &self.verdict.accusations {
            println!("  REFUSED: {accusation}");
        }
        let (passed, failed): (Vec<_>, Vec<_>) = self.verdict.checks().partition(|(_, passed)| *passed);
        println!("{name}: {} passed, {} failed", passed.len(), failed.len());
        if !self.verdict.is_good() {
            bail!("the history is not that of a correct store");
        }
        Ok(())
    }

    /// Saves the history if `--history` was given or the judge refused it, and returns the path.
    fn keep(&self) -> anyhow::Result<Option<PathBuf>> {
        let refused = || (!self.verdict.is_good()).then(|| "chaos-history.jsonl".into());
        let Some(path) = self.args.history.clone().or_else(refused) else { return Ok(None) };
        let file = File::create(&path).with_context(|| format!("cannot write {}", path.display()))?;
        let mut file = BufWriter::new(file);
        for line in self.history.lines() {
            writeln!(file, "{}", line?)?;
        }
        file.flush()?;
        Ok(Some(path))
    }
}
