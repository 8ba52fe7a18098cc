//! `quorate chain`: shows the members of chains and how far each of them is, and changes chains.

use std::collections::{BTreeMap, BTreeSet};
use std::slice;
use std::time::Duration;

use http::Method;
use quorate_command_line::{Line, Output, Remote, Table, left, node_number, right, say};
use quorate_gateway::v1::{
    CHAINS_PATH, CanLose, ChainList, ChainReport, Chains, Condition, Copies, KEYSPACES_PATH, KeyspaceList, Length,
    MemberReport, NewHead, OwnRows, STATUS_PATH, WorkflowTroubles,
};
use serde::{Deserialize, Serialize};

use super::status::{can_lose, workflows};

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

/// A chain with the name of its keyspace.
#[derive(Serialize)]
struct NamedChain<'a> {
    name: String,
    #[serde(flatten)]
    chain: &'a ChainReport,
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
            change(remote, &keyspace, "head", &NewHead { node }, &done).await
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
#[derive(Default)]
pub(super) struct KeyspaceNames(BTreeMap<u32, String>);

impl KeyspaceNames {
    /// Asks the cluster. Chains are shown even if that fails, since they are looked at when something is wrong.
    pub(super) async fn ask(remote: &Remote) -> Self {
        let rows = remote.http_get::<KeyspaceList>(KEYSPACES_PATH).await.map(|list| list.keyspaces);
        Self(rows.into_iter().flatten().map(|row| (row.keyspace, row.name)).collect())
    }

    pub(super) fn of(&self, number: u32) -> String {
        match self.0.get(&number) {
            Some(name) => name.clone(),
            None if number == 0 => DEFAULT_KEYSPACE.to_owned(),
            None => number.to_string(),
        }
    }
}

async fn show(remote: &Remote) -> anyhow::Result<()> {
    let (gathered, names) = tokio::join!(gather(remote), KeyspaceNames::ask(remote));
    let (asked, gathered) = gathered?;
    let named = gathered.chains.iter().map(|chain| NamedChain { name: names.of(chain.keyspace), chain });
    let chains: Vec<_> = named.collect();
    remote.output.print(&serde_json::json!({ "chains": chains }), || {
        let no_majority = no_majority(&gathered);
        let mut lines = Vec::new();
        for NamedChain { name, chain } in &chains {
            lines.extend(chain_lines(name, chain));
            // Without a majority, a command that lowers the copies would not help now, and would take effect later.
            if no_majority.is_none() {
                lines.extend(why_writes_wait(chain).or_else(|| shortage(chain)).map(Line::from));
            }
        }
        if let Some(voters) = &gathered.voters {
            let nodes = Vec::from_iter(voters.nodes.iter().map(u32::to_string)).join(", ");
            let leader = voters.leader.map_or_else(|| "nobody".to_owned(), |node| format!("node {node}"));
            let line =
                format!("keyspace default is no chain: nodes {nodes} keep it by consensus, and {leader} has led last");
            lines.push(line.into());
        } else if chains.is_empty() {
            lines.push(format!("node {asked} knows of no chain yet").into());
        }
        lines.extend(gathered.picture.unfit.iter().map(|unfit| unfit.message.clone().into()));
        lines.extend(detours(&gathered).map(Line::from));
        lines.extend(no_majority.map(Line::from));
        lines
    })
}

/// The chains as the first node that answers has them, and the number of that node.
async fn gather(remote: &Remote) -> anyhow::Result<(u32, Chains)> {
    let (path, list) = (fresh_status_path(), remote.http_get::<ChainList>(CHAINS_PATH));
    let (list, status) = tokio::join!(list, remote.http_get(&path));
    let list = list?;
    Ok((list.asked, completed(remote, &list, status.ok(), &[]).await))
}

fn fresh_status_path() -> String {
    format!("{STATUS_PATH}?max_age=0")
}

