//! Whether a password has a hash. All but SHA-1 are slow on purpose, so only the threads of `passwords` call this.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use md5::{Digest as _, Md5};
use quorate_service_catalog::rules::PasswordHash;
use sha_crypt::{Params, sha256_crypt, sha512_crypt};
use sha1::Sha1;
use subtle::ConstantTimeEq as _;

/// The order in which each format writes the bytes of its digest.
const MD5_ORDER: [u8; 16] = [0, 6, 12, 1, 7, 13, 2, 8, 14, 3, 9, 15, 4, 10, 5, 11];
const SHA256_ORDER: [u8; 32] = [
    0, 10, 20, 21, 1, 11, 12, 22, 2, 3, 13, 23, 24, 4, 14, 15, 25, 5, 6, 16, 26, 27, 7, 17, 18, 28, 8, 9, 19, 29, 31,
    30,
];
const SHA512_ORDER: [u8; 64] = [
    0, 21, 42, 22, 43, 1, 44, 2, 23, 3, 24, 45, 25, 46, 4, 47, 5, 26, 6, 27, 48, 28, 49, 7, 50, 8, 29, 9, 30, 51, 31,
    52, 10, 53, 11, 32, 12, 33, 54, 34, 55, 13, 56, 14, 35, 15, 36, 57, 37, 58, 16, 59, 17, 38, 18, 39, 60, 40, 61, 19,
    62, 20, 41, 63,
];

/// The comparison takes the same time wherever the digests differ.
pub(super) fn verify(hash: &PasswordHash, password: &[u8]) -> bool {
    match hash {
        PasswordHash::Bcrypt(text) => bcrypt::verify(password, text).unwrap_or(false),
        PasswordHash::Md5Crypt { prefix, salt, digest } => {
            is_written_as(&md5_crypt(password, prefix, salt), &MD5_ORDER, digest)
        }
        PasswordHash::Sha256Crypt { rounds, salt, digest } => Params::new(*rounds)
            .is_ok_and(|rounds| is_written_as(&sha256_crypt(password, salt.as_bytes(), rounds), &SHA256_ORDER, digest)),
        PasswordHash::Sha512Crypt { rounds, salt, digest } => Params::new(*rounds)
            .is_ok_and(|rounds| is_written_as(&sha512_crypt(password, salt.as_bytes(), rounds), &SHA512_ORDER, digest)),
        PasswordHash::Sha1(encoded) => {
            let decoded = STANDARD.decode(encoded).unwrap_or_default();
            let Some((digest, salt)) = decoded.split_at_checked(20) else { return false };
            Sha1::new().chain_update(password).chain_update(salt).finalize()[..].ct_eq(digest).into()
        }
    }
}

/// Source: Poul-Henning Kamp's `crypt-md5.c` in FreeBSD. Apache's differs only in the prefix.
fn md5_crypt(password: &[u8], prefix: &str, salt: &str) -> [u8; 16] {
    let alternate = Md5::new().chain_update(password).chain_update(salt).chain_update(password).finalize();
    let mut first = Md5::new().chain_update(password).chain_update(prefix).chain_update(salt);
    for piece in password.chunks(16) {
        first.update(&alternate[..piece.len()]);
    }
    let mut bits = password.len();
    while bits > 0 {
        first.update([if bits & 1 == 1 { 0 } else { password[0] }]);
        bits >>= 1;
    }
    let mut digest: [u8; 16] = first.finalize().into();
    for round in 0..1_000 {
        let (before, after) = if round % 2 == 1 { (password, &digest[..]) } else { (&digest[..], password) };
        let mut next = Md5::new().chain_update(before);
        if round % 3 != 0 {
            next.update(salt);
        }
        if round % 7 != 0 {
            next.update(password);
        }
        digest = next.chain_update(after).finalize().into();
    }
    digest
}

/// Compares in crypt's base 64, which takes three bytes at a time and writes their lowest bits first.
fn is_written_as(digest: &[u8], order: &[u8], text: &str) -> bool {
    const DIGITS: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    let mut written = Vec::new();
    for group in order.chunks(3) {
        let bits = group.iter().fold(0, |bits, &at| bits << 8 | usize::from(digest[usize::from(at)]));
        written.extend((0..=group.len()).map(|digit| DIGITS[bits >> (6 * digit) & 63]));
    }
    written.ct_eq(text.as_bytes()).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hashes_of_htpasswd_and_openssl_accept_only_their_password() {
        let password = "a päss:word of more than 16 bytes";
        for text in [
            "$apr1$GSK5OJv6$6VdH/ZpHsmFmJlxYBdHWi/",
            "$2y$05$f14oEnb.QMXSUlvNOb41uewWLBrmzGUpHxcy95LS5Udi4Q7mJV0DW",
            "{SHA}SxSzZXEEx3ylfeyZmWy/Yr+j6Ig=",
            "$5$G0iCdaPWLhmRqfUK$yEpAx36G41GvtiIP49sHqhmjD1kBYMDkQjAcsI.tYN1",
            "$6$rounds=1000$Yeti69nY/UaNx.km$TJ5sHVLhKqduFd2fopMUF.qAM8daeXHMvQqFzS81YHTQnuKQFWs5pIb6NkJL1ZekrOREroZfEZcjVLJ3uIFbs1",
            "$1$hVANn01H$DJqOW0boiqZ.NBijR9OIU0",
            "{SSHA}DW2LT12jXZYYBKp+7XXOtLRZmeFzYWx0",
        ] {
            let hash = text.parse().expect("the format is known");
            assert!(verify(&hash, password.as_bytes()), "{text}");
            assert!(!verify(&hash, &password.as_bytes()[1..]) && !verify(&hash, b""), "{text}");
            assert!(text[..text.len() - 1].parse::<PasswordHash>().is_err(), "{text}");
        }
    }
}
