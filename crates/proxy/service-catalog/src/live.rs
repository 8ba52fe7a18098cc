//! Live figures of a service: what all proxies counted between two of their reports.
//!
//! Proxies only count upwards, and whoever asks takes the difference. So any number of people can watch, each over a time of their own,
//! and nothing is written to the cluster. Histograms are added before a percentile is read, since percentiles cannot be averaged.

use std::collections::BTreeMap;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::CertificateReport;
use crate::report::{Counts, ServiceReport};

/// The environment variable with the token that `/report` demands.
pub const TOKEN_VARIABLE: &str = "QUORATE_REPORT_TOKEN";

/// A proxy's answer to `GET /report`.
#[derive(Serialize, Deserialize, Clone, Debug, Default, JsonSchema)]
#[serde(default)]
pub struct ProxyReport {
    /// A random name of the process. Counters of two processes cannot be subtracted.
    pub instance: String,
    /// The services that were asked for.
    pub services: BTreeMap<String, ServedReport>,
    /// What is wrong with them, or with the proxy.
    pub problems: Vec<String>,
}

/// One service in a [`ProxyReport`].
#[derive(Serialize, Deserialize, Clone, Debug, Default, JsonSchema)]
#[serde(default)]
pub struct ServedReport {
    /// The weights of its groups.
    pub weights: BTreeMap<String, u32>,
    /// Whether clients stay in their group.
    pub is_sticky: bool,
    /// Its counters.
    pub counters: ServiceReport,
    /// The certificate that the proxy orders for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate: Option<CertificateReport>,
}

/// What happened within some time, at all proxies together.
#[derive(Clone, Debug, Default)]
pub struct Window {
    /// How long that time is.
    pub length: Duration,
    /// By the address of the target.
    pub targets: BTreeMap<String, Counts>,
    /// By the address of a target that is a name, and then by each address of that name.
    pub addresses: BTreeMap<String, BTreeMap<String, Counts>>,
    /// By the name of the group.
    pub groups: BTreeMap<String, Counts>,
    /// Requests that reached no target, because there was none or the queue refused them.
    pub refused: u64,
}

impl Window {
    /// Adds what one process counted between two reports.
    pub fn add(&mut self, earlier: &ServiceReport, later: &ServiceReport) {
        let before: BTreeMap<_, _> = earlier.targets.iter().map(|target| (&target.address, target)).collect();
        for target in &later.targets {
            let before = before.get(&target.address);
            let grown = growth(before.map(|before| &before.counts), &target.counts);
            self.targets.entry(target.address.clone()).or_default().merge(&grown);
            let parts = before.iter().flat_map(|before| &before.addresses);
            let parts: BTreeMap<_, _> = parts.map(|part| (&part.address, &part.counts)).collect();
            for part in &target.addresses {
                let grown = growth(parts.get(&part.address).copied(), &part.counts);
                let of_name = self.addresses.entry(target.address.clone()).or_default();
                of_name.entry(part.address.clone()).or_default().merge(&grown);
            }
        }
        for (name, counts) in &later.groups {
            self.groups.entry(name.clone()).or_default().merge(&growth(earlier.groups.get(name), counts));
        }
        let refused = |report: &ServiceReport| {
            report.refused_full.saturating_add(report.refused_timed_out).saturating_add(report.refused_no_target)
        };
        self.refused = self.refused.saturating_add(refused(later).saturating_sub(refused(earlier)));
    }
}

fn growth(earlier: Option<&Counts>, later: &Counts) -> Counts {
    earlier.map_or_else(|| later.clone(), |earlier| later.since(earlier))
}
