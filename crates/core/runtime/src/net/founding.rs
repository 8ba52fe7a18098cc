//! The founding of a cluster, which a node describes in its hello.
//!
//! Nodes that were started with different lists of members would form two clusters under one name and serve each other's clients. So each
//! founder says with which other nodes it founded the cluster, and two nodes refuse each other if their lists differ.
//!
//! | the speaker | says in its hello | is refused when |
//! |-------------|-------------------|-----------------|
//! | founded the cluster | the list of founders, and a random number | the listener founded the cluster with a different list |
//! | and is in its first epoch | that as well | the listener has met it before, so it is not new, but has lost its folder |
//! | joined the cluster later, or lost its folder | nothing | the listener still waits for it to agree ([`Founders`]) |

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use bytes::BytesMut;
use quorate_model::{NodeId, wire_struct};
use tokio::sync::watch;
use tokio::time::timeout;

use super::hello::{HELLO, HELLO_TIMEOUT, Hello, HelloError, REFUSED, read_first_frame, send_frame};
use super::lane::Lane;
use super::security::ExpectedNode;
use super::{LaneId, NetConfig};

/// How a node founded its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Founding {
    /// The list of founders: a text that is the same on all nodes that founded the cluster together.
    pub members: String,
    /// A random number that was drawn at the founding, so that each data folder has another one. 0 if the node has no data folder yet.
    pub number: u64,
    /// As far as the node knows, it has never run before.
    pub is_first_epoch: bool,
}

wire_struct!(Founding { members, number, is_first_epoch });

/// Remembers, across restarts, which nodes this one has met.
pub trait KnownNodes: fmt::Debug + Send + Sync {
    /// Records that `node` introduced itself with `founding`. Returns whether the node can be the one that it claims to be.
    fn admit(&self, node: NodeId, founding: Option<&Founding>) -> bool;
}

/// The nodes on a founder's list, and which of them have said in a hello that they found the cluster with the same list.
#[derive(Debug)]
pub struct Founders {
    listed: BTreeSet<NodeId>,
    agreeing: watch::Sender<BTreeSet<NodeId>>,
}

impl Founders {
    /// The founders, before `me` has heard from any other.
    #[must_use]
    pub fn new(me: NodeId, listed: BTreeSet<NodeId>) -> Self {
        let agreeing = watch::Sender::new(listed.get(&me).copied().into_iter().collect());
        Self { listed, agreeing }
    }

    /// Waits until a majority agrees.
    pub async fn until_agreed(&self) {
        let _ = self.agreeing.subscribe().wait_for(|agreeing| self.is_majority(agreeing)).await; // `self` has the sender
    }

    fn is_majority(&self, agreeing: &BTreeSet<NodeId>) -> bool {
        agreeing.len() > self.listed.len() / 2
    }

    /// Refuses a listed node that was started without `--found`. It has agreed to nothing, and would serve what this node withholds.
    fn check(&self, hello: &Hello) -> Result<(), HelloError> {
        let is_earlier_release = hello.address.is_empty(); // it cannot name its list
        let is_founder = hello.founding.is_some() || is_earlier_release;
        if is_founder || !self.listed.contains(&hello.node) || self.is_majority(&self.agreeing.borrow()) {
            return Ok(());
        }
        Err(HelloError::NoFounder(hello.node))
    }

    /// Counts a node whose hello was accepted.
    fn on_admitted(&self, hello: &Hello) {
        if hello.founding.as_ref().is_some_and(|founding| founding.number == 0) {
            return; // it only asks whether it is new, and may never start
        }
        self.agreeing.send_modify(|agreeing| {
            if self.listed.contains(&hello.node) {
                agreeing.insert(hello.node);
            } else {
                // Links of unknown nodes are refused before this, so our own cluster has registered the node, and therefore serves.
                agreeing.clone_from(&self.listed);
            }
        });
    }
}

impl fmt::Display for Founders {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let numbers = |nodes: &BTreeSet<NodeId>| nodes.iter().map(|node| node.0).collect::<Vec<_>>();
        write!(f, "of {:?}, only {:?} did", numbers(&self.listed), numbers(&self.agreeing.borrow()))
    }
}

/// What a node says about itself in its hello beyond its name, and what it checks in the hello of others.
#[derive(Clone, Debug, Default)]
pub struct Introduction {
    /// How this node founded the cluster; `None` if it joined later.
    pub founding: Option<Founding>,
    /// Where this node listens for other nodes, as `host:port`. Nodes that do not find it at the address that they know look for it there.
    pub address: String,
    /// The nodes that this one has met. `None` switches the check off.
    pub known_nodes: Option<Arc<dyn KnownNodes>>,
    /// The other founders, if this node waits for them to agree.
    pub founders: Option<Arc<Founders>>,
}

impl Introduction {
    /// Checks that the other node founded the same cluster.
    pub(super) fn check_founders(&self, hello: &Hello) -> Result<(), HelloError> {
        if let (Some(own), Some(found)) = (&self.founding, &hello.founding)
            && own.members != found.members
        {
            let (found, wanted) = (found.members.clone(), own.members.clone());
            return Err(HelloError::OtherFounders { node: hello.node, found, wanted });
        }
        Ok(())
    }

    /// Checks that the other node can be the one that it claims to be.
    pub(super) fn admit(&self, hello: &Hello) -> Result<(), HelloError> {
        let is_admitted = |known: &Arc<dyn KnownNodes>| known.admit(hello.node, hello.founding.as_ref());
        if let Some(founders) = &self.founders {
            founders.check(hello)?;
        }
        if !self.known_nodes.as_ref().is_none_or(is_admitted) {
            return Err(HelloError::NotNew(hello.node));
        }
        if let Some(founders) = &self.founders {
            founders.on_admitted(hello);
        }
        Ok(())
    }
}

/// Asks the node at `address` whether it accepts this node as a new one. Called before this node's data folder is created. No answer counts
/// as a yes.
///
/// # Errors
/// When the other node has met this one before, or runs and cannot be asked because TLS fails.
pub async fn ask_whether_new(config: &NetConfig, to: NodeId, address: &str) -> Result<(), HelloError> {
    let hello = config.hello(rand::random(), LaneId { node: to, shard: 0, lane: Lane::Urgent });
    let asking = async {
        let mut stream = config.security.connect(ExpectedNode { cluster: &config.cluster, node: to, address }).await?;
        send_frame(&mut stream, &hello.frame(HELLO)).await?;
        match read_first_frame(&mut stream, &mut BytesMut::new()).await? {
            (REFUSED, payload) => Err(HelloError::from_refusal(payload, config.node)),
            _ => Ok(()),
        }
    };
    match timeout(HELLO_TIMEOUT, asking).await {
        Ok(Err(error)) if matches!(error, HelloError::NotNew(_)) || error.is_about_tls() => Err(error),
        _ => Ok(()), // the links report all other reasons
    }
}
