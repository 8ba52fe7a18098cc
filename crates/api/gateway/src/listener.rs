//! The sockets on which one gateway accepts clients: ports and Unix sockets, each with or without TLS.
//!
//! A connection of a Unix socket becomes a `TcpStream`. That reads and writes any stream socket, and all else that the gateway asks of it
//! may fail. Rejected: a second type of stream in all layers above, which would compile the HTTP server twice.

use std::future::poll_fn;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::task::{Context, Poll, ready};

use tokio::net::{TcpListener, TcpStream, UnixListener};

use super::tls::ClientTls;

/// How many connections a server that stops still takes from the kernel's queue; more than that queue holds.
const QUEUED_MAX: usize = 4_096;
/// The address by which logs and limits know a client of a Unix socket.
const LOCAL: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// A socket that listens, and does not block. It belongs to no runtime yet, so any thread can serve it.
pub struct Listener {
    /// The socket.
    pub socket: ListeningSocket,
    /// How its clients are let in.
    pub tls: Option<ClientTls>,
}

/// The two kinds of sockets.
pub enum ListeningSocket {
    /// A port.
    Tcp(std::net::TcpListener),
    /// A file.
    Unix(std::os::unix::net::UnixListener),
}

/// A new connection.
pub(super) struct Accepted {
    pub socket: TcpStream,
    pub address: SocketAddr,
    pub tls: Option<ClientTls>,
}

/// The listeners of a gateway, in its runtime.
pub(super) struct Listeners(Vec<(Registered, Option<ClientTls>)>);

enum Registered {
    Tcp(TcpListener),
    Unix(UnixListener),
}

impl Listeners {
    pub fn register(listeners: Vec<Listener>) -> io::Result<Self> {
        let register = |Listener { socket, tls }| match socket {
            ListeningSocket::Tcp(socket) => Ok((Registered::Tcp(TcpListener::from_std(socket)?), tls)),
            ListeningSocket::Unix(socket) => Ok((Registered::Unix(UnixListener::from_std(socket)?), tls)),
        };
        listeners.into_iter().map(register).collect::<io::Result<_>>().map(Self)
    }

    /// The next connection. The listeners take turns, so that a busy one starves no other.
    pub async fn accept(&mut self) -> io::Result<Accepted> {
        if self.0.len() > 1 {
            self.0.rotate_left(1);
        }
        poll_fn(|cx| {
            for (listener, tls) in &self.0 {
                if let Poll::Ready(accepted) = listener.poll_accept(cx) {
                    return Poll::Ready(accepted.map(|(socket, address)| Accepted {
                        socket,
                        address,
                        tls: tls.clone(),
                    }));
                }
            }
            Poll::Pending
        })
        .await
    }

    /// Closes the listeners, and returns the connections that waited in their queues, which the kernel would reset.
    pub fn close(self) -> io::Result<Vec<Accepted>> {
        let mut queued = Vec::new();
        for (listener, tls) in self.0 {
            let listener = listener.deregister()?; // tokio would not look at the queue before its next event
            for _ in 0..QUEUED_MAX {
                match listener.accept() {
                    Ok((socket, address)) => queued.push(Accepted { socket, address, tls: tls.clone() }),
                    Err(error) if is_aborted_connection(&error) => {}
                    Err(_) => break, // the queue is empty, or there are no files left
                }
            }
        }
        Ok(queued)
    }
}

impl Registered {
    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<(TcpStream, SocketAddr)>> {
        Poll::Ready(Ok(match self {
            Self::Tcp(listener) => {
                let (socket, address) = ready!(listener.poll_accept(cx))?;
                (socket, canonical(address))
            }
            Self::Unix(listener) => {
                let (socket, _) = ready!(listener.poll_accept(cx))?;
                (stream_of(socket.into_std()?.into())?, LOCAL)
            }
        }))
    }

    fn deregister(self) -> io::Result<ListeningSocket> {
        match self {
            Self::Tcp(listener) => listener.into_std().map(ListeningSocket::Tcp),
            Self::Unix(listener) => listener.into_std().map(ListeningSocket::Unix),
        }
    }
}

impl ListeningSocket {
    fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        let (socket, address) = match self {
            Self::Tcp(listener) => listener.accept().map(|(socket, address)| (socket.into(), canonical(address)))?,
            Self::Unix(listener) => listener.accept().map(|(socket, _)| (socket.into(), LOCAL))?,
        };
        Ok((stream_of(socket)?, address))
    }
}

fn stream_of(socket: OwnedFd) -> io::Result<TcpStream> {
    let socket = std::net::TcpStream::from(socket);
    socket.set_nonblocking(true)?;
    TcpStream::from_std(socket)
}

/// A port for both families shows a client of IPv4 under an address of IPv6.
fn canonical(mut address: SocketAddr) -> SocketAddr {
    address.set_ip(address.ip().to_canonical());
    address
}

/// Whether the connection failed before the server accepted it.
pub(super) fn is_aborted_connection(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset | io::ErrorKind::Interrupted
    )
}
