//! The requests below `/v1/dev/`, which only a node of `quorate dev` has. The gateway checks who asks, and hands the request to the
//! [`Controls`] that the program has installed. `quorate serve` installs none, and these paths are then as unknown as any other.
//!
//! | method | for | needs |
//! |--------|-----|-------|
//! | `GET` | seeing faults and the tour | the right to see nodes |
//! | `DELETE` | healing | an administrator, as far as this node knows: a fault may have taken its majority |
//! | any other | causing faults, and taking steps of the tour | an administrator |

use std::sync::OnceLock;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::request::Parts;
use http::{Method, Response, StatusCode};
use hyper::body::Incoming;
use quorate_control::auth::Resource;
use quorate_frontend::auth::{Action, Identity};
use tonic::body::Body;

use super::permission::sender;
use super::request::read_body;
use crate::pages::{JSON, response};
use crate::refusal::{Code, Refused};
use crate::service::Services;

/// What all paths begin with.
pub const PREFIX: &str = "/v1/dev/";
const REQUEST_BYTES_MAX: usize = 4096;

static INSTALLED: OnceLock<&'static dyn Controls> = OnceLock::new();

/// What answers the requests.
pub trait Controls: Sync {
    /// What `/v1/whoami` tells the console in `dev`: `plain` or `demo`.
    fn mode(&self) -> &'static str;

    /// Answers a request that is allowed, with a status and JSON. `path` is what follows [`PREFIX`], with the query.
    fn answer<'a>(&'a self, method: &'a Method, path: &'a str, body: Bytes) -> BoxFuture<'a, (StatusCode, String)>;
}

/// Installs the controls for the rest of this process. Only the first call has an effect.
pub fn install(controls: &'static dyn Controls) {
    INSTALLED.get_or_init(|| controls);
}

pub(super) fn installed() -> Option<&'static dyn Controls> {
    INSTALLED.get().copied()
}

pub(super) async fn respond(
    controls: &dyn Controls,
    services: &Services,
    head: &Parts,
    body: Incoming,
) -> Result<Response<Body>, Refused> {
    let mut body = Body::new(body);
    let method = if head.method == Method::HEAD { &Method::GET } else { &head.method };
    if !services.frontend().auth.is_off() {
        let caller = sender(services.frontend(), services.call().caller, head, &mut body).await?;
        check(&services.for_caller(caller), method).await?;
    }
    let body = read_body(body, REQUEST_BYTES_MAX).await?;
    let path = head.uri.path_and_query().and_then(|path| path.as_str().strip_prefix(PREFIX));
    let (status, answer) = controls.answer(method, path.unwrap_or_default(), body).await;
    if status.is_success() {
        return Ok(response(status, JSON, answer));
    }
    let refusal: serde_json::Value = serde_json::from_str(&answer).unwrap_or_default();
    Err(Refused(Code::of(status), refusal["error"].as_str().unwrap_or(&answer).to_owned()))
}

async fn check(services: &Services, method: &Method) -> Result<(), Refused> {
    if method == Method::GET {
        return Ok(services.authorize(Action::List(Resource::Node)).await?);
    }
    if method == Method::DELETE {
        let identity = services.frontend().auth.identity_of(&services.call().caller).await;
        if matches!(identity, Ok(Identity::User { is_root: true, .. })) {
            return Ok(());
        }
    }
    Ok(services.authorize(Action::Administer("control faults")).await?)
}
