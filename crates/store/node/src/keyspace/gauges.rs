//! The metrics of every keyspace but the default one for Prometheus: gauges and histograms, each labelled with the name of its keyspace.
//!
//! A loop sets its values about once a second, and gateways read them, so that neither waits for the other.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quorate_model::Instant;

/// How often the values are set.
const INTERVAL: Duration = Duration::from_secs(1);

/// The help text for the number of a store's sorted runs.
pub(crate) const STORE_RUNS_HELP: &str = "Sorted files of the store that wait to be merged, as of its last checkpoint. More than 20 for long: its disk is too slow, or full.";

/// A gauge: its name, its help text and its value.
pub(super) type Gauge = (&'static str, &'static str, u64);

/// How often a quantity had which value.
#[derive(Debug)]
pub(super) struct Histogram {
    pub name: &'static str,
    /// The help text.
    pub help: &'static str,
    /// Upper bounds in ascending order, each with the number of values up to it.
    pub up_to: Vec<(u64, u64)>,
    /// The number of all values.
    pub count: u64,
    /// The sum of all values.
    pub sum: u64,
}

type Values = (Vec<Gauge>, Vec<Histogram>);

/// The metrics of one keyspace. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Gauges(Arc<Mutex<Values>>);

/// Sets the metrics of one keyspace, from its loop.
#[derive(Debug)]
pub(super) struct GaugeSetter {
    gauges: Gauges,
    due: Instant,
}

impl GaugeSetter {
    pub fn new(gauges: Gauges) -> Self {
        Self { gauges, due: Instant::default() }
    }

    /// Sets the gauges, if that is due.
    pub fn update(&mut self, now: Instant, gauges: impl FnOnce() -> Vec<Gauge>) {
        self.update_all(now, || (gauges(), Vec::new()));
    }

    /// Sets the gauges and histograms, if that is due.
    pub fn update_all(&mut self, now: Instant, values: impl FnOnce() -> Values) {
        if now >= self.due {
            self.due = now + INTERVAL;
            *self.gauges.0.lock().unwrap_or_else(PoisonError::into_inner) = values();
        }
    }
}

impl Gauges {
    /// The value of the gauge `name`, as soon as the loop has set it.
    pub(crate) fn value(&self, name: &str) -> Option<u64> {
        let values = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        values.0.iter().find(|(known, ..)| *known == name).map(|(.., value)| *value)
    }

    /// Appends the metrics of all keyspaces to `page`. As Prometheus requires, all values of one name stand together.
    pub fn write_all<'k>(keyspaces: impl Iterator<Item = (&'k str, &'k Self)>, page: &mut String) {
        let mut families: BTreeMap<&str, (&str, &str, String)> = BTreeMap::new();
        for (keyspace, shared) in keyspaces {
            let values = shared.0.lock().unwrap_or_else(PoisonError::into_inner);
            let (gauges, histograms) = &*values;
            for &(name, help, value) in gauges {
                let (_, _, lines) = families.entry(name).or_insert((help, "gauge", String::new()));
                writeln!(lines, "{name}{{keyspace=\"{keyspace}\"}} {value}").expect("a string takes everything");
            }
            for histogram in histograms {
                let &Histogram { name, help, .. } = histogram;
                let (_, _, lines) = families.entry(name).or_insert((help, "histogram", String::new()));
                histogram.write(keyspace, lines);
            }
        }
        for (name, (help, kind, lines)) in families {
            write!(page, "# HELP {name} {help}\n# TYPE {name} {kind}\n{lines}").expect("as above");
        }
    }
}

impl Histogram {
    fn write(&self, keyspace: &str, lines: &mut String) {
        let Self { name, up_to, count, sum, .. } = self;
        let label = format!("keyspace=\"{keyspace}\"");
        for (bound, count) in up_to {
            writeln!(lines, "{name}_bucket{{{label},le=\"{bound}\"}} {count}").expect("a string takes everything");
        }
        writeln!(lines, "{name}_bucket{{{label},le=\"+Inf\"}} {count}").expect("as above");
        writeln!(lines, "{name}_sum{{{label}}} {sum}").expect("as above");
        writeln!(lines, "{name}_count{{{label}}} {count}").expect("as above");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_of_one_name_stand_together_under_one_heading() {
        let keyspaces = [("orders", 7), ("scratch", 9)].map(|(name, value)| {
            let gauges = Gauges::default();
            let mut setter = GaugeSetter::new(gauges.clone());
            setter.update(Instant(1), || vec![("revision", "Changes.", value), ("full", "Whether.", 0)]);
            setter.update(Instant(2), Vec::new); // too soon
            (name, gauges)
        });
        let mut page = String::new();
        Gauges::write_all(keyspaces.iter().map(|(name, gauges)| (*name, gauges)), &mut page);
        let expected = "# HELP full Whether.\n# TYPE full gauge\nfull{keyspace=\"orders\"} 0\nfull{keyspace=\"scratch\"} 0\n\
                        # HELP revision Changes.\n# TYPE revision gauge\nrevision{keyspace=\"orders\"} 7\n\
                        revision{keyspace=\"scratch\"} 9\n";
        assert_eq!(page, expected);
    }

    #[test]
    fn the_last_bucket_of_a_histogram_has_all() {
        let gauges = Gauges::default();
        let (name, help) = ("lag_ms", "How late.");
        let lag = Histogram { name, help, up_to: vec![(10, 2), (50, 3)], count: 4, sum: 99 };
        GaugeSetter::new(gauges.clone()).update_all(Instant(1), || (Vec::new(), vec![lag]));
        let mut page = String::new();
        Gauges::write_all([("orders", &gauges)].into_iter(), &mut page);
        let expected = "# HELP lag_ms How late.\n# TYPE lag_ms histogram\n\
                        lag_ms_bucket{keyspace=\"orders\",le=\"10\"} 2\n\
                        lag_ms_bucket{keyspace=\"orders\",le=\"50\"} 3\n\
                        lag_ms_bucket{keyspace=\"orders\",le=\"+Inf\"} 4\n\
                        lag_ms_sum{keyspace=\"orders\"} 99\nlag_ms_count{keyspace=\"orders\"} 4\n";
        assert_eq!(page, expected);
    }
}
