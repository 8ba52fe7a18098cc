//! A careless program that holds a lock: it writes when it is told to, and does not look whether it still has the lock. The tour pauses
//! it between two writes, which is the accident that fences exist for.
//!
//! It prints one line when it has the lock, and one for each line of its input, which it writes as the value of the key.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, bail};
use quorate_client::{AcquireError, Client, Error};
use quorate_command_line::say;
use rustix::process::Signal;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout};
use tokio::time::sleep;

use crate::demo::program::{Outcome, Program};
use crate::signal;

pub const LOCK: &str = "jobs/invoices";
pub const KEY: &str = "invoices/latest";
/// How long the lock lasts without a word of its holder.
pub const DURATION: Duration = Duration::from_secs(5);
/// The pause after no node has answered.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// What the line begins with that says that the cluster has refused a write because of its fence.
pub const REFUSED: &str = "refused";

/// The flags of the program.
#[derive(clap::Args, Debug)]
pub struct HolderArgs {
    /// Its name, which others see.
    owner: String,
}

/// Runs the program, until its input ends.
pub async fn hold(args: HolderArgs) -> anyhow::Result<()> {
    let client = Client::from_env();
    let lock = loop {
        let wanted = client.lock(LOCK).owner(&args.owner).reason("writes the invoices").duration(DURATION);
        match wanted.acquire().await {
            Err(AcquireError::Unreachable(_)) => sleep(RETRY_PAUSE).await, // the step limits the time
            acquired => break acquired?,
        }
    };
    let fenced = client.fenced(lock.token().context("the lock has no fence")?);
    say!("has the lock, with the fence {}", lock.fence().unwrap_or_default());
    while let Some(value) = tokio::task::spawn_blocking(|| std::io::stdin().lines().next()).await? {
        let value = value?;
        // While a chain replaces a member, the cluster may neither take nor refuse a write. The step limits the time.
        let decided = loop {
            match fenced.put(KEY, value.as_str()).await {
                Err(Error::Unreachable(_) | Error::Unknown(_)) => sleep(RETRY_PAUSE).await,
                decided => break decided,
            }
        };
        match decided {
            Ok(revision) => say!("written at revision {revision}"),
            Err(error @ Error::Lost { .. }) => say!("{REFUSED}: {error}"),
            Err(error) => say!("failed: {error}"),
        }
    }
    lock.unlock().await;
    Ok(())
}

/// The process of the program, as the tour steers it.
pub struct Holder {
    owner: &'static str,
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Holder {
    pub fn start(program: &Program, owner: &'static str) -> anyhow::Result<Self> {
        let mut child = program.command(&["dev-holder", owner]).stdin(Stdio::piped()).spawn()?;
        let lines = BufReader::new(child.stdout.take().expect("it is piped")).lines();
        Ok(Self { owner, child, lines })
    }

    /// Waits until it has the lock.
    pub async fn acquired(&mut self) -> anyhow::Result<Outcome> {
        self.answer(format!("lock {LOCK}")).await
    }

    /// Lets it write, with its fence.
    pub async fn write(&mut self, value: &str) -> anyhow::Result<Outcome> {
        self.child.stdin.as_mut().expect("it is piped").write_all(format!("{value}\n").as_bytes()).await?;
        self.answer(format!("put {KEY} '{value}', with its fence")).await
    }

    pub fn pause(&self) -> Outcome {
        self.send(Signal::STOP, "STOP")
    }

    pub fn resume(&self) -> Outcome {
        self.send(Signal::CONT, "CONT")
    }

    /// Lets it give the lock back and end.
    pub async fn finish(mut self) -> anyhow::Result<()> {
        self.child.wait().await?; // this closes its input
        Ok(())
    }

    fn send(&self, which: Signal, name: &str) -> Outcome {
        signal(&self.child, which);
        let command = format!("kill -{name} {}", self.child.id().unwrap_or_default());
        Outcome { command, has_succeeded: true, printed: String::new() }
    }

    async fn answer(&mut self, asked: String) -> anyhow::Result<Outcome> {
        let Some(printed) = self.lines.next_line().await? else {
            let mut why = String::new();
            self.child.stderr.as_mut().expect("it is piped").read_to_string(&mut why).await?;
            bail!("{} has ended: {why}", self.owner);
        };
        Ok(Outcome { command: format!("{}: {asked}", self.owner), has_succeeded: true, printed })
    }
}
