//! `quorate node`: shows the nodes of a cluster, as one of them knows them, and adds, drains and removes nodes.

mod join;
mod trust;

use std::time::Duration;

use http::Method;
use quorate_model::NodeId;

use super::chain::node_number;
use super::{Target, emit};
use crate::cli::{Output, say};
use join::{JoinArgs, join};
use quorate_gateway::v1::{NODES_PATH, NodeList, NodeRow};
use trust::{CaCommand, TicketArgs};

/// Looks at the nodes of a cluster, and changes which there are.
#[derive(clap::Subcommand, Debug)]
pub enum NodeCommand {
    /// Show all nodes, as far as the node that answers knows them.
    #[command(after_help = "Examples:
  quorate node list                               asks the first endpoint that answers
  quorate node list --endpoints 127.0.0.1:22379   what that node knows
  quorate node list --output json | jq '.nodes[] | select(.standing != \"alive\") | .name'

A node is alive, suspected (it did not answer, and has time to), dead, left (it was stopped in good order), or unknown
(configured and never heard of). One that is removed can be stopped, and is forgotten some time after. `life` grows with each start of a node; `news` is how long ago it last had any.")]
    List,
    /// Add a node: registers it with any node of the cluster, and writes the configuration that it starts with.
    #[command(after_help = "Examples:
  quorate node join 10.0.0.1:2380 --ticket quorate1-... --data /var/lib/quorate --client 10.0.0.4:2379 --peer 10.0.0.4:2380
  quorate node join --endpoints 10.0.0.1:2379 --data /var/lib/quorate --client 10.0.0.4:2379 --peer 10.0.0.4:2380
  quorate serve --config /var/lib/quorate/quorate.toml
  quorate chain resize 4                            lets it join the chain at once

With TLS between nodes, use a ticket from `quorate node ticket`: it needs no other credentials, and fetches the CA and the gossip keys.
Without a ticket, a cluster with `gossip_keys` (`quorate dev` has one) needs --gossip-keys-from: the configuration of a node,
copied here. The same --peer gives the same node again, so this can be run again.")]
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
    /// Move a node out of all keyspaces, each as another node takes its place; `restore` lets it have new ones again.
    Drain {
        /// Its number.
        node: String,
    },
    /// Return a node that drains to service.
    Restore {
        /// Its number.
        node: String,
    },
    /// Move a node out of all keyspaces and forget it. It can be stopped when `quorate node list` calls it removed.
    #[command(after_help = "Examples:
  quorate node remove 3
  quorate node list                                 until it is called removed

With as many nodes as a chain wants members nobody can take its place: add a node first, or `quorate chain resize`. Where a keyspace
of another kind would keep it this is refused, and says which. A node that is down leaves chains by itself, and others go on without it;
but what only it has, as the last writes of a keyspace by `gossip`, is waited for until it is back or --lost.")]
    Remove {
        /// Its number.
        node: String,
        /// The node is gone for good: do not wait for data that only it had.
        #[arg(long)]
        lost: bool,
    },
}

/// Runs `quorate node`.
///
/// # Errors
/// When no node answers, or the cluster refuses the request.
pub async fn node(target: &Target, command: NodeCommand) -> anyhow::Result<()> {
    match command {
        NodeCommand::List => print(&target.http_get(NODES_PATH).await?, target.output),
        NodeCommand::Join(args) => join(target, *args).await,
        NodeCommand::Ticket(args) => trust::ticket(target, &args).await,
        NodeCommand::Ca(command) => trust::ca(target, command).await,
        NodeCommand::Drain { node } => {
            let node = node_number(&node)?;
            change(
                target,
                Method::POST,
                node,
                "/drain",
                "leaves its keyspaces as others take its places: `quorate keyspace list` shows how far it is",
            )
            .await
        }
        NodeCommand::Restore { node } => {
            change(target, Method::POST, node_number(&node)?, "/restore", "is in service").await
        }
        NodeCommand::Remove { node, lost } => {
            let (node, how) = (node_number(&node)?, if lost { "?lost=1" } else { "" });
            change(
                target,
                Method::DELETE,
                node,
                how,
                "leaves its keyspaces; stop it when `quorate node list` calls it removed",
            )
            .await
        }
    }
}

