//! Watches: a client names keys and a revision, and receives every change of these keys from that revision on, exactly
//! once and in order. The revision must not be compacted.
//!
//! | file | what |
//! |------|------|
//! | `stream` | one client's stream: passes the client's requests to the hub, and the hub's answers to the client |
//! | `remote` | watchers of a keyspace whose members are other nodes, or that sleeps |
//!
//! The room `hub` reads the changes of each keyspace once, and distributes them to all watchers at this node.

mod remote;
mod stream;

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{BoxStream, StreamExt as _};
use quorate_kv::Span;

use crate::access::Gate;
use crate::auth::{Auth, Caller};
use crate::cluster::{LeaderStatus, Topology};
use crate::error::{Error, Pending};
use crate::peers::Peers;
use crate::request::{Call, Listener, WatchRequest};
use crate::stores::Stores;
pub use stream::WatchStream;

/// Opens watch streams for clients.
#[derive(Clone)]
pub struct Watches {
    pub(crate) auth: Arc<Auth>,
    pub(crate) gate: Arc<Gate>,
    pub(crate) topology: Arc<Topology>,
    pub(crate) leader: Arc<LeaderStatus>,
    pub(crate) stores: Arc<Stores>,
    pub(crate) peers: Arc<Peers>,
    /// See [`Limits::progress_interval`](crate::Limits::progress_interval).
    pub(crate) progress_interval: Duration,
}

/// The requests of a watch stream's client.
pub type WatchRequests = BoxStream<'static, Result<WatchRequest, Error>>;

impl Watches {
    /// Opens a stream that serves `requests`, as far as the caller of `call` may read their keys.
    ///
    /// # Errors
    /// When the default keyspace does not answer.
    pub fn open<'a>(&self, call: &'a Call, requests: WatchRequests, listener: Listener) -> Pending<'a, WatchStream> {
        let requests = if call.caller.is_node() { requests } else { self.paced(&call.caller, requests) };
        Box::pin(WatchStream::open(self.clone(), call, requests, listener))
    }

    fn paced(&self, caller: &Caller, requests: WatchRequests) -> WatchRequests {
        let shared = Arc::new((Arc::clone(&self.gate), caller.clone().uncounted()));
        let pace = move |request| {
            let shared = Arc::clone(&shared);
            async move {
                if let Ok(WatchRequest::Create(spec)) = &request {
                    shared.0.pace_watcher(&shared.1, &spec.span).await;
                }
                request
            }
        };
        requests.then(pace).boxed()
    }

    /// The number of the keyspace in which `span` can be watched.
    ///
    /// # Errors
    /// When the keys are in several keyspaces, or their keyspace does not support watches.
    pub fn keyspace_of(&self, span: &Span) -> Result<u32, Error> {
        let (number, _) = self.stores.watched(span)?;
        Ok(number)
    }
}
