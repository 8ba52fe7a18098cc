//! Writes a page in version 0.0.4 of Prometheus' text format, which etcd writes too.
//!
//! The library writes OpenMetrics, in which names and labels that dashboards and scripts rely on would differ:
//!
//! | the library | we need | so |
//! | --- | --- | --- |
//! | appends `_total` to a counter's samples, but not to its heading | one name in both | every sample is encoded as a gauge's |
//! | writes the bound of a bucket as the first label, and 10 as `10.0` | `{keyspace="a",le="10"}` | a bucket is a sample with our label |
//! | writes a heading for each name | none for `_bucket`, `_sum` and `_count` | these headings are removed |
//! | ends with `# EOF` | no such line | `encode_registry` leaves it out |

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::text::encode_registry;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

use crate::page::Sample;
use crate::{Distribution, Page, Value};

/// The `Content-Type` of [`Page::into_text`].
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The type and the help of a part of a histogram. So both lines of its heading end with this word, and no sample does.
const PART: MetricType = MetricType::Unknown;

type Labels<'l> = &'l [(&'static str, String)];

impl Page {
    /// The text for Prometheus, ordered by name.
    #[must_use]
    pub fn into_text(self) -> String {
        let mut registry = Registry::default();
        registry.register_collector(Box::new(self));
        let mut text = String::new();
        encode_registry(&mut text, &registry).expect("a String takes any text");
        let is_heading_of_part = |line: &str| line.trim_end().ends_with(PART.as_str());
        text.split_inclusive('\n').filter(|line| !is_heading_of_part(line)).collect()
    }
}

impl Collector for Page {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        for (name, family) in &self.families {
            let mut numbers = encoder.encode_descriptor(name, family.help, None, family.kind)?;
            let mut distributions = Vec::new();
            for (labels, sample) in &family.samples {
                match sample {
                    Sample::Number(value) => encode_number(&mut numbers, labels, *value)?,
                    Sample::Distribution(distribution) => distributions.push((labels, distribution)),
                }
            }
            for (labels, distribution) in distributions {
                encode_distribution(&mut encoder, name, labels, distribution)?;
            }
        }
        Ok(())
    }
}

fn encode_distribution(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    labels: Labels<'_>,
    distribution: &Distribution,
) -> fmt::Result {
    let mut encode_part = |suffix: &str, labels: Labels<'_>, value: Value| {
        let name = format!("{name}_{suffix}");
        encode_number(&mut encoder.encode_descriptor(&name, PART.as_str(), None, PART)?, labels, value)
    };
    let buckets = distribution.up_to.iter().map(|(bound, count)| (bound.to_string(), *count));
    for (bound, count) in buckets.chain([("+Inf".to_owned(), distribution.count)]) {
        encode_part("bucket", &[labels, &[("le", bound)]].concat(), count.into())?;
    }
    encode_part("sum", labels, distribution.sum.into())?;
    encode_part("count", labels, distribution.count.into())
}

fn encode_number(encoder: &mut MetricEncoder<'_>, labels: Labels<'_>, value: Value) -> fmt::Result {
    let mut sample = encoder.encode_family(&labels)?;
    match value {
        Value::Whole(number) => sample.encode_gauge(&number),
        Value::Real(number) => sample.encode_gauge(&number),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use expect_test::expect;

    use super::*;

    #[test]
    fn names_and_whole_numbers_are_written_as_they_were_given() {
        let mut page = Page::default();
        page.counter("puts_total", "Puts.", u64::MAX);
        page.counter("seen", "Without the suffix.", 4.0);
        page.gauge("keys_total", "No counter.", true);
        page.gauge("left_days", "Days.", -0.5);
        page.gauge("took_seconds", "Time.", Duration::from_millis(1_500));
        expect![[r"
            # HELP keys_total No counter.
            # TYPE keys_total gauge
            keys_total 1
            # HELP left_days Days.
            # TYPE left_days gauge
            left_days -0.5
            # HELP puts_total Puts.
            # TYPE puts_total counter
            puts_total 18446744073709551615
            # HELP seen Without the suffix.
            # TYPE seen counter
            seen 4
            # HELP took_seconds Time.
            # TYPE took_seconds gauge
            took_seconds 1.5
        "]]
        .assert_eq(&page.into_text());
    }

    #[test]
    fn no_text_in_a_label_can_end_the_label_or_the_line() {
        let mut page = Page::default();
        page.labelled(&[("service", "a\"} 1\n# \\ unknown\n")], |page| {
            page.labelled(&[("group", "ü")], |page| page.gauge("up", "Up.", true));
        });
        page.gauge("up", "Up.", false);
        expect![[r#"
            # HELP up Up.
            # TYPE up gauge
            up{service="a\"} 1\n# \\ unknown\n",group="ü"} 1
            up 0
        "#]]
        .assert_eq(&page.into_text());
    }

    #[test]
    fn the_last_bucket_of_a_histogram_has_all() {
        let mut page = Page::default();
        let lag = Distribution { up_to: vec![(0.000_001, 2), (50.0, 3)], count: 4, sum: 99.0 };
        page.labelled(&[("keyspace", "orders")], |page| page.histogram("lag", "How late.", lag));
        expect![[r#"
            # HELP lag How late.
            # TYPE lag histogram
            lag_bucket{keyspace="orders",le="0.000001"} 2
            lag_bucket{keyspace="orders",le="50"} 3
            lag_bucket{keyspace="orders",le="+Inf"} 4
            lag_sum{keyspace="orders"} 99
            lag_count{keyspace="orders"} 4
        "#]]
        .assert_eq(&page.into_text());
    }
}
