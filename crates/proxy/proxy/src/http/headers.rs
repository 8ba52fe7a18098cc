//! Which header fields are passed on, and which the proxy adds.
//!
//! The client's fields are never changed or copied: [`Outgoing`] is a view of them that each attempt writes out anew.
//! Fields that describe one connection stay on it (RFC 9110, 7.6.1). Fields that describe the client are believed only
//! from `trusted_proxies`, since a target cannot tell who wrote them.

use std::borrow::Cow;
use std::net::SocketAddr;
use std::rc::Rc;

use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::request::Parts;
use http::{Method, Version};
use quorate_service_catalog::Service;
pub(super) use quorate_service_catalog::rules::is_hop_by_hop;

use super::client::{self, ForwardedClient};
use super::edits::{Editor, Edits, are_alike};
use super::session::Session;

static QUORATE_FENCE: HeaderName = HeaderName::from_static("quorate-fence");
pub(super) static TRACE_PARENT: HeaderName = HeaderName::from_static("traceparent");
pub(super) static FORWARDED: HeaderName = header::FORWARDED;
pub(super) static X_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
pub(super) static X_FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
pub(super) static X_FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
pub(super) static X_REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");
pub(super) static X_REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");

/// A longer request id of a trusted proxy is replaced.
const REQUEST_ID_BYTES_MAX: usize = 128;

/// The head of a request as a target gets it.
pub(super) struct Outgoing<'a> {
    pub request: &'a Parts,
    /// The authority of the URI, or else `Host`. Empty if an HTTP/1.0 client sent neither.
    pub host: &'a [u8],
    pub session: &'a Rc<Session>,
    is_trusted: bool,
    forwarded: Option<Box<ForwardedClient>>,
    edits: Option<Box<Edits<'a>>>,
    /// Whether `Connection` names fields of the client's own choice.
    has_connection_options: bool,
    /// Whether the request has `Authorization`, `Content-Length`, `TE` or `Transfer-Encoding`.
    pub has_rare_fields: bool,
    new_id: [u8; 32],
}

impl<'a> Outgoing<'a> {
    /// `entry` is the service that the client connected to.
    pub fn new(request: &'a Parts, session: &'a Rc<Session>, entry: Option<&Service>) -> Self {
        // One pass over the names costs less than looking for each of these, which most requests lack.
        let (mut host, mut has_connection_options, mut has_rare_fields) = (None, false, false);
        for (name, value) in &request.headers {
            match *name {
                header::HOST => host = host.or(Some(value.as_bytes())),
                header::CONNECTION => {
                    has_connection_options |=
                        members(value.as_bytes()).any(|token| !token.eq_ignore_ascii_case(b"keep-alive"));
                }
                header::AUTHORIZATION | header::CONTENT_LENGTH | header::TE | header::TRANSFER_ENCODING => {
                    has_rare_fields = true;
                }
                _ => {}
            }
        }
        let host = request.uri.authority().map(|authority| authority.as_str().as_bytes()).or(host).unwrap_or_default();
        let address = session.client.peer.ip().to_canonical();
        let trusting = entry.filter(|entry| entry.trusted_proxies.iter().any(|network| network.contains(address)));
        let is_trusted = trusting.is_some();
        let forwarded = trusting.and_then(|entry| ForwardedClient::find(&request.headers, entry));
        let mut new_id = [0; 32];
        for (digits, byte) in new_id.as_chunks_mut::<2>().0.iter_mut().zip(rand::random::<u128>().to_le_bytes()) {
            digits[0] = b"0123456789abcdef"[usize::from(byte >> 4)];
            digits[1] = b"0123456789abcdef"[usize::from(byte & 15)];
        }
        Self {
            request,
            host,
            session,
            is_trusted,
            forwarded,
            edits: None,
            has_connection_options,
            has_rare_fields,
            new_id,
        }
    }

    /// A request that the proxy itself makes for the client of `original`.
    pub fn for_client_of(original: &Self, request: &'a Parts) -> Self {
        Self { forwarded: original.forwarded.clone(), ..Self::new(request, original.session, None) }
    }

    /// The client's address. Behind trusted proxies it is the one that they name, mostly with port 0.
    pub fn client(&self) -> SocketAddr {
        self.forwarded_client().unwrap_or(self.session.client.peer)
    }

    /// The IP address of [`Self::client`] as text.
    pub fn client_text(&self) -> &[u8] {
        self.forwarded.as_ref().map_or(self.session.address.as_bytes(), |client| client.text.as_bytes())
    }

