//! `/v1/versions`: a base has versions, and a detail stays with the version of the base that it was written for.
//!
//! | request | what it does |
//! |---------|--------------|
//! | `GET /v1/versions?prefix=P` | lists the bases |
//! | `PUT /v1/versions/prices` | makes the body the next version of the base |
//! | `GET /v1/versions/prices` | answers with the newest version of the base; `etag` is the number of the version |
//! | `GET /v1/versions/prices?version=1` | answers with version 1 of the base |
//! | `PUT /v1/versions/prices?detail=order-17&version=1` | writes a detail for version 1; answers 409 if there is a newer version |
//! | `PUT /v1/versions/prices?detail=order-17&carry` | writes a detail for whichever version is the newest |
//! | `GET /v1/versions/prices?detail=order-17` | answers with the detail; `etag` is the version that it was written for |
//! | `GET /v1/versions/prices?list=versions` | lists the versions, as JSON |
//! | `GET /v1/versions/prices?list=details&version=1` | lists the details that were written for version 1 |
//! | `DELETE /v1/versions/prices?before=3` | forgets versions 1 and 2, and the details that were written for them |
//!
//! `PUT` of a base also takes `version=1`, or `if-match` with the `etag` of that version. Then the write is refused if somebody else has
//! changed the base since. A client that got no answer may send such a request again: it is not done twice.

use bytes::Bytes;
use futures_util::future::join_all;
use http::request::Parts;
use http::{HeaderValue, Response, StatusCode, header};
use quorate_etcd::rpc::Rpc;
use quorate_frontend::auth::Action;
use quorate_kv::version::{Moved, Version, Versions};
use quorate_kv::{Command, Put, Txn};
use serde::Serialize;
use serde_json::json;
use tonic::body::Body;

use super::error::Refused;
use super::kv::{counted, text_or_base64};
use super::page;
use super::request::{Query, Tags, read_body};
use crate::pages::{JSON, json_response, response, to_json};
use crate::service::Services;
use quorate_frontend::{
    Call, Frontend, Listing, Name, Request, Selection, VersionsFound, VersionsReply, VersionsRequest,
};

/// The path of the bases. The name of a base follows.
pub const PATH: &str = "/v1/versions/";

/// How often to try while others change the base. Each failed try means that one of the others succeeded.
const TRIES_MAX: usize = 20;

/// How the key with the newest version of a base ends, and the length of its value.
const NEWEST: Bytes = Bytes::from_static(b"/newest");
const NEWEST_BYTES: u64 = 10;

