//! A service: where clients reach it, and how their requests get to its targets.
//!
//! A setting that could have no effect is refused, because its author expects something that would not happen. `effect` finds those
//! that depend on other services, and those that are only warned of.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_timing::duration;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::rules::{Matched, Rules};
use crate::text::{is_default, is_token, one_or_more, words};
use crate::{
    Affinity, Agent, Health, Key, ListenAddress, Network, Outliers, Policy, Problem, Queue, Route, Target, TargetTls,
    Timeouts, Tls, WEIGHT_MAX, check_name, split_address,
};

/// The most targets of one service.
pub const TARGETS_MAX: usize = 10_000;
/// The most routes of one service. A request is compared with them one by one.
const ROUTES_MAX: usize = 1_000;
const LISTEN_ADDRESSES_MAX: usize = 16;
const GROUPS_MAX: usize = 16;
const TRUSTED_PROXIES_MAX: usize = 1_000;
const RETRIES_MAX: u32 = 10;

/// One service.
#[derive(Serialize, Deserialize, Clone, PartialEq, Debug, Default, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Service {
    /// Names like `example.com` or `*.example.com`, which make it [a site](../proxy/sites.md) that shares its ports. Default: none.
    #[serde(with = "one_or_more", skip_serializing_if = "is_default")]
    #[schemars(with = "quorate_schema::OneOrMore<String>")]
    pub hosts: Vec<String>,
    /// An address or a list; without one, only a route or DNS leads to the service. Default: none; for a site, the proxy's `https`.
    #[serde(deserialize_with = "ListenAddress::one_or_more", skip_serializing_if = "is_default")]
    #[schemars(with = "quorate_schema::OneOrMore<String>")]
    pub listen: Vec<ListenAddress>,
    /// Further addresses without TLS, for an HTTP service that has TLS. Default: none; for a site without `listen`, the proxy's `http`.
    #[serde(deserialize_with = "ListenAddress::one_or_more", skip_serializing_if = "is_default")]
    #[schemars(with = "quorate_schema::OneOrMore<String>")]
    pub listen_plain: Vec<ListenAddress>,
    /// `http` (HTTP/1.1 and HTTP/2), `http2` (only HTTP/2), `tcp` or `udp`. Default: `"http"`.
    #[serde(skip_serializing_if = "is_default")]
    pub protocol: Protocol,
    /// Each connection must begin with a PROXY header, v1 or v2. Default: `false`.
    #[serde(skip_serializing_if = "is_default")]
    pub accept_proxy_protocol: bool,
    /// TLS towards clients.
    #[serde(skip_serializing_if = "is_default")]
    pub tls: Option<Tls>,
    /// The first route that matches wins, and a request without one goes to the targets. See [Routes and rules](../proxy/rules.md), and for TCP
    /// [Routing by SNI](../proxy/transport.md#routing-by-sni).
    #[serde(skip_serializing_if = "is_default")]
    pub routes: Vec<Route>,
    /// What is done with each request that comes to this service, directly or by a route.
    #[serde(skip_serializing_if = "is_default")]
    pub rules: Rules,
    /// A list of `"host:port"`, `"unix:/path"`, or tables with the keys of a target. Default: none.
    #[serde(skip_serializing_if = "is_default")]
    #[schemars(with = "Vec<quorate_schema::Either<String, Target>>")]
    pub targets: Vec<Target>,
    /// Only the target that leads [this election](../proxy/elections.md) gets requests; needs a cluster. Default: none.
    #[serde(skip_serializing_if = "is_default")]
    pub election: Option<String>,
    /// How a target is chosen. Default: `round-robin`.
    #[serde(skip_serializing_if = "is_default")]
    pub policy: Policy,
    /// What the policy `hash` hashes: `client`, `path`, `header:NAME` or `cookie:NAME`. Default: `client`.
    #[serde(skip_serializing_if = "is_default")]
    pub hash_by: Option<Key>,
    /// Weights like `{ stable = 90, canary = 10 }`; they must name the group of each target. Default: none.
    #[serde(skip_serializing_if = "is_default")]
    pub groups: BTreeMap<String, u32>,
    /// What keeps a client in its group: `cookie:NAME`, `header:NAME`, `client` or `path`. Default: none.
    #[serde(skip_serializing_if = "is_default")]
    pub sticky: Option<Key>,
    /// What keeps a client with [its target](../proxy/balancing.md#affinity): `cookie:NAME`, `client`, `header:NAME` or `app-cookie:NAME`.
    /// Default: none.
    #[serde(skip_serializing_if = "is_default")]
    pub affinity: Option<Affinity>,
    /// `SameSite` of the cookies that `sticky` and `affinity` set: `lax`, `strict` or `none`. Default: `lax`.
    #[serde(skip_serializing_if = "is_default")]
    pub cookie_same_site: SameSite,
    /// Requests or connections in flight from one proxy to each target. Default: no limit.
    #[serde(skip_serializing_if = "is_default")]
    pub connections_max: Option<u32>,
    /// Where requests wait while all targets are at their limit; length 0 refuses at once.
    #[serde(skip_serializing_if = "is_default")]
    pub queue: Queue,
    /// When failing targets are left out.
    #[serde(skip_serializing_if = "is_default")]
    pub outliers: Outliers,
    /// Which backups stand in: `all`, or only the `first` that works. Default: `all`.
    #[serde(skip_serializing_if = "is_default")]
    pub backups: Backups,
    /// How long a new or recovered target takes to reach its weight. Default: `"0s"`.
    #[serde(with = "duration::stored", skip_serializing_if = "is_default")]
    #[schemars(with = "String")]
    pub slow_start: Duration,
    /// The active health check.
    #[serde(skip_serializing_if = "is_default")]
    pub health: Option<Health>,
    /// [ends what is in flight](../proxy/targets.md#failover-of-a-database) to a target that its check marks down; a target gets nothing before
    /// its first check. Default: `false`.
    #[serde(skip_serializing_if = "is_default")]
    pub close_on_down: bool,
    /// The agent that tells a target's limit and readiness.
    #[serde(skip_serializing_if = "is_default")]
    pub agent: Option<Agent>,
    /// What the targets of an HTTP service speak; gRPC needs `http2`. Default: `http1`.
    #[serde(skip_serializing_if = "is_default")]
    pub target_protocol: TargetProtocol,
    /// TLS towards targets.
    #[serde(skip_serializing_if = "is_default")]
    pub target_tls: Option<TargetTls>,
    /// The version of the PROXY header that tells targets the client's address. Default: none.
    #[serde(skip_serializing_if = "is_default")]
    pub send_proxy_protocol: Option<ProxyProtocol>,
    /// Networks like `"10.0.0.0/8"` whose forwarding headers and request ids are kept. Default: none.
    #[serde(skip_serializing_if = "is_default")]
    pub trusted_proxies: Vec<Network>,
    /// Where those proxies [name the client](../proxy/http.md#behind-another-proxy). Default: `X-Forwarded-For`, `Forwarded` or `X-Real-IP`.
    #[serde(skip_serializing_if = "is_default")]
    pub client_address_header: Option<String>,
    /// How often a request is sent again where that is safe, up to 10. Default: `2`.
    #[serde(skip_serializing_if = "is_default")]
    pub retries: Retries,
    /// Statuses, like `[502, 503]`, after which an idempotent request without a body is sent again. Default: none.
    #[serde(skip_serializing_if = "is_default")]
    pub retry_statuses: Vec<u16>,
    /// How long each phase may take.
    #[serde(skip_serializing_if = "is_default")]
    pub timeouts: Timeouts,
    /// Guards that [`quorate proxy import`](../migrate/haproxy-nginx.md) could not translate. The service does not load while it has any.
    #[serde(skip_serializing_if = "is_default")]
    pub undecided: Vec<String>,
}

