//! The fleet as the cluster stores it: one key with JSON, which machines change by compare-and-set. So all of them see the same
//! revisions in the same order. Fields of later releases are kept when the value is written again.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use quorate_protocols::gossip::Roles;
use quorate_protocols::jlb::membership::{Tenure, roles_after_removal};
use quorate_protocols::jlb::{Affinity, Fleet, FleetMachine, Revision, ServiceAddress};
use ring::hmac;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::address::{self, node_of};
use crate::service::{self, Objects};

/// The key.
pub const FLEET_KEY: &str = "quorate/jlb/fleet";
/// The most machines, and the most services.
pub const MACHINES_MAX: usize = 1_000;
const TRACKERS_MAX: usize = 32;
/// The most egresses.
pub const EGRESSES_MAX: usize = 64;
/// The largest value that is written. A node takes 1.5 MB.
const VALUE_BYTES_MAX: usize = 1 << 20;

/// The greatest weight of a host.
pub const WEIGHT_MAX: u32 = 10_000;
/// For how long a host that was taken for dead may still come back with its connections. Linux gives a connection up after this time.
const MISSED_FOR: Duration = Duration::from_secs(15 * 60);

/// The roles of JLB.
const ROLES: [Roles; 4] = [Roles::INGRESS, Roles::TRACKER, Roles::HOST_AGENT, Roles::EGRESS];

/// The value of [`FLEET_KEY`].
#[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct StoredFleet {
    /// Each change raises it by one.
    pub revision: u64,
    /// Any user that may read the key can run a machine.
    pub secret: Secret,
    /// While the secret is being changed: the one that machines accept too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub other_secret: Option<Secret>,
    /// The machines.
    pub machines: BTreeMap<IpAddr, StoredMachine>,
    /// The hosts that get no new flows. They stay here while they are away, since a host is drained to be rebooted.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub draining: BTreeSet<IpAddr>,
    /// When the flows of drained hosts end, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub deadlines: BTreeMap<IpAddr, u64>,
    /// What an operator has set for hosts. It outlasts their restarts.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub settings: BTreeMap<IpAddr, HostSettings>,
    /// When hosts were taken for dead, in milliseconds since 1970. They may only be cut off.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub missing: BTreeMap<IpAddr, u64>,
    /// The objects of services. A host that was started with `--serve` needs none.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub services: Objects,
    #[serde(flatten)]
    later: Map<String, Value>,
}

/// One machine.
#[derive(Serialize, Deserialize, Clone, PartialEq, Debug, Default)]
pub struct StoredMachine {
    /// What runs on it.
    #[serde(flatten)]
    pub process: MachineProcess,
    /// Fields of later releases.
    #[serde(flatten)]
    pub later: Map<String, Value>,
}

/// The process that runs on a machine. The status shows all these fields, so none may be secret.
#[derive(Serialize, Deserialize, Clone, PartialEq, Debug, Default, JsonSchema)]
pub struct MachineProcess {
    /// The wall clock at its start, in milliseconds.
    pub epoch: u64,
    /// Such as `host-agent`.
    pub roles: Vec<String>,
    /// Such as `203.0.113.1:80/tcp`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub services: Vec<String>,
    /// What the connection ids of its QUIC servers have in their bytes 2 to 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quic_server_id: Option<u32>,
    /// Of its services: `client` or `none`. Without it, the packets of a flow stay together.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub affinity: Option<String>,
    /// Whether its release has links and a deputy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub greets: bool,
    /// Whether it has stopped or seems dead, while the machine keeps a role. It is then not the deputy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub away: bool,
    /// The feature level of its release, from 15 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub level: Option<u32>,
    /// Whether it was started with `--limit`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_limit: bool,
}

/// What overrules the flags of a host agent.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default, JsonSchema)]
#[serde(default)]
pub struct HostSettings {
    /// In the place of `--weight`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub weight: Option<u32>,
    /// In the place of `--limit`. The greatest number stands for none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<u32>,
    /// In the place of `--serve`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub services: Option<Vec<String>>,
}

