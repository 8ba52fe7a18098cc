//! Where the certificates of the port for nodes come from, and how they change while the node runs. `runtime/net/security` uses them.
//!
//! | file | what |
//! |------|------|
//! | `files` | the operator's own certificates |
//! | `own_ca` | the cluster's own CA |
//! | `source` | which of the two a node uses; reloads and renewals |
//! | `rotation` | this node's part in a change of the CA |
//! | `ticket` | how a new node gets in |

mod files;
mod own_ca;
mod rotation;
mod source;
mod ticket;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use quorate_events::{Kind, Notice};
use quorate_metrics::Page;
use quorate_runtime::net::{Security, TlsMode};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::config::{Config, GossipKey, Secret};
use crate::keyspace::{Directory, Keyspace};
use crate::membership::Membership;
pub use own_ca::CaRing;
use source::Source;
pub use source::check;
pub(crate) use ticket::digest as ticket_digest;
pub use ticket::{Admission, Ticket};

/// How often files, dates and the CA's stage are checked. By the next check, each link has noticed a stage that was applied.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// What the nodes of a cluster share, and hand to a node that joins.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Secrets {
    /// The cluster's own CA, if it has one.
    pub ca: Option<CaRing>,
    /// The gossip keys of the configuration.
    pub gossip_keys: Vec<GossipKey>,
}

/// A handle to the certificates and secrets of this node.
#[derive(Clone)]
pub struct PeerTls(Arc<Shared>);

struct Shared {
    /// Locked only on threads that may wait for a disk.
    source: Mutex<Source>,
    security: Security,
    secrets: watch::Sender<Secrets>,
    /// The secret that this node has proposed for the next CA, and the step at which it did.
    proposed: watch::Sender<Option<(u64, Secret)>>,
    failures: AtomicU64,
}

impl PeerTls {
    /// Reads or issues the certificates that `config` asks for, if any.
    ///
    /// # Errors
    /// When they cannot be used. The text says what to do.
    pub fn open(config: &Config) -> anyhow::Result<Self> {
        let security = Security::default();
        let source = Source::open(config.clone(), security.clone())?;
        let (secrets, proposed) = (watch::Sender::new(source.secrets()), watch::Sender::new(None));
        let this =
            Self(Arc::new(Shared { source: Mutex::new(source), security, secrets, proposed, failures: 0.into() }));
        this.warn_of_gaps();
        Ok(this)
    }

    /// The settings for connections.
    #[must_use]
    pub fn security(&self) -> &Security {
        &self.0.security
    }

    /// The keys that protect gossip: those of the configuration, or else keys that are derived from the CA and change with it.
    #[must_use]
    pub fn gossip_keys(&self) -> Vec<GossipKey> {
        let Secrets { ca, gossip_keys } = self.secrets();
        let (Some(ca), Some(tls), true) = (ca, self.security().tls(), gossip_keys.is_empty()) else {
            return gossip_keys;
        };
        let mut keys: Vec<_> = ca.secrets().map(Secret::gossip_key).collect();
        match tls.mode {
            TlsMode::Allow => keys.insert(0, GossipKey::PUBLIC),
            TlsMode::Prefer => keys.push(GossipKey::PUBLIC),
            TlsMode::Require => {}
        }
        keys
    }

    /// Takes `[peer_tls]` and `gossip_keys` from a configuration that was read again.
    ///
    /// # Errors
    /// When they cannot be used. Nothing has changed then.
    pub async fn reconfigure(&self, config: Config, membership: &Membership) -> anyhow::Result<()> {
        self.change(move |source| source.reconfigure(config)).await?;
        self.warn_of_gaps();
        membership.set_keys(&self.gossip_keys()).await
    }

    /// Reloads files, renews certificates and follows changes of the CA, until the future is dropped.
    pub fn run(
        self,
        config: Config,
        keyspace: Keyspace,
        directory: watch::Receiver<Directory>,
        membership: Membership,
    ) -> LocalBoxFuture<'static, ()> {
        Box::pin(async move {
            let rotation = rotation::Rotation { tls: &self, config, keyspace, directory, membership };
            let refresh = async || self.change(Source::refresh).await;
            let refused = |why: &str| {
                let notice = Notice::new(Kind::CertificateRefused, "the certificates for other nodes stay as they are");
                notice.because(why).record();
            };
            let behind = |why: &str| tracing::warn!("this node cannot follow the change of the CA yet: {why}");
            tokio::join!(self.repeat(refresh, &refused), self.repeat(async || rotation.step().await, &behind));
        })
    }

    /// Adds the metrics to the page for Prometheus.
    pub fn put_metrics(&self, page: &mut Page) {
        let help = "Whether the port for nodes refuses connections without TLS.";
        page.gauge("quorate_peer_tls_required", help, self.security().requires_tls());
        let help = "Whether gossip accepts the key that everybody knows.";
        page.gauge("quorate_gossip_key_is_public", help, self.is_gossip_public());
        let help = "Failed attempts to replace the certificates for other nodes.";
        page.counter("quorate_peer_tls_reload_failures_total", help, &self.0.failures);
        if let Some(tls) = self.security().tls() {
            let help = "Days until this node's certificate for other nodes expires.";
            page.gauge("quorate_peer_certificate_expiry_days", help, tls.certificate.days_left());
        }
    }

    pub(crate) fn secrets(&self) -> Secrets {
        self.0.secrets.borrow().clone()
    }

    /// The secret of the CA with this fingerprint, if this node has it.
    pub(crate) fn secret_of(&self, fingerprint: &str) -> Option<Secret> {
        let proposed = self.0.proposed.borrow().map(|(_, secret)| secret);
        self.secrets().ca?.secrets().chain(proposed).find(|secret| own_ca::fingerprint(*secret) == fingerprint)
    }

    /// Changes the source on a thread that may wait for a disk.
    async fn change(
        &self,
        change: impl FnOnce(&mut Source) -> anyhow::Result<()> + Send + 'static,
    ) -> anyhow::Result<()> {
        let shared = Arc::clone(&self.0);
        let changing = tokio::task::spawn_blocking(move || {
            let mut source = shared.source.lock().unwrap_or_else(PoisonError::into_inner);
            let changed = change(&mut source);
            shared.failures.fetch_add(changed.is_err().into(), Ordering::Relaxed);
            shared.secrets.send_replace(source.secrets());
            changed
        });
        changing.await?
    }

    /// Does `work` again and again while TLS is on. A failure that lasts is reported once.
    async fn repeat(&self, work: impl AsyncFn() -> anyhow::Result<()>, report: &dyn Fn(&str)) {
        let (mut settings, mut logged) = (self.security().changes(), None);
        while settings.wait_for(Option::is_some).await.is_ok() {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let failure = work().await.err().map(|error| format!("{error:#}"));
            if let Some(why) = failure.as_ref().filter(|_| failure != logged) {
                report(why);
            }
            logged = failure;
        }
    }

    fn is_gossip_public(&self) -> bool {
        let keys = self.gossip_keys();
        keys.is_empty() || keys.contains(&GossipKey::PUBLIC)
    }

    fn warn_of_gaps(&self) {
        match self.security().tls().map(|tls| tls.mode) {
            Some(TlsMode::Allow | TlsMode::Prefer) => {
                tracing::warn!(
                    "the port for nodes still accepts plain connections: go on to the next `mode` of [peer_tls]"
                );
            }
            Some(TlsMode::Require) if self.is_gossip_public() => {
                tracing::warn!(
                    "links have TLS, but anybody can read and forge gossip: set secret `gossip_keys` on all nodes"
                );
            }
            _ => {}
        }
    }
}
