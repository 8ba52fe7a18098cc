//! From the targets that the operator lists to those that are balanced: a name becomes one target for each of its machines.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_service_catalog::{Service, TARGETS_MAX, Target, socket_path};

use super::endpoint::{Endpoint, Name};
use super::hash;

/// The most machines of one name. All names of a service together add at most [`TARGETS_MAX`] targets.
const MACHINES_MAX: usize = 256;

/// The names among the targets of one service.
#[derive(Default)]
pub(super) struct TargetNames {
    /// The service in force, if it has names.
    pub service: Option<Arc<Service>>,
    pub names: BTreeMap<String, Arc<Name>>,
    /// The names with which the service began, until their first lookup has ended.
    originals: BTreeSet<String>,
    has_targets: bool,
}

/// One target that is balanced.
pub(super) struct Member<'a> {
    pub listed: &'a Target,
    pub endpoint: Endpoint,
    /// See [`quorate_balance::TargetSettings`], as for the next two.
    pub key: u64,
    pub lot: Option<u64>,
    pub is_original: bool,
}

impl TargetNames {
    /// Follows a change of the service. A name that stays keeps its addresses.
    pub fn configure(&mut self, service: &Service) {
        let mut previous = std::mem::take(&mut self.names);
        for Target { address, .. } in service.targets.iter().filter(|target| fixed(&target.address).is_none()) {
            let unknown = || Name { address: address.clone(), found: Default::default(), doubt: Default::default() };
            self.names.insert(address.clone(), previous.remove(address).unwrap_or_else(|| Arc::new(unknown())));
        }
        self.originals.retain(|name| self.names.contains_key(name));
        if !std::mem::replace(&mut self.has_targets, !service.targets.is_empty()) {
            self.originals = self.names.keys().cloned().collect();
        }
        self.service = (!self.names.is_empty()).then(|| Arc::new(service.clone()));
    }

    /// The targets of the service that was configured last, with the addresses that its names have at present.
    pub fn members<'a>(&mut self, service: &'a Service) -> Vec<Member<'a>> {
        let machines_max = MACHINES_MAX.min(1 + TARGETS_MAX / self.names.len().max(1));
        let mut members = Vec::with_capacity(service.targets.len());
        for listed in &service.targets {
            let key = hash(listed.address.as_bytes());
            let single = |endpoint| Member { listed, endpoint, key, lot: None, is_original: false };
            let Some(name) = self.names.get(&listed.address) else {
                members.extend(fixed(&listed.address).map(single));
                continue;
            };
            let found = name.found.borrow();
            let has_ended = !found.machines.is_empty() || found.failure.is_some();
            let is_original = has_ended && self.originals.remove(&listed.address);
            if found.machines.is_empty() {
                members.push(single(Endpoint::Unresolved(Arc::clone(name))));
            }
            // A name with one machine keeps its share of the hashes when it moves.
            let lot = (found.machines.len() == 1).then_some(key);
            for machine in found.machines.iter().take(machines_max) {
                let endpoint = Endpoint::Named(Arc::clone(name), machine.clone());
                let address = endpoint.machine().expect("a machine has an address");
                let key = hash(format!("{} {address}", listed.address).as_bytes());
                members.push(Member { listed, endpoint, key, lot, is_original });
            }
        }
        members
    }
}

/// The endpoint of an address that needs no lookup.
fn fixed(address: &str) -> Option<Endpoint> {
    socket_path(address).map(|path| Endpoint::Unix(path.to_owned())).or_else(|| address.parse().ok().map(Endpoint::Ip))
}
