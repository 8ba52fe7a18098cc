//! TLS on the port for clients: the table `[client_tls]`, and etcd's flags and variables for the same settings.

use std::path::PathBuf;

use clap::builder::BoolishValueParser;
use quorate_tls::Policy;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

const HEADING: &str = "TLS for clients";

/// The settings of TLS for clients. By default there is none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::Args, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ClientTlsConfig {
    /// The node's certificate in PEM, followed by any intermediate CAs. All files are read again when they change.
    #[arg(long, env = "ETCD_CERT_FILE", value_name = "FILE", help_heading = HEADING)]
    pub cert_file: Option<PathBuf>,
    /// The private key of the node's certificate, without a passphrase.
    #[arg(long, env = "ETCD_KEY_FILE", value_name = "FILE", help_heading = HEADING)]
    pub key_file: Option<PathBuf>,
    /// Accept only clients with a certificate from a CA in this file, or with one that is itself in it.
    #[arg(long, env = "ETCD_TRUSTED_CA_FILE", value_name = "FILE", help_heading = HEADING)]
    pub trusted_ca_file: Option<PathBuf>,
    /// Take the common name of a client's certificate as its user.
    #[arg(long, env = "ETCD_CLIENT_CERT_AUTH", value_name = "BOOL", help_heading = HEADING, hide_possible_values = true)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = BoolishValueParser::new())]
    pub client_cert_auth: Option<bool>,
    /// Refuse the certificates in this revocation list, in PEM or DER. Its date and signature are not checked.
    #[arg(long = "client-crl-file", env = "ETCD_CLIENT_CRL_FILE", value_name = "FILE", help_heading = HEADING)]
    pub crl_file: Option<PathBuf>,
    /// Accept only client certificates that are valid for one of these hosts.
    #[arg(long = "client-cert-allowed-hostname", env = "ETCD_CLIENT_CERT_ALLOWED_HOSTNAME", value_name = "HOSTS")]
    #[arg(value_delimiter = ',', help_heading = HEADING)]
    pub allowed_hostnames: Option<Vec<String>>,
    /// If no certificate is named, make fixtures/client/cert.pem in the data folder, self-signed for ten years. Clients can take it as their
    /// CA.
    #[arg(long, env = "ETCD_AUTO_TLS", value_name = "BOOL", help_heading = HEADING, hide_possible_values = true)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = BoolishValueParser::new())]
    pub auto_tls: Option<bool>,
    /// Also serve clients without TLS on the same port, while they move to TLS.
    #[arg(long = "client-allow-plain", value_name = "BOOL", help_heading = HEADING, hide_possible_values = true)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = BoolishValueParser::new())]
    pub allow_plain: Option<bool>,
    /// The cipher suites of TLS 1.2, by Go's names: only ECDHE with AES-GCM or ChaCha20.
    #[arg(long, env = "ETCD_CIPHER_SUITES", value_name = "NAMES", value_delimiter = ',', help_heading = HEADING)]
    pub cipher_suites: Option<Vec<String>>,
    /// The oldest allowed version: TLS1.2 (default) or TLS1.3.
    #[arg(long = "tls-min-version", env = "ETCD_TLS_MIN_VERSION", value_name = "VERSION", help_heading = HEADING)]
    pub min_version: Option<String>,
    /// The newest allowed version: TLS1.2 or TLS1.3 (default).
    #[arg(long = "tls-max-version", env = "ETCD_TLS_MAX_VERSION", value_name = "VERSION", help_heading = HEADING)]
    pub max_version: Option<String>,
}

impl ClientTlsConfig {
    /// Whether the port speaks TLS.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        self.cert_file.is_some() || self.auto_tls == Some(true)
    }

    /// Whether the port speaks nothing but TLS.
    #[must_use]
    pub fn is_required(&self) -> bool {
        self.is_enabled() && self.allow_plain != Some(true)
    }

    /// The scheme of the URL at which all clients are served.
    #[must_use]
    pub fn scheme(&self) -> &'static str {
        if self.is_required() { "https" } else { "http" }
    }

    /// The allowed versions and cipher suites.
    ///
    /// # Errors
    /// When a version is unknown.
    pub fn policy(&self) -> Result<Policy, quorate_tls::Error> {
        Ok(Policy {
            omits_p384: false,
            version_min: self.min_version.as_deref().map(str::parse).transpose()?,
            version_max: self.max_version.as_deref().map(str::parse).transpose()?,
            cipher_suites: self.cipher_suites.clone().unwrap_or_default(),
        })
    }

    /// These settings, completed by those of the configuration file.
    #[must_use]
    pub fn or(self, file: Self) -> Self {
        Self {
            cert_file: self.cert_file.or(file.cert_file),
            key_file: self.key_file.or(file.key_file),
            trusted_ca_file: self.trusted_ca_file.or(file.trusted_ca_file),
            client_cert_auth: self.client_cert_auth.or(file.client_cert_auth),
            crl_file: self.crl_file.or(file.crl_file),
            allowed_hostnames: self.allowed_hostnames.or(file.allowed_hostnames),
            auto_tls: self.auto_tls.or(file.auto_tls),
            allow_plain: self.allow_plain.or(file.allow_plain),
            cipher_suites: self.cipher_suites.or(file.cipher_suites),
            min_version: self.min_version.or(file.min_version),
            max_version: self.max_version.or(file.max_version),
        }
    }

    /// The same settings with paths from the root, for a configuration file that is read in another folder.
    ///
    /// # Errors
    /// When the home folder or the current folder is unknown.
    pub fn with_whole_paths(mut self) -> anyhow::Result<Self> {
        let paths = [&mut self.cert_file, &mut self.key_file, &mut self.trusted_ca_file, &mut self.crl_file];
        for path in paths.into_iter().flatten() {
            *path = std::path::absolute(crate::folder::expand_home(path).map_err(anyhow::Error::msg)?)?;
        }
        Ok(self)
    }

    /// Checks that each setting has the others that it needs. Otherwise a node would seem to be protected, and not be.
    ///
    /// # Errors
    /// When one is missing; the text names it.
    pub fn check(&self) -> Result<(), &'static str> {
        let checks_clients =
            self.client_cert_auth == Some(true) || self.crl_file.is_some() || self.allowed_hostnames.is_some();
        if self.cert_file.is_some() != self.key_file.is_some() {
            Err("`cert_file` and `key_file` belong together: name both")
        } else if checks_clients && self.trusted_ca_file.is_none() {
            Err("client certificates cannot be checked without their CA: name it in `trusted_ca_file`")
        } else if self.trusted_ca_file.is_some() && !self.is_enabled() {
            Err("`trusted_ca_file` does nothing without TLS: name the node's `cert_file` and `key_file`")
        } else {
            Ok(())
        }
    }
}
