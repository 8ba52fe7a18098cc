//! Certificates that Go, and so etcd, accepts and webpki refuses, in a form that means the same and that webpki reads.
//!
//! | the certificate | its restatement |
//! |-----------------|-----------------|
//! | is X.509 v1, as from `openssl x509 -req` | is v3, without extensions |
//! | is a leaf that is marked as a CA, as from `openssl req -x509 -CA` | lacks the mark |
//! | has `anyExtendedKeyUsage` | has no list of usages |
//! | marks its policies as critical, which restrict nothing here | lacks them |
//!
//! Names, dates, keys and constraints stay byte for byte, so webpki remains the only judge of chains. The issuer has signed the original,
//! so `chain` checks each signature against [`Restated::signed_original`]. A restatement never leaves this crate.

use rustls::pki_types::CertificateDer;
use x509_parser::asn1_rs::{Any, FromDer as _};
use x509_parser::extensions::{ParsedExtension, X509Extension};

const SEQUENCE: u8 = 0x30;
const VERSION: u8 = 0xa0;
const EXTENSIONS: u8 = 0xa3;
const VERSION_3: &[u8] = &[VERSION, 3, 2, 1, 2];
/// Serial number, algorithm, issuer, validity, subject and key (RFC 5280, section 4.1).
const REQUIRED_FIELDS: usize = 6;

/// The place of a certificate in its chain.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Leaf,
    Issuer,
}

/// See the module.
#[derive(Debug)]
pub(crate) struct Restated<'c> {
    pub der: CertificateDer<'c>,
    /// The signed part as it is in `der`, and as it was signed, if they differ.
    signed: Option<(Vec<u8>, &'c [u8])>,
}

impl<'c> Restated<'c> {
    /// A certificate that cannot be parsed stays as it is, and webpki says what is wrong with it.
    pub fn new(der: &'c [u8], role: Role) -> Self {
        Self::if_different(der, role).unwrap_or(Self { der: der.into(), signed: None })
    }

    fn if_different(der: &'c [u8], role: Role) -> Option<Self> {
        let ([], parsed) = x509_parser::parse_x509_certificate(der).ok()? else { return None };
        let [original, algorithm, signature] = elements(der)?[..] else { return None };
        let fields = elements(original)?;
        let unversioned = fields.get(usize::from(fields.first()?.starts_with(&[VERSION]))..)?;
        let mut content = [VERSION_3, &unversioned.get(..REQUIRED_FIELDS)?.concat()].concat();
        if let Some(field) = unversioned.get(REQUIRED_FIELDS..)?.iter().find(|field| field.starts_with(&[EXTENSIONS])) {
            let extensions = elements(elements(field)?.first()?)?;
            if extensions.len() != parsed.extensions().len() {
                return None;
            }
            let paired = extensions.into_iter().zip(parsed.extensions());
            let kept: Vec<_> = paired.filter(|(_, parsed)| !is_left_out(parsed, role)).map(|(raw, _)| raw).collect();
            if !kept.is_empty() {
                content.extend(element(EXTENSIONS, &element(SEQUENCE, &kept.concat())));
            }
        }
        let restated = element(SEQUENCE, &content);
        if restated == original {
            return None;
        }
        let der = element(SEQUENCE, &[&restated, algorithm, signature].concat()).into();
        Some(Self { der, signed: Some((restated, original)) })
    }

    /// What the issuer has signed, if `message` is the signed part of this restatement.
    pub fn signed_original(&self, message: &[u8]) -> Option<&'c [u8]> {
        self.signed.as_ref().filter(|(restated, _)| restated == message).map(|(_, original)| *original)
    }
}

/// A leaf as webpki reads it, for its names and its key.
pub(crate) fn restated_leaf(der: &[u8]) -> CertificateDer<'_> {
    Restated::new(der, Role::Leaf).der
}

fn is_left_out(extension: &X509Extension<'_>, role: Role) -> bool {
    match extension.parsed_extension() {
        ParsedExtension::BasicConstraints(constraints) => constraints.ca && role == Role::Leaf,
        ParsedExtension::ExtendedKeyUsage(usages) => usages.any,
        ParsedExtension::CertificatePolicies(_) => extension.critical,
        _ => false, // webpki knows it, or refuses it if it is critical
    }
}

/// What an element of DER contains.
pub(crate) fn content(element: &[u8]) -> Option<&[u8]> {
    Some(Any::from_der(element).ok()?.1.data)
}

/// The elements within an element of DER, each with its tag and length.
pub(crate) fn elements(outer: &[u8]) -> Option<Vec<&[u8]>> {
    let (mut rest, mut all) = (content(outer)?, Vec::new());
    while !rest.is_empty() {
        let (after, _) = Any::from_der(rest).ok()?;
        all.push(&rest[..rest.len() - after.len()]);
        rest = after;
    }
    Some(all)
}

fn element(tag: u8, content: &[u8]) -> Vec<u8> {
    let length = content.len().to_be_bytes();
    let digits = &length[content.len().leading_zeros() as usize / 8..];
    match u8::try_from(content.len()) {
        Ok(short @ ..0x80) => [&[tag, short], content].concat(),
        _ => [&[tag, 0x80 | digits.len() as u8], digits, content].concat(),
    }
}
