//! `/v1/kv`: keys and values for clients that speak only HTTP. This file has the reads, and [`super::writes`] has the writes.
//!
//! The value is the body, and the revision of its key is the entity tag. So plain HTTP is enough to read a value only when it is new, to
//! wait for a change, and to write only if nobody else has written meanwhile:
//!
//! | request | with | what it does |
//! |---------|------|--------------|
//! | `GET` | `If-None-Match: "7"` | answers 304 while the key is at revision 7 |
//! | `GET ?wait=30` | the same, or `?after=7` | answers when the key has changed, or after 30 seconds |
//! | `PUT`, `DELETE` | `If-Match: "7"` | writes if the key is at revision 7, otherwise answers 412 |
//! | `PUT` | `If-None-Match: *` | writes if the key does not exist |
//! | `PUT`, `DELETE`, `POST` | `Idempotency-Key: 17` | writes once, however often the request is sent |
//!
//! Both `If-Match` and `If-None-Match` take a list of tags. A value has one tag as JSON and another one as bytes.
//!
//! As in etcd's API, a read sees every write that was acknowledged, unless it is `serializable`, and a keyspace refuses the same requests.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header};
use percent_encoding::percent_encode;
use quorate_control::swami::Replication;
use quorate_kv::{Event, EventKind, Found, KeyValue, LeaseId, Range, Revision, Span, Txn};
use schemars::JsonSchema;
use serde::Serialize;
use tokio::time::timeout;
use tonic::body::Body;

use super::content::{RawOr, Reply, Served};
use super::page::{self, IN_QUERY, Scope};
use super::parameter::{AFTER, ETAG, FROM, KEY, KEYSPACE, PREFIX, Parameter, RANGE_END, in_header, query};
use super::permission::Needs;
use super::request::{Form, Query, Tags};
use super::request::{Head, decoded};
use super::route::routes;
use super::watch::Watcher;
use crate::pages::{JSON, json_response, response};
use crate::refusal::{Code, Refused, sentence};
use crate::service::Services;
use quorate_etcd::errors;
use quorate_etcd::rpc::Rpc;
use quorate_frontend::{Call, Error, Frontend, RangeRequest, TxnReply, WatchEnd, WatchSpec, WholeRange, after};

/// The longest time to wait for a change, in seconds.
const WAIT_MAX_S: i64 = 600;
/// A page ends when it has this many bytes. It has at least one key, however long that is.
const PAGE_BYTES_MAX: u64 = 1 << 20;

const SERIALIZABLE: Parameter =
    query("serializable", "Read what the node that answers has. That may be behind other nodes.").flag();

