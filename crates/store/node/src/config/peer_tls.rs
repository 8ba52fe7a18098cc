//! The section `[peer_tls]`: TLS between nodes. Flags and variables have etcd's names, and override the file.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clap::builder::BoolishValueParser;
use quorate_runtime::net::TlsMode;
use quorate_timing::duration::in_milliseconds;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};

use super::Secret;
use crate::folder;

/// The variable that overrides `secret`. There is no flag, because other users of a machine can read command lines.
pub const SECRET_VARIABLE: &str = "QUORATE_PEER_SECRET";
const LIFETIME_DEFAULT: Duration = Duration::from_secs(90 * 86_400);
/// The last third of a lifetime must leave time for the renewal.
const LIFETIME_MIN: Duration = Duration::from_secs(10);

/// TLS between nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::Args, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PeerTlsConfig {
    /// This node's certificate for other nodes, in PEM.
    #[arg(id = "peer-cert-file", long = "peer-cert-file")]
    #[arg(env = "ETCD_PEER_CERT_FILE", value_name = "FILE", value_parser = whole_path)]
    pub cert_file: Option<PathBuf>,
    /// The key of that certificate.
    #[arg(id = "peer-key-file", long = "peer-key-file")]
    #[arg(env = "ETCD_PEER_KEY_FILE", value_name = "FILE", value_parser = whole_path)]
    pub key_file: Option<PathBuf>,
    /// The CAs that issue the certificates of nodes.
    #[arg(id = "peer-trusted-ca-file", long = "peer-trusted-ca-file")]
    #[arg(env = "ETCD_PEER_TRUSTED_CA_FILE", value_name = "FILE", value_parser = whole_path)]
    pub trusted_ca_file: Option<PathBuf>,
    /// Another certificate, which this node shows when it dials.
    #[arg(id = "peer-client-cert-file", long = "peer-client-cert-file")]
    #[arg(env = "ETCD_PEER_CLIENT_CERT_FILE", value_name = "FILE", value_parser = whole_path)]
    pub client_cert_file: Option<PathBuf>,
    /// The key of that certificate.
    #[arg(id = "peer-client-key-file", long = "peer-client-key-file")]
    #[arg(env = "ETCD_PEER_CLIENT_KEY_FILE", value_name = "FILE", value_parser = whole_path)]
    pub client_key_file: Option<PathBuf>,
    /// The list of revoked certificates, in PEM or DER.
    #[arg(id = "peer-crl-file", long = "peer-crl-file")]
    #[arg(env = "ETCD_PEER_CRL_FILE", value_name = "FILE", value_parser = whole_path)]
    pub crl_file: Option<PathBuf>,
    /// Accept only nodes whose certificate has one of these common names.
    #[arg(id = "peer-cert-allowed-cn", long = "peer-cert-allowed-cn")]
    #[arg(env = "ETCD_PEER_CERT_ALLOWED_CN", value_name = "NAME", value_delimiter = ',')]
    pub cert_allowed_cn: Option<Vec<String>>,
    /// Accept only nodes whose certificate is valid for one of these hosts.
    #[arg(id = "peer-cert-allowed-hostname", long = "peer-cert-allowed-hostname")]
    #[arg(env = "ETCD_PEER_CERT_ALLOWED_HOSTNAME", value_name = "NAME", value_delimiter = ',')]
    pub cert_allowed_hostname: Option<Vec<String>>,
    /// Let a dialer's certificate without a node's URI pass for any node.
    #[arg(id = "peer-skip-client-san-verification", long = "peer-skip-client-san-verification")]
    #[arg(env = "ETCD_PEER_SKIP_CLIENT_SAN_VERIFICATION", value_name = "BOOL", value_parser = BoolishValueParser::new())]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub skip_client_san_verification: Option<bool>,
    /// Has no effect: nodes always demand each other's certificates.
    #[arg(id = "peer-client-cert-auth", long = "peer-client-cert-auth")]
    #[arg(env = "ETCD_PEER_CLIENT_CERT_AUTH", value_name = "BOOL", value_parser = BoolishValueParser::new())]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub client_cert_auth: Option<bool>,
    /// Use the cluster's own CA. Unlike in etcd, nodes verify each other, so several founders need the same QUORATE_PEER_SECRET.
    #[arg(id = "peer-auto-tls", long = "peer-auto-tls")]
    #[arg(env = "ETCD_PEER_AUTO_TLS", value_name = "BOOL", value_parser = BoolishValueParser::new())]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub auto_tls: Option<bool>,
    /// The secret from which the cluster's first CA is derived. It implies `auto_tls`.
    #[arg(skip)]
    pub secret: Option<Secret>,
    /// With true, the CA changes only on request, and not after each removal. So nodes can go on joining with `secret` alone, and so can a
    /// removed one.
    #[arg(skip)]
    pub keep_ca: Option<bool>,
    /// Which connections have TLS; by default all.
    #[arg(skip)]
    pub mode: Option<TlsMode>,
    /// How long a certificate of the cluster's own CA is valid, at least 10 s; by default 90 days.
    #[arg(skip)]
    #[serde(deserialize_with = "some_time")]
    #[schemars(with = "Option<quorate_schema::Quantity>")]
    pub cert_lifetime_ms: Option<u64>,
}

