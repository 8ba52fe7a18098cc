//! Exports spans to a collector of OpenTelemetry. It is off unless the standard variables `OTEL_*` turn it on.
//!
//! | file | what |
//! |------|------|
//! | `context` | the header `traceparent` |
//! | `settings` | the variables |
//! | `span` | a span, and its message in OTLP |
//! | `tracer` | samples traces, and sends spans over HTTP or gRPC |
//! | `queue` | collects spans in memory, and sends them from a thread of its own |
//!
//! Rejected: OpenTelemetry's SDK. Its spans live in one process, while one of a workflow begins at one node and ends days later at another.
//! Source: the specifications of OTLP, of the SDK's variables, and of W3C Trace Context.

mod context;
mod queue;
mod settings;
mod span;
mod tracer;

pub use context::Context;
pub use queue::Queue;
pub use span::{Attribute, Kind, Span};
pub use tracer::Tracer;
