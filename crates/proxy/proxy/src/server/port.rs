//! Listening sockets. A port has one socket for each worker, and the kernel spreads clients over them (`SO_REUSEPORT`).
//!
//! `SO_REUSEPORT` would also let us share a port with another program that uses it, and each would silently get half of the clients. So
//! the first socket is bound without it, which fails if anybody has the port, and gets the option afterwards.
//!
//! Closing a socket resets the connections in its queue. So a port's sockets are never fewer than before: a successor with fewer threads
//! gives some threads more than one.
//!
//! Source: socket(7).

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::str::FromStr;
use std::sync::Arc;
use std::{fmt, io};

use quorate_service_catalog::{ListenAddress, Protocol, Service};
use rustix::io::Errno;
use socket2::{Domain, Socket, Type};

/// How many connections may wait to be accepted, for each socket. The kernel lowers it to `net.core.somaxconn`.
pub(super) const BACKLOG: i32 = 8_192;

/// The sockets of each port.
pub(super) type Sockets = BTreeMap<Port, Vec<Arc<Socket>>>;

/// An address that is listened on.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Port {
    Tcp(ListenAddress),
    Udp(ListenAddress),
}

/// Whether a new socket may share its port.
#[derive(Clone, Copy, PartialEq)]
enum Sharing {
    Never,
    WithOurs,
}

impl Port {
    pub(crate) fn of(service: &Service) -> impl Iterator<Item = Self> {
        service.addresses().map(|(address, _)| address).map(if service.protocol == Protocol::Udp {
            Self::Udp
        } else {
            Self::Tcp
        })
    }

    pub(super) fn overlaps(self, other: Self) -> bool {
        matches!((self, other), (Self::Tcp(a), Self::Tcp(b)) | (Self::Udp(a), Self::Udp(b)) if a.overlaps(b))
    }

    /// The sockets that `held` has for this port, or else a new one. An error says what to do.
    pub(super) fn open(self, held: &Sockets) -> Result<Vec<Arc<Socket>>, String> {
        if let Some(sockets) = held.get(&self) {
            return Ok(sockets.clone());
        }
        // From 127.0.0.1:80 to :80, say: the new socket has to exist before the old one closes.
        let sharing = if held.keys().any(|ours| ours.overlaps(self)) { Sharing::WithOurs } else { Sharing::Never };
        let socket = self.bind(sharing).map_err(|error| {
            let remedy = match error.kind() {
                io::ErrorKind::AddrInUse => {
                    "Stop the program that has it, or choose another port. To replace a running proxy, start both with the same --takeover"
                }
                io::ErrorKind::PermissionDenied => "Choose a port from 1024 on, or grant CAP_NET_BIND_SERVICE",
                io::ErrorKind::AddrNotAvailable => "Use an address of this machine, or only :PORT for all of them",
                _ => "Check the address, and the limit on open files",
            };
            format!("cannot listen on {self}: {error}. {remedy}")
        })?;
        Ok(vec![Arc::new(socket)])
    }

    /// Adds sockets until there is one for each thread. With fewer, the port still works.
    pub(super) fn widen(self, sockets: &mut Vec<Arc<Socket>>, threads: usize) {
        while sockets.len() < threads {
            match self.bind(Sharing::WithOurs) {
                Ok(socket) => sockets.push(Arc::new(socket)),
                Err(error) => return tracing::warn!("only {} threads serve {self}: {error}", sockets.len()),
            }
        }
    }

    fn bind(self, sharing: Sharing) -> io::Result<Socket> {
        let (kind, ListenAddress { ip, port }) = match self {
            Self::Tcp(address) => (Type::STREAM, address),
            Self::Udp(address) => (Type::DGRAM, address),
        };
        let mut address = SocketAddr::new(ip.unwrap_or(Ipv6Addr::UNSPECIFIED.into()), port);
        let socket = match Socket::new(Domain::for_address(address), kind, None) {
            Err(error) if ip.is_none() && Errno::from_io_error(&error) == Some(Errno::AFNOSUPPORT) => {
                address.set_ip(Ipv4Addr::UNSPECIFIED.into()); // this kernel has no IPv6
                Socket::new(Domain::IPV4, kind, None)?
            }
            socket => socket?,
        };
        if address.is_ipv6() {
            socket.set_only_v6(ip.is_some())?;
        }
        socket.set_nonblocking(true)?;
        socket.set_reuse_port(sharing == Sharing::WithOurs)?;
        socket.set_reuse_address(kind == Type::STREAM)?; // for UDP, it would share the port
        socket.bind(&address.into())?;
        if kind == Type::STREAM {
            socket.set_tcp_nodelay(true)?; // accepted connections inherit it
            socket.listen(BACKLOG)?;
        }
        socket.set_reuse_port(true)?;
        Ok(socket)
    }
}

/// The form in messages, and in a takeover between two releases.
impl fmt::Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address) => write!(f, "tcp {address}"),
            Self::Udp(address) => write!(f, "udp {address}"),
        }
    }
}

impl FromStr for Port {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once(' ') {
            Some(("tcp", address)) => address.parse().map(Self::Tcp),
            Some(("udp", address)) => address.parse().map(Self::Udp),
            _ => Err(format!("{text:?} is not a port")),
        }
    }
}
