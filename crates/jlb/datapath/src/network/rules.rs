//! The rules that come before the kernel's table `local`. A host has the addresses of its services, so that servers can bind them. Without
//! these rules, the kernel would give every packet for such an address to a socket of this machine.
//!
//! | machine          | packet                                        | goes to                                      |
//! |------------------|-----------------------------------------------|----------------------------------------------|
//! | host             | of a health check, which has a mark           | the machine's own server                     |
//! | host and ingress | for a service, unless the agent has written it | the TUN device, and so to the ingress       |
//! | host only        | of its own programs, for a service            | the network, like the packet of any client   |
//! | ingress          | the probe of its entry                        | the TUN device, like the packet of any client |
//!
//! For IPv6, a firewall finds out whether an address is local by a lookup without ports, as Docker does for a published port. So the rules for
//! the machine's own packets hold only for those with a port.
//!
//! The kernel looks at rules of one preference in the order in which they were added. So the rule for `local` is added again after ours,
//! and a copy of it at the next preference stands in meanwhile.
//!
//! Rejected: leaving `local` at a later preference, since `ip rule flush` would then cut the machine off.

use std::net::IpAddr;

use quorate_fleet_catalog::PORT;
use serde_json::Value;

use super::{NUMBER, TUN, ip, query};
use crate::GOSSIP_PORT;

/// The table with the services of a machine that is a host and an ingress.
pub(super) const SERVICE_TABLE: u32 = NUMBER + 2;
/// The table with the machine's own addresses, for the probe of its entry.
pub(super) const ENTRY_TABLE: u32 = NUMBER + 3;
/// The kernel takes no range that ends at 65,535.
const ANY_PORT: &str = "dport 1-65534";
/// With this protocol, systemd-networkd leaves a rule alone.
const KEPT: &str = "protocol kernel";

/// One of the rules, in their order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum EarlyRule {
    Check,
    OwnConnections,
    OwnQuestions,
    Services,
    OwnClients(IpAddr),
    Entry,
}

impl EarlyRule {
    fn words(self) -> String {
        match self {
            Self::Check => format!("fwmark {NUMBER} goto 1"),
            Self::OwnConnections => format!("iif lo {ANY_PORT} lookup {SERVICE_TABLE}"),
            Self::OwnQuestions => "iif lo goto 1".to_owned(),
            Self::OwnClients(service @ IpAddr::V6(_)) => format!("iif lo to {service} {ANY_PORT} lookup main"),
            Self::Services => format!("not iif {TUN} lookup {SERVICE_TABLE}"),
            Self::OwnClients(service) => format!("iif lo to {service} lookup main"),
            Self::Entry => format!("ipproto 17 sport {PORT} dport {GOSSIP_PORT} lookup {ENTRY_TABLE}"),
        }
    }

    /// Whether its place among the others matters.
    fn is_ordered(&self) -> bool {
        !matches!(self, Self::OwnClients(_) | Self::Entry)
    }

    fn read(rule: &Value) -> Option<Self> {
        let table = rule["table"].as_str().unwrap_or_default();
        match table.parse() {
            _ if rule["priority"] != 0 => None,
            _ if rule["fwmark"] == format!("{NUMBER:#x}") => Some(Self::Check),
            _ if rule["iif"] == "lo" && rule["goto"] == 1 => Some(Self::OwnQuestions),
            Ok(SERVICE_TABLE) if rule["iif"] == "lo" => Some(Self::OwnConnections),
            Ok(SERVICE_TABLE) => Some(Self::Services),
            Ok(ENTRY_TABLE) => Some(Self::Entry),
            _ if table == "main" && rule["iif"] == "lo" => rule["dst"].as_str()?.parse().ok().map(Self::OwnClients),
            _ => None,
        }
    }
}

/// The commands of `ip` after which the machine has exactly the `wanted` rules. It has the `present` ones.
pub(super) fn missing(wanted: &[EarlyRule], present: &[Value]) -> Vec<String> {
    let is_local = |rule: &Value, preference: u32| rule["priority"] == preference && rule["table"] == "local";
    let own = Vec::from_iter(present.iter().filter_map(EarlyRule::read));
    let is_in_order = own
        .iter()
        .copied()
        .take_while(EarlyRule::is_ordered)
        .eq(wanted.iter().copied().take_while(EarlyRule::is_ordered));
    let (kept, gone): (Vec<_>, Vec<_>) = own.into_iter().partition(|rule| is_in_order && wanted.contains(rule));
    let mut commands = Vec::from_iter(gone.iter().map(|rule| format!("rule delete preference 0 {}", rule.words())));
    if wanted.is_empty() {
        return commands;
    }
    // Where an operator has moved `local` behind other rules, as for a VRF, the preference 1 is only a place to go to.
    let is_local_first = present.iter().any(|rule| is_local(rule, 0));
    if is_local_first && !present.iter().any(|rule| is_local(rule, 1)) {
        commands.push(format!("rule add preference 1 lookup local {KEPT}"));
    } else if !present.iter().any(|rule| rule["priority"] == 1) {
        commands.push(format!("rule add preference 1 nop {KEPT}"));
    }
    let new = Vec::from_iter(wanted.iter().filter(|rule| !kept.contains(rule)));
    commands.extend(new.iter().map(|rule| format!("rule add preference 0 {} {KEPT}", rule.words())));
    let mut from_local = present.iter().skip_while(|rule| !is_local(rule, 0)).peekable();
    if from_local.peek().is_some() && (!new.is_empty() || from_local.any(|rule| EarlyRule::read(rule).is_some())) {
        commands.push("rule delete preference 0 lookup local".to_owned());
        commands.push(format!("rule add preference 0 lookup local {KEPT}"));
    }
    commands
}

/// Removes these rules.
pub(super) fn remove(family: &str) -> anyhow::Result<()> {
    let present = query(&format!("{family} rule list")).unwrap_or_default(); // the kernel may have no IPv6
    let commands = missing(&[], &present);
    super::batch(family, &commands)?;
    if !commands.is_empty() {
        let is_local_first = present.iter().any(|rule| rule["priority"] == 0 && rule["table"] == "local");
        let action = if is_local_first { "lookup local" } else { "nop" };
        let _ = ip(&format!("{family} rule delete preference 1 {action}")); // another program may have
    }
    Ok(())
}
