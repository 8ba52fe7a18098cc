//! What two groups have counted with one set of weights. A workflow carries it from one call to the next, so it survives the node that
//! measured it, and it is as small with a thousand proxies as with one.
//!
//! | what happens | the tally |
//! |--------------|-----------|
//! | a proxy still has other weights | leaves it out until it has caught up, so no request of an earlier step counts |
//! | a proxy misses a sample | gets its requests with the next |
//! | a proxy dies, or starts | keeps what it had counted, and counts a process from its first report on |
//! | the node dies | is as the last call returned it. The next call begins with a sample of its own |
//!
//! What is lost is lost for both groups alike.
//!
//! Rejected: a mark with the counters of each process, from which a later call subtracts. It grows with the number of proxies, and the
//! errors that a proxy has seen would die with it.

use std::collections::{BTreeMap, BTreeSet};
use std::slice;

use quorate_meter::Sample;
use quorate_service_catalog::live::Window;
use quorate_service_catalog::report::{Counts, ServiceReport, TargetReport, TargetState};
use serde::{Deserialize, Serialize};

use crate::proxies::works;
use crate::{Groups, divide_alike};

/// How many failing targets of a group are remembered.
const FAILING_MAX: usize = 256;

/// See the module. Running executions store it, so a later release must read it.
#[derive(Serialize, Deserialize, Default, Debug)]
#[serde(default)]
pub(crate) struct Tally {
    pub weights: Groups,
    /// How long the calls have taken, and for how much of that time some proxy was counted.
    pub elapsed_ms: u64,
    pub measured_ms: u64,
    pub group: Side,
    pub baseline: Side,
}

/// One of the two groups.
#[derive(Serialize, Deserialize, Default, Debug)]
#[serde(default)]
pub(crate) struct Side {
    pub name: String,
    pub counts: Counts,
    /// The targets that some proxy has ejected or found down. They get few requests, so their errors hardly show in the counts.
    pub failing: BTreeSet<String>,
    /// The most targets that it has had.
    pub target_count: usize,
    /// Whether the proxies that were counted last have no working target of it.
    pub is_deserted: bool,
}

/// The last counters of each process, within one call.
pub(crate) type Marks = BTreeMap<String, ServiceReport>;

impl Tally {
    /// Goes on with `earlier` if that is about the same groups and weights.
    pub fn resumed(earlier: Option<Self>, weights: &Groups, group: &str, baseline: &str) -> Self {
        let side = |name: &str| Side { name: name.to_owned(), ..Side::default() };
        let is_same =
            |it: &Self| divide_alike(&it.weights, weights) && it.group.name == group && it.baseline.name == baseline;
        let empty =
            || Self { weights: weights.clone(), group: side(group), baseline: side(baseline), ..Self::default() };
        earlier.filter(is_same).unwrap_or_else(empty)
    }

    /// Adds what the proxies have counted since `marks`, in about `millis`, and moves the marks. Returns how many have these weights.
    pub fn add(&mut self, service: &str, sample: &Sample, marks: &mut Marks, millis: u64) -> usize {
        let (mut window, mut has_measured, mut current) = (Window::default(), false, Vec::new());
        for (instance, served) in sample.served(service) {
            if !divide_alike(&served.weights, &self.weights) {
                marks.remove(instance);
                continue;
            }
            let mark = marks.insert(instance.to_owned(), served.counters.clone());
            if let Some(mark) = &mark {
                window.add(mark, &served.counters);
                has_measured = true;
            }
            self.group.note_targets(&served.counters, mark.as_ref());
            self.baseline.note_targets(&served.counters, mark.as_ref());
            current.push(&served.counters);
        }
        for side in [&mut self.group, &mut self.baseline] {
            side.counts.merge(&window.groups.remove(&side.name).unwrap_or_default());
            let own = Vec::from_iter(current.iter().flat_map(|report| servers(report, &side.name)));
            let awaits_trial =
                |target: &TargetReport| target.state == TargetState::Ejected && !side.failing.contains(&target.address);
            let is_served = own.into_iter().any(|target| works(target) || awaits_trial(target));
            side.is_deserted = !current.is_empty() && !is_served;
        }
        // Processes that have ended must not pile up in a long call.
        if marks.len() > 2 * sample.reports.len() {
            let served = sample.served(service);
            marks.retain(|instance, _| served.contains_key(&**instance));
        }
        self.elapsed_ms = self.elapsed_ms.saturating_add(millis);
        self.measured_ms = self.measured_ms.saturating_add(if has_measured { millis } else { 0 });
        current.len()
    }
}