#[derive(Serialize)]
struct BasePage {
    bases: Vec<BaseRow>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

#[derive(Serialize)]
struct BaseRow {
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    name_base64: Option<String>,
    /// Left out if the base's keyspace does not answer.
    #[serde(skip_serializing_if = "Option::is_none")]
    newest: Option<u32>,
}

/// Lists the bases. They are plain keys and have no index, so this is a search among the names of all keys, one page at a time.
pub(super) async fn list(services: &Services, head: &Parts) -> Result<String, Refused> {
    let query = Query::of(head, &["prefix", "from", "limit"])?;
    let [prefix, from] = ["prefix", "from"].map(|name| query.get(name).cloned().unwrap_or_default());
    let listing = Listing { prefix, selection: Selection::Search(NEWEST), len_max: page::limit(&query)? };
    let (frontend, call) = (services.frontend(), services.call());
    let (found, _permit) = counted(services, Rpc::Range, frontend.keys.names(&call, &listing, &from)).await?;
    let names = found.names.iter().filter_map(|name| match name {
        Name::Key(kv, NEWEST_BYTES) => kv.key.strip_suffix(&NEWEST[..]).map(Bytes::copy_from_slice),
        _ => None,
    });
    let names: Vec<_> = names.filter(|name| !name.is_empty()).collect();
    let rows: Vec<_> = names.iter().map(|name| row(frontend, name)).collect();
    let bases = join_all(rows).await.into_iter().flatten().collect();
    let next = found.next.map(|from| page::next(PATH.trim_end_matches('/'), &query, "from", &from));
    Ok(to_json(&BasePage { bases, next }))
}

/// `None` if the name is that of no base, though one of its keys looks like it.
async fn row(frontend: &Frontend, name: &Bytes) -> Option<BaseRow> {
    let reading = async { Base::of(frontend, name)?.read(VersionsRequest::Newest).await };
    let newest = match reading.await {
        Ok(VersionsReply { newest, found }) => Some(found.and(newest)?.0),
        Err(_) => None,
    };
    let (name, name_base64) = text_or_base64(name);
    Some(BaseRow { name, name_base64, newest })
}

/// Reads a base, a detail or a list.
pub(super) async fn get(services: &Services, name: Bytes, head: &Parts) -> Result<Response<Body>, Refused> {
    let query = Query::of(head, &["version", "detail", "list", "after"])?;
    let base = Base::admitted(services, &name, None).await?;
    let version = version(&query, "version")?;
    let request = match (text(&query, "list"), query.get("detail")) {
        (Some("versions"), _) => VersionsRequest::Versions(self::version(&query, "after")?.unwrap_or(Version(0))),
        (Some("details"), _) => VersionsRequest::Details(version, query.get("after").cloned().unwrap_or_default()),
        (Some(_), _) => return Err(Refused::bad_request("`list` is `versions` or `details`")),
        (None, None) => VersionsRequest::Base(version),
        (None, Some(name)) => VersionsRequest::Detail(name.clone(), version),
    };
    let VersionsReply { newest, found } = base.read(request).await?;
    let newest = newest.ok_or_else(|| base.missing())?;
    match found {
        Some(VersionsFound::Value(version, value)) => {
            Ok(tagged(response(StatusCode::OK, "application/octet-stream", value), version))
        }
        Some(VersionsFound::Versions(versions, more)) => {
            let versions: Vec<u32> = versions.iter().map(|version| version.0).collect();
            Ok(json_response(StatusCode::OK, &json!({ "more": more, "versions": versions })))
        }
        Some(VersionsFound::Details(version, details, more)) => {
            let details: Vec<_> = details.iter().map(|detail| String::from_utf8_lossy(detail)).collect();
            Ok(json_response(StatusCode::OK, &json!({ "details": details, "more": more, "version": version.0 })))
        }
        Some(VersionsFound::Sweep(_)) | None => {
            let (name, what) = (&base.name, if query.get("detail").is_some() { "that detail" } else { "that version" });
            let why = format!(
                "{name} does not have {what}, or has forgotten it: it is at version {}, and `quorate version list {name}` has what there is",
                newest.0
            );
            Err(Refused::not_found(why))
        }
    }
}

/// Makes a new version, or writes a detail.
pub(super) async fn put(services: &Services, name: Bytes, head: &Parts, body: Body) -> Result<Response<Body>, Refused> {
    let query = Query::of(head, &["version", "detail", "carry"])?;
    let value = read_body(body, services.frontend().limits.request_bytes_max).await?;
    let base = Base::admitted(services, &name, Some(&value)).await?;
    let (mut version, carry) = (version(&query, "version")?, query.get("carry").is_some());
    match Tags::of(&head.headers, &header::IF_MATCH)? {
        None => {}
        Some(Tags::Of(tags)) if version.is_none() && !carry && !tags.is_empty() => {
            // There is no version 0, so it never matches.
            let seen: Vec<_> = tags.iter().map(|tag| Version(u32::try_from(tag.revision).unwrap_or(0))).collect();
            version = Some(base.newest_of(&seen).await?);
        }
        Some(_) => return Err(Refused::bad_request("`if-match` is the `etag` of a base, in the place of `version`")),
    }
    let version = match query.get("detail") {
        None => base.put(version, value).await?,
        Some(name) if name.is_empty() => return Err(Refused::bad_request("a detail has a name")),
        Some(_) if version.is_none() && !carry => {
            let why = "say which version of the base the detail is for, as `version=1`, or `carry` for whichever is the newest";
            return Err(Refused::bad_request(why));
        }
        Some(name) => base.put_detail(name, version.filter(|_| !carry), value).await?,
    };
    Ok(tagged(json_response(StatusCode::OK, &json!({ "version": version.0 })), version))
}

/// Forgets old versions.
pub(super) async fn forget(services: &Services, name: Bytes, head: &Parts) -> Result<Response<Body>, Refused> {
    let query = Query::of(head, &["before"])?;
    let Some(oldest) = version(&query, "before")? else {
        return Err(Refused::bad_request("say which versions to forget: `before=3` are 1 and 2"));
    };
    let base = Base::admitted(services, &name, None).await?;
    if let Err(Moved { newest }) = base.run(base.versions.forget(oldest)).await? {
        let newest = newest.ok_or_else(|| base.missing())?;
        let why = format!("{} is at version {}, and the newest is never forgotten", base.name, newest.0);
        return Err(Refused::conflict(why));
    }
    while let Some(VersionsFound::Sweep(sweep)) = base.read(VersionsRequest::Sweep).await?.found {
        base.run(sweep).await?.ok(); // a sweep has no conditions that could fail
    }
    Ok(response(StatusCode::OK, JSON, "{}"))
}

/// A base, for a client whose permissions on all of its keys were checked.
struct Base<'f> {
    key: Bytes,
    name: String,
    versions: Versions,
    frontend: &'f Frontend,
}

impl<'f> Base<'f> {
    /// Counts the request for rates and quotas: as the put of `value`, or else as a read. Its steps are then the node's own.
    async fn admitted(services: &'f Services, key: &Bytes, value: Option<&Bytes>) -> Result<Self, Refused> {
        let base = Self::of(services.frontend(), key)?;
        let span = base.versions.span();
        let put = value.map(|value| Command::Put(Put::new(span.start().clone(), value.clone())));
        base.frontend.gate.admit(&services.call(), put.as_ref().map_or(Action::Read(&span), Action::Command)).await?;
        Ok(base)
    }

