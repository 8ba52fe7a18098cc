//! Picks some of a service's requests, for rules of their own or for the targets of another service.

use std::collections::BTreeMap;

use regex::bytes::Regex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::address::is_host_name;
use crate::rules::{Matched, Rules};
use crate::text::{is_default, is_token, one_or_more};
use crate::{WEIGHT_MAX, check_name, pattern};

/// The most patterns in the routes of one service. Each has a cache in each thread.
const PATTERNS_MAX: usize = 100;
/// The most services of one `split`.
const SPLIT_LENGTH_MAX: usize = 16;

/// A route matches if all of its conditions hold. The first route that matches wins.
#[derive(Serialize, Deserialize, Clone, PartialEq, Debug, Default, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Route {
    /// Hosts without a port, in any case: `example.com`, or `*.example.com` for the names below it. Default: all.
    #[serde(with = "one_or_more", skip_serializing_if = "is_default")]
    #[schemars(with = "quorate_schema::OneOrMore<String>")]
    pub host: Vec<String>,
    /// Methods, like `GET`. Default: all.
    #[serde(deserialize_with = "one_or_more::deserialize", skip_serializing_if = "is_default")]
    #[schemars(with = "quorate_schema::OneOrMore<String>")]
    pub methods: Vec<String>,
    /// A prefix of whole segments: `/api` matches `/api` and `/api/users`, but not `/apis`.
    #[serde(skip_serializing_if = "is_default")]
    pub path: Option<String>,
    /// A regular expression that is searched for in the decoded path.
    #[serde(skip_serializing_if = "is_default")]
    pub pattern: Option<String>,
    /// Headers, in any case, with the exact values that they must have.
    #[serde(skip_serializing_if = "is_default")]
    pub headers: BTreeMap<String, String>,
    /// Headers, each with a regular expression that is searched for in its value.
    #[serde(skip_serializing_if = "is_default")]
    pub header_patterns: BTreeMap<String, String>,
    /// The same for cookies.
    #[serde(skip_serializing_if = "is_default")]
    pub cookie_patterns: BTreeMap<String, String>,
    /// Parameters of the query, with the exact values that they must have when decoded.
    #[serde(skip_serializing_if = "is_default")]
    pub query: BTreeMap<String, String>,
    /// The service whose targets receive the request. Its own routes are not followed. Default: the route's own service.
    #[serde(skip_serializing_if = "is_default")]
    pub to: Option<String>,
    /// In place of `to`: services with weights, like `{ old = 90, new = 10 }`, of which each request gets one at random.
    #[serde(skip_serializing_if = "is_default")]
    pub split: BTreeMap<String, u32>,
    /// What else is done with the request.
    #[serde(skip_serializing_if = "is_default")]
    pub rules: Rules,
}

impl Route {
    /// Whether `other` has the same conditions, and so is another version of this route.
    pub fn picks_like(&self, other: &Self) -> bool {
        let Self { host, methods, path, pattern, headers, .. } = self;
        (host, methods, path, pattern, headers)
            == (&other.host, &other.methods, &other.path, &other.pattern, &other.headers)
            && self.further_conditions() == other.further_conditions()
    }

    /// The services that it names. Without any, it leads to its own.
    pub fn destinations(&self) -> impl Iterator<Item = &str> {
        self.to.iter().chain(self.split.keys()).map(String::as_str)
    }

    /// The services whose targets it may lead to. `own` is the one that has the route.
    pub(crate) fn destinations_or<'a>(&'a self, own: &'a str) -> impl Iterator<Item = &'a str> {
        self.destinations().chain(self.destinations().next().is_none().then_some(own))
    }

    /// The conditions on headers by pattern, on cookies, and on the query.
    pub(crate) fn further_conditions(&self) -> [&BTreeMap<String, String>; 3] {
        [&self.header_patterns, &self.cookie_patterns, &self.query]
    }

    /// The headers that its conditions read.
    pub(crate) fn header_names(&self) -> impl Iterator<Item = &String> {
        self.headers.keys().chain(self.header_patterns.keys())
    }

