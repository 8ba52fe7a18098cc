//! Opens the ports of a node.

use std::fs;
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::fs::FileTypeExt as _;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;

use anyhow::Context;
use quorate_gateway::{ClientTls, Listener, ListeningSocket};
use quorate_node::config::{ClientPort, Config, Socket};
use rustix::io::Errno;
use tokio::net::{TcpListener, TcpSocket};

/// How many connections may wait to be accepted.
const BACKLOG: u32 = 1024;

/// Listens on `address`. With `shared`, other threads of this process may listen on it, too. `[::]` stands for all addresses of both
/// families, also on a machine without IPv6.
pub(crate) async fn listen(address: &str, shared: bool) -> anyhow::Result<TcpListener> {
    let resolved: SocketAddr = tokio::net::lookup_host(address)
        .await
        .with_context(|| format!("cannot find the address {address}"))?
        .next()
        .with_context(|| format!("the name in {address} has no address"))?;
    let open = || {
        let (socket, resolved) = socket_for(resolved)?;
        socket.set_reuseaddr(true)?;
        socket.set_reuseport(shared)?;
        socket.bind(resolved)?;
        socket.listen(BACKLOG)
    };
    open().map_err(|error| {
        let advice = match error.kind() {
            ErrorKind::AddrNotAvailable => {
                "this machine does not have that address. `listen_client` and `listen_peer` say where to listen, if others reach it elsewhere"
            }
            _ => "stop whoever listens there, or give this node another port",
        };
        anyhow::Error::new(error).context(format!("cannot listen on {address}: {advice}"))
    })
}

/// A new socket, and the address to bind it to.
fn socket_for(address: SocketAddr) -> io::Result<(TcpSocket, SocketAddr)> {
    if address.is_ipv4() {
        return Ok((TcpSocket::new_v4()?, address));
    }
    let is_wildcard = address.ip() == Ipv6Addr::UNSPECIFIED;
    match TcpSocket::new_v6() {
        Err(error) if is_wildcard && Errno::from_io_error(&error) == Some(Errno::AFNOSUPPORT) => {
            socket_for((Ipv4Addr::UNSPECIFIED, address.port()).into())
        }
        socket => {
            let socket = socket?;
            rustix::net::sockopt::set_ipv6_v6only(&socket, false)?;
            Ok((socket, address))
        }
    }
}

/// Opens the sockets for clients. Each gateway gets a list: all of them share the ports, and the first one has the Unix sockets.
pub(crate) async fn listen_for_clients(config: &Config, tls: Option<&ClientTls>) -> anyhow::Result<Vec<Vec<Listener>>> {
    let mut gateways = Vec::from_iter((0..config.bounds.gateway_thread_count()).map(|_| Vec::new()));
    for ClientPort { socket, encryption } in config.client_ports() {
        let listener = |socket| Listener { socket, tls: tls.and_then(|tls| tls.for_port(encryption)) };
        match &socket {
            Socket::Tcp(address) => {
                // If the port can be opened unshared, no other process has it.
                drop(listen(address, false).await?);
                for listeners in &mut gateways {
                    listeners.push(listener(ListeningSocket::Tcp(listen(address, true).await?.into_std()?)));
                }
            }
            Socket::Unix(path) => {
                let opened = listen_in_file(path).with_context(|| format!("cannot listen on {socket}"))?;
                gateways[0].push(listener(ListeningSocket::Unix(opened)));
            }
        }
    }
    Ok(gateways)
}

/// Replaces a socket that an earlier process has left, and no other file.
fn listen_in_file(path: &Path) -> io::Result<UnixListener> {
    let is_socket = fs::symlink_metadata(path).is_ok_and(|about| about.file_type().is_socket());
    if is_socket && UnixStream::connect(path).is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused) {
        fs::remove_file(path)?;
    }
    let listener = UnixListener::bind(path)?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

/// Opens the ports for metrics, each with TLS if its URL asks for it.
pub(crate) async fn listen_for_metrics(
    config: &Config,
    tls: Option<&ClientTls>,
) -> anyhow::Result<Vec<(TcpListener, Option<ClientTls>)>> {
    let mut ports = Vec::new();
    for (address, has_tls) in crate::exposure::metrics_ports(config)? {
        ports.push((listen(address, false).await?, tls.filter(|_| has_tls).cloned()));
    }
    Ok(ports)
}
