//! `quorate rebalance`: shows how the cluster would spread its chains, and switches that on or off.

use anyhow::ensure;
use http::Method;
use quorate_cluster_client::Repeat;
use quorate_command_line::{Line, Remote, Table, left};
use quorate_control::swami::called;
use quorate_gateway::v1::{KEYSPACES_PATH, KeyspaceList, REBALANCE_PATH, RebalancePlan, ShiftRow, Switch};
use serde_json::Value;

/// How many names a line lists.
const NAMES_LEN_MAX: usize = 10;

/// The arguments of `quorate rebalance`.
#[derive(clap::Args, Debug)]
#[group(multiple = false)]
#[command(after_help = "Examples:
  quorate rebalance --dry-run            # show the plan, and change nothing
  quorate rebalance                      # switch it on; it stays on
  quorate rebalance --off
  quorate rebalance --release orders     # let the cluster choose the nodes of a pinned keyspace

A cluster that rebalances spreads each chain over the zones, and gives each node its share of keyspaces and heads. It
shifts one chain at a time, while writes go on. `quorate events --kind keyspace.shifted` says why.")]
pub struct RebalanceArgs {
    /// Only show the plan.
    #[arg(long)]
    dry_run: bool,
    /// Switch rebalancing off. A move that has begun is finished.
    #[arg(long)]
    off: bool,
    /// Unpin these keyspaces, and leave the switch as it is.
    #[arg(long, value_name = "KEYSPACE", num_args = 1.., value_delimiter = ',')]
    release: Vec<String>,
    /// Unpin all keyspaces.
    #[arg(long)]
    release_all: bool,
}

/// Runs `quorate rebalance`.
pub async fn rebalance(remote: &Remote, args: RebalanceArgs) -> anyhow::Result<()> {
    let mut plan = plan_of(remote).await?;
    let released =
        if args.release_all { plan.pinned.clone() } else { pinned_among(remote, &args.release, &plan).await? };
    for name in &released {
        let _: Value = remote.http(Method::POST, &format!("{KEYSPACES_PATH}/{name}/release"), None::<&()>).await?;
    }
    if !args.dry_run && !args.release_all && args.release.is_empty() {
        let _: Value = remote.http(Method::POST, REBALANCE_PATH, Some(&Switch { on: !args.off })).await?;
    }
    if !args.dry_run {
        plan = plan_of(remote).await?;
    }
    remote.output.print(&plan, || {
        let done = (!released.is_empty()).then(|| Line::from(format!("released: {}", listed(&released))));
        done.into_iter().chain(lines(&plan)).collect()
    })
}

async fn plan_of(remote: &Remote) -> anyhow::Result<RebalancePlan> {
    remote.http_patiently(Method::GET, REBALANCE_PATH, Repeat::Harmless).await
}

/// The pinned chains that `names` stand for. A hashed keyspace stands for its shards.
async fn pinned_among(remote: &Remote, names: &[String], plan: &RebalancePlan) -> anyhow::Result<Vec<String>> {
    let means = |name: &String, keyspace: &String| keyspace == name || called(keyspace) == name;
    let list: KeyspaceList = remote.http_get(KEYSPACES_PATH).await?;
    let chains: Vec<_> = list.keyspaces.iter().filter(|row| row.replication == "chain").map(|row| &row.name).collect();
    for name in names {
        let exists = chains.iter().any(|chain| means(name, chain));
        ensure!(
            exists,
            "no keyspace `{name}` is a chain, so nothing was released: `quorate keyspace list` shows names and kinds"
        );
    }
    Ok(plan.pinned.iter().filter(|pinned| names.iter().any(|name| means(name, pinned))).cloned().collect())
}

fn lines(plan: &RebalancePlan) -> Vec<Line> {
    let switch = if plan.on { "rebalancing is on" } else { "rebalancing is off; `quorate rebalance` switches it on" };
    let mut lines = vec![Line::from(switch)];
    if !plan.moving.is_empty() {
        lines.push(format!("moving now: {}", listed(&plan.moving)).into());
    }
    if plan.shifts.is_empty() {
        lines.push(if plan.moving.is_empty() { "nothing to shift" } else { "nothing else to shift" }.into());
    } else {
        lines.extend(table(&plan.shifts));
        if plan.more {
            lines.push("more shifts follow these".into());
        }
        if plan.on {
            lines.push("they follow each other as soon as nothing else has changed for 30 s".into());
        }
    }
    if !plan.pinned.is_empty() {
        lines.push(format!("pinned until `quorate rebalance --release`: {}", listed(&plan.pinned)).into());
    }
    lines
}

fn table(shifts: &[ShiftRow]) -> Vec<Line> {
    let chain = |nodes: &[u32]| Vec::from_iter(nodes.iter().map(u32::to_string)).join(" > ");
    let mut table = Table::new(&["keyspace", "from", "to", "why"].map(left));
    for ShiftRow { name, before, after, why, .. } in shifts {
        table.row(&[name, &chain(before), &chain(after), why]);
    }
    table.lines()
}

fn listed(names: &[String]) -> String {
    match names.split_at_checked(NAMES_LEN_MAX) {
        Some((first, [_, ..])) => format!("{} and {} more", first.join(", "), names.len() - NAMES_LEN_MAX),
        _ => names.join(", "),
    }
}
