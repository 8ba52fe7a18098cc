//! The services of one port, and which of them gets a connection or a request.
//!
//! With TLS, the name in the handshake chooses the site whose certificate and client check the connection gets. Then each request names
//! its host again, and nothing forces a client to say the same twice. Browsers rely on that: they use one connection for all names of its
//! certificate. So a request for another site than its connection's is served only if that site would have made the same handshake.
//!
//! | the request's host belongs to                                         | answer                                       |
//! |-----------------------------------------------------------------------|----------------------------------------------|
//! | the site of the handshake, or any site on a port without TLS          | that site's                                  |
//! | another site, with the same `client_ca`, and the certificate has it   | that site's                                  |
//! | any other site                                                        | 421, after which a client connects anew      |
//! | no site                                                               | that of the service without hosts, as a site |
//! | a site that is refused, and was not served before                     | 503, or with TLS 421                         |
//! | no site, and there is no such service                                 | 404, or with TLS 421                         |
//!
//! Source: RFC 9110, section 7.4; RFC 9113, section 9.1.1.

use std::path::PathBuf;
use std::sync::Arc;

use quorate_service_catalog::{Hosts, Layer, Service};

use crate::table::Draft;
use crate::{Client, Served};

/// The name under which a connection is logged while it has no site. No service can have it.
const NO_SITE: &str = "-";

/// See the module.
pub(crate) struct Entrance {
    pub layer: Layer,
    /// `None` for a host that is closed.
    sites: Hosts<Option<Arc<Served>>>,
    /// The service without hosts. Where there is none, one that serves nothing: a single site must not set the timeouts of all.
    pub default: Arc<Served>,
}

/// What a client was shown and asked in its handshake, on a port with sites.
pub(crate) struct Handshake {
    pub server_name: String,
    pub client_ca: Option<PathBuf>,
}

/// Why a request gets to no service.
#[derive(Clone, Copy)]
pub(crate) enum Stray {
    /// Its connection is older than the configuration, and would not be accepted now.
    Removed,
    UnknownHost,
    /// Its site is refused.
    Closed,
    Misdirected,
}

impl Entrance {
    /// For a port whose first service is `first`. All its services begin their connections alike.
    pub fn new(first: &Arc<Served>, layer: Layer) -> Self {
        let default = if first.service.is_site() {
            let service = Service { accept_proxy_protocol: first.service.accept_proxy_protocol, ..Service::default() };
            let draft = Draft::new(NO_SITE, service, None).expect("a service without files has no problem");
            Arc::new(draft.commit(NO_SITE, None))
        } else {
            first.clone()
        };
        Self { layer, sites: Hosts::default(), default }
    }

    pub fn add(&mut self, served: &Arc<Served>) {
        for host in &served.service.hosts {
            self.sites.insert(host, Some(served.clone()));
        }
        if !served.service.is_site() {
            self.default = served.clone();
        }
    }

    /// Keeps the hosts of a site that cannot be served from a wildcard and from the service without hosts, which are other applications
    /// and lack its guards.
    pub fn close(&mut self, refused: &Service) {
        for host in &refused.hosts {
            if !self.sites.has(host) {
                self.sites.insert(host, None);
            }
        }
    }

    pub fn has_sites(&self) -> bool {
        !self.sites.is_empty()
    }

    /// The service of a name without a port.
    pub fn find(&self, name: &[u8]) -> Option<&Arc<Served>> {
        self.sites.find(name).map_or_else(|| Some(&self.default).filter(|it| *it.name != *NO_SITE), Option::as_ref)
    }

    /// Whether a name is that of a refused site.
    pub fn is_closed(&self, name: &[u8]) -> bool {
        self.sites.find(name).is_some_and(Option::is_none)
    }

    /// The name that the log gives to the owner of this listener.
    pub fn owner(&self) -> &str {
        if *self.default.name == *NO_SITE { "a site" } else { &self.default.name }
    }

    /// The service of a request for `host`. `accepting` is the one that has made its connection's handshake, if there was one.
    pub fn of_request(
        &self,
        client: &Client,
        accepting: Option<&Arc<Served>>,
        host: &[u8],
    ) -> Result<&Arc<Served>, Stray> {
        let wanted = self.find(host);
        if client.layer != self.layer {
            return Err(Stray::Removed);
        } else if self.layer == Layer::Plain {
            return wanted.ok_or_else(|| if self.is_closed(host) { Stray::Closed } else { Stray::UnknownHost });
        }
        let (wanted, accepting) = wanted.zip(accepting).ok_or(Stray::Misdirected)?;
        let would_do_the_same = |handshake: &Handshake| {
            let client_ca = wanted.service.tls.as_ref().and_then(|tls| tls.client_ca.as_ref());
            handshake.client_ca.as_ref() == client_ca
                && (client.has_certificate || !wanted.requires_certificates())
                && accepting.acceptor.as_ref().is_some_and(|acceptor| acceptor.shows_both(&handshake.server_name, host))
        };
        let fits = Arc::ptr_eq(wanted, accepting) || client.handshake.as_deref().is_some_and(would_do_the_same);
        if fits { Ok(wanted) } else { Err(Stray::Misdirected) }
    }
}
