//! Puts the metrics of a node's parts on one page.

use std::sync::Arc;

use quorate_frontend::auth::Auth;
use quorate_gateway::ClientTls;
use quorate_node::membership::{Membership, Standing};
use quorate_node::metrics::Metrics;
use quorate_node::node::Node;
use quorate_node::peer_tls::PeerTls;
use quorate_node::settings;

/// The page of a node. The workflow engine adds its own metrics later.
pub(crate) fn of_node(
    node: &Node,
    membership: &Membership,
    peer_tls: &PeerTls,
    client_tls: Option<&ClientTls>,
    auth: &Arc<Auth>,
) -> Arc<Metrics> {
    let metrics = Arc::new(Metrics::default());
    metrics.also(node.metrics());
    let directory = node.directory();
    let roster = membership.watch();
    metrics.also(move |page| {
        let roster = roster.borrow().clone();
        let is_dead =
            |node| roster.get(node).is_some_and(|entry| matches!(entry.standing, Standing::Dead | Standing::Left));
        directory.borrow().put_metrics(is_dead, page);
    });
    let membership = membership.clone();
    metrics.also(move |page| membership.put_metrics(page));
    if let Some(tls) = client_tls.cloned() {
        metrics.also(move |page| tls.put_metrics(page));
    }
    let auth = Arc::clone(auth);
    metrics.also(move |page| auth.put_metrics(page));
    let peer_tls = peer_tls.clone();
    metrics.also(move |page| peer_tls.put_metrics(page));
    let directory = node.directory();
    metrics.also(move |page| settings::put_metrics(&directory.borrow().state.clone(), page));
    metrics
}
