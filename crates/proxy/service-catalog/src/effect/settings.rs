//! Settings that need a port, targets, or another setting.

use super::routes::GUARDS;
use super::{Notes, Scope};
use crate::rules::Guard;
use crate::text::is_default;
use crate::{Protocol, Service, Timeouts};

/// Of a service to which neither a port nor a route leads. Returns whether that says all about it.
pub(super) fn of_unreached(service: &Service, scope: Scope, notes: &mut Notes<'_>) -> bool {
    let restricts = service.client_ca().is_some() || GUARDS.iter().any(|&guard| service.rules.has(guard));
    let direct = "no port and no route leads to this service, and clients of DNS connect to its targets directly";
    match scope {
        Scope::File => {
            notes.warn("", "no port and no route leads to this service: add `listen` or a route, or remove it")
        }
        Scope::FileWithDns | Scope::Cluster if restricts => {
            let key = if service.client_ca().is_some() { "tls.client_ca" } else { "rules" };
            let why = format!("it keeps nobody out, since {direct}: add `listen` or a route");
            // In a cluster, a service has to exist before its route.
            if scope == Scope::Cluster { notes.warn(key, why) } else { notes.refuse(key, why) }
        }
        Scope::FileWithDns => {
            let why = format!("it has no effect, since {direct}");
            notes.warn_of(&keys_of_port(service), &why);
            notes.warn_of(&keys_of_requests(service), &why);
            notes.warn_of(&[("rules", !service.rules.is_empty())], &why);
        }
        Scope::Cluster | Scope::Part => return false,
    }
    true
}

/// Of a service that only `forward_auth` or `mirror` asks.
pub(super) fn of_judge(service: &Service, scope: Scope, notes: &mut Notes<'_>) {
    let why =
        "they have no effect, since only forward_auth or mirror asks this service: move them to the service that asks";
    // In a cluster, a route to it may still come.
    if scope.is_file() && GUARDS.iter().any(|&guard| service.rules.has(guard)) {
        notes.refuse("rules", why);
    } else if scope != Scope::Part && !service.rules.is_empty() {
        notes.warn("rules", why);
    }
}

pub(super) fn of_service(service: &Service, scope: Scope, notes: &mut Notes<'_>) {
    if !service.has_port() {
        without_port(service, notes);
    }
    let only_routes = !service.routes.is_empty() && service.election.is_none();
    if service.rules.always_answers() {
        let why = "it has no effect, since this service's rules answer every request";
        notes.warn_of(&keys_of_requests(service), why);
        let rules = &service.rules;
        let changes =
            [("rules.rewrite", rules.rewrite.is_some()), ("rules.request_headers", !rules.request_headers.is_empty())];
        notes.warn_of(&changes, why);
        notes.warn_of(&[("targets", !service.targets.is_empty() && scope != Scope::FileWithDns)], why);
    } else if service.targets.is_empty() && (scope.is_file() || only_routes) {
        let why = "it has no effect, since this service has no targets. A route uses the settings of the service that it leads to";
        notes.warn_of(&keys_of_requests(service), why);
        notes.warn_of(&keys_of_targets(service), why);
    } else {
        with_targets(service, notes);
    }
    of_protocol(service, notes);
}

fn without_port(service: &Service, notes: &mut Notes<'_>) {
    let why = "it has no effect without `listen`: move it to the service that clients connect to";
    let judges_addresses = service.rules.has(Guard::Allow) || service.rules.has(Guard::Deny);
    for (key, _) in keys_of_port(service).into_iter().filter(|(_, is_set)| *is_set) {
        match key {
            "trusted_proxies" | "accept_proxy_protocol" if judges_addresses => {
                notes.refuse(key, format!("{why}, or else `allow` and `deny` may see the address of a balancer"));
            }
            "tls" if service.client_ca().is_some() => {} // it decides which ports may lead here
            "routes" => notes.warn(key, "they have no effect without `listen`, since only one route is followed"),
            _ => notes.warn(key, why),
        }
    }
}

