//! JLB: any number of machines balance packets over hosts, and a flow stays at its host whichever other machine fails.
//!
//! | at        | event                      | does                                   | sends                             |
//! |-----------|----------------------------|----------------------------------------|-----------------------------------|
//! | ingress   | a packet of a known flow   |                                        | host: Forward                     |
//! | ingress   | another packet             | holds it                               | primary: Find                     |
//! | ingress   | no answer                  |                                        | primary, secondary: Find          |
//! | primary   | Find                       |                                        | ingress: Found; secondary: Place  |
//! | secondary | Place; Rejected; no answer | chooses a host, up to the hop limit    | host: Offer                       |
//! | host      | Offer                      | reserves the flow, if it has room      | secondary: Accepted or Rejected   |
//! | secondary | Accepted                   | records the placement                  | primary: Placed                   |
//! | primary   | Placed                     | records the placement                  | ingress: Found                    |
//! | ingress   | Found                      | records the host                       | host: Deliver, for each packet    |
//! | host      | Deliver, Forward           | opens a reserved flow; delivers        | ingress: Returned, if not its own |
//! | host      | a socket has closed        | forgets the flow                       | trackers, ingress: Closed         |
//! | host      | Audit                      |                                        | sender: Closed, for what is gone  |
//! | tracker   | the trackers have changed  |                                        | all hosts: Recall                 |
//! | host      | Recall                     | cancels and refuses older reservations | tracker: Recalled, page by page   |
//! | host      | it has been removed        | gives up its flows                     |                                   |
//! | host      | it has joined again        | claims them                            | primary: Find                     |
//!
//! The control log numbers each [`Fleet`] with a revision, and a [`deputy`] stands in while it is away. In one revision, a flow has one
//! primary and one secondary tracker. [`Links`] carry the messages around a path that loses them. A fleet without a cluster gets its
//! revisions from the [`roster`]. The [`takeover`] chooses the ingress for an address of the local network.
//!
//! **Why a flow is open at one host only.** Call a placement *usable* from the moment a primary tells its ballot to an ingress until its
//! host has closed or cancelled it.
//!
//! 1. A host opens a flow only for the ballot that it has reserved, accepts a ballot once, and delivers only open flows.
//! 2. A placement passes both trackers of the flow, in one revision, before it becomes usable. A tracker forgets it only on the word of
//!    its host.
//! 3. A tracker is *informed* about a flow if it has recalled from all hosts, and has been a tracker of the flow in every revision since.
//!    The recall has shown it the flows that were open, and has ended all older reservations. Later placements have passed it (2). So it
//!    knows the usable placement, if there is one.
//! 4. A placement begins only if neither tracker knows one, and one of them is informed.
//! 5. Trackers forget the placements of a host that is removed, although it may be alive. It joins again only after it has heard of its
//!    removal, and has given up its flows ([`membership`]). Until it has heard, it may get packets of flows that have started over elsewhere.
//!
//! When one tracker fails, the other one is still informed, so nothing waits for a recall, unless the deputy has failed too.
//!
//! Rejected: consistent hashing with a cache at each ingress (Maglev), which breaks flows when hosts and ingresses change together. Also
//! rejected: letting the secondary place flows while the primary is silent, since the primary may only be slow.

mod audit;
pub mod deputy;
mod directory;
mod egress;
mod fleet;
mod flow;
mod health;
mod host_agent;
mod host_loads;
mod ingress;
mod links;
pub mod membership;
mod message;
pub mod roster;
pub mod takeover;
mod tracker;
mod wire;

use core::ops::Range;
use core::time::Duration;

pub use deputy::{Amendment, Deputy, Memory, Seal};
pub use directory::{FlowDirectory, Rendezvous, Trackers};
pub use egress::Egress;
pub use fleet::{Affinity, Fleet, FleetMachine, LEVEL, Revision, Rules};
pub use flow::{Flow, Packet, ServiceAddress, Stage, Transport};
pub use health::{LOAD_STEPS, Load, News, Reason, WEIGHT};
pub use host_agent::{Decision, HostAgent};
pub use host_loads::HostLoads;
pub use ingress::Ingress;
pub use links::{Hearing, Links};
pub use message::{
    Ballot, Dropped, LocalMessage, Message, PAGE_FLOWS_MAX, PeerMessage, Placement, ProbeMessage, Record, Timer,
};
use quorate_model::{Context, NodeId, Pid, Process, Service};
pub use roster::{Candidacy, ROSTER_MACHINES_MAX, Roster};
pub use takeover::{Precedence, Takeover};
pub use tracker::Tracker;

