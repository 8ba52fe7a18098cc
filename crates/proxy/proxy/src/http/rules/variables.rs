//! The values of variables for one request. They are raw: `url` and `fields` make them safe for the place where they go.

use std::borrow::Cow;
use std::cell::OnceCell;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_service_catalog::rules::Variable;

use crate::http::headers::Outgoing;
use crate::http::route::{self, Route};

/// Gives variables their values.
pub(super) trait Values {
    /// Empty if the request has no such thing.
    fn get(&self, variable: &Variable) -> Cow<'_, [u8]>;
}

/// The values of a request.
pub(super) struct Variables<'a> {
    head: &'a Outgoing<'a>,
    route: Option<&'a Route>,
    path_and_query: [&'a str; 3],
    captures: OnceCell<[&'a [u8]; 10]>,
}

impl<'a> Variables<'a> {
    /// With the path and the query that the client sent.
    pub fn new(head: &'a Outgoing<'a>, route: Option<&'a Route>) -> Self {
        Self { head, route, path_and_query: head.asked_path_and_query(), captures: OnceCell::new() }
    }

    /// With the path and the query as earlier rewrites have left them.
    pub fn after_rewrites(head: &'a Outgoing<'a>, route: Option<&'a Route>) -> Self {
        Self { path_and_query: head.path_and_query(), ..Self::new(head, route) }
    }
}

impl Values for Variables<'_> {
    fn get(&self, variable: &Variable) -> Cow<'_, [u8]> {
        let (head, [path, mark, query]) = (self.head, self.path_and_query);
        let (matched, certificate) = (head.request.uri.path(), head.session.certificate.as_deref());
        let value = match variable {
            Variable::Client => head.client_text(),
            Variable::CommonName => certificate.and_then(|it| it.common_name.as_deref()).unwrap_or_default().as_bytes(),
            Variable::Certificate => {
                return certificate.map(|it| STANDARD.encode(&it.der)).unwrap_or_default().into_bytes().into();
            }
            Variable::CertificatePem => {
                return certificate.map(|it| encoded_pem(&it.der)).unwrap_or_default().into_bytes().into();
            }
            Variable::Verified if certificate.is_some() => b"SUCCESS",
            Variable::Verified => b"NONE",
            Variable::Host => match route::without_port(head.host) {
                host if host.iter().any(u8::is_ascii_uppercase) => return host.to_ascii_lowercase().into(),
                host => host,
            },
            Variable::Scheme if head.is_https() => b"https",
            Variable::Scheme => b"http",
            Variable::Port => return head.session.client.local.port().to_string().into_bytes().into(),
            Variable::Method => head.request.method.as_str().as_bytes(),
            Variable::Uri if !mark.is_empty() => return self.path_and_query.concat().into_bytes().into(),
            Variable::Path | Variable::Uri => path.as_bytes(),
            Variable::Query => query.as_bytes(),
            Variable::Rest => self.route.map(|route| route.rest(matched)).unwrap_or_default(),
            Variable::Capture(number) => {
                let captures = || self.route.map(|route| route.captures(matched)).unwrap_or_default();
                self.captures.get_or_init(captures)[*number]
            }
            Variable::RequestId => head.id(),
            Variable::Header(name) => return head.field(name),
        };
        Cow::Borrowed(value)
    }
}

/// A certificate as nginx passes it on.
fn encoded_pem(der: &[u8]) -> String {
    const LINE_BYTES: usize = 48;
    let lines: String = der.chunks(LINE_BYTES).flat_map(|line| [STANDARD.encode(line), "%0A".to_owned()]).collect();
    let lines = lines.replace('+', "%2B").replace('/', "%2F").replace('=', "%3D");
    format!("-----BEGIN%20CERTIFICATE-----%0A{lines}-----END%20CERTIFICATE-----%0A")
}
