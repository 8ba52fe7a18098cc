//! Says what a proxy would do with a request, without sending one. Sites and routes are found by the code that serves them.

use std::collections::BTreeSet;

use http::request::Parts;
use http::uri::Scheme;
use quorate_service_catalog::rules::{Guard, HttpsRedirect};
use quorate_service_catalog::{Catalog, Hosts, Layer, ListenAddress, Route, Rules, Service, Target};
use serde::Serialize;

use crate::table::Draft;

/// The way of a request through the services of one address.
#[derive(Serialize, Default)]
pub struct Way {
    /// Where the proxy listens.
    pub address: String,
    /// The site, or the service without hosts.
    pub service: Option<String>,
    /// Which of the site's hosts matches.
    pub host: Option<String>,
    /// The file of the authorities that a client needs a certificate from.
    pub client_ca: Option<String>,
    /// The path that routes and targets see.
    pub path: String,
    /// The route that matches, counted from 1.
    pub route_number: Option<usize>,
    /// That route, without its rules.
    pub route: Option<Route>,
    /// The rules of the service, without the guards that the route skips, and then those of the route.
    pub rules: [Rules; 2],
    /// The proxy's own answer, if no target is asked. Guards come first.
    pub answer: Option<OwnAnswer>,
    /// The services whose targets get the request. There are several if the route has a `split`.
    pub destinations: Vec<Destination>,
}

/// An answer for which no target is asked.
#[derive(Serialize)]
pub struct OwnAnswer {
    /// Its status.
    pub status: u16,
    /// What causes it.
    pub reason: String,
}

/// A service that a request may go to.
#[derive(Serialize)]
pub struct Destination {
    /// Its name.
    pub service: String,
    /// Its weight in a `split`.
    pub weight: Option<u32>,
    /// Its rules, unless it is the service that the request came to.
    pub rules: Rules,
    /// All its targets, whatever their health.
    pub targets: Vec<Target>,
}

/// The way of a request for each address with its port. The catalog is complete, and the request's URI is absolute.
///
/// # Errors
/// When no HTTP service listens on that port in the way that the scheme asks for.
pub fn explain(catalog: &Catalog, request: &Parts) -> Result<Vec<Way>, String> {
    let is_https = request.uri.scheme() == Some(&Scheme::HTTPS);
    let (layer, usual_port) = if is_https { (Layer::Tls, 443) } else { (Layer::Plain, 80) };
    let port = request.uri.port_u16().unwrap_or(usual_port);
    let of_http = catalog.services.values().filter(|service| service.protocol.is_http()).flat_map(Service::addresses);
    let all = BTreeSet::from_iter(of_http.map(|(address, layer)| (address, layer == Layer::Tls)));
    let addresses = all.iter().filter(|(address, has_tls)| address.port == port && *has_tls == is_https);
    let ways = Vec::from_iter(addresses.map(|(address, _)| way_from(catalog, (*address, layer), request)));
    if ways.is_empty() {
        let name = |(address, has_tls): &(ListenAddress, bool)| {
            format!("{} on {address}", if *has_tls { "https" } else { "http" })
        };
        let others = Vec::from_iter(all.iter().take(16).map(name)).join(", ");
        let scheme = request.uri.scheme_str().unwrap_or_default();
        return Err(format!(
            "no service has {scheme} on port {port}. There is {}",
            if all.is_empty() { "none" } else { &others }
        ));
    }
    Ok(ways)
}

/// Why a proxy on this machine would refuse a service, if one of its files cannot be used.
pub fn problem_of(name: &str, service: &Service) -> Option<String> {
    Draft::new(name, service.clone(), None).err().map(|problem| problem.to_string())
}

