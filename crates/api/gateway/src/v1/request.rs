//! What a request to `/v1` says besides its path: parameters, conditions on revisions, and a body of bounded length.

use std::ops::{Deref, RangeInclusive};
use std::time::Duration;

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, header};
use http_body::Body as _;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use percent_encoding::percent_decode_str;
use quorate_kv::once::check_id;
use quorate_kv::{Comparison, LeaseId, Revision};
use quorate_node::parse;
use quorate_runtime::clock;
use quorate_timing::duration;
use quorate_workflow_host::parse_timestamp;
use serde::de::DeserializeOwned;
use tokio::time::timeout;
use tonic::body::Body;

use super::parameter::Position;
use super::route::Route;
use crate::refusal::{Code, Refused};
use crate::service::{BODY_TIMEOUT, Services, TOO_SLOW};
use quorate_etcd::convert::own;
use quorate_etcd::decode::{self, Allowance};
use quorate_frontend::Call;
use quorate_frontend::compare_and_set::{self, Conditions};

/// The largest `max_age` that counts.
const AGE_MAX: Duration = Duration::from_secs(60);

/// A request without its body, and the route that it has matched.
pub(super) struct Head {
    pub parts: Parts,
    pub route: &'static Route,
}

impl Deref for Head {
    type Target = Parts;

    fn deref(&self) -> &Parts {
        &self.parts
    }
}

/// The number of a node or a keyspace in a path.
pub(super) fn number(parameter: &str) -> Result<u32, Refused> {
    let why =
        || format!("`{parameter}` is no number of a node or a keyspace: `/v1/nodes` and `/v1/chains` list the numbers");
    parameter.parse().map_err(|_| Refused::not_found(why()))
}

/// The bytes of a percent-encoded part of a URL.
pub(super) fn decoded(text: &str) -> Bytes {
    percent_decode_str(text).collect()
}

/// Bytes as text. Those that are not UTF-8 are replaced.
pub(super) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// A timestamp, or a duration before now, in milliseconds since 1970.
pub(super) fn moment(parameter: &str, value: &str) -> Result<u64, Refused> {
    if let Some(at) = parse_timestamp(value) {
        return Ok(at.max(0).cast_unsigned());
    }
    let why = |_| format!("`{parameter}` is a time such as 2026-12-24T18:00:00Z, or an age such as 15m; not `{value}`");
    let age = duration::seconds(value).map_err(why).map_err(Refused::bad_request)?;
    Ok(clock::wall_ms().saturating_sub(age.as_millis().try_into().unwrap_or(u64::MAX)))
}

/// The parameters after the question mark.
pub(super) struct Query(Vec<(String, Bytes)>);

impl Query {
    /// Parses the parameters of a request, and refuses those that its route does not declare.
    pub fn of(head: &Head) -> Result<Self, Refused> {
        let pairs = head.uri.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty());
        let known = pairs.map(|pair| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            if !head.route.names(Position::Query).any(|known| known == name) {
                let names = Vec::from_iter(head.route.names(Position::Query));
                let why = format!("there is no parameter `{name}` here, only `{}`", names.join("`, `"));
                return Err(Refused::bad_request(why));
            }
            Ok((name.to_owned(), decoded(&value.replace('+', " "))))
        });
        known.collect::<Result<_, _>>().map(Self)
    }

    pub fn get(&self, name: &str) -> Option<&Bytes> {
        self.0.iter().find(|(its, _)| its == name).map(|(_, value)| value)
    }

    /// All parameters, in the order of the request.
    pub fn pairs(&self) -> impl Iterator<Item = (&str, &[u8])> {
        self.0.iter().map(|(name, value)| (name.as_str(), &value[..]))
    }

    /// The lease that the parameter `lease` names.
    pub fn lease(&self) -> Result<Option<LeaseId>, Refused> {
        self.get("lease").map(|lease| parse::lease(&text(lease))).transpose().map_err(Refused::bad_request)
    }

    /// The parameter `name`, as `parse` reads it.
    pub fn parsed<T>(&self, name: &str, parse: fn(&str) -> Result<T, String>) -> Result<Option<T>, Refused> {
        let value = self.get(name).map(|value| parse(&text(value))).transpose();
        value.map_err(|why| Refused::bad_request(format!("`{name}`: {why}")))
    }

    /// Whether the parameter `name` is `true`. It is `false` by default.
    pub fn flag(&self, name: &str) -> Result<bool, Refused> {
        match self.get(name).map(|value| &value[..]) {
            None | Some(b"false") => Ok(false),
            Some(b"true") => Ok(true),
            Some(_) => Err(Refused::bad_request(format!("`{name}` is `true` or `false`"))),
        }
    }

    /// The parameter `since`, as a [`moment`].
    pub fn since_ms(&self) -> Result<Option<u64>, Refused> {
        self.get("since").map(|value| moment("since", &text(value))).transpose()
    }

    /// The parameter `max_age`: how long ago the node may have asked the other nodes.
    pub fn max_age(&self) -> Result<Option<Duration>, Refused> {
        Ok(self.parsed("max_age", duration::seconds)?.map(|age| age.min(AGE_MAX)))
    }

    pub fn number(&self, name: &str, bounds: RangeInclusive<i64>) -> Result<Option<i64>, Refused> {
        let Some(value) = self.get(name) else { return Ok(None) };
        let number = std::str::from_utf8(value).ok().and_then(|text| text.parse().ok());
        let (least, most) = (bounds.start(), bounds.end());
        let why = || format!("`{name}` is a number from {least} to {most}, not `{}`", String::from_utf8_lossy(value));
        number.filter(|number| bounds.contains(number)).map(Some).ok_or_else(|| Refused::bad_request(why()))
    }
}

