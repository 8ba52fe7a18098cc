//! Starts the process of a node for `quorate dev`, and prints its log.

use std::io::Write as _;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Context;
use quorate_command_line::{harmless, log};
use quorate_node::bootstrap;
use serde_json::{Map, Value};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, ChildStderr, Command};
use tokio::task::JoinHandle;

use super::line::DevEnd;

/// Starts the process of a node.
pub(super) struct Launcher {
    pub config: PathBuf,
    /// This file exists once the cluster was ready. From then on, a data folder that is missing was lost, and is not new.
    pub founded: PathBuf,
    /// Whether to print everything that nodes log. Before the cluster is ready and while it stops, only warnings and errors are printed.
    pub prints_all: Arc<AtomicBool>,
    pub line: DevEnd,
    /// In the demo, the way to the machines of JLB: see `tunnel`.
    pub gate: Option<SocketAddr>,
}

impl Launcher {
    pub fn start(&self, name: &str) -> anyhow::Result<(Child, JoinHandle<()>)> {
        let program = std::env::current_exe().context("cannot find the program itself")?;
        let was_told = self.config.parent().is_some_and(bootstrap::was_told);
        let (ours, theirs) = UnixStream::pair().context("cannot make a line to a node")?;
        let mut child = Command::new(&program)
            .arg("dev-node")
            .args(self.gate.map(|gate| format!("--demo-gate={gate}")))
            .arg("--config")
            .arg(&self.config)
            .args((!was_told && !self.founded.exists()).then_some("--found"))
            // Variables that are meant for an etcd on this machine must not change these nodes.
            .env_clear()
            .envs(std::env::vars_os().filter(|(name, _)| !name.as_encoded_bytes().starts_with(b"ETCD_")))
            .envs(log::variables())
            .stdin(OwnedFd::from(theirs))
            .stdout(Stdio::null()) // a node logs to standard error
            .stderr(Stdio::piped())
            .process_group(0) // Ctrl-C is for `dev` alone, which then stops the nodes in good order
            .kill_on_drop(true)
            .spawn()
            .with_context(|| format!("cannot start {}", program.display()))?;
        tokio::task::spawn_local(self.line.clone().serve(ours));
        let log = child.stderr.take().expect("it is piped");
        Ok((child, tokio::spawn(print_log(log, name.to_owned(), Arc::clone(&self.prints_all)))))
    }
}

/// Prints each line of a node's log, with the node's name. While the cluster starts or stops, it is no news that nodes find or
/// lose each other, so only warnings and errors are printed.
pub(super) async fn print_log(log: ChildStderr, name: String, prints_all: Arc<AtomicBool>) {
    let mut lines = BufReader::new(log).split(b'\n');
    while let Ok(Some(line)) = lines.next_segment().await {
        let line = String::from_utf8_lossy(&line);
        let (line, is_info) = named(&line, &name);
        if prints_all.load(Ordering::Relaxed) || !is_info {
            // If nobody reads our output any more, the node must not wait for that.
            let _ = std::io::stderr().write_all(line.as_bytes());
        }
    }
}

/// The line with the name of its process, and whether its level is `info`. JSON stays JSON.
fn named(line: &str, name: &str) -> (String, bool) {
    let Ok(mut object) = serde_json::from_str::<Map<String, Value>>(line) else {
        return (format!("{name}  {line}\n"), line.contains(" INFO "));
    };
    let is_info = object.get("level").is_some_and(|level| level == "info");
    object.insert("process".to_owned(), name.into());
    (format!("{}\n", harmless(&Value::from(object).to_string())), is_info)
}
