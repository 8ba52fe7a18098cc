//! `quorate node`: shows the nodes of a cluster, as one of them knows them, and adds, drains and removes nodes.

mod join;
mod trust;

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use http::Method;
use quorate_command_line::{Line, Remote, Table, aside, facts, left, node_number, right};
use quorate_gateway::v1::{CHAINS_PATH, ChainList, KEYSPACES_PATH, KeyspaceList, NODES_PATH, NodeList, NodeRow};
use quorate_timing::duration::approximate;
use serde_json::{Value, json};

use join::{JoinArgs, join};
use trust::{CaCommand, TicketArgs};

/// How often `drain --wait` asks.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Looks at the nodes of a cluster, and changes which there are.
#[derive(clap::Subcommand, Debug)]
pub enum NodeCommand {
    /// List all nodes, as far as the node that answers knows them.
    #[command(after_help = "Examples:
  quorate node list                               asks the first endpoint that answers
  quorate node list --endpoints 127.0.0.1:22379   what that node knows
  quorate node list --output json | jq '.nodes[] | select(.standing != \"alive\") | .name'

A node is alive, suspected (it did not answer, and has time to), dead, left (it was stopped in good order), or unknown
(configured and never heard of). One that is removed can be stopped, and is forgotten some time after. `seen` is how long ago the
node that answers last had news of it. Answers to pings are no news, so for a healthy node this may be long ago.")]
    List,
    /// Show a node: its addresses, its version, and the keyspaces that it holds.
    #[command(after_help = "Examples:
  quorate node show 2
  quorate node show 2 --output json | jq -r '.keyspaces[]'

`epoch` grows with each start of the node.")]
    Show(NodeNumber),
    /// Add a node: registers it with any node of the cluster, and writes the configuration that it starts with.
    #[command(after_help = "Examples:
  quorate node join 10.0.0.1:2380 --ticket quorate1-... --data /var/lib/quorate --client 10.0.0.4:2379 --peer 10.0.0.4:2380
  quorate node join --endpoints 10.0.0.1:2379 --data /var/lib/quorate --client 10.0.0.4:2379 --peer 10.0.0.4:2380
  quorate serve --config /var/lib/quorate/quorate.toml
  quorate chain resize 4                            lets it join the chain at once

With TLS between nodes, use a ticket from `quorate node ticket`: it needs no other credentials, and fetches the CA and the gossip keys.
Without a ticket, a cluster with `gossip_keys` (`quorate dev` has one) needs --gossip-keys-from: the configuration of a node,
copied here. The same --peer gives the same node again, so this can be run again.")]
    #[command(visible_alias = "add")]
    Join(Box<JoinArgs>),
    /// Print a ticket that admits one node within one hour, to a cluster with TLS between its nodes.
    #[command(after_help = "Examples:
  quorate node ticket                 give the line to `quorate node join ADDRESS --ticket`
  quorate node ticket --ttl 5m

Keep a ticket like the password of root: a node can read and change everything.")]
    Ticket(TicketArgs),
    /// Show or replace the cluster's own CA, which issues the certificates of nodes.
    #[command(
        subcommand,
        after_help = "Examples:
  quorate node ca show
  quorate node ca rotate              clients are served meanwhile"
    )]
    Ca(CaCommand),
    /// Move a node out of all keyspaces, each as another node takes its place.
    #[command(after_help = "Examples:
  quorate node drain 3
  quorate node list                   until it is called drained
  quorate node drain 3 --wait         ends when it is drained

A node is drained when it holds no keyspace, and has no vote in the `_system` log. Other nodes have to take its keyspaces, and its vote unless three others vote.")]
    Drain {
        #[command(flatten)]
        node: NodeNumber,
        /// Wait until the node is drained.
        #[arg(long)]
        wait: bool,
    },
    /// Return a node to service that is drained, or whose removal is not complete, so that it gets keyspaces again.
    #[command(after_help = "Example:
  quorate node undrain 3")]
    Undrain(NodeNumber),
    /// Move a node out of all keyspaces and forget it. It can be stopped when `quorate node list` calls it removed.
    #[command(after_help = "Examples:
  quorate node remove 3
  quorate node list                                 until it is called removed

