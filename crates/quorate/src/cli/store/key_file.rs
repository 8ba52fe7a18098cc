//! `quorate key export` and `import`: the keys with a prefix as a JSON file. The console reads and writes the same format.
//!
//! A key with a lease belongs to the process that renews it. So it is not exported, and an import neither deletes it nor takes its lease.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io::{IsTerminal as _, Write as _};
use std::path::PathBuf;

use anyhow::{Context as _, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use quorate_command_line::{Line, Output, Remote, aside, confirm, read_file};
use quorate_etcd::client;
use quorate_etcd_messages::etcdserverpb as pb;
use quorate_etcd_messages::etcdserverpb::kv_client::KvClient;
use quorate_kv::{Compare, Comparison, Delete, KeyValue, LeaseId, Op, Operand, Put, Span, Txn};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

/// The largest file that is imported.
const FILE_BYTES_MAX: usize = 1 << 30;
/// How many keys are read at once.
const PAGE_LEN: i64 = 1_000;
/// How many changes one transaction has at most, and from how many bytes on it takes no further one. Both fit the default limits.
const BATCH_LEN_MAX: usize = 128;
const BATCH_BYTES: usize = 1 << 20;
/// How much of a value the preview shows.
const SHOWN_CHARS_MAX: usize = 60;

/// What to export.
#[derive(clap::Args, Debug)]
#[command(after_help = "Example:
  quorate key export /config/ > config.json

Keys and values that are not UTF-8 are written in base64. Keys with a lease are left out.")]
pub struct ExportArgs {
    /// What the keys begin with; '' is all keys.
    prefix: String,
}

/// What to import.
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate key import config.json                  shows the differences, and asks
  quorate key import config.json --dry-run        only shows them
  quorate key import config.json --prune --yes    the prefix gets exactly the keys of the file

It also reads what `etcdctl get --prefix -w json` prints. Up to 128 changes of 1 MiB together are written at one revision, and more in
several transactions. The import stops at a key that somebody has changed since the preview.")]
pub struct ImportArgs {
    /// The file; `-` is standard input.
    file: PathBuf,
    /// Also delete the keys with the file's prefix that it does not have.
    #[arg(long)]
    prune: bool,
    /// Show the differences, and write nothing.
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    /// Write without asking. Without it, this asks on a terminal, and fails elsewhere.
    #[arg(long, short)]
    yes: bool,
}

/// The file. `kvs` is etcdctl's list, whose keys and values are all in base64.
#[derive(Deserialize)]
struct KeyFile {
    prefix: Option<String>,
    prefix_base64: Option<String>,
    keys: Option<Vec<Row>>,
    kvs: Option<Vec<Row>>,
}

#[derive(Deserialize)]
struct Row {
    key: Option<String>,
    key_base64: Option<String>,
    value: Option<String>,
    value_base64: Option<String>,
    #[serde(default)]
    lease: Value,
}

/// A key that differs between the store and the file.
struct Change {
    key: Bytes,
    before: Option<KeyValue>,
    after: Option<Bytes>,
}

/// What `import` prints as JSON.
#[derive(Serialize)]
struct Outcome {
    changes: Vec<Map<String, Value>>,
    unchanged: usize,
    is_written: bool,
}

/// Runs `quorate key export`. The file has one key on each line, so that two exports can be compared line by line.
pub async fn export(remote: &Remote, args: &ExportArgs) -> anyhow::Result<()> {
    let mut out = std::io::BufWriter::new(std::io::stdout());
    let mut start = format!("{{\n  \"prefix\": {},\n  \"keys\": [", json!(args.prefix));
    let (mut separator, mut leased_count) = ("", 0);
    read(remote, &args.prefix.clone().into(), |kv| {
        if kv.lease != LeaseId(0) {
            leased_count += 1;
            return Ok(());
        }
        let row = Value::Object(Map::from_iter([field("key", &kv.key), field("value", &kv.value)]));
        write!(out, "{}{separator}\n    {}", std::mem::take(&mut start), for_terminals(&row.to_string()))?;
        separator = ",";
        Ok(())
    })
    .await?;
    writeln!(out, "{start}\n  ]\n}}")?;
    tell_of_leased(leased_count);
    Ok(out.flush()?)
}

fn tell_of_leased(count: usize) {
    if count > 0 {
        aside(&format!("keys with a lease are left out: {count}"));
    }
}

/// JSON may leave some control characters as they are, which a terminal would obey.
fn for_terminals(json: &str) -> String {
    let mut text = String::with_capacity(json.len());
    for character in json.chars() {
        if character.is_control() {
            text += &format!("\\u{:04x}", u32::from(character));
        } else {
            text.push(character);
        }
    }
    text
}

/// Runs `quorate key import`.
pub async fn import(remote: &Remote, args: &ImportArgs) -> anyhow::Result<()> {
    let text = read_file(&args.file, FILE_BYTES_MAX)?;
    let (prefix, mut wanted) = parse(&text).with_context(|| format!("{} is no file of keys", args.file.display()))?;
    ensure!(prefix.is_some() || !args.prune, "--prune needs the `prefix` of the file, which says where to delete");
    let (wanted_count, mut changes) = (wanted.len(), Vec::new());
    let span = prefix.unwrap_or_else(|| common_prefix(&wanted));
    read(remote, &span, |kv| {
        let after = wanted.remove(&kv.key);
        let differs = after.as_ref().map_or(args.prune && kv.lease == LeaseId(0), |value| *value != kv.value);
        if differs {
            changes.push(Change { key: kv.key.clone(), before: Some(kv), after });
        }
        Ok(())
    })
    .await?;
    changes.extend(wanted.into_iter().map(|(key, value)| Change { key, before: None, after: Some(value) }));
    changes.sort_by(|one, other| one.key.cmp(&other.key));
    let unchanged = wanted_count - changes.iter().filter(|change| change.after.is_some()).count();

    if remote.output != Output::Json {
        quorate_command_line::emit(&preview(&changes, unchanged))?;
    }
    let is_written = !args.dry_run && !changes.is_empty();
    if is_written {
        if !args.yes {
            ensure!(
                std::io::stdin().is_terminal(),
                "nothing was written: say --yes to write these changes, or --dry-run to only see them"
            );
            confirm("Write these changes?")?;
        }
        // If the cluster refuses a long value, nothing has been written yet.
        changes.sort_by_key(|change| Reverse(change.after.as_ref().map(Bytes::len).filter(|len| *len > BATCH_BYTES)));
        write(remote, &changes).await?;
        changes.sort_by(|one, other| one.key.cmp(&other.key));
    }
    let changes =
        if remote.output == Output::Json { changes.iter().map(Change::to_json).collect() } else { Vec::new() };
    let verdict = if is_written { "The changes are written." } else { "Nothing was written." };
    remote.output.say(&Outcome { changes, unchanged, is_written }, verdict)
}

/// The prefix of a file, if it has one, and its keys.
fn parse(text: &str) -> anyhow::Result<(Option<Bytes>, BTreeMap<Bytes, Bytes>)> {
    let file: KeyFile = serde_json::from_str(text)?;
    let prefix = bytes_of(file.prefix, file.prefix_base64)?;
    let of_etcdctl = |row: Row| Row {
        key: None,
        key_base64: row.key,
        value: None,
        value_base64: row.value.or(Some(String::new())),
        ..row
    };
    let rows =
        file.keys.or_else(|| Some(file.kvs?.into_iter().map(of_etcdctl).collect())).context("it has no list `keys`")?;
    tell_of_leased(rows.iter().filter(|row| !row.lease.is_null()).count());
    let mut keys = BTreeMap::new();
    for (number, row) in (1..).zip(rows).filter(|(_, row)| row.lease.is_null()) {
        let key = bytes_of(row.key, row.key_base64)?.filter(|key| !key.is_empty());
        let key = key.with_context(|| format!("entry {number} has no `key`"))?;
        let name = key.escape_ascii().to_string();
        let value = bytes_of(row.value, row.value_base64)?.with_context(|| format!("`{name}` has no `value`"))?;
        ensure!(
            prefix.as_ref().is_none_or(|prefix| key.starts_with(prefix)),
            "`{name}` does not begin with the file's `prefix`"
        );
        ensure!(keys.insert(key, value).is_none(), "`{name}` is there twice");
    }
    Ok((prefix, keys))
}

fn bytes_of(text: Option<String>, base64: Option<String>) -> anyhow::Result<Option<Bytes>> {
    match (text, base64) {
        (Some(_), Some(_)) => bail!("a field is there both as text and in base64"),
        (None, Some(base64)) => Ok(Some(STANDARD.decode(base64).context("a field is not valid base64")?.into())),
        (text, None) => Ok(text.map(Bytes::from)),
    }
}

/// A field of JSON, which has another name if its bytes are not UTF-8.
fn field(name: &str, bytes: &[u8]) -> (String, Value) {
    match std::str::from_utf8(bytes) {
        Ok(text) => (name.to_owned(), text.into()),
        Err(_) => (format!("{name}_base64"), STANDARD.encode(bytes).into()),
    }
}

fn common_prefix(keys: &BTreeMap<Bytes, Bytes>) -> Bytes {
    let (Some(first), Some(last)) = (keys.keys().next(), keys.keys().next_back()) else { return Bytes::new() };
    first.slice(..first.iter().zip(last).take_while(|(one, other)| one == other).count())
}

/// Reads all keys with a prefix, page by page. Those of one keyspace are of one revision.
async fn read(
    remote: &Remote,
    prefix: &Bytes,
    mut take: impl FnMut(KeyValue) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let (key, range_end) = client::span(&Span::prefix(prefix.clone()));
    let (cluster, mut request) =
        (remote.cluster(), pb::RangeRequest { key, range_end, limit: PAGE_LEN, ..Default::default() });
    let mut has_history = true;
    loop {
        let page = match cluster.range(&request).await.map_err(anyhow::Error::from) {
            Err(error) if request.revision != 0 && is_unsupported(&error) => {
                has_history = false;
                request.revision = 0;
                continue;
            }
            page => page?,
        };
        if request.revision == 0 && has_history {
            request.revision = page.header.map_or(0, |header| header.revision);
        }
        let next = page.kvs.last().filter(|_| page.more).map(|last| [&last.key[..], b"\0"].concat());
        page.kvs.into_iter().map(client::key_value).try_for_each(&mut take)?;
        let Some(next) = next else { return Ok(()) };
        request.key = next.into();
    }
}

fn preview(changes: &[Change], unchanged: usize) -> Vec<Line> {
    let mut lines = Vec::from_iter(changes.iter().map(|change| {
        let key = String::from_utf8_lossy(&change.key);
        Line::from(match (&change.before, &change.after) {
            (Some(before), Some(after)) => format!("~ {key}: {}", difference(&before.value, after)),
            (Some(before), None) => format!("- {key}: {}", shown(&before.value, 0)),
            (None, after) => format!("+ {key}: {}", shown(after.as_deref().unwrap_or_default(), 0)),
        })
    }));
    let count = |kind| changes.iter().filter(|change| change.kind() == kind).count();
    let (created, changed, deleted) = (count("create"), count("change"), count("delete"));
    lines.push(format!("{created} to create, {changed} to change, {deleted} to delete, {unchanged} unchanged").into());
    lines
}

/// Both values, from shortly before the first byte in which they differ.
fn difference(before: &[u8], after: &[u8]) -> String {
    let equal_len = before.iter().zip(after).take_while(|(one, other)| one == other).count();
    let from = equal_len.saturating_sub(SHOWN_CHARS_MAX / 2);
    format!("{} -> {}", shown(before, from), shown(after, from))
}

fn shown(value: &[u8], from: usize) -> String {
    let Ok(text) = std::str::from_utf8(value) else { return format!("({} bytes)", value.len()) };
    let rest = &text[text.floor_char_boundary(from)..];
    let part: String = rest.chars().take(SHOWN_CHARS_MAX).collect();
    let dots = |is_cut| if is_cut { "..." } else { "" };
    format!("{}{part:?}{}", dots(from > 0), dots(part.len() < rest.len()))
}

async fn write(remote: &Remote, changes: &[Change]) -> anyhow::Result<()> {
    let mut rest = changes;
    while !rest.is_empty() {
        let mut bytes = 0;
        let fits = |change: &&Change| {
            bytes += 2 * change.key.len() + change.after.as_ref().map_or(0, Bytes::len);
            bytes <= BATCH_BYTES
        };
        let (batch, after) = rest.split_at(rest.iter().take(BATCH_LEN_MAX).take_while(fits).count().max(1));
        let progress = format!("{} of {} changes are written", changes.len() - rest.len(), changes.len());
        write_batch(remote, batch).await.with_context(|| format!("{progress}; run this again for the rest"))?;
        rest = after;
    }
    Ok(())
}

async fn write_batch(remote: &Remote, batch: &[Change]) -> anyhow::Result<()> {
    let (compare, success) = batch.iter().map(|change| (change.condition(), change.operation())).unzip();
    let txn = client::txn(Txn { compare, success, failure: Vec::new() }, false);
    match remote.call(async |node| KvClient::new(node).txn(remote.request(txn.clone())).await).await {
        Ok(done) => ensure!(done.succeeded, "somebody has changed a key since the preview"),
        Err(error) if is_unsupported(&error) => {
            for change in batch {
                write_alone(remote, change).await?;
            }
        }
        Err(error) => return Err(error),
    }
    Ok(())
}

/// Keyspaces of the kinds `quorum` and `gossip` have neither transactions nor old revisions.
fn is_unsupported(error: &anyhow::Error) -> bool {
    let of_client = error.downcast_ref::<quorate_cluster_client::Error>().and_then(|error| error.status());
    of_client.or_else(|| error.downcast_ref()).is_some_and(|status| status.code() == tonic::Code::FailedPrecondition)
}

async fn write_alone(remote: &Remote, change: &Change) -> anyhow::Result<()> {
    if let Op::Put(put) = change.operation() {
        let put = client::put(put);
        remote.call(async |node| KvClient::new(node).put(remote.request(put.clone())).await).await?;
    } else {
        let delete = pb::DeleteRangeRequest { key: change.key.clone(), ..Default::default() };
        remote.call(async |node| KvClient::new(node).delete_range(remote.request(delete.clone())).await).await?;
    }
    Ok(())
}

impl Change {
    fn kind(&self) -> &'static str {
        match (&self.before, &self.after) {
            (None, _) => "create",
            (Some(_), Some(_)) => "change",
            (Some(_), None) => "delete",
        }
    }

    /// That the key is still as the preview has shown it.
    fn condition(&self) -> Compare {
        let revision = self.before.as_ref().map_or(0, |before| before.mod_revision.0.cast_signed());
        Compare { span: Span::Key(self.key.clone()), result: Comparison::Equal, operand: Operand::Mod(revision) }
    }

    fn operation(&self) -> Op {
        let ignore_lease = self.before.as_ref().is_some_and(|before| before.lease != LeaseId(0));
        match &self.after {
            Some(value) => Op::Put(Put { ignore_lease, ..Put::new(self.key.clone(), value.clone()) }),
            None => Op::Delete(Delete { span: Span::Key(self.key.clone()), prev_kv: false }),
        }
    }

    fn to_json(&self) -> Map<String, Value> {
        let before = self.before.as_ref().map(|before| field("before", &before.value));
        let after = self.after.as_ref().map(|after| field("after", after));
        [("change".to_owned(), self.kind().into()), field("key", &self.key)]
            .into_iter()
            .chain(before)
            .chain(after)
            .collect()
    }
}
