//! `quorate list` and `quorate history`: find keys by their names, and see how one came to be.

use quorate_client::api::encoded;
use quorate_command_line::{Line, Remote, Table, left, right};
use quorate_gateway::v1::{HISTORY_PATH, KEYS_PATH};
use serde_json::{Value, json};

/// How many entries are asked for at once.
const PAGE_LEN: usize = 1_000;

/// Lists the names of keys.
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate list /orders/                  all keys that begin with /orders/
  quorate list / --delimiter /           one level, like the files and folders of a folder
  quorate list --search tea              in all keyspaces
  quorate list /orders/ --output json    one line for each page, with sizes, revisions and leases")]
pub struct ListArgs {
    /// What the keys begin with.
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,
    /// Print keys that are equal up to this text as one prefix.
    #[arg(long, value_name = "TEXT")]
    delimiter: Option<String>,
    /// Print only keys that have this text after the prefix, whatever the case of its ASCII letters.
    #[arg(long, value_name = "TEXT", conflicts_with = "delimiter")]
    search: Option<String>,
}

/// Runs `quorate list`.
pub async fn list(remote: &Remote, args: ListArgs) -> anyhow::Result<()> {
    let parameters = [("prefix", Some(args.prefix)), ("delimiter", args.delimiter), ("search", args.search)];
    let given = parameters.into_iter().filter_map(|(name, value)| Some(format!("{name}={}", encoded(&value?))));
    let mut next = Some(format!("{KEYS_PATH}?limit={PAGE_LEN}&{}", given.collect::<Vec<_>>().join("&")));
    while let Some(path) = next {
        let mut page: Value = remote.http_get(&path).await?;
        next = take_next(&mut page);
        remote.output.print(&page, || {
            let prefixes = rows(&page, "prefixes").map(|row| shown(row, "prefix"));
            let mut names: Vec<_> = prefixes.chain(rows(&page, "keys").map(|row| shown(row, "key"))).collect();
            names.sort();
            names.into_iter().map(Line::from).collect()
        })?;
    }
    Ok(())
}

/// Shows the changes of a key.
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate history greeting
  quorate history greeting --limit 2 --output json

Changes that were compacted are gone. `quorate get greeting --rev 5` prints one version as it is.")]
pub struct HistoryArgs {
    /// The key.
    key: String,
    /// Print at most so many changes; 0 is all.
    #[arg(long, default_value_t = 20)]
    limit: usize,
}

/// Runs `quorate history`.
pub async fn history(remote: &Remote, args: HistoryArgs) -> anyhow::Result<()> {
    anyhow::ensure!(!args.key.is_empty(), "say which key: no key is empty");
    let limit = if args.limit == 0 { usize::MAX } else { args.limit };
    let mut next = Some(format!("{HISTORY_PATH}/{}?limit={}", encoded(&args.key), limit.min(PAGE_LEN)));
    let mut changes = Vec::new();
    while let Some(path) = next.filter(|_| changes.len() < limit) {
        let mut page: Value = remote.http_get(&path).await?;
        next = take_next(&mut page);
        changes.extend(rows(&page, "changes").cloned());
    }
    changes.truncate(limit);
    remote.output.print(&json!({ "changes": changes }), || {
        let mut table = Table::new(&[right("REVISION"), left("CHANGE"), left("VALUE")]);
        for change in &changes {
            table.row(&[&change["revision"], &shown(change, "type"), &shown(change, "value")]);
        }
        table.lines()
    })
}

/// Takes the path of the next page out of a page.
fn take_next(page: &mut Value) -> Option<String> {
    page.as_object_mut()?.remove("next")?.as_str().map(str::to_owned)
}

fn rows<'p>(page: &'p Value, list: &str) -> impl Iterator<Item = &'p Value> + use<'p> {
    page[list].as_array().into_iter().flatten()
}

/// A field of a row, which has another name if its bytes are not UTF-8.
fn shown(row: &Value, field: &str) -> String {
    match row[format!("{field}_base64")].as_str() {
        Some(encoded) => format!("(base64) {encoded}"),
        None => row[field].as_str().unwrap_or_default().to_owned(),
    }
}
