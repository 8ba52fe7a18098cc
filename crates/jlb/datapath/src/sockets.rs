//! Asks the kernel which TCP connections exist (`sock_diag(7)`). A client's FIN may be forged or lost, so only this closes a flow.

use std::io;
use std::net::IpAddr;

use quorate_protocols::jlb::{Flow, ServiceAddress, Transport};
use rustix::io::Errno;
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink};

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NO_IPV6: [Errno; 2] = [Errno::NOENT, Errno::AFNOSUPPORT];
const NLM_F_REQUEST_AND_DUMP: u16 = 0x301;
const HEADER_BYTES: usize = 16;
/// All states but `TIME_WAIT`, `CLOSE` and `LISTEN`.
const STATES: u32 = 0xffe & !(1 << 6 | 1 << 7 | 1 << 10);

/// The connections to `services` in this network namespace.
pub(crate) fn connections(services: &[ServiceAddress]) -> io::Result<Vec<Flow>> {
    let socket = rustix::net::socket_with(
        AddressFamily::NETLINK,
        SocketType::DGRAM,
        SocketFlags::CLOEXEC,
        Some(netlink::SOCK_DIAG),
    )?;
    let (mut flows, mut buffer) = (Vec::new(), vec![0; 64 << 10]);
    // An IPv6 socket may have an IPv4 connection.
    for family in [AddressFamily::INET, AddressFamily::INET6] {
        let mut request = [0; HEADER_BYTES + 56];
        let head =
            [&72_u32.to_ne_bytes()[..], &SOCK_DIAG_BY_FAMILY.to_ne_bytes(), &NLM_F_REQUEST_AND_DUMP.to_ne_bytes()];
        request[..8].copy_from_slice(&head.concat());
        request[16..24].copy_from_slice(&[[family.as_raw() as u8, 6, 0, 0], STATES.to_ne_bytes()].concat());
        rustix::net::send(&socket, &request, SendFlags::empty())?;
        'dump: loop {
            let (length, _) = rustix::net::recv(&socket, &mut buffer[..], RecvFlags::empty())?;
            let mut messages = &buffer[..length];
            while let Some((&[a, b, c, d, e, f, ..], body)) = messages.split_first_chunk::<HEADER_BYTES>() {
                match u16::from_ne_bytes([e, f]) {
                    SOCK_DIAG_BY_FAMILY => flows.extend(flow_of(body).filter(|flow| services.contains(&flow.service))),
                    _ => match body.first_chunk().map_or(0, |code| -i32::from_ne_bytes(*code)) {
                        0 => break 'dump,
                        code if family == AddressFamily::INET6 && NO_IPV6.contains(&Errno::from_raw_os_error(code)) => {
                            break 'dump;
                        }
                        code => return Err(io::Error::from_raw_os_error(code)),
                    },
                }
                let length = (u32::from_ne_bytes([a, b, c, d]) as usize).max(HEADER_BYTES).next_multiple_of(4);
                messages = messages.get(length..).unwrap_or_default();
            }
        }
    }
    Ok(flows)
}

/// Reads a `struct inet_diag_msg`.
fn flow_of(message: &[u8]) -> Option<Flow> {
    let is_ipv4 = u16::from(*message.first()?) == AddressFamily::INET.as_raw();
    let port = |at: usize| Some(u16::from_be_bytes(*message.get(at..)?.first_chunk()?));
    let ip = |at: usize| {
        let bytes = message.get(at..)?;
        Some(if is_ipv4 {
            IpAddr::from(*bytes.first_chunk::<4>()?)
        } else {
            IpAddr::from(*bytes.first_chunk::<16>()?).to_canonical()
        })
    };
    let service = ServiceAddress { ip: ip(8)?, port: port(4)?, transport: Transport::Tcp };
    Some(Flow { client: ip(24)?, client_port: port(6)?, service })
}
