//! `quorate get`, `put`, `del` and `compact`, which talk to a cluster as any etcd client would.

use std::io::IsTerminal as _;

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use quorate_command_line::{Consent, Line, Remote};
use quorate_etcd::{client, convert};
use quorate_etcd_messages::etcdserverpb as pb;
use quorate_etcd_messages::etcdserverpb::kv_client::KvClient;
use quorate_etcd_messages::mvccpb::KeyValue;
use quorate_frontend::compare_and_set;
use quorate_kv::{Delete, LeaseId, Op, OpDone, Put, Span};
use quorate_node::parse::{self, Fence, prefix_end};

use quorate_service_catalog::stored::SERVICES_PREFIX;

/// Which keys.
#[derive(clap::Args, Clone, Debug)]
pub struct KeyArgs {
    /// The key.
    key: String,
    /// All keys from `key` on, before this one.
    range_end: Option<String>,
    /// All keys that begin with `key`.
    #[arg(long, conflicts_with = "range_end")]
    prefix: bool,
    /// All keys from `key` on.
    #[arg(long, conflicts_with_all = ["range_end", "prefix"])]
    from_key: bool,
}

impl KeyArgs {
    pub(super) fn range(&self) -> (Bytes, Bytes) {
        let key = Bytes::from(self.key.clone().into_bytes());
        let end = match (&self.range_end, self.prefix, self.from_key) {
            (Some(end), _, _) => Bytes::from(end.clone().into_bytes()),
            (None, true, _) => prefix_end(&key),
            (None, _, true) => Bytes::from_static(b"\0"),
            _ => Bytes::new(),
        };
        // An empty key names no key, but with an end it means from the first key on.
        (if key.is_empty() && !end.is_empty() { Bytes::from_static(b"\0") } else { key }, end)
    }
}

/// Reads keys.
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate get greeting
  quorate get --prefix /orders/ --limit 10
  quorate get greeting --rev 5          as it was at revision 5
  motto=$(quorate get greeting --print-value-only)")]
pub struct GetArgs {
    #[command(flatten)]
    keys: KeyArgs,
    /// As it was at this revision; 0 is now.
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(i64).range(0..), allow_negative_numbers = true)]
    rev: i64,
    /// Print at most so many keys; 0 is all.
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(i64).range(0..), allow_negative_numbers = true)]
    limit: i64,
    /// Print keys without values.
    #[arg(long)]
    keys_only: bool,
    /// Print values without keys.
    #[arg(long, conflicts_with_all = ["keys_only", "count_only"])]
    print_value_only: bool,
    /// Print only how many keys there are.
    #[arg(long)]
    count_only: bool,
    /// Read what the node that answers has. That may be behind other nodes, but is answered at once.
    #[arg(long)]
    serializable: bool,
}

/// Runs `quorate get`.
pub async fn get(remote: &Remote, args: GetArgs) -> anyhow::Result<()> {
    let (key, range_end) = args.keys.range();
    let request = pb::RangeRequest {
        key,
        range_end,
        revision: args.rev,
        limit: args.limit,
        keys_only: args.keys_only,
        count_only: args.count_only,
        serializable: args.serializable,
        ..Default::default()
    };
    let answer = remote.cluster().range(&request).await?;
    remote.output.print(&answer, || {
        if args.count_only {
            return vec![answer.count.to_string().into()];
        }
        if args.print_value_only {
            return answer.kvs.iter().map(|kv| Line::Value(kv.value.clone())).collect();
        }
        if args.keys_only {
            return answer.kvs.iter().map(|kv| Line::key(&kv.key)).collect();
        }
        answer.kvs.iter().flat_map(lines).collect()
    })
}

/// A key, and its value on the next line.
pub(super) fn lines(kv: &KeyValue) -> [Line; 2] {
    [Line::key(&kv.key), Line::Value(kv.value.clone())]
}

/// A line that says what was done, and the keys that it concerns.
pub(super) fn headed<'k>(head: &str, kvs: impl IntoIterator<Item = &'k KeyValue>) -> Vec<Line> {
    std::iter::once(head.into()).chain(kvs.into_iter().flat_map(lines)).collect()
}

