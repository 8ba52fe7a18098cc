//! `quorate keyspace`: gives key prefixes keyspaces of their own, each with its own replication.

use std::collections::BTreeSet;
use std::io::IsTerminal as _;

use anyhow::ensure;
use http::Method;
use quorate_command_line::{Line, Remote, Table, confirm, left, node_number, right};
use quorate_gateway::v1::{
    CHAINS_PATH, ChainList, KEYSPACES_PATH, KeyspaceList, KeyspaceOptions, KeyspaceRow, Places, Revision, STATUS_PATH,
    Shards,
};
use serde_json::{Value, json};

/// What `show` takes from the status of a keyspace.
const USAGE: [&str; 3] = ["keys", "bytes", "quota_bytes"];

/// Makes, shows, moves and deletes keyspaces.
#[derive(clap::Subcommand, Debug)]
pub enum KeyspaceCommand {
    /// Give all keys that begin with a prefix a keyspace of their own.
    #[command(after_help = "Examples:
  quorate keyspace create orders --prefix /orders/
  quorate keyspace create scratch --prefix /scratch/ --replication local --on 2
  quorate keyspace create sessions --prefix /sessions/ --replication quorum
  quorate keyspace create logs --prefix /logs/ --layout hashed --shards 4

From then on requests for such keys go there, as to a folder where a disk is mounted: what was there under the prefix is hidden until the
keyspace is deleted, so this is refused if there is anything, unless --hide-existing says that it is meant. Each keyspace has a log, a store, a thread and revisions of its own.")]
    Create(CreateArgs),
    /// List all keyspaces.
    #[command(after_help = "Example:
  quorate keyspace list --output json | jq -r '.keyspaces[].name'")]
    List,
    /// Show a keyspace, or all shards of a hashed one, with its size and its quota.
    #[command(after_help = "Example:
  quorate keyspace show orders")]
    Show {
        /// Its name.
        name: String,
    },
    /// Move a keyspace to other nodes while it is in use.
    #[command(after_help = "Examples:
  quorate keyspace move orders --on 2,3,4
  quorate keyspace show orders                      when it is there

What is copied first depends on its size. A node that is down and shall go is not waited for where others have what it had; of the kinds `local`
and `gossip` it has to give that first. `quorate node drain` and `quorate node remove` move all that a node has.")]
    Move {
        /// Its name; `default` has all keys that no other has.
        name: String,
        /// The nodes to move to. There may be more or fewer than before, except for the kinds `quorum` and `local`.
        #[arg(long, required = true, value_delimiter = ',', value_parser = node_number)]
        on: Vec<u32>,
    },
    /// Delete a keyspace, and all that is in it.
    #[command(after_help = "Example:
  quorate keyspace delete scratch --yes")]
    Delete {
        /// Its name.
        name: String,
        /// Confirm that all its keys are to be deleted, on all nodes. Without it, this asks on a terminal, and fails elsewhere.
        #[arg(long, short)]
        yes: bool,
    },
    /// Spread a hashed keyspace over another number of shards.
    #[command(after_help = "Example:
  quorate keyspace reshard logs --shards 6

It is for hashed keyspaces of the kinds chain, consensus and local. Reads and writes go on. With one more of n shards one key in n + 1
moves, and no other.")]
    Reshard {
        /// Its name.
        name: String,
        /// How many.
        #[arg(long)]
        shards: u32,
    },
    /// Forget versions of its keys that were superseded at or before a revision. `quorate compact` is for the default keyspace.
    Compact {
        /// Its name; for a hashed keyspace, the name of one of its shards, like `logs:0`.
        name: String,
        /// The revision; `quorate keyspace list` says which there is.
        revision: u64,
    },
}

/// What a new keyspace should be like.
#[derive(clap::Args, Debug)]
pub struct CreateArgs {
    /// What to call it.
    name: String,
    /// What its keys begin with.
    #[arg(long)]
    prefix: String,
    /// `chain`: works while half of its nodes and most nodes of the cluster run. `consensus`: works while a majority of its nodes runs.
    /// `quorum`: the same, never pauses, and can only get, put and delete. `gossip`: always answers, and nodes agree later. `local`: on one
    /// node, and gone with its disk.
    #[arg(long, default_value = "chain", value_parser = ["chain", "consensus", "quorum", "gossip", "local"])]
    replication: String,
    /// On how many nodes; by default 1 for `local`, 3 for all others.
    #[arg(long)]
    nodes: Option<u32>,
    /// On which nodes; by default on those that have the fewest keyspaces.
    #[arg(long, value_delimiter = ',', value_parser = node_number)]
    on: Vec<u32>,
    /// `ordered`: its keys stay together. `hashed`: they are spread by their hashes over shards, each a keyspace of its own, so that keys
    /// which begin alike are not all written in one place. A transaction or a watch is then limited to one shard.
    #[arg(long, default_value = "ordered", value_parser = ["ordered", "hashed"])]
    layout: String,
    /// The number of shards of a hashed keyspace; by default 4.
    #[arg(long)]
    shards: Option<u32>,
    /// Only for `quorum`: how many of its nodes have to answer a read. With 1, reads are fast, and a write needs all nodes.
    #[arg(long)]
    read_quorum: Option<u32>,
    /// Only for `quorum`: how many of its nodes have to store a write. Together with the read quorum, this must be more than the number of
    /// nodes. If only one of them is set, the other one is as small as it can be.
    #[arg(long)]
    write_quorum: Option<u32>,
    /// Hide keys that exist under the prefix already, until the keyspace is deleted.
    #[arg(long)]
    hide_existing: bool,
}

