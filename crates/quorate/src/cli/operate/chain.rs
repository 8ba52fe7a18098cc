//! `quorate chain`: shows the members of chains and how far each of them is, and changes chains.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::Context;
use http::Method;
use quorate_cluster_client::{Cluster, Credentials};
use quorate_gateway::v1::{
    CHAINS_PATH, ChainList, ChainRow, Copies, Head, KEYSPACES_PATH, KeyspaceList, Length, OwnRow,
};
use quorate_protocols::chain::membership::Pace;
use serde::Serialize;

use crate::cli::shared::{Line, Output, Remote, Table, left, right, say};

/// The keyspace with the number 0, which every cluster has.
const DEFAULT_KEYSPACE: &str = "default";

/// Looks at chains, and changes how long they are.
#[derive(clap::Subcommand, Debug)]
pub enum ChainCommand {
    /// Show the members of each chain: how far each is, and what is left of its lease.
    #[command(after_help = "Examples:
  quorate chain show
  quorate chain show --output json | jq '.chains[0].members'

`config` numbers the lists of members that a chain has had; each member moves to the newest at its own pace. `lag` is
how many entries a member has not committed that another has. A member without a `lease` asks the others before it
answers a read. `distance` is the round trip to the node that decides on members, and `sync` the time that its disk takes.")]
    #[command(visible_alias = "list")]
    Show,
    /// Set the number of members of a chain. Nodes join one at a time, or leave, while writes go on.
    #[command(after_help = "Examples:
  quorate chain resize 5
  quorate chain resize 3 --keyspace orders")]
    Resize {
        /// How many members.
        length: u32,
        /// The name of the chain's keyspace.
        #[arg(long, default_value = DEFAULT_KEYSPACE)]
        keyspace: String,
    },
    /// Set on how many disks a write must be. The chain keeps that many members, and writes wait rather than go to fewer.
    #[command(after_help = "Examples:
  quorate chain copies 3                       # no write is acknowledged on fewer than three disks
  quorate chain copies 1 --keyspace cache      # a single member goes on alone
  quorate chain copies --default               # half of the wanted members, rounded up: 2 of 3, 3 of 5, 1 of 2")]
    Copies {
        /// How many at least.
        #[arg(required_unless_present = "default", conflicts_with = "default")]
        least: Option<u32>,
        /// Return to the default: half of the wanted members, rounded up.
        #[arg(long)]
        default: bool,
        /// The name of the chain's keyspace.
        #[arg(long, default_value = DEFAULT_KEYSPACE)]
        keyspace: String,
    },
    /// Make a member the head, where writes are ordered. Choose the one that most writes come from.
    #[command(after_help = "Examples:
  quorate chain lead 3
  quorate chain lead 3 --keyspace orders
  etcdctl move-leader 3          # the same, as etcd says it")]
    Lead {
        /// The member's number.
        #[arg(value_parser = node_number)]
        node: u32,
        /// The name of the chain's keyspace.
        #[arg(long, default_value = DEFAULT_KEYSPACE)]
        keyspace: String,
    },
}

/// A chain, put together from what its members say.
#[derive(Debug, Serialize)]
struct ChainReport {
    keyspace: u32,
    /// The name of the keyspace.
    name: String,
    wanted: u32,
    least_copies: u32,
    held: bool,
    prefix_len: u64,
    swami: Option<u32>,
    members: Vec<Member>,
}

impl ChainReport {
    /// The members without the joiner.
    fn admitted(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.place != "joiner")
    }
}

#[derive(Debug, Serialize)]
struct Member {
    node: u32,
    place: &'static str,
    client: String,
    /// What the node is registered for.
    wanted: String,
    /// `None` if the node did not answer.
    #[serde(flatten)]
    own: Option<OwnRow>,
    lag: Option<u64>,
}

/// Runs `quorate chain`.
pub async fn chain(remote: &Remote, command: ChainCommand) -> anyhow::Result<()> {
    match command {
        ChainCommand::Show => show(remote).await,
        ChainCommand::Resize { length, keyspace } => {
            let done = format!(
                "the chain of keyspace {keyspace} shall have {length} members; `quorate chain show` shows how far it is"
            );
            change(remote, &keyspace, "length", &Length { length }, &done).await
        }
        ChainCommand::Copies { least, keyspace, .. } => {
            let count = least.map_or_else(|| "half".to_owned(), |least| least.to_string());
            let done = format!(
                "the chain of keyspace {keyspace} keeps at least {count} of its members, as far as there are nodes for that"
            );
            change(remote, &keyspace, "copies", &Copies { least }, &done).await
        }
        ChainCommand::Lead { node, keyspace } => {
            let done = format!("node {node} is the head of the chain of keyspace {keyspace}");
            change(remote, &keyspace, "head", &Head { node }, &done).await
        }
    }
}

