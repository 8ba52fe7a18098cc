//! Chooses the route of a request.
//!
//! Servers read a path in different ways (see `path`). A route must not depend on which kind its targets are, or a spelling would get
//! round its guards. So a path is refused if its readings disagree about a route:
//!
//! - A prefix that matches the strictest reading matches all. It is enough to compare that one with the loosest.
//! - A pattern can match any of them alone: `\.css$` matches `/admin;.css`, which some servers read as `/admin`. It is tried on each.
//!
//! Dot segments are refused outright, since resolving only some of them gives yet other readings.
//!
//! A request that would be refused gets another try in its normal form. Rules and targets then see only that form, so they agree.

use std::borrow::Cow;
use std::cell::OnceCell;
use std::collections::BTreeMap;

use http::{StatusCode, request};
use percent_encoding::percent_decode_str;
use quorate_service_catalog as catalog;
use regex::bytes::Regex;

use super::headers;
use super::path;
use super::refusal::Refusal;
use super::rules::Rules;

/// A route in the form in which it is served.
pub(crate) struct Route {
    pub(crate) written: catalog::Route,
    pub(super) rules: Option<Box<Rules>>,
    prefix: Option<Prefix>,
    pattern: Option<Regex>,
    header_patterns: Vec<(String, Regex)>,
    cookie_patterns: Vec<(String, Regex)>,
}

/// Whether a request has a field of this name, whose value is wanted and can be believed.
pub(super) type HasField<'a> = dyn Fn(&str, &dyn Fn(&[u8]) -> bool) -> bool + 'a;

/// The readings of a route's `path`, without a final slash.
struct Prefix {
    strict: Vec<u8>,
    loose: Option<Vec<u8>>,
}

/// The readings of a request's path.
struct Readings<'a> {
    strict: Cow<'a, [u8]>,
    /// `None` for a plain path.
    loose: Option<Vec<u8>>,
    all: OnceCell<Option<Vec<Vec<u8>>>>,
}

/// The first route that matches. `authority` may have a port, and `has_rest` checks the conditions on headers and on the query.
pub(super) fn find<'a>(
    routes: &'a [Route],
    method: &str,
    authority: &[u8],
    path: &str,
    has_rest: impl Fn(&Route) -> bool,
) -> Result<Option<&'a Route>, Refusal> {
    let host = without_port(authority);
    let mut readings = None;
    for route in routes {
        let methods = &route.written.methods;
        // In any case, since some servers take `post` for `POST`.
        let has_method = methods.is_empty() || methods.iter().any(|known| known.eq_ignore_ascii_case(method));
        if !(has_method && route.written.has_host(host) && has_rest(route)) {
            continue;
        }
        if route.prefix.is_none() && route.pattern.is_none() {
            return Ok(Some(route));
        }
        let readings = match &readings {
            Some(readings) => readings,
            None => readings.insert(Readings::of(path)?),
        };
        if route.prefix.as_ref().map_or(Ok(true), |prefix| readings.are_below(prefix))?
            && route.pattern.as_ref().map_or(Ok(true), |pattern| readings.have(pattern))?
        {
            return Ok(Some(route));
        }
    }
    Ok(None)
}

/// The number of the route that a request would get, and the path with which it would go on. For `explain`, which has no client.
///
/// # Errors
/// The status and the reason of a refusal.
pub(crate) fn predict(
    written: &[catalog::Route],
    request: &request::Parts,
) -> Result<(Option<usize>, String), (u16, String)> {
    let conditions = |route: &catalog::Route| {
        Route::new(&catalog::Route { rules: catalog::Rules::default(), ..route.clone() }, None)
    };
    let routes = written.iter().map(conditions).collect::<Result<Vec<_>, _>>().map_err(|why| (503, why))?;
    let host = headers::host_of(request);
    let has_field = |name: &str, is_wanted: &dyn Fn(&[u8]) -> bool| {
        let mut values = request.headers.get_all(name).iter();
        if name.eq_ignore_ascii_case("host") {
            is_wanted(host)
        } else {
            values.any(|value| is_wanted(value.as_bytes()))
        }
    };
    let attempt = |path: String| -> Result<_, Refusal> {
        let found = find(&routes, request.method.as_str(), host, &path, |route| route.has_rest(request, &has_field))?;
        Ok((found.and_then(|found| routes.iter().position(|route| std::ptr::eq(route, found))), path))
    };
    let asked = request.uri.path();
    let found = attempt(asked.to_owned()).or_else(|refusal| attempt(path::normal(asked).ok_or(refusal)?));
    found.map_err(|refusal| (refusal.status.as_u16(), refusal.why.clone()))
}

/// The host of an authority, without a final dot.
pub(super) fn without_port(authority: &[u8]) -> &[u8] {
    let end = match authority {
        [b'[', ..] => authority.iter().position(|&byte| byte == b']').map(|at| at + 1),
        _ => authority.iter().position(|&byte| byte == b':'),
    };
    let host = &authority[..end.unwrap_or(authority.len())];
    host.strip_suffix(b".").unwrap_or(host)
}