/// Runs `quorate keyspace`.
pub async fn keyspace(remote: &Remote, command: KeyspaceCommand) -> anyhow::Result<()> {
    match command {
        KeyspaceCommand::Create(args) => create(remote, args).await,
        KeyspaceCommand::List => {
            let rows = rows_at(remote, KEYSPACES_PATH).await?;
            remote.output.print(&json!({ "keyspaces": rows }), || table(&rows))
        }
        KeyspaceCommand::Show { name } => show(remote, &name).await,
        KeyspaceCommand::Move { name, on } => {
            let path = format!("{KEYSPACES_PATH}/{name}/move");
            let done: Value = remote.http(Method::POST, &path, Some(&Places { on: on.clone() })).await?;
            let on = listed(&on, ", ");
            let line = format!("keyspace {name} moves to {on}; `quorate keyspace show {name}` shows when it is there");
            remote.output.say(&done, line)
        }
        KeyspaceCommand::Delete { name, yes } => {
            if !yes {
                ensure!(
                    std::io::stdin().is_terminal(),
                    "this deletes all keys of keyspace {name} on all nodes: say --yes if that is meant"
                );
                confirm(&format!("Delete keyspace {name}, and all its keys on all nodes?"))?;
            }
            let done: Value = remote.http(Method::DELETE, &format!("{KEYSPACES_PATH}/{name}"), None::<&()>).await?;
            remote.output.say(&done, format!("keyspace {name} is deleted"))
        }
        KeyspaceCommand::Reshard { name, shards } => {
            let path = format!("{KEYSPACES_PATH}/{name}/shards");
            let done: Value = remote.http(Method::POST, &path, Some(&Shards { shards })).await?;
            let line = if done["ready"] == true {
                format!("keyspace {name} has {shards} shards now")
            } else {
                format!(
                    "keys of {name} move to {shards} shards; `quorate keyspace show {name}` has them when it is done"
                )
            };
            remote.output.say(&done, line)
        }
        KeyspaceCommand::Compact { name, revision } => {
            let path = format!("{KEYSPACES_PATH}/{name}/compact");
            let done: Value = remote.http(Method::POST, &path, Some(&Revision { revision })).await?;
            remote.output.say(&done, format!("compacted revision {revision} of keyspace {name}"))
        }
    }
}

async fn create(remote: &Remote, args: CreateArgs) -> anyhow::Result<()> {
    let wish = KeyspaceOptions {
        name: args.name,
        prefix: args.prefix,
        replication: args.replication,
        nodes: args.nodes,
        on: args.on,
        layout: Some(args.layout),
        shards: args.shards,
        read_quorum: args.read_quorum,
        write_quorum: args.write_quorum,
        hide_existing: args.hide_existing,
    };
    let KeyspaceOptions { name, prefix, .. } = &wish;
    let done: Value = remote.http(Method::POST, KEYSPACES_PATH, Some(&wish)).await?;
    let mut line = if done["ready"] == true {
        format!("keys that begin with {prefix} are in keyspace {name} now")
    } else {
        format!(
            "keyspace {name} is made; any node takes requests for it as soon as its nodes have begun it, in a moment"
        )
    };
    if let Ok(made) = remote.http_get::<KeyspaceList>(&format!("{KEYSPACES_PATH}/{name}")).await {
        line.extend(made.keyspaces.iter().find_map(lacking));
    }
    if let Some(count) = done["hidden"].as_u64() {
        line += &format!("; {count} keys that were there are hidden");
    }
    remote.output.say(&done, line)
}

/// If a chain has fewer nodes than it should have, says so.
fn lacking(row: &KeyspaceRow) -> Option<String> {
    let (len, wanted) = (row.nodes.len(), row.wanted_nodes? as usize);
    (len < wanted).then(|| format!(", on {len} of {wanted} nodes until there are more"))
}