/// Sets one `property` of the chain of `keyspace`, and says that it is `done`.
async fn change(
    remote: &Remote,
    keyspace: &str,
    property: &str,
    body: &impl Serialize,
    done: &str,
) -> anyhow::Result<()> {
    for number in numbers_of(remote, keyspace).await? {
        let path = format!("{CHAINS_PATH}/{number}/{property}");
        let answer: serde_json::Value = remote.http(Method::POST, &path, Some(body)).await?;
        if remote.output == Output::Json {
            say!("{answer}");
        }
    }
    if remote.output == Output::Text {
        say!("{done}");
    }
    Ok(())
}

/// The number of a keyspace that the user names by its name or its number. A hashed keyspace has one for each shard.
async fn numbers_of(remote: &Remote, keyspace: &str) -> anyhow::Result<Vec<u32>> {
    if keyspace == DEFAULT_KEYSPACE {
        return Ok(vec![0]); // a user who may not list keyspaces can still name this one
    }
    if let Ok(number) = keyspace.parse() {
        return Ok(vec![number]);
    }
    let list: KeyspaceList = remote.http_get(KEYSPACES_PATH).await?;
    let is_named = |name: &str| name == keyspace || name.rsplit_once(':').is_some_and(|(hashed, _)| hashed == keyspace);
    let rows = list.keyspaces.iter().filter(|row| is_named(&row.name) && row.replication == "chain");
    let numbers: Vec<_> = rows.map(|row| row.keyspace).collect();
    anyhow::ensure!(
        !numbers.is_empty(),
        "no keyspace {keyspace} is a chain: `quorate keyspace list` shows names and kinds"
    );
    Ok(numbers)
}

/// The names of keyspaces by their numbers, which is all that a list of chains has.
struct KeyspaceNames(BTreeMap<u32, String>);

impl KeyspaceNames {
    /// Asks the cluster. Chains are shown even if that fails, since they are looked at when something is wrong.
    async fn ask(remote: &Remote) -> Self {
        let rows = remote.http_get::<KeyspaceList>(KEYSPACES_PATH).await.map(|list| list.keyspaces);
        Self(rows.into_iter().flatten().map(|row| (row.keyspace, row.name)).collect())
    }

    fn of(&self, number: u32) -> String {
        match self.0.get(&number) {
            Some(name) => name.clone(),
            None if number == 0 => DEFAULT_KEYSPACE.to_owned(),
            None => number.to_string(),
        }
    }
}

/// The place of each registered node in the first chain, by the node's number, as the node at `endpoint` knows it. `None` if
/// that node does not answer.
pub async fn places(endpoint: &str, credentials: &Credentials) -> Option<BTreeMap<u32, &'static str>> {
    let node = Cluster::new(&[endpoint.to_owned()], credentials, Duration::from_secs(2));
    let list: ChainList = node.get_json(CHAINS_PATH).await.ok()?;
    let mut places: BTreeMap<_, _> = list.nodes.iter().map(|registered| (registered.node, "spare")).collect();
    if let Some(row) = list.chains.first() {
        let count = row.members.len();
        places.extend(row.members.iter().enumerate().map(|(at, member)| (member.node, place(at, count))));
        places.extend(row.joiner.map(|node| (node, "joiner")));
    }
    Some(places)
}

/// What to call the member of a chain that has `at` members before it.
fn place(at: usize, member_count: usize) -> &'static str {
    match at {
        _ if member_count == 1 => "alone",
        0 => "head",
        at if at + 1 == member_count => "tail",
        _ => "middle",
    }
}

async fn show(remote: &Remote) -> anyhow::Result<()> {
    let list: ChainList = remote.http_get(CHAINS_PATH).await?;
    let (own_lists, names) = tokio::join!(own_lists(remote, &list), KeyspaceNames::ask(remote));
    let chains: Vec<_> = list.chains.iter().map(|row| report(&list, row, &own_lists, &names)).collect();
    remote.output.print(&serde_json::json!({ "chains": chains }), || {
        let no_majority = no_majority(&list, &own_lists);
        let mut lines = Vec::new();
        for chain in &chains {
            lines.extend(chain_lines(chain));
            // Without a majority, a command that lowers the copies would not help now, and would take effect later.
            if no_majority.is_none() {
                lines.extend(why_writes_wait(chain).or_else(|| shortage(chain)).map(Line::from));
            }
        }
        if chains.is_empty() {
            lines.push(format!("node {} knows of no chain yet", list.asked).into());
        }
        lines.extend(no_majority.map(Line::from));
        lines
    })
}

