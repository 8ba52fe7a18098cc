//! TLS for nodes and clients, on rustls and ring. Every error says what to do.
//!
//! | type            | what it is                                              |
//! |-----------------|---------------------------------------------------------|
//! | [`Certificate`] | the names and dates in a certificate                    |
//! | [`Identity`]    | a chain of certificates with its private key            |
//! | [`Trust`]       | the trusted CAs, and the certificates that they revoked |
//! | [`Policy`]      | the allowed versions and cipher suites                  |
//! | [`Acceptor`]    | the server's side of a handshake                        |
//! | [`Connector`]   | the client's side of a handshake                        |
//! | [`Hello`]       | a handshake whose acceptor the client's name chooses    |
//! | [`Proof`]       | the answer to ACME's challenge in a handshake           |
//! | [`Rehearsal`]   | a handshake in memory, which checks settings            |
//! | [`Stream`]      | a connection with or without TLS                        |
//! | [`Authority`]   | a CA that issues certificates                           |
//! | [`Reloading`]   | a value that is built again when its files change       |

mod acceptor;
mod certificate;
mod chain;
mod challenge;
mod connector;
mod ecdsa;
mod error;
pub mod file;
mod hello;
mod identity;
mod issue;
mod policy;
mod rehearsal;
mod reload;
mod restated;
mod sni;
mod stream;
mod trust;

pub use acceptor::{Acceptor, Clients, HANDSHAKE_TIMEOUT, starts_with_tls};
pub use certificate::{Certificate, date};
pub use challenge::Proof;
pub use connector::{ClientOptions, Connector, Servers, host_of};
pub use error::Error;
pub use hello::Hello;
pub use identity::Identity;
pub use issue::{Authority, Key, Subject};
pub use policy::{Policy, Version};
pub use rehearsal::Rehearsal;
pub use reload::Reloading;
pub use stream::{ReadFilter, Stream};
pub use trust::Trust;

/// The name of HTTP/2 in ALPN.
pub const H2: &[u8] = b"h2";
/// The name of HTTP/1.1 in ALPN.
pub const HTTP1: &[u8] = b"http/1.1";
