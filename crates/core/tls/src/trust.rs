//! Whose certificates are accepted. `chain` verifies chains. Two rules are added, so that the files of an etcd cluster work:
//!
//! - A leaf that is itself among the trusted certificates passes while it is in date, whoever issued it.
//! - A revocation list counts whatever its version, date and signature. The operator has named the file, and it can only refuse.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateRevocationListDer, UnixTime};
use rustls::{CertificateError, RootCertStore};
use webpki::KeyUsage;

use crate::certificate::common_name;
use crate::chain::Chain;
use crate::file::{self, plain_pem};
use crate::{Certificate, Error};

/// The common name of a CA, and the serial number of a certificate that it issued.
type Issued = (Option<String>, Vec<u8>);

/// The trusted CAs, and the certificates that they revoked.
#[derive(Clone, Debug)]
pub struct Trust {
    pub(crate) roots: Arc<RootCertStore>,
    certificates: Arc<[Certificate]>,
    revoked: Arc<BTreeSet<Issued>>,
}

impl Trust {
    /// Trusts these certificates.
    ///
    /// # Errors
    /// When one cannot serve as a CA.
    pub fn new(certificates: Vec<Certificate>) -> Result<Self, Error> {
        let roots = anchors(&certificates, &BTreeSet::new())?;
        Ok(Self { roots, certificates: certificates.into(), revoked: Arc::default() })
    }

    /// Trusts all certificates of a text in PEM.
    ///
    /// # Errors
    /// When there is none, or one is damaged.
    pub fn from_pem(pem: impl AsRef<[u8]>) -> Result<Self, Error> {
        Self::new(Certificate::all_from_pem(pem)?)
    }

    /// Trusts all certificates of a file in PEM.
    ///
    /// # Errors
    /// As for [`Trust::from_pem`], and when the file cannot be read.
    pub fn read(ca_file: &Path) -> Result<Self, Error> {
        Self::from_pem(file::read(ca_file)?).map_err(|error| error.in_file(ca_file))
    }

    /// Trusts the CAs of the operating system, or those in `SSL_CERT_FILE` and `SSL_CERT_DIR`. There may be none.
    #[must_use]
    pub fn system() -> Self {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        Self { roots: Arc::new(roots), certificates: Arc::default(), revoked: Arc::default() }
    }

    /// Whether this very certificate is trusted.
    pub(crate) fn lists(&self, der: &[u8]) -> bool {
        self.certificates.iter().any(|trusted| trusted.der[..] == *der)
    }

    /// Refuses the certificates in a file with revocation lists, in PEM or DER.
    ///
    /// # Errors
    /// When the file cannot be read, or is damaged.
    pub fn with_crl_file(mut self, crl_file: &Path) -> Result<Self, Error> {
        let why = "there is no complete revocation list: write the whole file, in PEM or DER";
        let revoked = revoked_in(&file::read(crl_file)?).ok_or_else(|| Error::Invalid(why.into()).in_file(crl_file))?;
        if !self.certificates.is_empty() {
            self.roots = anchors(&self.certificates, &revoked)?;
        }
        self.revoked = Arc::new(revoked);
        Ok(self)
    }

    /// The trusted certificates, except those of the operating system.
    #[must_use]
    pub fn certificates(&self) -> &[Certificate] {
        &self.certificates
    }

    /// Verifies a chain, with the rules of this file.
    pub(crate) fn verify(&self, chain: Chain<'_>, usage: KeyUsage, now: UnixTime) -> Result<(), rustls::Error> {
        let Chain { leaf, intermediates } = chain;
        let parse = |der: &[u8]| Certificate::from_der(der).map_err(|_| CertificateError::BadEncoding);
        if !self.revoked.is_empty() {
            for der in intermediates.iter().map(|der| &der[..]).chain([&leaf[..]]) {
                let certificate = parse(der)?;
                if self.revoked.contains(&(certificate.issuer, certificate.serial)) {
                    return Err(CertificateError::Revoked.into());
                }
            }
        }
        if let Some(trusted) = self.certificates.iter().find(|trusted| trusted.der[..] == leaf[..]) {
            return trusted.check_dates_at(now);
        }
        match chain.verify(&self.roots.roots, usage, now) {
            Err(_) if parse(leaf)?.is_self_signed => Err(CertificateError::UnknownIssuer.into()),
            verified => verified,
        }
    }
}

/// The certificates that may issue others. webpki checks nothing about an anchor, so a trusted leaf among them could issue any name.
fn anchors(certificates: &[Certificate], revoked: &BTreeSet<Issued>) -> Result<Arc<RootCertStore>, Error> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates {
        if certificate.is_ca && !revoked.contains(&(certificate.issuer.clone(), certificate.serial.clone())) {
            roots.add(certificate.der.as_slice().into()).map_err(Error::advising)?;
        }
    }
    Ok(Arc::new(roots))
}

fn revoked_in(bytes: &[u8]) -> Option<BTreeSet<Issued>> {
    let pem = plain_pem(bytes);
    let lists = CertificateRevocationListDer::pem_slice_iter(&pem);
    let mut lists = lists.collect::<Result<Vec<_>, _>>().ok()?;
    if lists.is_empty() {
        lists.push(bytes.to_vec().into());
    }
    let mut revoked = BTreeSet::new();
    for der in &lists {
        let (_, list) = x509_parser::parse_x509_crl(der).ok()?;
        let issuer = common_name(list.issuer());
        revoked.extend(list.iter_revoked_certificates().map(|entry| (issuer.clone(), entry.serial().to_bytes_be())));
    }
    Some(revoked)
}