    /// The client's address, if it is not the one of the connection.
    pub fn forwarded_client(&self) -> Option<SocketAddr> {
        self.forwarded.as_ref().map(|client| client.address)
    }

    /// Whether the client used TLS, to this proxy or to a trusted one before it.
    pub fn is_https(&self) -> bool {
        self.is_trusted.then(|| client::used_tls(&self.request.headers)).flatten().unwrap_or(self.session.is_tls)
    }

    /// The way to change what the target gets.
    pub fn edit(&mut self) -> &mut Edits<'a> {
        self.edits.get_or_insert_default()
    }

    /// The values of `Set-Cookie` that guards have for the client.
    pub fn owed_cookies(&self) -> &[HeaderValue] {
        self.edits.as_ref().map_or(&[], |edits| &edits.cookies)
    }

    /// Makes this the only fence that the target gets, whatever the client, a rule or an earlier attempt has said.
    pub fn set_fence(&mut self, token: &str) {
        self.edit().remove(&QUORATE_FENCE, Editor::Guard);
        self.edit().add(&QUORATE_FENCE, token.as_bytes(), Editor::Guard);
    }

    /// Makes this the parent of the target's span.
    pub fn set_trace_parent(&mut self, context: &str) {
        self.edit().remove(&TRACE_PARENT, Editor::Guard);
        self.edit().add(&TRACE_PARENT, context.as_bytes(), Editor::Guard);
    }

    /// What rules have changed, if anything.
    pub fn edits(&self) -> Option<&Edits<'a>> {
        self.edits.as_deref()
    }

    /// The host that the target gets.
    pub fn target_host(&self) -> &[u8] {
        self.edits.as_ref().and_then(|edits| edits.host.as_deref()).unwrap_or(self.host)
    }

    /// The path and the query that the target gets, if a rule has changed them.
    pub fn rewritten(&self) -> Option<&str> {
        self.edits.as_ref()?.uri.as_deref()
    }

    /// The values of a field in one, as far as they can be believed: a guard's, or else the client's. `name` is in lower case.
    pub fn field(&self, name: &str) -> Cow<'_, [u8]> {
        if name == "host" {
            return self.host.into();
        }
        let edits = self.edits.as_deref();
        let is_believed =
            (self.is_trusted || !describes_client(name)) && !edits.is_some_and(|edits| edits.is_removed_by_guard(name));
        let given = self.request.headers.get_all(name).into_iter().filter(|_| is_believed).map(HeaderValue::as_bytes);
        let mut values = given.chain(edits.into_iter().flat_map(|edits| edits.of_guards(name)));
        let mut joined = Cow::Borrowed(values.next().unwrap_or_default());
        for value in values {
            joined.to_mut().extend([if name == "cookie" { b"; " } else { b", " }, value].into_iter().flatten());
        }
        joined
    }

    /// The request id: a trusted proxy's, or 128 random bits in hexadecimal.
    pub fn id(&self) -> &[u8] {
        let given = self.is_trusted.then(|| self.request.headers.get(&X_REQUEST_ID)).flatten();
        given
            .map(HeaderValue::as_bytes)
            .filter(|id| (1..=REQUEST_ID_BYTES_MAX).contains(&id.len()))
            .unwrap_or(&self.new_id)
    }

    /// The path and the query that the target gets, in pieces.
    pub fn path_and_query(&self) -> [&str; 3] {
        match self.rewritten() {
            Some(uri) => uri.split_once('?').map_or([uri, "", ""], |(path, query)| [path, "?", query]),
            None => self.asked_path_and_query(),
        }
    }

    /// The path and the query that the client sent, in pieces.
    pub fn asked_path_and_query(&self) -> [&str; 3] {
        let uri = &self.request.uri;
        uri.query().map_or([uri.path(), "", ""], |query| [uri.path(), "?", query])
    }

    /// The protocols that the client asks to switch to. Never h2c: requests inside it would get round the routes.
    pub fn upgrade(&self) -> Option<&HeaderValue> {
        let fields = &self.request.headers;
        let is_asked = self.has_connection_options
            && self.request.version == Version::HTTP_11
            && has_token(fields, header::CONNECTION, b"upgrade")
            && !tokens(fields, header::UPGRADE).any(is_http);
        is_asked.then(|| fields.get(header::UPGRADE)).flatten()
    }

    pub fn accepts_trailers(&self) -> bool {
        self.has_rare_fields && has_token(&self.request.headers, header::TE, b"trailers")
    }

    /// Whether sending the request twice has the effect of sending it once (RFC 9110, 9.2.2).
    pub fn is_idempotent(&self) -> bool {
        self.request.method.is_idempotent()
    }

    pub fn is_head(&self) -> bool {
        self.request.method == Method::HEAD
    }

    /// The client's fields that are passed on as they are. The sender of the request writes the host and the framing.
    pub fn kept(&self) -> impl Iterator<Item = (&HeaderName, &HeaderValue)> {
        self.request.headers.iter().filter(|(name, _)| match name.as_str() {
            "host" | "content-length" | "expect" | "forwarded" | "x-forwarded-for" | "x-request-id" => false,
            "x-real-ip" => false,
            _ if self.is_removed(name) => false,
            name if is_hop_by_hop(name) => false,
            // Proxies write these names with `-`, and pass on a client's spelling with `_`.
            name if describes_client(name) => self.is_trusted && !name.contains('_'),
            name => {
                !(self.has_connection_options && has_token(&self.request.headers, header::CONNECTION, name.as_bytes()))
            }
        })
    }

    fn is_removed(&self, name: &HeaderName) -> bool {
        self.edits.as_ref().is_some_and(|edits| edits.removes(name))
    }

    /// Whether the request has this field, in a way that a route may rely on.
    pub fn has_field(&self, name: &str, is_wanted: impl Fn(&[u8]) -> bool) -> bool {
        if name.eq_ignore_ascii_case("host") {
            return is_wanted(self.host); // HTTP/2 has no such field
        }
        let fields = &self.request.headers;
        fields.get_all(name).iter().any(|given| is_wanted(given.as_bytes()))
            && (self.is_trusted || !describes_client(&name.to_ascii_lowercase()))
            && (name.eq_ignore_ascii_case("upgrade") || !has_token(fields, header::CONNECTION, name.as_bytes()))
    }

    /// Whether the request logs in the connection that carries it, for all later requests.
    pub fn authenticates_connection(&self) -> bool {
        self.has_rare_fields
            && self.request.headers.get_all(header::AUTHORIZATION).iter().any(|value| {
                let scheme = value.as_bytes().split(u8::is_ascii_whitespace).next().unwrap_or_default();
                scheme.eq_ignore_ascii_case(b"ntlm") || scheme.eq_ignore_ascii_case(b"negotiate")
            })
    }

    /// Whether servers expect a body with this method. With any other, many would read it as the next request.
    pub fn usually_has_body(&self) -> bool {
        matches!(self.request.method, Method::POST | Method::PUT | Method::PATCH)
    }

    /// Calls `add` with each field that the proxy adds. The value comes in pieces.
    pub fn added(&self, mut add: impl FnMut(&HeaderName, &[&[u8]])) {
        let Some(edits) = &self.edits else { return self.describe_client(add) };
        self.describe_client(|name, value| {
            if !edits.removes(name) {
                add(name, value);
            }
        });
        for (name, value) in edits.added() {
            add(name, &[value]);
        }
    }

    fn describe_client(&self, mut add: impl FnMut(&HeaderName, &[&[u8]])) {
        let earlier = |name: &HeaderName| -> Vec<u8> {
            if !self.is_trusted {
                return Vec::new();
            }
            self.request
                .headers
                .get_all(name)
                .iter()
                .flat_map(|value| [value.as_bytes(), b", "])
                .flatten()
                .copied()
                .collect()
        };
        let is_given = |name: &HeaderName| self.is_trusted && self.request.headers.contains_key(name);
        let (address, scheme) = (self.session.address.as_bytes(), self.session.scheme().as_bytes());
        add(&X_FORWARDED_FOR, &[&earlier(&X_FORWARDED_FOR), address]);
        if !is_given(&X_FORWARDED_PROTO) {
            add(&X_FORWARDED_PROTO, &[scheme]);
        }
        if !is_given(&X_FORWARDED_HOST) && !self.host.is_empty() {
            add(&X_FORWARDED_HOST, &[self.host]);
        }
        // RFC 7239, 4 and 6: a value with a colon is quoted, and an IPv6 address is in brackets.
        let (before, after): (&[u8], &[u8]) =
            if address.contains(&b':') { (b"for=\"[", b"]\";proto=") } else { (b"for=", b";proto=") };
        let pieces = [&earlier(&FORWARDED), before, address, after, scheme, b";host=\"", self.host, b"\""];
        let can_quote_host = !self.host.is_empty() && !self.host.iter().any(|byte| matches!(byte, b'"' | b'\\'));
        add(&FORWARDED, if can_quote_host { &pieces } else { &pieces[..5] });
        add(&X_REAL_IP, &[self.client_text()]);
        add(&X_REQUEST_ID, &[self.id()]);
    }
}