/// The settings of all roles.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Options {
    /// How long a process waits for an answer before it asks again, or asks another.
    pub patience: Duration,
    /// After so many times `patience` of asking for a flow, an ingress drops its packets.
    pub tries_max: u32,
    /// How often an ingress asks again for a packet that a host has returned.
    pub returns_max: u32,
    /// From how many hosts a tracker recalls at a time.
    pub recalls_max: usize,
    /// How many hosts a flow is offered to. The last offer overrules the host's `limit`. Unfit hosts do not count.
    pub hops_max: u32,
    /// With so many flows, a host rejects all but last offers.
    pub limit: u32,
    /// The size of a flow table. With so many flows, a host rejects every offer, and a tracker makes none.
    pub flows_max: u32,
    /// How many quarters of a second a process waits for the control log, before it asks the deputy to admit it.
    pub waits_max: u32,
    /// One rule that is broken on purpose.
    pub mutant: Option<Mutant>,
}

impl Default for Options {
    fn default() -> Self {
        let patience = Duration::from_millis(30);
        Self {
            patience,
            tries_max: 30,
            returns_max: 3,
            recalls_max: 16,
            hops_max: 4,
            limit: u32::MAX,
            flows_max: 500_000,
            waits_max: 3,
            mutant: None,
        }
    }
}

impl Options {
    /// Breaks one rule.
    #[must_use]
    pub fn breaking(self, mutant: Mutant) -> Self {
        Self { mutant: Some(mutant), ..self }
    }

    /// A UDP flow lasts long after one forged datagram, so UDP gets only half of a table.
    fn room_for(&self, flow: &Flow) -> usize {
        self.flows_max as usize / if flow.service.transport == Transport::Udp { 2 } else { 1 }
    }

    fn breaks(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }
}

/// One rule that is broken on purpose, to prove that tests notice it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Mutant {
    /// A tracker that starts takes itself for informed.
    SkipsRecall,
    /// A recall leaves older reservations alone.
    KeepsReservations,
    /// A host accepts offers from before a recall.
    AcceptsOldOffers,
    /// A host accepts a copy of an offer again.
    AcceptsTwice,
    /// A host opens whatever flow an ingress sends it.
    OpensAnything,
    /// A primary takes a placement from another revision.
    IgnoresRevision,
    /// A host that was removed keeps its flows open.
    KeepsFlows,
    /// A host joins again without having heard of its last removal.
    JoinsUnheard,
    /// A tracker places a claimed flow before it has heard that the host is back.
    PlacesEarlyClaims,
    /// Offers go on for ever.
    NoHopLimit,
    /// Nobody asks hosts whether their flows still exist.
    NeverAudits,
    /// A tracker that follows the stored fleet does not ask whether the one before was amended.
    NeverDoubts,
    /// A process seals a fleet although it has acted on an amendment of it.
    SealsAmended,
    /// A process seals a fleet before its disk knows.
    SealsEarly,
    /// A host answers a recall before its disk knows.
    RecallsEarly,
    /// No machine tries another way to a peer.
    NeverRelays,
    /// A host keeps its flows when it comes from another part of the network.
    MergesFlows,
    /// A host answers the recall of a view that it does not have.
    RecallsAcrossViews,
    /// An ingress holds an address although another machine has answered for it.
    TakesUnasked,
    /// Of two holders of an address, neither lets it go.
    NeverYields,
}

/// The address of a machine's [`Links`]. No other gossip runs among these processes.
pub const LINKS: Service = Service::Gossip;
/// The address of a machine's [`Deputy`], which is the swami of a fleet.
pub const DEPUTY: Service = Service::Swami;
/// The address of a machine's [`Roster`], which takes the place of the control log.
pub const ROSTER: Service = Service::Consensus;
/// The address of a machine's [`Takeover`], which proposes the machine as the holder of addresses.
pub const TAKEOVER: Service = Service::Proposer;

/// The process of `service` on a machine.
#[must_use]
pub const fn pid(service: Service, node: NodeId) -> Pid {
    Pid { node, service, shard: 0 }
}

fn send<P: Process<Message = Message>>(cx: &mut Context<'_, P>, service: Service, node: NodeId, message: PeerMessage) {
    cx.send(pid(service, node), Message::Peer(message));
}

/// Sends a message to the kernel of the process's own machine.
fn output<P: Process<Message = Message>>(cx: &mut Context<'_, P>, message: LocalMessage) {
    cx.send(pid(Service::Outside, cx.me.node), Message::Local(message));
}

const fn exactly(duration: Duration) -> Range<Duration> {
    duration..duration
}