impl PeerTlsConfig {
    /// Whether the node gets its certificates from the cluster's own CA. As in etcd, `cert_file` overrides `auto_tls`.
    #[must_use]
    pub fn has_own_ca(&self) -> bool {
        self.cert_file.is_none() && (self.secret.is_some() || self.auto_tls == Some(true))
    }

    /// Whether the node has certificates for other nodes.
    #[must_use]
    pub fn is_on(&self) -> bool {
        self.has_own_ca() || self.cert_file.is_some()
    }

    /// Whether the port for nodes refuses plain connections.
    #[must_use]
    pub fn is_required(&self) -> bool {
        self.is_on() && self.mode.unwrap_or_default() == TlsMode::Require
    }

    pub(crate) fn cert_lifetime(&self) -> Duration {
        self.cert_lifetime_ms.map_or(LIFETIME_DEFAULT, Duration::from_millis)
    }

    /// All files that are named.
    pub(crate) fn files(&self) -> Vec<PathBuf> {
        let Self { cert_file, key_file, trusted_ca_file, client_cert_file, client_key_file, crl_file, .. } = self;
        let files = [cert_file, key_file, trusted_ca_file, client_cert_file, client_key_file, crl_file];
        files.into_iter().flatten().cloned().collect()
    }

    /// Replaces settings of the file by flags and variables, and checks the result.
    ///
    /// # Errors
    /// When the settings contradict each other, or one would have no effect.
    pub fn with_flags(self, flags: &Self) -> anyhow::Result<Self> {
        let secret = std::env::var(SECRET_VARIABLE).ok().map(Secret::try_from).transpose();
        let flags = flags.clone();
        let merged = Self {
            cert_file: flags.cert_file.or(self.cert_file),
            key_file: flags.key_file.or(self.key_file),
            trusted_ca_file: flags.trusted_ca_file.or(self.trusted_ca_file),
            client_cert_file: flags.client_cert_file.or(self.client_cert_file),
            client_key_file: flags.client_key_file.or(self.client_key_file),
            crl_file: flags.crl_file.or(self.crl_file),
            cert_allowed_cn: flags.cert_allowed_cn.or(self.cert_allowed_cn),
            cert_allowed_hostname: flags.cert_allowed_hostname.or(self.cert_allowed_hostname),
            skip_client_san_verification: flags.skip_client_san_verification.or(self.skip_client_san_verification),
            client_cert_auth: flags.client_cert_auth.or(self.client_cert_auth),
            auto_tls: flags.auto_tls.or(self.auto_tls),
            secret: secret.map_err(anyhow::Error::msg).context(SECRET_VARIABLE)?.or(self.secret),
            keep_ca: self.keep_ca,
            mode: self.mode,
            cert_lifetime_ms: self.cert_lifetime_ms,
        };
        merged.check().context("[peer_tls] or the flags --peer-* are not valid")?;
        Ok(merged)
    }

    fn check(&self) -> anyhow::Result<()> {
        let wants_files =
            !self.files().is_empty() || self.cert_allowed_cn.is_some() || self.cert_allowed_hostname.is_some();
        let has_files = self.cert_file.is_some() && self.key_file.is_some() && self.trusted_ca_file.is_some();
        ensure!(has_files || !wants_files, "name all of `cert_file`, `key_file` and `trusted_ca_file`");
        ensure!(
            self.client_cert_file.is_some() == self.client_key_file.is_some(),
            "name both `client_cert_file` and `client_key_file`, or neither"
        );
        ensure!(!has_files || self.secret.is_none(), "set either `secret` or `cert_file`");
        ensure!(
            self.is_on() || self.mode.is_none() && self.client_cert_auth != Some(true),
            "there are no certificates: set `secret` or `cert_file`"
        );
        ensure!(self.cert_lifetime() >= LIFETIME_MIN, "`cert_lifetime_ms` must be at least {LIFETIME_MIN:?}");
        Ok(())
    }
}

/// The path from the root, since `quorate node join` writes it into a configuration.
fn whole_path(path: &str) -> Result<PathBuf, String> {
    std::path::absolute(folder::named(path)?).map_err(|error| error.to_string())
}

fn some_time<'de, D: Deserializer<'de>>(input: D) -> Result<Option<u64>, D::Error> {
    in_milliseconds(input).map(Some)
}
