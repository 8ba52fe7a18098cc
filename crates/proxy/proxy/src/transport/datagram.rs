//! A UDP listener that answers from the address that was asked.
//!
//! On a socket that is bound to all addresses, the kernel picks a reply's source by its route, and a client that asked another address of
//! the machine discards the reply. So such a socket asks for each datagram's destination (`IP_PKTINFO`), and names it as the source.

use std::io::{self, IoSliceMut};
use std::net::{IpAddr, SocketAddr};

use quinn_udp::{RecvMeta, Transmit, UdpSocketState};
use socket2::SockRef;
use tokio::io::Interest;
use tokio::net::UdpSocket;

/// Room for the longest datagram.
pub(crate) const DATAGRAM_BYTES_MAX: usize = 64 << 10;

pub(crate) struct DatagramListener {
    socket: UdpSocket,
    local: SocketAddr,
    /// Only on a socket that is bound to all addresses.
    wildcard: Option<UdpSocketState>,
}

/// The sender of a datagram, and the address that it was sent to.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Path {
    pub(crate) peer: SocketAddr,
    pub(crate) local: SocketAddr,
}

impl DatagramListener {
    pub(crate) fn new(socket: UdpSocket) -> io::Result<Self> {
        let local = socket.local_addr()?;
        let wildcard = local.ip().is_unspecified().then(|| UdpSocketState::new((&socket).into())).transpose()?;
        // quinn-udp forbids fragments, as QUIC demands. Other protocols send datagrams that need them.
        #[cfg(target_os = "linux")]
        if wildcard.is_some() {
            use rustix::net::sockopt::{Ipv4PathMtuDiscovery, set_ip_mtu_discover};
            let _ = set_ip_mtu_discover(&socket, Ipv4PathMtuDiscovery::WANT);
        }
        Ok(Self { socket, local, wildcard })
    }

    /// Waits for datagrams. The kernel may hand over several of one sender at once.
    pub(crate) async fn receive<'a>(
        &self,
        buffer: &'a mut [u8],
    ) -> io::Result<(Path, impl Iterator<Item = &'a [u8]> + use<'a>)> {
        let (peer, local_ip, len, stride) = match &self.wildcard {
            None => self.socket.recv_from(buffer).await.map(|(len, peer)| (peer, None::<IpAddr>, len, len))?,
            Some(state) => {
                let mut meta = [RecvMeta::default()];
                let receive = || state.recv((&self.socket).into(), &mut [IoSliceMut::new(buffer)], &mut meta);
                self.socket.async_io(Interest::READABLE, receive).await?;
                (meta[0].addr, meta[0].dst_ip, meta[0].len, meta[0].stride)
            }
        };
        let local = SocketAddr::new(local_ip.unwrap_or(self.local.ip()), self.local.port());
        let bytes = &buffer[..len];
        // An empty datagram is a datagram too.
        Ok((Path { peer, local }, bytes.chunks(stride.max(1)).chain(bytes.is_empty().then_some(bytes))))
    }

    /// Sends without waiting. If the socket's buffer is full, the datagram is lost, as it could be anywhere on its way.
    pub(crate) fn reply(&self, path: Path, contents: &[u8]) -> io::Result<()> {
        let Some(state) = &self.wildcard else {
            return SockRef::from(&self.socket).send_to(contents, &path.peer.into()).map(drop);
        };
        let src_ip = Some(path.local.ip()).filter(|ip| !ip.is_unspecified());
        let transmit = Transmit { destination: path.peer, ecn: None, contents, segment_size: None, src_ip };
        state.try_send((&self.socket).into(), &transmit)
    }
}
