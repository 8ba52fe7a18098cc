//! What a host makes of its samples, knocks and checks: for each service, why its server is unfit.

use std::collections::{BTreeMap, BTreeSet};

use quorate_fleet_catalog::stored::StoredFleet;
use quorate_protocols::jlb::{Affinity, Reason, ServiceAddress};
use tokio::sync::watch;

use crate::HostOptions;
use crate::health::{Check, Knocks, Sample};

/// What a host has found out about its servers.
#[derive(Default)]
pub(super) struct Verdicts {
    pub sample: Sample,
    pub knocks: Knocks,
    /// The checks that should run, by their names.
    pub checks: watch::Sender<BTreeMap<String, Check>>,
    /// Whether each of them passes.
    pub checked: BTreeMap<String, bool>,
    standards: BTreeMap<ServiceAddress, Standard>,
}

/// How one service is judged.
struct Standard {
    /// The service whose server counts. With the affinity `client`, the other ports of a server open only when a client needs them.
    judged: ServiceAddress,
    checks: Vec<String>,
    /// Whether one of these is meant for just this server.
    is_named: bool,
    /// Whether the service is unfit until its checks have a result.
    needs_check: bool,
}

impl Verdicts {
    /// From now on the host has these `services`, in the operator's order.
    pub fn follow(&mut self, services: &[ServiceAddress], options: &HostOptions, stored: &StoredFleet) {
        let own = BTreeSet::from_iter(services);
        let mut checks = BTreeMap::from_iter(options.checks.iter().map(|check| (check.name(), check.clone())));
        let by_flags = |service: ServiceAddress| {
            let judged = if options.affinity == Affinity::Client { services[0] } else { service };
            let meant = options.checks.iter().filter(|check| check.service.is_none_or(|own| own == judged));
            let is_named = services.len() == 1 || meant.clone().any(|check| check.service.is_some());
            Standard { judged, checks: meant.map(Check::name).collect(), is_named, needs_check: false }
        };
        self.standards = services.iter().map(|service| (*service, by_flags(*service))).collect();
        for (name, object) in &stored.services {
            let members = Vec::from_iter(object.services().filter(|service| own.contains(service)));
            let check = Check::of(object).inspect_err(|why| tracing::error!("services.{name}: {why}"));
            let check = check.ok().flatten().filter(|_| !members.is_empty());
            for service in &members {
                let standard = self.standards.get_mut(service).expect("it is one of the host's");
                if object.rules().affinity == Affinity::Client {
                    standard.judged = members[0];
                }
                standard.checks.extend(check.iter().map(Check::name));
                standard.is_named |= check.is_some();
                standard.needs_check = object.require_check;
            }
            checks.extend(check.map(|check| (check.name(), check)));
        }
        self.checked.retain(|name, _| checks.contains_key(name));
        self.checks.send_replace(checks);
    }

    /// The services whose servers count, in their order.
    pub fn judged(&self) -> impl Iterator<Item = ServiceAddress> {
        self.standards.iter().filter(|(service, standard)| standard.judged == **service).map(|(service, _)| *service)
    }

    /// The service whose server counts for this one.
    pub fn judged_for(&self, service: ServiceAddress) -> ServiceAddress {
        self.standards.get(&service).map_or(service, |standard| standard.judged)
    }

    /// Why the server of a service should get no new flows.
    pub fn of_server(&self, service: &ServiceAddress) -> Option<Reason> {
        let Standard { judged, checks, is_named, needs_check } = self.standards.get(service)?;
        let result = |name| self.checked.get(name).copied().or(needs_check.then_some(false));
        let passes = checks.iter().filter_map(result).min();
        let server = match self.sample.listening.get(judged) {
            Some(verdict) => *verdict,
            // The operator's check knows better than a knock, which a firewall may refuse.
            None if passes == Some(true) && *is_named && !self.knocks.had_listener(judged) => None,
            None => (!self.knocks.is_open(judged)).then_some(Reason::NotListening),
        };
        let check = (passes == Some(false)).then_some(Reason::Check);
        server.max(check).max(self.sample.is_out_of_cpu.then_some(Reason::Cpu))
    }
}
