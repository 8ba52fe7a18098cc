//! The probe: an ingress is a client of each service. Its packets take the whole way, from its own TUN device over the trackers to a host,
//! and back through an egress. They do not enter by a card, which `machine/entry_probe` and `machine/host_probe` make up for.
//!
//! A TCP probe resets its connection in the place of the handshake's last packet, so the server does not hear of it. A UDP probe is answered
//! by the agent of a fit host, since no datagram suits every server.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use quorate_fleet_catalog::report::{Probe, sentence};
use quorate_protocols::jlb::{ServiceAddress, Transport};
use socket2::SockRef;
use tokio::net::{TcpSocket, UdpSocket};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout};

use crate::answers::PROBE;
use crate::machine::Command;
use crate::network::any_address_like;

/// TCP sends its SYN twice in this time.
const TIMEOUT: Duration = Duration::from_secs(2);
/// How long a new service waits for its first probe, and one that has failed for the next.
const PAUSE: Duration = Duration::from_secs(1);
/// How many run at a time.
const PROBES_MAX: usize = 32;

/// Probes `services` for ever.
pub(crate) async fn probe(
    me: IpAddr,
    every: Duration,
    services: watch::Receiver<BTreeSet<ServiceAddress>>,
    commands: mpsc::Sender<Command>,
) -> Option<()> {
    let mut due = BTreeMap::new();
    loop {
        let wanted = services.borrow().clone();
        sleep(PAUSE).await;
        due.retain(|service, _| wanted.contains(service));
        let now = Instant::now();
        let next: Vec<_> =
            wanted.into_iter().filter(|service| due.get(service).is_none_or(|due| *due <= now)).collect();
        let probes = next.into_iter().map(|service| async move { (service, once(me, service).await) });
        let mut probes = stream::iter(probes).buffer_unordered(PROBES_MAX);
        while let Some((service, probe)) = probes.next().await {
            due.insert(service, if probe.error.is_some() { now } else { now + every });
            commands.send(Command::Probed(service, probe)).await.ok()?;
        }
    }
}

async fn once(me: IpAddr, service: ServiceAddress) -> Probe {
    let began = Instant::now();
    let error = match timeout(TIMEOUT, ask(me, service)).await {
        Ok(Ok(())) => None,
        Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => Some("it was refused".to_owned()),
        Ok(Err(error)) => Some(sentence(&error.to_string())),
        Err(_) => Some(format!("no answer came within {} s", TIMEOUT.as_secs())),
    };
    Probe { took_us: began.elapsed().as_micros() as u64, error }
}

async fn ask(me: IpAddr, service: ServiceAddress) -> io::Result<()> {
    let own = if service.ip.is_ipv4() == me.is_ipv4() { me } else { any_address_like(service.ip) };
    let (from, to) = (SocketAddr::new(own, 0), SocketAddr::new(service.ip, service.port));
    if service.transport == Transport::Udp {
        let socket = UdpSocket::bind(from).await?;
        socket.connect(to).await?;
        socket.send(PROBE).await?;
        return socket.recv(&mut [0; PROBE.len()]).await.map(drop);
    }
    let socket = if own.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    SockRef::from(&socket).set_linger(Some(Duration::ZERO))?;
    SockRef::from(&socket).set_tcp_quickack(false)?;
    socket.bind(from)?;
    socket.connect(to).await.map(drop)
}
