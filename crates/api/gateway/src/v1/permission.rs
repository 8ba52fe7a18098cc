//! The sender of a request to `/v1`, and what a route needs. Before a handler runs, both are checked, and the request counts for the rate
//! of its user.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::header::AUTHORIZATION;
use http::request::Parts;
use http_body_util::Full;
use quorate_control::auth::{Resource, Verb};
use quorate_control::swami::{DEFAULT, called};
use quorate_etcd::rpc::Rpc;
use quorate_frontend::auth::{Action, Caller};
use quorate_frontend::{Error, Frontend};
use quorate_sigv4 as sigv4;
use tonic::body::Body;

use super::request::{Head, decoded, read_body};
use super::route::Rate;
use crate::refusal::Refused;
use crate::service::{Services, is_free};

/// What the sender of a request must be allowed. The variants without a name are about what the path names.
#[derive(Clone, Copy)]
pub(super) enum Needs {
    /// Anybody may.
    Nothing,
    /// A user. What else it needs depends on its parameters and its body, and is checked where they are used.
    Login,
    /// A user who may see this node's status.
    Status,
    /// The right to see all nodes, or all keyspaces.
    List(Resource),
    /// The same for nodes, but without the exception for a node that knows no cluster yet.
    SeeAllNodes,
    /// Root. The text is for the audit log.
    Root(&'static str),
    /// The same, also at a node without a majority.
    Diagnose(&'static str),
    /// What this call of etcd's API needs.
    AsFor(Rpc),
    ReadKeys,
    ChangeKeys,
    ChangeNode,
    ChangeChain,
    SeeKeyspace,
    ChangeKeyspace,
    SeeRole,
    SeeUser,
}

impl Needs {
    /// Whether a request counts for the rate of its user, as [`Services::enter`] decides it.
    pub fn is_counted(self) -> bool {
        match self {
            Self::Nothing | Self::Root(_) | Self::Diagnose(_) => false,
            Self::AsFor(rpc) => !is_free(Some(as_for(rpc))),
            _ => true,
        }
    }
}

/// For the reference.
impl fmt::Display for Needs {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Nothing => "nothing",
            Self::AsFor(rpc) if matches!(as_for(*rpc), Action::Public) => "nothing",
            Self::Login => "a login, and the rights to what it reads and changes",
            Self::Status => "the right to see this node",
            Self::List(Resource::Keyspace) => "the right to see all keyspaces",
            Self::List(_) | Self::SeeAllNodes => "the right to see all nodes",
            Self::Root(_) | Self::Diagnose(_) => "root",
            Self::AsFor(rpc) if matches!(as_for(*rpc), Action::Administer(_)) => "root",
            Self::AsFor(_) => "a login",
            Self::ReadKeys => "the permission to read the keys below the name",
            Self::ChangeKeys => "the permission to read and write the keys below the name",
            Self::ChangeNode => "the right to change the node",
            Self::SeeKeyspace => "the right to see the keyspace",
            Self::ChangeChain | Self::ChangeKeyspace => "the right to change the keyspace",
            Self::SeeRole => "root, or that role",
            Self::SeeUser => "root, or that user",
        })
    }
}

/// Checks a request, and returns the services for its sender.
pub(super) async fn check(
    services: &Services,
    parameter: &str,
    head: &Head,
    body: &mut Body,
) -> Result<Services, Refused> {
    let frontend = services.frontend();
    if frontend.auth.is_off() {
        return Ok(services.clone());
    }
    let services = services.for_caller(sender(frontend, services.call().caller, head, body).await?);
    let key = decoded(parameter);
    let name = String::from_utf8_lossy(&key);
    let number = parameter.parse::<u32>().ok();
    let node = number.unwrap_or(0).to_string();
    let keyspace = keyspace_name(frontend, number);
    let action = match head.route.needs {
        Needs::Nothing => Action::Public,
        Needs::Login => Action::Use,
        Needs::Status => Action::Status,
        Needs::List(resource) => Action::List(resource),
        Needs::SeeAllNodes => Action::On(Verb::See, Resource::Node, "*"),
        Needs::Root(what) => Action::Administer(what),
        Needs::Diagnose(what) => Action::Diagnose(what),
        Needs::AsFor(rpc) => as_for(rpc),
        Needs::ReadKeys => Action::ReadBelow(&key),
        Needs::ChangeKeys => Action::ChangeBelow(&key),
        Needs::ChangeNode => Action::On(Verb::Change, Resource::Node, &node),
        Needs::ChangeChain => Action::On(Verb::Change, Resource::Keyspace, &keyspace),
        Needs::SeeKeyspace => Action::On(Verb::See, Resource::Keyspace, called(parameter)),
        Needs::ChangeKeyspace => Action::On(Verb::Change, Resource::Keyspace, called(parameter)),
        Needs::SeeRole => Action::ShowRole(&name),
        Needs::SeeUser => Action::ShowUser(&name),
    };
    let services = match head.route.rate {
        Rate::Counted => services.enter(Some(action))?,
        Rate::Free | Rate::PerOperation => services,
    };
    services.authorize(action).await?;
    Ok(services)
}

/// The action of the call of etcd's API that does the same. So both need the same right, and leave the same line in the audit log.
fn as_for(rpc: Rpc) -> Action<'static> {
    crate::permission::action(rpc).expect("the action of these calls does not depend on their message")
}

/// Besides tokens and certificates, `/v1` takes a password (`curl -u`) or a signature with each request.
pub(super) async fn sender(
    frontend: &Frontend,
    caller: Caller,
    head: &Parts,
    body: &mut Body,
) -> Result<Caller, Refused> {
    let header = head.headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok()).unwrap_or_default();
    match header.split_once(' ') {
        Some((sigv4::ALGORITHM, _)) => {
            let bytes = read_body(std::mem::take(body), frontend.limits.requests.bytes_max()).await?;
            let payload_hash = &sigv4::sha256_hex(&bytes);
            *body = Body::new(Full::new(bytes));
            let request = sigv4::Request { method: &head.method, uri: &head.uri, headers: &head.headers, payload_hash };
            Ok(frontend.auth.verify_signature(&caller, header, &request).await?)
        }
        Some((scheme, encoded)) if scheme.eq_ignore_ascii_case("basic") => {
            let text = STANDARD.decode(encoded).ok().and_then(|bytes| String::from_utf8(bytes).ok());
            let (name, password) = text.as_deref().and_then(|text| text.split_once(':')).unwrap_or_default();
            match frontend.auth.log_in(&caller, name, password.as_bytes()).await {
                Err(Error::AuthNotEnabled) => Ok(caller),
                token => Ok(caller.with_token(token?.as_bytes())),
            }
        }
        _ => Ok(caller),
    }
}

/// The name of the keyspace with this number. An unknown one has the empty name, which only the pattern `*` matches.
fn keyspace_name(frontend: &Frontend, number: Option<u32>) -> String {
    let Some(number) = number else { return String::new() };
    let mounts = frontend.mounts.all();
    let name = mounts.iter().find(|mount| mount.number == number).map(|mount| mount.called());
    name.unwrap_or(if number == 0 { DEFAULT } else { "" }).to_owned()
}
