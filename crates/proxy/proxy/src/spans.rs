//! The queue in which all threads of this process leave the spans of their requests, if the variables `OTEL_*` turn tracing on.

use std::sync::{Arc, LazyLock};

use quorate_spans::{Queue, Tracer};

/// `None` while tracing is off.
pub(crate) static SPANS: LazyLock<Option<Arc<Queue>>> = LazyLock::new(|| {
    let started = Queue::start(Tracer::from_environment("quorate-proxy")?);
    started.inspect_err(|error| tracing::warn!("no spans are exported: {error}")).ok()
});
