//! The labels of JLB.

use quorate_model::label::{Label, Labelled};

use super::{count, of_node};
use crate::jlb;

impl Labelled for jlb::LocalMessage {
    fn label(&self) -> Label {
        match self {
            Self::Stored(fleet) | Self::Fleet(fleet) => Label::with("Fleet c{}", [fleet.revision().stored]),
            Self::Remember(_) => Label::new("Remember"),
            Self::Remembered(_) => Label::new("Remembered"),
            Self::Floor(floor) => Label::with("Floor c{}", [*floor]),
            Self::News(_) => Label::new("News").heartbeat(),
            Self::Heard(node, _) => of_node("Heard node {}", *node).heartbeat(),
            Self::Dead(node) => of_node("Dead node {}", *node),
            Self::Health(..) => Label::new("Health").heartbeat(),
            Self::Lost(packet) => of_flow("Lost :{}", packet.flow),
            Self::Request(packet) => of_flow("Request :{}", packet.flow),
            Self::Reply(packet) => of_flow("Reply :{}", packet.flow),
            Self::Close(flows) => Label::with("Close ×{}", [count(flows)]),
            Self::Dropped(_, packet_count) => Label::with("Dropped ×{}", [(*packet_count).into()]),
            Self::Candidacy(_) => Label::new("Candidacy"),
            Self::Agreed(fleet) => Label::with("Agreed c{}", [fleet.revision().stored]),
            Self::Able(addresses) => Label::with("Able ×{}", [addresses.len() as u64]),
            Self::Rival(..) => Label::new("Rival"),
            Self::Ask(_) => Label::new("Ask"),
            Self::Announce(_) => Label::new("Announce"),
        }
    }
}

impl Labelled for jlb::PeerMessage {
    fn label(&self) -> Label {
        let offered = |pattern, flow: &jlb::Flow, ballot: &jlb::Ballot| {
            Label::with(pattern, [flow.client_port.into(), ballot.revision.stored, ballot.sequence])
        };
        match self {
            Self::Forward(packet) => of_flow("Forward :{}", packet.flow),
            Self::Reply(packet) => of_flow("Reply :{}", packet.flow),
            Self::Find(flow, _) => of_flow("Find :{}", *flow),
            Self::Found { flow, host, .. } => {
                Label::with("Found :{} host {}", [flow.client_port.into(), host.0.into()])
            }
            Self::NotFound(flow) => of_flow("NotFound :{}", *flow),
            Self::Refused(flow) => of_flow("Refused :{}", *flow),
            Self::Place { flow, .. } => of_flow("Place :{}", *flow),
            Self::Placed { flow, .. } => of_flow("Placed :{}", *flow),
            Self::Offer { flow, ballot, .. } => offered("Offer :{} b{}.{}", flow, ballot),
            Self::Accepted(flow, ballot) => offered("Accepted :{} b{}.{}", flow, ballot),
            Self::Rejected { flow, ballot, .. } => offered("Rejected :{} b{}.{}", flow, ballot),
            Self::Deliver(packet, _) => of_flow("Deliver :{}", packet.flow),
            Self::Returned(packet) => of_flow("Returned :{}", packet.flow),
            Self::Audit(flows) => Label::with("Audit ×{}", [count(flows)]).heartbeat(),
            Self::Closed(flows) => Label::with("Closed ×{}", [count(flows)]),
            Self::Recall { revision, .. } => Label::with("Recall c{}", [revision.stored]),
            Self::Recalled { revision, flows, .. } => Label::with("Recalled c{} ×{}", [revision.stored, count(flows)]),
            Self::Hello { .. } => Label::new("Hello").heartbeat(),
            Self::Relay { to, .. } => of_node("Relay to node {}", *to),
            Self::Admit { epoch, .. } => Label::with("Admit epoch {}", [*epoch]),
            Self::Amended(jlb::Amendment { revision, .. }) => {
                Label::with("Amended c{}+{}", [revision.stored, revision.step.into()])
            }
            Self::Sealed(seal) => Label::with("Sealed c{}", [seal.until]),
            Self::Roll(roll) => Label::with("Roll c{}", [roll.view.revision]).heartbeat(),
            Self::View(view) => Label::with("View c{}", [view.name.revision]),
            Self::Bids(_) => Label::new("Bids").heartbeat(),
            Self::MeanLoad(_) => Label::new("MeanLoad").heartbeat(),
            Self::Probe(_) => Label::new("Probe").heartbeat(),
        }
    }
}

impl Labelled for jlb::Timer {
    fn label(&self) -> Label {
        match self {
            Self::Flow(flow) => of_flow("Flow :{}", *flow),
            Self::Recall(node) => of_node("Recall node {}", *node),
            Self::Pardon(node) => of_node("Pardon node {}", *node),
            Self::Audit => Label::new("Audit").heartbeat(),
            Self::Claim => Label::new("Claim"),
            Self::Doubt => Label::new("Doubt"),
            Self::Round => Label::new("Round").heartbeat(),
            Self::Amend => Label::new("Amend").heartbeat(),
            Self::Bid => Label::new("Bid").heartbeat(),
        }
    }
}

/// A flow goes by the port of its client.
fn of_flow(pattern: &'static str, flow: jlb::Flow) -> Label {
    Label::with(pattern, [flow.client_port.into()])
}
