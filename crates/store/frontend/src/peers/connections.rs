//! The connections of one gateway to the ports for nodes.
//!
//! A request waits only briefly for a new connection, so that it soon turns to the next member if the first one is gone. But the dial runs
//! in a task of its own and outlasts that wait, so a distant node is reached, too: by the request's next attempt.
//!
//! A connection ends when its route is bypassed, and its requests are sent again on the new one. Requests that cannot be sent again are better
//! off waiting a moment, since TCP may still bring their answers. They have a connection of their own, so that no others wait with them.
//!
//! When the TLS settings change, a connection serves until the dial of its successor has ended. All nodes shake hands at that
//! moment, so the dial may take seconds.
//!
//! Rejected: the dialer of `quorate-http-client`. It opens a socket for gRPC by address, while only the [`Exchange`] can greet and verify a
//! node on its port for nodes. And its channels do not hand back a request that they never sent.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hyper::client::conn::http2::SendRequest;
use hyper_util::rt::TokioIo;
use quorate_model::NodeId;
use quorate_node::keyspace::Message;
use quorate_protocols::mesh::Route;
use quorate_runtime::net::Exchange;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::messages::Body;
use super::severable::Severable;
use crate::cluster::SILENT_AFTER;
use crate::limits::http2::client_of_nodes;
use crate::lock;

/// For how long after a dial began requests wait for it. With TLS they wait for the whole dial, since a healthy node may have many
/// handshakes to do first.
const WAIT_MAX: Duration = Duration::from_millis(500);
/// How long a dial may take. It has two round trips, and three with TLS.
pub(crate) const DIAL_MAX: Duration = Duration::from_secs(3);

/// See the module.
#[derive(Default)]
pub(super) struct Connections {
    dials: Mutex<BTreeMap<(NodeId, Traffic), Dial>>,
}

/// What a connection carries.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Traffic {
    Repeatable,
    Unrepeatable,
}

/// An open connection.
#[derive(Clone)]
pub(super) struct Connection {
    pub sender: SendRequest<Body>,
    is_severed: Arc<AtomicBool>,
}

impl Connection {
    /// Whether this node has ended the connection, because its route was bypassed.
    pub fn is_severed(&self) -> bool {
        self.is_severed.load(Ordering::Relaxed)
    }
}

/// A connection from the moment at which it is dialed.
struct Dial {
    /// The channel closes when no further dial will follow. Then the connection gets no new requests.
    progress: watch::Receiver<Progress>,
    route: Route,
}

/// How far the dials of a connection and its successors are.
struct Progress {
    /// The result of the last dial that has ended.
    newest: Option<Connection>,
    /// While a dial runs: until when requests wait for it.
    wait_until: Option<Instant>,
}

impl Progress {
    fn open_connection(&self) -> Option<&Connection> {
        self.newest.as_ref().filter(|connection| !connection.sender.is_closed())
    }
}

impl Connections {
    /// The connection to a node; `None` if there is none soon. Dials if need be.
    pub async fn to(&self, node: NodeId, traffic: Traffic, exchange: &Exchange<Message>) -> Option<Connection> {
        let (mut progress, wait_until) = {
            let (route, mut dials) = (exchange.use_route(node), lock(&self.dials));
            let key = (node, traffic);
            if !dials.get(&key).is_some_and(|dial| dial.route == route && dial.is_usable()) {
                dials.insert(key, Dial::begin(node, traffic, route, exchange.clone()));
            }
            let now = dials[&key].progress.borrow();
            if let Some(open) = now.open_connection() {
                return Some(open.clone());
            }
            (dials[&key].progress.clone(), now.wait_until?)
        };
        let dialed = timeout_at(wait_until, progress.wait_for(|now| now.wait_until.is_none())).await;
        dialed.ok()?.ok()?.newest.clone()
    }

    /// Whether a connection to a node is open, or its dial still runs.
    pub fn may_reach(&self, node: NodeId) -> bool {
        let dials = lock(&self.dials);
        dials.range((node, Traffic::Repeatable)..=(node, Traffic::Unrepeatable)).any(|(_, dial)| dial.is_usable())
    }
}

impl Dial {
    fn begin(node: NodeId, traffic: Traffic, route: Route, exchange: Exchange<Message>) -> Self {
        let mut settings = exchange.security().changes();
        let wait = if settings.borrow().is_some() { DIAL_MAX } else { WAIT_MAX };
        let (sender, progress) = watch::channel(Progress { newest: None, wait_until: Some(Instant::now() + wait) });
        tokio::spawn(async move {
            while let Some(opened) = open(node, traffic, route, exchange.clone()).await {
                sender.send_replace(Progress { newest: Some(opened), wait_until: None });
                tokio::select! {
                    Ok(()) = settings.changed() => {}
                    () = sender.closed() => return,
                }
                let is_open = sender.borrow().open_connection().is_some();
                if !is_open || exchange.use_route(node) != route {
                    return; // the next request dials, if one comes
                }
                sender.send_modify(|now| now.wait_until = Some(Instant::now() + DIAL_MAX));
            }
        });
        Self { progress, route }
    }

    fn is_usable(&self) -> bool {
        let has_ended = self.progress.has_changed().is_err();
        let now = self.progress.borrow();
        !has_ended && (now.wait_until.is_some() || now.open_connection().is_some())
    }
}

/// Dials with the present TLS settings.
async fn open(node: NodeId, traffic: Traffic, route: Route, exchange: Exchange<Message>) -> Option<Connection> {
    let stream = tokio::select! {
        dialed = timeout(DIAL_MAX, exchange.dial(node)) => dialed.ok()?.ok()?,
        () = exchange.until_bypassed(node, route) => return None,
    };
    let stream = exchange.metered(node, stream);
    let is_severed = Arc::new(AtomicBool::new(false));
    let severs = Arc::clone(&is_severed);
    let bypassed = async move {
        exchange.until_bypassed(node, route).await;
        if traffic == Traffic::Unrepeatable {
            sleep(SILENT_AFTER).await;
            exchange.until_bypassed(node, route).await;
        }
        severs.store(true, Ordering::Relaxed);
    };
    let stream = TokioIo::new(Severable::new(stream, bypassed));
    let (sender, driver) = client_of_nodes().handshake(stream).await.ok()?;
    tokio::spawn(driver);
    Some(Connection { sender, is_severed })
}
