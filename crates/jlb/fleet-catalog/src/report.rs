//! What a machine says about itself: one line with a token and a question goes to its TCP port, and JSON comes back.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::change::Change;
use crate::stored::{MACHINES_MAX, Secret};

/// How long a question and its answer may take.
pub const TIMEOUT: Duration = Duration::from_secs(2);
/// The longest name of a path, a role, a service or a reason.
const NAME_BYTES_MAX: usize = 64;
/// The most roles of a machine, and the most reasons for drops.
const KINDS_MAX: usize = 64;
/// The longest sentence.
const SENTENCE_BYTES_MAX: usize = 400;

/// The state of one machine. Counters of XDP go on over a restart, and the others begin at 0.
#[derive(Serialize, Deserialize, Default, Debug, JsonSchema)]
#[serde(default)]
#[schemars(rename = "JlbReport")]
pub struct Report {
    /// Such as `native-xdp`. `None` for a machine that is only a tracker.
    pub path: Option<String>,
    /// The path of each network card that has a program.
    pub devices: BTreeMap<String, String>,
    /// Why it does not take a faster path.
    pub path_notes: Vec<String>,
    /// What it could not set up in the kernel.
    pub faults: Vec<String>,
    /// Of its fleet.
    pub revision: u64,
    /// Whether its kernel still lacks routes for that fleet.
    pub setting_up: bool,
    /// How often the deputy has amended that fleet.
    pub amendments: u32,
    /// The peers that it reaches only through another machine, each with that machine.
    pub detours: BTreeMap<IpAddr, IpAddr>,
    /// The peers that it reaches on no way.
    pub silent: Vec<IpAddr>,
    /// For each role with a table, how many flows it has.
    pub flows: BTreeMap<String, u64>,
    /// Of a host: the flows that count towards its limit.
    pub load: Option<u32>,
    /// Of a host that has one.
    pub limit: Option<u32>,
    /// Of a host without one: the limit that follows from the loads of its fellows.
    pub found_limit: Option<u32>,
    /// Of a host: the offers that it has rejected.
    pub rejected: u64,
    /// Those since its start, by the reason.
    pub rejections: BTreeMap<String, u64>,
    /// Of a host: its weight, which is less while it starts slowly.
    pub weight: Option<u32>,
    /// Of a host: the services of which it wants no new flows, each with the reason.
    pub unfit: BTreeMap<String, String>,
    /// Of an ingress: the addresses for which it has a route that a routing daemon can announce.
    pub announced: Vec<IpAddr>,
    /// Of an ingress: the addresses for which it answers ARP and neighbour discovery.
    pub held: Vec<IpAddr>,
    /// Of an ingress: its last probe of each service.
    pub probes: BTreeMap<String, Probe>,
    /// Of an ingress: the packets that it has answered with a reset or with "port unreachable".
    pub resets: u64,
    /// Of a host that has restarted or was taken for dead: the flows that it has yet to ask the trackers for.
    pub claiming: u64,
    /// Of a tracker: the hosts whose flows it has not learned yet.
    pub recalling: Vec<IpAddr>,
    /// The packets of clients and services that its programs have moved.
    pub xdp_packets: u64,
    /// Those that its process has moved.
    pub user_space_packets: u64,
    /// What clients have sent to each service.
    pub services: BTreeMap<String, Traffic>,
    /// Of an ingress: what it has sent to each host.
    pub hosts: BTreeMap<IpAddr, Traffic>,
    /// Dropped packets, by the reason.
    pub dropped: BTreeMap<String, u64>,
    /// What it knows about the flows of the client that was asked about.
    pub sightings: Vec<Sighting>,
}

/// What an ingress saw as the client of a service.
#[derive(Serialize, Deserialize, Clone, Default, Debug, JsonSchema)]
pub struct Probe {
    /// How long it took, in microseconds.
    pub took_us: u64,
    /// `None` if it was answered.
    pub error: Option<String>,
}

/// A text as a report may have it: short, and safe for a terminal.
#[must_use]
pub fn sentence(text: &str) -> String {
    let plain = |letter: char| if letter.is_ascii_graphic() { letter } else { ' ' };
    text.chars().map(plain).take(SENTENCE_BYTES_MAX).collect()
}