impl Route {
    /// # Errors
    /// When a file of its rules cannot be used.
    pub(crate) fn new(written: &catalog::Route, previous: Option<&Self>) -> Result<Self, String> {
        let prefix = written.path.as_ref().map(|prefix| prefix.trim_end_matches('/')).filter(|path| !path.is_empty());
        let compile = |all: &BTreeMap<String, String>| -> Result<_, String> {
            all.iter().map(|(name, pattern)| Ok((name.clone(), catalog::pattern::compile(pattern)?))).collect()
        };
        Ok(Self {
            header_patterns: compile(&written.header_patterns)?,
            cookie_patterns: compile(&written.cookie_patterns)?,
            written: written.clone(),
            rules: Rules::new(&written.rules, previous.and_then(|previous| previous.rules.as_deref()))?,
            prefix: prefix.map(|prefix| Prefix { strict: path::strict(prefix), loose: path::loose(prefix) }),
            pattern: written.regex()?,
        })
    }

    /// Whether a request has the headers, the cookies and the query that it asks for. Of several values for one name, any will do.
    pub(super) fn has_rest(&self, request: &request::Parts, has_field: &HasField<'_>) -> bool {
        let has_cookie =
            |name, pattern: &Regex| headers::cookies(&request.headers, name).any(|value| pattern.is_match(value));
        let has_parameter = |name: &str, value: &str| {
            let pairs = request.uri.query().unwrap_or_default().split('&');
            let mut pairs = pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")));
            pairs.any(|given| means(given.0, name) && means(given.1, value))
        };
        self.written.headers.iter().all(|(name, value)| has_field(name, &|given| given == value.as_bytes()))
            && self.header_patterns.iter().all(|(name, pattern)| has_field(name, &|given| pattern.is_match(given)))
            && self.cookie_patterns.iter().all(|(name, pattern)| has_cookie(name.as_str(), pattern))
            && self.written.query.iter().all(|(name, value)| has_parameter(name, value))
    }

    /// The service that a request goes to, unless that is the route's own.
    pub(super) fn destination(&self) -> Option<&str> {
        let catalog::Route { to, split, .. } = &self.written;
        if split.is_empty() {
            return to.as_deref();
        }
        let mut lot = rand::random_range(0..split.values().map(|weight| i64::from(*weight)).sum::<i64>().max(1));
        let is_drawn = |(_, weight): &(&String, &u32)| {
            lot -= i64::from(**weight);
            lot < 0
        };
        split.iter().find(is_drawn).map(|(name, _)| name.as_str())
    }

    pub(crate) fn rules(&self) -> Option<&Rules> {
        self.rules.as_deref()
    }

    /// What follows the prefix in a path that matches, as the client wrote it.
    pub(super) fn rest<'a>(&self, path: &'a str) -> &'a [u8] {
        let length = self.prefix.as_ref().map_or(0, |prefix| prefix.strict.len());
        &path.as_bytes()[path::written_offset(path, length)..]
    }

    /// The groups of the pattern in a path that matches, as the client wrote them. The first is the whole match.
    pub(super) fn captures<'a>(&self, path: &'a str) -> [&'a [u8]; 10] {
        let is_encoded = path.contains('%');
        let reading = if is_encoded { Cow::Owned(path::strict(path)) } else { Cow::Borrowed(path.as_bytes()) };
        let captures = self.pattern.as_ref().and_then(|pattern| pattern.captures(&reading));
        let written = |offset| if is_encoded { path::written_offset(path, offset) } else { offset };
        std::array::from_fn(|number| match captures.as_ref().and_then(|captures| captures.get(number)) {
            Some(group) => &path.as_bytes()[written(group.start())..written(group.end())],
            None => &[],
        })
    }
}

impl<'a> Readings<'a> {
    fn of(path: &'a str) -> Result<Self, Refusal> {
        if path::is_plain(path) {
            return Ok(Self { strict: path.as_bytes().into(), loose: None, all: OnceCell::new() });
        }
        let loose = path::loose(path).ok_or_else(|| ambiguous("a dot segment, or a slash in a parameter"))?;
        Ok(Self { strict: path::strict(path).into(), loose: Some(loose), all: OnceCell::new() })
    }

    fn are_below(&self, prefix: &Prefix) -> Result<bool, Refusal> {
        if is_below(&self.strict, &prefix.strict) {
            return Ok(true);
        }
        let loose = self.loose.as_deref().unwrap_or(&self.strict);
        if prefix.loose.as_ref().is_some_and(|prefix| is_below(loose, prefix)) {
            return Err(ambiguous(SEPARATORS));
        }
        Ok(false)
    }

