//! Runs commands of `quorate` against the demo's cluster. The demo and the tour use the commands that a user would type, so that each of
//! their steps can be repeated by hand.

use std::path::PathBuf;
use std::process::Stdio;

use anyhow::{Context, ensure};
use quorate_client::endpoint::ENDPOINTS_VARIABLE;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

/// This program, with the endpoints that it asks.
#[derive(Clone)]
pub struct Program {
    path: PathBuf,
    endpoints: String,
}

/// A command that has ended.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// As a user would type it.
    pub command: String,
    pub has_succeeded: bool,
    /// Standard output, and then standard error.
    pub printed: String,
}

impl Program {
    pub fn new(endpoints: &[String]) -> anyhow::Result<Self> {
        let path = std::env::current_exe().context("cannot find the program itself")?;
        Ok(Self { path, endpoints: endpoints.join(",") })
    }

    /// The same program, which asks these nodes in this order.
    pub fn at(&self, endpoints: &[&str]) -> Self {
        Self { path: self.path.clone(), endpoints: endpoints.join(",") }
    }

    /// A command whose outputs are piped. It dies when its handle is dropped, and when `dev` dies.
    pub fn command(&self, words: &[impl AsRef<str>]) -> Command {
        let mut command = Command::new(&self.path);
        command.args(["guarded", "--"]).arg(&self.path).args(words.iter().map(AsRef::as_ref));
        for name in variables_of_other_clusters() {
            command.env_remove(name);
        }
        command.env(ENDPOINTS_VARIABLE, &self.endpoints).env("NO_COLOR", "1");
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command.process_group(0).kill_on_drop(true); // Ctrl-C is for `dev` alone
        command
    }

    /// Runs a line that is quoted as in a shell, with `input` on its standard input.
    pub async fn feed(&self, line: &str, input: &str) -> anyhow::Result<Outcome> {
        let mut command = self.command(&shell_words::split(line)?);
        let mut child = command.stdin(Stdio::piped()).spawn().context("cannot start a command")?;
        child.stdin.take().expect("it is piped").write_all(input.as_bytes()).await?;
        let output = child.wait_with_output().await?;
        let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).trim_end().to_owned();
        Ok(Outcome { command: format!("quorate {line}"), has_succeeded: output.status.success(), printed })
    }

    /// The same without input.
    pub async fn run(&self, line: &str) -> anyhow::Result<Outcome> {
        self.feed(line, "").await
    }
}

impl Outcome {
    /// Fails unless the command has succeeded.
    pub fn required(self) -> anyhow::Result<Self> {
        ensure!(self.has_succeeded, "`{}` has failed: {}", self.command, self.printed);
        Ok(self)
    }

    /// Whether the command has succeeded, and has printed this text.
    pub fn says(&self, text: &str) -> bool {
        self.has_succeeded && self.printed.contains(text)
    }
}

/// The variables of this process that are meant for another cluster, and must not reach one that `dev` has started.
pub fn variables_of_other_clusters() -> impl Iterator<Item = std::ffi::OsString> {
    let is_ours = |name: &str| name.starts_with("QUORATE_") || name.starts_with("ETCDCTL_");
    std::env::vars_os().map(|(name, _)| name).filter(move |name| name.to_str().is_some_and(is_ours))
}
