//! All client requests arrive on one port: gRPC, the JSON gateway, `/v1` and the pages. Protocol, content type and path tell them apart.
//!
//! | file               | what it does                                                          |
//! |--------------------|-----------------------------------------------------------------------|
//! | `serve`            | accepts, limits and closes connections                                |
//! | `connection_limit` | decides how many connections there may be                             |
//! | `tls`              | does handshakes, and replaces certificates                            |
//! | `idle_timeout`     | decides how long an HTTP/1.1 client may stay silent                   |
//! | `authority`        | replaces invalid `:authority` headers                                 |
//! | `service`          | routes requests to gRPC, the JSON gateway, `/v1` or a page            |
//! | `origin`           | decides which web pages may send requests from a browser              |
//! | `host`             | refuses unknown host names on plain HTTP                              |
//! | `permission`       | says who may call each RPC                                            |
//! | `offload`          | encodes long answers on another thread                                |
//! | `json`             | the JSON gateway                                                      |
//! | `websocket`        | the JSON gateway over a WebSocket                                     |
//! | `pages`            | `/version`, `/health`, `/livez`, `/readyz`, `/metrics`, `/debug/vars` |
//! | `metrics_port`     | serves the pages on a port of their own                               |
//! | `v1`               | Quorate's own API                                                     |

mod authority;
mod connection_limit;
mod host;
mod idle_timeout;
mod json;
mod metrics_port;
mod offload;
mod origin;
mod pages;
mod permission;
mod reflection;
mod serve;
mod service;
mod step_functions;
mod tls;
pub mod v1;
mod websocket;

pub use metrics_port::serve_metrics;
pub use serve::serve;
pub use tls::{Certificates, ClientTls};