/// See [`Outgoing::host`].
pub(super) fn host_of(request: &Parts) -> &[u8] {
    let of_uri = request.uri.authority().map(|authority| authority.as_str().as_bytes());
    of_uri.or_else(|| request.headers.get(header::HOST).map(HeaderValue::as_bytes)).unwrap_or_default()
}

/// Whether the client waits for `100 Continue` before it sends the body.
pub(super) fn expects_continue(request: &Parts) -> bool {
    request.version != Version::HTTP_10 && has_token(&request.headers, header::EXPECT, b"100-continue")
}

/// Whether a `grpc-status` is UNKNOWN, DEADLINE_EXCEEDED, INTERNAL, UNAVAILABLE or DATA_LOSS: what gRPC's gateways give a 5xx for.
pub(super) fn is_grpc_failure(status: &HeaderValue) -> bool {
    matches!(status.as_bytes(), b"2" | b"4" | b"13" | b"14" | b"15")
}

/// Whether a protocol in `Upgrade` is a version of HTTP, or leads to one.
pub(super) fn is_http(protocol: &[u8]) -> bool {
    let name = protocol.split(|&byte| byte == b'/').next().unwrap_or_default();
    [&b"h2c"[..], b"h2", b"http", b"tls"].iter().any(|known| name.eq_ignore_ascii_case(known))
}