fn way_from(catalog: &Catalog, place: (ListenAddress, Layer), request: &Parts) -> Way {
    let mut way = Way { address: place.0.to_string(), path: request.uri.path().to_owned(), ..Way::default() };
    let (mut sites, mut default) = (Hosts::default(), None);
    for (name, service) in catalog.services.iter().filter(|(_, service)| service.addresses().any(|own| own == place)) {
        for host in &service.hosts {
            sites.insert(host, (name, Some(host)));
        }
        default = default.or((!service.is_site()).then_some((name, None)));
    }
    let host = request.uri.host().unwrap_or_default().trim_end_matches('.');
    let outcome = match sites.find(host.as_bytes()).copied().or(default) {
        Some((name, host)) => {
            (way.service, way.host) = (Some(name.clone()), host.cloned());
            way.follow(catalog, name, place.1, request)
        }
        None if place.1 == Layer::Tls => Err((421, "no site has this host, so the handshake is refused".to_owned())),
        None => Err((404, "no site has this host".to_owned())),
    };
    if let Err((status, reason)) = outcome {
        way.answer = Some(OwnAnswer { status, reason });
        way.destinations.iter_mut().for_each(|destination| destination.targets.clear());
    }
    way
}

impl Way {
    /// Takes the steps of `http/forward`, and fails with the status and the reason of the proxy's own answer.
    fn follow(&mut self, catalog: &Catalog, name: &str, layer: Layer, request: &Parts) -> Result<(), (u16, String)> {
        let entry = &catalog.services[name];
        self.client_ca = entry.client_ca().map(|path| path.display().to_string());
        let (number, path) = crate::http::predict(&entry.routes, request)?;
        let mut route = number.map(|at| entry.routes[at].clone()).unwrap_or_default();
        let of_route = std::mem::take(&mut route.rules);
        self.rules = [without(entry.rules.clone(), &of_route.skip), of_route];
        (self.path, self.route_number, self.route) = (path, number.map(|at| at + 1), number.map(|_| route.clone()));
        let own = route.destinations().next().is_none().then_some(name);
        for to in route.destinations().chain(own) {
            let service = catalog.services.get(to).ok_or_else(|| (503, format!("there is no service {to}")))?;
            let mut rules = Rules::default();
            if to != name {
                service.admits_from(to, entry).map_err(|bypass| (403, bypass.to_string()))?;
                rules.clone_from(&service.rules);
            }
            let (weight, targets) = (route.split.get(to).copied(), service.targets.clone());
            self.destinations.push(Destination { service: to.to_owned(), weight, rules, targets });
        }
        // The rules of one of several destinations decide only about its share.
        let of_only = self.destinations.iter().filter(|_| self.destinations.len() == 1).map(|only| &only.rules);
        let by_rank = Vec::from_iter([&self.rules[1]].into_iter().chain(of_only).chain([&self.rules[0]]));
        let to_https = by_rank.iter().find_map(|rules| rules.redirect_to_https);
        if layer == Layer::Plain && matches!(to_https, Some(HttpsRedirect::ToPort(_))) {
            let is_read = matches!(request.method, http::Method::GET | http::Method::HEAD);
            return Err((if is_read { 301 } else { 308 }, "it is redirected to HTTPS, before any guard".to_owned()));
        }
        if layer == Layer::Plain && self.client_ca.is_some() {
            return Err((403, "the service needs a client certificate, which takes HTTPS".to_owned()));
        }
        match by_rank.iter().find(|rules| rules.always_answers()) {
            Some(Rules { redirect: Some(redirect), .. }) => {
                Err((redirect.status, format!("it is redirected to {}", redirect.to)))
            }
            Some(Rules { answer: Some(answer), .. }) => Err((answer.status, "the rule `answer` replies".to_owned())),
            _ if number.is_none() && !entry.routes.is_empty() && entry.targets.is_empty() => {
                Err((404, "no route matches, and the service has no targets".to_owned()))
            }
            _ if self.destinations.iter().all(|destination| destination.targets.is_empty()) => {
                Err((503, "there is no target".to_owned()))
            }
            _ => Ok(()),
        }
    }
}

fn without(mut rules: Rules, skipped: &[Guard]) -> Rules {
    for guard in skipped {
        match guard {
            Guard::Allow => rules.allow = None,
            Guard::Deny => rules.deny.clear(),
            Guard::RateLimit => rules.rate_limit = None,
            Guard::BasicAuth => rules.basic_auth = None,
            Guard::ForwardAuth => rules.forward_auth = None,
        }
    }
    rules
}