    fn have(&self, pattern: &Regex) -> Result<bool, Refusal> {
        let is_match = pattern.is_match(&self.strict);
        if self.loose.is_none() {
            return Ok(is_match);
        }
        match self.all.get_or_init(|| path::all_readings(&self.strict)) {
            Some(all) if all[1..].iter().all(|reading| pattern.is_match(reading) == is_match) => Ok(is_match),
            _ => Err(ambiguous(SEPARATORS)),
        }
    }
}

const SEPARATORS: &str = "an encoded or doubled slash, a backslash or a semicolon";

fn ambiguous(what: &str) -> Refusal {
    Refusal::new(StatusCode::BAD_REQUEST, format!("the route of this path is unclear, since it has {what}"))
}

/// Whether a part of a query is this text when it is decoded as a form.
fn means(part: &str, text: &str) -> bool {
    percent_decode_str(&part.replace('+', " ")).eq(text.bytes())
}

fn is_below(path: &[u8], prefix: &[u8]) -> bool {
    matches!(path.strip_prefix(prefix), Some([] | [b'/', ..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route(written: serde_json::Value) -> Route {
        Route::new(&serde_json::from_value(written).expect("the keys are known"), None).expect("the route is valid")
    }

    fn to(host: &str, path: &str) -> String {
        let routes = [
            serde_json::json!({ "host": ["example.org", "*.example.com"], "to": "below" }),
            serde_json::json!({ "pattern": r"\.css$", "to": "style" }),
            serde_json::json!({ "path": "/admin/keys/", "to": "keys" }),
            serde_json::json!({ "pattern": "^/users/[^/]+/secret(/.*)?$", "to": "secret" }),
        ];
        match find(&routes.map(route), "GET", host.as_bytes(), path, |_| true) {
            Ok(route) => route.and_then(|route| route.written.to.as_deref()).unwrap_or("none").to_owned(),
            Err(refusal) => refusal.status.as_str().to_owned(),
        }
    }

    #[test]
    fn no_spelling_of_a_path_gets_round_a_pattern_or_into_one() {
        let cases: [(&str, &[&str]); 5] = [
            ("secret", &["/users/a/secret", "/users/%FF/%73ecret", "/users/a/secret/%0A", "/users/a;b/secret//c"]),
            ("style", &["/a.css", "/a%2Ecss", "/a%2Fb//c.css"]),
            ("none", &["/users/a/secrets", "/a.css/", "/https%3A%2F%2Fa/b"]),
            ("400", &["/users//a/secret", "/users/a%2Fsecret", "/users/a/secret;b", "/users/a%2Fb//secret"]),
            ("400", &["/admin/keys;.css", "/admin/keys%00.css", "/admin/keys%3B.css", "/admin/keys/../a.css"]),
        ];
        for (expected, paths) in cases {
            for path in paths {
                assert_eq!(to("a", path), expected, "{path}");
            }
        }
    }

    #[test]
    fn the_rest_and_the_captures_are_as_the_client_wrote_them() {
        let route = route(serde_json::json!({ "path": "/api/", "pattern": "^/api/(.*)-(x)?(.*)$" }));
        assert_eq!(route.rest("/%61pi/a%20b"), b"/a%20b");
        assert_eq!(route.rest("/api"), b"");
        assert_eq!(route.captures("/%61pi/a%2f%3F%2Db%25")[1..4], [&b"a%2f%3F"[..], b"", b"b%25"]);
    }

    #[test]
    fn a_host_matches_in_any_case_with_a_port_or_a_final_dot() {
        for host in ["a.example.com", "A.b.EXAMPLE.com:8080", "a.example.com."] {
            assert_eq!(to(host, "/"), "below", "{host}");
        }
        for host in ["example.com", ".example.com", "aexample.com", "a.example.com.org", "[::1]:80", ""] {
            assert_eq!(to(host, "/"), "none", "{host}");
        }
    }

    #[test]
    fn no_spelling_of_a_path_gets_round_a_route() {
        let cases: [(&str, &[&str]); 4] = [
            ("keys", &["/admin/keys", "/admin/keys/", "/%61dmin/ke%79s/1", "/admin/keys/a%2Fb//c;d"]),
            ("none", &["/admin", "/admin/keys2", "/a%2Fb", "/a//b", "/.well-known/...", "/%", "/%2", "*"]),
            (
                "400",
                &[
                    "//admin/keys",
                    "/admin%2fkeys",
                    "/admin\\keys",
                    "/admin;a/keys",
                    "/admin/keys%00",
                    "/;%2Fx/admin/keys",
                ],
            ),
            ("400", &["/a/../admin/keys", "/a/%2e%2E/b", "/a/..;/b", "/a%2F..%2Fb", "/admin/keys/..", "/./admin/keys"]),
        ];
        for (expected, paths) in cases {
            for path in paths {
                assert_eq!(to("a", path), expected, "{path}");
            }
        }
    }
}
