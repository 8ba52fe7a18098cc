//! Puts the metrics of a node's parts on one page.

use std::sync::Arc;

use quorate_frontend::auth::Auth;
use quorate_gateway::ClientTls;
use quorate_node::membership::Membership;
use quorate_node::node::Node;
use quorate_node::peer_tls::PeerTls;
use quorate_node::settings;
use quorate_runtime::clock;

/// Adds the parts beside the first loop. The workflow engine adds its own metrics later.
pub(crate) fn add(
    node: &Node,
    membership: Membership,
    peer_tls: PeerTls,
    client_tls: Option<ClientTls>,
    auth: Arc<Auth>,
) {
    let (directory, exchange) = (node.directory.clone(), node.exchange.clone());
    node.metrics.also(move |page| {
        let (directory, known_nodes) = (directory.borrow().clone(), membership.known_nodes());
        // Gossip forgets a node that has been dead for long.
        let down = known_nodes.down(clock::now());
        let is_dead = |node| down.contains(&node) || known_nodes.get(node).is_none();
        directory.put_metrics(is_dead, page);
        settings::put_metrics(&directory.state, page);
        exchange.put_metrics(page);
        membership.put_metrics(page);
        peer_tls.put_metrics(page);
        auth.put_metrics(page);
        if let Some(tls) = &client_tls {
            tls.put_metrics(page);
        }
    });
}
