//! The names and dates in a certificate.

use std::net::IpAddr;

use rustls::CertificateError;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use x509_parser::asn1_rs::FromDer as _;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::public_key::PublicKey;
use x509_parser::x509::{SubjectPublicKeyInfo, X509Name, X509Version};

use crate::Error;
use crate::chain::verify_name;
use crate::ecdsa::ALGORITHMS;
use crate::error::{KEY_KINDS, SIGNATURE_KINDS};
use crate::file::plain_pem;
use crate::restated::{content, elements, restated_leaf};

const SECONDS_PER_DAY: f64 = 86_400.0;
/// The keys of RSA whose signatures ring verifies.
const RSA_BITS: std::ops::RangeInclusive<usize> = 2_048..=8_192;

/// What a certificate says. Parsing it verifies nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Certificate {
    /// The whole certificate in DER.
    pub der: Vec<u8>,
    /// The common name (CN) of its subject.
    pub common_name: Option<String>,
    /// The common name of its issuer.
    pub issuer: Option<String>,
    /// The host names and IP addresses among its subject alternative names.
    pub hosts: Vec<String>,
    /// The URIs among its subject alternative names.
    pub uris: Vec<String>,
    /// Its serial number, big-endian.
    pub serial: Vec<u8>,
    /// When it becomes valid, in seconds since 1970.
    pub not_before: u64,
    /// When it expires, in seconds since 1970.
    pub not_after: u64,
    /// Whether its subject is its issuer.
    pub is_self_signed: bool,
    /// Whether it may issue certificates. X.509 v1 has no such mark, so there every self-signed one may.
    pub is_ca: bool,
    /// Its `SubjectPublicKeyInfo` in DER.
    pub public_key: Vec<u8>,
}

/// What to do about a file without a certificate in PEM.
fn advice_on_form(content: &[u8]) -> &'static str {
    const DER_SEQUENCE: u8 = 0x30;
    if Certificate::from_der(content).is_ok() {
        "the certificate is in DER: convert it with `openssl x509 -inform der -in FILE`"
    } else if content.first() == Some(&DER_SEQUENCE) && !content.is_ascii() {
        "this is no PEM. If it is a PFX or P12 file, convert it with `openssl pkcs12 -nodes -in FILE`"
    } else if String::from_utf8_lossy(content).contains("BEGIN TRUSTED CERTIFICATE") {
        "the certificate has OpenSSL's own marks of trust: remove them with `openssl x509 -in FILE`"
    } else {
        "there is no certificate: name a PEM file with BEGIN CERTIFICATE"
    }
}

impl Certificate {
    /// Parses one certificate in DER.
    ///
    /// # Errors
    /// When the bytes are no certificate.
    pub fn from_der(der: &[u8]) -> Result<Self, Error> {
        let (_, parsed) = x509_parser::parse_x509_certificate(der)
            .map_err(|error| Error::Invalid(format!("a certificate is damaged ({error}): copy it again")))?;
        let (mut hosts, mut uris) = (Vec::new(), Vec::new());
        let names = parsed.subject_alternative_name().ok().flatten();
        for name in names.iter().flat_map(|names| &names.value.general_names) {
            match name {
                GeneralName::DNSName(host) => hosts.push((*host).to_owned()),
                GeneralName::IPAddress(bytes) => hosts.extend(ip_address(bytes).map(|address| address.to_string())),
                GeneralName::URI(uri) => uris.push((*uri).to_owned()),
                _ => {}
            }
        }
        let is_self_signed = parsed.subject().as_raw() == parsed.issuer().as_raw();
        Ok(Self {
            der: der.to_vec(),
            public_key: parsed.public_key().raw.to_vec(),
            common_name: common_name(parsed.subject()),
            issuer: common_name(parsed.issuer()),
            hosts,
            uris,
            serial: parsed.serial.to_bytes_be(),
            not_before: parsed.validity().not_before.timestamp().try_into().unwrap_or(0),
            not_after: parsed.validity().not_after.timestamp().try_into().unwrap_or(0),
            is_self_signed,
            is_ca: parsed.is_ca() || (is_self_signed && parsed.version() == X509Version::V1),
        })
    }

    /// Parses all certificates of a text in PEM. There is at least one.
    ///
    /// # Errors
    /// When there is none, or one is damaged.
    pub fn all_from_pem(pem: impl AsRef<[u8]>) -> Result<Vec<Self>, Error> {
        let all: Vec<_> = CertificateDer::pem_slice_iter(&plain_pem(pem.as_ref()))
            .collect::<Result<_, _>>()
            .map_err(|_| Error::Invalid("a certificate is cut off or damaged: write the whole file".into()))?;
        if all.is_empty() {
            return Err(Error::Invalid(advice_on_form(pem.as_ref()).into()));
        }
        all.iter().map(|der| Self::from_der(der)).collect()
    }

