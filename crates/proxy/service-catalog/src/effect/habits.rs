//! What people bring along from nginx and HAProxy, and what is valid here with another meaning.

use super::Notes;
use super::patterns::Beginnings;
use super::routes::restricts;
use crate::rules::{Compress, HeaderRule, Piece, Rules};
use crate::{Network, Route, Service};

/// The most networks of `allow` that are compared with those of `deny`.
const COMPARED_MAX: usize = 16;

pub(super) fn of_service(service: &Service, notes: &mut Notes<'_>) {
    of_rules("rules", &service.rules, notes);
    if service.is_site() && service.tls.is_none() && service.listen.iter().any(|address| address.port == 443) {
        notes.warn(
            "listen",
            "it serves port 443 without TLS: add tls = {} for an automatic certificate, or remove `listen`",
        );
    }
    for (route, number) in service.routes.iter().zip(1..) {
        let key = format!("routes.{number}");
        of_rules(&key, &route.rules, notes);
        if route.rules.always_answers() && matches!(route.rules.compress, Some(Compress::On(_))) {
            notes.warn(&key, "the proxy's own answers are not compressed: remove `compress`");
        }
        if let Some(why) = of_guarded_prefix(service, route) {
            notes.warn(&key, why);
        }
        match of_conditions(route) {
            Some(why) if restricts(&route.rules) => notes.refuse(&key, why),
            Some(why) => notes.warn(&key, why),
            None => {}
        }
    }
}

/// A guard on one of these prefixes is mostly meant for a program that also answers to other spellings.
const OF_PROGRAMS: [&str; 5] = ["/admin", "/administrator", "/wp-admin", "/wp-login", "/phpmyadmin"];

/// What gets past a guard that is likely meant to cover it. Only the service's own targets get those requests.
fn of_guarded_prefix(service: &Service, route: &Route) -> Option<String> {
    let path = route.path.as_deref()?.trim_end_matches('/');
    let has_pattern =
        || service.routes.iter().any(|other| other.pattern.as_ref().is_some_and(|it| it.contains(&path[1..])));
    let is_open = route.destinations().next().is_none() && restricts(&route.rules) && !restricts(&service.rules);
    (is_open && OF_PROGRAMS.contains(&path) && !has_pattern()).then(|| {
        let upper = path.to_uppercase();
        format!(r"this guard lets {upper} and {path}.php pass: if the target serves those, write pattern = '(?i)^{path}(/|\.|$)' in place of `path`")
    })
}

/// Why the route does not match what it was written for.
fn of_conditions(route: &Route) -> Option<&'static str> {
    let pattern = route.pattern.as_deref().unwrap_or_default();
    if route.host.iter().any(|host| host == "_") {
        Some("the host _ is only that name: leave `host` out to match all")
    } else if ["~ ", "~* ", "^~ ", "= "].iter().any(|modifier| pattern.starts_with(modifier)) {
        Some("a pattern takes no modifier like ~*: remove it, and begin with (?i) to ignore case")
    } else if pattern.contains(r"\?") {
        Some(r"a pattern sees the path without its query: remove \? and what follows it")
    } else if Beginnings::of(pattern).is_some_and(|beginnings| beginnings.lack_slash()) {
        Some("a pattern sees the path with its first slash: begin it with ^/")
    } else if pattern.contains("%20") && !pattern.contains('|') {
        Some("a pattern sees the decoded path: write a space for %20")
    } else if route.methods.iter().any(|method| method.contains('|')) {
        Some("a method is no pattern: write a list like [\"POST\", \"PUT\"]")
    } else {
        None
    }
}

fn of_rules(key: &str, rules: &Rules, notes: &mut Notes<'_>) {
    let is_denied = |allowed: &Network| {
        let (first, last) = allowed.bounds();
        rules.deny.iter().any(|denied| denied.contains(first) && denied.contains(last))
    };
    if rules.allow.iter().flatten().take(COMPARED_MAX).any(is_denied) {
        notes.warn(key, "`deny` wins, and holds a whole network of `allow`: `allow` alone refuses all other addresses");
    }
    let of_headers = rules.request_headers.values().chain(rules.response_headers.values()).flat_map(HeaderRule::values);
    let mut pieces = of_headers.chain(&rules.rewrite).flat_map(|template| template.pieces());
    if pieces.any(|piece| matches!(piece, Piece::Text(text) if has_foreign_variable(text))) {
        notes.warn(key, "$NAME and %[NAME] are sent as they are written: variables look like {client}, {host} or {1}");
    }
    let has_location = rules.response_headers.keys().any(|name| name.eq_ignore_ascii_case("location"));
    if rules.answer.as_ref().is_some_and(|answer| matches!(answer.status, 301..=303 | 307 | 308)) && !has_location {
        notes.warn(key, "this answer names no place to go to: write redirect = { to = \"URL\", status = 301 }");
    }
}

fn has_foreign_variable(text: &str) -> bool {
    let is_known = |rest: &str| {
        let names = ["remote_", "host", "http_", "scheme", "request_", "uri", "args", "server_", "proxy_", "upstream_"];
        rest.starts_with(|first: char| matches!(first, '1'..='9')) || names.iter().any(|name| rest.starts_with(name))
    };
    text.contains("%[") || text.split('$').skip(1).any(is_known)
}
