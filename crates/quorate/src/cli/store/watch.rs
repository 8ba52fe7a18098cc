//! `quorate watch`: prints each change once and in order, whichever node reports it.

use anyhow::anyhow;
use quorate_cluster_client::{Error, Watch};
use quorate_command_line::{Line, Remote, until_ctrl_c};
use quorate_etcd_messages::etcdserverpb as pb;
use quorate_etcd_messages::mvccpb::Event;

use super::keys::{KeyArgs, headed};

/// Prints changes as they come.
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate watch greeting
  quorate watch --prefix /orders/ --rev 1     everything since revision 1, then what comes

When the node that is watched dies, the next one goes on where it was; it fails when none answers within --timeout.")]
pub struct WatchArgs {
    #[command(flatten)]
    keys: KeyArgs,
    /// From this revision on; 0 is from now on.
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(i64).range(0..), allow_negative_numbers = true)]
    rev: i64,
    /// Print what was there before each change.
    #[arg(long)]
    prev_kv: bool,
    /// Print only values; for a deletion, an empty line.
    #[arg(long, conflicts_with = "prev_kv")]
    print_value_only: bool,
}

/// Runs `quorate watch` until it is interrupted or the watch is cancelled.
///
/// # Errors
/// When no node answers, or the revision was compacted.
pub async fn watch(remote: &Remote, args: WatchArgs) -> anyhow::Result<()> {
    until_ctrl_c(follow(remote, &args)).await
}

async fn follow(remote: &Remote, args: &WatchArgs) -> anyhow::Result<()> {
    let (key, range_end) = args.keys.range();
    let create = pb::WatchCreateRequest {
        key,
        range_end,
        start_revision: args.rev,
        prev_kv: args.prev_kv,
        ..Default::default()
    };
    let mut watch = Watch::new(&remote.cluster(), create);
    loop {
        let answer = watch.next().await.map_err(|error| with_advice(error, watch.next_revision()))?;
        remote.output.print(&answer, || {
            if args.print_value_only {
                let kvs = answer.events.iter().filter_map(|event| event.kv.as_ref());
                return kvs.map(|kv| Line::Value(kv.value.clone())).collect();
            }
            answer.events.iter().flat_map(event_lines).collect()
        })?;
    }
}

/// Says how to go on after a watch that needed revision `from` was cancelled.
fn with_advice(error: Error, from: i64) -> anyhow::Error {
    match error.compacted_at() {
        None => error.into(),
        Some(first) if first > from => anyhow!("revision {from} was compacted: watch from --rev {first} on"),
        Some(_) => anyhow!(
            "the node that answers now has revisions of its own, as each has of a keyspace by `gossip`, or the keyspace is another: \
             read the keys, and watch them without --rev"
        ),
    }
}

fn event_lines(event: &Event) -> Vec<Line> {
    let kind = if event.r#type == 0 { "PUT" } else { "DELETE" };
    headed(kind, event.prev_kv.iter().chain(&event.kv))
}
