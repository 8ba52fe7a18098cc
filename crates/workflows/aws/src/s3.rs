//! What S3 needs beyond its model.
//!
//! The bucket is always in the path. Every server that speaks S3 understands that, and a parameter never becomes part of a host.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use crc_fast::{CrcAlgorithm, checksum};
use http::{HeaderMap, HeaderName, HeaderValue};
use md5::{Digest as _, Md5};
use quorate_sigv4::encode;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA256, SHA512, digest};

use crate::Error;
use crate::table::Operation;

/// The type of an object for which a task names none.
pub(crate) const TEXT: &str = "text/plain; charset=UTF-8";
const ALGORITHM: &str = "x-amz-sdk-checksum-algorithm";
const CHECKSUM: &str = "x-amz-checksum-";

/// Adds a CRC-32 or the checksum that the task names, as AWS's SDKs do. Where one is required it adds MD5, too: older servers know no other.
pub(crate) fn add_checksums(operation: Operation, headers: &mut HeaderMap, body: &[u8]) -> Result<(), Error> {
    let base64 = |bytes: &[u8]| HeaderValue::try_from(STANDARD.encode(bytes)).expect("base64 is ASCII");
    if operation.action.needs_checksum {
        headers.entry("content-md5").or_insert(base64(&Md5::digest(body)));
    }
    if !operation.action.takes_checksum || headers.keys().any(|name| name.as_str().starts_with(CHECKSUM)) {
        return Ok(());
    }
    let algorithm = headers.entry(ALGORITHM).or_insert(HeaderValue::from_static("CRC32"));
    let algorithm = algorithm.to_str().unwrap_or_default().to_ascii_lowercase();
    let sum = match algorithm.as_str() {
        "crc32" => checksum(CrcAlgorithm::Crc32IsoHdlc, body).to_be_bytes()[4..].to_vec(),
        "crc32c" => checksum(CrcAlgorithm::Crc32Iscsi, body).to_be_bytes()[4..].to_vec(),
        "crc64nvme" => checksum(CrcAlgorithm::Crc64Nvme, body).to_be_bytes().to_vec(),
        "sha1" => digest(&SHA1_FOR_LEGACY_USE_ONLY, body).as_ref().to_vec(),
        "sha256" => digest(&SHA256, body).as_ref().to_vec(),
        "sha512" => digest(&SHA512, body).as_ref().to_vec(),
        _ => {
            let known = "CRC32, CRC32C, CRC64NVME, SHA1, SHA256 or SHA512";
            return Err(Error::Invalid(format!("ChecksumAlgorithm of {operation:?} must be {known}")));
        }
    };
    let name = HeaderName::try_from(format!("{CHECKSUM}{algorithm}")).expect("it is one of the names above");
    headers.insert(name, base64(&sum));
    Ok(())
}

/// `CopySource` is percent-encoded by its author. This encodes only what a header cannot have, so either form of such a key works.
pub(crate) fn copy_source(text: &str) -> String {
    text.bytes().map(|byte| if byte.is_ascii_graphic() { char::from(byte).into() } else { encode(&[byte]) }).collect()
}

/// What the absence of a body leaves of an error: the answer to `HEAD` has only its status.
pub(crate) fn code_of_not_found(operation: Operation) -> Option<&'static str> {
    match (operation.service(), operation.action.name.as_str()) {
        ("s3", "HeadObject") => Some("NoSuchKey"),
        ("s3", "HeadBucket") => Some("NoSuchBucket"),
        _ => None,
    }
}
