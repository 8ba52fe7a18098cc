//! `quorate watch`: prints each change once and in order, whichever node reports it.
//!
//! A node may die while it is watched. Its last message says where to go on, so the watch continues at the next node that answers, from the
//! revision after that message. The reader of the output notices nothing.

use anyhow::{Context, bail};
use bytes::Bytes;
use tokio::time::{Instant, sleep};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};

use super::{KeyArgs, RETRY_PAUSE, Target, lines, print};
use pb::watch_client::WatchClient;
use quorate_etcd_messages::etcdserverpb as pb;
use quorate_etcd_messages::mvccpb::Event;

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
pub async fn watch(target: &Target, args: WatchArgs) -> anyhow::Result<()> {
    tokio::select! {
        ended = follow(target, &args) => ended,
        _ = tokio::signal::ctrl_c() => Ok(()),
    }
}

async fn follow(target: &Target, args: &WatchArgs) -> anyhow::Result<()> {
    let mut client = WatchClient::new(target.connect().await?);
    let mut from = args.rev;
    let mut give_up = Instant::now(); // the first node has to take the watch at once
    loop {
        let mut is_taken = false;
        let why = match listen(target, args, client, &mut from, &mut is_taken).await? {
            Some(status) if is_temporary(&status) => status,
            Some(status) => return Err(status.into()),
            None => Status::unavailable("the node ended the watch"),
        };
        if is_taken {
            give_up = Instant::now() + target.timeout;
        }
        client = loop {
            if Instant::now() >= give_up {
                return Err(why.into());
            }
            sleep(RETRY_PAUSE).await;
            if let Ok(channel) = target.connect().await {
                break WatchClient::new(channel);
            }
        };
    }
}

/// Whether another node, or the same node later, may take the watch.
fn is_temporary(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::Unknown | Code::Cancelled | Code::Internal)
}

/// Prints what one node reports until it stops, and returns why it stopped. Sets `from` to the revision after the last change that was
/// printed, and `is_taken` to whether the node took the watch.
async fn listen(
    target: &Target,
    args: &WatchArgs,
    mut client: WatchClient<crate::cli::channel::Channel>,
    from: &mut i64,
    is_taken: &mut bool,
) -> anyhow::Result<Option<Status>> {
    let (key, range_end) = args.keys.range();
    let create =
        pb::WatchCreateRequest { key, range_end, start_revision: *from, prev_kv: args.prev_kv, ..Default::default() };
    let (requests, receiver) = tokio::sync::mpsc::channel(1);
    let request = pb::WatchRequest { request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)) };
    requests.send(request).await.context("the stream ended")?;
    let mut answers = match client.watch(ReceiverStream::new(receiver)).await {
        Ok(answers) => answers.into_inner(),
        Err(status) => return Ok(Some(status)),
    };
    loop {
        let answer = match answers.message().await {
            Ok(Some(answer)) => answer,
            Ok(None) => return Ok(None),
            Err(status) => return Ok(Some(status)),
        };
        if answer.canceled {
            match answer.compact_revision {
                0 => bail!("the watch was cancelled: {}", answer.cancel_reason),
                first if first > *from => bail!("revision {from} was compacted: watch from --rev {first} on"),
                _ => bail!(
                    "the node that answers now has revisions of its own, as each has of a keyspace by `gossip`, or the keyspace is another: \
                     read the keys, and watch them without --rev"
                ),
            }
        }
        *is_taken = true;
        if answer.created && *from == 0 {
            *from = answer.header.map_or(0, |header| header.revision + 1); // "from now on" means from when the watch was created
        }
        if !answer.events.is_empty() {
            print(target, &answer, |answer| {
                if args.print_value_only {
                    return answer.events.iter().filter_map(|event| Some(event.kv.as_ref()?.value.clone())).collect();
                }
                answer.events.iter().flat_map(event_lines).collect()
            })?;
            let last = answer.events.iter().filter_map(|event| event.kv.as_ref()).map(|kv| kv.mod_revision).max();
            // The server never splits a revision over several answers, unless the client asks for that.
            *from = last.map_or(*from, |last| last + 1);
        }
    }
}

fn event_lines(event: &Event) -> Vec<Bytes> {
    let kind = if event.r#type == 0 { "PUT" } else { "DELETE" };
    let mut out = vec![Bytes::from_static(kind.as_bytes())];
    if let Some(kv) = &event.prev_kv {
        out.extend(lines(&kv.key, Some(&kv.value)));
    }
    if let Some(kv) = &event.kv {
        out.extend(lines(&kv.key, Some(&kv.value)));
    }
    out
}
