//! The tasks of a node beside its gateways: they keep its certificates current, answer questions of other nodes, and follow its files.

use std::path::PathBuf;

use quorate_frontend::{Call, Frontend, RangeRequest};
use quorate_kv::{Range, Span};
use quorate_node::config::{Config, PeerTlsConfig};
use quorate_node::membership::Membership;
use quorate_node::node::Node;
use quorate_node::peer_tls::PeerTls;
use quorate_node::responder::Responder;
use quorate_node::settings;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::spawn_local;

use super::{ServeArgs, exposure};

/// Starts the tasks on this thread.
pub(super) fn start(args: &ServeArgs, node: &Node, tls: &PeerTls, membership: &Membership, frontend: Frontend) {
    let measured = tls.clone();
    frontend.metrics.also(move |page| measured.put_metrics(page));
    spawn_local(reload(
        args.config.clone(),
        node.config().clone(),
        args.peer_tls.clone(),
        tls.clone(),
        membership.clone(),
    ));
    spawn_local(tls.clone().run(node.config().clone(), node.keyspace(), node.directory(), membership.clone()));
    spawn_local(settings::run(node.config().node_id(), node.config().settings(), node.keyspace(), node.directory()));
    let directory = node.directory();
    frontend.metrics.also(move |page| settings::put_metrics(&directory.borrow().state.clone(), page));
    spawn_local(frontend.users.clone().serve_root_resets(node.config().data.clone()));
    let auth = frontend.auth.clone();
    let audit = move |admitted: Result<u32, &anyhow::Error>| auth.audit_ticket(admitted);
    let serves = async move |span: Span| {
        let request = RangeRequest::new(Range { limit: 1, ..Range::of(span) });
        frontend.keys.range_whole(&Call::of_node(), request).await.is_ok()
    };
    let responder = Responder {
        cluster: node.config().cluster.clone(),
        keyspace: node.keyspace(),
        tls: tls.clone(),
        serves,
        audit,
    };
    spawn_local(responder.run(node.exchange()));
}

/// Reads `gossip_keys` and `[peer_tls]` again on each SIGHUP. All other settings wait for the next start.
async fn reload(path: PathBuf, running: Config, flags: PeerTlsConfig, tls: PeerTls, membership: Membership) {
    let Ok(mut hangup) = signal(SignalKind::hangup()) else { return };
    while hangup.recv().await.is_some() {
        let reloading = async {
            let mut config = Config::read(&path)?;
            config.peer_tls = config.peer_tls.with_flags(&flags)?;
            // A file that has lost its [peer_tls] must not open the port for nodes to everybody.
            let (peer_tls, insecure) = (config.peer_tls.clone(), config.insecure || running.insecure);
            let next = Config { peer_tls, insecure, ..running.clone() };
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
