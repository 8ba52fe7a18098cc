//! What the requests of one client connection have in common.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use quorate_service_catalog::Timeouts;
use quorate_tls::Certificate;

use super::headers::Outgoing;
use super::target::Slot;
use crate::backend::LiveTarget;
use crate::failures::Failed;
use crate::transport::Dialer;
use crate::{Client, Served, Worker};

/// A client's connection. It counts against the listener's limit until its last request is gone.
pub(super) struct Session {
    pub client: Client,
    pub worker: Rc<Worker>,
    /// The IP address of the connection's other end as text. A request's client is [`Outgoing::client`].
    pub address: Box<str>,
    pub is_tls: bool,
    /// The client's, which is trusted.
    pub certificate: Option<Box<Certificate>>,
    /// Whether its latest request waits for a place at a target.
    pub is_queued: Cell<bool>,
    /// The site of its latest request, unless that has accepted the connection.
    site: RefCell<Option<Arc<str>>>,
    owns_connections: Cell<bool>,
    /// The client that the owned connections name, if it is behind a trusted proxy.
    named_client: Cell<Option<Box<SocketAddr>>>,
    in_flight: Cell<u32>,
}

/// Counts a request from its head to the end of its response.
pub(super) struct InFlight(pub Rc<Session>);

impl Session {
    pub fn new(client: Client, worker: Rc<Worker>, stream: &crate::transport::Stream) -> Rc<Self> {
        let certificate = client.has_certificate.then(|| stream.peer_certificate()).flatten();
        Self::of(client, worker, stream.is_tls(), certificate.map(Box::new))
    }

    pub fn of(client: Client, worker: Rc<Worker>, is_tls: bool, certificate: Option<Box<Certificate>>) -> Rc<Self> {
        let address = client.peer.ip().to_canonical().to_string().into();
        Rc::new(Self {
            client,
            worker,
            address,
            is_tls,
            certificate,
            site: RefCell::new(None),
            named_client: Cell::new(None),
            is_queued: Cell::new(false),
            owns_connections: Cell::new(false),
            in_flight: Cell::new(0),
        })
    }

    pub fn scheme(&self) -> &'static str {
        if self.is_tls { "https" } else { "http" }
    }

    /// The current timeouts of the service that its latest request came to, or else the client.
    pub fn timeouts(&self) -> Timeouts {
        let table = self.worker.table();
        let of_request = self.site.borrow().as_ref().and_then(|site| table.services.get(&**site));
        of_request.or_else(|| table.service_of(&self.client)).map(|served| served.service.timeouts).unwrap_or_default()
    }

    /// Notes the service that a request has come to.
    pub fn on_entry(&self, entry: &Served) {
        let other_site = Some(&entry.name).filter(|name| entry.service.is_site() && **name != self.client.service);
        if self.site.borrow().as_ref() != other_site {
            self.site.replace(other_site.cloned());
        }
    }

    pub fn begin_request(self: &Rc<Self>) -> InFlight {
        self.in_flight.set(self.in_flight.get() + 1);
        InFlight(self.clone())
    }

    /// Logs why the connection ends early.
    pub fn on_failure(&self, cause: &dyn std::fmt::Display) {
        Failed::connection(&self.client.service, self.client.peer).at_client(cause);
    }

    pub fn is_idle(&self) -> bool {
        self.in_flight.get() == 0
    }

    /// The connections to `target` that this client may use.
    pub fn slot(&self, target: &Arc<LiveTarget>, dialer: &Dialer, head: &Outgoing<'_>) -> Rc<Slot> {
        let owner = if dialer.is_per_client() { std::ptr::from_ref(self).addr() } else { 0 };
        if owner != 0 {
            // A trusted proxy sends the requests of many clients, and a PROXY header names only one.
            let client = head.forwarded_client().map(Box::new);
            if self.named_client.replace(client.clone()) != client {
                self.worker.http.pool.forget(owner);
            }
        }
        self.owns_connections.set(self.owns_connections.get() || owner != 0);
        self.worker.http.pool.slot(owner, target, dialer.id())
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        if self.owns_connections.get() {
            self.worker.http.pool.forget(std::ptr::from_ref(self).addr());
        }
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.in_flight.set(self.0.in_flight.get() - 1);
    }
}
