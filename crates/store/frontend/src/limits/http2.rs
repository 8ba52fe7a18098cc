//! The settings of all HTTP/2 connections of nodes and of the command line. (The proxy links no node, and has its own.)
//!
//! The h2 library protects itself with limits that end the whole connection. Ordinary clients reach its defaults:
//!
//! | h2 limits | by default | who exceeds that | here |
//! |-----------|------------|------------------|------|
//! | unread DATA frames under 256 bytes | half the connection's window, at up to 255 bytes each | a Go client that renews all its leases; a watcher that reads slowly | a large window |
//! | calls that were reset before the server saw them | 20 | a client that gives up its calls while the node stalls | `PENDING_RESETS_MAX` |
//! | frames for streams that this side has ended | 1,024 in a connection's life | a node whose clients cancel forwarded requests | `LOCAL_RESETS_MAX` for clients; no limit for nodes |
//! | open streams | 200, in hyper | jetcd, with a stream for each watch | `STREAMS_MAX` |
//! | the headers of a request | 16 KiB, in hyper | long tokens, and the baggage of traces | [`HEADERS_BYTES_MAX`] |
//! | empty DATA frames that follow another and end no stream | 100 in a connection's life | no client that we know | h2 has no setting |
//!
//! h2 has a setting for the first limit, `data_frame_budget`, but hyper and tonic do not pass it on. So the connection's window is far
//! larger than flow control needs, and it is the windows of the streams that slow a sender down.
//!
//! Rejected: joining small frames before h2 sees them, which fails for frames that arrive one by one.

use std::time::Duration;

use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use hyper_util::server::conn::auto;
use quorate_http_client::{HEADERS_BYTES_MAX, NODE_WINDOW_BYTES};

/// How many bytes a client may send on one stream before it has to wait.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
/// The window of a client's connection. It allows 260,000 small frames, which take 64 MiB; a stream's window full of renewals has 70,000.
const CLIENT_WINDOW_BYTES: u32 = 128 << 20;
/// How many bytes of one forwarded answer a node buffers before the sender has to wait.
pub(crate) const UNREAD_BYTES: u32 = 256 << 10;
/// How many calls and streams one connection may have open. No client needs so many, but some open a stream for each watch.
pub(super) const STREAMS_MAX: u32 = 1 << 20;
/// How many calls that a client has reset may wait for the server to notice. A node that stalls for a moment finds all calls that were
/// reset meanwhile; each takes about a kilobyte until then.
const PENDING_RESETS_MAX: usize = 16_384;
/// How often the server may reset streams of a client's connection because a frame was invalid, or came after its stream had ended. The
/// count lasts as long as the connection, and each reset may take about a kilobyte while the client does not read.
const LOCAL_RESETS_MAX: usize = 16_384;
/// How many bytes may wait on a stream for the client to read them. Then whatever produces the answer has to wait, too (backpressure).
const SEND_BUFFER_BYTES: usize = 64 << 10;
/// How long a client's connection may be silent before the server pings the client, and how long the client has to answer.
pub const KEEP_ALIVE: (Duration, Duration) = (Duration::from_secs(30), Duration::from_secs(20));
/// How long a connection between nodes may be silent before a ping is sent, and how long the other node has to answer the ping.
pub const NODE_SILENCE_MAX: Duration = Duration::from_secs(5);
/// How long calls may go on after the server was asked to stop.
pub const SHUTDOWN_GRACE: Duration = Duration::from_secs(3);

/// The server of the port for clients, which also speaks HTTP/1.1.
///
/// It adds no `date` to the answers of HTTP/2: gRPC has none, and each second's date would change the table of compressed headers.
#[must_use]
pub fn server_for_clients() -> auto::Builder<TokioExecutor> {
    let mut server = auto::Builder::new(TokioExecutor::new());
    server
        .http2()
        .timer(TokioTimer::new())
        .auto_date_header(false)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CLIENT_WINDOW_BYTES)
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(HEADERS_BYTES_MAX)
        .max_send_buf_size(SEND_BUFFER_BYTES)
        .max_pending_accept_reset_streams(PENDING_RESETS_MAX)
        .max_local_error_reset_streams(LOCAL_RESETS_MAX)
        .keep_alive_interval(KEEP_ALIVE.0)
        .keep_alive_timeout(KEEP_ALIVE.1);
    server
}

/// The server of forwarded requests. One connection carries what all clients of another node do, for months.
pub(crate) fn server_for_nodes() -> auto::Builder<TokioExecutor> {
    let mut server = server_for_clients().http2_only();
    server
        .http2()
        .initial_connection_window_size(NODE_WINDOW_BYTES)
        .max_pending_accept_reset_streams(STREAMS_MAX as usize)
        .max_local_error_reset_streams(None)
        .keep_alive_interval(NODE_SILENCE_MAX)
        .keep_alive_timeout(NODE_SILENCE_MAX);
    server
}

/// The other end of [`server_for_nodes`].
pub(crate) fn client_of_nodes() -> http2::Builder<TokioExecutor> {
    let mut client = http2::Builder::new(TokioExecutor::new());
    client
        .timer(TokioTimer::new())
        .initial_stream_window_size(UNREAD_BYTES)
        .initial_connection_window_size(NODE_WINDOW_BYTES)
        .max_local_error_reset_streams(None)
        .keep_alive_interval(NODE_SILENCE_MAX)
        .keep_alive_timeout(NODE_SILENCE_MAX)
        // Else a connection whose requests were given up outlasts a cut, and TCP lets the next ones wait for its next repetition.
        .keep_alive_while_idle(true);
    client
}