    fn of(frontend: &'f Frontend, key: &Bytes) -> Result<Self, Refused> {
        let versions = Versions::of(key.clone());
        frontend.topology.number_of(&versions.span())?; // all of its keys must be in one keyspace
        Ok(Self { key: key.clone(), name: String::from_utf8_lossy(key).into_owned(), versions, frontend })
    }

    async fn read(&self, request: VersionsRequest) -> Result<VersionsReply, Refused> {
        Ok(self.frontend.gate.ask(&Call::of_node(), Request::Versions(self.key.clone(), request)).await?)
    }

    async fn newest(&self) -> Result<Option<Version>, Refused> {
        Ok(self.read(VersionsRequest::Newest).await?.newest)
    }

    /// The newest version if it is in `seen`. Otherwise any version in `seen`, with which the write is refused.
    async fn newest_of(&self, seen: &[Version]) -> Result<Version, Refused> {
        let newest = if seen.len() > 1 { self.newest().await? } else { None };
        Ok(newest.filter(|newest| seen.contains(newest)).unwrap_or(seen[0]))
    }

    async fn run(&self, txn: Txn) -> Result<Result<(), Moved>, Refused> {
        let reply = self.frontend.keys.txn(&Call::of_node(), txn, false).await?;
        Ok(Versions::done(&reply.done))
    }

    /// Makes the next version. If `seen` is given, only on top of that version.
    async fn put(&self, seen: Option<Version>, value: Bytes) -> Result<Version, Refused> {
        for _ in 0..TRIES_MAX {
            let VersionsReply { newest, found } = self.read(VersionsRequest::Base(None)).await?;
            if let Some(VersionsFound::Value(newest, there)) = found
                && there == value
            {
                return Ok(newest); // the value is the same, so there is no new version
            }
            if seen.is_some() && seen != newest {
                return Err(newest.map_or_else(|| self.missing(), |newest| self.moved(newest)));
            }
            if self.run(self.versions.put_base(newest, value.clone())).await?.is_ok() {
                return Ok(newest.map_or(Version(1), Version::next));
            }
        }
        Err(self.busy())
    }

    /// Writes a detail for `version`, or for the newest version if none is given.
    async fn put_detail(&self, name: &Bytes, version: Option<Version>, value: Bytes) -> Result<Version, Refused> {
        let mut tried = match version {
            Some(version) => version,
            None => self.newest().await?.ok_or_else(|| self.missing())?,
        };
        for _ in 0..TRIES_MAX {
            match self.run(self.versions.put_detail(tried, name, value.clone())).await? {
                Ok(()) => return Ok(tried),
                Err(Moved { newest: None }) => return Err(self.missing()),
                Err(Moved { newest: Some(newest) }) if version.is_none() => tried = newest,
                Err(Moved { newest: Some(newest) }) => {
                    let there = self.read(VersionsRequest::Detail(name.clone(), version)).await?.found;
                    let is_done = there == Some(VersionsFound::Value(tried, value)); // the client sent the request twice
                    return if is_done { Ok(tried) } else { Err(self.moved(newest)) };
                }
            }
        }
        Err(self.busy())
    }

    fn missing(&self) -> Refused {
        Refused::not_found(format!("there is no base {}: put one first", self.name))
    }

    fn moved(&self, newest: Version) -> Refused {
        let (name, newest) = (&self.name, newest.0);
        let why = format!(
            "nothing was written: {name} is at version {newest}. Read that, and write for it if you still want to"
        );
        Refused::conflict(why)
    }

    fn busy(&self) -> Refused {
        let name = &self.name;
        let why =
            format!("nothing was written: others change {name} all the time, or its key {name}/newest is damaged");
        Refused::unavailable(why)
    }
}

fn tagged(mut response: Response<Body>, version: Version) -> Response<Body> {
    let tag = HeaderValue::from_str(&format!("\"{}\"", version.0)).expect("digits in quotes");
    response.headers_mut().insert(header::ETAG, tag);
    response
}

/// A parameter as text. Bytes that are not UTF-8 become the empty text, which no parameter accepts.
fn text<'q>(query: &'q Query, name: &str) -> Option<&'q str> {
    query.get(name).map(|value| std::str::from_utf8(value).unwrap_or_default())
}

fn version(query: &Query, name: &str) -> Result<Option<Version>, Refused> {
    let number = |text: &str| match text.parse() {
        Ok(version @ 1..) => Ok(Version(version)),
        _ => Err(Refused::bad_request(format!("`{name}` is the number of a version, from 1 on, not `{text}`"))),
    };
    text(query, name).map(number).transpose()
}
