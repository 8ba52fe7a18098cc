//! A target that exists for as long as this process renews its lease.
//!
//! After each renewal the process looks at its key. If the key is gone, it writes the key again as it saw it last, so that a weight or a
//! drain that an operator has set survives a lost lease. If the key has another lease, a successor has taken the address, and keeps it.
//!
//! A candidate also has a place in the election of its service, under the same lease, while it has the address and is not drained.
//!
//! A command joins late and leaves early: it is registered when its address accepts connections, and it is told to end only after the
//! proxies have had time to stop sending to it.

use std::convert::Infallible;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, bail};
use futures_util::future::LocalBoxFuture;
use http::Method;
use quorate_cluster_client::{Cluster, Lease};
use quorate_job::{Job, StopSignals};
use quorate_service_catalog::election::candidate_key;
use quorate_service_catalog::stored::{Changed, ServiceRow, target_key};
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::process::Command;
use tokio::time::{sleep, timeout};

use crate::{service_path, target_path};

/// How often to try whether the command listens, and how long one attempt may take.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// The shortest term of a lease.
const TTL_MIN: Duration = Duration::from_secs(2);

/// A target to register.
pub struct Registration<'a> {
    /// Has the service.
    pub cluster: Cluster,
    /// The name of the service.
    pub service: &'a str,
    /// Where proxies reach the target.
    pub address: &'a str,
    /// The target's settings, as `/v1` takes them.
    pub fields: Value,
    /// Whether it campaigns in the election of its service.
    pub campaigns: bool,
    /// How long the target stays when the cluster hears nothing from this process.
    pub ttl: Duration,
    /// How long the command goes on after the target has left.
    pub grace: Duration,
    /// Called with the node's answer and the lease, whenever the target's key was written.
    pub on_registered: &'a dyn Fn(&Changed, i64),
}

impl<'a> Registration<'a> {
    /// Keeps the target registered until SIGINT, SIGTERM or SIGHUP comes, or the `command` that serves it ends. Returns how the command has ended,
    /// unless the signal that it was sent has ended it.
    ///
    /// # Errors
    /// When the cluster refuses the target, the command cannot start, or a second signal has killed the command.
    pub fn run(mut self, command: Option<Command>) -> LocalBoxFuture<'a, anyhow::Result<Option<ExitStatus>>> {
        Box::pin(async move {
            let mut signals = StopSignals::new()?;
            let service: ServiceRow = self.cluster.get_json(&service_path(self.service)).await?;
            let is_probed = command.is_some() && service.settings["protocol"] != "udp";
            let election = service.settings["election"].as_str().filter(|_| self.campaigns);
            if self.campaigns && election.is_none() {
                bail!(
                    "{0} follows no election: `quorate service update {0} --election NAME` gives it one",
                    self.service
                );
            }
            // A refusal is better heard before the command starts.
            let path = format!("{}?lease=1&dry_run=true", target_path(self.service, self.address));
            self.cluster.json::<Value>(Method::PUT, &path, Some(&self.fields)).await?;

            let mut child = command.map(start).transpose()?;
            let mut lease = Lease::new(&self.cluster, self.ttl.max(TTL_MIN));
            let registered = async {
                if is_probed {
                    until_listening(self.address).await;
                }
                self.stay_registered(&mut lease, election).await
            };
            let exited = async {
                match &mut child {
                    Some(child) => child.wait().await,
                    None => std::future::pending().await,
                }
            };
            let status = tokio::select! {
                never = registered => match never {},
                status = exited => Some(status),
                () = signals.next() => None,
            };
            lease.revoke().await;
            match (status, &mut child) {
                (Some(status), _) => Ok(Some(status?)),
                (None, None) => Ok(None),
                (None, Some(child)) => tokio::select! {
                    status = stop(child, self.grace) => Ok(Some(status?).filter(|status| status.code().is_some())),
                    () = signals.next() => bail!("the command was killed"),
                },
            }
        })
    }

    async fn stay_registered(&mut self, lease: &mut Lease, election: Option<&str>) -> Infallible {
        let key = target_key(self.service, self.address);
        let mut was_registered = false;
        loop {
            // The lease, and whether the address is its own.
            let registered = match lease.renew(&key).await {
                Err(error) => Err(error.into()),
                Ok((id, Some(stored))) if stored.lease == id => {
                    if let Ok(seen) = serde_json::from_slice(&stored.value) {
                        self.fields = seen;
                    }
                    Ok((id, true))
                }
                Ok((id, Some(_))) if was_registered => Ok((id, false)), // a successor has the address
                Ok((id, _)) => self.write(&lease.node(), id).await.map(|()| (id, true)),
            };
            was_registered |= registered.is_ok();
            let outcome = match (registered, election) {
                (Ok((id, is_own)), Some(election)) => {
                    let is_willing = is_own && self.fields["draining"] != true && self.fields["weight"] != 0;
                    let key = candidate_key(election, id);
                    let done =
                        if is_willing { self.campaign(lease, &key, id).await } else { self.resign(lease, &key).await };
                    done.with_context(|| format!("in the election {election}"))
                }
                (registered, _) => registered.map(drop),
            };
            lease.pause(outcome.err().map(|why| format!("{why:#}"))).await;
        }
    }

    /// Joins the queue of the election, unless the lease `id` has its place there.
    async fn campaign(&self, lease: &mut Lease, key: &str, id: i64) -> anyhow::Result<()> {
        if matches!(lease.renew(key).await?, (renewed, None) if renewed == id) {
            lease.put(key, self.address.to_owned()).await?;
            tracing::info!("campaigning as {key}");
        }
        Ok(())
    }

    async fn resign(&self, lease: &mut Lease, key: &str) -> anyhow::Result<()> {
        if let (_, Some(_)) = lease.renew(key).await? {
            let (node, path) = (lease.node(), format!("/v1/kv/{}", quorate_client::api::encoded(key)));
            let answer = timeout(self.ttl / 2, node.json::<Value>(Method::DELETE, &path, None::<&Value>)).await;
            answer.context("the node does not answer")??;
            tracing::info!("left the election");
        }
        Ok(())
    }

    /// Writes the target's key through `/v1`, which validates it.
    async fn write(&self, node: &Cluster, lease: i64) -> anyhow::Result<()> {
        let path = format!("{}?lease={lease:x}", target_path(self.service, self.address));
        let answer = timeout(self.ttl / 2, node.json(Method::PUT, &path, Some(&self.fields))).await;
        let changed = answer.context("the node does not answer")??;
        (self.on_registered)(&changed, lease);
        Ok(())
    }
}

fn start(mut command: Command) -> anyhow::Result<Job> {
    // In a process group of its own, the command does not get the terminal's Ctrl-C before the target has left.
    Job::start(command.process_group(0).stdin(Stdio::null())).context("cannot run the command")
}

async fn until_listening(address: &str) {
    let connect = async || match quorate_service_catalog::socket_path(address) {
        Some(path) => tokio::net::UnixStream::connect(path).await.map(drop),
        None => TcpStream::connect(address).await.map(drop),
    };
    while !matches!(timeout(PROBE_TIMEOUT, connect()).await, Ok(Ok(()))) {
        sleep(PROBE_INTERVAL).await;
    }
}

async fn stop(job: &mut Job, grace: Duration) -> std::io::Result<ExitStatus> {
    match timeout(grace, job.wait()).await {
        Ok(ended) => ended,
        Err(_) => job.stop(Duration::MAX).await,
    }
}