/// What `quorate status` says about the chains of one cluster: where writes wait. `lists` are the answers of its endpoints.
pub(super) async fn warnings(remote: &Remote, lists: &[&ChainList]) -> Vec<String> {
    let Some(list) = lists.iter().max_by_key(|list| list.revision) else { return Vec::new() };
    let (mut own_lists, names) = tokio::join!(own_lists(remote, list), KeyspaceNames::ask(remote));
    // An endpoint may be another address of a node than the registered one.
    own_lists.extend(lists.iter().map(|own| (own.asked, ChainList::clone(own))));
    if let Some(warning) = no_majority(list, &own_lists) {
        // A lease proves that there is a majority, which only this machine does not reach.
        let has_lease = own_lists.values().flat_map(|own| &own.chains).any(|row| row.own.lease_ms > 0);
        return if has_lease { Vec::new() } else { vec![warning] };
    }
    let mut waiting = BTreeMap::<_, Vec<_>>::new();
    for row in &list.chains {
        if let Some(why) = why_writes_wait(&report(list, row, &own_lists, &names)) {
            waiting.entry(why).or_default().push(names.of(row.keyspace));
        }
    }
    let warning = |(why, keyspaces): (&str, Vec<String>)| {
        format!("keyspace {}: {why}. `quorate chain show` has the members", keyspaces.join(", "))
    };
    waiting.into_iter().map(warning).collect()
}

/// A warning, if the cluster has chains and too few members of the `_system` log answer to decide on them.
fn no_majority(list: &ChainList, own_lists: &BTreeMap<u32, ChainList>) -> Option<String> {
    let answering = list.system.iter().filter(|node| own_lists.get(node).is_some_and(|own| own.revision > 0)).count();
    (!list.chains.is_empty() && 2 * answering <= list.system.len()).then(|| {
        format!(
            "Only {answering} of the {} nodes that decide on members answer with their data, and nothing is decided without a majority. \
             Start the others. If their folders are lost, `quorate recover` begins a new cluster with the data of one node.",
            list.system.len()
        )
    })
}

/// What each member of a chain or of the `_system` log says about itself, by its number.
async fn own_lists(remote: &Remote, list: &ChainList) -> BTreeMap<u32, ChainList> {
    let line = |row: &ChainRow| row.members.iter().map(|member| member.node).chain(row.joiner).collect::<Vec<_>>();
    let members: BTreeSet<u32> = list.chains.iter().flat_map(line).chain(list.system.iter().copied()).collect();
    let asked: Vec<_> = list.nodes.iter().filter(|registered| members.contains(&registered.node)).collect();
    let clients = Vec::from_iter(asked.iter().map(|registered| registered.client.clone()));
    let answers = remote.http_each(&clients, CHAINS_PATH).await;
    asked.iter().zip(answers).filter_map(|(registered, answer)| Some((registered.node, answer?))).collect()
}

fn report(
    list: &ChainList,
    row: &ChainRow,
    own_lists: &BTreeMap<u32, ChainList>,
    names: &KeyspaceNames,
) -> ChainReport {
    let count = row.members.len();
    let places = (0..count).map(|at| place(at, count)).chain(["joiner"]);
    let mut members = Vec::new();
    for (node, place) in row.members.iter().map(|member| member.node).chain(row.joiner).zip(places) {
        let registered = list.nodes.iter().find(|registered| registered.node == node);
        let (client, wanted) =
            registered.map(|registered| (registered.client.clone(), registered.wanted.clone())).unwrap_or_default();
        let chain = |list: &ChainList| list.chains.iter().find(|own| own.keyspace == row.keyspace).cloned();
        let own = own_lists.get(&node).and_then(chain).map(|row| row.own);
        members.push(Member { node, place, client, wanted, own, lag: None });
    }
    let committed = members.iter().filter_map(|member| Some(member.own.as_ref()?.committed)).max().unwrap_or(0);
    let all_answer = members.iter().all(|member| member.place == "joiner" || member.own.is_some());
    for member in &mut members {
        if let Some(own) = &mut member.own {
            own.serving &= own.lease_ms > 0 || all_answer; // without a lease, each read asks all members
        }
        member.lag = member.own.as_ref().map(|own| committed - own.committed);
    }
    let ChainRow { keyspace, wanted, least_copies, held, prefix_len, swami, .. } = *row;
    let name = names.of(keyspace);
    ChainReport { keyspace, name, wanted, least_copies: least_copies.max(1), held, prefix_len, swami, members }
}

