//! Finds the client of a request that came through trusted proxies.
//!
//! Each proxy appends the address that it got the request from. So the list is read from the right, for as long as its writer is
//! trusted: the first address that is not a trusted proxy is the client, and all before it is the client's own claim. An entry that is
//! no address ends the search at the proxy that wrote it.
//!
//! Sources: RFC 7239; nginx's `real_ip_recursive`.

use std::net::{IpAddr, SocketAddr};

use http::header::{FORWARDED, HeaderMap, HeaderValue};
use quorate_service_catalog::Service;

use super::headers::{X_FORWARDED_FOR, X_FORWARDED_PROTO, X_REAL_IP, members};

/// How many proxies are followed.
const HOPS_MAX: usize = 32;

/// The client, as trusted proxies name it.
#[derive(Clone)]
pub(super) struct ForwardedClient {
    /// Its port is 0 unless the proxy told it.
    pub address: SocketAddr,
    /// The IP address as text.
    pub text: String,
}

impl ForwardedClient {
    /// `fields` are from one of the service's trusted proxies. `None` if they name no client.
    pub fn find(fields: &HeaderMap, service: &Service) -> Option<Box<Self>> {
        let usual = [X_FORWARDED_FOR.as_str(), "forwarded", X_REAL_IP.as_str()];
        let name = service.client_address_header.as_deref();
        let name = name.or_else(|| usual.into_iter().find(|name| fields.contains_key(*name)))?;
        let is_standard = name.eq_ignore_ascii_case("forwarded");
        let hops = fields.get_all(name).into_iter().rev().flat_map(|value| from_right(value.as_bytes(), b','));
        let mut client = None;
        for hop in hops.take(HOPS_MAX) {
            let node = if is_standard { parameter(hop, b"for=") } else { Some(hop) };
            let Some(address) = node.and_then(read_address) else { break };
            client = Some(address);
            if !service.trusted_proxies.iter().any(|network| network.contains(address.ip())) {
                break;
            }
        }
        client.map(|address| Box::new(Self { address, text: address.ip().to_string() }))
    }
}

/// Whether the client used TLS, if a trusted proxy's `fields` tell.
pub(super) fn used_tls(fields: &HeaderMap) -> Option<bool> {
    let scheme = match fields.get(&X_FORWARDED_PROTO) {
        Some(value) => members(value.as_bytes()).next()?,
        None => parameter(from_right(fields.get(FORWARDED).map(HeaderValue::as_bytes)?, b',').last()?, b"proto=")?,
    };
    Some(scheme.eq_ignore_ascii_case(b"https") || scheme.eq_ignore_ascii_case(b"wss"))
}

/// The members of a list, last first. A separator in quotes does not count, and a quote that the client left open cannot reach what
/// proxies appended.
fn from_right(list: &[u8], separator: u8) -> impl Iterator<Item = &[u8]> {
    let mut rest = list;
    let members = std::iter::from_fn(move || {
        rest.first()?;
        let mut is_quoted = false;
        let start = (0..rest.len()).rev().find(|&at| {
            let is_escaped = is_quoted && rest[..at].ends_with(b"\\");
            is_quoted ^= rest[at] == b'"' && !is_escaped;
            rest[at] == separator && !is_quoted
        });
        let member = &rest[start.map_or(0, |at| at + 1)..];
        rest = &rest[..start.unwrap_or(0)];
        Some(member.trim_ascii())
    });
    members.filter(|member| !member.is_empty())
}

/// A value in one element of `Forwarded`. `name` ends with `=`.
fn parameter<'a>(element: &'a [u8], name: &[u8]) -> Option<&'a [u8]> {
    let mut pairs = from_right(element, b';').filter_map(|pair| pair.split_at_checked(name.len()));
    let (_, value) = pairs.find(|(key, _)| key.eq_ignore_ascii_case(name))?;
    Some(value.strip_prefix(b"\"").and_then(|value| value.strip_suffix(b"\"")).unwrap_or(value))
}

/// `192.0.2.1`, `2001:db8::1` or `[2001:db8::1]`; the first and the last may have a port.
fn read_address(node: &[u8]) -> Option<SocketAddr> {
    let node = str::from_utf8(node).ok()?;
    let (ip, port) = match node.strip_prefix('[') {
        Some(rest) => rest.split_once(']').map(|(ip, port)| (ip, port.trim_start_matches(':')))?,
        None => node.split_once(':').filter(|(_, port)| !port.contains(':')).unwrap_or((node, "")),
    };
    Some(SocketAddr::new(ip.parse::<IpAddr>().ok()?.to_canonical(), port.parse().unwrap_or(0)))
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    fn client(name: &'static str, value: &str) -> String {
        let service = Service { trusted_proxies: vec!["10.0.0.0/8".parse().expect("valid")], ..Service::default() };
        let mut fields = HeaderMap::new();
        fields.insert(name, value.parse().expect("the value is valid"));
        ForwardedClient::find(&fields, &service).map_or("none".to_owned(), |client| client.address.to_string())
    }

    #[test]
    fn the_client_is_the_last_address_that_is_not_trusted() {
        for (name, value, expected) in [
            ("x-forwarded-for", "192.0.2.6, 192.0.2.1,10.0.0.1", "192.0.2.1:0"),
            ("x-forwarded-for", "10.0.0.2, 10.0.0.1", "10.0.0.2:0"),
            ("x-forwarded-for", "192.0.2.6, unknown, 10.0.0.1", "10.0.0.1:0"),
            ("x-forwarded-for", "192.0.2.1:77, ::ffff:10.0.0.1", "192.0.2.1:77"),
            ("x-forwarded-for", "2001:db8::1", "[2001:db8::1]:0"),
            ("x-forwarded-for", "", "none"),
            ("forwarded", r#"for=192.0.2.6, For="[2001:db8::1]:77";proto=https, for=10.0.0.1"#, "[2001:db8::1]:77"),
            ("forwarded", r#"for=192.0.2.1;host="a\",for=192.0.2.6;for=192.0.2.6""#, "192.0.2.1:0"),
            ("forwarded", "for=192.0.2.6, for=_hidden", "none"),
            ("x-real-ip", "192.0.2.1", "192.0.2.1:0"),
        ] {
            assert_eq!(client(name, value), expected, "{name}: {value}");
        }
    }

    #[test]
    fn nothing_that_a_client_sends_hides_what_a_proxy_appends() {
        let pieces = ["\"", "\\", ",", ";", " ", "for=", "192.0.2.6", "10.0.0.1", "[", "]", ":"];
        let mut random = StdRng::seed_from_u64(1);
        for _ in 0..20_000 {
            let claim: String = (0..random.random_range(0..9)).map(|_| pieces[random.random_range(0..11)]).collect();
            assert_eq!(client("x-forwarded-for", &format!("{claim}, 192.0.2.1")), "192.0.2.1:0", "{claim}");
            assert_eq!(client("forwarded", &format!("{claim}, for=192.0.2.1;host=\"a\"")), "192.0.2.1:0", "{claim}");
            client("forwarded", &claim);
        }
    }
}