/// Writes a key.
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate put greeting hello
  quorate put greeting hello --lease 694d7550 --prev-kv
  quorate put greeting hello --if-revision 7     if nobody has written it since (`get --output json` shows mod_revision)
  quorate put greeting hello --if-revision 0     if it is not there
  quorate put report done --fence $QUORATE_FENCE   in a command of `quorate lock`: not after the lock was lost
  quorate put greeting hello --operation-id 17   safe to run again when no answer came
  echo -n hello | quorate put greeting -")]
pub struct PutArgs {
    /// The key.
    key: String,
    /// The value; `-` or none reads it from standard input.
    value: Option<String>,
    /// The lease that the key is deleted with, in hexadecimal.
    #[arg(long, default_value = "0", value_parser = parse::lease)]
    lease: LeaseId,
    /// Write only if the key is still at this revision; 0: if it is not there.
    #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(i64).range(0..), allow_negative_numbers = true)]
    if_revision: Option<i64>,
    /// Write only while this lock is held, as `quorate lock` says it in QUORATE_FENCE.
    #[arg(long, value_name = "FENCE", value_parser = parse::fence)]
    fence: Option<Fence>,
    /// Do it once, however often this is run with the same ID within some minutes: it prints the first answer again.
    #[arg(long, value_name = "ID", value_parser = parse::operation_id)]
    operation_id: Option<Bytes>,
    /// Print the value that was there before.
    #[arg(long)]
    prev_kv: bool,
}

/// Runs `quorate put`.
pub async fn put(remote: &Remote, args: PutArgs) -> anyhow::Result<()> {
    let value = value(args.value)?;
    let put = Put { lease: args.lease, prev_kv: args.prev_kv, ..Put::new(args.key, value) };
    let id = args.operation_id.as_ref();
    let answer = match (args.if_revision, &args.fence) {
        (None, None) => {
            let request = client::put(put);
            remote.call(async |node| KvClient::new(node).put(remote.request_once(request.clone(), id)).await).await?
        }
        (revision, fence) => {
            match write_at(remote, &put.key.clone(), revision, fence.as_ref(), Op::Put(put), id).await? {
                (header, OpDone::Put(prev_kv)) => convert::put_done(header, prev_kv),
                _ => bail!(OTHER_ANSWER),
            }
        }
    };
    remote.output.print(&answer, || headed("OK", answer.prev_kv.as_slice()))
}

const OTHER_ANSWER: &str = "the node answers another question: is it of another version?";

/// Executes `write` only if `key` is at `revision`, and only while the lock of `fence` is held.
async fn write_at(
    remote: &Remote,
    key: &Bytes,
    revision: Option<i64>,
    fence: Option<&Fence>,
    write: Op,
    id: Option<&Bytes>,
) -> anyhow::Result<(Option<pb::ResponseHeader>, OpDone)> {
    let at = revision.map(|revision| vec![revision]);
    let conditions = compare_and_set::Conditions { all: fence.map(compare_and_set::held).into_iter().collect(), at };
    let txn = client::txn(compare_and_set::write_if(key, conditions, write), false);
    let done = remote.call(async |node| KvClient::new(node).txn(remote.request_once(txn.clone(), id)).await).await?;
    let (key, header) = (String::from_utf8_lossy(key), done.header);
    let outcome = compare_and_set::outcome(client::txn_done(done)).map_err(|present| convert::wire(present.0));
    match (outcome, revision) {
        (Ok(answer), _) => Ok((header, answer.context(OTHER_ANSWER)?)),
        (Err(present), revision) if fence.is_some() && revision.is_none_or(|revision| revision == present) => {
            bail!("the lock is lost: nothing was done. Somebody else may have it")
        }
        (Err(0), Some(revision)) => bail!("{key} is not there, so not at revision {revision}: nothing was done"),
        (Err(_), None) => bail!(OTHER_ANSWER),
        (Err(present), Some(0)) => bail!("{key} is there, at revision {present}: nothing was done"),
        (Err(present), Some(revision)) => bail!(
            "{key} is at revision {present}, not {revision}: nothing was done. Read it again; if you still want it so, say \
             --if-revision {present}"
        ),
    }
}

