//! Mutual TLS between nodes. The handshake proves that a trusted CA issued the other side's certificate. This module checks that the
//! certificate belongs to the node that the other side claims to be:
//!
//! | the certificate has | it belongs to |
//! |---------------------|---------------|
//! | a URI `quorate://CLUSTER/node/N` | that node only |
//! | no such URI, like those made for etcd | the nodes whose registered address has one of its hosts |
//!
//! A dialer without a certificate completes the handshake, since it may bring a ticket (`question`). It is never taken for a node.
//!
//! The settings can change while the node runs. Then the node replaces the connections that it dialed, and closes those that it would no
//! longer accept. Rejected: falling back to plain TCP after a failed handshake, which anybody on the path could bring about.

use std::sync::{Arc, LazyLock};

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use quorate_model::NodeId;
use quorate_tls::{Acceptor, Certificate, Connector, Stream, host_of};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Handle};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::hedge::hedged;
use super::hello::{HELLO_TIMEOUT, HelloError};
use super::question::UNNUMBERED;

/// The protocol that nodes name in their handshakes.
pub const ALPN: &[u8] = b"quorate-node";

const SCHEME: &str = "quorate://";
/// A node has two connections for each peer and keyspace. If it replaced all at once, the peers would turn most of them away.
const REPLACEMENTS_MAX: usize = 16;

/// Runs the handshakes of dialers. Anybody can make a node sign one, and the listener's thread has leases to renew. `None` if the system
/// has refused a further thread.
static HANDSHAKES: LazyLock<Option<Handle>> = LazyLock::new(|| {
    let runtime = Builder::new_current_thread().enable_time().build().ok()?;
    let handle = runtime.handle().clone();
    let thread = std::thread::Builder::new().name("peer-tls".into());
    thread.spawn(move || runtime.block_on(std::future::pending::<()>())).ok().map(|_| handle)
});

/// The URI that names a node in its certificate.
#[must_use]
pub fn node_uri(cluster: &str, node: NodeId) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');
    format!("{SCHEME}{}/node/{}", utf8_percent_encode(cluster, ESCAPED), node.0)
}

/// The steps from plain TCP to TLS. Nodes that are one step apart work together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum TlsMode {
    /// Accept both, and dial without TLS.
    Allow,
    /// Accept both, and dial with TLS.
    Prefer,
    /// Use only TLS.
    #[default]
    Require,
}

/// What the certificate of a node that dials this one must name.
#[derive(Clone, Debug, Default)]
pub struct Names {
    /// One of these common names, if there are any.
    pub common_names: Vec<String>,
    /// One of these hosts, if there are any.
    pub hosts: Vec<String>,
    /// Whether a certificate without a node's URI passes for any node.
    pub ignores_address: bool,
}

/// The TLS settings of a node at one time.
#[derive(Clone, Debug)]
pub struct Tls {
    /// Which connections have TLS.
    pub mode: TlsMode,
    /// For connections of other nodes.
    pub acceptor: Acceptor,
    /// For connections to other nodes. It need not check names.
    pub connector: Connector,
    /// Further demands on dialers.
    pub names: Names,
    /// Of this node's own certificates, the one that expires first.
    pub certificate: Certificate,
    /// Whether the certificates come from the cluster's own CA.
    pub has_own_ca: bool,
}

impl Tls {
    /// Checks that a node with the same CA file would take this one for `node` at `address`, whichever of the two dials.
    ///
    /// # Errors
    /// When it would refuse a certificate.
    pub fn rehearse(&self, cluster: &str, node: NodeId, address: &str) -> Result<(), HelloError> {
        let shown = self.acceptor.rehearse(&self.connector).map_err(|error| HelloError::Tls(error.to_string()))?;
        let claim = ExpectedNode { cluster, node, address };
        claim.check(&shown.server, &Names::default())?;
        // The allowed names are those of the other nodes, and need not include this one's.
        let names = Names { ignores_address: self.names.ignores_address, ..Names::default() };
        claim.check(&shown.client.ok_or(HelloError::NoCertificate)?, &names)
    }
}

/// The current TLS settings, which all threads of a node share. The default is plain TCP.
#[derive(Clone, Debug)]
pub struct Security {
    settings: watch::Sender<Option<Arc<Tls>>>,
    /// A permit for each handshake that replaces a working connection.
    pub(super) replacements: Arc<Semaphore>,
    /// Has a receiver for each connection that is being replaced.
    pub(super) outdated: watch::Sender<()>,
}

impl Default for Security {
    fn default() -> Self {
        let replacements = Arc::new(Semaphore::new(REPLACEMENTS_MAX));
        Self { settings: watch::Sender::default(), replacements, outdated: watch::Sender::default() }
    }
}

/// The node that the other side of a connection is supposed to be.
#[derive(Clone, Copy)]
pub(super) struct ExpectedNode<'a> {
    pub cluster: &'a str,
    pub node: NodeId,
    pub address: &'a str,
}

impl Security {
    /// Replaces the settings.
    pub fn set(&self, tls: Option<Arc<Tls>>) {
        self.settings.send_replace(tls);
    }

    /// The settings; `None` without TLS.
    #[must_use]
    pub fn tls(&self) -> Option<Arc<Tls>> {
        self.settings.borrow().clone()
    }

    /// Follows the settings.
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<Option<Arc<Tls>>> {
        self.settings.subscribe()
    }

