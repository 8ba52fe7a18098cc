//! `quorate workflow shards` and `quorate workflow reshard`.

use std::time::Duration;

use http::Method;
use quorate_command_line::{Line, Remote, Table, left, right};
use quorate_gateway::v1::{ShardCount, WORKFLOW_SHARDS_PATH};
use quorate_workflow_host::ShardList;

/// How much longer than `--timeout` the nodes may take to start the new shards.
const FOUNDING_TIME_MAX: Duration = Duration::from_secs(60);

pub(super) const RESHARD_EXAMPLES: &str =
    "Executions go on meanwhile, and stay where they are. New ones are spread over all shards. The new shards are
headed by the nodes that head the fewest. No shard can be removed. After a failure, repeat the command.

Examples:
  quorate workflow reshard                one shard for each node, after nodes have joined
  quorate workflow reshard --shards 12";

pub(super) async fn list(remote: &Remote) -> anyhow::Result<()> {
    let list: ShardList = remote.http_get(WORKFLOW_SHARDS_PATH).await?;
    remote.output.print(&list, || lines(&list))
}

pub(super) async fn reshard(remote: &Remote, shards: Option<u32>) -> anyhow::Result<()> {
    // A cluster that does not answer at all is reported after the usual time.
    remote.http_get::<ShardList>(WORKFLOW_SHARDS_PATH).await?;
    let remote = Remote { timeout: remote.timeout + FOUNDING_TIME_MAX, ..remote.clone() };
    let list: ShardList = remote.http(Method::POST, WORKFLOW_SHARDS_PATH, Some(&ShardCount { shards })).await?;
    remote.output.print(&list, || lines(&list))
}

fn lines(ShardList { shards, spare_nodes }: &ShardList) -> Vec<Line> {
    if shards.is_empty() {
        return vec!["there are no shards: the first state machine or activity creates them".into()];
    }
    let mut table = Table::new(&[left("shard"), right("head"), left("nodes"), right("running")]);
    for shard in shards {
        let head = shard.nodes.first().map(u32::to_string).unwrap_or_default();
        table.row(&[&shard.name, &head, &joined(&shard.nodes), &shard.running]);
    }
    let mut lines = table.lines();
    lines.push("each shard stores a part of the executions on its nodes, and its head runs them".into());
    if !spare_nodes.is_empty() {
        lines.push(format!("nodes that head no shard: {}", joined(spare_nodes)).into());
    }
    lines
}

fn joined(nodes: &[u32]) -> String {
    Vec::from_iter(nodes.iter().map(u32::to_string)).join(", ")
}
