//! The faults of `quorate dev`. None needs root, and no part of a node is told of one: it has to find out as it would in production.
//!
//! | fault | what happens | where |
//! |-------|--------------|-------|
//! | kill | SIGKILL, and no new process until the fault ends | `dev/node` |
//! | pause | SIGSTOP, and SIGCONT at its end | `dev/node` |
//! | slow disk | each sync of a log waits | `impairment` |
//! | slow network | bytes and datagrams between the node and the others arrive late | `impairment` |
//! | cut | bytes stop, datagrams are lost, and new connections get no answer; in both directions or in one | `impairment` |
//!
//! `dev` keeps the list, so a fault outlasts the process that it hits, and any node can end it. No fault outlasts `dev`.

pub mod command;
pub mod impairment;

use std::fmt;
use std::time::Duration;

use http::StatusCode;
use quorate_node::config::MemberConfig;
use quorate_timing::duration;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::control::Refusal;
use impairment::{Conditions, Route};

/// The longest delay of a disk or a network.
const DELAY_MS_MAX: u64 = 10_000;
/// The longest time for which a fault is set: a day.
const DURATION_MS_MAX: u64 = 86_400_000;

/// A fault of one node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Fault {
    pub kind: Kind,
    pub node: u32,
    /// For a slow disk, of each sync; for a slow network, of each way.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delay_ms: Option<u64>,
    /// For a cut: the only node from which it is cut off. By default all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer: Option<u32>,
    /// For a cut: the only direction that is lost. By default both.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub only: Option<Direction>,
    /// How long it lasts from now on. By default until it is healed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duration_ms: Option<u64>,
}

/// See the module.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    Kill,
    Pause,
    SlowDisk,
    SlowNetwork,
    Cut,
}

/// A direction of traffic, seen from the node that is cut off.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Direction {
    /// What others send to the node.
    Incoming,
    /// What the node sends.
    Outgoing,
}

impl Kind {
    /// Whether a node with this fault answers nothing.
    pub fn stops_node(self) -> bool {
        matches!(self, Self::Kill | Self::Pause)
    }
}

impl Fault {
    fn check(&self, node_count: u32) -> Result<(), String> {
        let is_slow = matches!(self.kind, Kind::SlowDisk | Kind::SlowNetwork);
        check_node(self.node, node_count)?;
        check_node(self.peer.unwrap_or(self.node), node_count)?;
        let why = if self.peer == Some(self.node) {
            "a node cannot be cut off from itself"
        } else if self.kind != Kind::Cut && (self.peer.is_some() || self.only.is_some()) {
            "only a cut has `peer` and `only`"
        } else if is_slow != self.delay_ms.is_some() {
            "a slow disk and a slow network need `delay_ms`, and no other fault has it"
        } else if self.delay_ms.is_some_and(|ms| !(1..=DELAY_MS_MAX).contains(&ms)) {
            "a delay is between 1 ms and 10 s"
        } else if self.duration_ms.is_some_and(|ms| !(1..=DURATION_MS_MAX).contains(&ms)) {
            "a fault is set for 1 ms to a day; without a time, it lasts until it is healed"
        } else {
            return Ok(());
        };
        Err(why.to_owned())
    }

    fn replaces(&self, earlier: &Self) -> bool {
        let is_alike = self.kind == earlier.kind || (self.kind.stops_node() && earlier.kind.stops_node());
        is_alike && self.node == earlier.node && self.peer == earlier.peer
    }

    /// Whether this fault loses what `from` sends to `to`.
    fn loses(&self, from: u32, to: u32) -> bool {
        let hits = |node, peer, direction| {
            self.node == node && self.peer.is_none_or(|its| its == peer) && self.only.is_none_or(|its| its == direction)
        };
        self.kind == Kind::Cut && (hits(from, to, Direction::Outgoing) || hits(to, from, Direction::Incoming))
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let node = self.node;
        let delay = duration::format(Duration::from_millis(self.delay_ms.unwrap_or_default()));
        let others = self.peer.map_or_else(|| "the other nodes".to_owned(), |peer| format!("node {peer}"));
        match (self.kind, self.only) {
            (Kind::Kill, _) => write!(out, "node {node} is killed"),
            (Kind::Pause, _) => write!(out, "node {node} is paused"),
            (Kind::SlowDisk, _) => write!(out, "each sync of node {node} takes {delay} longer"),
            (Kind::SlowNetwork, _) => write!(out, "each way to and from node {node} takes {delay} longer"),
            (Kind::Cut, None) => write!(out, "node {node} is cut off from {others}"),
            (Kind::Cut, Some(Direction::Incoming)) => write!(out, "nothing from {others} reaches node {node}"),
            (Kind::Cut, Some(Direction::Outgoing)) => write!(out, "nothing from node {node} reaches {others}"),
        }
    }
}

fn check_node(node: u32, node_count: u32) -> Result<(), String> {
    if (1..=node_count).contains(&node) {
        return Ok(());
    }
    Err(format!("`quorate dev` has not started a node {node}: its nodes are 1 to {node_count}"))
}

/// The faults that are in force, each with its end.
#[derive(Debug)]
pub struct Faults {
    members: Vec<MemberConfig>,
    all: Vec<(Fault, Option<Instant>)>,
}

impl Faults {
    pub fn new(members: &[MemberConfig]) -> Self {
        Self { members: members.to_vec(), all: Vec::new() }
    }

