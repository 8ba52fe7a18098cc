//! Opens the ports of a node.

use std::net::SocketAddr;

use anyhow::Context;
use quorate_gateway::ClientTls;
use quorate_node::config::Config;
use tokio::net::{TcpListener, TcpSocket};

/// How many connections may wait to be accepted.
const BACKLOG: u32 = 1024;

/// Listens on `address`. With `shared`, other threads of this process may listen on it, too.
pub(crate) async fn listen(address: &str, shared: bool) -> anyhow::Result<TcpListener> {
    let resolved: SocketAddr = tokio::net::lookup_host(address)
        .await
        .with_context(|| format!("cannot find the address {address}"))?
        .next()
        .with_context(|| format!("the name in {address} has no address"))?;
    let open = || {
        let socket = if resolved.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        socket.set_reuseaddr(true)?;
        socket.set_reuseport(shared)?;
        socket.bind(resolved)?;
        socket.listen(BACKLOG)
    };
    open().map_err(|error| {
        let advice = match error.kind() {
            std::io::ErrorKind::AddrNotAvailable => {
                "this machine does not have that address. `listen_client` and `listen_peer` say where to listen, if others reach it elsewhere"
            }
            _ => "stop whoever listens there, or give this node another port",
        };
        anyhow::Error::new(error).context(format!("cannot listen on {address}: {advice}"))
    })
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
