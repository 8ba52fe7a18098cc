//! How a command proves who it is, and checks whom it talks to: etcdctl's flags for TLS and for users.

use std::path::PathBuf;

use anyhow::{Context, bail};
use quorate_cluster_client::Credentials;
use quorate_tls::ClientOptions;

const HEADING: &str = "Security";

/// The flags for TLS and for logging in.
// The names of the fields differ from the flags, because commands have arguments called `key` and `user`.
#[derive(clap::Args)]
pub struct CredentialArgs {
    /// Use TLS, and trust the CAs in this file instead of the system's.
    #[arg(long = "cacert", env = "ETCDCTL_CACERT", value_name = "FILE", global = true, help_heading = HEADING)]
    tls_cacert: Option<String>,
    /// Show this client certificate.
    #[arg(long = "cert", env = "ETCDCTL_CERT", value_name = "FILE", global = true, help_heading = HEADING)]
    tls_cert: Option<String>,
    /// The private key of --cert.
    #[arg(long = "key", env = "ETCDCTL_KEY", value_name = "FILE", global = true, help_heading = HEADING)]
    tls_key: Option<String>,
    /// Use TLS, but accept any server. Anybody on the path can then pose as a node.
    #[arg(long = "insecure-skip-tls-verify", env = "ETCDCTL_INSECURE_SKIP_TLS_VERIFY", global = true, help_heading = HEADING)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    #[arg(value_parser = clap::builder::BoolishValueParser::new(), hide_possible_values = true)]
    tls_skips_verify: Option<bool>,
    /// etcdctl's way to ask for TLS without naming a file: `--insecure-transport=false`.
    #[arg(long = "insecure-transport", env = "ETCDCTL_INSECURE_TRANSPORT", global = true, hide = true)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(value_parser = clap::builder::BoolishValueParser::new())]
    tls_is_optional: Option<bool>,
    /// Log in as this user.
    #[arg(long = "user", env = "ETCDCTL_USER", value_name = "NAME[:PASSWORD]", global = true, help_heading = HEADING)]
    #[arg(hide_env_values = true)]
    login_user: Option<String>,
    /// The password of --user. Other users of this machine can see flags, but not variables.
    #[arg(long = "password", env = "ETCDCTL_PASSWORD", value_name = "PASSWORD", global = true, help_heading = HEADING)]
    #[arg(hide_env_values = true)]
    login_password: Option<String>,
}

impl CredentialArgs {
    /// The credentials for these endpoints, as the user wrote them. If one uses TLS, all do, so that no failover reveals a password.
    pub fn read(self, endpoints: &[String]) -> anyhow::Result<Credentials> {
        let endpoints = endpoints.join(",").to_ascii_lowercase();
        let given = |text: Option<String>| text.filter(|text| !text.is_empty());
        let login = match (given(self.login_user), given(self.login_password)) {
            (Some(user), Some(password)) => Some((user, password)),
            (Some(user), None) => {
                let why = "--user has no password: say NAME:PASSWORD, or add --password or ETCDCTL_PASSWORD";
                let (user, password) = user.split_once(':').context(why)?;
                Some((user.to_owned(), password.to_owned()))
            }
            (None, Some(_)) => bail!("--password has no user: add --user or ETCDCTL_USER"),
            (None, None) => None,
        };
        if endpoints.split(',').map(str::trim).all(|one| one.is_empty() || one.starts_with("http://")) {
            return Ok(Credentials::new(None, login));
        }
        let [cacert, cert, key] =
            [self.tls_cacert, self.tls_cert, self.tls_key].map(|path| given(path).map(PathBuf::from));
        let options =
            ClientOptions { cacert, cert, key, insecure_skip_tls_verify: self.tls_skips_verify == Some(true) };
        let uses_tls = options != ClientOptions::default()
            || endpoints.contains("https://")
            || self.tls_is_optional == Some(false);
        let tls = uses_tls.then(|| options.connector()).transpose()?;
        Ok(Credentials::new(tls, login))
    }
}