/// The name of each affinity, in flags and in the fleet.
pub const AFFINITIES: [(&str, Affinity); 3] =
    [("flow", Affinity::Flow), ("client", Affinity::Client), ("none", Affinity::Datagram)];

/// The affinity of this name. Without a known one, the packets of a flow stay together.
#[must_use]
pub fn affinity_named(name: Option<&str>) -> Affinity {
    AFFINITIES.into_iter().find(|(own, _)| name == Some(own)).map(|(_, affinity)| affinity).unwrap_or_default()
}

/// A machine that seems dead, in one epoch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Suspect {
    /// Its address.
    pub address: IpAddr,
    /// Its epoch.
    pub epoch: u64,
    /// The roles that it should lose.
    pub roles: Roles,
}

impl StoredFleet {
    /// A fleet without machines, and with a new secret.
    #[must_use]
    pub fn founded() -> Self {
        Self {
            revision: 0,
            secret: Secret::drawn(),
            machines: BTreeMap::new(),
            other_secret: None,
            draining: BTreeSet::new(),
            deadlines: BTreeMap::new(),
            settings: BTreeMap::new(),
            missing: BTreeMap::new(),
            services: Objects::new(),
            later: Map::new(),
        }
    }

    /// Reads the key's value.
    ///
    /// # Errors
    /// When somebody else has written the key.
    pub fn read(value: &[u8]) -> anyhow::Result<Self> {
        let read = || {
            // The parser's own message quotes the value, and so may have the secret.
            let place = |error: serde_json::Error| anyhow!("at line {}, column {}", error.line(), error.column());
            let stored: Self = serde_json::from_slice(value).map_err(place)?;
            stored.check().map(|()| stored)
        };
        read().with_context(|| format!("{FLEET_KEY} is damaged. Delete it, and the machines that run write it again"))
    }

    /// The key's value.
    ///
    /// # Errors
    /// When the fleet is beyond a limit, or two machines contradict each other.
    pub fn write(&self) -> anyhow::Result<String> {
        self.check()?;
        let value = serde_json::to_string(self)?;
        ensure!(value.len() <= VALUE_BYTES_MAX, "the fleet would be larger than 1 MiB: give the hosts fewer services");
        Ok(value)
    }

    fn check(&self) -> anyhow::Result<()> {
        ensure!(self.revision >> Revision::STORED_BITS == 0, "its revision is too large");
        ensure!(self.machines.len() <= MACHINES_MAX, "a fleet has at most {MACHINES_MAX} machines");
        service::check(&self.services).map_err(anyhow::Error::msg)?;
        let families: BTreeSet<_> = self.machines.keys().map(IpAddr::is_ipv4).collect();
        ensure!(families.len() <= 1, "the machines of a fleet have either all IPv4 or all IPv6 addresses");
        let of_objects = self.services.values().flat_map(|object| object.services());
        for ip in of_objects.map(|service| service.ip) {
            ensure!(!self.machines.contains_key(&ip), "{ip} is the address of a machine, and a service needs its own");
        }
        let (mut quic_ids, mut nodes) = (BTreeSet::new(), BTreeSet::new());
        for (name, machine) in &self.machines {
            ensure!(address::is_routable(*name), "{name} cannot be the address of a machine");
            ensure!(nodes.insert(node_of(*name)), "{name} has the hash of another machine: give it another address");
            let id = machine.process.quic_server_id.filter(|id| !quic_ids.insert(*id));
            ensure!(id.is_none(), "two hosts have the QUIC server id {:08x}: give each its own", id.unwrap_or(0));
            for text in &machine.process.services {
                let service = address::service(text).map_err(|why| anyhow!("{text:?}: {why}"))?;
                let is_machine = self.machines.contains_key(&service.ip);
                ensure!(!is_machine, "{} is the address of a machine, and a service needs one of its own", service.ip);
            }
        }
        let fleet = self.fleet();
        ensure!(fleet.trackers().len() <= TRACKERS_MAX, "a fleet has at most {TRACKERS_MAX} trackers");
        ensure!(fleet.egresses().len() <= EGRESSES_MAX, "a fleet has at most {EGRESSES_MAX} egresses");
        ensure!(fleet.services().len() <= MACHINES_MAX, "a fleet has at most {MACHINES_MAX} services");
        Ok(())
    }