async fn change(target: &Target, method: Method, node: NodeId, verb: &str, done: &str) -> anyhow::Result<()> {
    let path = format!("{NODES_PATH}/{}{verb}", node.0);
    let answer: serde_json::Value = target.http(method, &path, None::<&()>).await?;
    match target.output {
        Output::Json => emit(&[answer.to_string().into()]),
        Output::Text => {
            say!("node {} {done}", node.0);
            Ok(())
        }
    }
}

fn print(list: &NodeList, output: Output) -> anyhow::Result<()> {
    if output == Output::Json {
        return emit(&[serde_json::to_string(list)?.into()]);
    }
    say!(
        "{:>4} {:<12} {:<10} {:<10} {:>8} {:<22} {:<22} {:<10} {:>5} {:<8} {:>13} roles",
        "node",
        "name",
        "standing",
        "wanted",
        "news",
        "clients",
        "nodes",
        "zone",
        "load",
        "version",
        "life"
    );
    for row in &list.nodes {
        say_row(row)?;
    }
    for node in &list.unstarted {
        say!(
            "node {node} is registered and never ran: start it with what `quorate node join` wrote, or `quorate node remove {node}`"
        );
    }
    if list.health_signs > 0 {
        say!("node {} hears badly ({} signs), so it may be wrong about others", list.asked, list.health_signs);
    }
    Ok(())
}

fn say_row(row: &NodeRow) -> anyhow::Result<()> {
    let (life, count) = row.incarnation;
    let news = age(Duration::from_millis(row.news_ms));
    let wanted = row.wanted.as_deref().unwrap_or("-");
    let head = format!("{:>4} {:<12} {:<10} {wanted:<10} {news:>8}", row.node, plain(&row.name), row.standing.name());
    let Some(profile) = &row.profile else {
        say!("{head}");
        return Ok(());
    };
    say!(
        "{head} {:<22} {:<22} {:<10} {:>4}% {:<8} {:>13} {}",
        plain(&profile.client),
        plain(&profile.peer),
        plain(&profile.zone),
        profile.load_per_mille / 10,
        plain(&profile.version),
        format!("{life}.{count}"),
        plain(&profile.roles.join(","))
    );
    Ok(())
}

/// What a node said about itself, without characters that a terminal would take for commands.
fn plain(text: &str) -> String {
    if text.is_empty() { "-".to_owned() } else { text.escape_debug().to_string() }
}

/// A duration in its two largest units.
fn age(lasted: Duration) -> String {
    let seconds = lasted.as_secs();
    match seconds {
        0..10 => format!("{:.1}s", lasted.as_secs_f64()),
        10..60 => format!("{seconds}s"),
        60..3_600 => format!("{}m{}s", seconds / 60, seconds % 60),
        3_600..86_400 => format!("{}h{}m", seconds / 3_600, seconds / 60 % 60),
        _ => format!("{}d{}h", seconds / 86_400, seconds / 3_600 % 24),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_age_has_its_two_largest_units() {
        let ages = [900, 9_999, 12_000, 61_000, 3_720_000, 90_000_000].map(|ms| age(Duration::from_millis(ms)));
        assert_eq!(ages, ["0.9s", "10.0s", "12s", "1m1s", "1h2m", "1d1h"]);
    }

    #[test]
    fn nothing_that_a_node_says_about_itself_controls_the_terminal() {
        assert_eq!(plain("rack\u{1b}[2J\n"), "rack\\u{1b}[2J\\n");
        assert_eq!(plain(""), "-");
    }
}
