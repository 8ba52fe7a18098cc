//! The socket of a connection: Unix, TCP or TLS. It carries messages, and limits how many bytes the server may send.

use std::io;
use std::net::SocketAddr;

use bytes::BytesMut;
use futures_util::FutureExt as _;
use postgres_protocol::message::backend::{Header, Message};
use postgres_protocol::message::frontend;
use quorate_tls::{Certificate, Stream};
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpStream, UnixStream, lookup_host};

use crate::Failure;
use crate::fault::Fault;
use crate::settings::{Host, Settings, SslMode};

/// How many bytes the server may send for one request.
const ANSWER_BYTES_MAX: usize = 4 << 20;
const READ_BYTES: usize = 8 << 10;

/// One of the addresses of a host.
#[derive(Clone, Debug)]
pub(super) enum Address {
    Unix(String),
    Tcp(SocketAddr),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Encryption {
    Plain,
    /// TLS if the server offers it, or else what `sslmode` allows.
    Tls,
}

trait Transport: AsyncRead + AsyncWrite + Send + Sync + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Sync + Unpin> Transport for S {}

pub(super) struct Socket {
    stream: Box<dyn Transport>,
    /// The server's certificate, if there is TLS.
    pub certificate: Option<Certificate>,
    unread: BytesMut,
    /// How many bytes have arrived since the last request.
    received: usize,
}

impl Address {
    pub async fn all_of(host: &Host) -> io::Result<Vec<Self>> {
        Ok(match (host.socket(), host.address) {
            (Some(path), _) => vec![Self::Unix(path)],
            (None, Some(address)) => vec![Self::Tcp((address, host.port).into())],
            (None, None) => lookup_host((host.name.as_str(), host.port)).await?.map(Self::Tcp).collect(),
        })
    }
}

impl Socket {
    pub async fn open(
        settings: &Settings,
        host: &Host,
        address: &Address,
        encryption: Encryption,
    ) -> Result<Self, Fault> {
        let address = match address {
            Address::Unix(path) => return Ok(Self::new(UnixStream::connect(path).await?)),
            Address::Tcp(address) => address,
        };
        let mut tcp = TcpStream::connect(address).await?;
        tcp.set_nodelay(true)?;
        if let Some(keepalive) = &settings.keepalive {
            SockRef::from(&tcp).set_tcp_keepalive(keepalive)?;
        }
        #[cfg(target_os = "linux")]
        SockRef::from(&tcp).set_tcp_user_timeout(settings.tcp_user_timeout)?;
        if encryption == Encryption::Plain {
            return Ok(Self::new(tcp));
        }
        let mut request = BytesMut::new();
        frontend::ssl_request(&mut request);
        tcp.write_all(&request).await?;
        // Exactly one byte is read, so that nothing from before the handshake passes for encrypted (CVE-2021-23222).
        match tcp.read_u8().await? {
            b'S' => Self::handshake(settings, host, tcp).await,
            b'N' if settings.tls.mode < SslMode::Require => Ok(Self::new(tcp)),
            b'N' => {
                Err(Fault::new(Failure::Invalid, "it offers no TLS, which `sslmode` demands: set `ssl = on` there"))
            }
            _ => Err(Fault::new(Failure::Unavailable, "it answers the request for TLS with an error")),
        }
    }

    async fn handshake(settings: &Settings, host: &Host, tcp: TcpStream) -> Result<Self, Fault> {
        let invalid = |why| Fault::new(Failure::Invalid, why);
        let connector = settings.tls.connector().map_err(invalid)?;
        // A handshake with an address names no host.
        let is_named = settings.tls.sends_name && host.name.starts_with(char::is_alphanumeric);
        let name =
            if is_named && !host.name.contains(':') { host.name.clone() } else { tcp.peer_addr()?.ip().to_string() };
        let stream: Stream = connector.handshake(&format!("[{name}]"), tcp).await.map_err(of_stream)?;
        let certificate = stream.peer_certificate();
        settings.tls.check_name(certificate.as_ref(), &host.name).map_err(invalid)?;
        Ok(Self { certificate, ..Self::new(stream) })
    }

    fn new(stream: impl Transport + 'static) -> Self {
        Self { stream: Box::new(stream), certificate: None, unread: BytesMut::new(), received: 0 }
    }

    pub fn encryption(&self) -> Encryption {
        if self.certificate.is_some() { Encryption::Tls } else { Encryption::Plain }
    }

    pub async fn send(&mut self, request: &[u8]) -> io::Result<()> {
        self.received = 0;
        self.stream.write_all(request).await?;
        self.stream.flush().await
    }

    /// The next message that answers a request.
    pub async fn receive(&mut self) -> Result<Message, Fault> {
        loop {
            // The header is checked first, since the parser reserves as much memory as the header announces.
            let announced = Header::parse(&self.unread)?.map_or(0, |header| header.len().unsigned_abs() as usize);
            if announced.max(self.received) > ANSWER_BYTES_MAX {
                let why = format!("it returns more than {} MiB", ANSWER_BYTES_MAX >> 20);
                return Err(Fault::new(Failure::Rejected, why));
            }
            match Message::parse(&mut self.unread)? {
                Some(Message::NoticeResponse(_) | Message::NotificationResponse(_) | Message::ParameterStatus(_)) => {}
                Some(message) => return Ok(message),
                None => self.read().await?,
            }
        }
    }

    async fn read(&mut self) -> Result<(), Fault> {
        self.unread.reserve(READ_BYTES);
        match self.stream.read_buf(&mut self.unread).await.map_err(of_stream)? {
            0 => return Err(Fault::new(Failure::Unavailable, "it has closed the connection")),
            count => self.received += count,
        }
        Ok(())
    }

    /// Whether the server has neither said anything unasked nor closed the socket, as far as is known without waiting.
    pub fn is_quiet(&mut self) -> bool {
        self.receive().now_or_never().is_none()
    }

    /// Says goodbye if that needs no waiting. Otherwise the server logs the end of the connection as an error.
    pub fn close(mut self) {
        let mut request = BytesMut::new();
        frontend::terminate(&mut request);
        let _ = self.send(&request).now_or_never();
        let _ = self.stream.shutdown().now_or_never();
    }
}

/// What the advice about TLS says to Quorate's own clients, and what that is in a connection string.
const ADVICE: [(&str, &str); 5] = [
    ("--cacert for clients", "`sslrootcert`"),
    ("--cert and --key", "`sslcert` and `sslkey`"),
    ("http:// or https://", "`sslmode`"),
    ("our certificate", "the certificate in `sslcert`"),
    ("give it ours", "add our CA to its `ssl_ca_file`"),
];

/// See [`quorate_tls::Connector::handshake`] for the kind of error that is a refusal.
fn of_stream(error: io::Error) -> Fault {
    if error.kind() != io::ErrorKind::InvalidData {
        return error.into();
    }
    let mut advice = error.to_string();
    for (for_clients, for_databases) in ADVICE {
        advice = advice.replace(for_clients, for_databases);
    }
    Fault::new(Failure::Invalid, format!("TLS: {advice}"))
}
