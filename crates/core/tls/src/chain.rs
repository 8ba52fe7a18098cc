//! Verifies a chain of certificates with webpki. Every certificate is `restated` first.

use std::sync::Arc;

use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, ServerName, SignatureVerificationAlgorithm, TrustAnchor,
    UnixTime,
};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, OtherError};
use webpki::{EndEntityCert, KeyUsage};

use crate::ecdsa::ALGORITHMS;
use crate::restated::{Restated, Role, restated_leaf};

/// The certificates that one side of a handshake shows.
#[derive(Clone, Copy)]
pub(crate) struct Chain<'c> {
    pub leaf: &'c CertificateDer<'c>,
    pub intermediates: &'c [CertificateDer<'c>],
}

impl Chain<'_> {
    /// Checks that the chain leads to one of `anchors`, is in date, and is made for `usage`.
    pub fn verify(self, anchors: &[TrustAnchor<'_>], usage: KeyUsage, now: UnixTime) -> Result<(), rustls::Error> {
        let mut restated = vec![Restated::new(self.leaf, Role::Leaf)];
        restated.extend(self.intermediates.iter().map(|der| Restated::new(der, Role::Issuer)));
        let intermediates: Vec<_> = restated[1..].iter().map(|issuer| issuer.der.clone()).collect();
        let algorithms: Vec<_> =
            ALGORITHMS.all.iter().map(|&algorithm| OverOriginals { algorithm, restated: &restated }).collect();
        let algorithms: Vec<_> = algorithms.iter().map(|one| one as &dyn SignatureVerificationAlgorithm).collect();
        let leaf = EndEntityCert::try_from(&restated[0].der).map_err(flaw)?;
        leaf.verify_for_usage(&algorithms, anchors, &intermediates, now, usage, None, None).map_err(flaw)?;
        Ok(())
    }
}

/// Checks that a leaf is made for `name`.
pub(crate) fn verify_name(leaf: &[u8], name: &ServerName<'_>) -> Result<(), rustls::Error> {
    rustls::client::verify_server_name(&ParsedCertificate::try_from(&restated_leaf(leaf))?, name)
}

/// An algorithm that checks the signature of a restated certificate against its original.
#[derive(Debug)]
struct OverOriginals<'c> {
    algorithm: &'static dyn SignatureVerificationAlgorithm,
    restated: &'c [Restated<'c>],
}

impl SignatureVerificationAlgorithm for OverOriginals<'_> {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let original = self.restated.iter().find_map(|certificate| certificate.signed_original(message));
        self.algorithm.verify_signature(key, original.unwrap_or(message), signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}

/// The error of rustls, which chooses the alert for the other side. rustls does not export its own translation.
fn flaw(error: webpki::Error) -> CertificateError {
    use webpki::Error;
    match error {
        Error::BadDer | Error::BadDerTime | Error::TrailingData(_) => CertificateError::BadEncoding,
        Error::CertNotValidYet { time, not_before } => CertificateError::NotValidYetContext { time, not_before },
        Error::CertExpired { time, not_after } => CertificateError::ExpiredContext { time, not_after },
        Error::InvalidCertValidity => CertificateError::Expired,
        Error::UnknownIssuer => CertificateError::UnknownIssuer,
        Error::InvalidSignatureForPublicKey => CertificateError::BadSignature,
        Error::RequiredEkuNotFoundContext(_) => CertificateError::InvalidPurpose,
        // Without its context, which lists every supported algorithm in bytes.
        Error::UnsupportedSignatureAlgorithmContext(_) | Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
            CertificateError::Other(OtherError(Arc::new(crate::Error::Invalid("unsupported signature".into()))))
        }
        other => CertificateError::Other(OtherError(Arc::new(other))),
    }
}
