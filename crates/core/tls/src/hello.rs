//! A handshake that pauses after the client's first message, so that the name in it can choose the acceptor.

use std::io;
use std::sync::Arc;

use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::{LazyConfigAcceptor, StartHandshake};

use crate::challenge::ACME_TLS;
use crate::error::explain;
use crate::{Acceptor, HANDSHAKE_TIMEOUT, Proof, Stream};

/// A record with the fatal alert `unrecognized_name` (RFC 6066, section 3). rustls sends alerts only for a server that has a certificate.
const UNRECOGNIZED_NAME: [u8; 7] = [21, 3, 3, 0, 2, 2, 112];

/// A client that has said what it wants, and waits for the server.
pub struct Hello(StartHandshake<TcpStream>);

impl Hello {
    /// Reads the client's first message.
    ///
    /// # Errors
    /// As for [`Acceptor::accept`].
    pub async fn read(socket: TcpStream) -> io::Result<Self> {
        let opening = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), socket);
        timeout(HANDSHAKE_TIMEOUT, opening).await?.map(Self).map_err(explain)
    }

    /// The name that it asks for (SNI), in lower case and without a final dot.
    #[must_use]
    pub fn server_name(&self) -> Option<String> {
        Some(self.0.client_hello().server_name()?.trim_end_matches('.').to_ascii_lowercase())
    }

    /// Whether it is a CA that checks the challenge TLS-ALPN-01.
    #[must_use]
    pub fn asks_for_proof(&self) -> bool {
        self.0.client_hello().alpn().is_some_and(|protocols| protocols.eq([ACME_TLS]))
    }

    /// Does the rest of the handshake.
    ///
    /// # Errors
    /// As for [`Acceptor::accept`].
    pub async fn accept(self, acceptor: &Acceptor) -> io::Result<Stream> {
        Acceptor::finish(Box::pin(self.0.into_stream(Arc::clone(&acceptor.config)).into_fallible())).await
    }

    /// Shows the proof, and closes the connection.
    ///
    /// # Errors
    /// As for [`Acceptor::accept`].
    pub async fn prove(self, proof: Proof) -> io::Result<()> {
        let mut stream = Acceptor::finish(Box::pin(self.0.into_stream(proof.0).into_fallible())).await?;
        let _ = timeout(HANDSHAKE_TIMEOUT, stream.shutdown()).await; // the CA may have left already
        Ok(())
    }

    /// Tells the client that there is no certificate for its name, and closes the connection.
    pub fn refuse(self) {
        let _ = self.0.io.try_write(&UNRECOGNIZED_NAME); // the end of the connection refuses it too
    }
}
