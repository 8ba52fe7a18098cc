//! Routes that never match, and routes that lead round a restriction.

use std::collections::BTreeSet;
use std::path::Path;
use std::slice;

use super::patterns::Beginnings;
use super::{Notes, Scope};
use crate::rules::{Guard, Rules};
use crate::{Catalog, ClientCertificates, Route, Service};

pub(super) const GUARDS: [Guard; 5] =
    [Guard::Allow, Guard::Deny, Guard::RateLimit, Guard::BasicAuth, Guard::ForwardAuth];

/// A restriction of a service that a route from another service would get round. A proxy refuses the clients of such a route.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Bypass {
    /// A certificate is asked for in the handshake, before any route is known.
    #[error("the service needs a client certificate, and this port does not ask for it")]
    ClientCertificate,
    /// Only one route is followed, so those of the destination do not see the request.
    #[error("the service has routes with guards, and cannot be reached through this port")]
    GuardedRoutes,
}

impl Service {
    /// The authorities of which each client needs a certificate.
    pub fn client_ca(&self) -> Option<&Path> {
        self.tls.as_ref().filter(|tls| tls.client_certificates == ClientCertificates::Required)?.client_ca.as_deref()
    }

    /// Whether it keeps anybody from its targets, or would if its guards were translated.
    pub fn has_guards(&self) -> bool {
        let mut all_rules = self.routes.iter().map(|route| &route.rules).chain([&self.rules]);
        self.client_ca().is_some() || !self.undecided.is_empty() || all_rules.any(restricts)
    }

    /// Whether the clients of another service, `entry`, may reach the targets of this one, which is called `name`.
    ///
    /// # Errors
    /// What they would get round.
    pub fn admits_from(&self, name: &str, entry: &Self) -> Result<(), Bypass> {
        // An optional certificate from another authority would be passed on as a trusted one.
        let [own_ca, entry_ca] = [self, entry].map(|service| service.tls.as_ref()?.client_ca.as_ref());
        let has_other_ca = own_ca.zip(entry_ca).is_some_and(|(own, other)| own != other);
        if has_other_ca || self.client_ca().is_some_and(|own| entry.client_ca() != Some(own)) {
            return Err(Bypass::ClientCertificate);
        }
        let guards_targets =
            |route: &Route| route.destinations_or(name).any(|to| to == name) && restricts(&route.rules);
        if self.routes.iter().any(guards_targets) { Err(Bypass::GuardedRoutes) } else { Ok(()) }
    }
}

/// Refuses a route that restricts requests which an earlier route lets through.
pub(crate) fn check_shadows(routes: &[Route]) -> Result<(), String> {
    for (at, route) in routes.iter().enumerate().filter(|(_, route)| restricts(&route.rules)) {
        let is_laxer = |(earlier, _): &(usize, String)| !is_as_strict(&routes[*earlier].rules, &route.rules);
        if let Some((earlier, what)) = shadows(&routes[..at], route).find(is_laxer) {
            let (earlier, own) = (earlier + 1, at + 1);
            return Err(format!(
                "the rules of route {own} would keep nobody out, since route {earlier} takes {what}, and the first match wins: \
                 move route {own} before route {earlier}"
            ));
        }
    }
    Ok(())
}