/// The chains in a node's `status`. Where it lacks a member, or the node is of a release without one, this asks the members at their
/// ports for clients: that node may be the one that is cut off. `answered` is what some nodes have said already.
async fn completed(remote: &Remote, list: &ChainList, status: Option<Chains>, answered: &[&ChainList]) -> Chains {
    let mut chains = match status {
        Some(chains) if chains.is_complete() => return chains,
        status => status.unwrap_or_else(|| Chains::of(list)),
    };
    let members = chains.chains.iter().flat_map(|chain| &chain.members).map(|member| member.node);
    let members: BTreeSet<u32> = members.chain(chains.system.iter().copied()).collect();
    let asked: Vec<_> = list.nodes.iter().filter(|registered| members.contains(&registered.node)).collect();
    let clients = Vec::from_iter(asked.iter().map(|registered| registered.client.clone()));
    let answers = remote.http_each::<ChainList>(&clients, CHAINS_PATH).await;
    for own in answers.iter().flatten().chain(answered.iter().copied()) {
        chains.hear(own.asked, &OwnRows::from(own));
    }
    chains.judge(&BTreeSet::new());
    chains
}

/// How long a node may take for the status of all: it waits for a gathering that is under way, for the others, and for the `_system` log.
const STATUS_TIMEOUT: Duration = Duration::from_secs(4);

/// What a verdict needs of a node's status.
#[derive(Deserialize)]
struct Told {
    #[serde(flatten)]
    chains: Chains,
    /// `None` from a node of an earlier release.
    #[serde(flatten)]
    workflows: Option<WorkflowTroubles>,
}

/// What `quorate status` says about one cluster.
#[derive(Default)]
pub(super) struct Verdict {
    pub warnings: Vec<String>,
    pub can_lose: Option<CanLose>,
}

/// Finds where writes wait, and what the cluster can lose. `lists` are its endpoints, each with its answer.
/// `patience` is the user's timeout.
pub(super) async fn verdict(remote: &Remote, patience: Duration, lists: &[(&String, &ChainList)]) -> Verdict {
    let newest = lists.iter().max_by_key(|(_, list)| (!is_of_outsider(list), list.revision));
    let Some(&(endpoint, list)) = newest else { return Verdict::default() };
    let patient = Remote { timeout: patience.min(STATUS_TIMEOUT), ..remote.clone() };
    let told = patient.http_each::<Told>(slice::from_ref(endpoint), &fresh_status_path()).await.pop().flatten();
    let (status, troubles) = told.map(|told| (Some(told.chains), told.workflows)).unwrap_or_default();
    // An endpoint may be another address of a node than the registered one.
    let answered: Vec<_> = lists.iter().map(|(_, list)| *list).collect();
    let (chains, names) = tokio::join!(completed(remote, list, status, &answered), KeyspaceNames::ask(remote));
    let is_lost = |number| chains.chains.iter().any(|it| Some(it.keyspace) == number && it.has_lost_all_copies());
    let of_losses = match &chains.can_lose {
        Some(it) if is_lost(it.keyspace) => None, // it is too late for more copies
        Some(it) => can_lose::warning(it, |number| names.of(number)),
        None if is_of_outsider(list) => Some(
            "this node is not among the nodes of its cluster, so ask another one what the cluster can lose".to_owned(),
        ),
        None => chains.is_founded().then(|| can_lose::UNKNOWN.to_owned()),
    };
    if let Some(warning) = no_majority(&chains) {
        // A lease proves that there was a majority a moment ago, which perhaps only this machine does not reach.
        let members = chains.chains.iter().flat_map(|chain| &chain.members);
        let has_lease = members.filter_map(|member| member.own.as_ref()).any(|own| own.lease_ms > 0);
        let warnings = if has_lease { Vec::from_iter(of_losses) } else { vec![warning] };
        return Verdict { warnings, can_lose: chains.can_lose };
    }
    let mut waiting = BTreeMap::<_, Vec<_>>::new();
    for chain in &chains.chains {
        if let Some(why) = why_writes_wait(chain) {
            waiting.entry(why).or_default().push(names.of(chain.keyspace));
        }
    }
    let warning = |(why, keyspaces): (&str, Vec<String>)| {
        format!("keyspace {}: {why}. `quorate chain show` has the members", keyspaces.join(", "))
    };
    let mut warnings: Vec<_> = waiting.into_iter().map(warning).collect();
    let is_advised = |message: &String| of_losses.as_ref().is_some_and(|warning| warning.contains(message));
    let faults = chains.picture.unfit.iter().filter(|unfit| unfit.is_fault && !is_advised(&unfit.message));
    warnings.extend(faults.map(|unfit| unfit.message.clone()).chain(detours(&chains)));
    warnings.extend(of_losses);
    warnings.extend(troubles.iter().flat_map(workflows::warnings));
    Verdict { warnings, can_lose: chains.can_lose }
}

