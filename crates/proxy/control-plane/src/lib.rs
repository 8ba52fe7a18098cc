//! Connects proxies and their targets through the keys of a cluster.
//!
//! | module       | does                                                                                     |
//! |--------------|------------------------------------------------------------------------------------------|
//! | [`register`] | writes a target's key, and keeps it for as long as the target's process runs             |
//! | `follow`     | keeps a copy of all keys of services current: here a proxy learns of a new target        |
//! | `last_known` | keeps that copy in a file, for a start while the cluster is away                          |
//! | `elections`  | follows the elections that services name, and tells the proxy who leads                   |
//! | [`daemon`]   | runs a proxy, puts each change of that copy into force, and tells the cluster where it is |
//! | `certificates` | keeps automatic certificates in keys, which one proxy at a time writes under a lock    |
//! | [`reports`]  | finds the running proxies, and gets their reports for a command                          |
//! | [`taken`]    | tells a command which proxies have taken its change                                      |
//!
//! The cluster is not on the path of a request. While it is away, a proxy serves what it read last.

mod certificates;
pub mod daemon;
mod elections;
mod fallback;
mod follow;
mod last_known;
pub mod register;
pub mod reports;
pub mod taken;

/// The path of all services in a node's `/v1`.
pub const SERVICES_PATH: &str = "/v1/services";

/// The path of one service.
#[must_use]
pub fn service_path(service: &str) -> String {
    format!("{SERVICES_PATH}/{service}")
}

/// The path of one target.
#[must_use]
pub fn target_path(service: &str, address: &str) -> String {
    format!("{}/targets/{}", service_path(service), quorate_client::api::encoded(address))
}
