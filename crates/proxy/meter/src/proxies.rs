//! Which proxies run, and how a list shows them.

use std::collections::BTreeMap;

use quorate_service_catalog::live::TOKEN_VARIABLE;
use quorate_service_catalog::stored::{PROXIES_PREFIX, RunningProxy};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Sample;

/// The most proxies that are asked.
pub const PROXIES_MAX: u16 = 1_000;
/// The longest value of a proxy's key. A longer one is ignored.
const REGISTRATION_BYTES_MAX: usize = 4 << 10;

/// Proxies by name.
pub type Proxies = BTreeMap<String, RunningProxy>;

/// The name of this machine.
#[must_use]
pub fn host() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Proxies that the user names by their admin addresses.
#[must_use]
pub fn named(addresses: &[String]) -> Proxies {
    let token = std::env::var(TOKEN_VARIABLE).unwrap_or_default();
    let proxy = |admin: &String| RunningProxy { host: host(), admin: admin.clone(), token: token.clone(), taken: None };
    addresses.iter().map(|admin| (admin.clone(), proxy(admin))).collect()
}

/// The proxies that these keys and values name, oldest first. Of two at one address, the newer has taken over from the older.
pub fn registered<'a>(keys: impl Iterator<Item = (&'a [u8], &'a [u8])>) -> Proxies {
    let fitting = keys.filter(|(key, value)| key.len() + value.len() <= REGISTRATION_BYTES_MAX);
    let by_address = fitting.filter_map(|(key, value)| {
        let proxy: RunningProxy = serde_json::from_slice(value).ok()?;
        let name = String::from_utf8_lossy(key.strip_prefix(PROXIES_PREFIX.as_bytes())?).into_owned();
        Some(((proxy.host.clone(), proxy.admin.clone()), (name, proxy)))
    });
    by_address.collect::<BTreeMap<_, _>>().into_values().collect()
}

/// The answer to `GET /v1/proxies`.
#[derive(Serialize, Deserialize, Debug, Default, JsonSchema)]
pub struct ProxyList {
    /// Some proxies, by name.
    pub proxies: Vec<ProxyRow>,
    /// The path of the next page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// A proxy as it is shown. Its registration also has the token of its reports, which is a secret.
#[derive(Serialize, Deserialize, Debug, JsonSchema)]
pub struct ProxyRow {
    /// The end of its key.
    pub name: String,
    /// See [`RunningProxy::host`].
    pub host: String,
    /// See [`RunningProxy::admin`].
    pub admin: String,
    /// Whether it gave a report. If not, its one problem says why.
    pub answers: bool,
    /// The names of the services that it serves.
    pub services: Vec<String>,
    /// What is wrong with them, or with the proxy.
    pub problems: Vec<String>,
}

impl ProxyRow {
    /// A row for each of these proxies that the sample has asked.
    pub fn of<'a>(proxies: &'a Proxies, sample: &'a Sample) -> impl Iterator<Item = Self> {
        proxies.iter().filter_map(|(name, proxy)| {
            let report = sample.reports.get(name)?;
            let (services, problems) = match report {
                Ok(report) => (report.services.keys().cloned().collect(), report.problems.clone()),
                Err(why) => (Vec::new(), vec![why.clone()]),
            };
            let (host, admin) = (proxy.host.clone(), proxy.admin.clone());
            Some(Self { name: name.clone(), host, admin, answers: report.is_ok(), services, problems })
        })
    }
}