/// A warning for each broken link.
fn detours(chains: &Chains) -> impl Iterator<Item = String> {
    chains.picture.detours.iter().map(|[one, other]| {
        format!(
            "The link between nodes {one} and {other} is cut or loses messages, so they talk through a third node. Check the \
             firewalls and the MTU between them"
        )
    })
}

/// Whether the node that was asked was removed, or has yet to learn that it has joined.
fn is_of_outsider(list: &ChainList) -> bool {
    !list.nodes.is_empty() && list.nodes.iter().all(|registered| registered.node != list.asked)
}

/// A warning, if the cluster is founded and too few members of the `_system` log answer to decide anything.
fn no_majority(chains @ Chains { system, system_answered, system_lost, has_majority, .. }: &Chains) -> Option<String> {
    (chains.is_founded() && !has_majority).then(|| {
        let lost = |node| format!("Node {node} has lost its data, and has no vote until all others have answered it. ");
        let lost = system_lost.iter().map(lost).collect::<Vec<_>>().concat();
        format!(
            "Only {} of the {} nodes that decide on members answer with their data, and nothing is decided without a majority. \
             {lost}Start the others. If they run, check the network between the nodes, and ask one of the others. Only if their \
             folders are lost, `quorate recover` begins a new cluster with the data of one node.",
            system_answered.len(),
            system.len()
        )
    })
}

fn chain_lines(name: &str, chain: &ChainReport) -> Vec<Line> {
    let ChainReport { wanted, prefix_len, least_copies, .. } = chain;
    let decider = chain.swami.map_or_else(|| "nobody".to_owned(), |node| format!("node {node}"));
    let count = chain.admitted().count();
    let title = format!(
        "chain of keyspace {name}: {count} of {wanted} members, version {prefix_len} of their list; \
         {decider} decides on members; disks that a write needs: {least_copies}"
    );
    let mut lines = vec![title.into()];
    let lacking = (chain.wanted as usize).saturating_sub(chain.members.len());
    if lacking > 0 {
        let advice = format!(
            "{lacking} more will join when there are nodes for it: start those that `quorate node list` shows as dead or left, add one with \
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

fn member_table(members: &[MemberReport]) -> Vec<Line> {
    let mut table = Table::new(&[
        right("node"),
        left("place"),
        left("client"),
        right("version"),
        right("committed"),
        right("lag"),
        right("lease"),
        right("distance"),
        right("sync"),
        left("serving"),
    ]);
    for MemberReport { node, place, client, own, lag, .. } in members {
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
fn remarks(member: &MemberReport) -> Vec<&str> {
    let Some(own) = &member.own else { return Vec::new() };
    let mut remarks = Vec::new();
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
    match chain.condition {
        Condition::Held if chain.has_lost_all_copies() => Some(
            "No member has the data any more, so nothing is served. Stop a member, and put back its last files of this keyspace. \
             Otherwise, `quorate recover --config FILE` shows what a stopped former member still has, and \
             `quorate snapshot list` which backups there are",
        ),
        Condition::Held => {
            Some("The chain is short, and writes wait: a member has lost its data. They go on when it has joined again")
        }
        Condition::Waiting => Some(
            "The chain is short, and writes wait, as reads may: too few members answer and work. Start or repair them, add a node with `quorate node join`, or accept \
             fewer disks with `quorate chain copies`",
        ),
        _ => None,
    }
}

/// What it means for writes if the chain has fewer members than it wants.
fn shortage(chain: &ChainReport) -> Option<&'static str> {
    match chain.condition {
        Condition::Growing => {
            Some("The chain is short: it still grows, and writes are on fewer disks than they should be")
        }
        Condition::NoSpareCopy => Some(
            "The chain is short, and has no copy to spare: if another member fails, writes wait until it is back or replaced",
        ),
        _ => None,
    }
}
