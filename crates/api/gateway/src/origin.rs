//! Which web pages may use the API from a browser. Without this check, a page of any site could read and write every cluster that its
//! visitor's machine can reach.
//!
//! A browser names the page's site in the header `Origin` (WHATWG Fetch, 3.2), and no page can change that. Other clients send no `Origin`,
//! or the node's own address, and are always served.
//!
//! | the request comes from | paths that reveal no keys (`/version`, `/health`, `/metrics`) | all other paths |
//! |------------------------|---------------------------------------------------------------|-----------------|
//! | a client that is no browser, or a page of this node | served | served |
//! | a page of a site that the configuration lists in `sites` | served | served |
//! | any other page | served, as by etcd | 403 |

use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header};
use tonic::body::Body;

use super::pages::{TEXT, is_page, response};
use super::refusal::{Code, Refused};

/// In the configuration, this stands for any site.
const ANY: &str = "*";

/// Where a request comes from.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Origin {
    /// From a client that is no browser, or from a page of this node.
    SameSite,
    /// From a page of this site, which may read the answer.
    Allowed(HeaderValue),
    /// From a page that may not use the requested path.
    Denied,
}

impl Origin {
    /// The origin of a request to a node whose configuration allows pages of `sites`.
    pub fn of<B>(request: &Request<B>, sites: &[String]) -> Self {
        let Some(origin) = request.headers().get(header::ORIGIN) else { return Self::SameSite };
        let host = request.headers().get(header::HOST).and_then(|host| host.to_str().ok());
        let host = host.or_else(|| request.uri().authority().map(http::uri::Authority::as_str));
        let site = origin.to_str().unwrap_or_default();
        match site.split_once("://") {
            Some((_, its)) if Some(its) == host => Self::SameSite,
            _ if sites.iter().any(|known| known == site || known == ANY) => Self::Allowed(origin.clone()),
            _ if is_page(request.uri().path()) => Self::Allowed(HeaderValue::from_static(ANY)),
            _ => Self::Denied,
        }
    }

    /// The answer, if it does not depend on the requested path: a refusal, or the reply to a browser's preflight request.
    pub fn early_answer(&self, method: &Method) -> Option<Response<Body>> {
        match self {
            Self::Denied => {
                let why = "a page of another site may not use this API; `sites` in the node's configuration names those that may";
                Some(Refused(Code::PermissionDenied, why.to_owned()).response())
            }
            Self::Allowed(_) if method == Method::OPTIONS => Some(response(StatusCode::OK, TEXT, "")),
            Self::Allowed(_) | Self::SameSite => None,
        }
    }

    /// Adds the CORS headers that let the page read the answer.
    pub fn add_cors_headers(&self, requested_headers: Option<&HeaderValue>, headers: &mut HeaderMap) {
        let Self::Allowed(site) = self else { return };
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, site.clone());
        headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static(ANY));
        let methods = HeaderValue::from_static("POST, GET, OPTIONS, PUT, DELETE, PATCH, HEAD");
        headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, methods);
        let usual = || HeaderValue::from_static("accept, content-type, authorization");
        headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, requested_headers.cloned().unwrap_or_else(usual));
        headers.append(header::VARY, HeaderValue::from_static("origin"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_of_another_site_may_use_only_what_its_site_is_allowed() {
        let sites = ["https://ui.example".to_owned()];
        let allowed = |site| Origin::Allowed(HeaderValue::from_static(site));
        for (path, origin, expected) in [
            ("/v3/kv/put", None, Origin::SameSite),
            ("/v3/kv/put", Some("http://node:2379"), Origin::SameSite),
            ("/v3/kv/put", Some("http://node:2380"), Origin::Denied),
            ("/v3/kv/put", Some("null"), Origin::Denied),
            ("/v3/kv/put", Some("https://ui.example"), allowed("https://ui.example")),
            ("/etcdserverpb.KV/Put", Some("http://elsewhere"), Origin::Denied),
            ("/v1/kv", Some("http://elsewhere"), Origin::Denied),
            ("/health", Some("http://elsewhere"), allowed("*")),
        ] {
            let mut request = Request::builder().uri(path).header(header::HOST, "node:2379");
            if let Some(origin) = origin {
                request = request.header(header::ORIGIN, origin);
            }
            let request = request.body(()).expect("a request");
            assert_eq!(Origin::of(&request, &sites), expected, "{path} {origin:?}");
            assert_ne!(Origin::of(&request, &["*".to_owned()]), Origin::Denied, "{path} {origin:?}");
        }
    }

    #[test]
    fn a_preflight_allows_every_method_of_the_api() {
        let mut headers = HeaderMap::new();
        Origin::Allowed(HeaderValue::from_static(ANY)).add_cors_headers(None, &mut headers);
        let allowed = headers[header::ACCESS_CONTROL_ALLOW_METHODS].to_str().expect("text").to_lowercase();
        let api = crate::v1::openapi();
        for (path, members) in api["paths"].as_object().expect("it has paths") {
            let members = members.as_object().expect("a path has methods");
            for (method, _) in members.iter().filter(|(_, member)| member.get("responses").is_some()) {
                assert!(allowed.split(", ").any(|one| one == method), "{method} {path}");
            }
        }
    }
}