fn with_targets(service: &Service, notes: &mut Notes<'_>) {
    let is_empty = |group: &str| !service.targets.iter().any(|target| target.group() == group);
    for (group, _) in service.groups.iter().filter(|(_, weight)| **weight > 0 && !service.targets.is_empty()) {
        if is_empty(group) {
            notes.warn(&format!("groups.{group}"), "no target is in this group, so another group gets its share");
        }
    }
    if service.sticky.is_some() && service.groups.is_empty() {
        notes.warn(
            "sticky",
            "it keeps a client in its group, and there are no `groups`. `affinity` keeps it with a target",
        );
    }
    if service.election.is_some() {
        let has_backup = service.targets.iter().any(|target| target.backup);
        notes.warn_of(&[("targets", has_backup)], "`backup` has no effect, since the election chooses the target");
    }
}

fn of_protocol(service: &Service, notes: &mut Notes<'_>) {
    let (own, usual) = (service.timeouts, Timeouts::default());
    let (is_tcp, is_udp) = (service.protocol == Protocol::Tcp, service.protocol == Protocol::Udp);
    let has_handshake = service.tls.is_some() || service.accept_proxy_protocol || !service.routes.is_empty();
    let keys = [
        ("timeouts.request_head", (is_udp || is_tcp && !has_handshake) && own.request_head != usual.request_head),
        ("timeouts.response_head", (is_tcp || is_udp) && own.response_head != usual.response_head),
        ("timeouts.body", (is_tcp || is_udp) && own.body != usual.body),
        ("timeouts.tunnel", is_udp && own.tunnel != usual.tunnel),
        ("retries", is_udp && !is_default(&service.retries)),
    ];
    notes.warn_of(&keys, &format!("it has no effect with protocol = \"{}\"", service.protocol));
    let why = "it has no effect with protocol = \"tcp\": timeouts.tunnel ends a silent connection";
    notes.warn_of(&[("timeouts.idle", is_tcp && own.idle != usual.idle)], why);
}

/// The keys that act where a client connects, and whether each is set.
fn keys_of_port(service: &Service) -> [(&'static str, bool); 7] {
    let (own, usual) = (service.timeouts, Timeouts::default());
    [
        ("protocol", service.protocol == Protocol::Http2),
        ("tls", service.tls.is_some()),
        ("accept_proxy_protocol", service.accept_proxy_protocol),
        ("trusted_proxies", !service.trusted_proxies.is_empty()),
        ("routes", !service.routes.is_empty()),
        ("timeouts.request_head", own.request_head != usual.request_head),
        ("timeouts.idle", own.idle != usual.idle),
    ]
}

/// The keys that act on a request's way to a target.
fn keys_of_requests(service: &Service) -> [(&'static str, bool); 10] {
    let (own, usual) = (service.timeouts, Timeouts::default());
    [
        ("policy", !is_default(&service.policy)),
        ("sticky", service.sticky.is_some()),
        ("affinity", service.affinity.is_some()),
        ("connections_max", service.connections_max.is_some()),
        ("queue", !is_default(&service.queue)),
        ("outliers", !is_default(&service.outliers)),
        ("slow_start", !service.slow_start.is_zero()),
        ("retries", !is_default(&service.retries)),
        ("timeouts.response_head", own.response_head != usual.response_head),
        ("timeouts.tunnel", own.tunnel != usual.tunnel),
    ]
}

/// The keys that health checks or DNS use, too.
fn keys_of_targets(service: &Service) -> [(&'static str, bool); 7] {
    [
        ("groups", !service.groups.is_empty()),
        ("health", service.health.is_some()),
        ("agent", service.agent.is_some()),
        ("target_protocol", !is_default(&service.target_protocol)),
        ("target_tls", service.target_tls.is_some()),
        ("send_proxy_protocol", service.send_proxy_protocol.is_some()),
        ("timeouts.connect", service.timeouts.connect != Timeouts::default().connect),
    ]
}
