//! The PROXY protocol: a header before the first byte of a connection tells the next hop who the client is.
//!
//! The reader looks at bytes before it takes them, and takes only those of the header. What follows stays in the socket, so TLS and
//! HTTP need no buffer in front of it.
//!
//! Source: HAProxy's doc/proxy-protocol.txt, sections 2.1 (version 1, text) and 2.2 (version 2, binary).

use std::io;
use std::net::{IpAddr, SocketAddr};

use ppp::{v1, v2};
use quorate_service_catalog::ProxyProtocol;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;

/// The longest header of version 1, by the specification.
const V1_BYTES_MAX: usize = 107;
/// The longest header of version 2 that is accepted, with its TLVs.
const V2_BYTES_MAX: usize = 4096;
/// The signature, command, family and length of version 2.
const V2_FIXED_BYTES: usize = 16;
const V1_PREFIX: &[u8] = b"PROXY ";

/// The address of the client, and the address that it connected to.
type Addresses = (SocketAddr, SocketAddr);

/// For whom a connection to a target is made.
#[derive(Clone, Copy)]
pub(crate) struct Origin<'a> {
    pub(crate) peer: SocketAddr,
    pub(crate) local: SocketAddr,
    /// The name that the client asked for in TLS.
    pub(crate) server_name: Option<&'a str>,
}

/// Takes a header of either version from the socket. `None` means that the connection's own addresses count.
pub(super) async fn read(socket: &mut TcpStream) -> io::Result<Option<Addresses>> {
    let (mut seen, mut chunk) = (Vec::new(), [0; 256]);
    loop {
        let (taken, len) = (seen.len(), socket.peek(&mut chunk).await?);
        if len == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        seen.extend_from_slice(&chunk[..len]);
        let header = parse(&seen).map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))?;
        socket.read_exact(&mut chunk[..header.map_or(len, |header| header.len - taken)]).await?;
        if let Some(header) = header {
            return Ok(header.addresses);
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
struct Header {
    len: usize,
    addresses: Option<Addresses>,
}

/// The header at the start of `bytes`, or `None` if more bytes may complete it.
fn parse(bytes: &[u8]) -> Result<Option<Header>, &'static str> {
    let begins_like = |prefix: &[u8]| bytes.iter().zip(prefix).all(|(byte, expected)| byte == expected);
    if begins_like(V1_PREFIX) {
        parse_v1(bytes)
    } else if begins_like(v2::PROTOCOL_PREFIX) {
        parse_v2(bytes)
    } else {
        Err("there is no PROXY header: let the sender add one, or remove accept_proxy_protocol")
    }
}

const DAMAGED: &str = "the PROXY header is damaged: check the sender";

fn parse_v1(bytes: &[u8]) -> Result<Option<Header>, &'static str> {
    let Some(end) = bytes.iter().take(V1_BYTES_MAX).position(|&byte| byte == b'\n') else {
        return if bytes.len() < V1_BYTES_MAX { Ok(None) } else { Err(DAMAGED) };
    };
    let line = &bytes[..=end];
    if !line.ends_with(b"\r\n") {
        return Err(DAMAGED);
    }
    // Anything may follow UNKNOWN, which ppp does not allow.
    if line.starts_with(b"PROXY UNKNOWN ") {
        return Ok(Some(Header { len: line.len(), addresses: None }));
    }
    let header = v1::Header::try_from(line).ok().filter(|header| header.header.len() == line.len()).ok_or(DAMAGED)?;
    let addresses = match header.addresses {
        v1::Addresses::Unknown => None,
        v1::Addresses::Tcp4(addresses) => Some(of_ipv4(addresses)),
        v1::Addresses::Tcp6(addresses) => Some(of_ipv6(addresses)),
    };
    Ok(Some(Header { len: line.len(), addresses }))
}

fn parse_v2(bytes: &[u8]) -> Result<Option<Header>, &'static str> {
    let Some(&[.., command, _family, high, low]) = bytes.first_chunk::<V2_FIXED_BYTES>() else { return Ok(None) };
    let len = V2_FIXED_BYTES + usize::from(u16::from_be_bytes([high, low]));
    if len > V2_BYTES_MAX {
        return Err("the PROXY header is longer than 4096 bytes: let the sender add fewer TLVs");
    }
    let Some(bytes) = bytes.get(..len) else { return Ok(None) };
    // With LOCAL, the receiver ignores the family and all that follows.
    if command == v2::Version::Two | v2::Command::Local {
        return Ok(Some(Header { len, addresses: None }));
    }
    let header = v2::Header::try_from(bytes).map_err(|_| DAMAGED)?;
    if header.tlvs().any(|tlv| tlv.is_err()) {
        return Err(DAMAGED);
    }
    let addresses = match (header.protocol, header.addresses) {
        (v2::Protocol::Stream, v2::Addresses::IPv4(addresses)) => Some(of_ipv4(addresses)),
        (v2::Protocol::Stream, v2::Addresses::IPv6(addresses)) => Some(of_ipv6(addresses)),
        _ => None, // valid, but not TCP over IP
    };
    Ok(Some(Header { len, addresses }))
}