/// Adds the revisions of keyspaces that are not on the node that answered, by asking the nodes that hold them.
async fn with_revisions(remote: &Remote, mut rows: Vec<KeyspaceRow>) -> anyhow::Result<Vec<KeyspaceRow>> {
    let lacks_revision = |row: &&KeyspaceRow| row.revision.is_none() && row.replication != "quorum"; // registers have no common revision
    let holders: BTreeSet<_> = rows.iter().filter(lacks_revision).flat_map(|row| row.nodes.iter().copied()).collect();
    if holders.is_empty() {
        return Ok(rows);
    }
    let nodes = remote.http_get::<ChainList>(CHAINS_PATH).await?.nodes.into_iter();
    let clients = nodes.filter(|registered| holders.contains(&registered.node)).map(|registered| registered.client);
    let answers: Vec<Option<KeyspaceList>> = remote.http_each(&Vec::from_iter(clients), KEYSPACES_PATH).await;
    let answers: Vec<_> = answers.into_iter().flatten().flat_map(|list| list.keyspaces).collect();
    for row in rows.iter_mut().filter(|row| row.revision.is_none()) {
        let same = answers.iter().filter(|other| other.keyspace == row.keyspace);
        row.revision = same.filter_map(|other| other.revision).max();
    }
    Ok(rows)
}

/// The keyspaces at `path`. For a hashed keyspace, these are all its shards.
async fn rows_at(remote: &Remote, path: &str) -> anyhow::Result<Vec<KeyspaceRow>> {
    let list: KeyspaceList = remote.http_get(path).await?;
    with_revisions(remote, list.keyspaces).await
}

async fn show(remote: &Remote, name: &str) -> anyhow::Result<()> {
    let rows = rows_at(remote, &format!("{KEYSPACES_PATH}/{name}")).await?;
    // The rest is worth showing also if the user may not list all keyspaces, or the node is of a release without a status.
    let status: Value = remote.http_get(&format!("{STATUS_PATH}/keyspaces?max_age=0")).await.unwrap_or_default();
    let mut shown = Vec::new();
    for row in &rows {
        let mut members = json!(row);
        let mut known = status["keyspaces"].as_array().into_iter().flatten();
        if let Some(known) = known.find(|known| known["keyspace"] == row.keyspace) {
            USAGE.into_iter().for_each(|member| members[member] = known[member].clone());
        }
        shown.push(members);
    }
    remote.output.print(&json!({ "keyspaces": shown }), || {
        let mut table = Table::new(&[
            left("keyspace"),
            left("prefix"),
            left("replication"),
            left("layout"),
            right("revision"),
            right("keys"),
            right("bytes"),
            right("quota"),
            left("nodes"),
        ]);
        for (row, members) in rows.iter().zip(&shown) {
            let [keys, bytes, quota] = USAGE.map(|member| cell(members[member].as_u64()));
            let (revision, layout, nodes) = (cell(row.revision), layout_of(row), nodes_of(row));
            table.row(&[&row.name, &row.prefix, &row.replication, &layout, &revision, &keys, &bytes, &quota, &nodes]);
        }
        table.lines()
    })
}

fn table(rows: &[KeyspaceRow]) -> Vec<Line> {
    let columns =
        [left("keyspace"), left("prefix"), left("replication"), left("layout"), right("revision"), left("nodes")];
    let mut table = Table::new(&columns);
    for row in rows {
        table.row(&[&row.name, &row.prefix, &row.replication, &layout_of(row), &cell(row.revision), &nodes_of(row)]);
    }
    table.lines()
}

fn cell(number: Option<u64>) -> String {
    number.map(|number| number.to_string()).unwrap_or_default()
}

fn layout_of(row: &KeyspaceRow) -> String {
    row.shard.map_or_else(|| "ordered".to_owned(), |shard| format!("hashed/{}", shard.count))
}

/// Where a keyspace is, and what is special about that.
fn nodes_of(row: &KeyspaceRow) -> String {
    let mut nodes = listed(&row.nodes, if row.replication == "chain" { " > " } else { ", " });
    if let (Some(read), Some(write)) = (row.read_quorum, row.write_quorum) {
        nodes += &format!(" (reads ask {read}, writes need {write})");
    }
    nodes.extend(lacking(row));
    if !row.moves_to.is_empty() {
        nodes += &format!(", moves to {}", listed(&row.moves_to, ", "));
    }
    if row.sleeps {
        nodes += ", sleeps until it is used";
    }
    nodes
}

fn listed(nodes: &[u32], between: &str) -> String {
    nodes.iter().map(u32::to_string).collect::<Vec<_>>().join(between)
}