With as many nodes as a chain wants members nobody can take its place: add a node first, or `quorate chain resize`. Where a keyspace
of another kind would keep it this is refused, and says which. A node that is down leaves chains by itself, and others go on without it;
but what only it has, as the last writes of a keyspace by `gossip`, is waited for until it is back or --lost.

It is also refused if too few of the other nodes are up: start those that are down, or remove them first. `quorate node undrain` takes a
removal back while the node still holds a keyspace.")]
    Remove {
        #[command(flatten)]
        node: NodeNumber,
        /// The node is gone for good: do not wait for data that only it had.
        #[arg(long)]
        lost: bool,
    },
    /// The earlier name of `undrain`.
    Restore(NodeNumber),
}

/// Which node.
#[derive(clap::Args, Debug)]
pub struct NodeNumber {
    /// Its number, which `quorate node list` shows.
    node: String,
}

/// Runs `quorate node`.
pub async fn node(remote: &Remote, command: NodeCommand) -> anyhow::Result<()> {
    match command {
        NodeCommand::List => {
            let (_, list) = informed(remote).await?;
            remote.output.print(&list, || list_lines(&list))
        }
        NodeCommand::Show(which) => show(remote, node_number(&which.node)?).await,
        NodeCommand::Join(args) => join(remote, *args).await,
        NodeCommand::Ticket(args) => trust::ticket(remote, &args).await,
        NodeCommand::Ca(command) => trust::ca(remote, command).await,
        NodeCommand::Drain { node, wait: true } => drain_and_wait(remote, node_number(&node.node)?).await,
        NodeCommand::Drain { node, wait: false } => {
            let done = "leaves its keyspaces as others take its places; `quorate node list` calls it drained when that is done";
            change(remote, Method::POST, &node, "/drain", done).await
        }
        NodeCommand::Undrain(node) | NodeCommand::Restore(node) => {
            change(remote, Method::POST, &node, "/restore", "is in service").await
        }
        NodeCommand::Remove { node, lost } => {
            let done = "leaves its keyspaces; stop it when `quorate node list` calls it removed";
            change(remote, Method::DELETE, &node, if lost { "?lost=1" } else { "" }, done).await
        }
    }
}

async fn change(remote: &Remote, method: Method, which: &NodeNumber, verb: &str, done: &str) -> anyhow::Result<()> {
    let node = node_number(&which.node)?;
    let answer: Value = remote.http(method, &format!("{NODES_PATH}/{node}{verb}"), None::<&()>).await?;
    remote.output.say(&answer, format!("node {node} {done}"))
}

async fn drain_and_wait(remote: &Remote, node: u32) -> anyhow::Result<()> {
    let answer: Value = remote.http(Method::POST, &format!("{NODES_PATH}/{node}/drain"), None::<&()>).await?;
    aside(&format!(
        "waiting until other nodes have taken the places of node {node}; if there are too few, start those that are down, add one, or use `quorate chain resize`"
    ));
    loop {
        let (remote, list) = informed(remote).await?;
        ensure!(!is_of_removed(&list), outdated(list.asked));
        // The node that answers may not know of the drain yet.
        let is_known = Some(remote.http_get::<ChainList>(CHAINS_PATH).await?.revision) >= answer["revision"].as_u64();
        let list: NodeList = remote.http_get(NODES_PATH).await?;
        match list.nodes.iter().find(|row| row.node == node).and_then(|row| row.drained) {
            Some(true) => return remote.output.say(&answer, format!("node {node} is drained, and can be stopped")),
            None if is_known => bail!("the cluster does not report a drain of node {node}: see `quorate node list`"),
            _ => tokio::time::sleep(DRAIN_POLL_INTERVAL).await,
        }
    }
}

