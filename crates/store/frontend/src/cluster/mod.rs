//! What this node knows about the cluster without asking another node's frontend.
//!
//! | file | what |
//! |------|------|
//! | `topology` | which keyspace has a key, which nodes have a keyspace, and the way to the `_system` log that decides both |
//! | `leader_status` | whether there is a leader |

mod leader_status;
mod topology;

use quorate_model::NodeId;

pub(crate) use leader_status::LEADERLESS_MAX;
pub use leader_status::{Health, LeaderStatus, Leaderless};
pub use topology::{Peer, Topology};
pub(crate) use topology::{REROUTE_INTERVAL, REROUTE_WAIT_MAX, SILENT_AFTER};

/// The cluster as this node's configuration file describes it, and which of its members this node is.
#[derive(Clone, Debug)]
pub struct Cluster {
    /// The cluster's name.
    pub name: String,
    /// Whether gossip messages are encrypted with a secret key.
    pub keyed: bool,
    /// The id that etcd's API reports for the cluster.
    pub id: u64,
    /// This node's id as a member.
    pub member_id: u64,
    /// All members, including this node.
    pub members: Vec<Member>,
}

impl Cluster {
    /// This node's id.
    #[must_use]
    pub fn me(&self) -> NodeId {
        NodeId(u32::try_from(self.member_id).unwrap_or_default())
    }
}

/// A node.
#[derive(Clone, Debug)]
pub struct Member {
    /// Its id.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// The URLs at which other nodes reach it.
    pub peer_urls: Vec<String>,
    /// The URLs at which clients reach it.
    pub client_urls: Vec<String>,
}
