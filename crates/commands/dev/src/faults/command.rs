//! `quorate fault`: causes and heals the faults of a running `quorate dev`.

use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use http::Method;
use quorate_cluster_client::Repeat;
use quorate_command_line::{Line, Remote, node_number};
use quorate_timing::duration;
use serde_json::Value;

use super::{Direction, Fault, Kind};
use crate::control::{ANSWER_GRACE, FAULTS_PATH, FaultList};

/// What to do to a node.
#[derive(clap::Subcommand, Debug)]
#[command(after_help = "Examples:
  quorate fault kill 2 --for 10s
  quorate fault cut 3 && quorate events --follow
  quorate fault heal

Only a cluster of `quorate dev` has faults. They end when it does.")]
pub enum FaultCommand {
    /// Kill a node with SIGKILL. It starts again when it is healed.
    #[command(after_help = "Example:
  quorate fault kill 2 --for 10s")]
    Kill(Victim),
    /// Stop a node with SIGSTOP, as a long pause of its machine would.
    #[command(after_help = "Example:
  quorate fault pause 2 --for 3s")]
    Pause(Victim),
    /// Make each sync of a node's logs take longer.
    #[command(after_help = "Example:
  quorate fault slow-disk 2 --by 500ms")]
    SlowDisk {
        /// Which node, and for how long.
        #[command(flatten)]
        victim: Victim,
        /// How much longer; at most 10s.
        #[arg(long, default_value = "300ms", value_parser = duration::parse)]
        by: Duration,
    },
    /// Delay all that a node and the other nodes send to each other.
    #[command(after_help = "Example:
  quorate fault slow-network 3 --by 40ms      as if it stood on another continent")]
    SlowNetwork {
        /// Which node, and for how long.
        #[command(flatten)]
        victim: Victim,
        /// The delay of each way; at most 10s.
        #[arg(long, default_value = "50ms", value_parser = duration::parse)]
        by: Duration,
    },
    /// Cut a node off from other nodes. Clients still reach it.
    #[command(after_help = "Examples:
  quorate fault cut 3
  quorate fault cut 1 --peer 2 --only outgoing    nothing from node 1 reaches node 2")]
    Cut {
        /// Which node, and for how long.
        #[command(flatten)]
        victim: Victim,
        /// Only from this node.
        #[arg(long, value_name = "NODE", value_parser = node_number)]
        peer: Option<u32>,
        /// Lose only this direction.
        #[arg(long, value_enum, value_name = "DIRECTION")]
        only: Option<Direction>,
    },
    /// End the faults of a node, or all.
    #[command(after_help = "Examples:
  quorate fault heal 2
  quorate fault heal")]
    Heal {
        /// The node's number.
        #[arg(value_parser = node_number)]
        node: Option<u32>,
    },
    /// List the faults that are in force.
    #[command(after_help = "Example:
  quorate fault list --output json")]
    List,
}

/// Which node, and for how long.
#[derive(clap::Args, Debug)]
pub struct Victim {
    /// The node's number.
    #[arg(value_parser = node_number)]
    node: u32,
    /// End the fault after this time. By default it lasts until it is healed.
    #[arg(long = "for", value_name = "TIME", value_parser = duration::parse)]
    duration: Option<Duration>,
}

impl Victim {
    fn with(self, kind: Kind) -> Fault {
        let duration_ms = self.duration.map(milliseconds);
        Fault { kind, node: self.node, delay_ms: None, peer: None, only: None, duration_ms }
    }
}

fn milliseconds(time: Duration) -> u64 {
    time.as_millis().try_into().unwrap_or(u64::MAX)
}

/// Runs `quorate fault`. Each verb prints the faults that are in force afterwards.
pub async fn fault(remote: &Remote, command: FaultCommand) -> anyhow::Result<()> {
    mode(remote)
        .await?
        .context("only a cluster of `quorate dev` has faults, and this one runs under `quorate serve`")?;
    let list = match command {
        FaultCommand::Kill(victim) => cause(remote, victim.with(Kind::Kill)).await?,
        FaultCommand::Pause(victim) => cause(remote, victim.with(Kind::Pause)).await?,
        FaultCommand::SlowDisk { victim, by } => {
            cause(remote, Fault { delay_ms: Some(milliseconds(by)), ..victim.with(Kind::SlowDisk) }).await?
        }
        FaultCommand::SlowNetwork { victim, by } => {
            cause(remote, Fault { delay_ms: Some(milliseconds(by)), ..victim.with(Kind::SlowNetwork) }).await?
        }
        FaultCommand::Cut { victim, peer, only } => {
            cause(remote, Fault { peer, only, ..victim.with(Kind::Cut) }).await?
        }
        FaultCommand::Heal { node } => {
            let path = node.map_or_else(|| FAULTS_PATH.to_owned(), |node| format!("{FAULTS_PATH}/{node}"));
            remote.http(Method::DELETE, &path, None::<&()>).await?
        }
        FaultCommand::List => remote.http_get(FAULTS_PATH).await?,
    };
    remote.output.print(&list, || lines(&list))
}

async fn cause(remote: &Remote, fault: Fault) -> anyhow::Result<FaultList> {
    let list: FaultList = remote.http(Method::POST, FAULTS_PATH, Some(&fault)).await?;
    if fault.kind.stops_node() && fault.node == list.asked {
        tokio::time::sleep(2 * ANSWER_GRACE).await; // the next command of a script must find the fault in force
        if fault.kind == Kind::Kill {
            // On a busy machine the node may still live. `dev` takes no further request before the kill, so this one ends after it.
            let _ = remote.cluster().http(Method::GET, FAULTS_PATH, Bytes::new(), Repeat::Never).await;
        }
    }
    Ok(list)
}

fn lines(list: &FaultList) -> Vec<Line> {
    if list.faults.is_empty() {
        return vec!["there are no faults".into()];
    }
    let line = |fault: &Fault| match fault.duration_ms {
        Some(left_ms) => format!("{fault}, for {}", duration::approximate(Duration::from_millis(left_ms))),
        None => fault.to_string(),
    };
    list.faults.iter().map(|shown| line(&shown.fault).into()).collect()
}

/// `plain` or `demo` for a cluster of `quorate dev`, and `None` for any other.
pub async fn mode(remote: &Remote) -> anyhow::Result<Option<String>> {
    let caller: Value = remote.http_get("/v1/whoami").await?;
    Ok(caller["dev"].as_str().map(str::to_owned))
}