    /// The secrets that machines accept. They send with the first.
    pub fn secrets(&self) -> impl Iterator<Item = &Secret> {
        [&self.secret].into_iter().chain(&self.other_secret)
    }

    /// Whether both have a secret in common.
    #[must_use]
    pub fn is_same_fleet(&self, other: &Self) -> bool {
        self.secrets().any(|own| other.secrets().any(|secret| secret == own))
    }

    /// What a host serves: what an operator has set, or else what its `flags` name, or else the objects that are meant for it.
    #[must_use]
    pub fn served_by(&self, host: IpAddr, flags: &[ServiceAddress]) -> Vec<ServiceAddress> {
        let set = self.settings.get(&host).and_then(|settings| settings.services.as_ref());
        let set = Vec::from_iter(set.into_iter().flatten().flat_map(|text| address::service(text)));
        if !set.is_empty() {
            return set;
        }
        if !flags.is_empty() {
            return flags.to_vec();
        }
        let own =
            self.services.values().filter(|object| object.hosts.as_ref().is_none_or(|hosts| hosts.contains(&host)));
        own.flat_map(|object| object.services()).collect()
    }

    /// When the flows of a host end, if it is drained with a deadline.
    #[must_use]
    pub fn deadline_ms(&self, host: IpAddr) -> Option<u64> {
        self.deadlines.get(&host).copied().filter(|_| self.draining.contains(&host))
    }

    /// The hosts that were taken for dead, and may still have connections.
    pub fn missed(&self, now_ms: u64) -> impl Iterator<Item = IpAddr> {
        let is_back = |host| self.tenure(host).is_some_and(|tenure| tenure.roles.has(Roles::HOST_AGENT));
        let is_recent = move |since_ms: u64| Duration::from_millis(now_ms.saturating_sub(since_ms)) < MISSED_FOR;
        self.missing
            .iter()
            .filter(move |(host, since_ms)| is_recent(**since_ms) && !is_back(**host))
            .map(|(host, _)| *host)
    }

    /// Notes that a host has been taken for dead, and forgets those that are back or gone for good.
    pub fn miss(&mut self, host: IpAddr, now_ms: u64) {
        let missed: BTreeSet<_> = self.missed(now_ms).collect();
        self.missing.retain(|host, _| missed.contains(host));
        self.missing.insert(host, now_ms);
    }

    /// The process that the fleet has at this address.
    #[must_use]
    pub fn tenure(&self, address: IpAddr) -> Option<Tenure> {
        self.machines.get(&address).map(StoredMachine::tenure)
    }

    /// Whether the suspect still has one of the roles that it should lose, or is not marked as away.
    #[must_use]
    pub fn would_change(&self, suspect: Suspect) -> bool {
        let is_unmarked = |it: &MachineProcess| it.epoch == suspect.epoch && it.greets && !it.away;
        self.roles_after(suspect).is_some()
            || self.machines.get(&suspect.address).is_some_and(|it| is_unmarked(&it.process))
    }

    /// Takes these roles from the suspect, and returns those that it had. A machine without a role leaves the fleet.
    pub fn dismiss(&mut self, suspect: Suspect) -> Vec<String> {
        if let Some(machine) = self.machines.get_mut(&suspect.address).filter(|it| it.process.epoch == suspect.epoch) {
            machine.process.away = machine.process.greets;
        }
        let Some(kept) = self.roles_after(suspect) else { return Vec::new() };
        let Some(machine) = self.machines.get_mut(&suspect.address) else { return Vec::new() };
        // Roles of later releases stay.
        let lost =
            machine.process.roles.extract_if(.., |name| role_named(name).is_some_and(|role| !kept.has(role))).collect();
        if machine.process.roles.is_empty() {
            self.machines.remove(&suspect.address);
        }
        lost
    }

