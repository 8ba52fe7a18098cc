//! Certificates from the operator's own CA, in the files that etcd would read.

use std::path::Path;

use quorate_runtime::net::{ALPN, Names, Tls};
use quorate_tls::{Acceptor, Clients, Connector, Error, Identity, Policy, Servers, Trust};

use crate::config::PeerTlsConfig;

/// The content of the files.
pub(super) struct Files {
    pub trust: Trust,
    pub listener: Identity,
    pub dialer: Identity,
}

impl Files {
    /// Reads the files. Refuses certificates that are not in date, since all other nodes would.
    pub fn read(config: &PeerTlsConfig) -> Result<Self, Error> {
        let (Some(cert), Some(key), Some(ca)) = (&config.cert_file, &config.key_file, &config.trusted_ca_file) else {
            let why =
                "this cluster has no CA of its own: name --peer-cert-file, --peer-key-file and --peer-trusted-ca-file";
            return Err(Error::Invalid(why.into()));
        };
        let listener = identity(cert, key)?;
        let dialer = match (&config.client_cert_file, &config.client_key_file) {
            (Some(cert), Some(key)) => identity(cert, key)?,
            _ => listener.clone(),
        };
        let trust = match &config.crl_file {
            Some(crl) => Trust::read(ca)?.with_crl_file(crl)?,
            None => Trust::read(ca)?,
        };
        Ok(Self { trust, listener, dialer })
    }
}

/// The settings of a node that shows `listener` when it is dialed, and `dialer` when it dials.
pub(super) fn settings(
    config: &PeerTlsConfig,
    policy: &Policy,
    trust: Trust,
    listener: &Identity,
    dialer: &Identity,
) -> Result<Tls, Error> {
    let first_to_expire = std::cmp::min_by_key(listener.certificate(), dialer.certificate(), |it| it.not_after);
    let policy = &Policy { omits_p384: true, ..policy.clone() }; // every node can use X25519
    Ok(Tls {
        mode: config.mode.unwrap_or_default(),
        acceptor: Acceptor::new(listener, Clients::Optional(trust.clone()), policy, &[ALPN])?,
        connector: Connector::new(Servers::Trusted(trust), Some(dialer)).with_alpn(&[ALPN]),
        names: Names {
            common_names: config.cert_allowed_cn.clone().unwrap_or_default(),
            hosts: config.cert_allowed_hostname.clone().unwrap_or_default(),
            ignores_address: config.skip_client_san_verification == Some(true),
        },
        certificate: first_to_expire.clone(),
        has_own_ca: config.has_own_ca(),
    })
}

fn identity(cert: &Path, key: &Path) -> Result<Identity, Error> {
    let identity = Identity::read(cert, key)?;
    identity.certificate().check_dates().map_err(|error| Error::Invalid(format!("{}: {error}", cert.display())))?;
    Ok(identity)
}
