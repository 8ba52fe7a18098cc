//! Finds out why this node has lost its link to another one, and records that. Silence alone does not tell a dead process from a paused one
//! or from a broken network, but the other machine's kernel does:
//!
//! | a connection to the node's port | and | the node |
//! |---------------------------------|-----|----------|
//! | is refused | gossip has heard that it leaves | was stopped |
//! | is refused | | has ended |
//! | is accepted | no hello comes | does not run |
//! | times out, or has no route | its datagrams arrive | is behind a network that works in one direction |
//! | times out, or has no route | | is cut off, or its machine is down |
//!
//! Gossip rarely turns to a node that does not answer. But a cut in one direction breaks the links of both nodes, so each sends the other
//! signs of life while it examines it.
//!
//! No decision depends on this.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_events::{Kind, Notice};
use quorate_model::{Instant, NodeId};
use quorate_runtime::net::{Exchange, HelloError, LinkChange};
use quorate_runtime::{clock, interference};
use quorate_timing::duration::approximate;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use crate::keyspace::Message;
use crate::membership::{Membership, Standing};

/// A link that comes up again within this time is no event.
const GRACE: Duration = Duration::from_millis(200);
/// How long a connection may take. It covers one lost SYN.
const CONNECT_WITHIN: Duration = Duration::from_secs(2);
/// The pause between two signs of life for a node that is examined.
const SIGN_INTERVAL: Duration = Duration::from_millis(500);
/// How long this node listens before it says that nothing arrives. The other one may notice the broken link a second later.
const LISTEN_MIN: Duration = Duration::from_secs(3);
/// A node of an earlier release sends no signs of life. Its gossip turns to a node that it takes for dead about twice in this time.
const HEARD_WITHIN: Duration = Duration::from_secs(60);
/// The pause between two examinations of a node.
const EXAMINE_INTERVAL: Duration = Duration::from_secs(3);

/// See the module.
#[derive(Clone)]
pub struct Diagnosis {
    /// The links of this node.
    pub exchange: Exchange<Message>,
    /// Its gossip.
    pub membership: Membership,
}

/// The result of one examination.
enum Verdict {
    /// The node is reached, or it is no node of the cluster any more.
    Over,
    /// The next examination has to tell.
    Unclear,
    /// Why the node is not reached.
    Unreachable(String),
}

impl Diagnosis {
    /// Examines each node whose link breaks, until a link to it comes up.
    pub fn run(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut changes = self.exchange.link_changes();
            // Dropping a sender tells the examination that the node is back.
            let mut examined = BTreeMap::<NodeId, oneshot::Sender<()>>::new();
            loop {
                let change = changes.recv().await;
                examined.retain(|_, examination| !examination.is_closed());
                match change {
                    Ok(LinkChange { node, is_up: true }) => drop(examined.remove(&node)),
                    Ok(LinkChange { node, is_up: false }) if !examined.contains_key(&node) => {
                        let (sender, is_back) = oneshot::channel();
                        examined.insert(node, sender);
                        tokio::spawn(self.clone().follow(node, is_back));
                    }
                    Ok(_) | Err(RecvError::Lagged(_)) => {} // an examination also finds out by itself that a node is back
                    Err(RecvError::Closed) => return,
                }
            }
        })
    }

    /// Records each new reason why the node is not reached, and then that it is.
    async fn follow(self, node: NodeId, is_back: oneshot::Receiver<()>) {
        let (me, lost_at) = (self.membership.me().0, clock::now());
        let mut recorded = None;
        let examining = async {
            sleep(GRACE).await;
            loop {
                match self.examine(node, lost_at).await {
                    Verdict::Over => return,
                    Verdict::Unreachable(reason) if recorded.as_ref() != Some(&reason) => {
                        let message = format!("node {me} cannot reach node {}", node.0);
                        Notice::new(Kind::NodeUnreachable, message).node(node.0).because(&reason).record();
                        recorded = Some(reason);
                    }
                    Verdict::Unreachable(_) | Verdict::Unclear => {} // nothing new
                }
                sleep(EXAMINE_INTERVAL).await;
            }
        };
        tokio::select! {
            () = examining => {}
            () = self.send_signs_of_life(node) => {}
            _ = is_back => {}
        }
        if recorded.is_some() && self.exchange.is_peer(node) {
            let message =
                format!("node {me} reaches node {} again, after {}", node.0, approximate(clock::now() - lost_at));
            Notice::new(Kind::NodeReachable, message).node(node.0).record();
        }
    }

    /// Never ends.
    async fn send_signs_of_life(&self, node: NodeId) {
        loop {
            sleep(SIGN_INTERVAL).await;
            self.membership.send_sign_of_life(node).await;
        }
    }

    /// Whether a datagram of the node has arrived lately, and after its link broke.
    fn hears(&self, node: NodeId, lost_at: Instant) -> bool {
        self.membership.last_datagram(node).is_some_and(|at| at > lost_at && clock::now() - at < HEARD_WITHIN)
    }

    async fn examine(&self, node: NodeId, lost_at: Instant) -> Verdict {
        let Some(address) = self.exchange.last_address(node).filter(|_| self.exchange.is_peer(node)) else {
            return Verdict::Over;
        };
        match self.exchange.dial(node).await {
            Ok(_) => return Verdict::Over,
            Err(HelloError::Silent) => {}
            Err(refusal) => return Verdict::Unreachable(refusal.to_string()),
        }
        // This is read before the connection is tried: a datagram that arrives later may only mean that the network has healed.
        let was_heard = self.hears(node, lost_at);
        let has_left = || self.membership.known_nodes().get(node).is_some_and(|known| known.standing == Standing::Left);
        let connected = timeout(CONNECT_WITHIN, interference::connect(&address)).await;
        let reason = match connected.map(|connected| connected.map(drop).map_err(|error| error.kind())) {
            Ok(Err(ErrorKind::ConnectionRefused)) if has_left() => "it was stopped in good order",
            Ok(Err(ErrorKind::ConnectionRefused)) => {
                "its process has ended, since its machine refuses connections to its port"
            }
            // It may have started, or the network may have healed, since the dial.
            Ok(Ok(())) if self.exchange.dial(node).await.is_ok() => return Verdict::Over,
            Ok(Ok(())) => "its process is paused or stuck, since its machine accepts connections and nothing answers",
            Ok(Err(kind)) if !matches!(kind, ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable) => {
                return Verdict::Unreachable(format!("this node cannot open a connection to {address} ({kind})"));
            }
            _ if was_heard => {
                "its datagrams arrive and connections to it fail, so the network passes only one direction, or no TCP"
            }
            _ if self.hears(node, lost_at) || clock::now() - lost_at < LISTEN_MIN => return Verdict::Unclear,
            _ => "nothing arrives from its machine, which is down, or cut off at least in this direction",
        };
        Verdict::Unreachable(reason.to_owned())
    }
}
