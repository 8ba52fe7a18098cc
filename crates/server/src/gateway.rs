//! The gateways of a node. Each has a thread and a frontend of its own, and all share the port for clients.

use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use quorate_frontend::{Cluster, Frontend, Limits, Member, NodeParts, RequestLimits, serve_nodes};
use quorate_gateway::v1::respondent;
use quorate_gateway::{Listener, serve as serve_gateway};
use quorate_node::config::{Config, GossipKey, MemberConfig};
use quorate_node::keyspace::{Keyspace, Message};
use quorate_node::metrics::Metrics;
use quorate_runtime::net::Exchange;
use quorate_workflow_host::Workflows;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use crate::exposure;

/// Ends when the gateways have ended.
type Serving = LocalBoxFuture<'static, io::Result<()>>;

/// What a gateway needs, on any thread.
#[derive(Clone)]
pub(crate) struct GatewayParts {
    pub keyspace: Keyspace,
    pub cluster: Cluster,
    pub limits: Limits,
    pub metrics: Arc<Metrics>,
    pub exchange: Exchange<Message>,
    pub node: NodeParts,
}

impl GatewayParts {
    pub fn frontend(&self) -> Frontend {
        let node = self.node.clone();
        Frontend::new(self.keyspace.clone(), self.cluster.clone(), self.limits.clone(), Arc::clone(&self.metrics), node)
    }

    /// Serves clients and other nodes until the node is stopped.
    fn serve(
        &self,
        clients: Vec<Listener>,
        frontend: Frontend,
        workflows: Workflows,
    ) -> impl Future<Output = io::Result<()>> + use<> {
        let respondent = respondent(frontend.clone(), Some(workflows.clone()));
        let nodes = serve_nodes(frontend.clone(), respondent, self.exchange.clone()).map(Ok);
        let clients = serve_gateway(clients, frontend, Some(workflows));
        async move { tokio::try_join!(clients, nodes).map(drop) }
    }

    /// Starts a gateway for each list of `listeners`. A single one shares this thread with the first loop, which saves each request two switches of threads.
    /// Several leave the thread to the loop, which all of them wait for. The future ends when all have ended, or one has failed.
    pub fn start(
        &self,
        mut listeners: Vec<Vec<Listener>>,
        frontend: Frontend,
        workflows: Workflows,
    ) -> anyhow::Result<(Serving, Vec<JoinHandle<()>>)> {
        if listeners.len() == 1 {
            return Ok((self.serve(listeners.remove(0), frontend, workflows).boxed_local(), Vec::new()));
        }
        let (mut threads, mut outcomes) = (Vec::new(), FuturesUnordered::new());
        for listener in listeners {
            let (parts, workflows) = (self.clone(), workflows.clone());
            let (ended, outcome) = oneshot::channel();
            let serve = move || drop(ended.send(parts.block_on_serving(listener, workflows)));
            threads.push(std::thread::Builder::new().name("gateway".to_owned()).spawn(serve)?);
            outcomes.push(outcome);
        }
        let serving = async move {
            let mut background = JoinSet::new(); // the node's own tasks use this frontend
            background.spawn(async move { frontend.run().await });
            while let Some(outcome) = outcomes.next().await {
                outcome.map_err(|_| io::Error::other("its thread broke"))??;
            }
            Ok(())
        };
        Ok((serving.boxed_local(), threads))
    }

    fn block_on_serving(&self, clients: Vec<Listener>, workflows: Workflows) -> io::Result<()> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        tokio::task::LocalSet::new().block_on(&runtime, async { self.serve(clients, self.frontend(), workflows).await })
    }
}

pub(crate) fn limits(config: &Config) -> Limits {
    let disk = rustix::fs::statvfs(&config.data);
    Limits {
        requests: RequestLimits::of(&config.bounds),
        streams_max: config.bounds.streams_max.map_or(Limits::default().streams_max, u32::from),
        disk_bytes: disk.map_or(u64::MAX, |disk| disk.f_blocks.saturating_mul(disk.f_frsize)),
        progress_interval: Duration::from_millis(config.bounds.progress_ms.max(100)),
        staging: config.backup.staging.clone().unwrap_or_else(|| config.data.clone()),
        quota_bytes: config.bounds.quota_bytes,
        connections_max: Limits::default().connections_max * config.bounds.gateway_thread_count(),
        sites: config.sites.clone(),
        hosts: exposure::hosts(config),
        checks_host_of_programs: !config.hosts.is_empty() || exposure::has_safe_defaults(config),
        ..Limits::default()
    }
}

pub(crate) fn cluster(config: &Config) -> Cluster {
    let member = |member: &MemberConfig| Member {
        id: member.id.into(),
        name: member.name(),
        peer_urls: vec![format!("http://{}", member.peer)],
        client_urls: vec![format!("{}://{}", config.client_tls.scheme(), member.client)],
    };
    Cluster {
        name: config.cluster.clone(),
        keyed: config.gossip_keys.iter().any(|key| *key != GossipKey::PUBLIC),
        id: config.cluster_id(),
        member_id: config.node.into(),
        members: config.members.iter().map(member).collect(),
    }
}