    /// Adds a fault, in place of an earlier one of its kind.
    pub fn add(&mut self, fault: Fault, now: Instant) -> Result<(), Refusal> {
        fault.check(self.node_count()).map_err(Refusal::bad_request)?;
        if fault.kind == Kind::Pause && self.stop_of(fault.node) == Some(Kind::Kill) {
            return Err(Refusal(StatusCode::CONFLICT, format!("node {} is killed: heal it first", fault.node)));
        }
        let stops_for_good = |fault: &Fault| fault.kind.stops_node() && fault.duration_ms.is_none();
        let others_stopped = self.all.iter().filter(|(other, _)| other.node != fault.node && stops_for_good(other));
        if stops_for_good(&fault) && others_stopped.count() + 1 == self.members.len() {
            let why = "no node would be left to take the request to heal: give this fault a time, such as --for 10s";
            return Err(Refusal(StatusCode::CONFLICT, why.to_owned()));
        }
        self.all.retain(|(earlier, _)| !fault.replaces(earlier));
        self.all.push((fault, fault.duration_ms.map(|ms| now + Duration::from_millis(ms))));
        Ok(())
    }

    /// Ends the faults that name this node, or all.
    pub fn heal(&mut self, node: Option<u32>) -> Result<(), Refusal> {
        let Some(node) = node else {
            self.all.clear();
            return Ok(());
        };
        check_node(node, self.node_count()).map_err(Refusal::bad_request)?;
        self.all.retain(|(fault, _)| fault.node != node && fault.peer != Some(node));
        Ok(())
    }

    /// Ends the faults whose time is over.
    pub fn expire(&mut self, now: Instant) {
        self.all.retain(|(_, end)| end.is_none_or(|end| now < end));
    }

    /// All faults, each with the time that it has left.
    pub fn list(&self, now: Instant) -> Vec<Fault> {
        let left_ms = |end: Instant| (end - now).as_millis() as u64;
        self.all.iter().map(|&(fault, end)| Fault { duration_ms: end.map(left_ms), ..fault }).collect()
    }

    pub fn node_count(&self) -> u32 {
        self.members.len() as u32
    }

    /// The kind of the fault that keeps this node from running, if there is one.
    pub fn stop_of(&self, node: u32) -> Option<Kind> {
        self.all.iter().find(|(fault, _)| fault.node == node && fault.kind.stops_node()).map(|(fault, _)| fault.kind)
    }

    /// What the faults do to the disk and the network of this node.
    pub fn conditions_of(&self, node: u32) -> Conditions {
        let faults = || self.all.iter().map(|(fault, _)| fault);
        let delay_ms = |kind, node| {
            let found = faults().find(|fault| fault.kind == kind && fault.node == node);
            found.and_then(|fault| fault.delay_ms).unwrap_or_default()
        };
        let routes = self.members.iter().filter(|peer| peer.id != node).map(|peer| Route {
            node: peer.id,
            address: peer.peer.parse().expect("we wrote the address ourselves"),
            loses_incoming: faults().any(|fault| fault.loses(peer.id, node)),
            loses_outgoing: faults().any(|fault| fault.loses(node, peer.id)),
            delay_ms: delay_ms(Kind::SlowNetwork, node) + delay_ms(Kind::SlowNetwork, peer.id),
        });
        let routes = routes.filter(|route| route.is_cut() || route.delay_ms > 0).collect();
        Conditions { sync_delay_ms: delay_ms(Kind::SlowDisk, node), routes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn faults(texts: &[&str]) -> Result<Faults, Refusal> {
        let member = |id| MemberConfig { id, name: None, client: String::new(), peer: format!("127.0.0.1:{id}") };
        let mut faults = Faults::new(&[1, 2, 3].map(member));
        for text in texts {
            faults.add(serde_json::from_str(text).expect("a fault"), Instant::now())?;
        }
        Ok(faults)
    }

    #[test]
    fn both_ends_of_a_cut_agree_on_what_is_lost() {
        for (cut, lost) in [
            (r#"{"kind":"cut","node":1}"#, &[(1, 2), (1, 3), (2, 1), (3, 1)][..]),
            (r#"{"kind":"cut","node":1,"peer":3}"#, &[(1, 3), (3, 1)]),
            (r#"{"kind":"cut","node":1,"only":"outgoing"}"#, &[(1, 2), (1, 3)]),
            (r#"{"kind":"cut","node":1,"peer":2,"only":"incoming"}"#, &[(2, 1)]),
        ] {
            let faults = faults(&[cut]).expect("it is valid");
            let route = |at, to| faults.conditions_of(at).routes.into_iter().find(|route| route.node == to);
            for (from, to) in [(1, 2), (1, 3), (2, 1), (2, 3), (3, 1), (3, 2)] {
                let is_lost = lost.contains(&(from, to));
                assert_eq!(route(from, to).is_some_and(|route| route.loses_outgoing), is_lost, "{cut}");
                assert_eq!(route(to, from).is_some_and(|route| route.loses_incoming), is_lost, "{cut}");
            }
        }
    }

    #[test]
    fn the_last_node_stops_only_for_a_time() {
        let [first, second] = [r#"{"kind":"kill","node":1}"#, r#"{"kind":"pause","node":2}"#];
        assert!(faults(&[first, second, r#"{"kind":"kill","node":3}"#]).is_err());
        let mut faults = faults(&[first, second, r#"{"kind":"kill","node":3,"duration_ms":500}"#]).expect("it ends");
        assert_eq!(faults.stop_of(3), Some(Kind::Kill));
        faults.expire(Instant::now() + Duration::from_secs(1));
        assert_eq!([1, 2, 3].map(|node| faults.stop_of(node)), [Some(Kind::Kill), Some(Kind::Pause), None]);
    }
}