/// The form of a value in an answer. Each form has a tag of its own; otherwise a cache would return one form for the other (RFC 9110,
/// 8.8.3).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Form {
    /// The bytes of the value.
    Raw,
    /// JSON, with what is known about the key.
    Json,
}

impl Form {
    /// The tag of a value at `revision`. The tag of the JSON form has a leading zero, so that both forms read as the same number.
    pub fn tag(self, Revision(revision): Revision) -> HeaderValue {
        let zero = if self == Self::Json { "0" } else { "" };
        HeaderValue::from_str(&format!("\"{zero}{revision}\"")).expect("digits in quotes")
    }
}

/// What a header demands of the revision of a key (RFC 9110, 13.1.1).
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Tags {
    /// `*`: any revision, if the key exists.
    Any,
    /// `"7", "8"`: one of these revisions. Tags that no node ever sends are left out here.
    Of(Vec<Tag>),
}

/// A revision in a header. A tag that a proxy has marked as weak counts as much as any other.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Tag {
    pub revision: i64,
    /// `None` if the tag has no quotes, as when a shell names a revision.
    pub form: Option<Form>,
}

impl Tag {
    fn of(text: &str, is_quoted: bool) -> Option<Self> {
        let revision = text.parse().ok().filter(|revision| *revision >= 0)?;
        let form = if text.len() > 1 && text.starts_with('0') { Form::Json } else { Form::Raw };
        Some(Self { revision, form: is_quoted.then_some(form) })
    }
}

impl Tags {
    /// Everything that a request says under `name`, in one header line or in several; `None` if there is no such line.
    pub fn of(headers: &HeaderMap, name: &HeaderName) -> Result<Option<Self>, Refused> {
        if !headers.contains_key(name) {
            return Ok(None);
        }
        let lines = headers.get_all(name).iter().map(|line| String::from_utf8_lossy(line.as_bytes()));
        let text = lines.collect::<Vec<_>>().join(",");
        let why = || {
            Refused::bad_request(format!(
                "`{name}` is one revision or several, as `etag` names them, or `*`; not `{text}`"
            ))
        };
        let (mut rest, mut tags, mut is_empty) = (text.trim(), Vec::new(), true);
        if rest == "*" {
            return Ok(Some(Self::Any));
        }
        while !rest.is_empty() {
            if let Some(next) = rest.strip_prefix(',') {
                rest = next.trim_start(); // an empty element means nothing
                continue;
            }
            is_empty = false;
            let tag = rest.strip_prefix("W/").unwrap_or(rest);
            if let Some((quoted, next)) = tag.strip_prefix('"').and_then(|tag| tag.split_once('"')) {
                tags.extend(Tag::of(quoted, true));
                rest = next.trim_start();
                if !rest.is_empty() && !rest.starts_with(',') {
                    return Err(why());
                }
            } else {
                let (plain, next) = tag.split_at(tag.find(',').unwrap_or(tag.len()));
                tags.push(Tag::of(plain.trim_end(), false).ok_or_else(why)?);
                rest = next;
            }
        }
        if is_empty { Err(why()) } else { Ok(Some(Self::Of(tags))) }
    }
}

