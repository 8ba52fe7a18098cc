//! Counters, gauges and histograms, and the page on which Prometheus reads them. No other crate knows `prometheus-client` or the text.
//!
//! Counting is one atomic addition, without a lock or an allocation. For each scrape, every part of the program puts its present values
//! on a new [`Page`], with name and help in the same call:
//!
//! ```text
//! page.counter("quorate_auth_logins_total", "Logins that succeeded.", &self.logins);
//! page.labelled(&[("keyspace", name)], |page| page.gauge("quorate_keyspace_keys", "Its keys.", view.keys()));
//! ```
//!
//! Rejected: registering each metric once. Most values are read from state that exists anyway, and keyspaces and targets come and go.

mod histogram;
mod page;
mod text;
mod value;

pub use histogram::{Distribution, Histogram};
pub use page::Page;
pub use prometheus_client::metrics::counter::Counter;
pub use prometheus_client::metrics::gauge::Gauge;
pub use text::CONTENT_TYPE;
pub use value::Value;
