//! `/v1/versions`: a base has versions, and a detail stays with the version of the base that it was written for.
//!
//! `PUT` of a base also takes `version=1`, or `if-match` with the `etag` of that version. Then the write is refused if somebody else has
//! changed the base since. A client that got no answer may send such a request again: it is not done twice.

use bytes::Bytes;
use futures_util::future::join_all;
use http::{HeaderValue, StatusCode, header};
use quorate_etcd::rpc::Rpc;
use quorate_kv::version::Version;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::json;

use super::content::OCTETS;
use super::content::{Empty, Raw, Reply, Sent, Served};
use super::kv::{counted, text_or_base64};
use super::page;
use super::parameter::{FROM_NAME, LIMIT, PREFIX_OF_NAMES, Parameter, in_header, in_path, query};
use super::permission::Needs;
use super::request::{Head, decoded};
use super::request::{Query, Tags};
use super::route::routes;
use crate::pages::{json_response, response};
use crate::refusal::Refused;
use crate::service::Services;
use quorate_frontend::{Base, BaseError};
use quorate_frontend::{Frontend, Listing, Name, Selection, VersionsFound, VersionsReply, VersionsRequest};

/// The path of the bases. The name of a base follows.
pub const PATH: &str = "/v1/versions/";

/// How the key with the newest version of a base ends, and the length of its value.
const NEWEST: Bytes = Bytes::from_static(b"/newest");
const NEWEST_BYTES: u64 = 10;

const BASE: Parameter =
    in_path("key", "The name of the base, percent-encoded; its slashes may stay.").example("prices");
const DETAIL: Parameter = query("detail", "The name of a detail.");
const VERSION_TAG: Parameter = in_header("etag", "The version, in quotes.").example("\"1\"");

routes! {
    |services, name, head, body|

    /// List the bases.
    ///
    /// A search among the names of keys: a page looks at about 100,000 of them, and may be empty although more follow. The caller must be
    /// allowed to read the whole prefix.
    listBases: GET "/v1/versions" -> BasePage {
        needs: Needs::Login,
        run: list(services, head),
        parameters: &[PREFIX_OF_NAMES, FROM_NAME, LIMIT],
    }

    /// Read a base, or a detail that was written for a version of it.
    ///
    /// Without a parameter, the newest version of the base. With `list`, JSON.
    getVersion: GET "/v1/versions/{key}" -> Raw {
        needs: Needs::ReadKeys,
        run: get(services, decoded(name), head),
        parameters: &[
            BASE,
            query("version", "Which version.").at_least(1),
            DETAIL,
            query("list", "List versions, or the details that were written for one.").one_of(&["versions", "details"]),
            query("after", "The last of the list before this one."),
        ],
        answer_examples: &["one euro"],
        answer_headers: &[VERSION_TAG],
    }

    /// Make the next version of a base, or write a detail for one.
    ///
    /// The body is the value as it is. With `version`, nothing is written if the base has moved on since.
    putVersion: PUT "/v1/versions/{key}" (Raw) -> WrittenVersion {
        needs: Needs::ChangeKeys,
        run: put(services, decoded(name), head, body),
        parameters: &[
            BASE,
            in_header("if-match", "The `etag` of the base that was seen, in the place of `version`."),
            query("version", "The version that was seen, or that the detail is for.").at_least(1),
            DETAIL,
            query("carry", "Write the detail for whichever version is the newest."),
        ],
        example: "one euro",
        answer_examples: &[r#"{"version": 1}"#],
        answer_headers: &[VERSION_TAG],
    }

    /// Forget old versions, and the details that were written for them.
    forgetVersions: DELETE "/v1/versions/{key}" -> Empty {
        needs: Needs::ChangeKeys,
        run: forget(services, decoded(name), head),
        parameters: &[BASE, query("before", "The oldest version that stays.").at_least(1).required().example("1")],
        answer_examples: &["{}"],
    }
}

#[derive(Serialize, JsonSchema)]
struct BasePage {
    bases: Vec<BaseRow>,
    /// Path and parameters of the next page; missing after the last.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

#[derive(Serialize, JsonSchema)]
struct BaseRow {
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    /// In place of `name` where that is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    name_base64: Option<String>,
    /// The newest version. Missing if this node cannot read the base, as in a keyspace that it does not hold.
    #[serde(skip_serializing_if = "Option::is_none")]
    newest: Option<u32>,
}

#[derive(Serialize, JsonSchema)]
struct WrittenVersion {
    version: u32,
}

/// Lists the bases. They are plain keys and have no index, so this is a search among the names of all keys, one page at a time.
async fn list(services: &Services, head: &Head) -> Served<BasePage> {
    let query = Query::of(head)?;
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
    Ok(Reply::of(&BasePage { bases, next }))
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
async fn get(services: &Services, name: Bytes, head: &Head) -> Served<Raw> {
    let query = Query::of(head)?;
    let base = Base::admitted(services.frontend(), &services.call(), &name, None).await?;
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
            Ok(Reply::from(response(StatusCode::OK, OCTETS, value)).tagged(tag(version)))
        }
        Some(VersionsFound::Versions(versions, more)) => {
            let versions: Vec<u32> = versions.iter().map(|version| version.0).collect();
            Ok(json_response(StatusCode::OK, &json!({ "more": more, "versions": versions })).into())
        }
        Some(VersionsFound::Details(version, details, more)) => {
            let details: Vec<_> = details.iter().map(|detail| String::from_utf8_lossy(detail)).collect();
            Ok(json_response(StatusCode::OK, &json!({ "details": details, "more": more, "version": version.0 })).into())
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
async fn put(services: &Services, name: Bytes, head: &Head, body: Sent<Raw>) -> Served<WrittenVersion> {
    let query = Query::of(head)?;
    let value = body.bytes(services.frontend().limits.requests.bytes_max()).await?;
    let base = Base::admitted(services.frontend(), &services.call(), &name, Some(&value)).await?;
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
    Ok(Reply::of(&WrittenVersion { version: version.0 }).tagged(tag(version)))
}

/// Forgets old versions.
async fn forget(services: &Services, name: Bytes, head: &Head) -> Served<Empty> {
    let query = Query::of(head)?;
    let Some(oldest) = version(&query, "before")? else {
        return Err(Refused::bad_request("say which versions to forget: `before=3` are 1 and 2"));
    };
    let base = Base::admitted(services.frontend(), &services.call(), &name, None).await?;
    base.forget(oldest).await?;
    Ok(Reply::done())
}

impl From<BaseError> for Refused {
    fn from(error: BaseError) -> Self {
        match error {
            BaseError::Store(error) => error.into(),
            BaseError::Missing(_) => Self::not_found(error.to_string()),
            BaseError::Moved(..) | BaseError::Newest(..) => Self::conflict(error.to_string()),
            BaseError::Busy(_) => Self::unavailable(error.to_string()),
        }
    }
}

fn tag(version: Version) -> HeaderValue {
    HeaderValue::from_str(&format!("\"{}\"", version.0)).expect("digits in quotes")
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
