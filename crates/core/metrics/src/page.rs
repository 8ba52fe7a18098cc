//! The values of one scrape.

use std::collections::BTreeMap;
use std::sync::Arc;

use prometheus_client::metrics::MetricType;

use crate::{Distribution, Value};

/// Names and values. The samples of one target or keyspace share them.
type Labels = Arc<[(&'static str, String)]>;

/// The values of one scrape. They may be added in any order: the samples of one name end up together, as Prometheus requires.
#[derive(Debug, Default)]
pub struct Page {
    pub(crate) families: BTreeMap<&'static str, Family>,
    /// The labels of the samples that are being added.
    labels: Labels,
}

/// The samples of one name.
#[derive(Debug)]
pub(crate) struct Family {
    pub help: &'static str,
    pub kind: MetricType,
    pub samples: Vec<(Labels, Sample)>,
}

#[derive(Clone, Debug)]
pub(crate) enum Sample {
    Number(Value),
    Distribution(Distribution),
}

impl Page {
    /// Adds a value that only grows. `name` is shown as it is, so it brings its own `_total`.
    pub fn counter(&mut self, name: &'static str, help: &'static str, value: impl Into<Value>) {
        self.add(name, help, MetricType::Counter, Sample::Number(value.into()));
    }

    /// Adds a value that goes up and down.
    pub fn gauge(&mut self, name: &'static str, help: &'static str, value: impl Into<Value>) {
        self.add(name, help, MetricType::Gauge, Sample::Number(value.into()));
    }

    /// Adds a histogram.
    pub fn histogram(&mut self, name: &'static str, help: &'static str, distribution: Distribution) {
        self.add(name, help, MetricType::Histogram, Sample::Distribution(distribution));
    }

    /// Gives further labels to all that `fill` adds. Their values may be any text.
    pub fn labelled(&mut self, labels: &[(&'static str, &str)], fill: impl FnOnce(&mut Self)) {
        let outer = self.extend_labels(labels);
        fill(self);
        self.labels = outer;
    }

    /// Adds the names of all that `fill` adds, with help and type, and no samples. So a name is shown also while nothing has it.
    pub fn headings(&mut self, fill: impl FnOnce(&mut Self)) {
        let mut example = Self::default();
        fill(&mut example);
        for (name, family) in example.families {
            self.families.entry(name).or_insert(Family { samples: Vec::new(), ..family });
        }
    }

    /// Adds all samples of another page.
    pub fn append(&mut self, other: &Self) {
        for (name, family) in &other.families {
            for (labels, sample) in &family.samples {
                let labels: Vec<_> = labels.iter().map(|(label, text)| (*label, text.as_str())).collect();
                self.labelled(&labels, |page| page.add(name, family.help, family.kind, sample.clone()));
            }
        }
    }

    /// The first value of a counter or gauge.
    #[must_use]
    pub fn value(&self, name: &str) -> Option<Value> {
        match self.families.get(name)?.samples.first()? {
            (_, Sample::Number(value)) => Some(*value),
            (_, Sample::Distribution(_)) => None,
        }
    }

    fn add(&mut self, name: &'static str, help: &'static str, kind: MetricType, sample: Sample) {
        let family = self.families.entry(name).or_insert(Family { help, kind, samples: Vec::new() });
        family.samples.push((Arc::clone(&self.labels), sample));
    }

    /// Returns the labels from before.
    fn extend_labels(&mut self, more: &[(&'static str, &str)]) -> Labels {
        let more = more.iter().map(|(label, text)| (*label, (*text).to_owned()));
        let all = self.labels.iter().cloned().chain(more).collect();
        std::mem::replace(&mut self.labels, all)
    }
}
