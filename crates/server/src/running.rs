//! A node that runs, and the order in which it stops.

use std::time::{Duration, Instant};

use anyhow::Context;
use futures_util::future::LocalBoxFuture;
use quorate_node::keyspace::{Directory, Keyspace, Message};
use quorate_node::membership::Membership;
use quorate_runtime::net::Exchange;
use quorate_workflow_host::Workflows;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::journal;

/// How long calls may go on after the node was told to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the node waits for others to take its places, beyond `failover_min_ms`, for which its leases last. Without a majority they never do.
const RELIEF_TIMEOUT: Duration = Duration::from_secs(1);

/// The parts that a node waits for.
pub(crate) struct Running {
    pub first_loop: LocalBoxFuture<'static, anyhow::Result<()>>,
    /// The handle to the first loop, which has the client of the `_system` log.
    pub system: Keyspace,
    pub exchange: Exchange<Message>,
    pub directory: watch::Receiver<Directory>,
    pub membership: Membership,
    pub workflows: Workflows,
    /// What the node's own file says. The cluster's setting comes first.
    pub failover_min: Duration,
    /// Ends only when gossip fails.
    pub gossip: LocalBoxFuture<'static, anyhow::Result<()>>,
    /// Ends only when the data folder is gone.
    pub sampler: LocalBoxFuture<'static, anyhow::Result<()>>,
    /// Ends when all gateways have ended, or one has failed.
    pub gateway: JoinHandle<std::io::Result<()>>,
    /// The threads of the gateways, if there are several.
    pub threads: Vec<std::thread::JoinHandle<()>>,
    /// Runs the loops of all keyspaces but the first.
    pub supervisor: JoinHandle<()>,
    pub stop_gateways: watch::Sender<bool>,
    pub stop_loops: watch::Sender<bool>,
}

impl Running {
    /// Runs the first loop until `stop` ends with its reason or a part fails, and then stops all parts.
    pub async fn run(mut self, stop: impl Future<Output = &'static str>) -> anyhow::Result<()> {
        let outcome = tokio::select! {
            outcome = &mut self.first_loop => outcome,
            outcome = &mut self.gateway => {
                outcome.context("the gateway broke").and_then(|outcome| outcome.context("the gateway failed"))
            }
            outcome = &mut self.gossip => outcome,
            outcome = &mut self.sampler => outcome,
            reason = stop => {
                journal::on_stop(self.membership.me().0, reason);
                // 1. The ports refuse new connections, streams end, and running calls get their answers.
                // 2. Only then does it give up its places and its leads: a write that is under way at a member which is removed may never
                //    learn its outcome. It works on until the others go on without it.
                // 3. The calls of workflows that it has begun finish, while the next heads begin the new ones.
                // 4. The log writes what waits.
                let told = Instant::now();
                self.stop_gateways.send_replace(true);
                let drained = async {
                    let _ = timeout(STOP_TIMEOUT, &mut self.gateway).await; // calls that are not done by then are cut off
                    self.exchange.announce_stop();
                    let me = self.membership.me();
                    let lease = self.directory.borrow().state.settings.failover_min().unwrap_or(self.failover_min);
                    let relieved = self.directory.wait_for(|it| !it.state.can_be_relieved(me));
                    let _ = timeout(RELIEF_TIMEOUT + lease, relieved).await;
                    self.workflows.finish_calls(told).await;
                    self.membership.leave().await;
                    self.stop_loops.send_replace(true);
                };
                tokio::join!(drained, &mut self.first_loop).1
            }
        };
        self.stop_gateways.send_replace(true);
        self.stop_loops.send_replace(true);
        if self.supervisor.await.is_err() {
            tracing::error!("the supervisor of keyspaces broke");
        }
        for thread in self.threads {
            if thread.join().is_err() {
                tracing::error!("a gateway thread broke");
            }
        }
        outcome
    }
}
