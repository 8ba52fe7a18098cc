//! Sealing: encryption and authentication of datagrams, so that a node accepts only messages of members of its cluster.
//!
//! | bytes | content |
//! |-------|---------|
//! | 2, 1 | `Qg`, the version of this format |
//! | 4, 4 | tags of the cluster and of the key: hints that tell a mistake from an attack |
//! | 4, 4 | the sender, the receiver (0: any node that listens at the address) |
//! | 8, 8 | the epoch of the sender: its number, and a salt that is drawn when the epoch begins |
//! | 8 | the number of the datagram in that epoch |
//! | payload + 16 | the encrypted payload and its authentication tag |
//!
//! The cipher is ChaCha20-Poly1305 (RFC 8439). Each epoch of each sender has a key of its own, derived by HKDF (RFC 5869) from the shared
//! key, the name of the cluster, the sender, and the number and salt of the epoch. So the number of a datagram is a nonce that never
//! repeats under one key. The name of the cluster and the whole header are authenticated as well.
//!
//! The receiver checks in this order: (1) before it decrypts anything, whether the datagram has our format and version, our cluster, this
//! receiver, and a known key; (2) whether it authenticates; (3) whether it arrived before.
//!
//! *Limits.* An observer sees who talks to whom, and how much. A member that has the key can impersonate another member. A node that
//! restarts has lost its replay windows, so datagrams to its earlier epoch can be replayed to it once, until it receives newer ones from
//! their senders. Gossip tolerates that, because its messages may be late and duplicated anyway.

use quorate_model::NodeId;
use ring::aead::{Aad, LessSafeKey, MAX_TAG_LEN, Nonce};
use ring::digest::{SHA256, digest};

use super::key_ring::{KeyRing, KeyTag, SenderEpoch};
use super::refusal::Refusal;
use super::window::Windows;

/// The largest datagram. With the headers of IPv6 and UDP it fits into packets of 1,448 bytes, which links and tunnels usually carry.
pub const DATAGRAM_BYTES_MAX: usize = 1400;

/// How many bytes sealing adds to a payload.
pub const SEAL_BYTES: usize = HEAD_BYTES + MAX_TAG_LEN;

/// The largest payload.
pub const PAYLOAD_BYTES_MAX: usize = DATAGRAM_BYTES_MAX - SEAL_BYTES;

/// As a receiver: any node that listens at the address.
pub const ANYONE: NodeId = NodeId(0);

const HEAD_BYTES: usize = 43;
const MAGIC: [u8; 2] = *b"Qg";
const VERSION: u8 = 1;

/// A payload is larger than [`PAYLOAD_BYTES_MAX`]. Nothing was sealed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TooLong;

/// A datagram that was accepted.
#[derive(Debug, PartialEq, Eq)]
pub struct Opened<'d> {
    /// The sender.
    pub from: NodeId,
    /// The decrypted payload.
    pub payload: &'d [u8],
}

/// Encrypts the datagrams that this node sends, and decrypts those that it receives.
pub struct Seal {
    me: NodeId,
    epoch: SenderEpoch,
    ring: KeyRing,
    /// The key that this node encrypts with, derived from the first key of the ring.
    key: LessSafeKey,
    cluster_tag: [u8; 4],
    sealed_count: u64,
    windows: Windows,
}

impl Seal {
    /// For node `me` in the epoch with this number, which must be greater than the numbers of its earlier epochs. Accepts datagrams of at
    /// most `senders_len_max` senders.
    ///
    /// # Panics
    /// If `me` is [`ANYONE`].
    #[must_use]
    pub fn new(me: NodeId, number: u64, ring: KeyRing, senders_len_max: usize) -> Self {
        assert!(me != ANYONE, "the number of a node must be greater than 0");
        let epoch = SenderEpoch { number, salt: rand::random() };
        let cluster_tag = cluster_tag(ring.cluster());
        let key = own_key(&ring, me, epoch);
        Self { me, epoch, ring, key, cluster_tag, sealed_count: 0, windows: Windows::new(senders_len_max) }
    }

    /// Replaces the keys: encrypts with the first key of `ring` from now on, and decrypts with each of them.
    ///
    /// # Panics
    /// If the ring belongs to another cluster.
    pub fn set_ring(&mut self, ring: KeyRing) {
        assert_eq!(ring.cluster(), self.ring.cluster(), "a node stays in its cluster");
        self.ring = ring;
        // `sealed_count` continues, so no nonce repeats if the node returns to a key that it used before.
        self.key = own_key(&self.ring, self.me, self.epoch);
    }

