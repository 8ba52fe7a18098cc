//! The hashes of passwords that `htpasswd`, `openssl passwd`, `mkpasswd` and `caddy hash-password` write.
//!
//! They are read here, so that a cluster refuses a wrong one before a proxy gets it. No error quotes the text, which may be a password.

use std::str::FromStr;

/// The costs of bcrypt that `htpasswd` accepts. Each step doubles the time, and 17 takes seconds.
const BCRYPT_COSTS: std::ops::RangeInclusive<u32> = 4..=17;
const SHA_CRYPT_ROUNDS: std::ops::RangeInclusive<u32> = 1_000..=5_000_000;
const SHA_CRYPT_DEFAULT_ROUNDS: u32 = 5_000;

/// A hash, taken apart. Each `digest` is as the text has it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[expect(missing_docs, reason = "the fields are the parts of each format")]
pub enum PasswordHash {
    /// `$2y$`, `$2b$` or `$2a$`: the whole text.
    Bcrypt(String),
    /// `$apr1$` or `$1$`, which is the `prefix`.
    Md5Crypt { prefix: &'static str, salt: String, digest: String },
    /// `$5$`.
    Sha256Crypt { rounds: u32, salt: String, digest: String },
    /// `$6$`.
    Sha512Crypt { rounds: u32, salt: String, digest: String },
    /// `{SHA}` or `{SSHA}`: the digest and any salt, in base64.
    Sha1(String),
}

impl FromStr for PasswordHash {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let read = match text.split('$').collect::<Vec<_>>()[..] {
            ["", "2y" | "2b" | "2a", cost, rest] if cost.len() == 2 => {
                within("the cost of bcrypt", cost, BCRYPT_COSTS)?;
                digits(rest, 53).map(|_| Self::Bcrypt(text.to_owned()))
            }
            ["", kind @ ("apr1" | "1"), salt, digest] if salt.len() <= 8 => {
                let prefix = if kind == "1" { "$1$" } else { "$apr1$" };
                digits(digest, 22).map(|digest| Self::Md5Crypt { prefix, salt: salt.to_owned(), digest })
            }
            ["", kind @ ("5" | "6"), salt, digest] => sha_crypt(kind, SHA_CRYPT_DEFAULT_ROUNDS, salt, digest),
            ["", kind @ ("5" | "6"), rounds, salt, digest] => {
                let rounds = rounds.strip_prefix("rounds=").unwrap_or_default();
                sha_crypt(kind, within("the rounds of SHA-crypt", rounds, SHA_CRYPT_ROUNDS)?, salt, digest)
            }
            ["", "2y" | "2b" | "2a" | "apr1" | "1" | "5" | "6", ..] => None,
            ["", "", ..] => {
                return Err("each $ of the hash is doubled, as for Docker Compose: write it once".to_owned());
            }
            _ => match text.strip_prefix("{SHA}").or_else(|| text.strip_prefix("{SSHA}")) {
                Some(encoded) => is_sha1(encoded).then(|| Self::Sha1(encoded.to_owned())),
                None => {
                    return Err(
                        "this is not a hash of bcrypt, apr1, SHA-crypt or {SHA}; plain passwords and DES crypt \
                        are not accepted. Make one with `htpasswd -nB NAME`"
                            .to_owned(),
                    );
                }
            },
        };
        read.ok_or_else(|| "the hash is cut off or damaged: copy it again, in single quotes in a shell".to_owned())
    }
}

fn sha_crypt(kind: &str, rounds: u32, salt: &str, digest: &str) -> Option<PasswordHash> {
    let salt = (salt.len() <= 16).then(|| salt.to_owned())?;
    Some(match kind {
        "5" => PasswordHash::Sha256Crypt { rounds, salt, digest: digits(digest, 43)? },
        _ => PasswordHash::Sha512Crypt { rounds, salt, digest: digits(digest, 86)? },
    })
}

/// The text, if it is so many digits of crypt's base 64.
fn digits(text: &str, count: usize) -> Option<String> {
    let is_digit = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'.' || byte == b'/';
    (text.len() == count && text.bytes().all(is_digit)).then(|| text.to_owned())
}

/// Whether this is base64 of at least 20 bytes.
fn is_sha1(text: &str) -> bool {
    let digits = text.trim_end_matches('=');
    let is_digit = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'+' || byte == b'/';
    text.len().is_multiple_of(4) && (27..=256).contains(&digits.len()) && digits.bytes().all(is_digit)
}

fn within(what: &str, text: &str, range: std::ops::RangeInclusive<u32>) -> Result<u32, String> {
    let number = text.parse().ok().filter(|number| range.contains(number));
    number.ok_or_else(|| format!("{what} must be from {} to {}: make the hash again", range.start(), range.end()))
}