    /// Whether the route is for `host`, which has no port and no final dot.
    pub fn has_host(&self, host: &[u8]) -> bool {
        let is_host = |pattern: &String| match pattern.strip_prefix('*') {
            Some(end) => host.len() > end.len() && host[host.len() - end.len()..].eq_ignore_ascii_case(end.as_bytes()),
            None => host.eq_ignore_ascii_case(pattern.as_bytes()),
        };
        self.host.is_empty() || self.host.iter().any(is_host)
    }

    /// The compiled pattern of the path.
    ///
    /// # Errors
    /// When it is not a regular expression, or too large.
    pub fn regex(&self) -> Result<Option<Regex>, String> {
        self.pattern.as_deref().map(pattern::compile).transpose()
    }

    /// Checks the routes of one service.
    pub(crate) fn check_all(routes: &[Self]) -> Result<(), String> {
        let count =
            |route: &Self| route.pattern.iter().len() + route.header_patterns.len() + route.cookie_patterns.len();
        if routes.iter().map(count).sum::<usize>() > PATTERNS_MAX {
            return Err(format!(
                "the routes have more than {PATTERNS_MAX} patterns: use `path`, or join patterns with |"
            ));
        }
        routes.iter().zip(1..).try_for_each(|(route, number)| {
            route.check().map_err(|why| if routes.len() > 1 { format!("{why} (route {number})") } else { why })
        })
    }

    fn check(&self) -> Result<(), String> {
        if let Some(host) = self.host.iter().find(|host| !is_host_name(host.strip_prefix("*.").unwrap_or(host))) {
            return Err(format!("{host:?} is not a host: write example.com or *.example.com, without a port"));
        }
        if let Some(method) = self.methods.iter().find(|method| !is_token(method)) {
            return Err(format!("{method:?} is not a method: write a list like [\"GET\", \"HEAD\"]"));
        }
        let is_in_path = |byte: u8| byte.is_ascii_graphic() && !b"?#*".contains(&byte);
        if let Some(path) = &self.path
            && !(path.starts_with('/') && path.bytes().all(is_in_path))
        {
            return Err(format!(
                "{path:?} is not the start of a path: write it like /api, without * or a query, and percent-encoded"
            ));
        }
        if let Some((name, _)) =
            self.headers.iter().find(|(name, value)| !is_token(name) || value.contains(char::is_control))
        {
            return Err(format!("no request can have the header {name:?} with this value: remove the odd characters"));
        }
        for (name, pattern) in self.header_patterns.iter().chain(&self.cookie_patterns) {
            if !is_token(name) {
                return Err(format!(
                    "no request can have a header or a cookie called {name:?}: remove the odd characters"
                ));
            }
            pattern::compile(pattern)?;
        }
        let captures = self.regex()?.map_or(0, |regex| regex.captures_len() - 1);
        self.rules.check(Matched { has_rest: self.path.is_some(), captures })?;
        let changes_request = self.rules.rewrite.is_some() || !self.rules.request_headers.is_empty();
        if self.rules.always_answers() && (self.destinations().next().is_some() || changes_request) {
            return Err(
                "a route that redirects or answers asks no target: remove to, rewrite and request_headers".into()
            );
        }
        self.check_split()?;
        self.destinations().try_for_each(check_name).map_err(|why| format!("`to` names another service. {why}"))
    }

    fn check_split(&self) -> Result<(), String> {
        let Some(&heaviest) = self.split.values().max() else { return Ok(()) };
        if self.to.is_some() {
            return Err("a route has `to` or `split`: remove one of them".to_owned());
        }
        if self.split.len() > SPLIT_LENGTH_MAX || !(1..=WEIGHT_MAX).contains(&heaviest) {
            return Err(format!(
                "`split` takes up to {SPLIT_LENGTH_MAX} services with weights up to {WEIGHT_MAX}, not all 0"
            ));
        }
        Ok(())
    }
}