/// An amount of packets.
#[derive(Serialize, Deserialize, Clone, Copy, Default, Debug, JsonSchema)]
#[schemars(rename = "JlbTraffic")]
pub struct Traffic {
    /// How many.
    pub packets: u64,
    /// Their length, from the IP header on.
    pub bytes: u64,
}

impl Traffic {
    /// Adds more.
    pub fn add(&mut self, packets: u64, bytes: u64) {
        (self.packets, self.bytes) = (self.packets.wrapping_add(packets), self.bytes.wrapping_add(bytes));
    }
}

/// One role's entry for a flow.
#[derive(Serialize, Deserialize, Debug, JsonSchema)]
pub struct Sighting {
    /// `ingress`, `primary`, `secondary` or `host`.
    pub role: String,
    /// The service.
    pub service: String,
    /// Where the flow is.
    pub host: IpAddr,
    /// Of a host: the tracker whose offer it has accepted. `None` for a flow from before the agent's start.
    pub decided_by: Option<IpAddr>,
    /// The revision of the fleet in which that was.
    pub revision: Option<u64>,
    /// Of a host: when the flow opened, or was found at the start, in milliseconds since 1970.
    pub since_ms: Option<u64>,
}

impl Report {
    /// Reads an answer. `None` if no machine would send it.
    pub(crate) fn read(answer: &[u8]) -> Option<Self> {
        let report: Self = serde_json::from_slice(answer).ok()?;
        let is_name = |name: &String| name.len() <= NAME_BYTES_MAX && name.bytes().all(|byte| byte.is_ascii_graphic());
        let kinds = report.path.iter().chain(report.flows.keys()).chain(report.dropped.keys());
        let of_sightings = report.sightings.iter().flat_map(|sighting| [&sighting.role, &sighting.service]);
        let pairs = report.devices.iter().chain(&report.unfit).flat_map(|(key, value)| [key, value]);
        let keys = report.services.keys().chain(report.rejections.keys()).chain(report.probes.keys());
        let has_names = kinds.chain(keys).chain(pairs).chain(of_sightings).all(is_name);
        let errors = report.probes.values().filter_map(|probe| probe.error.as_ref());
        let is_plain = report.path_notes.iter().chain(&report.faults).chain(errors).all(|text| *text == sentence(text));
        let kinds = [report.flows.len(), report.dropped.len(), report.rejections.len(), report.devices.len()];
        let notes = [report.path_notes.len(), report.faults.len()];
        let lists = [report.recalling.len(), report.silent.len(), report.detours.len(), report.unfit.len()];
        let is_short = kinds.into_iter().chain(notes).all(|count| count <= KINDS_MAX)
            && lists
                .into_iter()
                .chain([report.probes.len(), report.announced.len(), report.held.len()])
                .all(|count| count <= MACHINES_MAX);
        (has_names && is_plain && is_short).then_some(report)
    }
}

/// The line that asks `machine` for its report, with the flows of `client`.
#[must_use]
pub fn question(secret: &Secret, machine: IpAddr, client: Option<SocketAddr>) -> String {
    format!("{} {}\n", token(secret, machine), client.map(|it| it.to_string()).unwrap_or_default())
}

/// The word after the token that asks a machine without a cluster for its fleet. The answer has no secret.
pub const FLEET: &str = "fleet";
/// The word after the signature of an [`Order`].
pub const ORDER: &str = "order";

/// A change for a machine without a cluster. It names one process and one revision, so that it cannot be played again later.
#[derive(Serialize, Deserialize, Debug)]
pub struct Order {
    /// The process that is to carry it out.
    pub epoch: u64,
    /// The revision of that process's fleet.
    pub revision: u64,
    /// The machine to change.
    pub subject: IpAddr,
    /// The change.
    pub change: Change,
}

/// What proves to `machine` that the `text` of an order comes from a reader of the fleet's file.
#[must_use]
pub fn signature(secret: &Secret, machine: IpAddr, text: &str) -> String {
    format!("{:032x}", u128::from_le_bytes(secret.derive(&format!("order to {machine}: {text}"))))
}

/// What proves to `machine`, and to no other, that a question comes from a reader of the fleet's key.
#[must_use]
pub fn token(secret: &Secret, machine: IpAddr) -> String {
    format!("{:032x}", u128::from_le_bytes(secret.derive(&format!("report of {machine}"))))
}
