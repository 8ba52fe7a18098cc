//! Hashes that decide where a key is stored. Years later, another release on another machine must find the key in the same place.
//!
//! | file            | what                                                      |
//! |-----------------|-----------------------------------------------------------|
//! | `hashed_prefix` | a key that begins with a hash of itself, and the way back |
//! | `shard`         | which of n shards holds a key                             |
//!
//! The hash is XXH3 with 64 bits and no seed: its definition is frozen. It has no secret, so an attacker can make many keys that all
//! go to one place. Rejected: a hash with a secret, which would have to be stored as long and as safely as the keys.

mod hashed_prefix;
mod shard;

use xxhash_rust::xxh3::xxh3_64 as hash;

pub use hashed_prefix::{DIGITS_MAX, hashed, plain};
pub use shard::{KeyHash, Shard, shard};
