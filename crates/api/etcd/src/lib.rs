//! etcd's API, version 3. Each call becomes a request to the [frontend](quorate_frontend), and the reply becomes a
//! message of etcd's.
//!
//! | file                            | what                                                                       |
//! |---------------------------------|----------------------------------------------------------------------------|
//! | `grpc`, `unary`, `framing`      | find the handler of a call, and parse and write its messages               |
//! | `kv`, `watch`, `lease`, `lock`, `election`, `cluster`, `maintenance`, `auth`, `health` | one service each, with a handler for each call |
//! | `call`                          | the sender of a call, and the options in gRPC's metadata                   |
//! | `convert`, `client`             | translate between etcd's messages and the store's types, for servers and for clients |
//! | `errors`                        | the gRPC codes and texts that etcd's clients look for                      |
//! | `slow_item`                     | tells the server when another thread should encode a stream's next answer  |
//! | `streamed_answer`               | writes large range answers page by page                                    |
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
mod framing;
pub mod grpc;
mod health;
mod kv;
mod lease;
mod lock;
mod maintenance;
mod slow_item;
mod streamed_answer;
pub mod unary;
mod watch;

pub use quorate_etcd_messages::{cluster_version, decode, rpc};

pub use call::{CallContext, SlowToEncode};
pub use election::observe;
pub use lease::renewals;
pub use maintenance::{WITHOUT_KEYSPACE, snapshot};
pub use slow_item::SlowItem;
pub use streamed_answer::{Form, StreamedAnswer, StreamedResponse};
pub use watch::open_watch;
