//! Asks the kernel over `netlink(7)`: about [`sockets`], and about [`translated`] connections.
//!
//! Rejected: the netlink crates, which parse every attribute of every entry. A host lists all its connections once a second.

pub(crate) mod sockets;
pub(crate) mod translated;

use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;

use rustix::net::{AddressFamily, Protocol, RecvFlags, SendFlags, SocketFlags, SocketType};

const HEADER_BYTES: usize = 16;
/// The flags of a request for all entries, for one, and for a change.
const DUMP: u16 = 0x301;
const GET: u16 = 0x1;
const CHANGE: u16 = 0x5;
const ERROR: u16 = 2;
const DONE: u16 = 3;

/// `None` is the protocol of routes.
pub(crate) fn open(protocol: Option<Protocol>, flags: SocketFlags) -> io::Result<OwnedFd> {
    Ok(rustix::net::socket_with(AddressFamily::NETLINK, SocketType::DGRAM, SocketFlags::CLOEXEC | flags, protocol)?)
}

/// Sends one request, and hands over the body of each answer.
fn ask(protocol: Protocol, kind: u16, flags: u16, body: &[u8], mut each: impl FnMut(&[u8])) -> io::Result<()> {
    let socket = open(Some(protocol), SocketFlags::empty())?;
    let length = (HEADER_BYTES + body.len()) as u32;
    let request = [&length.to_ne_bytes()[..], &kind.to_ne_bytes(), &flags.to_ne_bytes(), &[0; 8], body].concat();
    rustix::net::send(&socket, &request, SendFlags::empty())?;
    let mut buffer = vec![0; if flags == DUMP { 32 << 10 } else { 1 << 10 }];
    loop {
        let (length, _) = rustix::net::recv(&socket, &mut buffer[..], RecvFlags::empty())?;
        for (kind, body) in messages(&buffer[..length]) {
            if kind == ERROR || kind == DONE {
                let code = body.first_chunk().map_or(0, |code| i32::from_ne_bytes(*code).saturating_neg());
                return if code == 0 { Ok(()) } else { Err(io::Error::from_raw_os_error(code)) };
            }
            each(body);
        }
        if flags == GET {
            return Ok(());
        }
    }
}

/// The kind and the body of each message in a datagram.
pub(crate) fn messages(mut bytes: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    std::iter::from_fn(move || {
        let &[a, b, c, d, e, f, ..] = bytes.first_chunk::<HEADER_BYTES>()?;
        let length = u32::from_ne_bytes([a, b, c, d]) as usize;
        let body = bytes.get(HEADER_BYTES..length)?;
        bytes = bytes.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some((u16::from_ne_bytes([e, f]), body))
    })
}

/// The value of the first attribute of this kind.
fn attribute(mut bytes: &[u8], kind: u16) -> Option<&[u8]> {
    loop {
        let &[a, b, c, d] = bytes.first_chunk()?;
        let length = usize::from(u16::from_ne_bytes([a, b]));
        let value = bytes.get(4..length)?;
        if u16::from_ne_bytes([c, d]) & 0x3fff == kind {
            return Some(value);
        }
        bytes = bytes.get(length.next_multiple_of(4)..)?;
    }
}

fn ip_in(bytes: &[u8], is_ipv4: bool) -> Option<IpAddr> {
    Some(if is_ipv4 {
        IpAddr::from(*bytes.first_chunk::<4>()?)
    } else {
        IpAddr::from(*bytes.first_chunk::<16>()?).to_canonical()
    })
}
