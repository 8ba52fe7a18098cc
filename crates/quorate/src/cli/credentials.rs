//! How a command proves who it is, and checks whom it talks to: etcdctl's flags for TLS and for users.

use std::path::PathBuf;
use std::{fmt, io};

use anyhow::{Context, bail};
use quorate_client::Security;
use quorate_etcd_messages::etcdserverpb::AuthenticateRequest;
use quorate_tls::{ClientOptions, Connector, H2, Stream};

/// etcd's answers after which a client logs in again. Its API has no codes for them, so all of its clients compare these texts.
const TOKEN_REFUSALS: [&str; 3] =
    ["etcdserver: invalid auth token", "etcdserver: revision of auth store is old", "etcdserver: user name is empty"];
/// etcd's answer to a login that is not needed.
pub(crate) const AUTH_NOT_ENABLED: &str = "etcdserver: authentication is not enabled";
/// The metadata that carries a token.
pub(crate) const TOKEN: &str = "token";
const HEADING: &str = "Security";

/// The certificates and the password of a client. The default has neither.
#[derive(Clone, Default)]
pub struct Credentials {
    tls: Option<Connector>,
    login: Option<AuthenticateRequest>,
}

impl Credentials {
    /// Reads the files that `tls` names. If it says anything, addresses without a scheme use TLS. `login` is a user and a password.
    ///
    /// # Errors
    /// When a file cannot be used.
    pub fn new(tls: &ClientOptions, login: Option<(String, String)>) -> anyhow::Result<Self> {
        let tls = (*tls != ClientOptions::default()).then(|| tls.connector()).transpose()?;
        Ok(Self { tls, login: login.map(|(name, password)| AuthenticateRequest { name, password }) })
    }

    /// The same credentials for `quorate-client`.
    pub fn security(&self) -> Security {
        let mut security = Security::default();
        if let Some(connector) = &self.tls {
            security = security.tls(connector.clone());
        }
        if let Some(login) = &self.login {
            security = security.login(login.name.clone(), login.password.clone());
        }
        security
    }

    /// The request that logs the user in, if there is a user.
    pub(crate) fn login(&self) -> Option<&AuthenticateRequest> {
        self.login.as_ref()
    }

    /// The same certificates without the user.
    pub(crate) fn without_login(&self) -> Self {
        Self { tls: self.tls.clone(), login: None }
    }

    /// The endpoint with its scheme.
    pub(crate) fn url(&self, endpoint: &str) -> String {
        match endpoint.split_once("://") {
            Some((scheme, address)) => format!("{}://{}", scheme.to_ascii_lowercase(), address.trim_end_matches('/')),
            None if self.tls.is_some() => format!("https://{endpoint}"),
            None => format!("http://{endpoint}"),
        }
    }

    /// Opens a connection for gRPC.
    pub(crate) async fn connect(&self, endpoint: &str) -> io::Result<Stream> {
        match self.url(endpoint).split_once("://") {
            Some(("http", address)) => Stream::connect(address, None).await,
            Some(("https", address)) => {
                let connector = self.tls.clone().map_or_else(|| ClientOptions::default().connector(), Ok);
                Stream::connect(address, Some(&connector.map_err(io::Error::other)?.with_alpn(&[H2]))).await
            }
            _ => Err(io::Error::other("the scheme is not supported: say http:// or https://")),
        }
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let user = self.login.as_ref().map(|login| &login.name);
        formatter.debug_struct("Credentials").field("tls", &self.tls.is_some()).field("user", &user).finish()
    }
}

/// Whether a status with this message means that the request did nothing, and needs a new token.
pub(crate) fn is_token_refusal(message: &str) -> bool {
    TOKEN_REFUSALS.contains(&message)
}

// The names of the fields differ from the flags, because commands have arguments called `key` and `user`.
#[derive(clap::Args)]
pub(super) struct CredentialArgs {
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
            return Credentials::new(&ClientOptions::default(), login);
        }
        let [cacert, cert, key] =
            [self.tls_cacert, self.tls_cert, self.tls_key].map(|path| given(path).map(PathBuf::from));
        let options =
            ClientOptions { cacert, cert, key, insecure_skip_tls_verify: self.tls_skips_verify == Some(true) };
        let mut credentials = Credentials::new(&options, login)?;
        if credentials.tls.is_none() && (endpoints.contains("https://") || self.tls_is_optional == Some(false)) {
            credentials.tls = Some(options.connector()?);
        }
        Ok(credentials)
    }
}
