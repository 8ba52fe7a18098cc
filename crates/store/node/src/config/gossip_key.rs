//! The gossip keys of a configuration: 32 bytes, written as 64 hexadecimal digits. Nothing prints a key, except into a configuration.

use std::fmt;

use quorate_runtime::datagram::{Key, KeyRing, TooManyKeys};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::hex;

/// A key that encrypts and authenticates gossip.
///
/// A cluster without keys uses [`GossipKey::PUBLIC`]. Everyone knows that key, so it does not keep out an attacker. It still has a use:
/// the keys that are derived from it contain the name of the cluster, so clusters that were connected by mistake refuse each other. And a
/// node refuses datagrams that are not gossip, were changed on the way or arrive twice, as with any other key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct GossipKey(pub(super) [u8; 32]);

impl GossipKey {
    /// The key that everyone knows.
    pub const PUBLIC: Self = Self([0; 32]);

    /// A new random key.
    #[must_use]
    pub fn drawn() -> Self {
        Self(rand::random())
    }

    fn key(self) -> Key {
        Key::new(self.0)
    }
}

/// The key ring of a cluster: the first of `keys` encrypts, and each of them decrypts. Without keys it has [`GossipKey::PUBLIC`].
///
/// # Errors
/// When there are too many keys.
pub fn key_ring(cluster: &str, keys: &[GossipKey]) -> Result<KeyRing, TooManyKeys> {
    let (first, others) = keys.split_first().unwrap_or((&GossipKey::PUBLIC, &[]));
    let mut ring = KeyRing::new(cluster, &first.key());
    for other in others {
        ring.install(&other.key())?;
    }
    Ok(ring)
}

impl fmt::Debug for GossipKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "GossipKey(secret)")
    }
}

impl Serialize for GossipKey {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&hex::encode(&self.0))
    }
}

quorate_schema::written_as!(GossipKey, String);

impl<'de> Deserialize<'de> for GossipKey {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        // The error does not repeat the text, because that may be most of a key.
        let wrong = || de::Error::custom("a key of gossip is 64 hexadecimal digits: `openssl rand -hex 32` makes one");
        hex::decode(&text).map(Self).ok_or_else(wrong)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_survives_serialization_and_a_malformed_key_is_not_repeated_in_the_error() {
        let key = GossipKey::drawn();
        let text = serde_json::to_string(&key).expect("it can be written");
        assert_eq!(serde_json::from_str::<GossipKey>(&text).expect("it is a key"), key);
        assert_eq!(format!("{key:?}"), "GossipKey(secret)");
        let wrong = ["", "00", &"0".repeat(63), &"0".repeat(65), &"0g".repeat(32), &"+1".repeat(32), &"é".repeat(32)];
        for wrong in wrong {
            let error = serde_json::from_str::<GossipKey>(&format!("{wrong:?}")).expect_err("it is no key").to_string();
            assert!(error.contains("openssl rand -hex 32") && (wrong.is_empty() || !error.contains(wrong)), "{error}");
        }
    }

    #[test]
    fn the_first_key_encrypts_and_a_ring_without_keys_has_the_public_key() {
        let [one, other] = [GossipKey::drawn(), GossipKey::drawn()];
        let tags = |keys: &[GossipKey]| key_ring("c", keys).expect("few keys").tags().collect::<Vec<_>>();
        assert_eq!(tags(&[one, other])[0], tags(&[one])[0]);
        assert_eq!(tags(&[one, other])[1], tags(&[other])[0]);
        assert_eq!(tags(&[]), tags(&[GossipKey::PUBLIC]));
        assert_ne!(key_ring("d", &[]).expect("no key").tags().collect::<Vec<_>>(), tags(&[]));
    }
}
