//! The messages, alarms and records of JLB.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::net::{IpAddr, SocketAddr};

use bytes::Bytes;
use quorate_model::{NodeId, Service};

use super::roster::{Roll, View};
use super::takeover::Bids;
use super::{
    Amendment, Candidacy, DEPUTY, Fleet, Flow, Hearing, LINKS, Load, Memory, News, Packet, Precedence, ROSTER, Reason,
    Revision, Seal, ServiceAddress, Stage, TAKEOVER,
};

/// The most flows in one message. So many fit into a datagram of 1,400 bytes.
pub const PAGE_FLOWS_MAX: usize = 20;

/// Names one offer. A later offer of a flow has a greater ballot.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Ballot {
    /// The revision of the tracker's fleet.
    pub revision: Revision,
    /// The number of the offer at that tracker, from 1 on.
    pub sequence: u64,
}

impl fmt::Debug for Ballot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}.{}", self.revision, self.sequence)
    }
}

/// An offer that a host has accepted.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Placement {
    /// The host.
    pub host: NodeId,
    /// The offer.
    pub ballot: Ballot,
}

/// A message.
pub type Message = crate::Message<LocalMessage, PeerMessage>;

/// A message between a process and the rest of its machine.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum LocalMessage {
    /// To the deputy's process: the control log has this fleet.
    Stored(Arc<Fleet>),
    /// From the deputy's process, to all others: act on this fleet.
    Fleet(Arc<Fleet>),
    /// From the deputy's process: write this to the disk, with the last stored fleet.
    Remember(Memory),
    /// To the deputy's process and the host agent: the disk has this.
    Remembered(Memory),
    /// From a host agent, to the deputy's process: remember to take no amendment of an earlier stored revision.
    Floor(u64),
    /// To the links: tell the peers this from now on.
    News(Arc<News>),
    /// From the links, to all others: this peer has news, or is silent.
    Heard(NodeId, Option<Arc<News>>),
    /// From the links, to the deputy's process: this tracker has been silent for long.
    Dead(NodeId),
    /// To a host agent: its limit, and why it is unfit for some services.
    Health(u32, BTreeMap<ServiceAddress, Reason>),
    /// From an ingress: it has dropped this packet, since it knows of no host for it.
    Lost(Packet),
    /// To an ingress: a client's packet. From a host agent: a packet for a socket.
    Request(Packet),
    /// To a host agent: a socket's packet. From a host agent or an egress: a packet for a client.
    Reply(Packet),
    /// To a host agent: these flows have no socket any more, or have been idle for long.
    Close(Vec<Flow>),
    /// From any role: so many packets were dropped.
    Dropped(Dropped, u32),
    /// To the roster: this is what the machine wants to be from now on.
    Candidacy(Arc<Candidacy>),
    /// From the roster: the roles are to act on this fleet.
    Agreed(Arc<Fleet>),
    /// To the takeover: the ingress can serve these addresses of its local networks.
    Able(BTreeSet<IpAddr>),
    /// To the takeover: another machine answers for this address.
    Rival(IpAddr, Precedence),
    /// From the takeover: ask the network which machine has this address.
    Ask(IpAddr),
    /// From the takeover: tell the network that this machine has this address.
    Announce(IpAddr),
}

/// Why packets were dropped.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Dropped {
    /// No host has announced this service.
    NoService,
    /// No host has the flow, and the packet cannot open it.
    NoFlow,
    /// No host has room.
    Refused,
    /// The trackers did not answer, or hosts returned the packet again and again.
    Unanswered,
    /// The ingress holds too many packets.
    Overflow,
}

