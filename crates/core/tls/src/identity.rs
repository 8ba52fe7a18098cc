//! What one side shows in a handshake: a chain of certificates, and the private key of the first one.

use std::path::Path;
use std::sync::Arc;

use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::sign::{CertifiedKey, SingleCertAndKey};

use crate::error::KEY_KINDS;
use crate::file::{self, plain_pem};
use crate::policy::provider;
use crate::restated::restated_leaf;
use crate::{Certificate, Error};

/// A chain of certificates with the key that matches it.
#[derive(Clone, Debug)]
pub struct Identity {
    pub(crate) key: Arc<CertifiedKey>,
    leaf: Arc<Certificate>,
}

impl Identity {
    /// Parses a chain, the leaf first, and its key. Dates are not checked.
    ///
    /// # Errors
    /// When either is damaged or not supported, or the key does not match.
    pub fn from_pem(chain: impl AsRef<[u8]>, key: impl AsRef<[u8]>) -> Result<Self, Error> {
        Self::new(Certificate::all_from_pem(chain)?, key.as_ref())
    }

    /// The same from files.
    ///
    /// # Errors
    /// As for [`Identity::from_pem`], and when a file cannot be read.
    pub fn read(cert_file: &Path, key_file: &Path) -> Result<Self, Error> {
        let chain = Certificate::all_from_pem(file::read(cert_file)?).map_err(|error| error.in_file(cert_file))?;
        chain[0].check_supported().map_err(|error| error.in_file(cert_file))?;
        Self::new(chain, &file::read(key_file)?).map_err(|error| error.in_file(key_file))
    }

    fn new(chain: Vec<Certificate>, key: &[u8]) -> Result<Self, Error> {
        let key = PrivateKeyDer::from_pem_slice(&plain_pem(key)).map_err(|_| {
            Error::Invalid(
                "there is no complete private key: write the whole key, in PEM and without a passphrase".into(),
            )
        })?;
        let leaf = Arc::new(chain[0].clone());
        // rustls parses the leaf to compare the keys. The other side gets the chain as it was issued.
        let restated = restated_leaf(&leaf.der).into_owned();
        let mut key = CertifiedKey::from_der(vec![restated], key, &provider()).map_err(|error| {
            Error::Invalid(match error {
                rustls::Error::InconsistentKeys(_) if leaf.is_ca && chain.last().is_some_and(|last| !last.is_ca) => {
                    "the chain of certificates begins with a CA: put the certificate of this key first".into()
                }
                rustls::Error::InconsistentKeys(_) => {
                    "the key does not match the certificate: name the key that the certificate was issued for".into()
                }
                rustls::Error::InvalidCertificate(_) => crate::error::advice(&error),
                _ => format!("this kind of key is not supported: use {KEY_KINDS}"),
            })
        })?;
        key.cert = chain.into_iter().map(|certificate| certificate.der.into()).collect();
        Ok(Self { key: Arc::new(key), leaf })
    }

    /// The first certificate of the chain.
    #[must_use]
    pub fn certificate(&self) -> &Certificate {
        &self.leaf
    }

    pub(crate) fn resolver(&self) -> Arc<SingleCertAndKey> {
        Arc::new(SingleCertAndKey::from(Arc::clone(&self.key)))
    }
}
