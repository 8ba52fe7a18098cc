//! All client requests arrive on one port: gRPC, the JSON gateway, `/v1` and the pages. Protocol, content type and path tell them apart.
//!
//! The layers of rooms, highest first:
//!
//! ```text
//! metrics_port                          # serves the pages on a port of their own
//! serve                                 # accepts, limits and closes connections
//! listener socket                       # the ports and Unix sockets; counts bytes, and gathers answers into one write
//! dispatch idle_timeout                 # routes a request to gRPC, JSON, `/v1` or a page; how long an HTTP/1.1 client may stay silent
//! host origin step_functions websocket  # refuse unknown host names and web pages; workflows; the JSON gateway over a WebSocket
//! v1                                    # Quorate's own API
//! bundle traces                         # collects a debug bundle; records and keeps live traces
//! known download                        # the nodes and chains that this node knows; an answer that is a file
//! refusal                               # why a request to `/v1` was not served
//! json survey                           # the JSON gateway; one question to all nodes
//! service                               # what all APIs share: the frontend, the caller, the limit on calls
//! permission reflection offload         # who may make each call; gRPC's reflection; long answers
//! meters                                # live figures of services, which all clients share
//! request_log answer_cache              # logs requests that fail or are slow; lets clients share what other nodes said
//! pages                                 # `/version`, `/health`, `/livez`, `/readyz`, `/metrics`, `/debug/vars`
//! tls authority connection_limit        # handshakes and certificates; invalid `:authority` headers; how many connections there may be
//! ```

mod answer_cache;
mod authority;
mod bundle;
mod connection_limit;
mod dispatch;
mod download;
mod host;
mod idle_timeout;
mod json;
mod known;
mod listener;
mod meters;
mod metrics_port;
mod offload;
mod origin;
mod pages;
mod permission;
mod reflection;
mod refusal;
mod request_log;
mod serve;
mod service;
mod socket;
mod step_functions;
mod survey;
mod tls;
mod traces;
pub mod v1;
mod websocket;

pub use listener::{Listener, ListeningSocket};
pub use metrics_port::serve_metrics;
pub use serve::serve;
pub use tls::{Certificates, ClientTls};
