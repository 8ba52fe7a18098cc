//! Who a request claims to come from. The claim is verified with each check, so a stream notices when its user is deleted.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use http::HeaderMap;
use quorate_control::auth::Secret;
use quorate_model::{DecodeError, Reader, Wire, Writer};

/// A client's connection. The server adds it to each HTTP request as an extension, which no client can forge.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Connection {
    /// The client's address.
    pub address: SocketAddr,
    /// Whether TLS protects the connection.
    pub is_tls: bool,
    /// The common name of the client's verified certificate, if certificates identify users on this node.
    pub common_name: Option<Arc<str>>,
}

/// The sender of a request. The default is a client without credentials, so code that forgets to name one is refused.
#[derive(Clone, Debug, Default)]
pub struct Caller {
    pub(crate) address: Option<SocketAddr>,
    /// Whether TLS protects the client's connection.
    pub is_tls: bool,
    pub(crate) credentials: Credentials,
    pub(crate) counted: Counted,
}

/// For which rates and quotas a request has been counted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Counted {
    #[default]
    Not,
    /// For the rate of its user. Its steps still count for their keyspaces, and with their bytes.
    ForUser,
    /// Nothing refuses its steps.
    ForAll,
}

#[derive(Clone, Debug, Default)]
pub(crate) enum Credentials {
    #[default]
    None,
    /// A node, for its own work or for a request that it has checked.
    Node,
    Token(Arc<Token>),
    /// The common name of a verified certificate.
    Certificate(Arc<str>),
    /// The name and the serial number of the author of a workflow.
    Author(Arc<str>, u64),
    /// The id of the access key whose signature was verified.
    AccessKey(Arc<str>),
}

#[derive(Debug)]
pub(crate) struct Token {
    pub text: Secret,
    /// A stream may outlive the token with which it began.
    pub was_accepted: AtomicBool,
}

impl Caller {
    pub(crate) const NODE: Self =
        Self { address: None, is_tls: false, credentials: Credentials::Node, counted: Counted::ForAll };

    /// The client that sent these headers. As in etcd, a token counts before a certificate.
    #[must_use]
    pub fn of(headers: &HeaderMap, connection: Option<&Connection>) -> Self {
        let name = connection.and_then(|connection| connection.common_name.clone()).filter(|name| !name.is_empty());
        let address = connection.map(|connection| connection.address);
        let is_tls = connection.is_some_and(|connection| connection.is_tls);
        let credentials = name.map_or(Credentials::None, Credentials::Certificate);
        let caller = Self { address, is_tls, credentials, counted: Counted::Not };
        match headers.get("token").or_else(|| headers.get(http::header::AUTHORIZATION)) {
            Some(token) => caller.with_token(token.as_bytes()),
            None => caller,
        }
    }

    /// Where the client's connection comes from.
    #[must_use]
    pub fn address(&self) -> Option<SocketAddr> {
        self.address
    }

    /// The user on whose behalf a task acts, with the permissions that this user has at each check. The task itself is counted already.
    /// `author` is what [`Auth::author_of`](crate::auth::Auth::author_of) has said.
    #[must_use]
    pub fn author(author: &str) -> Self {
        let (name, serial) = parts_of(author);
        Self { credentials: Credentials::Author(name.into(), serial), counted: Counted::ForUser, ..Self::default() }
    }

    /// The name of that user.
    #[must_use]
    pub fn name_of_author(author: &str) -> &str {
        parts_of(author).0
    }

    /// The same client for a further request.
    #[must_use]
    pub fn uncounted(self) -> Self {
        Self { counted: if self.is_node() { Counted::ForAll } else { Counted::Not }, ..self }
    }

    /// The same client with this token, which may follow `Bearer`.
    #[must_use]
    pub fn with_token(&self, token: &[u8]) -> Self {
        let bearer = token.split_at_checked("Bearer ".len()).filter(|(word, _)| word.eq_ignore_ascii_case(b"Bearer "));
        let text = Secret(Bytes::copy_from_slice(bearer.map_or(token, |(_, rest)| rest).trim_ascii()));
        let credentials = Credentials::Token(Arc::new(Token { text, was_accepted: false.into() }));
        Self { credentials, ..*self }
    }

    /// The same client for further steps of a request that was counted already, or that no rate may refuse.
    #[must_use]
    pub fn admitted(self) -> Self {
        Self { counted: Counted::ForAll, ..self }
    }

    /// Whether a rate or a quota may refuse its next step.
    pub(crate) fn is_counted(&self) -> bool {
        self.counted != Counted::ForAll
    }

    pub(crate) fn is_node(&self) -> bool {
        matches!(self.credentials, Credentials::Node)
    }
}

/// How an author is stored. A user without a serial number has only the name, as in earlier releases.
pub(crate) fn author_text(name: &str, serial: u64) -> String {
    if serial == 0 { name.to_owned() } else { format!("{name}\0{serial}") }
}

fn parts_of(author: &str) -> (&str, u64) {
    let with_serial = author.rsplit_once('\0').and_then(|(name, serial)| Some((name, serial.parse().ok()?)));
    with_serial.unwrap_or((author, 0))
}

/// Credentials never travel: only nodes send encoded calls, and they have checked them.
impl Wire for Caller {
    fn encode(&self, _: &mut Writer) {}

    fn decode(_: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self::NODE)
    }
}