/// What a write demands of the revision of its key.
pub(super) fn conditions(headers: &HeaderMap, key: &Bytes) -> Result<Conditions, Refused> {
    let is = |result, revision| compare_and_set::revision(key, result, revision);
    let mut conditions = Conditions::default();
    match Tags::of(headers, &header::IF_MATCH)? {
        None => {}
        Some(Tags::Any) => conditions.all.push(is(Comparison::Greater, 0)),
        Some(Tags::Of(tags)) => conditions.at = Some(tags.iter().map(|tag| tag.revision).collect()),
    }
    match Tags::of(headers, &header::IF_NONE_MATCH)? {
        None => {}
        Some(Tags::Any) => conditions.all.push(is(Comparison::Equal, 0)),
        Some(Tags::Of(tags)) => {
            conditions.all.extend(tags.iter().map(|tag| is(Comparison::NotEqual, tag.revision)));
        }
    }
    Ok(conditions)
}

/// The header with which a client identifies a write, so that it may send the write again.
pub(super) const IDEMPOTENCY_KEY: &str = "idempotency-key";

/// The context of a write, with the operation id from that header. The quotes may be missing.
pub(super) fn call(services: &Services, headers: &HeaderMap) -> Result<Call, Refused> {
    let Some(key) = headers.get(IDEMPOTENCY_KEY) else { return Ok(services.call()) };
    let key = key.as_bytes();
    let id = key.strip_prefix(b"\"").and_then(|key| key.strip_suffix(b"\"")).unwrap_or(key);
    check_id(id).map_err(quorate_frontend::Error::from)?;
    Ok(Call { operation_id: Some(Bytes::copy_from_slice(id)), ..services.call() })
}

/// Waits for the whole body.
pub(crate) async fn read_body(body: Body, bytes_max: usize) -> Result<Bytes, Refused> {
    let too_long = || {
        let why = format!("the request is too large: it may have {bytes_max} bytes, so write it in parts");
        Refused(Code::TooLarge, why)
    };
    if body.size_hint().lower() > bytes_max as u64 {
        return Err(too_long()); // before the client sends the body in vain
    }
    let _stage = quorate_logging::Stage::Receive.enter();
    match timeout(BODY_TIMEOUT, Limited::new(body, bytes_max).collect()).await {
        Ok(Ok(all)) => Ok(own(all.to_bytes())), // it may become the value of a key
        Ok(Err(error)) if error.is::<LengthLimitError>() => Err(too_long()),
        Ok(Err(error)) => Err(Refused::bad_request(format!("the request cannot be read: {error}"))),
        Err(_) => Err(Refused(Code::RequestTimeout, TOO_SLOW.to_owned())),
    }
}

/// Parses a body as JSON.
pub(super) fn parse_json<T: DeserializeOwned>(body: &[u8]) -> Result<T, Refused> {
    parse_json_within(body, Allowance::USUAL)
}

/// The same for a body that may have so many parts.
pub(super) fn parse_json_within<T: DeserializeOwned>(body: &[u8], allowance: Allowance) -> Result<T, Refused> {
    decode::json(body, allowance)
        .map_err(|error| Refused::bad_request(format!("the request is not understood: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tags(lines: &[&str]) -> Option<Tags> {
        let mut headers = HeaderMap::new();
        for line in lines {
            headers.append(header::IF_MATCH, HeaderValue::from_str(line).expect("text"));
        }
        Tags::of(&headers, &header::IF_MATCH).expect("they are tags")
    }

    #[test]
    fn tags_come_in_lists_as_caches_and_shells_write_them() {
        let tag = |revision, form| Tag { revision, form };
        let (raw, json) = (Some(Form::Raw), Some(Form::Json));
        assert_eq!(tags(&[]), None);
        assert_eq!(tags(&[" * "]), Some(Tags::Any));
        let listed = Some(Tags::Of(vec![tag(7, raw), tag(8, json), tag(0, raw), tag(9, None)]));
        assert_eq!(tags(&["\"7\", W/\"08\" ,,\"0\"", "9"]), listed);
        assert_eq!(tags(&["\"of, another\",\"\""]), Some(Tags::Of(Vec::new())), "which matches nothing");
        for wrong in ["", ",", "abc", "-1", "\"7", "\"7\" \"8\"", "*, \"7\"", "7 8"] {
            let headers = HeaderMap::from_iter([(header::IF_MATCH, HeaderValue::from_static(wrong))]);
            let refused = Tags::of(&headers, &header::IF_MATCH).expect_err("it is wrong");
            assert!(refused.1.contains(wrong), "{wrong}");
        }
    }
}
