//! TLS towards clients and towards targets. The values are paths of PEM files on the proxy's machine.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::text::{is_default, words};
use crate::{Acme, Service};

/// TLS towards clients.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "a table: {} for a site's automatic certificate, or { certificates = [...] }")]
pub struct Tls {
    /// The certificates, of which the client's server name chooses one.
    #[serde(default, skip_serializing_if = "is_default")]
    pub certificates: Vec<Certificate>,
    /// One more certificate, which the proxy orders and renews.
    #[serde(default, skip_serializing_if = "is_default")]
    pub acme: Option<Box<Acme>>,
    /// If set, each client needs a certificate from one of these authorities.
    #[serde(default, skip_serializing_if = "is_default")]
    pub client_ca: Option<PathBuf>,
    /// With `optional`, a client without a certificate passes too. Default: `required`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub client_certificates: ClientCertificates,
}

impl Tls {
    pub(crate) fn check(&self, service: &Service) -> Result<(), String> {
        if self.client_certificates == ClientCertificates::Optional && self.client_ca.is_none() {
            return Err("client_certificates needs client_ca: name the authorities".to_owned());
        }
        if service.is_site() {
            return self.acme.as_deref().map_or(Ok(()), Acme::check_given); // the proxy completes the rest
        }
        if self.acme.is_some() && service.listen.is_empty() {
            return Err("acme needs `listen` or `hosts`: add one, or add the domains to the service that has the port"
                .to_owned());
        }
        if self.certificates.is_empty() && self.acme.is_none() {
            return Err("certificates is empty: add { cert = \"FILE\", key = \"FILE\" }, or set `acme`".to_owned());
        }
        self.acme.as_deref().map_or(Ok(()), Acme::check)
    }

    /// Every path, so that relative paths can be completed.
    pub(crate) fn paths(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        let pairs = self.certificates.iter_mut().flat_map(|pair| [&mut pair.cert, &mut pair.key]);
        pairs.chain(&mut self.client_ca).chain(self.acme.iter_mut().flat_map(|acme| acme.paths()))
    }
}

/// Whether a client has to show a certificate.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ClientCertificates {
    /// The handshake fails without one.
    #[default]
    Required,
    /// The target decides. One that is shown must still be trusted.
    Optional,
}
words!(ClientCertificates { Required = "required", Optional = "optional" });

/// A certificate with its key.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Certificate {
    /// The certificate, followed by its chain.
    pub cert: PathBuf,
    /// The private key.
    pub key: PathBuf,
}

/// TLS towards targets.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TargetTls {
    /// The authorities that sign the targets' certificates. Default: those of the system.
    #[serde(skip_serializing_if = "is_default")]
    pub ca: Option<PathBuf>,
    /// The proxy's certificate, for mutual TLS.
    #[serde(skip_serializing_if = "is_default")]
    pub cert: Option<PathBuf>,
    /// The key of that certificate.
    #[serde(skip_serializing_if = "is_default")]
    pub key: Option<PathBuf>,
    /// The name that the targets' certificates must have. Default: the host of each target.
    #[serde(skip_serializing_if = "is_default")]
    pub server_name: Option<String>,
    /// Accepts any certificate, so that whoever is on the path can pose as a target. Default: `false`.
    #[serde(skip_serializing_if = "is_default")]
    pub unverified: bool,
}

impl TargetTls {
    pub(crate) fn check(&self) -> Result<(), String> {
        if self.unverified && self.ca.is_some() {
            return Err("with `unverified`, ca has no effect: remove one of them".to_owned());
        }
        if self.cert.is_some() != self.key.is_some() {
            return Err("cert and key belong together: give both or neither".to_owned());
        }
        Ok(())
    }

    /// Every path, so that relative paths can be completed.
    pub(crate) fn paths(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        [&mut self.ca, &mut self.cert, &mut self.key].into_iter().flatten()
    }
}
