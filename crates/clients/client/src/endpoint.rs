//! Addresses of nodes, as people write them.

/// The variable of the environment that names the nodes.
pub const ENDPOINTS_VARIABLE: &str = "QUORATE_ENDPOINTS";
/// The nodes of `quorate dev`.
pub const DEFAULT_ENDPOINTS: &str = "127.0.0.1:2379,127.0.0.1:22379,127.0.0.1:32379";
const DEFAULT_PORT: u16 = 2379;

/// Each endpoint as `host:port`, by default with the port 2379. A text may have several endpoints with commas between. Spaces, slashes at the end and `http://` in any
/// case are ignored. `https://` stays. So does any other scheme: it is refused when it is asked, and does not affect the others.
pub fn endpoints<S: AsRef<str>>(texts: impl IntoIterator<Item = S>) -> Vec<String> {
    let mut found = Vec::new();
    for text in texts {
        let hosts = text.as_ref().split(',').map(host).filter(|host| !host.is_empty());
        found.extend(hosts.map(with_port));
    }
    found
}

/// A host without a port has etcd's.
fn with_port(endpoint: &str) -> String {
    let (scheme, host) = endpoint.split_at(endpoint.find("://").map_or(0, |at| at + "://".len()));
    if host.parse::<std::net::Ipv6Addr>().is_ok() {
        format!("{scheme}[{host}]:{DEFAULT_PORT}")
    } else if host.ends_with(']') || !host.is_empty() && !host.contains([':', '/']) {
        format!("{endpoint}:{DEFAULT_PORT}")
    } else {
        endpoint.to_owned()
    }
}

/// One endpoint as `host:port`.
pub(crate) fn host(endpoint: &str) -> &str {
    let endpoint = endpoint.trim();
    let host = match endpoint.split_once("://") {
        Some((scheme, host)) if scheme.eq_ignore_ascii_case("http") => host,
        _ => endpoint,
    };
    host.trim_end_matches('/')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_are_written_in_many_ways() {
        for (texts, found) in [
            (&["127.0.0.1:2379"][..], &["127.0.0.1:2379"][..]),
            (&[" a:1, http://b:2/ ,HTTP://c:3,"], &["a:1", "b:2", "c:3"]),
            (&["http://[::1]:2379/", " d:4 "], &["[::1]:2379", "d:4"]),
            (&["https://e:5"], &["https://e:5"]),
            (&[" ", ""], &[]),
        ] {
            assert_eq!(endpoints(texts), found, "{texts:?}");
        }
    }
}