impl Service {
    /// What is wrong with the service of this name, at most once for each key. [`crate::Catalog::problems`] adds what is wrong between
    /// services.
    pub fn problems(&self, name: &str) -> Vec<Problem> {
        let checks = [
            ("", check_name(name)),
            ("undecided", self.check_undecided()),
            ("hosts", self.check_hosts()),
            ("listen", self.check_listen()),
            ("listen_plain", self.check_listen_plain()),
            ("tls", self.tls.as_ref().map_or(Ok(()), |tls| tls.check(self))),
            (
                "routes",
                at_most(self.routes.len(), ROUTES_MAX)
                    .and_then(|()| Route::check_all(&self.routes))
                    .and_then(|()| self.check_sni_routes()),
            ),
            ("rules", self.rules.check(Matched::default()).and_then(|()| self.check_skips())),
            ("routes", crate::effect::check_shadows(&self.routes[..self.routes.len().min(ROUTES_MAX)])),
            ("targets", self.check_targets()),
            ("hash_by", refuse(self.hash_by.is_some() && self.policy != Policy::Hash, "it needs policy = \"hash\"")),
            ("groups", self.check_groups()),
            ("election", crate::election::check(self)),
            ("affinity", self.check_affinity()),
            ("close_on_down", refuse(self.close_on_down && self.health.is_none(), "it needs a check: add `health`")),
            (
                "connections_max",
                refuse(self.connections_max == Some(0), "write at least 1, or leave it out for no limit"),
            ),
            ("queue", self.queue.check()),
            ("outliers", self.outliers.check()),
            ("health", self.health.as_ref().map_or(Ok(()), Health::check)),
            ("agent", self.agent.as_ref().map_or(Ok(()), Agent::check)),
            ("target_tls", self.target_tls.as_ref().map_or(Ok(()), TargetTls::check)),
            ("trusted_proxies", at_most(self.trusted_proxies.len(), TRUSTED_PROXIES_MAX)),
            ("client_address_header", self.check_client_address_header()),
            ("retries", at_most(self.retries.0 as usize, RETRIES_MAX as usize)),
            ("retry_statuses", self.check_retry_statuses()),
            ("timeouts", self.timeouts.check()),
        ];
        let wrong = checks.into_iter().filter_map(|(key, check)| Some(Problem::new(name, key, check.err()?)));
        let why = format!("it has no effect with protocol = \"{}\": remove it, or change the protocol", self.protocol);
        wrong.chain(self.keys_of_other_protocols().map(|key| Problem::new(name, key, &why))).collect()
    }

