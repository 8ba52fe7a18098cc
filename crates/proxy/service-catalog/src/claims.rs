//! Which service has which port, and which host on it.
//!
//! | on one address                                           | outcome                                  |
//! |----------------------------------------------------------|------------------------------------------|
//! | sites with different hosts, and one service without any  | they share it                            |
//! | two services without hosts, or two sites with one host   | the second has a problem                 |
//! | they differ in what comes before the host: TLS, PROXY    | the second has a problem                 |
//! | addresses that only overlap, like `:80` and `10.0.0.1:80` | the second has a problem                |

use std::collections::{BTreeMap, HashMap};

use crate::{Layer, ListenAddress, Problem, Protocol, Service};

/// Stands for the host of a service that has none.
const ALL_OTHERS: &str = "";

/// The addresses and hosts that services have got so far.
#[derive(Default)]
pub struct Claims<'a> {
    /// By whether it is UDP, and by the port.
    ports: BTreeMap<(bool, u16), Vec<Claimed<'a>>>,
}

struct Claimed<'a> {
    address: ListenAddress,
    opening: Opening,
    first: &'a str,
    /// The service of each host, which is in lower case.
    hosts: HashMap<String, &'a str>,
}

/// How a connection begins, before its host is known.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Opening {
    layer: Layer,
    has_proxy_header: bool,
    is_http: bool,
}

impl<'a> Claims<'a> {
    /// Gives a service all its addresses and hosts, or none.
    ///
    /// # Errors
    /// When another service has one of them.
    pub fn add(&mut self, name: &'a str, service: &Service) -> Result<(), Problem> {
        let hosts = hosts_of(service);
        for (address, layer) in service.addresses() {
            self.check(name, service, (address, layer), &hosts)?;
        }
        for (address, layer) in service.addresses() {
            self.take(name, service, (address, layer), &hosts);
        }
        Ok(())
    }

    /// Gives a service what it had `before` and still wants, as far as that is free.
    pub(crate) fn keep(&mut self, name: &'a str, service: &Service, before: &Service) {
        let (mut hosts, had) = (hosts_of(service), hosts_of(before));
        hosts.retain(|host| had.contains(host));
        let is_kept = |address| is_udp(before) == is_udp(service) && before.addresses().any(|old| old.0 == address);
        for place in service.addresses().filter(|(address, _)| is_kept(*address)) {
            if self.check(name, service, place, &hosts).is_ok() {
                self.take(name, service, place, &hosts);
            }
        }
    }

    fn check(
        &self,
        name: &str,
        service: &Service,
        (address, layer): (ListenAddress, Layer),
        hosts: &[String],
    ) -> Result<(), Problem> {
        let all = self.ports.get(&(is_udp(service), address.port)).into_iter().flatten();
        for claimed in all.filter(|claimed| claimed.address.overlaps(address)) {
            let (other, taken, opening) = (claimed.first, claimed.address, Opening::of(service, layer));
            let held = hosts.iter().find_map(|host| claimed.hosts.get_key_value(host).filter(|held| *held.1 != name));
            let (key, why) = match held {
                Some((host, other)) if host == ALL_OTHERS => (
                    "listen",
                    format!(
                        "the service {other} already listens on {taken}: choose another port, or give this one `hosts`"
                    ),
                ),
                Some((host, other)) => {
                    ("hosts", format!("the site {other} already has {host}: remove it from one of them"))
                }
                None if taken != address => (
                    "listen",
                    format!(
                        "the service {other} already listens on {taken}: write the same address, or choose another port"
                    ),
                ),
                None if claimed.opening != opening => {
                    let what = claimed.opening.difference(opening);
                    (
                        "listen",
                        format!(
                            "the service {other} already listens on {taken} {what}: do the same, or choose another port"
                        ),
                    )
                }
                None => continue,
            };
            return Err(Problem::new(name, key, why));
        }
        Ok(())
    }

    fn take(&mut self, name: &'a str, service: &Service, (address, layer): (ListenAddress, Layer), hosts: &[String]) {
        let all = self.ports.entry((is_udp(service), address.port)).or_default();
        let at = all.iter().position(|claimed| claimed.address == address).unwrap_or(all.len());
        if at == all.len() {
            all.push(Claimed { address, opening: Opening::of(service, layer), first: name, hosts: HashMap::new() });
        }
        all[at].hosts.extend(hosts.iter().map(|host| (host.clone(), name)));
    }
}

impl Opening {
    fn of(service: &Service, layer: Layer) -> Self {
        Self { layer, has_proxy_header: service.accept_proxy_protocol, is_http: service.protocol.is_http() }
    }

    /// What this one has that `other` lacks.
    fn difference(self, other: Self) -> &'static str {
        match self {
            Self { is_http: true, .. } if !other.is_http => "for HTTP",
            Self { is_http: false, .. } if other.is_http => "with another protocol",
            Self { layer: Layer::Tls, .. } if other.layer == Layer::Plain => "with TLS",
            Self { layer: Layer::Plain, .. } if other.layer == Layer::Tls => "without TLS",
            Self { has_proxy_header: true, .. } => "with accept_proxy_protocol",
            Self { has_proxy_header: false, .. } => "without accept_proxy_protocol",
        }
    }
}

/// Whether connections to two versions of a service begin alike.
pub(crate) fn opens_alike(one: &Service, other: &Service) -> bool {
    let opening = |service: &Service| service.addresses().next().map(|(_, layer)| Opening::of(service, layer));
    opening(one) == opening(other)
}

fn hosts_of(service: &Service) -> Vec<String> {
    if service.is_site() {
        service.hosts.iter().map(|host| host.to_ascii_lowercase()).collect()
    } else {
        vec![ALL_OTHERS.to_owned()]
    }
}

fn is_udp(service: &Service) -> bool {
    service.protocol == Protocol::Udp
}
