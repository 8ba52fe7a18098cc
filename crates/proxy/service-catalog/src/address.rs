//! Addresses: where a proxy listens, where a target is, and which networks are trusted.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::str::FromStr;

use ipnet::IpNet;
use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use crate::text::as_text;

/// What fits into the kernel's address of a Unix socket.
const SOCKET_PATH_BYTES_MAX: usize = 107;

/// Where to listen: `127.0.0.1:8080`, `[::1]:8080`, or `:8080` for all addresses of IPv4 and IPv6.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ListenAddress {
    /// One address of this machine, or none for all.
    pub ip: Option<IpAddr>,
    /// From 1 to 65535.
    pub port: u16,
}

impl ListenAddress {
    /// Whether a client could mean both addresses, so that only one of them can be in use.
    pub fn overlaps(self, other: Self) -> bool {
        self.port == other.port
            && match (self.ip, other.ip) {
                (Some(a), Some(b)) => {
                    a == b || a.is_ipv4() == b.is_ipv4() && (a.is_unspecified() || b.is_unspecified())
                }
                _ => true,
            }
    }

    /// Reads one address or a list.
    pub(crate) fn one_or_more<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<Self>, D::Error> {
        struct Addresses;
        impl<'de> Visitor<'de> for Addresses {
            type Value = Vec<ListenAddress>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an address in quotes like \":8080\", or a list of them")
            }

            fn visit_str<E: Error>(self, text: &str) -> Result<Self::Value, E> {
                Ok(vec![text.parse().map_err(E::custom)?])
            }

            fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> Result<Self::Value, A::Error> {
                Vec::deserialize(serde::de::value::SeqAccessDeserializer::new(list))
            }
        }
        input.deserialize_any(Addresses)
    }
}

impl FromStr for ListenAddress {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || {
            format!("{text:?} is no address to listen on: write 127.0.0.1:8080, [::1]:8080, or :8080 for all addresses")
        };
        let (host, port) = text.rsplit_once(':').ok_or_else(wrong)?;
        let port = read_port(port).ok_or_else(|| format!("{text:?} needs a port from 1 to 65535 after the colon"))?;
        let ip = match host {
            "" => None,
            "localhost" => Some(Ipv4Addr::LOCALHOST.into()),
            _ => Some(text.parse::<SocketAddr>().map_err(|_| wrong())?.ip().to_canonical()),
        };
        Ok(Self { ip, port })
    }
}

impl fmt::Display for ListenAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.ip {
            Some(ip) => SocketAddr::new(ip, self.port).fmt(f),
            None => write!(f, ":{}", self.port),
        }
    }
}
as_text!(ListenAddress);

/// Checks the address of a target: `host:port`, or `unix:/path`.
///
/// # Errors
/// What to write instead.
pub fn check_target_address(text: &str) -> Result<(), String> {
    let Some(path) = text.strip_prefix("unix:").filter(|path| read_port(path).is_none()) else {
        return split_address(text).map(drop);
    };
    // One socket has one spelling, and none leads out of a folder.
    let is_name = |name: &str| !matches!(name, "" | "." | "..") && name.bytes().all(|byte| byte.is_ascii_graphic());
    if path.len() <= SOCKET_PATH_BYTES_MAX && path.strip_prefix('/').is_some_and(|rest| rest.split('/').all(is_name)) {
        return Ok(());
    }
    Err(format!(
        "{text:?} is not a Unix socket: write it like unix:/run/app.sock, with an absolute path of at most {SOCKET_PATH_BYTES_MAX} ASCII characters, without spaces, // or .."
    ))
}

/// The path in a target's address, if that is a Unix socket.
pub fn socket_path(address: &str) -> Option<&Path> {
    address.strip_prefix("unix:").filter(|path| path.starts_with('/')).map(Path::new)
}