    /// Whether a link that this node dialed still has earlier settings.
    #[must_use]
    pub fn is_replacing_links(&self) -> bool {
        self.outdated.receiver_count() > 0
    }

    /// Whether this node dials with TLS.
    #[must_use]
    pub fn dials_tls(&self) -> bool {
        self.tls().is_some_and(|tls| tls.mode != TlsMode::Allow)
    }

    /// Whether this node refuses plain connections.
    #[must_use]
    pub fn requires_tls(&self) -> bool {
        self.tls().is_some_and(|tls| tls.mode == TlsMode::Require)
    }

    /// Connects to a node, and checks its certificate before anything is sent.
    pub(super) async fn connect(&self, to: ExpectedNode<'_>) -> Result<Stream, HelloError> {
        let tls = self.tls().filter(|tls| tls.mode != TlsMode::Allow);
        let connecting = async {
            let socket = hedged(|| crate::interference::connect(to.address)).await?;
            Stream::over(socket, to.address, tls.as_ref().map(|tls| &tls.connector)).await
        };
        let stream = timeout(HELLO_TIMEOUT, connecting).await.map_err(|_| HelloError::Silent)??;
        // Certificates of the cluster's own CA name numbers and no hosts.
        let is_any_node = to.node == UNNUMBERED && tls.is_some_and(|tls| tls.has_own_ca);
        if stream.is_tls() && !is_any_node {
            to.check(&stream.peer_certificate().ok_or(HelloError::NoCertificate)?, &Names::default())?;
        }
        Ok(crate::interference::on_link(to.node, stream))
    }

    /// Does the handshake if the dialer begins one. The caller limits the time.
    pub(super) async fn accept(&self, socket: TcpStream) -> Result<Stream, HelloError> {
        let is_tls = quorate_tls::starts_with_tls(&socket).await?;
        let Some(tls) = self.tls().filter(|_| is_tls) else { return Ok(Stream::Plain(socket)) };
        let runtime = HANDSHAKES.as_ref().map_or_else(Handle::current, Handle::clone);
        let mut handshake = JoinSet::new(); // dropping the set aborts the task
        handshake.spawn_on(async move { tls.acceptor.accept(socket).await }, &runtime);
        Ok(handshake.join_next().await.and_then(Result::ok).ok_or(HelloError::Silent)??)
    }

    /// Checks that a dialer is the node that it claims to be. `chain` is `None` on a plain connection.
    pub(super) fn check_dialer(
        &self,
        chain: Option<&[Certificate]>,
        claim: ExpectedNode<'_>,
    ) -> Result<(), HelloError> {
        match (self.tls(), chain) {
            (Some(tls), None) if tls.mode == TlsMode::Require => Err(HelloError::TlsRequired),
            (None, _) | (_, None) => Ok(()),
            (Some(tls), Some(chain)) => {
                // The settings may have changed since the handshake.
                tls.acceptor.verify(chain).map_err(|error| HelloError::Tls(error.to_string()))?;
                claim.check(chain.first().ok_or(HelloError::NoCertificate)?, &tls.names)
            }
        }
    }
}

/// The certificates that the other side showed; `None` on a plain connection.
pub(super) fn chain_of(stream: &Stream) -> Option<Vec<Certificate>> {
    stream.is_tls().then(|| stream.peer_chain())
}

impl ExpectedNode<'_> {
    fn check(self, certificate: &Certificate, names: &Names) -> Result<(), HelloError> {
        let Certificate { uris, hosts, common_name, .. } = certificate;
        let (uri, host) = (node_uri(self.cluster, self.node), host_of(self.address));
        let other = |found, wanted| Err(HelloError::OtherIdentity { node: self.node, found, wanted });
        if uris.iter().any(|uri| uri.starts_with(SCHEME)) {
            if !uris.contains(&uri) {
                return other(format!("{uris:?}"), format!("the subjectAltName {uri}"));
            }
        } else if !names.ignores_address && !certificate.is_valid_for(host) {
            return other(format!("the hosts {hosts:?}"), format!("the subjectAltName {host} or {uri}"));
        }
        let name = common_name.clone().unwrap_or_default();
        if !names.common_names.is_empty() && !names.common_names.contains(&name) {
            return other(format!("the common name {name:?}"), "a name in `cert_allowed_cn`".into());
        }
        if !names.hosts.is_empty() && !names.hosts.iter().any(|host| certificate.is_valid_for(host)) {
            return other(format!("the hosts {hosts:?}"), "a host in `cert_allowed_hostname`".into());
        }
        Ok(())
    }
}

impl<M> super::Common<M> {
    /// Checks that a dialer with these certificates is `node`, and that `node` belongs to the cluster.
    pub(super) fn check_dialer(&self, chain: Option<&[Certificate]>, node: NodeId) -> Result<(), HelloError> {
        let address = self.address_book.address_of(node).ok_or(HelloError::UnknownPeer(node))?;
        self.config
            .security
            .check_dialer(chain, ExpectedNode { cluster: &self.config.cluster, node, address: &address })
    }

    /// Waits until the settings refuse a dialer that was accepted.
    pub(super) async fn until_distrusted(&self, chain: Option<&[Certificate]>, node: NodeId) {
        let mut changes = self.config.security.changes();
        while self.check_dialer(chain, node).is_ok() && changes.changed().await.is_ok() {}
    }
}
