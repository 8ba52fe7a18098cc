//! The keys of the gRPC metadata that clients and nodes exchange. Every etcd client can set and read metadata.

/// In a request: the token from a login.
pub const TOKEN: &str = "token";
/// In a request: the client requires a leader, so a node that is cut off refuses the call, or ends the stream.
pub const HAS_LEADER: &str = "hasleader";
/// In a request: the operation id, which makes it safe to send a write again.
pub const OPERATION_ID: &str = "quorate-operation-id";
/// In a request for the status: the client takes the revision 0 from a node that knows none yet.
pub const TAKES_NO_REVISION: &str = "quorate-takes-no-revision";
/// In an error: advice on what to do next, if the text does not say it.
pub const ADVICE: &str = "quorate-advice";
/// In an error: nothing was done, and another node may be able to serve the request.
pub const ASK_ANOTHER: &str = "quorate-ask-another";
/// In an error: after how many milliseconds the request may be sent again. gRPC's own policies for retries obey it.
pub const RETRY_AFTER_MS: &str = "grpc-retry-pushback-ms";

/// The text of an error without the time of [`RETRY_AFTER_MS`]. That differs each time, and would keep equal errors from being counted together.
#[must_use]
pub fn without_retry_time(text: &str) -> &str {
    text.rsplit_once(';').filter(|(_, end)| end.starts_with(" try again in ")).map_or(text, |(cause, _)| cause)
}
