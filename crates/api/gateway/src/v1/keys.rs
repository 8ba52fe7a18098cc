//! `/v1/keys` and `/v1/history`: what a person needs to find a key, and to see how it came to be.

use bytes::Bytes;
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use quorate_etcd::rpc::Rpc;
use quorate_frontend::{HistoryRequest, Listing, Name, Selection};
use quorate_kv::{Range, Revision, Span};
use schemars::JsonSchema;
use serde::Serialize;

use super::content::{Reply, Served};
use super::kv::{Change, KeyRow, counted, found, text_or_base64};
use super::page;
use super::parameter::{FROM, FROM_NAME, LIMIT, PREFIX, RANGE_END, in_path, query};
use super::permission::Needs;
use super::request::Query;
use super::request::{Head, decoded};
use super::route::routes;
use crate::refusal::Refused;
use crate::service::Services;

/// The path of a listing of names.
pub const KEYS_PATH: &str = "/v1/keys";
/// What the path of a key's history begins with.
pub const HISTORY_PATH: &str = "/v1/history";
/// The longest delimiter, and the longest text to search for.
const TEXT_BYTES_MAX: usize = 256;

routes! {
    |services, name, head, body|

    /// List the names of keys.
    ///
    /// Names without values, in the order of their bytes, from all keyspaces. The pages have no common revision. A page may be short or empty
    /// although more follow: only a missing `next` means the end.
    listNames: GET "/v1/keys" -> NamePage {
        needs: Needs::Login,
        run: list(services, head),
        parameters: &[
            PREFIX,
            query("delimiter", "Keys that have this text after the prefix are listed as `prefixes`, each up to the end of the text."),
            query("search", "Only keys that have this text after the prefix, whatever the case of its ASCII letters. Not with `delimiter`."),
            FROM_NAME,
            LIMIT,
        ],
    }

    /// Count keys.
    ///
    /// In all keyspaces.
    countKeys: GET "/v1/keys/count" -> KeyCount {
        needs: Needs::Login,
        run: count(services, head),
        parameters: &[PREFIX, FROM, RANGE_END],
    }

    /// List the changes of a key.
    ///
    /// Newest first, as far as they are not compacted. Keyspaces of the kinds `quorum` and `gossip` refuse it.
    showHistory: GET "/v1/history/{key}" -> HistoryPage {
        needs: Needs::Login,
        run: history(services, decoded(name), head),
        parameters: &[
            in_path("key", "The key, percent-encoded; its slashes may stay.").example("greeting"),
            query("before", "Only changes at lower revisions.").at_least(1),
            LIMIT,
        ],
    }
}

#[derive(Default, Serialize, JsonSchema)]
struct NamePage {
    keys: Vec<KeyRow>,
    /// The prefixes of keyspaces count as keys, also if they have none.
    prefixes: Vec<PrefixRow>,
    /// Path and parameters of the next page; missing after the last.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

#[derive(Serialize, JsonSchema)]
struct PrefixRow {
    #[serde(skip_serializing_if = "Option::is_none")]
    prefix: Option<String>,
    /// In place of `prefix` where that is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    prefix_base64: Option<String>,
    /// The keyspace that has exactly this prefix.
    #[serde(skip_serializing_if = "Option::is_none")]
    keyspace: Option<String>,
}

#[derive(Serialize, JsonSchema)]
struct HistoryPage {
    /// The revision of the store.
    revision: u64,
    /// Versions that were superseded up to this revision are forgotten; 0 if none are.
    compacted: u64,
    changes: Vec<Change>,
    /// Path and parameters of the next page; missing after the last.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

#[derive(Serialize, JsonSchema)]
struct KeyCount {
    count: u64,
}

/// Answers with a page of names.
async fn list(services: &Services, head: &Head) -> Served<NamePage> {
    let query = Query::of(head)?;
    let selection = match (short_text(&query, "delimiter")?, short_text(&query, "search")?) {
        (None, None) => Selection::All,
        (Some(delimiter), None) => Selection::Level(delimiter),
        (None, Some(text)) => Selection::Search(text),
        (Some(_), Some(_)) => return Err(Refused::bad_request("give `delimiter` or `search`, not both")),
    };
    let [prefix, from] = ["prefix", "from"].map(|name| query.get(name).cloned().unwrap_or_default());
    let (call, listing) = (services.call(), Listing { prefix, selection, len_max: page::limit(&query)? });
    let (found, permit) = counted(services, Rpc::Range, services.frontend().keys.names(&call, &listing, &from)).await?;

    let next = found.next.map(|from| page::next(KEYS_PATH, &query, "from", &from));
    let mut page = NamePage { next, ..NamePage::default() };
    for name in found.names {
        match name {
            Name::Key(kv, value_bytes) => page.keys.push(KeyRow::without_value(&kv, value_bytes)),
            Name::Prefix(prefix, keyspace) => {
                let (prefix, prefix_base64) = text_or_base64(&prefix);
                page.prefixes.push(PrefixRow { prefix, prefix_base64, keyspace });
            }
        }
    }
    Ok(Reply::holding(&page, Some(permit)))
}

fn short_text(query: &Query, name: &str) -> Result<Option<Bytes>, Refused> {
    match query.get(name) {
        Some(text) if !(1..=TEXT_BYTES_MAX).contains(&text.len()) => {
            Err(Refused::bad_request(format!("`{name}` has 1 to {TEXT_BYTES_MAX} bytes, not {}", text.len())))
        }
        text => Ok(text.cloned()),
    }
}

/// Answers with the number of keys that have a prefix, or of those of a range.
async fn count(services: &Services, head: &Head) -> Served<KeyCount> {
    let query = Query::of(head)?;
    let prefix = query.get("prefix").cloned().unwrap_or_default();
    let span = page::range(&query)?.unwrap_or_else(|| Span::prefix(prefix));
    let (_, found) = found(services, Range { count_only: true, ..Range::of(span) }).await?;
    Ok(Reply::of(&KeyCount { count: found.count }))
}

/// Answers with a page of the changes of a key.
async fn history(services: &Services, key: Bytes, head: &Head) -> Served<HistoryPage> {
    let query = Query::of(head)?;
    let before = Revision(query.number("before", 1..=i64::MAX)?.map_or(u64::MAX, i64::unsigned_abs));
    let path = format!("{HISTORY_PATH}/{}", percent_encode(&key, NON_ALPHANUMERIC));
    let (call, request) = (services.call(), HistoryRequest { key, before, len_max: page::limit(&query)? });
    let (history, permit) = counted(services, Rpc::Range, services.frontend().keys.history(&call, request)).await?;

    let oldest = history.changes.last().filter(|_| history.more).map(|change| change.kv.mod_revision.0.to_string());
    let page = HistoryPage {
        revision: history.revision.0,
        compacted: history.compacted.0,
        changes: history.changes.iter().map(Change::of).collect(),
        next: oldest.map(|oldest| page::next(&path, &query, "before", oldest.as_bytes())),
    };
    Ok(Reply::holding(&page, Some(permit)))
}
