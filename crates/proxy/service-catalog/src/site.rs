//! A site is a service with `hosts`. It shares its ports with other sites, and gets the requests for its names.
//!
//! So a site has all that a service has: its own certificate, guards and limits, its own keys in the cluster, and its own fate. What it
//! leaves out, each proxy takes from its own settings ([`Service::complete`]). A service without hosts on the same port gets the requests
//! for all other names.
//!
//! Rejected: sites as routes of the service that has the port. One owner would hold the keys of all sites, and one wrong route would
//! stop the changes of all others.

use std::collections::HashMap;
use std::net::IpAddr;

use crate::address::is_host_name;
use crate::rules::HttpsRedirect;
use crate::{Catalog, ListenAddress, ProxySettings, Service};

/// The longest name in DNS.
const HOST_BYTES_MAX: usize = 253;
/// Stands for the proxies' port of HTTPS, which a node does not know.
const USUAL_PORT: ListenAddress = ListenAddress { ip: None, port: 0 };

/// What clients speak first at an address.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Layer {
    /// The service's protocol.
    Plain,
    /// TLS, which the proxy ends.
    Tls,
}

impl Service {
    /// Whether it has hosts.
    pub fn is_site(&self) -> bool {
        !self.hosts.is_empty()
    }

    /// Whether clients connect to it, so that it needs no route.
    pub fn has_port(&self) -> bool {
        self.is_site() || !self.listen.is_empty()
    }

    /// Where it listens. A site that is not complete has the port 0 in place of the proxy's.
    pub fn addresses(&self) -> impl Iterator<Item = (ListenAddress, Layer)> {
        let layer = if self.tls.is_some() { Layer::Tls } else { Layer::Plain };
        let own = self.listen.iter().map(move |address| (*address, layer));
        let usual = (self.is_site() && self.listen.is_empty()).then_some((USUAL_PORT, Layer::Tls));
        own.chain(usual).chain(self.listen_plain.iter().map(|address| (*address, Layer::Plain)))
    }

    /// Gives a site the ports and the CA of the proxy, unless it has its own. Doing that twice changes nothing.
    pub fn complete(&mut self, settings: &ProxySettings) {
        if !self.is_site() {
            return;
        }
        if self.listen.is_empty()
            && let Some(https) = settings.https.first()
        {
            self.listen.clone_from(&settings.https);
            if self.listen_plain.is_empty() {
                self.listen_plain.clone_from(&settings.http);
            }
            self.tls.get_or_insert_default();
            self.rules.redirect_to_https.get_or_insert(HttpsRedirect::ToPort(https.port));
        }
        let Some(tls) = self.tls.as_mut().filter(|tls| tls.certificates.is_empty() || tls.acme.is_some()) else {
            return;
        };
        let acme = tls.acme.get_or_insert_default();
        if acme.domains.is_empty() {
            acme.domains.clone_from(&self.hosts);
        }
        acme.inherit(&settings.acme);
    }

    pub(crate) fn check_hosts(&self) -> Result<(), String> {
        if let Some(host) = self.hosts.iter().find(|host| !is_host_name(host.strip_prefix("*.").unwrap_or(host))) {
            return Err(format!(
                "{host:?} is not a host: write example.com or *.example.com, without a port, and other letters as xn--"
            ));
        }
        let orders_for_hosts = match &self.tls {
            None => self.listen.is_empty(),
            Some(tls) => tls.acme.as_ref().map_or(tls.certificates.is_empty(), |acme| acme.domains.is_empty()),
        };
        match self.hosts.iter().find(|host| orders_for_hosts && host.parse::<IpAddr>().is_ok()) {
            Some(host) => Err(format!("the proxy orders no certificate for the address {host}: add tls.certificates")),
            None => Ok(()),
        }
    }
}

impl Catalog {
    /// See [`Service::complete`].
    pub fn complete(&mut self, settings: &ProxySettings) {
        for service in self.services.values_mut() {
            service.complete(settings);
        }
    }
}

