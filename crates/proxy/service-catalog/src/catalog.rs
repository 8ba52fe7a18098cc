//! All services, and what can be wrong between them: two on one port or host, or a route that leads nowhere.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::claims::opens_alike;
use crate::{Claims, Protocol, Route, Service};

/// The most services, sites included, of one proxy or cluster.
pub const SERVICES_MAX: usize = 20_000;

/// All services, by name.
#[derive(Serialize, Deserialize, Clone, PartialEq, Debug, Default)]
#[serde(default, deny_unknown_fields)]
pub struct Catalog {
    /// The services. See [`check_name`] for the names.
    pub services: BTreeMap<String, Service>,
    /// In a cluster, the revision of each service's settings. Of two that want one port or host and are not served yet, the older gets it.
    #[serde(skip)]
    pub revisions: BTreeMap<String, u64>,
}

impl Catalog {
    /// What is wrong with each service, and between services.
    pub fn problems(&self) -> Vec<Problem> {
        self.problems_after(|_| None)
    }

    /// Like [`Self::problems`], where `in_force` gives each service as it is served now. Of two services on one port or host, the newcomer
    /// has the problem, because a service with a problem takes no more changes.
    pub fn problems_after<'a>(&self, in_force: impl Fn(&str) -> Option<&'a Service>) -> Vec<Problem> {
        let (mut problems, mut claims) = (Vec::new(), Claims::default());
        let mut served =
            Vec::from_iter(self.services.iter().filter_map(|(name, new)| Some((name, new, in_force(name)?))));
        // A site that turns on TLS must not take its port from those that stay as they are.
        served.sort_by_key(|(_, service, before)| !opens_alike(service, before));
        for (name, service, before) in served {
            claims.keep(name, service, before);
        }
        // Checking compiles patterns, which would make each change as slow as a start.
        let is_checked = |name: &str, service: &Service| in_force(name) == Some(service);
        let mut by_age = Vec::from_iter(self.services.iter().enumerate());
        by_age.sort_by_cached_key(|(_, (name, _))| self.revisions.get(*name).copied().unwrap_or(u64::MAX));
        for (at, (name, service)) in by_age {
            let own = if at >= SERVICES_MAX {
                vec![Problem::new(name, "", format!("there are more than {SERVICES_MAX} services: remove some"))]
            } else if is_checked(name, service) {
                Vec::new()
            } else {
                service.problems(name)
            };
            if !own.is_empty() {
                problems.extend(own);
                continue;
            }
            problems.extend(claims.add(name, service).err());
            let mut destinations = service.routes.iter().flat_map(Route::destinations);
            let wrong_route = destinations.find_map(|to| self.check_destination(service, to).err());
            problems.extend(wrong_route.map(|why| Problem::new(name, "routes", why)));
            let wrong_rule = service.asked().find_map(|(rule, other)| Some((rule, self.check_asked(other).err()?)));
            problems.extend(wrong_rule.map(|(rule, why)| Problem::new(name, "rules", format!("{rule}: {why}"))));
        }
        problems
    }

    fn check_asked(&self, name: &str) -> Result<(), String> {
        match self.services.get(name) {
            Some(service) if service.protocol.is_http() => Ok(()),
            Some(service) => Err(format!("{name} is a {} service: name an HTTP service", service.protocol)),
            None => Err(format!("there is no service {name}: add it, with its targets")),
        }
    }

    fn check_destination(&self, entry: &Service, name: &str) -> Result<(), String> {
        match self.services.get(name) {
            Some(service) if entry.protocol == Protocol::Tcp => service.check_as_sni_destination(name),
            Some(service) if service.protocol.is_http() => Ok(()),
            Some(service) => Err(format!("{name} is a {} service: route to an HTTP service", service.protocol)),
            None => Err(format!("there is no service {name}: add it, or remove the route")),
        }
    }
}

/// Why a service cannot be used as it is written.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct Problem {
    /// The service's name.
    pub service: String,
    /// The key within the service, or empty for the service as a whole.
    pub key: String,
    /// What is wrong, and what to do.
    pub message: String,
}

impl Problem {
    /// A problem with one key of a service.
    pub fn new(service: &str, key: &str, message: impl Into<String>) -> Self {
        Self { service: service.to_owned(), key: key.to_owned(), message: message.into() }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let dot = if self.key.is_empty() { "" } else { "." };
        write!(f, "services.{}{dot}{}: {}", self.service.escape_debug(), self.key, self.message)
    }
}

