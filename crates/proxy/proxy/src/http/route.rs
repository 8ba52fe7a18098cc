//! Chooses the route of a request.
//!
//! Servers read a path in different ways: they decode `%2F` or not, merge slashes, take `\` for `/`, or drop
//! `;parameters`. A route must not depend on which kind its targets are. So a path is read twice, as strictly as RFC
//! 3986 allows and as loosely as any of these, and is refused if a route matches only the loose reading. Dot segments
//! are refused outright, since resolving only some of them gives yet other readings. The path is never rewritten.

use http::StatusCode;
use quorate_service_catalog::Route;

use super::refusal::Refusal;

/// The first route that matches. `authority` may have a port.
pub(super) fn find<'a>(
    routes: &'a [Route],
    authority: &[u8],
    path: &str,
    has_field: impl Fn(&str, &str) -> bool,
) -> Result<Option<&'a Route>, Refusal> {
    let host = authority.split(|&byte| byte == b':').next().unwrap_or_default();
    let host = host.strip_suffix(b".").unwrap_or(host);
    let mut readings = None;
    for route in routes {
        let has_field = |(name, value): (&String, &String)| has_field(name, value);
        if !(route.host.as_ref().is_none_or(|pattern| is_host(pattern, host)) && route.headers.iter().all(has_field)) {
            continue;
        }
        let Some(prefix) = route.path.as_ref().map(|prefix| prefix.trim_end_matches('/')).filter(|p| !p.is_empty())
        else {
            return Ok(Some(route));
        };
        let (strict_path, loose_path) = match &readings {
            Some(readings) => readings,
            None => readings.insert((
                strict(path),
                loose(path).ok_or_else(|| ambiguous("a dot segment, or a slash in a parameter"))?,
            )),
        };
        if is_below(strict_path, &strict(prefix)) {
            return Ok(Some(route));
        }
        if loose(prefix).is_some_and(|prefix| is_below(loose_path, &prefix)) {
            return Err(ambiguous("an encoded or doubled slash, a backslash or a semicolon"));
        }
    }
    Ok(None)
}

fn ambiguous(what: &str) -> Refusal {
    Refusal::new(StatusCode::BAD_REQUEST, format!("the route of this path is unclear, since it has {what}"))
}

fn is_host(pattern: &str, host: &[u8]) -> bool {
    match pattern.strip_prefix('*') {
        Some(end) => host.len() > end.len() && host[host.len() - end.len()..].eq_ignore_ascii_case(end.as_bytes()),
        None => host.eq_ignore_ascii_case(pattern.as_bytes()),
    }
}

fn is_below(path: &[u8], prefix: &[u8]) -> bool {
    matches!(path.strip_prefix(prefix), Some([] | [b'/', ..]))
}

/// Decodes all but the characters that separate, whose escapes get one spelling.
fn strict(path: &str) -> Vec<u8> {
    let mut reading = Vec::with_capacity(path.len());
    for (byte, was_escaped) in decode(path) {
        match byte {
            b'/' | b'\\' | b';' | b'%' if was_escaped => reading.extend(format!("%{byte:02X}").bytes()),
            _ => reading.push(byte),
        }
    }
    reading
}

/// Decodes everything, and drops parameters and empty segments. `None` if there is a dot segment, or if it matters
/// whether parameters are dropped before or after the decoding.
fn loose(path: &str) -> Option<Vec<u8>> {
    let mut parameters = path.split('/').filter_map(|segment| Some(segment.split_once(';')?.1));
    if parameters.any(|parameter| decode(parameter).any(|(byte, _)| matches!(byte, b'/' | b'\\'))) {
        return None;
    }
    let decoded: Vec<u8> = decode(path).map(|(byte, _)| byte).collect();
    let mut reading = Vec::with_capacity(path.len());
    for segment in decoded.split(|byte| matches!(byte, b'/' | b'\\')) {
        match segment.split(|byte| matches!(byte, b';' | 0)).next().unwrap_or_default() {
            b"" => {}
            b"." | b".." => return None,
            name => reading.extend(b"/".iter().chain(name)),
        }
    }
    Some(reading)
}

/// Each byte of the path, and whether it was percent-encoded.
fn decode(path: &str) -> impl Iterator<Item = (u8, bool)> {
    let mut rest = path.as_bytes();
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    std::iter::from_fn(move || {
        if let [b'%', high, low, after @ ..] = rest
            && let (Some(high), Some(low)) = (digit(high), digit(low))
        {
            rest = after;
            return Some(((high * 16 + low) as u8, true));
        }
        rest.split_off_first().map(|&byte| (byte, false))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn to(host: &str, path: &str) -> String {
        let route = |host: Option<&str>, path: Option<&str>, to: &str| Route {
            host: host.map(str::to_owned),
            path: path.map(str::to_owned),
            to: to.to_owned(),
            ..Route::default()
        };
        let routes = [route(Some("*.example.com"), None, "below"), route(None, Some("/admin/keys/"), "keys")];
        match find(&routes, host.as_bytes(), path, |_, _| false) {
            Ok(route) => route.map_or("none", |route| &route.to).to_owned(),
            Err(refusal) => refusal.status.as_str().to_owned(),
        }
    }

    #[test]
    fn a_host_matches_in_any_case_with_a_port_or_a_final_dot() {
        for host in ["a.example.com", "A.b.EXAMPLE.com:8080", "a.example.com."] {
            assert_eq!(to(host, "/"), "below", "{host}");
        }
        for host in ["example.com", ".example.com", "aexample.com", "a.example.com.org", "[::1]:80", ""] {
            assert_eq!(to(host, "/"), "none", "{host}");
        }
    }

    #[test]
    fn no_spelling_of_a_path_gets_round_a_route() {
        let cases: [(&str, &[&str]); 4] = [
            ("keys", &["/admin/keys", "/admin/keys/", "/%61dmin/ke%79s/1", "/admin/keys/a%2Fb//c;d"]),
            ("none", &["/admin", "/admin/keys2", "/a%2Fb", "/a//b", "/.well-known/...", "/%", "/%2", "*"]),
            (
                "400",
                &[
                    "//admin/keys",
                    "/admin%2fkeys",
                    "/admin\\keys",
                    "/admin;a/keys",
                    "/admin/keys%00",
                    "/;%2Fx/admin/keys",
                ],
            ),
            ("400", &["/a/../admin/keys", "/a/%2e%2E/b", "/a/..;/b", "/a%2F..%2Fb", "/admin/keys/..", "/./admin/keys"]),
        ];
        for (expected, paths) in cases {
            for path in paths {
                assert_eq!(to("a", path), expected, "{path}");
            }
        }
    }
}
