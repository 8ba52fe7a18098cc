//! How a client proves who it is, and checks whom it talks to.

use std::{fmt, io};

use quorate_client::Security;
use quorate_etcd_messages::etcdserverpb::AuthenticateRequest;
use quorate_tls::{ClientOptions, Connector};

/// The certificates and the password of a client. The default has neither.
#[derive(Clone, Default)]
pub struct Credentials {
    tls: Option<Connector>,
    login: Option<AuthenticateRequest>,
}

impl Credentials {
    /// With `tls`, addresses without a scheme use TLS. `login` is a user and a password.
    #[must_use]
    pub fn new(tls: Option<Connector>, login: Option<(String, String)>) -> Self {
        Self { tls, login: login.map(|(name, password)| AuthenticateRequest { name, password }) }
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
    #[must_use]
    pub fn login(&self) -> Option<&AuthenticateRequest> {
        self.login.as_ref()
    }

    /// The same certificates without the user.
    #[must_use]
    pub fn without_login(&self) -> Self {
        Self { tls: self.tls.clone(), login: None }
    }

    /// The endpoint as `host:port`, and the connector if it is reached with TLS.
    ///
    /// # Errors
    /// When the scheme is neither `http` nor `https`.
    pub fn route<'e>(&self, endpoint: &'e str) -> io::Result<(&'e str, Option<Connector>)> {
        let Some((scheme, address)) = endpoint.split_once("://") else { return Ok((endpoint, self.tls.clone())) };
        let tls = match (scheme.to_ascii_lowercase().as_str(), &self.tls) {
            ("http", _) => None,
            ("https", Some(connector)) => Some(connector.clone()),
            ("https", None) => Some(ClientOptions::default().connector().map_err(io::Error::other)?),
            _ => return Err(io::Error::other("the scheme is not supported: say http:// or https://")),
        };
        Ok((address.trim_end_matches('/'), tls))
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let user = self.login.as_ref().map(|login| &login.name);
        formatter.debug_struct("Credentials").field("tls", &self.tls.is_some()).field("user", &user).finish()
    }
}
