//! The sending side of a host's link to one other node.

use std::sync::Arc;

use quorate_model::{NodeId, Wire, Writer};
use tokio::task::JoinHandle;

use super::outgoing::{self, SendQueue};
use super::{Common, Lane, LaneId};

pub(super) struct Peer {
    pub node: NodeId,
    pub address: String,
    /// Indexed by [`Lane`]; `None` before the first dial.
    pub lanes: Option<[PeerLane; 2]>,
}

/// One lane of the link to a peer.
pub(super) struct PeerLane {
    pub dialing: JoinHandle<()>,
    /// Encoded messages that [`super::Net::flush`] will hand to `queue`.
    pub encoded: Writer,
    pub queue: Arc<SendQueue>,
}

impl Peer {
    /// The lanes of the link to this peer. Dials them on the first call.
    pub fn dial<M: Wire + Send + 'static>(&mut self, common: &Arc<Common<M>>, shard: u32) -> &mut [PeerLane; 2] {
        let Self { node, address, lanes } = self;
        let dial = |lane| PeerLane::dial(common, LaneId { node: *node, shard, lane }, address.clone());
        lanes.get_or_insert_with(|| Lane::BOTH.map(dial))
    }
}

impl PeerLane {
    pub fn dial<M: Wire + Send + 'static>(common: &Arc<Common<M>>, to: LaneId, address: String) -> Self {
        let queue = Arc::new(SendQueue::default());
        let dial = outgoing::dial(Arc::clone(common), to, address, Arc::clone(&queue));
        Self { dialing: tokio::spawn(dial), encoded: Writer::default(), queue }
    }
}

impl Drop for PeerLane {
    fn drop(&mut self) {
        self.dialing.abort();
    }
}
