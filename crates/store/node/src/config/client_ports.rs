//! Where a node listens for clients: at one address, or at several URLs as etcd does.

use std::fmt;
use std::path::PathBuf;

use super::{Config, is_address};

/// One socket for clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientPort {
    /// Where it is.
    pub socket: Socket,
    /// Whether it speaks TLS.
    pub encryption: Encryption,
}

/// Where a socket is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Socket {
    /// At a host and a port.
    Tcp(String),
    /// In a file.
    Unix(PathBuf),
}

/// Which clients a socket serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encryption {
    /// Those without TLS.
    Off,
    /// Both kinds.
    Optional,
    /// Those with TLS.
    Required,
}

impl ClientPort {
    /// Reads a URL with the scheme `http`, `https`, `unix` or `unixs`.
    ///
    /// # Errors
    /// When it is no such URL.
    pub fn parse(url: &str) -> Result<Self, String> {
        let (scheme, rest) = url.split_once("://").unwrap_or_default();
        let socket = match (scheme, rest.trim_end_matches('/')) {
            ("http" | "https", address) if is_address(address) => Socket::Tcp(address.to_owned()),
            ("unix" | "unixs", path) if !path.is_empty() => Socket::Unix(path.into()),
            _ => return Err(format!("`{url}` is no URL like https://10.0.0.1:2379 or unix:///run/quorate.sock")),
        };
        let encryption = if scheme.ends_with('s') { Encryption::Required } else { Encryption::Off };
        Ok(Self { socket, encryption })
    }

    /// The host and the port, unless it is a Unix socket.
    #[must_use]
    pub fn address(&self) -> Option<&str> {
        match &self.socket {
            Socket::Tcp(address) => Some(address),
            Socket::Unix(_) => None,
        }
    }
}

impl fmt::Display for Socket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address) => f.write_str(address),
            Self::Unix(path) => write!(f, "the socket {}", path.display()),
        }
    }
}

impl Config {
    /// All sockets for clients; at least one. URLs that differ only in their scheme share a socket.
    #[must_use]
    pub fn client_ports(&self) -> Vec<ClientPort> {
        let with_tls =
            if self.client_tls.allow_plain == Some(true) { Encryption::Optional } else { Encryption::Required };
        if self.listen_client_urls.is_empty() {
            let address = self.listen_client.as_ref().unwrap_or(&self.me().client);
            let encryption = if self.client_tls.is_enabled() { with_tls } else { Encryption::Off };
            return vec![ClientPort { socket: Socket::Tcp(address.clone()), encryption }];
        }
        let mut ports = Vec::<ClientPort>::new();
        // The check of the configuration has refused other URLs.
        for mut port in self.listen_client_urls.iter().filter_map(|url| ClientPort::parse(url).ok()) {
            if port.encryption == Encryption::Required {
                port.encryption = with_tls;
            }
            match ports.iter_mut().find(|known| known.socket == port.socket) {
                Some(known) if known.encryption != port.encryption => known.encryption = Encryption::Optional,
                Some(_) => {}
                None => ports.push(port),
            }
        }
        ports
    }

    /// The first address at which the node listens for clients. With only Unix sockets, it is the member's `client`.
    #[must_use]
    pub fn client_address(&self) -> String {
        self.client_ports().iter().find_map(ClientPort::address).unwrap_or(&self.me().client).to_owned()
    }

    pub(super) fn check_client_ports(&self) -> Result<(), String> {
        if self.listen_client.is_some() && !self.listen_client_urls.is_empty() {
            return Err("`listen_client` and `listen_client_urls` both say where to listen: name only one".into());
        }
        for url in self.listen_client_urls.iter().chain(&self.advertise_client_urls) {
            ClientPort::parse(url)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_url_has_its_own_encryption_and_two_schemes_share_a_socket() {
        let urls =
            ["https://10.0.0.1:1", "http://[::1]:1/", "http://10.0.0.1:2", "https://10.0.0.1:2", "unixs:///run/a"];
        let config = Config { listen_client_urls: urls.map(str::to_owned).into(), ..Config::default() };
        let ports =
            Vec::from_iter(config.client_ports().iter().map(|port| format!("{} {:?}", port.socket, port.encryption)));
        assert_eq!(ports, ["10.0.0.1:1 Required", "[::1]:1 Off", "10.0.0.1:2 Optional", "the socket /run/a Required"]);
        for wrong in ["10.0.0.1:1", "http://10.0.0.1", "tcp://a:1", "unix://", "http://a:1/path"] {
            assert!(ClientPort::parse(wrong).is_err(), "{wrong}");
        }
    }
}
