//! One network namespace per node, and a bridge that connects the nodes and the clients. Needs root.
//!
//! To cut a link one way, the sender's namespace maps the receiver to a hardware address that no node has. The bridge delivers those frames
//! nowhere, and the sender gets no error, as with a broken wire. Rejected: a packet filter, which not every machine has; a rejecting route,
//! which tells the sender; taking a link down, which also cuts the node off from its clients.

use std::collections::BTreeSet;

use anyhow::Context;

use super::shell::{run, run_now};

/// A locally administered hardware address that no node has.
const NOBODY: &str = "02:00:00:00:00:01";
/// The last byte of the clients' address on the bridge.
const CLIENTS: u32 = 254;

/// The namespaces of nodes 1 to some number.
#[derive(Debug)]
pub struct Network {
    /// Distinguishes this network from that of another run.
    id: u32,
    node_count: u32,
    /// The links that are cut, as (sender, receiver).
    cuts: BTreeSet<(u32, u32)>,
}

impl Network {
    /// Namespaces for `node_count` nodes.
    ///
    /// # Errors
    /// When this user lacks the permission, or a tool is missing.
    pub async fn build(node_count: u32) -> anyhow::Result<Self> {
        let network = Self { id: std::process::id(), node_count, cuts: BTreeSet::new() };
        let bridge = network.bridge();
        run(&format!("ip link add {bridge} type bridge")).await.context("cannot make a bridge")?;
        run(&format!("ip addr add {}/24 dev {bridge}", network.address(CLIENTS))).await?;
        run(&format!("ip link set {bridge} up")).await?;
        for node in 1..=node_count {
            let (space, outer) = (network.space(node), network.outer(node));
            run(&format!("ip netns add {space}")).await.context("cannot make a network namespace")?;
            run(&format!("ip link add {outer} type veth peer name eth0 netns {space}")).await?;
            run(&format!("ip link set {outer} master {bridge} up")).await?;
            run(&format!("ip -n {space} addr add {}/24 dev eth0", network.address(node))).await?;
            run(&format!("ip -n {space} link set eth0 up")).await?;
            run(&format!("ip -n {space} link set lo up")).await?;
        }
        Ok(network)
    }

    /// A node's IP address. Concurrent runs rarely get the same addresses.
    pub fn address(&self, node: u32) -> String {
        format!("10.{}.{}.{node}", 64 + self.id / 256 % 64, self.id % 256)
    }

    /// The name of a node's namespace.
    pub fn space(&self, node: u32) -> String {
        format!("quorate-{}-{node}", self.id)
    }

    fn bridge(&self) -> String {
        format!("qr{}", self.id)
    }

    fn outer(&self, node: u32) -> String {
        format!("qr{}n{node}", self.id)
    }

    /// Drops everything that `from` sends to `to` from now on.
    ///
    /// # Errors
    /// When the tool fails.
    pub async fn cut(&mut self, from: u32, to: u32) -> anyhow::Result<()> {
        let (space, address) = (self.space(from), self.address(to));
        self.cuts.insert((from, to));
        run(&format!("ip -n {space} neigh replace {address} lladdr {NOBODY} dev eth0 nud permanent")).await
    }

    /// Restores all links.
    ///
    /// # Errors
    /// When the tool fails.
    pub async fn heal(&mut self) -> anyhow::Result<()> {
        while let Some((from, to)) = self.cuts.first().copied() {
            let (space, address) = (self.space(from), self.address(to));
            run(&format!("ip -n {space} neigh del {address} dev eth0")).await?;
            self.cuts.remove(&(from, to));
        }
        Ok(())
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        // Ignore parts that are already gone. Deleting a namespace also deletes its end of a link.
        for node in 1..=self.node_count {
            let _ = run_now(&format!("ip netns del {}", self.space(node)));
        }
        let _ = run_now(&format!("ip link del {}", self.bridge()));
    }
}