    fn check_undecided(&self) -> Result<(), String> {
        let Some(guard) = self.undecided.first() else { return Ok(()) };
        Err(format!(
            "{guard:?} is not translated: write a rule for it or decide to do without, then remove it from this list"
        ))
    }

    fn check_listen(&self) -> Result<(), String> {
        let all = [&self.listen[..], &self.listen_plain].concat();
        at_most(all.len(), LISTEN_ADDRESSES_MAX)?;
        for (at, address) in all.iter().enumerate() {
            if let Some(other) = all[..at].iter().find(|other| other.overlaps(*address)) {
                return Err(format!("{other} and {address} overlap: remove one of them"));
            }
        }
        Ok(())
    }

    fn check_listen_plain(&self) -> Result<(), String> {
        let has_tls = if self.listen.is_empty() { self.is_site() } else { self.tls.is_some() };
        refuse(
            !self.listen_plain.is_empty() && !has_tls,
            "it needs `listen` with `tls`: move its addresses to `listen`",
        )
    }

    fn check_targets(&self) -> Result<(), String> {
        at_most(self.targets.len(), TARGETS_MAX)?;
        let mut addresses = BTreeSet::new();
        for target in &self.targets {
            let address = &target.address;
            target.check()?;
            if !addresses.insert(address) {
                return Err(format!("{address} is there twice: list it once, with a larger weight"));
            }
            self.check_fit(target)?;
        }
        Ok(())
    }

    /// Whether a target, which is valid by itself, can be one of this service.
    pub(crate) fn check_fit(&self, target: &Target) -> Result<(), String> {
        let (address, group) = (&target.address, target.group());
        if !self.groups.is_empty() && !self.groups.contains_key(group) {
            return Err(format!("{address} is in the group {group}, which has no weight: add {group} to `groups`"));
        }
        // One client would go round in a circle until it has used up the connections of all services.
        if self.listens_at(address) {
            return Err(format!("{address} is where this service listens: give the address of a server"));
        }
        target.check_way(self)
    }

    /// Whether a target's address leads to this service on every machine.
    fn listens_at(&self, address: &str) -> bool {
        let Ok((_, port)) = split_address(address) else { return false };
        self.addresses().filter(|(own, _)| own.port == port).any(|(own, _)| {
            address.parse::<ListenAddress>().is_ok_and(|target| {
                own == target || own.overlaps(target) && target.ip.is_some_and(|ip| ip.is_loopback())
            })
        })
    }

    fn check_client_address_header(&self) -> Result<(), String> {
        let Some(name) = &self.client_address_header else { return Ok(()) };
        refuse(!is_token(name), "write the name of a header, like X-Real-IP")?;
        refuse(self.trusted_proxies.is_empty(), "it is believed only from trusted_proxies: list them")
    }