/// The endpoints to ask about nodes, and their list. A removed node hears of no change, so it is asked only if no other answers.
async fn informed(remote: &Remote) -> anyhow::Result<(Remote, NodeList)> {
    let first: NodeList = remote.http_get(NODES_PATH).await?;
    if is_of_removed(&first) {
        for address in remote.endpoints.iter() {
            let other = Remote { endpoints: remote.endpoints.only(address), ..remote.clone() };
            if let Some(list) = other.http_get(NODES_PATH).await.ok().filter(|list| !is_of_removed(list)) {
                return Ok((other, list));
            }
        }
    }
    Ok((remote.clone(), first))
}

fn is_of_removed(list: &NodeList) -> bool {
    list.nodes.iter().any(|row| row.node == list.asked && membership(row) == "removed")
}

fn outdated(node: u32) -> String {
    format!("node {node} was removed, and hears of no change: name another node with --endpoints")
}

/// What the node is registered for.
fn membership(row: &NodeRow) -> &str {
    if row.drained == Some(true) { "drained" } else { row.wanted.as_deref().unwrap_or_default() }
}

fn list_lines(list: &NodeList) -> Vec<Line> {
    let mut table = Table::new(&[
        right("node"),
        left("name"),
        left("health"),
        left("membership"),
        right("seen"),
        left("client"),
        left("peer"),
        left("zone"),
        right("load"),
        left("version"),
        left("roles"),
    ]);
    for row in &list.nodes {
        let membership = membership(row);
        let [client, peer, zone, load, version, roles] = profile_of(row);
        let (health, seen) = (row.standing.name(), approximate(Duration::from_millis(row.news_ms)));
        table.row(&[&row.node, &row.name, &health, &membership, &seen, &client, &peer, &zone, &load, &version, &roles]);
    }
    let mut lines = table.lines();
    lines.extend(list.unstarted.iter().map(|node| never_ran(*node).into()));
    lines.extend(is_of_removed(list).then(|| outdated(list.asked).into()));
    if list.health_signs > 0 {
        lines.push(format!("node {} misses messages of other nodes, so it may be wrong about them", list.asked).into());
    }
    lines
}

/// What a node has said about itself: its addresses for clients and for nodes, its zone, load, version and roles.
fn profile_of(row: &NodeRow) -> [String; 6] {
    let Some(profile) = row.profile.clone() else { return Default::default() };
    let load = format!("{}%", profile.load_per_mille / 10);
    [profile.client, profile.peer, profile.zone, load, profile.version, profile.roles.join(",")]
}

fn never_ran(node: u32) -> String {
    format!(
        "node {node} is registered and never ran: start it with what `quorate node join` wrote, or `quorate node remove {node}`"
    )
}

async fn show(remote: &Remote, node: u32) -> anyhow::Result<()> {
    let (remote, list) = informed(remote).await?;
    let row = list.nodes.iter().find(|row| row.node == node);
    ensure!(row.is_some() || !list.unstarted.contains(&node), never_ran(node));
    let row = row.with_context(|| format!("there is no node {node}: `quorate node list` shows which there are"))?;
    // What gossip knows is worth showing also to a user who may not list keyspaces.
    let keyspaces = remote.http_get::<KeyspaceList>(KEYSPACES_PATH).await.ok().map(|list| {
        let held = list.keyspaces.into_iter().filter(|keyspace| keyspace.nodes.contains(&node));
        Vec::from_iter(held.map(|keyspace| keyspace.name))
    });
    let mut answer = json!(row);
    answer["keyspaces"] = json!(keyspaces);
    remote.output.print(&answer, || {
        let [client, peer, zone, load, version, roles] = profile_of(row);
        let keyspaces = match keyspaces {
            None => "not known".to_owned(),
            Some(names) if names.is_empty() => "none".to_owned(),
            Some(names) => names.join(", "),
        };
        facts(&[
            ("node", node.to_string()),
            ("name", row.name.clone()),
            ("health", row.standing.name().to_owned()),
            ("membership", membership(row).to_owned()),
            ("seen", format!("{} ago, by node {}", approximate(Duration::from_millis(row.news_ms)), list.asked)),
            ("client", client),
            ("peer", peer),
            ("zone", zone),
            ("load", load),
            ("version", version),
            ("epoch", row.incarnation.0.to_string()),
            ("roles", roles),
            ("keyspaces", keyspaces),
        ])
    })
}
