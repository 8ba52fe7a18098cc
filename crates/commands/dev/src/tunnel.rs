//! Connects the demo's cluster and its fleet of JLB, which has a network of its own. No route leads from one to the other, since that
//! would need root. Two kinds of sockets reach across:
//!
//! | from | to | through |
//! |------|----|---------|
//! | a machine | a node | a port of the fleet's router, and a Unix socket of `dev` for each node |
//! | a node | a machine | the *gate*: a port on loopback that the fleet's process has as its standard input. The node names the machine first |

use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};

use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};

/// The first three bytes of each address in the fleet's network.
const NETWORK: [u8; 3] = [10, 80, 0];
/// The port of the router that leads to the first node. The next ones lead to the others.
const FIRST_PORT: u16 = 2379;

/// The address, if it is in the fleet's network.
pub fn machine(address: SocketAddr) -> Option<SocketAddrV4> {
    match address {
        SocketAddr::V4(address) if address.ip().octets().starts_with(&NETWORK) => Some(address),
        _ => None,
    }
}

/// In a node: connects to a machine.
pub async fn connect(gate: SocketAddr, machine: SocketAddrV4) -> io::Result<TcpStream> {
    let mut stream = TcpStream::connect(gate).await?;
    stream.write_u8(machine.ip().octets()[3]).await?;
    stream.write_u16(machine.port()).await?;
    Ok(stream)
}

/// In `dev`: opens the socket in `folder` for the node at place `at`. The future leads its connections to that node.
pub fn to_node(folder: &Path, at: u16, node: String) -> io::Result<impl Future<Output = ()> + use<>> {
    let listener = UnixListener::bind(socket(folder, at))?;
    Ok(async move {
        while let Ok((mut incoming, _)) = listener.accept().await {
            let node = node.clone();
            tokio::spawn(async move {
                let mut outgoing = TcpStream::connect(node).await?;
                outgoing.set_nodelay(true)?;
                copy_bidirectional(&mut incoming, &mut outgoing).await
            });
        }
    })
}

/// In the fleet's process: serves both directions. Returns the endpoints for the machines.
pub async fn open(folder: &Path, router: &str) -> io::Result<String> {
    let gate = std::net::TcpListener::from(io::stdin().as_fd().try_clone_to_owned()?);
    gate.set_nonblocking(true)?;
    tokio::spawn(to_machines(TcpListener::from_std(gate)?));
    let mut endpoints = Vec::new();
    for at in (0..).take_while(|at| socket(folder, *at).exists()) {
        let listener = TcpListener::bind((router, FIRST_PORT + at)).await?;
        endpoints.push(listener.local_addr()?.to_string());
        tokio::spawn(to_dev(listener, socket(folder, at)));
    }
    Ok(endpoints.join(","))
}

async fn to_machines(gate: TcpListener) {
    while let Ok((mut incoming, _)) = gate.accept().await {
        tokio::spawn(async move {
            let last = incoming.read_u8().await?;
            let port = incoming.read_u16().await?;
            let mut outgoing =
                TcpStream::connect((Ipv4Addr::new(NETWORK[0], NETWORK[1], NETWORK[2], last), port)).await?;
            copy_bidirectional(&mut incoming, &mut outgoing).await
        });
    }
}

async fn to_dev(listener: TcpListener, socket: PathBuf) {
    while let Ok((mut incoming, _)) = listener.accept().await {
        let socket = socket.clone();
        tokio::spawn(async move {
            incoming.set_nodelay(true)?;
            let mut outgoing = UnixStream::connect(socket).await?;
            copy_bidirectional(&mut incoming, &mut outgoing).await
        });
    }
}

fn socket(folder: &Path, at: u16) -> PathBuf {
    folder.join(at.to_string())
}