/// Splits a target's address into its host, without brackets, and its port.
///
/// # Errors
/// When the text is not an IP address or a DNS name, a colon and a port.
pub fn split_address(text: &str) -> Result<(&str, u16), String> {
    let split = || {
        let (host, port) = text.rsplit_once(':')?;
        let host = match host.strip_prefix('[') {
            Some(rest) => rest.strip_suffix(']').filter(|ip| ip.parse::<Ipv6Addr>().is_ok())?,
            None if host.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') => {
                host.parse::<Ipv4Addr>().ok().map(|_| host)?
            }
            None => is_host_name(host.strip_suffix('.').unwrap_or(host)).then_some(host)?,
        };
        Some((host, read_port(port)?))
    };
    split().ok_or_else(|| {
        format!(
            "{text:?} is not a host and a port: write 10.0.0.1:80, [fd00::1]:80 or app.internal:80, without http://"
        )
    })
}

/// Whether a text is a DNS name. Underscores are allowed, as in the names of containers.
pub(crate) fn is_host_name(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    text.len() <= 253 && text.split('.').all(|label| (1..=63).contains(&label.len()) && label.bytes().all(is_allowed))
}

fn read_port(text: &str) -> Option<u16> {
    text.parse().ok().filter(|_| !text.starts_with(['+', '0']))
}

/// A range of addresses like `10.0.0.0/8`, or one address.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Network(IpNet);

impl Network {
    /// Whether an address is in the range. An IPv4 address may be in its IPv6 form.
    pub fn contains(&self, ip: IpAddr) -> bool {
        self.0.contains(&ip.to_canonical())
    }

    /// All addresses.
    pub const EVERYBODY: [Self; 2] = [
        Self(IpNet::new_assert(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0)),
        Self(IpNet::new_assert(IpAddr::V6(Ipv6Addr::UNSPECIFIED), 0)),
    ];

    /// Whether all addresses of `other` are in the range.
    pub fn covers(&self, other: &Self) -> bool {
        self.0.contains(&other.0)
    }

    /// The first and the last address.
    pub fn bounds(&self) -> (IpAddr, IpAddr) {
        (self.0.network(), self.0.broadcast())
    }
}

impl FromStr for Network {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let network = text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
        network.map(Self).map_err(|_| format!("{text:?} is not a network like 10.0.0.0/8, or an IP address"))
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
as_text!(Network);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_is_a_host_and_a_port() {
        assert_eq!(split_address("[::1]:80"), Ok(("::1", 80)));
        assert_eq!(split_address("app_1.internal.:8080"), Ok(("app_1.internal.", 8080)));
        for wrong in ["", "a", ":80", "a:0", "a:65536", "a:+1", "::1:80", "http://a:80", "10.0.0.256:80", "a b:80"] {
            assert!(split_address(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_socket_has_one_spelling_and_unix_is_still_a_host() {
        assert_eq!((check_target_address("unix:/run/a.sock"), check_target_address("unix:80")), (Ok(()), Ok(())));
        assert_eq!((socket_path("unix:/a"), socket_path("unix:80")), (Some(Path::new("/a")), None));
        let long = format!("unix:/{}", "a".repeat(SOCKET_PATH_BYTES_MAX));
        for wrong in ["unix:", "unix:/", "unix:a.sock", "unix:///a", "unix:/a/../b", "unix:/a/", "unix:/a\0", &long] {
            assert!(check_target_address(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn addresses_overlap_when_a_client_could_mean_both() -> Result<(), String> {
        for (a, b, overlap) in [
            (":80", "[::1]:80", true),
            ("0.0.0.0:80", "localhost:80", true),
            ("0.0.0.0:80", "[::]:80", false),
            ("127.0.0.1:80", "127.0.0.2:80", false),
            (":80", ":81", false),
        ] {
            assert_eq!(a.parse::<ListenAddress>()?.overlaps(b.parse()?), overlap, "{a} {b}");
        }
        Ok(())
    }
}
