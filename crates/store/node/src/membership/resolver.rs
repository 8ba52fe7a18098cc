//! The resolver: looks up the addresses of other nodes by their host names.
//!
//! It looks them up again and again, because a name that does not resolve when this node starts may resolve later, and because a node may
//! move to another address.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use anyhow::Context;
use quorate_model::NodeId;
use tokio::net::lookup_host;
use tokio::sync::{mpsc, watch};

/// The pause between two lookups of all names.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(10);

/// Resolves `names` and sends each address to `resolved` when it is new or has changed. Ends when either channel is closed.
pub(super) async fn run(
    mut names: watch::Receiver<BTreeMap<NodeId, String>>,
    is_ipv4: bool,
    resolved: mpsc::Sender<(NodeId, SocketAddr)>,
) {
    let mut sent = BTreeMap::new();
    loop {
        let current = names.borrow_and_update().clone();
        for (node, name) in current {
            match resolve(&name, is_ipv4).await {
                Some(address) if sent.insert(node, address) == Some(address) => {}
                Some(address) if resolved.send((node, address)).await.is_err() => return,
                Some(_) => {}
                None => tracing::debug!("{name} of node {} does not resolve yet", node.0),
            }
        }
        tokio::select! {
            changed = names.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(LOOKUP_INTERVAL) => {}
        }
    }
}

async fn resolve(address: &str, is_ipv4: bool) -> Option<SocketAddr> {
    lookup_host(address).await.ok()?.find(|address| address.is_ipv4() || !is_ipv4)
}

/// The address that this node tells other nodes: `configured`, if that resolves here, else `listen`.
///
/// # Errors
/// When neither resolves.
pub(super) async fn own_address(configured: &str, listen: &str) -> anyhow::Result<SocketAddr> {
    if let Some(address) = resolve(configured, false).await {
        return Ok(address);
    }
    tracing::warn!("{configured}, where others reach this node, does not resolve here; it says that it is at {listen}");
    resolve(listen, false).await.with_context(|| format!("cannot find the address {listen}"))
}

/// Whether other nodes can send datagrams to `address`.
pub(super) fn is_reachable(address: SocketAddr) -> bool {
    address.port() != 0
        && !address.ip().is_unspecified()
        && address.ip() != Ipv4Addr::BROADCAST
        && !address.ip().is_multicast()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn within_a_minute(test: impl Future<Output = ()>) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(async { tokio::time::timeout(Duration::from_secs(60), test).await.expect("it ends in time") });
    }

    #[test]
    fn a_name_that_does_not_resolve_does_not_delay_the_others() {
        within_a_minute(async {
            let (sender, mut resolved) = mpsc::channel(1);
            let names = [(NodeId(2), "no.such.host.invalid:9".to_owned()), (NodeId(3), "localhost:9".to_owned())];
            let names = watch::Sender::new(BTreeMap::from(names));
            tokio::spawn(super::run(names.subscribe(), true, sender));
            let at = |port| Some((NodeId(3), ([127, 0, 0, 1], port).into()));
            assert_eq!(resolved.recv().await, at(9));
            names.send_modify(|names| drop(names.insert(NodeId(3), "127.0.0.1:10".to_owned())));
            assert_eq!(resolved.recv().await, at(10), "it has moved");
            drop(names);
            assert_eq!(resolved.recv().await, None);
        });
    }

    #[test]
    fn an_address_without_a_port_or_for_many_receivers_is_not_reachable() {
        for (address, reachable) in [
            ("10.0.0.1:1", true),
            ("[2001:db8::1]:1", true),
            ("10.0.0.1:0", false),
            ("0.0.0.0:1", false),
            ("[::]:1", false),
            ("255.255.255.255:1", false),
            ("224.0.0.1:1", false),
        ] {
            assert_eq!(is_reachable(address.parse().expect("an address")), reachable, "{address}");
        }
    }
}
