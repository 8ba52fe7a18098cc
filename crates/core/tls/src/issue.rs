//! Makes keys, CAs and certificates. Generated keys are ECDSA P-256, which every TLS client supports.

use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData as _, SanType, SubjectPublicKeyInfo,
};
use ring::rand::{SecureRandom as _, SystemRandom};
use time::OffsetDateTime;

use crate::Error;

/// How long before it is issued a certificate becomes valid, for machines whose clocks are behind.
const BACKDATE: Duration = Duration::from_secs(3600);
/// Longer validities are cut to a century.
const VALIDITY_MAX: Duration = Duration::from_secs(100 * 365 * 86_400);

/// A private key. `Debug` does not show it.
#[derive(Debug)]
pub struct Key(pub(crate) KeyPair);

impl Key {
    /// A new key.
    ///
    /// # Errors
    /// When the system gives no random numbers.
    pub fn generate() -> Result<Self, Error> {
        // rcgen's default is P-384, for which ring has no fast code.
        KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map(Self).map_err(cannot_issue)
    }

    /// Reads what [`Key::pem`] returned.
    ///
    /// # Errors
    /// When the text is no such key.
    pub fn from_pem(pem: &str) -> Result<Self, Error> {
        KeyPair::from_pem(pem).map(Self).map_err(cannot_issue)
    }

    /// Asks a CA for a certificate with this key and these host names: a request of PKCS #10 in DER.
    ///
    /// # Errors
    /// When a name is not ASCII.
    pub fn request(&self, hosts: Vec<String>) -> Result<Vec<u8>, Error> {
        let mut parameters = CertificateParams::new(hosts).map_err(cannot_issue)?;
        parameters.distinguished_name = DistinguishedName::new();
        Ok(parameters.serialize_request(&self.0).map_err(cannot_issue)?.der().to_vec())
    }

    /// The private key in PEM.
    #[must_use]
    pub fn pem(&self) -> String {
        self.0.serialize_pem()
    }

    /// The public key as a `SubjectPublicKeyInfo` in DER, which [`Authority::issue`] takes.
    #[must_use]
    pub fn public(&self) -> Vec<u8> {
        self.0.subject_public_key_info()
    }

    /// A certificate in PEM that this key signs for itself.
    ///
    /// # Errors
    /// When a name is not ASCII.
    pub fn self_signed(&self, subject: &Subject) -> Result<String, Error> {
        Ok(subject.parameters()?.self_signed(&self.0).map_err(cannot_issue)?.pem())
    }
}

/// What a new certificate says. It is valid for servers and for clients.
#[derive(Clone, Debug, Default)]
pub struct Subject {
    /// The common name (CN).
    pub common_name: String,
    /// Host names and IP addresses.
    pub hosts: Vec<String>,
    /// URIs, in ASCII.
    pub uris: Vec<String>,
    /// How long it is valid from now on. It is also valid for the past hour.
    pub validity: Duration,
}

impl Subject {
    fn parameters(&self) -> Result<CertificateParams, Error> {
        let mut parameters = CertificateParams::new(self.hosts.clone()).map_err(cannot_issue)?;
        for uri in &self.uris {
            parameters.subject_alt_names.push(SanType::URI(uri.as_str().try_into().map_err(cannot_issue)?));
        }
        parameters.distinguished_name = DistinguishedName::new();
        parameters.distinguished_name.push(DnType::CommonName, self.common_name.as_str());
        let now = OffsetDateTime::now_utc();
        (parameters.not_before, parameters.not_after) = (now - BACKDATE, now + self.validity.min(VALIDITY_MAX));
        let mut serial = vec![0_u8; 16];
        SystemRandom::new().fill(&mut serial).map_err(cannot_issue)?;
        parameters.serial_number = Some(serial.into());
        parameters.is_ca = IsCa::ExplicitNoCa;
        parameters.use_authority_key_identifier_extension = true;
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        Ok(parameters)
    }
}

/// A CA with its private key.
#[derive(Debug)]
pub struct Authority {
    certificate_pem: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// A new CA.
    ///
    /// # Errors
    /// When the system gives no random numbers.
    pub fn generate(common_name: &str, validity: Duration) -> Result<Self, Error> {
        Self::with_key(common_name, validity, Key::generate()?)
    }

    /// The CA whose Ed25519 key is `seed`. All who know the name and the seed have the same CA, and it does not expire.
    ///
    /// # Errors
    /// When the system gives no random numbers.
    pub fn from_seed(common_name: &str, seed: &[u8; 32]) -> Result<Self, Error> {
        /// What precedes the seed in PKCS #8 (RFC 8410, section 7).
        const HEAD: [u8; 16] = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];
        let key = KeyPair::try_from([&HEAD[..], seed].concat()).map_err(cannot_issue)?;
        Self::with_key(common_name, VALIDITY_MAX, Key(key))
    }

    fn with_key(common_name: &str, validity: Duration, Key(key): Key) -> Result<Self, Error> {
        let mut parameters =
            Subject { common_name: common_name.into(), validity, ..Subject::default() }.parameters()?;
        parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        parameters.extended_key_usages.clear();
        let certificate_pem = parameters.self_signed(&key).map_err(cannot_issue)?.pem();
        Ok(Self { certificate_pem, issuer: Issuer::new(parameters, key) })
    }

    /// The CA's certificate.
    #[must_use]
    pub fn certificate_pem(&self) -> &str {
        &self.certificate_pem
    }

    /// Issues a certificate in PEM for what [`Key::public`] returned.
    ///
    /// # Errors
    /// When the public key is damaged, or a name is not ASCII.
    pub fn issue(&self, subject: &Subject, public_key: &[u8]) -> Result<String, Error> {
        let public_key = SubjectPublicKeyInfo::from_der(public_key).map_err(cannot_issue)?;
        Ok(subject.parameters()?.signed_by(&public_key, &self.issuer).map_err(cannot_issue)?.pem())
    }
}

pub(crate) fn cannot_issue(cause: impl std::fmt::Display) -> Error {
    Error::Invalid(format!("cannot make a certificate: {cause}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_key_is_on_p256_and_one_of_an_earlier_release_stays_on_p384() {
        assert_eq!(Key::generate().expect("a key").0.algorithm(), &PKCS_ECDSA_P256_SHA256);
        let earlier = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P384_SHA384).expect("a key");
        assert_eq!(Key::from_pem(&earlier.serialize_pem()).expect("it is read").0.algorithm(), earlier.algorithm());
    }
}
