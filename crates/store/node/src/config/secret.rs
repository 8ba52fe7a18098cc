//! The secret of a CA or of a ticket: 32 random bytes, written as 64 hexadecimal digits.

use std::fmt;

use ring::hmac;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::GossipKey;
use crate::hex;

/// See the module. Neither `Debug` nor an error shows it.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
pub struct Secret([u8; 32]);

impl Secret {
    /// A new random secret.
    #[must_use]
    pub fn drawn() -> Self {
        Self(rand::random())
    }

    /// Bytes for one purpose. They reveal neither the secret nor the bytes for another purpose.
    pub(crate) fn derive(self, purpose: &str) -> [u8; 32] {
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &self.0), purpose.as_bytes());
        tag.as_ref().try_into().expect("SHA-256 has 32 bytes")
    }

    pub(crate) fn gossip_key(self) -> GossipKey {
        GossipKey(self.derive("gossip"))
    }
}

impl From<GossipKey> for Secret {
    fn from(key: GossipKey) -> Self {
        Self(key.0)
    }
}

impl TryFrom<String> for Secret {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let bytes = hex::decode(text.trim()).filter(|bytes| *bytes != [0; 32]);
        bytes.map(Self).ok_or("a secret is 64 random hexadecimal digits: `openssl rand -hex 32` makes one")
    }
}

impl From<Secret> for String {
    fn from(secret: Secret) -> Self {
        hex::encode(&secret.0)
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}
