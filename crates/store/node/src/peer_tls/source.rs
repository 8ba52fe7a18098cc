//! The source of a node's certificates. Its methods may wait for a disk, and one that fails leaves the settings as they were.

use std::sync::Arc;

use quorate_events::Notice;
use quorate_runtime::clock;
use quorate_runtime::net::{Security, Tls};
use quorate_tls::Reloading;

use super::files::{self, Files};
use super::{CaRing, Secrets};
use crate::config::Config;

/// See the module.
pub(super) struct Source {
    config: Config,
    kind: Kind,
    security: Security,
}

enum Kind {
    Plain,
    Files(Reloading<Tls>),
    OwnCa(CaRing, Arc<Tls>),
}

/// The settings with which the node of `config` would start; `None` without TLS. Writes nothing.
///
/// # Errors
/// When the node would not start with them.
pub fn check(config: &Config) -> anyhow::Result<Option<Arc<Tls>>> {
    Ok(Kind::of(config)?.settings())
}

impl Source {
    pub fn open(config: Config, security: Security) -> anyhow::Result<Self> {
        let kind = Kind::of(&config)?;
        let mut source = Self { config, kind: Kind::Plain, security };
        source.install(kind)?;
        source.warn_of_unused_secret();
        Ok(source)
    }

    pub fn secrets(&self) -> Secrets {
        let ca = if let Kind::OwnCa(ring, _) = self.kind { Some(ring) } else { None };
        Secrets { ca, gossip_keys: self.config.gossip_keys.clone() }
    }

    /// Takes `[peer_tls]` and `gossip_keys` from `read`, and nothing else.
    pub fn reconfigure(&mut self, read: Config) -> anyhow::Result<()> {
        let next = Config { peer_tls: read.peer_tls, gossip_keys: read.gossip_keys, ..self.config.clone() };
        if next.peer_tls != self.config.peer_tls {
            self.install(Kind::of(&next)?)?;
        }
        self.config = next;
        self.warn_of_unused_secret();
        Ok(())
    }

    /// Reloads files that have changed, or renews a certificate after two thirds of its lifetime.
    pub fn refresh(&mut self) -> anyhow::Result<()> {
        match &mut self.kind {
            Kind::Plain => {}
            Kind::Files(files) => {
                if files.poll()? {
                    self.publish();
                }
            }
            &mut Kind::OwnCa(ring, ref tls) => {
                let due = tls.certificate.not_after.saturating_sub(self.config.peer_tls.cert_lifetime().as_secs() / 3);
                // A clock that was set back calls for a new certificate, too.
                if !(tls.certificate.not_before..due).contains(&(clock::wall_ms() / 1_000)) {
                    self.set_ring(ring)?;
                }
            }
        }
        Ok(())
    }

    /// Trusts the CAs of `ring`, and issues a new certificate.
    pub fn set_ring(&mut self, ring: CaRing) -> anyhow::Result<()> {
        match self.kind {
            Kind::OwnCa(..) => self.install(Kind::issued(ring, &self.config)?),
            _ => Ok(()), // the configuration has changed meanwhile
        }
    }

    fn install(&mut self, kind: Kind) -> anyhow::Result<()> {
        if let Kind::OwnCa(ring, _) = &kind {
            ring.write(&self.config.data)?;
        }
        self.kind = kind;
        self.publish();
        Ok(())
    }

    fn warn_of_unused_secret(&self) {
        if let (Kind::OwnCa(ring, _), Some(configured)) = (&self.kind, self.config.peer_tls.secret)
            && ring.secrets().all(|secret| secret != configured)
        {
            tracing::warn!(
                "the `secret` of [peer_tls] is not that of the cluster's CA, and is ignored: replace it by `auto_tls = true`. Only \
                 `quorate node ca rotate` changes the CA"
            );
        }
    }

    fn publish(&self) {
        let settings = self.kind.settings();
        if let Some(tls) = &settings {
            let (me, expiry) = (self.config.node, tls.certificate.expiry());
            let message = format!(
                "node {me} has a certificate for other nodes that is valid until {expiry}, in the mode {:?}",
                tls.mode
            );
            Notice::new(quorate_events::Kind::CertificateChanged, message).node(me).record();
        }
        if settings.is_none() && self.security.tls().is_some() {
            tracing::warn!("TLS between nodes is off from now on: the configuration has no [peer_tls]");
        }
        self.security.set(settings);
    }
}

impl Kind {
    fn of(config: &Config) -> anyhow::Result<Self> {
        let section = config.peer_tls.clone();
        if section.has_own_ca() {
            Self::issued(CaRing::of(config)?, config)
        } else if section.is_on() {
            let policy = config.client_tls.policy()?;
            let files = Reloading::new(section.files(), move || {
                let Files { trust, listener, dialer } = Files::read(&section)?;
                files::settings(&section, &policy, trust, &listener, &dialer)
            });
            Ok(Self::Files(files?))
        } else {
            Ok(Self::Plain)
        }
    }

    fn issued(ring: CaRing, config: &Config) -> anyhow::Result<Self> {
        Ok(Self::OwnCa(ring, Arc::new(ring.issue(config, &config.client_tls.policy()?)?)))
    }

    fn settings(&self) -> Option<Arc<Tls>> {
        match self {
            Self::Plain => None,
            Self::Files(files) => Some(Arc::clone(&files.subscribe().borrow())),
            Self::OwnCa(_, tls) => Some(Arc::clone(tls)),
        }
    }
}