/// The value as it is given, or standard input in place of `-` or of none.
pub(super) fn value(given: Option<String>) -> anyhow::Result<Bytes> {
    const MISSING: &str = "there is no value: give one, which may be '', or pipe it in";
    let is_named = given.is_some();
    match given {
        Some(given) if given != "-" => return Ok(given.into()),
        None if std::io::stdin().is_terminal() => bail!(MISSING),
        _ => {}
    }
    let mut value = Vec::new();
    std::io::Read::read_to_end(&mut std::io::stdin(), &mut value).context("cannot read the value")?;
    // A script whose variable is empty and not quoted must not empty a key.
    ensure!(is_named || !value.is_empty(), MISSING);
    Ok(value.into())
}

/// Deletes keys.
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate del greeting
  quorate del greeting --if-revision 7     if nobody has written it since
  quorate del greeting --operation-id 18   safe to run again when no answer came
  quorate del --prefix /orders/")]
pub struct DelArgs {
    #[command(flatten)]
    keys: KeyArgs,
    /// Print what is deleted.
    #[arg(long)]
    prev_kv: bool,
    /// Delete only if the key is still at this revision.
    #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(i64).range(1..), allow_negative_numbers = true)]
    #[arg(conflicts_with_all = ["range_end", "prefix", "from_key"])]
    if_revision: Option<i64>,
    /// Do it once, however often this is run with the same ID within some minutes: it prints the first answer again.
    #[arg(long, value_name = "ID", value_parser = parse::operation_id)]
    operation_id: Option<Bytes>,
    #[command(flatten)]
    consent: Consent,
}

/// Runs `quorate del`.
pub async fn del(remote: &Remote, args: DelArgs) -> anyhow::Result<()> {
    let (key, range_end) = args.keys.range();
    let delete = Delete { span: Span::of(key.clone(), range_end), prev_kv: args.prev_kv };
    if key[..] == [0] && delete.span == Span::From(key.clone()) || delete.span == Span::all() {
        args.consent.ask("Delete all keys? The services of proxies and the fleet of JLB are among them.")?;
    } else if key.len() < SERVICES_PREFIX.len() && delete.span.contains(SERVICES_PREFIX.as_bytes()) {
        args.consent.ask("Delete these keys? The services of proxies are among them.")?;
    }
    let id = args.operation_id.as_ref();
    let answer = match args.if_revision {
        None => {
            let request = client::delete(&delete);
            let send = async |node| KvClient::new(node).delete_range(remote.request_once(request.clone(), id)).await;
            remote.call(send).await?
        }
        Some(revision) => match write_at(remote, &key, Some(revision), None, Op::Delete(delete), id).await? {
            (header, OpDone::Delete(deleted, prev_kvs)) => convert::delete_done(header, deleted, prev_kvs),
            _ => bail!(OTHER_ANSWER),
        },
    };
    remote.output.print(&answer, || headed(&answer.deleted.to_string(), &answer.prev_kvs))
}

/// Forgets old versions.
#[derive(clap::Args, Debug)]
#[command(after_help = "Example:
  quorate compact 4000      `quorate status` says which revision there is")]
pub struct CompactArgs {
    /// Versions that were superseded at or before this revision are forgotten.
    #[arg(value_parser = clap::value_parser!(i64).range(1..), allow_negative_numbers = true)]
    revision: i64,
}

/// Runs `quorate compact`.
pub async fn compact(remote: &Remote, args: CompactArgs) -> anyhow::Result<()> {
    let request = pb::CompactionRequest { revision: args.revision, physical: false };
    let answer = remote.call(async |node| KvClient::new(node).compact(remote.request(request)).await).await?;
    remote.output.say(&answer, format!("compacted revision {}", args.revision))
}
