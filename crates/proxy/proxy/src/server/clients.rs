//! Counts the clients of all threads, to bound them and to know when a drain is over.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};

use quorate_service_catalog::Layer;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::port::Port;
use crate::entrance::Handshake;

/// Bounds memory on machines that allow millions of open files.
const DEFAULT_CLIENTS_MAX: u64 = 100_000;

/// An accepted connection or a UDP flow. It counts against `clients_max`, and keeps a draining process alive, until it is dropped.
pub struct Client {
    /// The service that accepted it.
    pub service: Arc<str>,
    /// The client's address.
    pub peer: SocketAddr,
    /// The address that the client connected to.
    pub local: SocketAddr,
    pub(crate) port: Option<Port>,
    pub(crate) layer: Layer,
    /// Whether the name in its handshake has chosen a site.
    pub(crate) is_of_site: bool,
    pub(crate) handshake: Option<Box<Handshake>>,
    /// Whether it has shown a trusted certificate.
    pub(crate) has_certificate: bool,
    _place: ClientSlot,
}

impl Client {
    pub(super) fn new(service: Arc<str>, [peer, local]: [SocketAddr; 2], place: ClientSlot) -> Self {
        let (port, layer, handshake) = (None, Layer::Plain, None);
        Self { service, peer, local, port, layer, is_of_site: false, handshake, has_certificate: false, _place: place }
    }
}

/// One of the `clients_max` places.
pub(super) struct ClientSlot(Arc<Counters>);

impl Drop for ClientSlot {
    fn drop(&mut self) {
        self.0.clients.fetch_sub(1, Relaxed);
    }
}

/// What a proxy process counts, apart from its services.
#[derive(Default, Debug)]
pub struct Counters {
    /// Open connections of clients, and UDP flows.
    pub clients: AtomicUsize,
    /// The limit of `clients`.
    pub clients_max: usize,
    /// Connections that were accepted.
    pub accepted: AtomicU64,
    /// How often a listener paused, or a UDP flow was refused, because `clients_max` was reached.
    pub clients_max_reached: AtomicU64,
    /// How often a listener paused because the system had no descriptor or memory left.
    pub accept_errors: AtomicU64,
    /// Lines that the access log lost.
    pub log_lines_dropped: AtomicU64,
    /// Responses that were not compressed, because the encoders had used up their memory.
    pub compressions_skipped: AtomicU64,
    /// Configurations that were put into force.
    pub configurations: AtomicU64,
    /// Files that were refused while the proxy ran.
    pub configurations_refused: AtomicU64,
    /// How often the services could not be written to the state folder.
    pub state_errors: AtomicU64,
}

impl Counters {
    /// Raises the limit on open files as far as allowed. By default, a third of it is left for connections to targets.
    pub(super) fn new(clients_max: Option<usize>) -> Self {
        let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
        let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }); // else the old limit holds
        let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        if let Some(clients) = clients_max.filter(|clients| *clients as u64 >= files) {
            tracing::warn!(
                "clients_max is {clients}, but only {files} files may be open: raise `ulimit -Hn` or LimitNOFILE"
            );
        }
        Self {
            clients_max: clients_max.unwrap_or((files / 3 * 2).min(DEFAULT_CLIENTS_MAX) as usize),
            ..Self::default()
        }
    }

    pub(super) fn take_place(self: &Arc<Self>) -> Option<ClientSlot> {
        let taken = self.clients.try_update(Relaxed, Relaxed, |count| (count < self.clients_max).then_some(count + 1));
        if taken.is_err() {
            self.clients_max_reached.fetch_add(1, Relaxed);
        }
        taken.ok().map(|_| ClientSlot(self.clone()))
    }

    /// A place beyond the limit, for a connection that would otherwise be reset.
    pub(super) fn force_place(self: &Arc<Self>) -> ClientSlot {
        self.clients.fetch_add(1, Relaxed);
        ClientSlot(self.clone())
    }
}