    fn check_retry_statuses(&self) -> Result<(), String> {
        refuse(
            self.retry_statuses.iter().any(|status| !(400..600).contains(status)),
            "write statuses from 400 to 599",
        )?;
        refuse(!self.retry_statuses.is_empty() && self.retries.0 == 0, "it has no effect with retries = 0")
    }

    fn check_groups(&self) -> Result<(), String> {
        at_most(self.groups.len(), GROUPS_MAX)?;
        for (group, weight) in &self.groups {
            check_name(group)?;
            if *weight > WEIGHT_MAX {
                return Err(format!("the weight of {group} is too large: write at most {WEIGHT_MAX}"));
            }
        }
        let are_all_zero = self.groups.values().max() == Some(&0);
        refuse(are_all_zero, "every weight is 0: give at least one group a weight")
    }

    fn keys_of_other_protocols(&self) -> impl Iterator<Item = &'static str> {
        let (is_layer_4, is_udp) = (!self.protocol.is_http(), self.protocol == Protocol::Udp);
        let reads_requests = |key: &Option<Key>| key.as_ref().is_some_and(|key| *key != Key::Client);
        let keys = [
            ("hosts", is_layer_4 && self.is_site()),
            ("listen_plain", is_layer_4 && !self.listen_plain.is_empty()),
            ("routes", is_udp && !self.routes.is_empty()),
            ("rules", is_layer_4 && self.rules.needs_http()),
            ("hash_by", is_layer_4 && reads_requests(&self.hash_by)),
            ("sticky", is_layer_4 && reads_requests(&self.sticky)),
            ("target_protocol", is_layer_4 && !is_default(&self.target_protocol)),
            ("trusted_proxies", is_layer_4 && !self.trusted_proxies.is_empty()),
            ("retry_statuses", is_layer_4 && !self.retry_statuses.is_empty()),
            ("cookie_same_site", is_layer_4 && !is_default(&self.cookie_same_site)),
            ("tls", is_udp && self.tls.is_some()),
            ("target_tls", is_udp && self.target_tls.is_some()),
            ("accept_proxy_protocol", is_udp && self.accept_proxy_protocol),
            ("send_proxy_protocol", is_udp && self.send_proxy_protocol.is_some()),
        ];
        keys.into_iter().filter_map(|(key, is_wrong)| is_wrong.then_some(key))
    }
}

/// How often a request is sent again. 0 to 10. Default: 2.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug, JsonSchema)]
#[serde(transparent)]
pub struct Retries(pub u32);

impl Default for Retries {
    fn default() -> Self {
        Self(2)
    }
}

/// Which backups stand in for the other targets.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Backups {
    /// All that work.
    #[default]
    All,
    /// Only the first that works.
    First,
}
words!(Backups { All = "all", First = "first" });

/// With which requests from other sites a browser sends a cookie.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum SameSite {
    /// When a link is followed.
    #[default]
    Lax,
    /// With none.
    Strict,
    /// With all. Browsers take such a cookie only over HTTPS.
    None,
}
words!(SameSite { Lax = "lax", Strict = "strict", None = "none" });

/// What clients speak.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Protocol {
    /// HTTP/1.1 and HTTP/2.
    #[default]
    Http,
    /// Only HTTP/2.
    Http2,
    /// Anything over TCP.
    Tcp,
    /// Datagrams.
    Udp,
}
words!(Protocol { Http = "http", Http2 = "http2", Tcp = "tcp", Udp = "udp" });

impl Protocol {
    /// Whether the proxy reads requests.
    pub fn is_http(self) -> bool {
        matches!(self, Self::Http | Self::Http2)
    }
}

/// What the targets of an HTTP service speak.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub enum TargetProtocol {
    /// HTTP/1.1.
    #[default]
    Http1,
    /// HTTP/2, which gRPC needs.
    Http2,
}
words!(TargetProtocol { Http1 = "http1", Http2 = "http2" });

/// A version of the PROXY protocol.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum ProxyProtocol {
    /// A line of text.
    V1,
    /// A binary header.
    V2,
}
words!(ProxyProtocol { V1 = "v1", V2 = "v2" });

fn refuse(is_wrong: bool, why: &str) -> Result<(), String> {
    if is_wrong { Err(why.to_owned()) } else { Ok(()) }
}

fn at_most(count: usize, count_max: usize) -> Result<(), String> {
    if count > count_max { Err(format!("{count} are too many: at most {count_max} are allowed")) } else { Ok(()) }
}