fn of_ipv4(ip: v2::IPv4) -> Addresses {
    ((ip.source_address, ip.source_port).into(), (ip.destination_address, ip.destination_port).into())
}

fn of_ipv6(ip: v2::IPv6) -> Addresses {
    let (source, destination) = (ip.source_address.to_canonical(), ip.destination_address.to_canonical());
    ((source, ip.source_port).into(), (destination, ip.destination_port).into())
}

/// The header for a connection to a target. Without an origin, version 2 says LOCAL, and version 1 names the connection's `own`
/// addresses, since not every receiver accepts UNKNOWN.
pub(super) fn header(version: ProxyProtocol, origin: Option<Origin<'_>>, own: Addresses) -> io::Result<Vec<u8>> {
    let addresses = in_one_family(origin.map_or(own, |origin| (origin.peer, origin.local)));
    match (version, origin) {
        (ProxyProtocol::V1, _) => Ok(v1::Addresses::from(addresses).to_string().into_bytes()),
        (ProxyProtocol::V2, None) => v2::Builder::new(v2::Version::Two | v2::Command::Local, 0).build(),
        (ProxyProtocol::V2, Some(origin)) => {
            let header =
                v2::Builder::with_addresses(v2::Version::Two | v2::Command::Proxy, v2::Protocol::Stream, addresses);
            match origin.server_name {
                Some(name) => header.write_tlv(v2::Type::Authority, name.as_bytes())?.build(),
                None => header.build(),
            }
        }
    }
}

/// A header has one family: IPv4 if both addresses can be written so, and otherwise IPv6.
fn in_one_family((source, destination): Addresses) -> Addresses {
    let is_ipv4 = source.ip().to_canonical().is_ipv4() && destination.ip().to_canonical().is_ipv4();
    let convert = |address: SocketAddr| match address.ip().to_canonical() {
        IpAddr::V4(ip) if !is_ipv4 => (ip.to_ipv6_mapped(), address.port()).into(),
        ip => (ip, address.port()).into(),
    };
    (convert(source), convert(destination))
}

/// For fuzzing: a header ends at the same byte however it arrives, and its addresses can be passed on. True if it has some.
pub(crate) fn fuzz(bytes: &[u8]) -> bool {
    let Some((cut, verdict)) = (0..=bytes.len()).find_map(|cut| Some((cut, parse(&bytes[..cut]).transpose()?))) else {
        return false;
    };
    assert_eq!(parse(bytes).transpose(), Some(verdict), "later bytes change the verdict");
    let Ok(Header { len, addresses }) = verdict else { return false };
    assert_eq!(len, cut, "`read` would have taken bytes behind the header");
    let Some((peer, local)) = addresses else { return false };
    for version in [ProxyProtocol::V1, ProxyProtocol::V2] {
        let written = header(version, Some(Origin { peer, local, server_name: None }), (local, peer));
        let written = written.expect("it is short");
        assert_eq!(parse(&written), Ok(Some(Header { len: written.len(), addresses })), "it is not read back");
    }
    true
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    fn any_header(random: &mut StdRng) -> (Vec<u8>, Addresses) {
        let mut address = || match random.random() {
            true => SocketAddr::from((random.random::<[u8; 4]>(), random.random())),
            false => SocketAddr::from((random.random::<[u8; 16]>(), random.random())),
        };
        let (peer, local) = (address(), address());
        let origin = Origin { peer, local, server_name: random.random::<bool>().then_some("example.com") };
        let version = if random.random() { ProxyProtocol::V1 } else { ProxyProtocol::V2 };
        (header(version, Some(origin), (local, peer)).expect("it is short"), (peer, local))
    }

    #[test]
    fn a_header_is_read_back_exactly_when_it_is_complete() {
        let mut random = StdRng::seed_from_u64(1);
        for _ in 0..300 {
            let (mut bytes, addresses) = any_header(&mut random);
            let len = bytes.len();
            bytes.extend_from_slice(b"\r\n\xffGET");
            for cut in 0..=bytes.len() {
                let expected = (cut >= len).then_some(Header { len, addresses: Some(addresses) });
                assert_eq!(parse(&bytes[..cut]), Ok(expected), "{bytes:?} cut at {cut}");
            }
        }
    }

    /// `read` depends on this: it has already taken the bytes for which `parse` wanted more.
    #[test]
    fn a_damaged_header_never_ends_within_bytes_that_were_too_few() {
        let (mut random, mut accepted, mut refused) = (StdRng::seed_from_u64(2), 0, 0);
        for _ in 0..2000 {
            let (mut bytes, _) = any_header(&mut random);
            for _ in 0..random.random_range(1..4) {
                let at = random.random_range(0..bytes.len());
                bytes[at] = [0, b'\r', b'\n', b' ', random.random()][random.random_range(0..5)];
            }
            match (0..=bytes.len()).find_map(|cut| Some((cut, parse(&bytes[..cut]).transpose()?))) {
                Some((cut, Ok(header))) => {
                    assert_eq!((header.len, parse(&bytes)), (cut, Ok(Some(header))), "{bytes:?}");
                    accepted += 1;
                }
                Some((_, Err(_))) => refused += 1,
                None => {}
            }
        }
        assert!(accepted > 100 && refused > 100, "{accepted} accepted, {refused} refused");
    }
}
