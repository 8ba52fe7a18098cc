//! The instance of a keyspace of registers on quorums: a storage, and the client that sends requests to the storages of all nodes.
//!
//! The `_system` log decides which disks hold the registers, when all nodes have started. A node whose folder was lost, or to which the
//! registers move, asks the log to accept its new disk, and then copies the registers to it.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use quorate_control::swami::{Answer, Command, Refusal, State, Step};
use quorate_protocols::abd;
use quorate_protocols::paxos::log::{Outcome, Request};
use quorate_runtime::net::LinkChange;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{broadcast, mpsc};

use super::{KeyspaceInstance, Opened};
use crate::bootstrap::LogStart;
use crate::keyspace::{REQUESTS_LEN_MAX, register_processes, start_new_epoch};
use crate::keyspace::{RegisterAdapter, RegisterLoopRequest, Registers, TickTimer};
use crate::mounts::LocalBackend;

/// The log is rewritten when it has grown by its size limit divided by this number. It has all registers, and nothing else does.
const COMPACTED_SHARE: u64 = 4;
/// How long to wait until all nodes have started. Then the error is reported, and the instance is opened again.
const START_TIMEOUT: Duration = Duration::from_secs(30);

impl KeyspaceInstance {
    pub(super) async fn open_registers(&self) -> anyhow::Result<Opened<RegisterAdapter>> {
        let config = &self.context.config;
        let me = config.node_id();
        let (disk, log_start) = self.open_log().await?;
        let configuration = self.configuration(log_start).await?;
        let mut processes = register_processes(me, self.number, log_start.name, configuration);
        start_new_epoch(&mut processes);
        let (requests, incoming) = mpsc::channel(REQUESTS_LEN_MAX);
        let (reporter, metrics) = (self.move_reporter(), self.metrics.clone());
        let adapter = RegisterAdapter::new(me, self.number, reporter, metrics, config.bounds.quota_bytes);
        let host = self.open_host(disk, config.bounds.log_bytes / COMPACTED_SHARE, processes, adapter, incoming)?;
        tokio::spawn(report_broken_links(self.context.exchange.link_changes(), requests.clone()));
        let backend = LocalBackend::Registers(Registers::new(requests.clone(), config.bounds.request_timeout()));
        let timer = TickTimer::default();
        Ok(Opened { host, backend, requests, tick: || RegisterLoopRequest::Tick, timer, store: None })
    }

    /// The disks that hold the registers. Waits until this node's disk is one of them.
    async fn configuration(&self, log_start: LogStart) -> anyhow::Result<abd::Configuration> {
        let (me, mut directory) = (self.context.config.node_id(), self.context.directory.clone());
        let decided = async {
            loop {
                let state = Arc::clone(&directory.borrow_and_update().state);
                let registers = state.keyspaces.get(&self.number).and_then(|keyspace| keyspace.registers.as_ref());
                let has_disk =
                    |it: &&abd::Configuration| it.storages.get(&me).is_some_and(|disk| disk.name == log_start.name);
                if let Some(registers) = registers.filter(has_disk) {
                    return Ok(registers.clone());
                }
                if let Some(command) = self.disk_request(&state, log_start).filter(|_| registers.is_some()) {
                    match self.context.system.system(Request::Command(command)).await? {
                        // This node is about to receive newer decisions.
                        Outcome::Answer(Answer::Refused(Refusal::Late)) => {}
                        Outcome::Answer(Answer::Refused(refusal)) => return Err(refusal.into()),
                        _ => {}
                    }
                }
                directory.changed().await.context("the node ends")?;
            }
        };
        let decided = tokio::time::timeout(START_TIMEOUT, decided).await;
        decided.map_err(|_| anyhow!("some of its nodes have yet to begin it: are they all up?"))?
    }

    /// The command by which this node asks for a place for its disk, if it is no founder with its first disk.
    fn disk_request(&self, state: &State, log_start: LogStart) -> Option<Command> {
        let (keyspace, node, nonce) = (self.number, self.context.config.node_id(), log_start.name);
        if state.newcomer(keyspace) == Some(node) {
            let at = state.moves.get(&keyspace)?.at;
            return Some(Command::Moved { keyspace, at, step: Step::Took { node, nonce } });
        }
        log_start.is_after_loss.then_some(Command::Replace { keyspace, node, nonce })
    }
}

/// Tells the loop which connections have broken, until the loop ends.
async fn report_broken_links(
    mut changes: broadcast::Receiver<LinkChange>,
    requests: mpsc::Sender<RegisterLoopRequest>,
) {
    loop {
        let change = tokio::select! {
            () = requests.closed() => return,
            change = changes.recv() => change,
        };
        match change {
            // If a report is lost, the client finds out by its timeout.
            Ok(LinkChange { is_up: true, .. }) | Err(RecvError::Lagged(_)) => {}
            Ok(LinkChange { node, .. }) => drop(requests.try_send(RegisterLoopRequest::Unreached(node))),
            Err(RecvError::Closed) => return,
        }
    }
}
