//! A ticket admits one node: `quorate1-SECRET`, and `-FINGERPRINT` for each CA that the cluster trusts.
//!
//! The fingerprints let the new node recognise the cluster before it sends the secret. A cluster with the operator's certificates has none,
//! and the new node checks against the CA file that it brings. Whoever makes a ticket draws the secret and tells the cluster only a digest,
//! so the secret never passes the port for clients.

use std::fmt;
use std::str::FromStr;

use anyhow::{Context as _, anyhow, ensure};
use quorate_runtime::net::ALPN;
use quorate_tls::{Connector, Servers, Stream};
use serde::{Deserialize, Serialize};

use super::Secrets;
use super::files::Files;
use crate::config::{PeerTlsConfig, Secret};
use crate::hex;
use crate::question::Question;
use crate::registration::{Newcomer, Welcome};

const FORMAT: &str = "quorate1";

/// See the module.
#[derive(Clone, Debug)]
pub struct Ticket {
    secret: Secret,
    /// The fingerprints of the cluster's own CAs.
    pub authorities: Vec<[u8; 32]>,
}

/// What a node gets for its ticket.
#[derive(Debug, Serialize, Deserialize)]
pub struct Admission {
    /// Its number, and the other nodes.
    pub welcome: Welcome,
    /// The CA and the gossip keys.
    pub secrets: Secrets,
}

impl Ticket {
    /// A ticket with a new secret, of which no cluster knows yet.
    #[must_use]
    pub fn drawn() -> Self {
        Self { secret: Secret::drawn(), authorities: Vec::new() }
    }

    /// What the cluster stores of the ticket.
    #[must_use]
    pub fn digest(&self) -> String {
        digest(self.secret)
    }

    /// Uses the ticket at the node whose port for nodes is `address`. `own` names the certificates that the new node brings, if any.
    ///
    /// # Errors
    /// When no node of the ticket's cluster is there, or it refuses.
    pub async fn redeem(&self, address: &str, own: &PeerTlsConfig, newcomer: Newcomer) -> anyhow::Result<Admission> {
        let servers = if self.authorities.is_empty() {
            vec![Servers::Named(Files::read(own)?.trust)]
        } else {
            ensure!(own.cert_file.is_none(), "this cluster has its own CA: leave out --peer-cert-file and its like");
            self.authorities.iter().copied().map(Servers::Pinned).collect()
        };
        let mut failure = anyhow!("no CA was tried");
        for servers in servers {
            match Stream::connect(address, Some(&Connector::new(servers, None).with_alpn(&[ALPN]))).await {
                Ok(stream) => return Ok(Question::Join(self.secret, newcomer).ask_on(stream).await?),
                Err(error) => failure = error.into(),
            }
        }
        Err(failure).with_context(|| {
            format!(
                "no node of the ticket's cluster answers at {address}, and the ticket was not sent. Name a node's `peer` address, or get \
                 a new ticket if the CA has changed"
            )
        })
    }
}

pub(crate) fn digest(secret: Secret) -> String {
    hex::encode(&secret.derive("ticket"))
}

impl fmt::Display for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{FORMAT}-{}", String::from(self.secret))?;
        self.authorities.iter().try_for_each(|fingerprint| write!(f, "-{}", hex::encode(fingerprint)))
    }
}

impl FromStr for Ticket {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let parse = || {
            let mut parts = text.trim().strip_prefix(FORMAT)?.strip_prefix('-')?.split('-');
            let secret = parts.next()?.to_owned().try_into().ok()?;
            Some(Self { secret, authorities: parts.map(hex::decode).collect::<Option<_>>()? })
        };
        parse().context("this is no whole ticket: copy the line that `quorate node ticket` prints")
    }
}