impl std::error::Error for Problem {}

/// Checks the name of a service or a group, which becomes a DNS label.
///
/// # Errors
/// What a name has to look like.
pub fn check_name(name: &str) -> Result<(), String> {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    if (1..=63).contains(&name.len()) && name.bytes().all(is_allowed) && !name.starts_with('-') && !name.ends_with('-')
    {
        return Ok(());
    }
    Err(format!("{name:?} cannot be a name: use 1 to 63 small letters and digits, with hyphens only between them"))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn catalog(services: Value) -> Catalog {
        serde_json::from_value(json!({ "services": services })).expect("the keys are known")
    }

    #[test]
    fn of_two_services_on_one_port_the_newcomer_has_the_problem() {
        let both = catalog(json!({ "a": { "listen": ":80" }, "b": { "listen": "127.0.0.1:80" } }));
        for (owner, newcomer) in [("a", "b"), ("b", "a")] {
            let problems = both.problems_after(|name| both.services.get(name).filter(|_| name == owner));
            assert_eq!(Vec::from_iter(problems.iter().map(|problem| &*problem.service)), [newcomer]);
        }
    }

    #[test]
    fn sites_share_an_address_if_their_hosts_differ_and_their_connections_begin_alike() {
        let tls = json!({ "certificates": [{ "cert": "a", "key": "b" }] });
        for (newcomer, said) in [
            (json!({ "hosts": "*.b.test", "listen": ":80" }), None),
            (json!({ "listen": ":80" }), None),
            (json!({ "hosts": "b.test", "listen": ":81" }), None),
            (json!({ "hosts": "a.test", "listen": ":443", "listen_plain": ":80", "tls": tls }), None),
            (json!({ "hosts": "B.test", "listen": ":80" }), Some("the site b already has b.test")),
            (json!({ "hosts": "a.test", "listen": "10.0.0.1:80" }), Some("write the same address")),
            (json!({ "hosts": "a.test", "listen": ":80", "tls": tls }), Some("without TLS")),
            (json!({ "listen": ":80", "accept_proxy_protocol": true }), Some("without accept_proxy_protocol")),
            (json!({ "listen": ":80", "protocol": "tcp" }), Some("for HTTP")),
        ] {
            let both = catalog(json!({ "a": newcomer, "b": { "hosts": "b.test", "listen": ":80" } }));
            let problems = both.problems_after(|name| both.services.get(name).filter(|_| name == "b"));
            assert_eq!(problems.len(), said.iter().len(), "{newcomer}: {problems:?}");
            assert!(problems.iter().zip(said).all(|(it, said)| it.service == "a" && it.message.contains(said)));
        }
    }

    #[test]
    fn a_site_that_turns_on_tls_does_not_take_the_port_from_the_others() {
        let [plain, other] = ["a.test", "b.test"].map(|host| json!({ "hosts": host, "listen": ":80" }));
        let before = catalog(json!({ "a": plain, "b": other }));
        let after = catalog(json!({ "a": { "hosts": "a.test", "listen": ":80", "tls": {} }, "b": other }));
        let problems = after.problems_after(|name| before.services.get(name));
        assert_eq!(Vec::from_iter(problems.iter().map(|problem| &*problem.service)), ["a"]);
    }

    #[test]
    fn a_service_cannot_be_its_own_target() {
        for (listen, target, is_circle) in [
            ("10.0.0.1:80", "10.0.0.1:80", true),
            (":80", "localhost:80", true),
            (":80", "[::1]:80", true),
            ("0.0.0.0:80", "127.0.0.2:80", true),
            ("0.0.0.0:80", "[::1]:80", false),
            ("10.0.0.1:80", "127.0.0.1:80", false),
            ("127.0.0.1:80", "127.0.0.2:80", false),
            (":80", "10.0.0.1:80", false),
            (":80", "app:80", false),
            (":80", "127.0.0.1:81", false),
        ] {
            let problems = catalog(json!({ "web": { "listen": listen, "targets": [target] } })).problems();
            assert_eq!(problems.len(), usize::from(is_circle), "{listen} to {target}");
        }
    }
}