pub(super) fn of_service(name: &str, service: &Service, catalog: &Catalog, scope: Scope, notes: &mut Notes<'_>) {
    if !service.has_port() {
        return; // none of its routes is followed, which has a warning of its own
    }
    for (_, to) in service.asked().filter(|(rule, _)| *rule == "mirror") {
        if to == name {
            notes.warn("rules", "mirror names this service, so its targets get each request twice: name another");
        } else if catalog.services.get(to).is_some_and(Service::has_guards) {
            notes.warn("rules", format!("mirror sends nothing, since {to} has guards: name a service without any"));
        }
    }
    let beginnings = Vec::from_iter(service.routes.iter().map(|route| Beginnings::of(route.pattern.as_deref()?)));
    for (at, route) in service.routes.iter().enumerate() {
        let key = format!("routes.{}", at + 1);
        let others =
            route.destinations().filter(|to| *to != name).filter_map(|to| Some((to, catalog.services.get(to)?)));
        let others = Vec::from_iter(others);
        let is_answered = route.rules.always_answers() || others.iter().any(|(_, other)| other.rules.always_answers());
        let shadows = shadows_with_patterns(&service.routes, &beginnings, at);
        let is_opened_by = |earlier: usize| opens(name, &service.routes[earlier], route, catalog);
        let written_by = |rules: &Rules| route.header_names().find(|header| is_written_by_guard(rules, header));
        if let Some(header) =
            written_by(&route.rules).or_else(|| others.iter().find_map(|(_, other)| written_by(&other.rules)))
        {
            let why =
                format!("any client could choose it by sending {header}, since routes come before authentication");
            notes.refuse(&key, format!("{why}: let the target decide by that header"));
        } else if let Some(header) = written_by(&service.rules) {
            let why = format!("it never matches, since routes come before the authentication that writes {header}");
            if restricts(&route.rules) { notes.refuse(&key, why) } else { notes.warn(&key, why) }
        } else if let Some((earlier, what)) = shadows.min_by_key(|(earlier, _)| !is_opened_by(*earlier)) {
            let why =
                format!("route {} takes {what}, and the first match wins: move this one up, or remove it", earlier + 1);
            if is_opened_by(earlier) { notes.refuse(&key, why) } else { notes.warn(&key, why) }
        } else if let Some(header) = route.header_names().find(|header| is_forwarded(header))
            && service.trusted_proxies.is_empty()
        {
            let why = format!("it never matches, since {header} is believed only from `trusted_proxies`: list them");
            if restricts(&route.rules) { notes.refuse(&key, why) } else { notes.warn(&key, why) }
        } else if let Some(host) = route.host.iter().find(|host| service.is_site() && !may_get(service, host)) {
            let why = format!("it never gets a request for {host}: add that to the site's `hosts`, or remove it here");
            if restricts(&route.rules) { notes.refuse(&key, why) } else { notes.warn(&key, why) }
        } else if let Some(host) = route.host.iter().find(|host| lacks_certificate(service, host)) {
            notes.warn(&key, format!("the certificate will lack {host}: add it to tls.acme.domains"));
        } else if service.rules.always_answers() && !is_answered && route.destinations().next().is_some() {
            let why =
                "it reaches no target, since this service's rules answer every request: move them to a last route";
            notes.warn(&key, why);
        }
        for other in others {
            of_destination(&key, service, other, scope, notes);
        }
    }
}

/// Whether some name is both a host of the site and that of a route. As a name, `*.a.test` is below the same wildcards as all that it stands for.
fn may_get(site: &Service, host: &str) -> bool {
    let with_hosts = |host| Route { host, ..Route::default() };
    let route = with_hosts(vec![host.to_owned()]);
    with_hosts(site.hosts.clone()).has_host(host.as_bytes())
        || site.hosts.iter().any(|own| route.has_host(own.as_bytes()))
}

fn lacks_certificate(service: &Service, host: &str) -> bool {
    let acme = service.tls.as_ref().filter(|tls| tls.certificates.is_empty()).and_then(|tls| tls.acme.as_ref());
    let wildcard = host.split_once('.').map(|(_, parent)| format!("*.{parent}")).unwrap_or_default();
    let covers = |domain: &String| domain.eq_ignore_ascii_case(host) || domain.eq_ignore_ascii_case(&wildcard);
    !host.starts_with('*') && acme.is_some_and(|acme| !acme.domains.is_empty() && !acme.domains.iter().any(covers))
}

