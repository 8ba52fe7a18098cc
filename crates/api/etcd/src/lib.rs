//! etcd's API, version 3. Each call becomes a request to the [frontend](quorate_frontend), and the reply becomes a
//! message of etcd's.
//!
//! | file                            | what                                                                       |
//! |---------------------------------|----------------------------------------------------------------------------|
//! | `kv`, `watch`, `lease`, `lock`, `election`, `cluster`, `maintenance`, `auth`, `health` | one service each    |
//! | `call`                          | the options that a client sends in gRPC's metadata                         |
//! | `convert`, `client`             | translate between etcd's messages and the store's types, for servers and for clients |
//! | `endpoint`                      | the limits of HTTP/2 for channels to a node                                |
//! | `errors`                        | the gRPC codes and texts that etcd's clients look for                      |
//! | `slow_item`                     | tells the server when another thread should encode a stream's next answer  |
//! | `streamed_answer`               | writes large range answers page by page                                    |
//! | `previous`                      | the requests that nodes of the previous release send to each other         |
//!
//! The messages, and the table of all calls, are in the crate `quorate-etcd-messages`. Sources for what clients rely on: etcd's
//! API reference, its `rpctypes/error.go`, and its clients.

mod auth;
mod call;
pub mod client;
mod cluster;
pub mod convert;
mod election;
pub mod errors;
mod health;
mod kv;
mod lease;
mod lock;
mod maintenance;
pub mod previous;
mod slow_item;
mod streamed_answer;
mod watch;

pub use quorate_etcd_messages::{CLUSTER_VERSION, VERSION, rpc};

pub use auth::Auth;
pub use cluster::Cluster as ClusterService;
pub use election::Election;
pub use health::Health;
pub use kv::{AcceptsStream, Kv, SlowToEncode};
pub use lease::{Lease, keep_alive};
pub use lock::Lock;
pub use maintenance::{Maintenance, WITHOUT_KEYSPACE};
pub use slow_item::SlowItem;
pub use streamed_answer::{Form, StreamedAnswer, StreamedResponse};
pub use watch::{Watch, watch};
