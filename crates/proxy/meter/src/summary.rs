//! One service in a list: the sums of its targets.

use std::collections::BTreeMap;

use quorate_service_catalog::live::ServedReport;
use quorate_service_catalog::report::{TargetReport, TargetState};
use quorate_service_catalog::stored::ServiceRow;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;

use crate::{Figures, Meter};

/// See the module.
#[derive(Serialize, Debug, JsonSchema)]
#[schemars(rename = "ServiceSummary")]
pub struct Summary {
    /// Its name.
    pub name: String,
    /// Its hosts, if it is a site.
    pub hosts: Vec<String>,
    /// Where clients connect.
    pub listen: Vec<String>,
    /// What they speak.
    pub protocol: String,
    /// How many routes it has.
    pub routes: usize,
    /// How many groups it has.
    pub groups: usize,
    /// How many targets are stored.
    pub targets: usize,
    /// How many targets are in each state. Where proxies disagree, the worse state counts.
    pub states: BTreeMap<TargetState, usize>,
    /// What they have answered.
    #[serde(flatten)]
    pub figures: Figures,
    /// Requests that reached no target.
    pub refused: u64,
    /// Whether some proxy has no target of it that works. Without any targets, that shows only when requests are refused.
    pub unavailable: bool,
    /// What needs attention most, for people.
    pub trouble: Option<String>,
}

impl Summary {
    /// What `meter` shows of a stored service.
    #[must_use]
    pub fn of(meter: &Meter, stored: &ServiceRow) -> Self {
        let (served, window) = (meter.sample().served(&stored.name), meter.window(&stored.name));
        let mut worst = BTreeMap::<&str, TargetState>::new();
        for target in served.values().flat_map(|served| &served.counters.targets) {
            let state = worst.entry(&target.address).or_default();
            *state = target.state.max(*state);
        }
        let mut states = BTreeMap::new();
        for state in worst.into_values() {
            *states.entry(state).or_default() += 1;
        }
        let list = |key: &str| stored.settings[key].as_array().map(Vec::as_slice).unwrap_or_default();
        let texts = |key: &str| Vec::from_iter(list(key).iter().filter_map(Value::as_str).map(str::to_owned));
        let mut summary = Self {
            name: stored.name.clone(),
            hosts: stored.settings["hosts"].as_str().map_or_else(|| texts("hosts"), |host| vec![host.to_owned()]),
            listen: [texts("listen"), texts("listen_plain")].concat(),
            protocol: stored.settings["protocol"].as_str().unwrap_or("http").to_owned(),
            routes: list("routes").len(),
            groups: stored.settings["groups"].as_object().map_or(0, serde_json::Map::len),
            targets: stored.targets.len(),
            states,
            figures: Figures::of_all(&window),
            refused: window.refused,
            unavailable: served.values().any(|served| is_unavailable(served, window.refused)),
            trouble: None,
        };
        summary.trouble = summary.trouble(meter, stored);
        summary
    }

    fn trouble(&self, meter: &Meter, stored: &ServiceRow) -> Option<String> {
        let reports = || meter.sample().reports.values().flatten();
        let lacking = reports().filter(|report| !report.services.contains_key(&self.name)).count();
        let failing: usize = self.states.range(TargetState::Ejected..).map(|(_, count)| count).sum();
        let targets = meter.sample().served(&self.name).into_values().flat_map(|served| &served.counters.targets);
        let mut addresses = targets.flat_map(|target| &target.addresses);
        if self.unavailable {
            Some("no target works".to_owned())
        } else if !stored.problems.is_empty() {
            Some("its keys have a problem".to_owned())
        } else if meter.sample().served(&self.name).values().any(|served| has_certificate_problem(served)) {
            Some("its certificate has a problem".to_owned())
        } else if lacking > 0 {
            Some(format!("missing at {lacking} of {} proxies", reports().count()))
        } else if self.refused > 0 {
            Some("requests are refused".to_owned())
        } else if failing > 0 {
            Some(if failing == 1 { "a target fails".to_owned() } else { format!("{failing} targets fail") })
        } else if addresses.any(|address| address.state >= TargetState::Ejected) {
            Some("an address of a target fails".to_owned())
        } else {
            None
        }
    }
}

fn has_certificate_problem(served: &ServedReport) -> bool {
    served.certificate.as_ref().is_some_and(|certificate| certificate.problem.is_some())
}

fn is_unavailable(ServedReport { weights, counters, .. }: &ServedReport, refused: u64) -> bool {
    let is_needed = !counters.targets.is_empty() || refused > 0;
    let has_share = |target: &&TargetReport| weights.get(&target.group) != Some(&0);
    is_needed && counters.targets.iter().filter(has_share).all(|target| target.state > TargetState::Unchecked)
}