    /// Checks that a handshake can use it as the first certificate of a chain.
    pub(crate) fn check_supported(&self) -> Result<(), Error> {
        ParsedCertificate::try_from(&restated_leaf(&self.der)).map(drop).map_err(Error::advising)
    }

    /// Checks that the signatures of its key can be verified.
    ///
    /// # Errors
    /// When the key is too short, or of a kind that is not supported.
    pub fn check_key_kind(&self) -> Result<(), Error> {
        let id = elements(&self.public_key).and_then(|parts| content(parts.first()?));
        let is_known = ALGORITHMS.all.iter().any(|algorithm| Some(&algorithm.public_key_alg_id()[..]) == id);
        let key = SubjectPublicKeyInfo::from_der(&self.public_key);
        let has_fitting_size = key.is_ok_and(|(_, key)| match key.parsed() {
            Ok(PublicKey::RSA(rsa)) => RSA_BITS.contains(&rsa.key_size()),
            _ => true, // the curve decides
        });
        if is_known && has_fitting_size { Ok(()) } else { Err(self.unsupported("has a key", KEY_KINDS)) }
    }

    /// Checks that its issuer's signature is of a kind that can be verified.
    pub(crate) fn check_signature_kind(&self) -> Result<(), Error> {
        let id = elements(&self.der).and_then(|parts| content(parts.get(1)?));
        let is_known = ALGORITHMS.all.iter().any(|algorithm| Some(&algorithm.signature_alg_id()[..]) == id);
        if is_known { Ok(()) } else { Err(self.unsupported("has a signature", SIGNATURE_KINDS)) }
    }

    fn unsupported(&self, flaw: &str, remedy: &str) -> Error {
        let name = self.common_name.as_deref().unwrap_or_default();
        Error::Invalid(format!("the certificate `{name}` {flaw} that is not supported: issue it with {remedy}"))
    }

    /// Whether it names this host or IP address, perhaps by a wildcard.
    #[must_use]
    pub fn is_valid_for(&self, host: &str) -> bool {
        ServerName::try_from(host).is_ok_and(|name| verify_name(&self.der, &name).is_ok())
    }

    /// What names it at its CA: the identifier of the issuer's key, and the serial number as it is encoded (RFC 9773, section 4.1).
    #[must_use]
    pub fn identifier_at_issuer(&self) -> Option<[Vec<u8>; 2]> {
        let (_, parsed) = x509_parser::parse_x509_certificate(&self.der).ok()?;
        let issuer_key = parsed.extensions().iter().find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(authority) => authority.key_identifier.as_ref(),
            _ => None,
        })?;
        Some([issuer_key.0.to_vec(), parsed.raw_serial().to_vec()])
    }

    /// The SHA-256 of its public key.
    #[must_use]
    pub fn fingerprint(&self) -> [u8; 32] {
        let digest = ring::digest::digest(&ring::digest::SHA256, &self.public_key);
        digest.as_ref().try_into().expect("SHA-256 has 32 bytes")
    }

    /// The days until it expires; negative after that.
    #[must_use]
    pub fn days_left(&self) -> f64 {
        (self.not_after as f64 - UnixTime::now().as_secs() as f64) / SECONDS_PER_DAY
    }

    /// When it expires, in RFC 3339.
    #[must_use]
    pub fn expiry(&self) -> String {
        date(self.not_after)
    }

    /// Checks that it is valid now.
    ///
    /// # Errors
    /// When it has expired, or is not valid yet.
    pub fn check_dates(&self) -> Result<(), Error> {
        self.check_dates_at(UnixTime::now()).map_err(Error::advising)
    }

    pub(crate) fn check_dates_at(&self, time: UnixTime) -> Result<(), rustls::Error> {
        let at = |seconds| UnixTime::since_unix_epoch(std::time::Duration::from_secs(seconds));
        if time.as_secs() < self.not_before {
            return Err(CertificateError::NotValidYetContext { time, not_before: at(self.not_before) }.into());
        }
        if time.as_secs() > self.not_after {
            return Err(CertificateError::ExpiredContext { time, not_after: at(self.not_after) }.into());
        }
        Ok(())
    }
}

/// The last common name, which is the one that Go, and so etcd, takes.
pub(crate) fn common_name(name: &X509Name<'_>) -> Option<String> {
    name.iter_common_name().last()?.as_str().ok().filter(|name| !name.is_empty()).map(str::to_owned)
}

fn ip_address(bytes: &[u8]) -> Option<IpAddr> {
    <[u8; 4]>::try_from(bytes).map(IpAddr::from).or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

/// Seconds since 1970 in RFC 3339.
#[must_use]
pub fn date(seconds: u64) -> String {
    let date = OffsetDateTime::from_unix_timestamp(seconds.cast_signed()).ok();
    date.and_then(|date| date.format(&Rfc3339).ok()).unwrap_or_else(|| seconds.to_string())
}