impl Side {
    fn note_targets(&mut self, report: &ServiceReport, mark: Option<&ServiceReport>) {
        let earlier = mark.into_iter().flat_map(|mark| servers(mark, &self.name));
        let earlier: BTreeMap<_, _> = earlier.map(|target| (&target.address, target)).collect();
        let own = servers(report, &self.name);
        self.target_count = self.target_count.max(own.len());
        for target in own {
            // An ejection can begin and end between two samples. One from a time without a weight lasts until a trial succeeds.
            let is_ejected = earlier.get(&target.address).is_some_and(|before| {
                let has_failed_again =
                    target.state == TargetState::Ejected && target.counts.errors > before.counts.errors;
                target.ejections > before.ejections || has_failed_again
            });
            let fails = is_ejected || target.state == TargetState::Down;
            if fails && self.failing.len() < FAILING_MAX {
                self.failing.insert(target.address.clone());
            }
        }
    }

    /// The share of its targets that have failed.
    pub fn failing_share(&self) -> f64 {
        self.failing.len() as f64 / self.target_count.max(1) as f64
    }
}

/// The targets of a group, with the addresses of a name in its place: a name has the best of their states, which would hide a bad one.
fn servers<'r>(report: &'r ServiceReport, group: &str) -> Vec<&'r TargetReport> {
    let each = |target: &'r TargetReport| {
        if target.addresses.is_empty() { slice::from_ref(target) } else { &target.addresses[..] }
    };
    report.targets.iter().filter(|target| target.group == group).flat_map(each).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tokio::time::Instant;

    use super::*;

    /// Each proxy with its process, its weight of the canary, the canary's requests, and how often its target was ejected.
    fn sample(proxies: &[(&str, u32, u64, u64)]) -> Sample {
        let report = |&(instance, weight, requests, ejections): &(&str, u32, u64, u64)| {
            let target = json!({ "address": "a:1", "group": "canary", "weight": 1, "ejections": ejections });
            let counters = json!({ "groups": { "canary": { "requests": requests } }, "targets": [target] });
            let web = json!({ "weights": { "default": 9, "canary": weight }, "counters": counters });
            let report = serde_json::from_value(json!({ "instance": instance, "services": { "web": web } }));
            (instance.to_owned(), report.map_err(|error| error.to_string()))
        };
        Sample { at: Instant::now(), reports: proxies.iter().map(report).collect() }
    }

    fn weights(canary: u32) -> Groups {
        [("default".to_owned(), 9), ("canary".to_owned(), canary)].into()
    }

    #[test]
    fn only_requests_with_the_present_weights_count_whichever_process_dies() {
        let (mut tally, mut marks) = (Tally::resumed(None, &weights(2), "canary", "default"), Marks::new());
        let mut add = |proxies: &[_]| {
            tally.add("web", &sample(proxies), &mut marks, 1000);
            tally.group.counts.requests
        };
        assert_eq!(add(&[("a", 2, 500, 0), ("b", 1, 500, 0)]), 0, "these are of an earlier step");
        assert_eq!(add(&[("a", 2, 510, 0), ("b", 2, 600, 0)]), 10, "b had other weights");
        assert_eq!(add(&[("b", 2, 601, 0)]), 11);
        assert_eq!(add(&[("a", 2, 530, 0), ("c", 2, 7, 0)]), 31, "a has only missed a sample, and b has died");
        assert_eq!(add(&[]), 31);
        assert_eq!((tally.elapsed_ms, tally.measured_ms, tally.group.is_deserted), (5000, 3000, false));

        let carried = || serde_json::from_value(json!(tally)).ok();
        assert_eq!(Tally::resumed(carried(), &weights(2), "canary", "default").group.counts.requests, 31);
        assert_eq!(Tally::resumed(carried(), &weights(3), "canary", "default").group.counts.requests, 0);
    }

    #[test]
    fn an_ejection_between_two_samples_is_noticed_and_an_earlier_one_is_not() {
        let (mut tally, mut marks) = (Tally::resumed(None, &weights(2), "canary", "default"), Marks::new());
        for (ejections, failing) in [(4, 0), (4, 0), (5, 1), (5, 1)] {
            tally.add("web", &sample(&[("a", 2, 0, ejections)]), &mut marks, 1000);
            assert_eq!(tally.group.failing.len(), failing);
        }
    }
}