/// A message between machines.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum PeerMessage {
    /// Ingress to host: a packet of a flow that the ingress knows.
    Forward(Packet),
    /// Host to egress: a packet for a client.
    Reply(Packet),
    /// Ingress to tracker: which host has this flow? A host that claims a flow asks in the place of an ingress.
    Find(Flow, Stage),
    /// Tracker to ingress: this one.
    Found {
        /// The flow.
        flow: Flow,
        /// Its host.
        host: NodeId,
        /// What opens the flow at the host. Only a primary tells it.
        ballot: Option<Ballot>,
        /// Whether the flow was placed for this question.
        is_new: bool,
    },
    /// Tracker to ingress: none.
    NotFound(Flow),
    /// Tracker to ingress: none, and none has room.
    Refused(Flow),
    /// Primary to secondary: the primary knows no placement of this flow.
    Place {
        /// The primary's revision.
        revision: Revision,
        /// The flow.
        flow: Flow,
        /// Of the packet that the ingress holds.
        stage: Stage,
        /// The ingress that asked.
        ingress: NodeId,
        /// Whether the primary would know.
        is_informed: bool,
    },
    /// Secondary to primary: the flow has this placement.
    Placed {
        /// The secondary's revision.
        revision: Revision,
        /// The flow.
        flow: Flow,
        /// The placement.
        placement: Placement,
        /// The ingress that asked.
        ingress: NodeId,
    },
    /// Secondary to host: take this flow.
    Offer {
        /// The flow.
        flow: Flow,
        /// The name of the offer.
        ballot: Ballot,
        /// Whether no other host will be asked.
        is_last: bool,
    },
    /// Host to secondary: the flow is reserved.
    Accepted(Flow, Ballot),
    /// Host to secondary: not here.
    Rejected {
        /// The flow.
        flow: Flow,
        /// The name of the offer.
        ballot: Ballot,
        /// Why, and how many flows the host has; `None` if it would reject a last offer too.
        load: Option<Load>,
    },
    /// Ingress to host: a packet that was held, and what the tracker said.
    Deliver(Packet, Option<Ballot>),
    /// Host to ingress: this flow is not here.
    Returned(Packet),
    /// Ingress or tracker to host: do you still have these flows?
    Audit(Vec<(Flow, Ballot)>),
    /// Host to ingress or tracker: these placements have ended, and so have all earlier ones of the same flows.
    Closed(Vec<(Flow, Ballot)>),
    /// Tracker to host: which of your flows are mine?
    Recall {
        /// Reservations of earlier revisions end.
        revision: Revision,
        /// The trackers at that revision.
        trackers: Vec<NodeId>,
        /// Where the page before ended.
        after: Option<Flow>,
    },
    /// Host to tracker: a page of open flows.
    Recalled {
        /// As in the recall.
        revision: Revision,
        /// As in the recall.
        after: Option<Flow>,
        /// The flows.
        flows: Vec<(Flow, Ballot)>,
        /// Where this page ends, unless it is the last.
        next: Option<Flow>,
    },
    /// Between the links of two peers.
    Hello {
        /// The way on which this message was sent.
        way: Hearing,
        /// How the sender hears the receiver.
        hearing: Hearing,
        /// Of the sender.
        news: Arc<News>,
    },
    /// To a relay, and from there to `to`: a message that `from` cannot send directly.
    Relay {
        /// The sender.
        from: NodeId,
        /// The receiver.
        to: NodeId,
        /// The message as bytes. Without any, it is a tracker's heartbeat.
        message: Bytes,
    },
    /// To the deputy: the fleet lacks this process.
    Admit {
        /// The sender's stored revision.
        stored: u64,
        /// The process.
        epoch: u64,
    },
    /// Deputy to all machines.
    Amended(Amendment),
    /// Deputy or tracker to trackers.
    Sealed(Seal),
    /// Between the rosters of two peers.
    Roll(Roll),
    /// Leader to member.
    View(Arc<View>),
    /// Between ingresses.
    Bids(Bids),
    /// First tracker to host: at the mean of its fellows, a host of its weight has this load, in [`LOAD_STEPS`](super::LOAD_STEPS).
    MeanLoad(u32),
    /// Between the probes of two machines.
    Probe(ProbeMessage),
}

/// How machines help each other to try the way of a client's packet. No process takes these.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum ProbeMessage {
    /// Host to ingress: forward this packet to me, as you would a client's.
    Bounce(Packet),
    /// Ingress to any machine: send this number to this address of mine, where my kernel takes it for a client's packet.
    Enter(SocketAddr, u64),
    /// Ingress to ingresses: such a packet has reached me at this address.
    Entered(SocketAddr),
}

impl PeerMessage {
    /// The processes of a machine that take this message.
    #[must_use]
    pub fn receivers(&self) -> &'static [Service] {
        match self {
            Self::Forward(_) | Self::Deliver(..) | Self::Offer { .. } | Self::Audit(_) | Self::Recall { .. } => {
                &[Service::HostAgent]
            }
            Self::Found { .. } => &[Service::Ingress, Service::HostAgent],
            Self::NotFound(_) | Self::Refused(_) | Self::Returned(_) => &[Service::Ingress],
            Self::Reply(_) => &[Service::Egress],
            Self::Closed(_) => &[Service::Ingress, Service::Tracker],
            Self::Find(..) | Self::Place { .. } | Self::Placed { .. } | Self::Accepted(..) => &[Service::Tracker],
            Self::Rejected { .. } | Self::Recalled { .. } | Self::Sealed(_) => &[Service::Tracker],
            Self::Hello { .. } => &[LINKS],
            Self::Admit { .. } | Self::Amended(_) => &[DEPUTY],
            Self::Roll(_) | Self::View(_) => &[ROSTER],
            Self::Bids(_) => &[TAKEOVER],
            Self::Relay { .. } | Self::MeanLoad(_) | Self::Probe(_) => &[],
        }
    }
}

impl LocalMessage {
    /// The processes of a machine that take this message when another one of them sends it.
    #[must_use]
    pub fn receivers(&self) -> &'static [Service] {
        match self {
            Self::Fleet(_) => {
                &[LINKS, Service::Ingress, Service::Tracker, Service::HostAgent, Service::Egress, TAKEOVER]
            }
            Self::Heard(..) => &[DEPUTY, Service::Ingress, Service::Tracker, Service::HostAgent, ROSTER],
            Self::Floor(_) | Self::Dead(_) => &[DEPUTY],
            _ => &[], // for the kernel or the disk
        }
    }
}

/// The alarms.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Timer {
    /// The next step of this flow is overdue.
    Flow(Flow),
    /// This host has not answered a recall.
    Recall(NodeId),
    /// This host has been avoided for long enough.
    Pardon(NodeId),
    /// Audit the next flows.
    Audit,
    /// Claim the next flows.
    Claim,
    /// No seal has ended the tracker's doubt.
    Doubt,
    /// Greet the peers.
    Round,
    /// Ask to be admitted, or repeat the amendment.
    Amend,
    /// Bid for addresses, and ask or tell the network.
    Bid,
}

/// A change of the flow table in the kernel, which outlives the process.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Record {
    /// The flow is at this host.
    Added(Flow, NodeId),
    /// The flow is forgotten.
    Removed(Flow),
}