fn of_destination(key: &str, entry: &Service, (to, other): (&str, &Service), scope: Scope, notes: &mut Notes<'_>) {
    match other.admits_from(to, entry) {
        Err(Bypass::ClientCertificate) => notes.warn(
            key,
            format!(
                "each client of this route is refused, since {to} has tls.client_ca, and certificates are asked for where clients \
                 connect: give this service the same tls.client_ca, or give {to} `hosts` and this port, and remove the route"
            ),
        ),
        Err(Bypass::GuardedRoutes) => notes.refuse(
            key,
            format!(
                "it would lead round the guards on the routes of {to}, since only one route is followed: move the targets of {to} \
                 to a service without routes, and give each port its own guarded routes to that"
            ),
        ),
        Ok(()) => {}
    }
    // In a cluster, the targets for which it is meant may still come.
    if scope.is_file() && entry.targets.is_empty() && entry.target_tls.is_some() && other.target_tls.is_none() {
        let why =
            format!("requests would reach the targets of {to} without TLS: move this service's target_tls to {to}");
        notes.refuse(key, why);
    }
}

/// Of a service whose targets only its own port leads to.
pub(super) fn of_own_targets(name: &str, service: &Service, notes: &mut Notes<'_>) {
    let leads_away = |route: &Route| route.destinations_or(name).all(|to| to != name) || route.rules.always_answers();
    let takes_all =
        |route: &Route| route.host.is_empty() && route.methods.is_empty() && covers(route, &Route::default());
    if let Some(at) = service.routes.iter().position(takes_all)
        && !service.targets.is_empty()
        && service.routes[..=at].iter().all(leads_away)
    {
        notes.warn("targets", format!("they get no request, since route {} takes all that are left", at + 1));
    }
}

/// Whether `earlier` lets requests in that `shadowed` would keep from the same targets. Both are routes of the service `name`.
fn opens(name: &str, earlier: &Route, shadowed: &Route, catalog: &Catalog) -> bool {
    let is_lost = |rules: &Rules| restricts(rules) && !is_as_strict(&earlier.rules, rules);
    let reaches_its_targets = |taken: &Service, meant: &Service| {
        if !is_lost(&meant.rules) || is_as_strict(&taken.rules, &meant.rules) {
            return false;
        }
        let addresses = BTreeSet::from_iter(taken.targets.iter().map(|target| &target.address));
        meant.targets.iter().any(|target| addresses.contains(&target.address))
    };
    let meant = shadowed.destinations().filter(|meant| *meant != name);
    let pairs = meant.flat_map(|meant| earlier.destinations_or(name).map(move |taken| (taken, meant)));
    let mut pairs = pairs
        .filter(|(taken, meant)| taken != meant)
        .filter_map(|(taken, meant)| catalog.services.get(taken).zip(catalog.services.get(meant)));
    is_lost(&shadowed.rules) || pairs.any(|(taken, meant)| reaches_its_targets(taken, meant))
}

/// Like [`shadows`], where patterns also count by their `beginnings`. In nginx, a pattern wins over a prefix wherever it stands.
fn shadows_with_patterns<'r>(
    routes: &'r [Route],
    beginnings: &'r [Option<Beginnings>],
    at: usize,
) -> impl Iterator<Item = (usize, String)> {
    let path = routes[at].path.as_deref().or_else(|| beginnings[at].as_ref()?.path());
    let route = Route { path: path.map(str::to_owned), ..routes[at].clone() };
    let path = path.unwrap_or_default().trim_end_matches('/');
    let common = beginnings[at].as_ref().and_then(Beginnings::common).unwrap_or_default();
    routes[..at].iter().zip(beginnings).enumerate().filter_map(move |(at, (earlier, beginnings))| {
        let is_covered =
            beginnings.as_ref().is_some_and(|beginnings| beginnings.cover(path) || beginnings.cover(common));
        let widened = is_covered.then(|| Route { pattern: None, ..earlier.clone() });
        let (_, what) = shadows(slice::from_ref(widened.as_ref().unwrap_or(earlier)), &route).next()?;
        Some((at, what))
    })
}