    fn roles_after(&self, suspect: Suspect) -> Option<Roles> {
        let suspected = Tenure { epoch: suspect.epoch, roles: suspect.roles };
        roles_after_removal(suspected, self.tenure(suspect.address))
    }

    /// What the processes need of it.
    #[must_use]
    pub fn fleet(&self) -> Fleet {
        let machines =
            self.machines.iter().map(|(address, machine)| (node_of(*address), self.entry(*address, machine)));
        self.with_rules(Fleet::new(self.revision, machines.collect()))
    }

    /// What the processes need of one machine.
    #[must_use]
    pub fn entry(&self, address: IpAddr, machine: &StoredMachine) -> FleetMachine {
        let Tenure { epoch, roles } = machine.tenure();
        let process = &machine.process;
        let services: BTreeSet<_> = process.services.iter().flat_map(|text| address::service(text)).collect();
        FleetMachine {
            epoch,
            roles,
            services: services.into_iter().collect(),
            is_draining: self.draining.contains(&address),
            affinity: affinity_named(process.affinity.as_deref()),
            greets: process.greets,
            is_away: process.away,
            level: process.level.unwrap_or(0),
            has_limit: process.has_limit || self.settings.get(&address).is_some_and(|set| set.limit.is_some()),
            file_digest: 0,
        }
    }

    /// Gives `fleet` the rules of the objects.
    #[must_use]
    pub fn with_rules(&self, fleet: Fleet) -> Fleet {
        let objects = self.services.values();
        fleet.with_rules(objects.flat_map(|object| object.services().map(|service| (service, object.rules()))))
    }
}

impl From<&FleetMachine> for StoredMachine {
    fn from(machine: &FleetMachine) -> Self {
        let is_named = |(_, affinity): &(&str, Affinity)| *affinity == machine.affinity && *affinity != Affinity::Flow;
        let process = MachineProcess {
            epoch: machine.epoch,
            roles: machine.roles.names().map(str::to_owned).collect(),
            services: machine.services.iter().map(ToString::to_string).collect(),
            quic_server_id: None,
            affinity: AFFINITIES.into_iter().find(is_named).map(|(name, _)| name.to_owned()),
            greets: machine.greets,
            away: machine.is_away,
            level: Some(machine.level).filter(|level| *level > 0),
            has_limit: machine.has_limit,
        };
        Self { process, later: Map::new() }
    }
}

impl StoredMachine {
    /// Its process, with the roles that this release knows.
    #[must_use]
    pub fn tenure(&self) -> Tenure {
        let roles = self.process.roles.iter().filter_map(|name| role_named(name));
        Tenure { epoch: self.process.epoch, roles: roles.fold(Roles::default(), Roles::and) }
    }
}

fn role_named(name: &str) -> Option<Roles> {
    ROLES.into_iter().find(|role| role.names().eq([name]))
}

/// What the machines of a fleet share. All keys and tokens are derived from it.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    /// The one that a fleet's file has.
    #[must_use]
    pub fn written(text: String) -> Self {
        Self(text)
    }

    /// As a file has it.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.0
    }

    /// A new one.
    #[must_use]
    pub fn drawn() -> Self {
        Self(format!("{:032x}{:032x}", rand::random::<u128>(), rand::random::<u128>()))
    }

    /// Up to 32 bytes that tell nothing about those for another purpose.
    #[must_use]
    pub fn derive<const N: usize>(&self, purpose: &str) -> [u8; N] {
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, self.0.as_bytes()), purpose.as_bytes());
        *tag.as_ref().first_chunk().expect("no key is longer than a hash")
    }
}

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_later_release_has_added_is_written_again() {
        let value = r#"{"revision":3,"secret":"a","machines":{"10.0.0.1":{"epoch":1,"roles":["tracker","oracle"],"zone":"b"}},"x":1}"#;
        let stored = StoredFleet::read(value.as_bytes()).expect("it is a fleet");
        assert_eq!((stored.write().expect("it is small").as_str(), stored.fleet().trackers().len()), (value, 1));
    }
}
