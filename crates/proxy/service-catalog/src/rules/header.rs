//! A change of one header.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Matched, Piece, Template, UrlTemplate};
use crate::text::is_token;

/// The most headers that one table changes, and the most values that one rule adds.
const HEADERS_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 256;
/// The most replacements in one set of rules.
const REPLACEMENTS_MAX: usize = 8;

/// What becomes of a header.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, JsonSchema)]
#[serde(try_from = "Written", into = "Written")]
pub enum HeaderRule {
    /// `"VALUE"`: it has this value and no other.
    Set(Template),
    /// `{ add = "VALUE" }`, or with a list: it has these values besides those that it had.
    Add(Vec<Template>),
    /// `false`: it is removed.
    Remove,
}

/// A change within the values of a response's header.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Replacement {
    /// The name of the header, such as `Location` or `Set-Cookie`.
    pub header: String,
    /// A regular expression. Its first match in each value is replaced.
    pub pattern: String,
    /// What takes the place of the match. `{1}` to `{9}` are its groups.
    pub with: Template,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(untagged, deny_unknown_fields)]
#[serde(expecting = "write a header's value in quotes, false to remove it, or { add = \"VALUE\" }")]
#[schemars(inline)]
enum Written {
    Value(String),
    Flag(bool),
    AddOne {
        /// A value that the header gets besides those that it has.
        add: String,
    },
    AddSeveral {
        /// Several such values.
        add: Vec<String>,
    },
}

impl HeaderRule {
    /// The values that the header gets.
    pub fn values(&self) -> &[Template] {
        match self {
            Self::Set(value) => std::slice::from_ref(value),
            Self::Add(values) => values,
            Self::Remove => &[],
        }
    }
}

impl TryFrom<Written> for HeaderRule {
    type Error = String;

    fn try_from(written: Written) -> Result<Self, String> {
        match written {
            Written::Value(value) => value.parse().map(Self::Set),
            Written::Flag(false) => Ok(Self::Remove),
            Written::Flag(true) => Err("write a header's value in quotes, or false to remove the header".to_owned()),
            Written::AddOne { add } => Ok(Self::Add(vec![add.parse()?])),
            Written::AddSeveral { add } if (1..=HEADERS_MAX).contains(&add.len()) => {
                add.iter().map(|value| value.parse()).collect::<Result<_, _>>().map(Self::Add)
            }
            Written::AddSeveral { .. } => Err(format!("write 1 to {HEADERS_MAX} values in `add`")),
        }
    }
}

impl From<HeaderRule> for Written {
    fn from(rule: HeaderRule) -> Self {
        match rule {
            HeaderRule::Set(value) => Self::Value(value.to_string()),
            HeaderRule::Add(values) if values.len() == 1 => Self::AddOne { add: values[0].to_string() },
            HeaderRule::Add(values) => Self::AddSeveral { add: values.iter().map(Template::to_string).collect() },
            HeaderRule::Remove => Self::Flag(false),
        }
    }
}

/// Whether a field of this name, in lower case, always describes one connection. Source: RFC 9110, 7.6.1.
#[inline]
pub fn is_hop_by_hop(name: &str) -> bool {
    matches!(
        name,
        "connection"
            | "keep-alive"
            | "proxy-connection"
            | "proxy-authenticate"
            | "proxy-authorization"
            | "te"
            | "transfer-encoding"
            | "upgrade"
            | "http2-settings"
    )
}

/// Whether a byte can be in a name, an address or a port. RFC 3986 allows a few more: the comma reads as two hosts, and a target that
/// decodes `%` would see another host than the routes.
#[inline]
pub const fn is_in_host(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~' | b':' | b'[' | b']')
}

pub(super) fn check_request(rules: &BTreeMap<String, HeaderRule>, matched: Matched) -> Result<(), String> {
    check(rules, matched)?;
    for (name, rule) in rules {
        if name.eq_ignore_ascii_case("expect") {
            return Err(format!("the proxy writes {name} itself: remove the rule"));
        }
        if name.eq_ignore_ascii_case("host") {
            check_host(rule)?;
        }
    }
    Ok(())
}

fn check_host(rule: &HeaderRule) -> Result<(), String> {
    let HeaderRule::Set(host) = rule else { return Err("a request has exactly one Host: write its value".to_owned()) };
    let is_wrong = |piece: &Piece| matches!(piece, Piece::Text(text) if !text.bytes().all(is_in_host));
    if host.pieces().is_empty() || host.pieces().iter().any(is_wrong) {
        return Err(format!("\"{host}\" is not a host: write it like app.internal or app.internal:8080"));
    }
    Ok(())
}

pub(super) fn check_response(rules: &BTreeMap<String, HeaderRule>, matched: Matched) -> Result<(), String> {
    check(rules, matched)?;
    let locations = rules.iter().filter(|(name, _)| name.eq_ignore_ascii_case("location"));
    locations.flat_map(|(_, rule)| rule.values()).try_for_each(|value| UrlTemplate::of_redirect(value).map(drop))
}

pub(super) fn check_replacements(all: &[Replacement], matched: Matched) -> Result<(), String> {
    if all.len() > REPLACEMENTS_MAX {
        return Err(format!("{} are too many: at most {REPLACEMENTS_MAX} are allowed", all.len()));
    }
    all.iter().try_for_each(|Replacement { header, pattern, with }| {
        let captures = crate::pattern::compile(pattern)?.captures_len() - 1;
        check(&[(header.clone(), HeaderRule::Set(with.clone()))].into(), Matched { captures, ..matched })
    })
}

fn check(rules: &BTreeMap<String, HeaderRule>, matched: Matched) -> Result<(), String> {
    if rules.len() > HEADERS_MAX {
        return Err(format!("{} are too many: at most {HEADERS_MAX} are allowed", rules.len()));
    }
    let mut names = BTreeSet::new();
    for (name, rule) in rules {
        let lower = name.to_ascii_lowercase();
        if !is_token(name) || name.len() > NAME_BYTES_MAX {
            return Err(format!("{name:?} cannot be the name of a header: use letters, digits and hyphens"));
        }
        if is_hop_by_hop(&lower) || lower == "content-length" {
            return Err(format!("the proxy writes {name} itself, also for WebSocket: remove the rule"));
        }
        if !names.insert(lower) {
            return Err(format!("{name} is there twice, in different case: remove one"));
        }
        rule.values().iter().try_for_each(|value| value.check(matched))?;
    }
    Ok(())
}