routes! {
    |services, name, head, body|

    /// List keys.
    ///
    /// All keys that begin with a prefix, or those of a range, in order and in pages. `next` leads to the next page, and all pages show the
    /// keys as they were at one revision, whatever is written meanwhile. To follow what happens from there on, watch after `revision`. Keys of
    /// a hashed keyspace are as they are when they are read, and their `revision` is 0.
    listKeys: GET "/v1/kv" -> KeyPage {
        needs: Needs::Login,
        run: list(services, head),
        parameters: &[
            PREFIX,
            KEYSPACE,
            query("limit", "How many keys a page has at most. It has fewer when they are long.").between(1, 1_000).default("100"),
            AFTER,
            query("revision", "As they were at this revision; by default now.").at_least(1),
            FROM,
            RANGE_END,
            SERIALIZABLE,
        ],
        answer_examples: &[r#"{"revision": 2, "keys": [{"key": "greeting", "value": "hello", "revision": 2, "created": 2, "version": 1}]}"#],
        statuses: &[(410, "The revision is compacted: begin with the first page again.")],
    }

    /// Read a key, or wait for it to change.
    ///
    /// The body is the value as it is, or JSON if `accept` asks for `application/json`. `etag` is the revision of the key's last change, and of
    /// JSON another one than of the value as it is; in keyspaces of the kind `quorum` there is none, since two values may have the same
    /// revision.
    ///
    /// With `wait` the answer comes when the key has changed since the revision that `if-none-match` or `after` names, or when that time is
    /// over. A key that is deleted has changed, too: the answer is 404, and its `revision` is the `after` of the next wait.
    getKey: GET "/v1/kv/{key}" -> RawOr<KeyRow> {
        needs: Needs::Login,
        run: get(services, decoded(name), head),
        parameters: &[
            KEY,
            in_header("if-none-match", "The `etag` that is known, or a list: while the present one is among them the answer is 304, without a value."),
            query("after", "The same, for whoever cannot set headers, and for a key that was not there.").at_least(0),
            query("revision", "As it was at this revision; by default now.").at_least(1),
            SERIALIZABLE,
            query("wait", "How long to wait for a change, in seconds. Not with `revision` or `serializable`.").between(0, 600),
        ],
        answer_examples: &["hello", r#"{"key": "greeting", "value": "hello", "revision": 2, "created": 2, "version": 1}"#],
        answer_headers: &[
            ETAG,
            in_header("x-quorate-created", "The revision that created the key.").number(),
            in_header("x-quorate-version", "How often it was written since, that time included.").number(),
            in_header("x-quorate-lease", "The lease that it dies with, if there is one, in hexadecimal."),
        ],
        statuses: &[(304, "It is as it was."), (404, "The key is not there.")],
    }
}

/// A key and its value, or what is left of them after a deletion. Bytes that are not UTF-8 are base64, in a field whose name says so.
#[derive(Debug, Default, Serialize, JsonSchema)]
pub(super) struct KeyRow {
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    /// In place of `key` where that is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    /// In place of `value` where that is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
    /// The length of a value that is left out.
    #[serde(skip_serializing_if = "Option::is_none")]
    value_bytes: Option<u64>,
    /// The revision of the last change.
    revision: u64,
    /// The revision that created it.
    #[serde(skip_serializing_if = "Option::is_none")]
    created: Option<u64>,
    /// How often the key was written since it was created, the creation included.
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<u64>,
    /// The lease that the key is attached to.
    #[serde(skip_serializing_if = "Option::is_none")]
    lease: Option<String>,
}

impl KeyRow {
    pub fn of(kv: &KeyValue) -> Self {
        let (key, key_base64) = text_or_base64(&kv.key);
        let (value, value_base64) = text_or_base64(&kv.value);
        let (created, version) = (Some(kv.create_revision.0), Some(kv.version));
        let revision = kv.mod_revision.0;
        Self { key, key_base64, value, value_base64, value_bytes: None, revision, created, version, lease: lease(kv) }
    }

    pub fn without_value(kv: &KeyValue, value_bytes: u64) -> Self {
        Self { value: None, value_base64: None, value_bytes: Some(value_bytes), ..Self::of(kv) }
    }

    /// A deleted key, with the revision of the deletion.
    fn deleted(kv: &KeyValue) -> Self {
        let (key, key_base64) = text_or_base64(&kv.key);
        Self { key, key_base64, revision: kv.mod_revision.0, ..Self::default() }
    }
}

/// A put or a deletion.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "KeyChange")]
pub(super) struct Change {
    #[schemars(extend("enum" = ["put", "delete"]))]
    r#type: &'static str,
    #[serde(flatten)]
    row: KeyRow,
    /// The key before the change, if the client asked for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    previous: Option<KeyRow>,
}

impl Change {
    pub fn of(event: &Event) -> Self {
        let previous = event.prev_kv.as_ref().map(KeyRow::of);
        match event.kind {
            EventKind::Put => Self { r#type: "put", row: KeyRow::of(&event.kv), previous },
            EventKind::Delete => Self { r#type: "delete", row: KeyRow::deleted(&event.kv), previous },
        }
    }
}

/// Bytes as text if they are UTF-8, otherwise as base64.
pub(super) fn text_or_base64(bytes: &Bytes) -> (Option<String>, Option<String>) {
    match std::str::from_utf8(bytes) {
        Ok(text) => (Some(text.to_owned()), None),
        Err(_) => (None, Some(STANDARD.encode(bytes))),
    }
}

fn lease(kv: &KeyValue) -> Option<String> {
    (kv.lease != LeaseId(0)).then(|| format!("{:x}", kv.lease.0))
}

/// A page of keys.
#[derive(Serialize, JsonSchema)]
struct KeyPage {
    /// The revision of the whole page; 0 if its keys have no common one, because they are in several shards or in a keyspace of the kind
    /// `quorum`.
    revision: u64,
    keys: Vec<KeyRow>,
    /// The path of the next page; left out on the last one.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

async fn list(services: &Services, head: &Head) -> Served<KeyPage> {
    let query = Query::of(head)?;
    let serializable = query.flag("serializable")?;
    let given = page::range(&query)?;
    let (frontend, limit) = (services.frontend(), u64::from(page::limit(&query)?));
    let Scope { prefix, keyspace } = Scope::of(services, &query).await?;
    let all = given.clone().unwrap_or_else(|| Span::prefix(prefix.clone()));
    let span = match query.get("after") {
        None => all,
        Some(last) if all.contains(last) => after(&all, last),
        Some(_) => return Err(Refused::bad_request("`after` is a key that has the prefix, or is in the range")),
    };
    let mut now = query.number("revision", 1..=i64::MAX)?.unwrap_or(0).unsigned_abs();
    let kind = frontend.topology.replication_of(span.start());
    let pieces = if let Some(name) = &keyspace { frontend.keys.pieces_in(&span, name)? } else { vec![span] };
    // A page ends where a keyspace within the named one begins.
    let (mut pieces, mut whole) = (pieces.into_iter(), WholeRange::default());
    while whole.found.kvs.is_empty()
        && let Some(piece) = pieces.next()
    {
        let range = Range { limit, revision: Revision(now), ..Range::of(piece) };
        let request = RangeRequest { page_bytes: Some(PAGE_BYTES_MAX), serializable, ..RangeRequest::new(range) };
        whole = counted(services, Rpc::Range, frontend.keys.range_whole(&services.call(), request)).await?;
        if now == 0 && kind != Replication::Quorum {
            now = whole.revision.0;
        }
    }
    whole.found.more |= pieces.next().is_some();

    let (found, mut bytes) = (whole.found, 0);
    let fits = found.kvs.iter().take_while(|kv| {
        let fits = bytes < PAGE_BYTES_MAX as usize;
        bytes += kv.key.len() + kv.value.len();
        fits
    });
    let taken = &found.kvs[..fits.count()];
    let next = taken.last().filter(|_| found.more || taken.len() < found.kvs.len()).map(|last| {
        let encoded = |bytes: &Bytes| percent_encode(bytes, IN_QUERY).to_string();
        let keys = match &given {
            None => format!("prefix={}", encoded(&prefix)),
            Some(Span::Range(from, end)) => format!("from={}&range_end={}", encoded(from), encoded(end)),
            Some(span) => format!("from={}", encoded(span.start())),
        };
        let after = encoded(&last.key);
        let serializable = if serializable { "&serializable=true" } else { "" };
        // Another replica may answer the request for the next page, and replicas of a gossip keyspace count their own revisions.
        let revision = if now > 0 && kind != Replication::Gossip { format!("&revision={now}") } else { String::new() };
        let keyspace = keyspace.map(|name| format!("&keyspace={name}")).unwrap_or_default();
        format!("/v1/kv?{keys}{keyspace}&limit={limit}&after={after}{revision}{serializable}")
    });
    let page = KeyPage { revision: now, keys: taken.iter().map(KeyRow::of).collect(), next };
    Ok(Reply::holding(&page, whole.permit))
}

/// Stands for `If-None-Match: *`: the client does not want a key that exists.
const ANY: Revision = Revision(i64::MAX as u64);

/// A revision from a request. Numbers below 0 were refused before.
fn revision(named: i64) -> Revision {
    Revision(named.unsigned_abs())
}

/// What a client already knows about a key.
enum Known {
    Nothing,
    /// The key at these revisions; any other revision is news.
    At(Vec<Revision>),
    /// Everything up to this revision.
    UpTo(Revision),
}

impl Known {
    /// The form in a tag (JSON or bytes) counts only without `wait`: such a request may come from a cache that has the value in one form
    /// and wants the other. A client that waits means revisions, in whatever form.
    fn of(head: &Head, query: &Query) -> Result<Self, Refused> {
        let is_known =
            |form: Option<Form>| form.is_none_or(|known| known == form_of(head) || query.get("wait").is_some());
        Ok(match Tags::of(&head.headers, &header::IF_NONE_MATCH)? {
            Some(Tags::Any) => Self::UpTo(ANY),
            Some(Tags::Of(tags)) => {
                Self::At(tags.iter().filter(|tag| is_known(tag.form)).map(|tag| revision(tag.revision)).collect())
            }
            None => query.number("after", 0..=i64::MAX)?.map_or(Self::Nothing, |after| Self::UpTo(revision(after))),
        })
    }

    /// The part of this that applies to the keyspace of `key`, which is at revision `now`.
    fn applicable_to(self, frontend: &Frontend, key: &Bytes, now: Revision) -> Self {
        // A revision after `now` was counted by another keyspace, which had the key before.
        let is_comparable = |revision: Revision| revision <= now && frontend.topology.is_comparable(key, revision, now);
        match self {
            Self::At(revisions) => {
                let here: Vec<_> = revisions.into_iter().filter(|revision| is_comparable(*revision)).collect();
                if here.is_empty() { Self::Nothing } else { Self::At(here) }
            }
            Self::UpTo(revision) if revision < ANY && !is_comparable(revision) => Self::Nothing,
            known => known,
        }
    }

    fn has(&self, revision: Revision) -> bool {
        match self {
            Self::Nothing => false,
            Self::At(known) => known.contains(&revision),
            Self::UpTo(known) => revision <= *known,
        }
    }
}

/// Answers with a key's value as soon as it is news to the client.
async fn get(services: &Services, key: Bytes, head: &Head) -> Served<RawOr<KeyRow>> {
    let is_tagged = is_tagged(services, &key);
    let mut response = news(services, key, head).await?;
    if !is_tagged {
        response.headers_mut().remove(header::ETAG);
    }
    Ok(response.into())
}

/// Whether each value of `key` has a revision of its own. Two values of a register (kind `quorum`) may have the same.
pub(super) fn is_tagged(services: &Services, key: &Bytes) -> bool {
    services.frontend().topology.replication_of(key) != Replication::Quorum
}

async fn news(services: &Services, key: Bytes, head: &Head) -> Result<Response<Body>, Refused> {
    let query = Query::of(head)?;
    let known = Known::of(head, &query)?;
    let wait = query.number("wait", 0..=WAIT_MAX_S)?;
    let past = query.number("revision", 1..=i64::MAX)?.map(revision);
    let serializable = query.flag("serializable")?;
    if wait.is_some() && (past.is_some() || serializable) {
        return Err(Refused::bad_request("`wait` is for the newest value: leave out `revision` and `serializable`"));
    }
    let range = Range { revision: past.unwrap_or(Revision(0)), ..Range::of(Span::Key(key.clone())) };
    let request = RangeRequest { serializable, ..RangeRequest::new(range) };
    if wait.is_some() {
        services.frontend().watches.keyspace_of(&Span::Key(key.clone()))?; // not every kind of keyspace has watches
    }
    let (found, now) = look(services, request.clone()).await?;
    let now = past.unwrap_or(now);
    let known = known.applicable_to(services.frontend(), &key, now);
    let seen = match (&found, &known) {
        (Some(kv), known) if !known.has(kv.mod_revision) => return Ok(value(head, kv)),
        (None, Known::At(_)) => return Ok(missing(now)), // the client knows the key, so its deletion is news
        (None, Known::UpTo(revision)) => now.min(*revision), // the key may have existed after that revision
        _ => now,
    };
    if let Some(wait) = wait
        && let Ok(changed) = timeout(Duration::from_secs(wait.unsigned_abs()), changed(services, &key, seen)).await
    {
        changed?;
        let (found, now) = look(services, request).await?;
        return Ok(found.map_or_else(|| missing(now), |kv| value(head, &kv)));
    }
    let unchanged = |kv| tagged(Response::new(Body::empty()), StatusCode::NOT_MODIFIED, form_of(head), &kv);
    Ok(found.map_or_else(|| missing(now), unchanged))
}

/// What a read of one key finds, and the store's revision.
async fn look(services: &Services, request: RangeRequest) -> Result<(Option<KeyValue>, Revision), Refused> {
    let (now, found) = read(services, request).await?;
    Ok((found.kvs.into_iter().next(), now))
}

/// What a range finds, and the revision at which it was read.
pub(super) async fn found(services: &Services, range: Range) -> Result<(Revision, Found), Refused> {
    read(services, RangeRequest::new(range)).await
}

async fn read(services: &Services, request: RangeRequest) -> Result<(Revision, Found), Refused> {
    let whole = counted(services, Rpc::Range, services.frontend().keys.range_whole(&services.call(), request)).await?;
    Ok((whole.revision, whole.found))
}

/// Waits until the key changes after revision `seen`, or may have changed in a time whose history is compacted.
async fn changed(services: &Services, key: &Bytes, seen: Revision) -> Result<(), Refused> {
    let wish = WatchSpec::after(Span::Key(key.clone()), seen);
    let mut watcher = Watcher::open(services, wish).await?;
    loop {
        let answer = watcher.next().await?;
        match answer.end {
            Some(WatchEnd::Refused(error)) if error.is_about_access() => return Err(error.into()),
            Some(WatchEnd::Refused(error)) => return Err(Refused::unavailable(sentence(&error))),
            None if answer.events.is_empty() => {}
            _ => return Ok(()),
        }
    }
}

/// The form that the client asks for.
fn form_of(head: &Head) -> Form {
    let accept = head.headers.get(header::ACCEPT).and_then(|accept| accept.to_str().ok()).unwrap_or_default();
    if accept.contains(JSON) { Form::Json } else { Form::Raw }
}

fn value(head: &Head, kv: &KeyValue) -> Response<Body> {
    let form = form_of(head);
    let response = match form {
        Form::Json => json_response(StatusCode::OK, &KeyRow::of(kv)),
        Form::Raw => response(StatusCode::OK, super::content::OCTETS, kv.value.clone()),
    };
    tagged(response, StatusCode::OK, form, kv)
}

fn tagged(mut response: Response<Body>, status: StatusCode, form: Form, kv: &KeyValue) -> Response<Body> {
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(header::ETAG, form.tag(kv.mod_revision));
    headers.insert(header::VARY, HeaderValue::from_static("accept"));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache")); // a cache has to ask before it uses the value again
    headers.insert("x-quorate-created", HeaderValue::from(kv.create_revision.0));
    headers.insert("x-quorate-version", HeaderValue::from(kv.version));
    if let Some(lease) = lease(kv) {
        headers.insert("x-quorate-lease", HeaderValue::from_str(&lease).expect("digits"));
    }
    response
}

fn missing(Revision(now): Revision) -> Response<Body> {
    let why = format!("the key is not there; `?wait=60&after={now}` waits for it");
    Refused(Code::NoSuchKey, why).response_with(serde_json::json!({ "revision": now }))
}

pub(super) async fn txn_of(services: &Services, call: &Call, txn: Txn) -> Result<TxnReply, Refused> {
    counted(services, Rpc::Txn, services.frontend().keys.txn(call, txn, false)).await
}

/// Serves a call that counts in the metrics, and towards the limit of running calls, like the same call of etcd's API.
pub(super) async fn counted<T>(
    services: &Services,
    rpc: Rpc,
    call: impl Future<Output = Result<T, Error>>,
) -> Result<T, Refused> {
    let mut outcome = services.admit(rpc)?;
    let done = call.await;
    outcome.record(done.as_ref().map_or_else(errors::code, |_| tonic::Code::Ok));
    Ok(done.map_err(|error| if matches!(rpc, Rpc::Range) { error.of_read() } else { error })?)
}
