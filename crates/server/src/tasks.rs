//! The tasks of a node beside its gateways: they keep its certificates current, answer questions of other nodes, and follow its files.

use std::path::PathBuf;

use futures_util::FutureExt as _;
use quorate_frontend::{Call, Frontend, RangeRequest};
use quorate_kv::{Range, Span};
use quorate_node::config::{Config, PeerTlsConfig};
use quorate_node::diagnosis::Diagnosis;
use quorate_node::keyspace::{Keyspace, Message};
use quorate_node::membership::{Membership, Standing};
use quorate_node::node::Node;
use quorate_node::peer_tls::PeerTls;
use quorate_node::responder::Responder;
use quorate_node::settings;
use quorate_runtime::net::{Exchange, LinkChange};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::broadcast::error::RecvError;
use tokio::task::spawn_local;

use crate::{Origin, Server, exposure};

/// Starts the tasks on this thread.
pub(crate) fn start(server: &Server, node: &Node, tls: &PeerTls, membership: &Membership, frontend: &Frontend) {
    let config = &node.config;
    let flags = server.overrides.peer_tls.clone();
    spawn_local(reload(server.path.clone(), config.clone(), flags, tls.clone(), membership.clone()));
    spawn_local(tls.clone().run(config.clone(), node.keyspace.clone(), node.directory.clone(), membership.clone()));
    spawn_local(settings::run(config.node_id(), config.settings(), node.keyspace.clone(), node.directory.clone()));
    spawn_local(settings::describe(
        config.node_id(),
        config.description(),
        node.keyspace.clone(),
        node.directory.clone(),
    ));
    spawn_local(frontend.limits.requests.clone().follow(config.settings(), node.directory.clone()));
    spawn_local(frontend.users.clone().serve_root_resets(config.data.clone()));
    let domain = if let Origin::Pod(pod) = &server.origin { Some(pod.founders.domain.clone()) } else { None };
    answer_questions(node, tls, frontend.clone(), domain);
    spawn_local(frontend.users.follow());
    spawn_local(frontend.tenants.clone().follow(frontend.topology.clone()));
    spawn_local(frontend.transactions.recover());
    spawn_local(frontend.journals.follow());
    spawn_local(Diagnosis { exchange: node.exchange.clone(), membership: membership.clone() }.run());
    spawn_local(frontend.resharder.run(node.directory.clone()));
}

/// Lets gossip, the links and the swami tell each other which nodes they reach.
pub(crate) fn link_gossip(node: &Node, membership: &Membership) {
    spawn_local(report_reachable_nodes(membership.clone(), node.keyspace.clone()));
    spawn_local(report_links(node.exchange.clone(), membership.clone()));
}

/// Answers the nodes that found a cluster, join it or repair their folders.
fn answer_questions(node: &Node, tls: &PeerTls, frontend: Frontend, domain: Option<String>) {
    let auth = frontend.auth.clone();
    let audit = Box::new(move |proof: &str, node: Result<u32, &anyhow::Error>| auth.audit_admission(proof, node));
    let serves = Box::new(move |span: Span| {
        let frontend = frontend.clone();
        let request = RangeRequest::new(Range { limit: 1, ..Range::of(span) });
        async move { frontend.keys.range_whole(&Call::of_node(), request).await.is_ok() }.boxed_local()
    });
    let cluster = node.config.cluster.clone();
    let responder = Responder { cluster, keyspace: node.keyspace.clone(), tls: tls.clone(), serves, domain, audit };
    spawn_local(responder.run(node.exchange.clone()));
}

/// Reads `gossip_keys` and `[peer_tls]` again on each SIGHUP. All other settings wait for the next start.
async fn reload(path: PathBuf, running: Config, flags: PeerTlsConfig, tls: PeerTls, membership: Membership) {
    let Ok(mut hangup) = signal(SignalKind::hangup()) else { return };
    while hangup.recv().await.is_some() {
        let reloading = async {
            let mut config = Config::read(&path)?;
            config.peer_tls = config.peer_tls.with_flags(&flags)?;
            // A file that has lost its [peer_tls] must not open the port for nodes to everybody.
            let insecure = config.insecure || running.insecure;
            let next = Config { peer_tls: config.peer_tls.clone(), insecure, ..running.clone() };
            tokio::task::spawn_blocking(move || exposure::check(&next)).await??;
            let count = config.gossip_keys.len();
            tls.reconfigure(config, &membership).await.map(|()| count)
        };
        match reloading.await {
            Ok(count) => tracing::info!("[peer_tls] and {count} keys of gossip were read again; the first one seals"),
            Err(error) => tracing::error!("[peer_tls] and the keys of gossip stay as they are: {error:#}"),
        }
    }
}

/// Tells the keyspace which nodes gossip reaches. The swami takes that as advice when it decides on the members of chains.
async fn report_reachable_nodes(membership: Membership, keyspace: Keyspace) {
    let mut changes = membership.changes();
    while let Some(change) = changes.next().await {
        keyspace.reaches(change.node, change.standing == Standing::Alive).await;
    }
}

/// Tells gossip which nodes are connected, and at which address, so that a node that was cut off or has moved is found again soon.
async fn report_links(exchange: Exchange<Message>, membership: Membership) {
    let mut changes = exchange.link_changes();
    loop {
        match changes.recv().await {
            Ok(LinkChange { node, is_up: true }) => membership.linked(node, exchange.last_address(node)).await,
            Ok(_) | Err(RecvError::Lagged(_)) => {} // gossip finds out by itself
            Err(RecvError::Closed) => return,
        }
    }
}
