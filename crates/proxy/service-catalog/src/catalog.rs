//! All services, and what can be wrong between them: two on one port, or a route that leads nowhere.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{ListenAddress, Protocol, Service};

/// The most services of one proxy or cluster.
pub const SERVICES_MAX: usize = 1_000;

/// All services, by name.
#[derive(Serialize, Deserialize, Clone, PartialEq, Debug, Default)]
#[serde(default, deny_unknown_fields)]
pub struct Catalog {
    /// The services. See [`check_name`] for the names.
    pub services: BTreeMap<String, Service>,
}

impl Catalog {
    /// What is wrong with each service, and between services.
    pub fn problems(&self) -> Vec<Problem> {
        self.problems_after(|_| None)
    }

    /// Like [`Self::problems`], where `in_force` gives each service as it is served now. Of two services on one port, the newcomer has
    /// the problem, because a service with a problem takes no more changes.
    pub fn problems_after<'a>(&self, in_force: impl Fn(&str) -> Option<&'a Service>) -> Vec<Problem> {
        let mut problems = Vec::new();
        let mut ports = BTreeMap::<(bool, u16), Vec<(ListenAddress, &str)>>::new();
        let is_udp = |service: &Service| service.protocol == Protocol::Udp;
        for (name, service) in &self.services {
            let before = in_force(name).filter(|before| is_udp(before) == is_udp(service));
            for &kept in before.iter().flat_map(|before| &before.listen).filter(|own| service.listen.contains(own)) {
                ports.entry((is_udp(service), kept.port)).or_default().push((kept, name));
            }
        }
        for (at, (name, service)) in self.services.iter().enumerate() {
            let own = if at < SERVICES_MAX {
                service.problems(name)
            } else {
                vec![Problem::new(name, "", format!("there are more than {SERVICES_MAX} services: remove some"))]
            };
            if !own.is_empty() {
                problems.extend(own);
                continue;
            }
            for &address in &service.listen {
                let users = ports.entry((is_udp(service), address.port)).or_default();
                if users.contains(&(address, name)) {
                    continue;
                }
                if let Some((taken, other)) = users.iter().find(|(taken, _)| taken.overlaps(address)) {
                    let why = format!(
                        "the service {other} already listens on {taken}: choose another port, or add a route to {other}"
                    );
                    problems.push(Problem::new(name, "listen", why));
                }
                users.push((address, name));
            }
            let wrong_route =
                service.routes.iter().find_map(|route| self.check_destination(service, route.to.as_ref()?).err());
            problems.extend(wrong_route.map(|why| Problem::new(name, "routes", why)));
            let wrong_judge = service.judges().find_map(|judge| self.check_judge(judge).err());
            problems.extend(wrong_judge.map(|why| Problem::new(name, "rules", format!("forward_auth: {why}"))));
        }
        problems
    }

    fn check_judge(&self, name: &str) -> Result<(), String> {
        match self.services.get(name) {
            Some(service) if service.protocol.is_http() => Ok(()),
            Some(service) => Err(format!("{name} is a {} service: name an HTTP service", service.protocol)),
            None => Err(format!("there is no service {name}: add it, with the targets that decide")),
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
