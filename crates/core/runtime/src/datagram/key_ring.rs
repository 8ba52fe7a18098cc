//! The key ring: the first key encrypts, and every key decrypts, so that keys can be changed while all nodes run.
//!
//! | step | keys in the ring of every node, before the next step | nodes encrypt with | nodes accept |
//! |------|------------------------------------------------------|--------------------|--------------|
//! | 1 | old, new | old | old, new |
//! | 2 | new, old | old or new | old, new |
//! | 3 | new | new | new |
//!
//! If a node encrypted with a new key as soon as it had that key, all nodes without the key would refuse its datagrams, and a cluster that
//! changes its key would take its own members for dead.

use std::fmt;

use quorate_model::NodeId;
use ring::aead::{CHACHA20_POLY1305, LessSafeKey, UnboundKey};
use ring::hkdf::{HKDF_SHA256, KeyType, Prk, Salt};

/// The most keys of a ring.
pub const KEYS_LEN_MAX: usize = 4;

/// A secret that the members of a cluster share. Never printed.
#[derive(Clone)]
pub struct Key([u8; 32]);

impl Key {
    /// The key with these bytes, which must be random: a password is not a key.
    #[must_use]
    pub fn new(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key(secret)")
    }
}

/// The public name of a key, for datagrams. It reveals nothing about the key and differs between clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyTag(pub(super) [u8; 4]);

/// The ring was not changed, because it has [`KEYS_LEN_MAX`] keys already.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("there are {KEYS_LEN_MAX} keys already: retire one that no node seals with any more")]
pub struct TooManyKeys;

/// The epoch of the process that encrypted a datagram. The salt is drawn when the epoch begins, so two epochs never share a key, even if
/// they have the same number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct SenderEpoch {
    pub number: u64,
    pub salt: u64,
}

struct Entry {
    tag: KeyTag,
    secret: Prk,
}

/// The keys of a node. The name of the cluster is part of each key that is derived from them.
pub struct KeyRing {
    cluster: String,
    /// The first one encrypts.
    entries: Vec<Entry>,
}

impl KeyRing {
    /// A ring with one key.
    #[must_use]
    pub fn new(cluster: &str, key: &Key) -> Self {
        let mut ring = Self { cluster: cluster.to_owned(), entries: Vec::new() };
        ring.entries.push(ring.entry(key));
        ring
    }

    /// The name of the cluster.
    #[must_use]
    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    /// Appends `key`, which then decrypts. Does nothing if the ring has it already.
    ///
    /// # Errors
    /// When there are too many keys.
    pub fn install(&mut self, key: &Key) -> Result<(), TooManyKeys> {
        let entry = self.entry(key);
        if self.entry_of(entry.tag).is_none() {
            if self.entries.len() >= KEYS_LEN_MAX {
                return Err(TooManyKeys);
            }
            self.entries.push(entry);
        }
        Ok(())
    }

    /// The names of the keys. The first key encrypts.
    pub fn tags(&self) -> impl Iterator<Item = KeyTag> + '_ {
        self.entries.iter().map(|entry| entry.tag)
    }

    pub(super) fn sealing(&self) -> KeyTag {
        self.entries[0].tag
    }

    /// The key that `from` encrypts with in `epoch`, if the ring has the key named `tag`.
    pub(super) fn key_of(&self, tag: KeyTag, from: NodeId, epoch: SenderEpoch) -> Option<LessSafeKey> {
        let secret = &self.entry_of(tag)?.secret;
        let (from, number, salt) = (from.0.to_le_bytes(), epoch.number.to_le_bytes(), epoch.salt.to_le_bytes());
        let info = [b"seal".as_slice(), &from, &number, &salt];
        let okm = secret.expand(&info, &CHACHA20_POLY1305).expect("a key of 32 bytes is not too long for HKDF");
        Some(LessSafeKey::new(UnboundKey::from(okm)))
    }

    fn entry_of(&self, tag: KeyTag) -> Option<&Entry> {
        self.entries.iter().find(|entry| entry.tag == tag)
    }

    fn entry(&self, key: &Key) -> Entry {
        let secret = Salt::new(HKDF_SHA256, self.cluster.as_bytes()).extract(&key.0);
        let mut tag = [0; 4];
        let info = [b"tag".as_slice()];
        let okm = secret.expand(&info, TagLength).expect("a tag of 4 bytes is not too long for HKDF");
        okm.fill(&mut tag).expect("the tag has the requested length");
        Entry { tag: KeyTag(tag), secret }
    }
}

struct TagLength;

impl KeyType for TagLength {
    fn len(&self) -> usize {
        4
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_key_encrypts_and_there_are_no_more_keys_than_allowed() {
        let mut ring = KeyRing::new("a", &Key::new([0; 32]));
        let first = ring.sealing();
        for byte in 0..KEYS_LEN_MAX as u8 {
            ring.install(&Key::new([byte; 32])).expect("few keys are in the ring, or the key is one of them");
        }
        assert_eq!(ring.sealing(), first);
        assert_eq!(ring.tags().count(), KEYS_LEN_MAX);
        assert_eq!(ring.install(&Key::new([99; 32])), Err(TooManyKeys));
    }

    #[test]
    fn a_key_has_another_tag_in_another_cluster() {
        let key = Key::new([1; 32]);
        assert_ne!(KeyRing::new("a", &key).sealing(), KeyRing::new("b", &key).sealing());
        assert_eq!(format!("{key:?}"), "Key(secret)");
    }
}
