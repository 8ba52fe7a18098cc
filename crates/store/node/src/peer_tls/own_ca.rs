//! The cluster's own CA. Its key is derived from a secret that every node has, so each node issues its own certificate, and keeps that
//! certificate and its key in memory only. Founders need no exchange before their first handshake, and a cluster that was switched off for
//! longer than a certificate lasts starts all the same.
//!
//! Rejected: giving the key only to members of the `_system` log. In a cluster of three or five these are all nodes, and any other node may
//! become one. Operators who want no signing key on the nodes bring their own certificates.

use std::path::Path;

use anyhow::{Context as _, bail};
use quorate_runtime::net::{Tls, node_uri};
use quorate_tls::{Authority, Certificate, Identity, Key, Policy, Subject, Trust, file};
use serde::{Deserialize, Serialize};

use crate::config::{Config, Secret};
use crate::hex;

/// The file in the data folder.
const FILE: &str = "node-ca.toml";

/// The secrets of the CAs that a node trusts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CaRing {
    /// The step of the `_system` log's CA that this reflects; 0 until the log has confirmed the CA.
    pub(super) step: u64,
    pub(super) issuing: Secret,
    /// The next or the previous CA, during a change.
    pub(super) other: Option<Secret>,
}

impl CaRing {
    /// The ring with which a node starts. Once the cluster has confirmed a CA, the secret of the configuration no longer counts.
    pub(super) fn of(config: &Config) -> anyhow::Result<Self> {
        let first = |issuing| Self { step: 0, issuing, other: None };
        Ok(match (Self::read(&config.data)?, config.peer_tls.secret) {
            (Some(stored), secret) if stored.step > 0 || secret.is_none() => stored,
            (_, Some(secret)) => first(secret),
            _ if config.members.len() == 1 => first(Secret::drawn()),
            _ => bail!(
                "this node does not have the cluster's CA. To found a cluster, give all nodes the same `secret` in [peer_tls]: \
                 `openssl rand -hex 32` makes one. If the folder was lost, run `quorate node join` with a ticket and this node's addresses"
            ),
        })
    }

    fn read(data: &Path) -> anyhow::Result<Option<Self>> {
        let path = data.join(FILE);
        if !path.exists() {
            return Ok(None);
        }
        // The parser's error would quote the secret.
        let ring = toml::from_slice(&file::read(&path)?).ok();
        ring.map(Some).with_context(|| format!("{} is damaged: copy it from another node", path.display()))
    }

    /// Writes the ring into a data folder, unless it is there already.
    ///
    /// # Errors
    /// When the folder cannot be written.
    pub fn write(&self, data: &Path) -> anyhow::Result<()> {
        if Self::read(data).ok().flatten() != Some(*self) {
            file::write_private(&data.join(FILE), toml::to_string(self)?)?;
        }
        Ok(())
    }

    /// All secrets, the issuing one first.
    pub(super) fn secrets(self) -> impl Iterator<Item = Secret> {
        std::iter::once(self.issuing).chain(self.other)
    }

    /// Issues a certificate with a new key for the node of `config`.
    pub(super) fn issue(self, config: &Config, policy: &Policy) -> anyhow::Result<Tls> {
        let subject = Subject {
            common_name: format!("node{}", config.node),
            hosts: Vec::new(),
            uris: vec![node_uri(&config.cluster, config.node_id())],
            validity: config.peer_tls.cert_lifetime(),
        };
        let (authority, key) = (authority(self.issuing), Key::generate()?);
        // A node that joins knows only the fingerprint of the CA, so the chain includes the CA.
        let chain = authority.issue(&subject, &key.public())? + authority.certificate_pem();
        let identity = Identity::from_pem(chain, key.pem())?;
        let trust = Trust::new(self.secrets().map(certificate).collect())?;
        Ok(super::files::settings(&config.peer_tls, policy, trust, &identity, &identity)?)
    }
}

/// The public name of the CA with this secret.
pub(super) fn fingerprint(secret: Secret) -> String {
    hex::encode(&certificate(secret).fingerprint())
}

fn authority(secret: Secret) -> Authority {
    let name = format!("Quorate nodes {}", &hex::encode(&secret.derive("name"))[..8]);
    Authority::from_seed(&name, &secret.derive("ca")).expect("any 32 bytes are an Ed25519 key")
}

fn certificate(secret: Secret) -> Certificate {
    Certificate::all_from_pem(authority(secret).certificate_pem()).expect("a CA has a certificate").remove(0)
}
