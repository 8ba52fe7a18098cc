//! Reads the certificates of the port for clients, or makes one.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use quorate_node::config::Config;
use quorate_node::folder::FIXTURES;
use quorate_tls::{Acceptor, Certificate, Clients, Error, H2, HTTP1, Identity, Key, Subject, Trust, file, host_of};

/// How long the certificate of `auto_tls` is valid. Clients can only pin it, so replacing it would lock them out.
const SELF_SIGNED_VALIDITY: Duration = Duration::from_secs(10 * 365 * 86_400);

/// One consistent reading of all files.
#[derive(Debug)]
pub struct Certificates {
    /// The node's own certificate.
    pub server: Certificate,
    /// The CAs of clients; none if clients need no certificate.
    pub authorities: Vec<Certificate>,
    pub(super) acceptor: Acceptor,
}

impl Certificates {
    /// Reads and checks the files as a start would, but writes nothing.
    ///
    /// # Errors
    /// When a file cannot be used, or the node's certificate is not valid now.
    pub fn check(config: &Config) -> Result<Self, Error> {
        if !needs_self_signed(config) {
            return Self::read(config);
        }
        let (certificate, key) = self_signed(config)?;
        Self::new(config, &Identity::from_pem(certificate, key.pem())?)
    }

    /// Checks that clients could complete a handshake.
    ///
    /// # Errors
    /// When clients would refuse the node's chain, or the node could verify no certificate of one of the CAs.
    pub fn rehearse(&self) -> Result<(), Error> {
        self.acceptor.rehearse_with_any_client()?;
        self.authorities.iter().try_for_each(Certificate::check_key_kind)
    }

    pub(super) fn read(config: &Config) -> Result<Self, Error> {
        let [cert_file, key_file] = identity_files(config);
        let identity = Identity::read(&cert_file, &key_file)?;
        identity
            .certificate()
            .check_dates()
            .map_err(|error| Error::Invalid(format!("{}: {error}", cert_file.display())))?;
        Self::new(config, &identity)
    }

    fn new(config: &Config, identity: &Identity) -> Result<Self, Error> {
        let settings = &config.client_tls;
        let (mut clients, mut authorities) = (Clients::Any, Vec::new());
        if let Some(ca_file) = &settings.trusted_ca_file {
            let mut trust = Trust::read(ca_file)?;
            if let Some(crl_file) = &settings.crl_file {
                trust = trust.with_crl_file(crl_file)?;
            }
            authorities = trust.certificates().to_vec();
            clients = match &settings.allowed_hostnames {
                Some(hosts) => Clients::Named(trust, hosts.clone()),
                None => Clients::Trusted(trust),
            };
        }
        let acceptor = Acceptor::new(identity, clients, &settings.policy()?, &[H2, HTTP1])?;
        Ok(Self { server: identity.certificate().clone(), authorities, acceptor })
    }
}

/// Writes the certificate of `auto_tls` if it is missing, and returns the paths of all files.
pub(super) fn prepare_files(config: &Config) -> Result<Vec<PathBuf>, Error> {
    let [cert_file, key_file] = identity_files(config);
    if needs_self_signed(config) {
        let (certificate, key) = self_signed(config)?;
        file::write_private(&key_file, key.pem())?;
        file::write_private(&cert_file, certificate)?;
    }
    let settings = config.client_tls.clone();
    Ok([Some(cert_file), Some(key_file), settings.trusted_ca_file, settings.crl_file].into_iter().flatten().collect())
}

/// The certificate and the key. Those of `auto_tls` are where etcd has them.
fn identity_files(config: &Config) -> [PathBuf; 2] {
    [(&config.client_tls.cert_file, "cert.pem"), (&config.client_tls.key_file, "key.pem")]
        .map(|(named, name)| named.clone().unwrap_or_else(|| config.data.join(FIXTURES).join("client").join(name)))
}

fn needs_self_signed(config: &Config) -> bool {
    config.client_tls.cert_file.is_none() && !identity_files(config).iter().all(|path| path.exists())
}

fn self_signed(config: &Config) -> Result<(String, Key), Error> {
    let hosts = BTreeSet::from([host_of(&config.me().client), "localhost", "127.0.0.1", "::1"]);
    let hosts = hosts.into_iter().map(str::to_owned).collect();
    let subject = Subject { common_name: config.me().name(), hosts, uris: Vec::new(), validity: SELF_SIGNED_VALIDITY };
    let key = Key::generate()?;
    Ok((key.self_signed(&subject)?, key))
}
