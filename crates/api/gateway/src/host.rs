//! The check of `Host` on plain HTTP, against DNS rebinding (CVE-2018-5702): a site points its own name at a node's address, and the
//! browser then takes the node for a part of that site, so that the check of `Origin` passes.
//!
//! Only a name that a stranger can register is a danger. IP addresses, names without a dot and the configured names always pass. So do
//! HTTP/2, which browsers speak only over TLS, and TLS, where the browser compares the name with the certificate.

use std::net::IpAddr;

use http::{Request, Response, Version, header};
use quorate_frontend::Limits;
use quorate_tls::host_of;
use tonic::body::Body;

use super::pages::is_page;
use super::refusal::{Code, Refused};

/// The answer to a request without TLS that names an unknown host.
pub(super) fn refusal<B>(request: &Request<B>, limits: &Limits) -> Option<Response<Body>> {
    if request.version() >= Version::HTTP_2 || is_page(request.uri().path()) {
        return None;
    }
    let host = String::from_utf8_lossy(request.headers().get(header::HOST)?.as_bytes());
    let host = host_of(&host);
    let is_listed = |known: &String| known == "*" || host_of(known).eq_ignore_ascii_case(host);
    let is_known = !host.contains('.') || host.parse::<IpAddr>().is_ok() || limits.hosts.iter().any(is_listed);
    if is_known || !(limits.checks_host_of_programs || is_from_browser(request)) {
        return None;
    }
    let why =
        format!("this node does not know itself as {host}: add that name to `hosts` in its configuration, or use TLS");
    Some(Refused(Code::UnknownHost, why).response())
}

/// A page cannot leave out `Origin` when it writes. When it reads, some browsers let it change the other two headers.
fn is_from_browser<B>(request: &Request<B>) -> bool {
    let headers = request.headers();
    let is_mozilla = headers.get(header::USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"Mozilla/"));
    headers.contains_key(header::ORIGIN) || (is_mozilla && headers.contains_key(header::ACCEPT_LANGUAGE))
}
