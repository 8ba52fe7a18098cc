//! What the lists of `/v1` share: the length of a page, the path of the next one, and the parameters that say which keys are meant.

use bytes::Bytes;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use quorate_control::swami::DEFAULT;
use quorate_frontend::auth::Action;
use quorate_frontend::{Error, Frontend};
use quorate_kv::Span;
use quorate_node::mounts::Mount;

use super::request::{Query, text};
use crate::refusal::{Code, Refused};
use crate::service::Services;

/// How many entries a page has by default, and how many a client may ask for.
const PAGE_LEN: u32 = 100;
const PAGE_LEN_MAX: i64 = 1_000;
/// The characters that have to be percent-encoded in a parameter.
pub(super) const IN_QUERY: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// The parameter `limit`, if there is one.
pub(super) fn given_limit(query: &Query) -> Result<Option<u32>, Refused> {
    Ok(query.number("limit", 1..=PAGE_LEN_MAX)?.and_then(|limit| u32::try_from(limit).ok()))
}

/// The parameter `limit`, or its default.
pub(super) fn limit(query: &Query) -> Result<u32, Refused> {
    Ok(given_limit(query)?.unwrap_or(PAGE_LEN))
}

/// The first name that the parameter `after` leaves.
pub(super) fn first_after(query: &Query) -> Bytes {
    query.get("after").map(|last| [&last[..], b"\0"].concat().into()).unwrap_or_default()
}

/// The path of the next page: that of this one, with another value of the parameter `cursor`.
pub(super) fn next(path: &str, query: &Query, cursor: &str, value: &[u8]) -> String {
    let pairs = query.pairs().filter(|(name, _)| *name != cursor).chain([(cursor, value)]);
    let pairs: Vec<_> = pairs.map(|(name, value)| format!("{name}={}", percent_encode(value, IN_QUERY))).collect();
    format!("{path}?{}", pairs.join("&"))
}

/// The keys from the parameter `from` on, and before `range_end` if there is one. `None` if the request names its keys in another way.
pub(super) fn range(query: &Query) -> Result<Option<Span>, Refused> {
    let span = match (query.get("from"), query.get("range_end")) {
        (None, None) => return Ok(None),
        (None, Some(_)) => return Err(Refused::bad_request("`range_end` needs `from`")),
        (Some(from), _) if from.is_empty() => return Err(Refused::bad_request("`from` is a key, so it is not empty")),
        (Some(from), None) => Span::From(from.clone()),
        (Some(from), Some(end)) if from < end => Span::Range(from.clone(), end.clone()),
        (Some(_), Some(_)) => return Err(Refused::bad_request("`range_end` is a key after `from`")),
    };
    match ["key", "prefix", "keyspace"].into_iter().find(|name| query.get(name).is_some()) {
        Some(other) => Err(Refused::bad_request(format!("give `from` or `{other}`, not both"))),
        None => Ok(Some(span)),
    }
}

/// The parameters `prefix` and `keyspace`, which together say which keys are meant.
pub(super) struct Scope {
    /// What the keys begin with. It is no shorter than the prefix of the keyspace.
    pub prefix: Bytes,
    /// Only the keys of this keyspace are meant, and not those of keyspaces within it.
    pub keyspace: Option<String>,
}

impl Scope {
    /// A caller who may not read the keys gets the same refusal whichever keyspace it names.
    pub async fn of(services: &Services, query: &Query) -> Result<Self, Refused> {
        let asked = query.get("prefix").cloned().unwrap_or_default();
        let Some(name) = query.get("keyspace").map(|name| text(name)) else {
            return Ok(Self { prefix: asked, keyspace: None });
        };
        let scope = Self::in_keyspace(services.frontend(), asked.clone(), name);
        let span = Span::prefix(scope.as_ref().map_or(asked, |scope| scope.prefix.clone()));
        services.authorize(Action::Read(&span)).await?;
        scope
    }

    fn in_keyspace(frontend: &Frontend, asked: Bytes, name: String) -> Result<Self, Refused> {
        let mounts = frontend.mounts.all();
        let own = match mounts.iter().find(|mount| mount.is_open && !mount.is_internal() && mount.called() == name) {
            Some(mount) => mount.prefix.clone(),
            None if name == DEFAULT => Bytes::new(),
            None => {
                let why = format!("there is no keyspace `{name}` with keys: `quorate keyspace list` shows all");
                return Err(Refused(Code::NoSuchKeyspace, why));
            }
        };
        let prefix = if own.starts_with(&asked) { own } else { asked };
        let holder = frontend.mounts.holding([&Span::Key(prefix.clone())]).map_err(Error::from)?;
        let holder = holder.as_ref().map_or(DEFAULT, Mount::called);
        if holder != name {
            return Err(Refused::bad_request(format!(
                "the keys with this prefix are in keyspace {holder}, not in {name}"
            )));
        }
        Ok(Self { prefix, keyspace: Some(name) })
    }
}