fn chain_lines(chain: &ChainReport) -> Vec<Line> {
    let ChainReport { name, wanted, prefix_len, least_copies, .. } = chain;
    let decider = chain.swami.map_or_else(|| "nobody".to_owned(), |node| format!("node {node}"));
    let count = chain.admitted().count();
    let title = format!(
        "chain of keyspace {name}: {count} of {wanted} members, configuration {prefix_len}; {decider} decides on members; \
         least copies: {least_copies}"
    );
    let mut lines = vec![title.into()];
    let lacking = (chain.wanted as usize).saturating_sub(chain.members.len());
    if lacking > 0 {
        let advice = format!(
            "{lacking} more will join when there are nodes for it: start those that `quorate node list` shows as dead, add one with \
             `quorate node join`, or do without by `quorate chain resize`"
        );
        lines.push(advice.into());
    }
    lines.extend(member_table(&chain.members));
    for member in &chain.members {
        lines.extend(remarks(member).iter().map(|remark| format!("node {}: {remark}", member.node).into()));
    }
    lines
}

fn member_table(members: &[Member]) -> Vec<Line> {
    let mut table = Table::new(&[
        right("node"),
        left("place"),
        left("client"),
        right("config"),
        right("committed"),
        right("lag"),
        right("lease"),
        right("distance"),
        right("sync"),
        left("serving"),
    ]);
    for Member { node, place, client, own, lag, .. } in members {
        let Some(own) = own else {
            table.row(&[node, place, client, &"", &"", &"", &"", &"", &"", &"does not answer"]);
            continue;
        };
        let [lease, distance, sync] = [own.lease_ms, own.round_trip_ms, own.sync_ms].map(|ms| format!("{ms}ms"));
        let serving = if own.serving { "yes" } else { "no" };
        let lag = lag.unwrap_or(0);
        table.row(&[node, place, client, &own.acts_on, &own.committed, &lag, &lease, &distance, &sync, &serving]);
    }
    table.lines()
}

/// What the table cannot say about a member.
fn remarks(member: &Member) -> Vec<&str> {
    let Some(own) = &member.own else { return Vec::new() };
    let mut remarks = Vec::new();
    if member.place == "joiner" && Duration::from_millis(own.sync_ms) >= Pace::SYNC_QUICK {
        remarks.push(
            "while its disk is far slower than those of the members, it only follows them, and no write waits for it",
        );
    }
    remarks.extend(own.trouble.as_deref());
    if member.wanted == "draining" {
        remarks.push(
            "it leaves when another node has taken its place: if there is none, `quorate node join` adds one, and `quorate chain \
             resize` lets the chain do without",
        );
    }
    remarks
}

/// Why writes to the chain wait, if they do so until a node returns or an operator acts.
fn why_writes_wait(chain: &ChainReport) -> Option<&'static str> {
    let count = chain.admitted().count() as u32;
    let answering = chain.admitted().filter(|member| member.own.is_some()).count() as u32;
    if chain.held {
        Some("The chain is short, and writes wait: a member has lost its data. They go on when it has joined again")
    } else if answering < count && answering < chain.least_copies {
        Some(
            "The chain is short, and writes wait, as reads may: too few members answer. Start them, add a node with `quorate node join`, or accept \
             fewer disks with `quorate chain copies`",
        )
    } else {
        None
    }
}

/// What it means for writes if the chain has fewer members than it wants.
fn shortage(chain: &ChainReport) -> Option<&'static str> {
    let count = chain.admitted().count() as u32;
    if count < chain.least_copies {
        Some("The chain is short: it still grows, and writes are on fewer disks than its least copies")
    } else if count == chain.least_copies && count < chain.wanted {
        Some(
            "The chain is short, and has no copy to spare: if another member fails, writes wait until it is back or replaced",
        )
    } else {
        None
    }
}

/// Parses the number of a node.
pub fn node_number(text: &str) -> anyhow::Result<u32> {
    let number = text.strip_prefix("node").unwrap_or(text).parse().ok().filter(|number| *number > 0);
    number.with_context(|| format!("`{text}` is no node: give its number, which `quorate node list` shows"))
}
