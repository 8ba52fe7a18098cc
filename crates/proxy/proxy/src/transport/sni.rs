//! Routes a TLS connection by the name that the client asks for (SNI), without ending TLS.
//!
//! rustls puts the ClientHello together, however it is split over records and packets. The bytes that were read for that are kept, and
//! are the first that the target gets.
//!
//! Rejected: peeking, as for the PROXY header. A socket that holds half a ClientHello stays readable, so the proxy would have to poll it.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use quorate_service_catalog::Protocol;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::time::timeout;

use crate::{Served, Table};

/// The most that is read before a route is chosen. A ClientHello with post-quantum keys has about 2 KiB.
const HELLO_BYTES_MAX: usize = 64 << 10;
const READ_BYTES: usize = 2048;
/// The first byte of a record of TLS's handshake.
const HANDSHAKE: u8 = 22;

/// What a client has sent first. The default is for a client that was not read.
#[derive(Default)]
pub(super) struct Hello {
    pub bytes: Vec<u8>,
    /// `None` if the bytes name no server, or are no ClientHello that rustls understands.
    pub server_name: Option<String>,
    /// Whether the bytes begin like TLS, and rustls does not understand them. A target may still read a name in them.
    is_unreadable: bool,
}

impl Hello {
    /// Reads until the name is known, or known to be missing.
    ///
    /// # Errors
    /// When the client leaves before that, sends too much, or takes longer than `patience`.
    pub async fn read(client: &mut (impl AsyncRead + Unpin), patience: Duration) -> io::Result<Self> {
        let too_long = || io::Error::other("its ClientHello is longer than 64 KiB");
        let reading = async {
            let (mut bytes, mut acceptor) = (Vec::new(), rustls::server::Acceptor::default());
            loop {
                let known = bytes.len();
                if known == HELLO_BYTES_MAX {
                    return Err(too_long());
                }
                bytes.reserve(READ_BYTES);
                if (&mut *client).take((HELLO_BYTES_MAX - known) as u64).read_buf(&mut bytes).await? == 0 {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
                let mut unread = &bytes[known..];
                while !unread.is_empty() {
                    // Reading from memory fails only when the acceptor's buffer is full.
                    let is_tls = bytes[0] == HANDSHAKE && acceptor.read_tls(&mut unread).map_err(|_| too_long())? > 0;
                    let (server_name, is_unreadable) = match acceptor.accept() {
                        Ok(None) if is_tls => continue,
                        Ok(Some(accepted)) => (accepted.client_hello().server_name().map(str::to_owned), false),
                        Ok(None) | Err(_) => (None, bytes[0] == HANDSHAKE),
                    };
                    return Ok(Self { bytes, server_name, is_unreadable });
                }
            }
        };
        timeout(patience, reading).await?
    }

    /// The service whose targets get the connection that came to `entry`, and the number of the route that leads there.
    pub fn route<'a>(
        &self,
        table: &'a Table,
        entry: &'a Arc<Served>,
    ) -> Result<(&'a Arc<Served>, Option<usize>), String> {
        let (routes, name) = (&entry.service.routes, self.server_name.as_deref());
        if self.is_unreadable && routes.iter().any(|route| !route.rules.is_empty()) {
            return Err("its ClientHello cannot be read, so it might pass a route's guards unseen".to_owned());
        }
        let number =
            name.and_then(|name| routes.iter().position(|route| route.has_host(name.trim_end_matches('.').as_bytes())));
        match (number.map(|number| &routes[number].to), name) {
            (Some(Some(to)), _) => {
                // The routes of a service with a problem can be older than the service that they lead to.
                let fits =
                    |served: &&Arc<Served>| served.service.protocol == Protocol::Tcp && served.service.tls.is_none();
                let served = table.services.get(to).filter(fits);
                Ok((served.ok_or_else(|| format!("there is no tcp service {to} without tls"))?, number))
            }
            (None, Some(name)) if entry.service.targets.is_empty() => Err(format!("no route matches {name}")),
            (None, None) if entry.service.targets.is_empty() => Err("the client names no server (SNI)".to_owned()),
            _ => Ok((entry, number)),
        }
    }
}
