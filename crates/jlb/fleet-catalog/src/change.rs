//! What an operator can do to a machine. Each change is a compare-and-set of the fleet's key, of which the machines hear by their watch.

use std::net::IpAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::address;
use crate::stored::{HostSettings, MACHINES_MAX, StoredFleet, WEIGHT_MAX};

/// A change of one machine.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    /// The host gets no new flows, also after a restart.
    Drain {
        /// When it ends those that it still has, in milliseconds since 1970.
        deadline_ms: Option<u64>,
    },
    /// These settings overrule the host's flags, beside those that were set before.
    Set(HostSettings),
    /// The host goes by its flags again.
    Reset,
    /// The host gets new flows again.
    Undrain,
    /// The fleet forgets the machine, its settings, and that it was drained or missed. A machine that runs joins again.
    Remove,
}

/// Why a change is not made.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Rejected {
    /// The fleet has nothing at this address.
    #[error("the fleet has no machine {0}: `quorate jlb status` lists them")]
    NoMachine(IpAddr),
    /// The machine serves nothing, so it cannot be drained.
    #[error("{0} is no host. To take an ingress out, stop it: it withdraws its routes first")]
    NoHost(IpAddr),
    /// The host's release would ignore the change.
    #[error("{0} runs an earlier release, which cannot do that: upgrade it first")]
    TooOld(IpAddr),
    /// The fleet would not be valid with these services.
    #[error("{0}")]
    Invalid(String),
}

/// The answer to a change.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "FleetChanged")]
pub struct Changed {
    /// The revision of the fleet that has the change.
    pub revision: u64,
}

impl Change {
    /// Changes the machine at `address`, and leaves the revision as it is.
    ///
    /// # Errors
    /// When there is no such machine, or it cannot be changed in this way.
    pub fn apply(&self, fleet: &mut StoredFleet, address: IpAddr) -> Result<(), Rejected> {
        // What is said about a host stays while it is away.
        let is_noted = fleet.draining.contains(&address)
            || fleet.settings.contains_key(&address)
            || fleet.missing.contains_key(&address);
        if !is_noted && !fleet.machines.contains_key(&address) {
            return Err(Rejected::NoMachine(address));
        }
        match self {
            Self::Drain { deadline_ms } => {
                check_host(fleet, address, deadline_ms.map(|_| Rejected::TooOld(address)))?;
                fleet.draining.insert(address);
                match deadline_ms {
                    Some(deadline_ms) => fleet.deadlines.insert(address, *deadline_ms),
                    None => fleet.deadlines.remove(&address),
                };
            }
            Self::Set(settings) => {
                check_host(fleet, address, Some(Rejected::TooOld(address)))?;
                set(fleet, address, settings.clone())?;
            }
            Self::Reset => _ = fleet.settings.remove(&address),
            Self::Undrain | Self::Remove => {
                fleet.draining.remove(&address);
                fleet.deadlines.remove(&address);
            }
        }
        if *self == Self::Remove {
            fleet.machines.remove(&address);
            fleet.settings.remove(&address);
            fleet.missing.remove(&address);
        }
        Ok(())
    }
}

/// `if_old` is the answer for a host of a release that does not greet.
fn check_host(fleet: &StoredFleet, address: IpAddr, if_old: Option<Rejected>) -> Result<(), Rejected> {
    let process = &fleet.machines.get(&address).ok_or(Rejected::NoMachine(address))?.process;
    if !process.roles.iter().any(|role| role == "host-agent") {
        return Err(Rejected::NoHost(address));
    }
    if_old.filter(|_| !process.greets).map_or(Ok(()), Err)
}

fn set(fleet: &mut StoredFleet, address: IpAddr, settings: HostSettings) -> Result<(), Rejected> {
    if let Some((services, machine)) = settings.services.as_ref().zip(fleet.machines.get_mut(&address)) {
        machine.process.services.clone_from(services);
    }
    let own = fleet.settings.entry(address).or_default();
    own.weight = settings.weight.or(own.weight);
    own.limit = settings.limit.or(own.limit);
    own.services = settings.services.or(own.services.take());
    fleet.write().map(drop).map_err(|error| Rejected::Invalid(error.to_string()))
}

/// Reads a weight.
///
/// # Errors
/// What it has to look like.
pub fn weight(text: &str) -> Result<u32, String> {
    let weight = text.parse().ok().filter(|weight| (1..=WEIGHT_MAX).contains(weight));
    weight.ok_or(format!("write a number from 1 to {WEIGHT_MAX}; a usual host has 100. For none, drain the host"))
}

/// Reads a limit of flows.
///
/// # Errors
/// What it has to look like.
pub fn limit(text: &str) -> Result<u32, String> {
    if text == "none" { Ok(u32::MAX) } else { text.parse().map_err(|_| "write a number of flows, or none".to_owned()) }
}

/// Reads services with commas between them, and gives each its usual name.
///
/// # Errors
/// What a service has to look like.
pub fn services(text: &str) -> Result<Vec<String>, String> {
    let mut all = Vec::new();
    for part in text.split(',') {
        all.extend(address::services(part)?.iter().map(ToString::to_string));
        if all.len() > MACHINES_MAX {
            return Err(format!("a fleet has at most {MACHINES_MAX} services"));
        }
    }
    Ok(all)
}
