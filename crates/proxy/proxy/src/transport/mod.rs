//! Everything below HTTP: how a connection begins on both sides, and the services of layer 4.
//!
//! ```text
//! client -> PROXY header -> TLS ->  http, or tcp  -> connect -> PROXY header -> TLS -> target
//!           '----- accept -----'                     '----------- Dialer -----------'
//! ```

mod accept;
mod choice;
mod credentials;
mod datagram;
mod dial;
mod proxy_protocol;
mod relay;
mod sni;
pub mod tcp;
pub mod udp;

pub use accept::{Acceptor, accept, log_refusal};
pub(crate) use datagram::{DATAGRAM_BYTES_MAX, DatagramListener, Path};
pub use dial::Dialer;
pub(crate) use proxy_protocol::{Origin, fuzz as fuzz_proxy_header};
pub use quorate_tls::Stream;
pub use relay::{Relayed, relay};