/// Finds the site of a name, in a time that does not depend on the number of sites. The name itself wins, then the longest wildcard.
pub struct Hosts<T> {
    exact: HashMap<Box<[u8]>, T>,
    /// By what follows `*.`.
    below: HashMap<Box<[u8]>, T>,
}

impl<T> Default for Hosts<T> {
    fn default() -> Self {
        Self { exact: HashMap::new(), below: HashMap::new() }
    }
}

impl<T> Hosts<T> {
    /// Gives one of a site's `hosts` to `site`.
    pub fn insert(&mut self, host: &str, site: T) {
        let host = host.to_ascii_lowercase();
        match host.strip_prefix("*.") {
            Some(parent) => self.below.insert(parent.as_bytes().into(), site),
            None => self.exact.insert(host.as_bytes().into(), site),
        };
    }

    /// Whether one of a site's `hosts` has been given to any.
    pub fn has(&self, host: &str) -> bool {
        let host = host.to_ascii_lowercase();
        match host.strip_prefix("*.") {
            Some(parent) => self.below.contains_key(parent.as_bytes()),
            None => self.exact.contains_key(host.as_bytes()),
        }
    }

    /// Whether there is no site.
    pub fn is_empty(&self) -> bool {
        self.exact.is_empty() && self.below.is_empty()
    }

    /// The site of a name in any case, without a port or a final dot.
    pub fn find(&self, name: &[u8]) -> Option<&T> {
        if name.len() > HOST_BYTES_MAX {
            return None;
        }
        if name.iter().any(u8::is_ascii_uppercase) {
            return self.find(&name.to_ascii_lowercase());
        }
        let dots = (1..name.len()).filter(|at| name[*at] == b'.');
        self.exact.get(name).or_else(|| dots.into_iter().find_map(|at| self.below.get(&name[at + 1..])))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn completed(service: Value) -> Value {
        let settings = json!({ "https": ":8443", "acme": { "accept_terms": true, "profile": "shortlived" } });
        let settings = serde_json::from_value(settings).expect("the keys are known");
        let mut service: Service = serde_json::from_value(service).expect("the keys are known");
        assert_eq!(service.problems("web"), []);
        service.complete(&settings);
        assert_eq!(service.problems("web"), []);
        let once = service.clone();
        service.complete(&settings);
        assert_eq!(service, once);
        json!(service)
    }

    #[test]
    fn a_site_takes_from_the_proxy_only_what_it_leaves_out() {
        let acme = json!({ "domains": ["a.test"], "accept_terms": true, "profile": "shortlived" });
        let whole = json!({
            "hosts": "a.test", "listen": [":8443"], "listen_plain": [":80"], "tls": { "acme": acme },
            "rules": { "redirect_to_https": 8443 },
        });
        assert_eq!(completed(json!({ "hosts": "a.test" })), whole);
        let own_ca = json!({ "domains": ["a.test"], "directory": "https://ca.test/" });
        let files = json!({ "certificates": [{ "cert": "a", "key": "b" }] });
        for complete in [
            json!({ "hosts": "a.test", "listen": [":80"] }),
            json!({ "hosts": "a.test", "listen": [":1"], "tls": { "acme": own_ca } }),
            json!({ "hosts": "a.test", "listen": [":1"], "tls": files }),
            json!({ "listen": [":1"], "tls": { "acme": { "domains": ["a.test"], "accept_terms": true } } }),
        ] {
            assert_eq!(completed(complete.clone()), complete);
        }
    }

    #[test]
    fn a_name_wins_over_wildcards_and_a_long_wildcard_over_a_short_one() {
        let mut hosts = Hosts::default();
        for host in ["*.test", "*.A.test", "b.a.test"] {
            hosts.insert(host, host);
        }
        for (name, site) in [
            ("B.a.test", Some("b.a.test")),
            ("c.b.a.test", Some("*.A.test")),
            ("a.test", Some("*.test")),
            ("test", None),
            (".test", None),
            ("", None),
        ] {
            assert_eq!(hosts.find(name.as_bytes()).copied(), site, "{name}");
        }
    }
}
