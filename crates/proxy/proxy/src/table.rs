//! The catalog in the form in which it is served.
//!
//! A table never changes. A new configuration makes a new table, and each request uses the table that was the newest when it began, so
//! the request path takes no lock. What has to outlive a configuration (counts in flight, health, TLS sessions) is shared between tables.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use quorate_acme::Challenges;
use quorate_service_catalog::{Layer, Problem, Protocol, Service};

use crate::Client;
use crate::backend::Backend;
use crate::entrance::{Entrance, Stray};
use crate::guard::{Denial, Denials};
use crate::http::{Route, Rules};
use crate::responses::Responses;
use crate::server::port::Port;
use crate::transport::{Acceptor, Dialer};

/// The services in force.
#[derive(Default)]
pub struct Table {
    /// The services, by name.
    pub services: BTreeMap<String, Arc<Served>>,
    /// Why some services are not as the catalog has them. Each of those has a stand-in, or is missing.
    pub problems: Vec<Problem>,
    /// Which services listen where.
    pub(crate) ports: BTreeMap<Port, Entrance>,
    /// Those of the CA, which every port answers.
    pub(crate) challenges: Arc<Challenges>,
}

impl Table {
    pub(crate) fn new(
        services: BTreeMap<String, Arc<Served>>,
        problems: Vec<Problem>,
        challenges: Arc<Challenges>,
    ) -> Self {
        let mut ports = BTreeMap::new();
        for served in services.values() {
            for (port, (_, layer)) in Port::of(&served.service).zip(served.service.addresses()) {
                ports.entry(port).or_insert_with(|| Entrance::new(served, layer)).add(served);
            }
        }
        Self { services, problems, ports, challenges }
    }

    /// The service of an open connection: the site of its handshake, or the service that now has its port, which may have been renamed,
    /// or else the one that accepted it. None if that service is gone, or requires client certificates and the client has shown none.
    pub fn service_of(&self, client: &Client) -> Option<&Arc<Served>> {
        self.accepting(client, client.port.and_then(|port| self.ports.get(&port)))
    }

    /// The service of a request. `host` is read only where a port has sites.
    pub(crate) fn entry_of<'h>(&self, client: &Client, host: impl FnOnce() -> &'h [u8]) -> Result<&Arc<Served>, Stray> {
        let entrance = client.port.and_then(|port| self.ports.get(&port));
        let accepting = self.accepting(client, entrance);
        match entrance {
            Some(entrance) if entrance.has_sites() || client.is_of_site => {
                entrance.of_request(client, accepting, host())
            }
            None if client.is_of_site => Err(Stray::Removed),
            _ => accepting.ok_or(Stray::Removed),
        }
    }

    /// Whether a client can only mean HTTP/2. Without TLS, the sites of a port must not depend on what another service there speaks.
    pub(crate) fn speaks_only_http2(&self, client: &Client) -> bool {
        let entrance = client.port.and_then(|port| self.ports.get(&port));
        let is_undecided = client.layer == Layer::Plain && entrance.is_some_and(Entrance::has_sites);
        !is_undecided
            && self.accepting(client, entrance).is_some_and(|served| served.service.protocol == Protocol::Http2)
    }

    fn accepting<'a>(&'a self, client: &Client, entrance: Option<&'a Entrance>) -> Option<&'a Arc<Served>> {
        let of_port = entrance.filter(|_| !client.is_of_site).map(|entrance| &entrance.default);
        let served = of_port.or_else(|| self.services.get(&*client.service))?;
        // On its port without TLS, such a service still redirects to HTTPS.
        let is_plain = || entrance.is_some_and(|entrance| entrance.layer == Layer::Plain);
        (client.has_certificate || !served.requires_certificates() || is_plain()).then_some(served)
    }
}

/// One service in force.
pub struct Served {
    /// Its name.
    pub name: Arc<str>,
    /// Its configuration.
    pub service: Service,
    /// The live state of its targets.
    pub backend: Arc<Backend>,
    pub(crate) responses: Arc<Responses>,
    /// TLS towards clients.
    pub acceptor: Option<Acceptor>,
    /// Makes connections to its targets.
    pub dialer: Dialer,
    pub(crate) rules: Option<Arc<Rules>>,
    /// Its routes, compiled, in the order of `service.routes`.
    pub(crate) routes: Arc<[Route]>,
    pub(crate) denials: Arc<Denials>,
}