/// Each of the `earlier` routes that takes all requests of `route`, or all for one of the hosts or methods that it lists.
fn shadows(earlier: &[Route], route: &Route) -> impl Iterator<Item = (usize, String)> {
    let earlier = earlier.iter().enumerate().filter(move |(_, earlier)| covers(earlier, route));
    earlier.filter_map(move |(at, earlier)| {
        // As a name, `*.a.test` is below the same wildcards as all the names that it stands for.
        let host = taken(&route.host, earlier.host.is_empty(), |host| earlier.has_host(host.as_bytes()))?;
        let has_method = |method: &str| earlier.methods.iter().any(|known| known.eq_ignore_ascii_case(method));
        let method = taken(&route.methods, earlier.methods.is_empty(), has_method)?;
        let part = Vec::from_iter([method, host].into_iter().flatten()).join(" and ");
        Some((at, if part.is_empty() { "all its requests".to_owned() } else { format!("its requests for {part}") }))
    })
}

/// What an earlier route takes of a list, of which an empty one stands for all: nothing, the whole (`Some(None)`), or some entry.
#[expect(clippy::option_option, reason = "the caller passes the outer one on")]
fn taken(list: &[String], takes_all: bool, takes: impl Fn(&str) -> bool) -> Option<Option<&str>> {
    if takes_all {
        return Some(None);
    }
    let first = list.iter().find(|entry| takes(entry))?;
    Some((!list.iter().all(|entry| takes(entry))).then_some(first))
}

/// Whether each path and each set of headers that `later` matches is matched by `earlier`.
fn covers(earlier: &Route, later: &Route) -> bool {
    let [outer, inner] = [earlier, later].map(|route| route.path.as_deref().unwrap_or_default().trim_end_matches('/'));
    let has_header = |(name, value): (&String, &String)| {
        later.headers.iter().any(|(own, own_value)| own.eq_ignore_ascii_case(name) && own_value == value)
    };
    let matches_all =
        |pattern: &str| matches!(pattern, "" | "^" | "/" | "^/" | ".*" | "^.*" | "^.*$" | "^/.*" | "^/.*$");
    inner.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        && (earlier.pattern.as_deref().is_none_or(matches_all) || earlier.pattern == later.pattern)
        && earlier.headers.iter().all(has_header)
        && std::iter::zip(earlier.further_conditions(), later.further_conditions())
            .all(|(fewer, more)| fewer.iter().all(|(name, value)| more.get(name) == Some(value)))
}

/// Whether these rules keep some requests from the targets.
pub(super) fn restricts(rules: &Rules) -> bool {
    GUARDS.iter().any(|&guard| rules.has(guard)) || rules.answer.as_ref().is_some_and(|answer| answer.status >= 400)
}

/// Whether `earlier` lets nothing through to a target that `later` would keep out.
fn is_as_strict(earlier: &Rules, later: &Rules) -> bool {
    let has_the_same = |guard: &Guard| match guard {
        Guard::Allow => earlier.allow == later.allow,
        Guard::Deny => earlier.deny == later.deny,
        Guard::RateLimit => earlier.rate_limit == later.rate_limit,
        Guard::BasicAuth => earlier.basic_auth == later.basic_auth,
        Guard::ForwardAuth => earlier.forward_auth == later.forward_auth,
    };
    let mut guards = GUARDS.iter().filter(|guard| later.has(**guard));
    earlier.always_answers() || (!later.always_answers() && guards.all(has_the_same))
}

fn is_written_by_guard(rules: &Rules, header: &str) -> bool {
    let copied = rules.forward_auth.iter().flat_map(|judge| &judge.copy_headers);
    let mut written = rules.basic_auth.iter().flat_map(|basic| &basic.user_header).chain(copied);
    written.any(|name| name.eq_ignore_ascii_case(header))
}

fn is_forwarded(header: &str) -> bool {
    let header = header.to_ascii_lowercase().replace('_', "-");
    header.starts_with("x-forwarded-") || matches!(&*header, "forwarded" | "x-real-ip" | "x-request-id")
}
