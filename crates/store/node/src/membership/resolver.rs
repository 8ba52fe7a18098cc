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
use tokio::task::JoinSet;

/// The pause between two lookups of a name that resolves.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(10);
/// The same for a name that has never resolved.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The name of a node, and how often a connection to the node has come up. After a new connection, the name may have a new address.
pub(super) type Name = (String, u64);

/// Resolves `names` and sends each address to `resolved` when it is new or has changed. Ends when `names` is closed.
pub(super) async fn run(
    mut names: watch::Receiver<BTreeMap<NodeId, Name>>,
    is_ipv4: bool,
    resolved: mpsc::Sender<(NodeId, SocketAddr)>,
) {
    let (mut followers, mut tasks) = (BTreeMap::new(), JoinSet::new());
    loop {
        for (node, name) in names.borrow_and_update().iter() {
            let follower = followers.entry(*node).or_insert_with(|| {
                let sender = watch::Sender::new(name.clone());
                tasks.spawn(follow(*node, sender.subscribe(), is_ipv4, resolved.clone()));
                sender
            });
            follower.send_if_modified(|followed| std::mem::replace(followed, name.clone()) != *name);
        }
        if names.changed().await.is_err() {
            return;
        }
    }
}

/// Follows one name, so that a lookup which takes seconds delays no other.
async fn follow(
    node: NodeId,
    mut name: watch::Receiver<Name>,
    is_ipv4: bool,
    resolved: mpsc::Sender<(NodeId, SocketAddr)>,
) {
    let mut sent = None;
    loop {
        let (text, _) = name.borrow_and_update().clone();
        let found = resolve(&text, is_ipv4).await;
        match found {
            Some(address) if sent.replace(address) == Some(address) => {}
            Some(address) if resolved.send((node, address)).await.is_err() => return,
            Some(_) => {}
            None => tracing::debug!("{text} of node {} does not resolve yet", node.0),
        }
        // A node whose name has resolved once, and is gone, may have been removed. If it returns, a connection says so.
        let pause = if sent.is_some() { LOOKUP_INTERVAL } else { RETRY_INTERVAL };
        if let Ok(Err(_)) = tokio::time::timeout(pause, name.changed()).await {
            return;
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
    tracing::warn!(
        "{configured}, where others reach this node, does not resolve here yet; until it does, it says that it is at {listen}"
    );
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
            let names =
                [(NodeId(2), ("no.such.host.invalid:9".to_owned(), 0)), (NodeId(3), ("localhost:9".to_owned(), 0))];
            let names = watch::Sender::new(BTreeMap::from(names));
            tokio::spawn(super::run(names.subscribe(), true, sender));
            let at = |port| Some((NodeId(3), ([127, 0, 0, 1], port).into()));
            assert_eq!(resolved.recv().await, at(9));
            names.send_modify(|names| drop(names.insert(NodeId(3), ("127.0.0.1:10".to_owned(), 1))));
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