impl Served {
    /// Whether a file that its rules have read has changed. It may block.
    pub(crate) fn is_stale(&self) -> bool {
        self.routes.iter().filter_map(Route::rules).chain(self.rules.as_deref()).any(Rules::is_stale)
    }

    /// Lets the guards decide on a TCP connection or UDP flow that came to this service, and counts a refusal.
    pub(crate) fn admit(
        &self,
        client: IpAddr,
        route: Option<&Route>,
        destination: Option<&Self>,
    ) -> Result<(), Denial> {
        let gate = Rules::gate(self.rules.as_deref(), route, destination.and_then(|served| served.rules.as_deref()));
        gate.admit(client).inspect_err(|denial| self.denials.add(denial.guard()))
    }

    /// Takes over the files of users that have changed. It may block.
    pub(crate) fn reload_users(&self) {
        let all = self.routes.iter().filter_map(Route::rules).chain(self.rules.as_deref());
        all.flat_map(|rules| &rules.guards).for_each(|guards| guards.reload(&self.name));
    }

    pub(crate) fn requires_certificates(&self) -> bool {
        self.service.client_ca().is_some()
    }
}

/// A service whose files have been read. Making a draft changes nothing that is in force, so a draft can be thrown away.
pub(crate) struct Draft {
    pub(crate) service: Service,
    acceptor: Option<Acceptor>,
    dialer: Dialer,
    rules: Option<Arc<Rules>>,
    routes: Arc<[Route]>,
}

impl Draft {
    pub(crate) fn new(name: &str, service: Service, previous: Option<&Served>) -> Result<Self, Problem> {
        let (acceptor, dialer) = transport(name, &service, previous)?;
        let rules = Rules::new(&service.rules, previous.and_then(|previous| previous.rules.as_deref()))
            .map_err(|why| Problem::new(name, "rules", why))?;
        let earlier = previous.map_or(&[][..], |previous| &previous.routes);
        let routes = service
            .routes
            .iter()
            .map(|route| Route::new(route, earlier.iter().find(|old| old.written.picks_like(route))));
        let routes = routes.collect::<Result<_, _>>().map_err(|why| Problem::new(name, "routes", why))?;
        Ok(Self { service, acceptor, dialer, rules: rules.map(Arc::from), routes })
    }

    /// For a service with the rules and routes of `previous`, whose files are not read again.
    pub(crate) fn with_rules_of(previous: &Served, service: Service) -> Result<Self, Problem> {
        let (acceptor, dialer) = transport(&previous.name, &service, Some(previous))?;
        Ok(Self { service, acceptor, dialer, rules: previous.rules.clone(), routes: previous.routes.clone() })
    }

    /// Puts the draft's targets into force.
    pub(crate) fn commit(self, name: &str, previous: Option<&Served>) -> Served {
        let Self { service, acceptor, dialer, rules, routes } = self;
        let backend = match previous {
            Some(previous) => {
                previous.backend.configure(&service);
                previous.backend.clone()
            }
            None => Backend::new(name, &service),
        };
        let responses = previous.map(|previous| previous.responses.clone()).unwrap_or_default();
        let denials = previous.map(|previous| previous.denials.clone()).unwrap_or_default();
        Served { name: name.into(), service, backend, responses, acceptor, dialer, rules, routes, denials }
    }
}

fn transport(name: &str, service: &Service, previous: Option<&Served>) -> Result<(Option<Acceptor>, Dialer), Problem> {
    let acceptor = Acceptor::new(service, previous.and_then(|previous| previous.acceptor.as_ref()))
        .map_err(|why| Problem::new(name, "tls", why))?;
    if let Some(host) = acceptor.as_ref().and_then(|acceptor| acceptor.lacking(&service.hosts)) {
        tracing::warn!("no certificate of service {name} is valid for {host}, so browsers will refuse it");
    }
    let dialer = Dialer::new(service, previous.map(|previous| &previous.dialer))
        .map_err(|why| Problem::new(name, "target_tls", why))?;
    Ok((acceptor, dialer))
}
