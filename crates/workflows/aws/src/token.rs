//! The idempotency token of a request: the operation id itself where the service takes it, and otherwise a hash of it.

use quorate_sigv4::sha256_hex;
use serde::Deserialize;

/// What the model allows as a token.
#[derive(Deserialize)]
pub(crate) struct TokenRule {
    pub member: String,
    shortest: usize,
    longest: usize,
    /// Any text of these letters is allowed.
    alphabet: String,
    /// A UUID is allowed. Otherwise hexadecimal digits are.
    is_uuid: bool,
}

impl TokenRule {
    pub fn fit(&self, id: &str) -> String {
        let has_length = (self.shortest..=self.longest).contains(&id.len());
        if has_length && id.chars().all(|letter| self.alphabet.contains(letter)) || self.is_uuid && is_uuid(id) {
            return id.to_owned();
        }
        let hash = sha256_hex(id.as_bytes());
        if self.is_uuid {
            return format!("{}-{}-4{}-8{}-{}", &hash[..8], &hash[8..12], &hash[12..15], &hash[15..18], &hash[18..30]);
        }
        hash[..self.longest.min(hash.len())].to_owned()
    }
}

fn is_uuid(text: &str) -> bool {
    let is_hexadecimal = text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f' | b'-'));
    is_hexadecimal && text.split('-').map(str::len).eq([8, 4, 4, 4, 12])
}
