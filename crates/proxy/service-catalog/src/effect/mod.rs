//! Finds settings that are valid one by one, and have no effect where they stand.
//!
//! | the setting                       | example                                   | what happens                               |
//! |-----------------------------------|-------------------------------------------|--------------------------------------------|
//! | is merely redundant               | `tls` on a service without a port         | a warning                                  |
//! | would keep somebody out           | a guard on a route that never matches     | the file or the change is refused          |
//! | would, and another service decides | `tls.client_ca` behind a route           | a proxy enforces it: see [`Bypass`]        |
//!
//! Rejected: making the last kind a [`Problem`] at the proxy. A service with a problem stays as it was, which is the version without the
//! restriction.

mod habits;
mod patterns;
mod routes;
mod settings;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

pub use self::routes::Bypass;
pub(crate) use self::routes::check_shadows;
use crate::{Catalog, Problem, ProxySettings, Route, Service};

/// What is known of the surroundings of a catalog.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scope {
    /// A file. It has all targets, and its proxy has no DNS.
    File,
    /// A file whose proxy answers DNS.
    FileWithDns,
    /// All services of a cluster. Targets come and go, and any proxy may answer DNS.
    Cluster,
    /// Some services of a cluster.
    Part,
}

impl Scope {
    /// That of a file which is served with these settings.
    pub fn of_file(settings: &ProxySettings) -> Self {
        if settings.dns.is_some() { Self::FileWithDns } else { Self::File }
    }

    fn is_file(self) -> bool {
        matches!(self, Self::File | Self::FileWithDns)
    }
}

/// The settings of a catalog that have no effect.
#[derive(Default, Debug)]
pub struct Findings {
    /// Those that let in what they should keep out. A file or a change that has one is refused.
    pub hazards: Vec<Problem>,
    /// The others.
    pub warnings: Vec<Problem>,
}

impl Findings {
    /// What is said about a catalog that is stored already, and cannot be refused.
    pub fn all(self) -> Vec<Problem> {
        [self.hazards, self.warnings].concat()
    }
}

impl Catalog {
    /// The settings that have no effect.
    pub fn findings(&self, scope: Scope) -> Findings {
        let mut routed = BTreeSet::new();
        for (name, service) in self.services.iter().filter(|(_, service)| service.has_port()) {
            routed.extend(service.routes.iter().flat_map(Route::destinations).filter(|to| to != name));
        }
        let asked: BTreeSet<_> = self.services.values().flat_map(Service::asked).map(|(_, name)| name).collect();
        let mut findings = Findings::default();
        for (name, service) in &self.services {
            let mut notes = Notes { service: name, findings: &mut findings, count: 0 };
            let is_named = routed.contains(&**name) || asked.contains(&**name);
            if !is_named
                && !service.has_port()
                && scope != Scope::Part
                && settings::of_unreached(service, scope, &mut notes)
            {
                continue;
            }
            if asked.contains(&**name) && !routed.contains(&**name) && !service.has_port() {
                settings::of_judge(service, scope, &mut notes);
            }
            settings::of_service(service, scope, &mut notes);
            habits::of_service(service, &mut notes);
            routes::of_service(name, service, self, scope, &mut notes);
            if !is_named && matches!(scope, Scope::File | Scope::Cluster) {
                routes::of_own_targets(name, service, &mut notes);
            }
        }
        findings
    }
}

impl ProxySettings {
    /// The keys that have no effect, and why.
    pub fn warnings(&self) -> Vec<(&'static str, &'static str)> {
        let usual = Self::default();
        let samples = self.access_log_sample.to_bits() != usual.access_log_sample.to_bits();
        let all = [
            (
                self.dns.is_none() && self.dns_domain != usual.dns_domain,
                ("dns_domain", "it has no effect without `dns`"),
            ),
            (self.access_log.is_none() && samples, ("access_log_sample", "it has no effect without `access_log`")),
        ];
        all.into_iter().filter_map(|(is_idle, warning)| is_idle.then_some(warning)).collect()
    }
}

/// How many warnings one service gets.
const WARNINGS_MAX: usize = 20;

/// Collects the findings of one service.
struct Notes<'a> {
    service: &'a str,
    findings: &'a mut Findings,
    count: usize,
}

impl Notes<'_> {
    fn warn(&mut self, key: &str, why: impl Into<String>) {
        self.count += 1;
        if self.count <= WARNINGS_MAX {
            self.findings.warnings.push(Problem::new(self.service, key, why));
        }
    }

    fn refuse(&mut self, key: &str, why: impl Into<String>) {
        self.findings.hazards.push(Problem::new(self.service, key, why));
    }

    /// Warns of each key that is set.
    fn warn_of(&mut self, keys: &[(&str, bool)], why: &str) {
        keys.iter().filter(|(_, is_set)| *is_set).for_each(|(key, _)| self.warn(key, why));
    }
}