    /// Forgets the replay window of a node that has left for good.
    pub fn forget(&mut self, node: NodeId) {
        self.windows.forget(node);
    }

    /// Replaces the content of `datagram` by an encrypted datagram that carries `payload` to `to`.
    ///
    /// # Errors
    /// When the payload is too long.
    pub fn seal(&mut self, to: NodeId, payload: &[u8], datagram: &mut Vec<u8>) -> Result<(), TooLong> {
        if payload.len() > PAYLOAD_BYTES_MAX {
            return Err(TooLong);
        }
        self.sealed_count += 1;
        let number = self.sealed_count;
        datagram.clear();
        datagram.extend_from_slice(&MAGIC);
        datagram.push(VERSION);
        datagram.extend_from_slice(&self.cluster_tag);
        datagram.extend_from_slice(&self.ring.sealing().0);
        datagram.extend_from_slice(&self.me.0.to_le_bytes());
        datagram.extend_from_slice(&to.0.to_le_bytes());
        datagram.extend_from_slice(&self.epoch.number.to_le_bytes());
        datagram.extend_from_slice(&self.epoch.salt.to_le_bytes());
        datagram.extend_from_slice(&number.to_le_bytes());
        let aad = aad(self.ring.cluster(), datagram);
        datagram.extend_from_slice(payload);
        let sealed = self.key.seal_in_place_separate_tag(nonce(number), aad, &mut datagram[HEAD_BYTES..]);
        datagram.extend_from_slice(sealed.expect("a datagram is not too long for the cipher").as_ref());
        Ok(())
    }

    /// Checks a datagram and decrypts it in place.
    ///
    /// # Errors
    /// When no member of this cluster sent the datagram to this node, or when it arrived before.
    pub fn open<'d>(&mut self, datagram: &'d mut [u8]) -> Result<Opened<'d>, Refusal> {
        if datagram.len() > DATAGRAM_BYTES_MAX {
            return Err(Refusal::NotOurs);
        }
        let (head, sealed) = datagram.split_at_mut_checked(HEAD_BYTES).ok_or(Refusal::NotOurs)?;
        let head: &[u8; HEAD_BYTES] = head.first_chunk().ok_or(Refusal::NotOurs)?;
        if head[..2] != MAGIC {
            return Err(Refusal::NotOurs);
        }
        if head[2] != VERSION {
            return Err(Refusal::Version);
        }
        if field::<4>(head, 3) != self.cluster_tag {
            return Err(Refusal::OtherCluster);
        }
        let tag = KeyTag(field(head, 7));
        let from = NodeId(u32::from_le_bytes(field(head, 11)));
        let to = NodeId(u32::from_le_bytes(field(head, 15)));
        let epoch =
            SenderEpoch { number: u64::from_le_bytes(field(head, 19)), salt: u64::from_le_bytes(field(head, 27)) };
        let number = u64::from_le_bytes(field(head, 35));
        if to != self.me && to != ANYONE {
            return Err(Refusal::OtherReceiver);
        }
        if from == self.me || from == ANYONE {
            return Err(Refusal::OwnName);
        }
        let key = self.ring.key_of(tag, from, epoch).ok_or(Refusal::UnknownKey)?;
        let aad = aad(self.ring.cluster(), head);
        let payload = key.open_in_place(nonce(number), aad, sealed).map_err(|_| Refusal::Forged)?;
        self.windows.check(from, epoch, number)?;
        Ok(Opened { from, payload })
    }
}

fn field<const COUNT: usize>(head: &[u8; HEAD_BYTES], at: usize) -> [u8; COUNT] {
    *head[at..].first_chunk().expect("each field lies within the head")
}

fn own_key(ring: &KeyRing, me: NodeId, epoch: SenderEpoch) -> LessSafeKey {
    ring.key_of(ring.sealing(), me, epoch).expect("a ring has the key that it names first")
}

fn cluster_tag(cluster: &str) -> [u8; 4] {
    *digest(&SHA256, cluster.as_bytes()).as_ref().first_chunk().expect("SHA-256 has 32 bytes")
}

/// The data that is authenticated, but not encrypted: the length and the name of the cluster, and the header.
fn aad(cluster: &str, head: &[u8]) -> Aad<Vec<u8>> {
    let cluster_len = (cluster.len() as u64).to_le_bytes();
    Aad::from([&cluster_len, cluster.as_bytes(), head].concat())
}

fn nonce(number: u64) -> Nonce {
    let mut nonce = [0; 12];
    nonce[4..].copy_from_slice(&number.to_be_bytes());
    Nonce::assume_unique_for_key(nonce)
}
