//! The object of a service: its addresses, its hosts, and the rules for its flows. A fleet's file and the cluster's key have the same ones.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use quorate_protocols::jlb::{Rules, ServiceAddress};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::address;
use crate::stored::{AFFINITIES, MACHINES_MAX, affinity_named};

/// The longest name of an object.
const NAME_BYTES_MAX: usize = 63;
/// The most networks in `allow`.
const ALLOWED_MAX: usize = 256;

/// The objects of a fleet, by their names.
pub type Objects = BTreeMap<String, Object>;

/// One object.
#[derive(Serialize, Deserialize, Clone, PartialEq, Debug, Default)]
#[serde(default)]
pub struct Object {
    /// Addresses with ports, as `--serve` has them.
    pub serve: Vec<String>,
    /// The machines whose servers take its flows. Without this, all that run from a file do.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hosts: Option<Vec<IpAddr>>,
    /// As `--check`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub check: Option<String>,
    /// As `--check-host`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub check_host: Option<String>,
    /// Whether flows are refused while no host passes the check.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub require_check: bool,
    /// As `--affinity`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub affinity: Option<String>,
    /// The networks from which clients may open flows. Without this, all may.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allow: Option<Vec<String>>,
    /// Fields of later releases.
    #[serde(flatten)]
    pub later: Map<String, Value>,
}

impl Object {
    /// Each address and port, in the operator's order.
    pub fn services(&self) -> impl Iterator<Item = ServiceAddress> {
        self.serve.iter().flat_map(|text| address::services(text)).flatten()
    }

    /// What the processes need of it.
    #[must_use]
    pub fn rules(&self) -> Rules {
        Rules { affinity: affinity_named(self.affinity.as_deref()), needs_check: self.require_check }
    }

    /// The networks of `allow`.
    #[must_use]
    pub fn allowed(&self) -> Vec<IpNet> {
        self.allow.iter().flatten().filter_map(|text| network(text)).collect()
    }

    fn check(&self) -> Result<(), String> {
        if self.serve.is_empty() {
            return Err("say where clients reach it, like serve = [\"203.0.113.1:80\"]".to_owned());
        }
        for text in &self.serve {
            address::services(text).map_err(|why| format!("serve has {text:?}: {why}"))?;
        }
        if let Some(text) = self.allow.iter().flatten().find(|text| network(text).is_none()) {
            return Err(format!("allow has {text:?}: write an address or a network, like 10.0.0.0/8"));
        }
        if self.allow.as_ref().is_some_and(|allow| !(1..=ALLOWED_MAX).contains(&allow.len())) {
            return Err(format!("allow has from 1 to {ALLOWED_MAX} networks. To admit all clients, leave it out"));
        }
        if self.hosts.as_ref().is_some_and(Vec::is_empty) {
            return Err("hosts is empty. To use all machines, leave it out".to_owned());
        }
        if self.affinity.as_ref().is_some_and(|own| !AFFINITIES.iter().any(|(name, _)| name == own)) {
            return Err("affinity is \"flow\", \"client\" or \"none\"".to_owned());
        }
        if self.check.is_none() && (self.require_check || self.check_host.is_some()) {
            return Err("require_check and check_host need a check".to_owned());
        }
        Ok(())
    }
}

/// Checks each object, and that no two have the same port.
///
/// # Errors
/// The first fault, with the name of its object.
pub fn check(objects: &Objects) -> Result<(), String> {
    let mut owners = BTreeMap::new();
    for (name, object) in objects {
        let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        if name.is_empty() || name.len() > NAME_BYTES_MAX || !is_plain {
            return Err(format!("{name:?}: a service's name has up to {NAME_BYTES_MAX} letters, digits and - _ ."));
        }
        object.check().map_err(|why| format!("services.{name}: {why}"))?;
        for service in object.services() {
            if let Some(other) = owners.insert(service, name) {
                return Err(format!("services.{name}: {service} is in services.{other} already"));
            }
            if owners.len() > MACHINES_MAX {
                return Err(format!("a fleet has at most {MACHINES_MAX} services, and each port counts as one"));
            }
        }
    }
    Ok(())
}

fn network(text: &str) -> Option<IpNet> {
    text.trim().parse().ok().or_else(|| text.trim().parse::<IpAddr>().ok().map(IpNet::from))
}