/// Whether targets take this field as a proxy's word. CGI and its heirs read `_` in a name as `-`.
fn describes_client(name: &str) -> bool {
    let begins = |prefix: &str| {
        name.len() >= prefix.len() && name.bytes().zip(prefix.bytes()).all(|(a, b)| a == b || (a, b) == (b'_', b'-'))
    };
    let is = |whole: &str| name.len() == whole.len() && begins(whole);
    name == "forwarded" || begins("x-forwarded-") || is("x-real-ip") || is("x-request-id")
}

/// Removes what must not hide in trailers: some receivers merge them into the head.
pub(super) fn clean_trailers(trailers: &mut HeaderMap, removed_by_rules: &[HeaderName]) {
    let is_forbidden = |name: &str| {
        is_hop_by_hop(name)
            || describes_client(name)
            || matches!(name, "host" | "content-length" | "quorate-fence" | "quorate_fence")
    };
    let is_removed = |name: &HeaderName| removed_by_rules.iter().any(|removed| are_alike(removed, name));
    for name in
        trailers.keys().filter(|name| is_forbidden(name.as_str()) || is_removed(name)).cloned().collect::<Vec<_>>()
    {
        trailers.remove(name);
    }
}

/// The members of a list with commas.
pub(super) fn members(value: &[u8]) -> impl Iterator<Item = &[u8]> {
    value.split(|&byte| byte == b',').map(<[u8]>::trim_ascii).filter(|member| !member.is_empty())
}

pub(super) fn tokens(fields: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &[u8]> {
    fields.get_all(name).into_iter().flat_map(|value| members(value.as_bytes()))
}

pub(super) fn has_token(fields: &HeaderMap, name: HeaderName, token: &[u8]) -> bool {
    tokens(fields, name).any(|member| member.eq_ignore_ascii_case(token))
}

/// The value of the first cookie called `name`.
pub(super) fn cookie<'a>(fields: &'a HeaderMap, name: &str) -> Option<&'a [u8]> {
    cookies(fields, name).next()
}

/// The values of all cookies called `name`.
pub(super) fn cookies<'a>(fields: &'a HeaderMap, name: &str) -> impl Iterator<Item = &'a [u8]> {
    let pairs =
        fields.get_all(header::COOKIE).into_iter().flat_map(|value| value.as_bytes().split(|&byte| byte == b';'));
    pairs.filter_map(|pair| pair.trim_ascii().strip_prefix(name.as_bytes())?.strip_prefix(b"="))
}

/// A number of digits only: no sign, no space.
pub(super) fn decimal(text: &[u8]) -> Option<u64> {
    text.first()?;
    text.iter()
        .try_fold(0_u64, |number, &byte| number.checked_mul(10)?.checked_add(char::from(byte).to_digit(10)?.into()))
}
