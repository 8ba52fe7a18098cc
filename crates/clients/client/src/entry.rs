//! Keys with their values, and the two forms of JSON in which nodes send them.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

/// A key, its value, and their revisions.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Entry {
    /// The key.
    pub key: Vec<u8>,
    /// The value.
    pub value: Vec<u8>,
    /// The revision of its last change, which [`Client::compare_and_set`](crate::Client::compare_and_set) takes.
    pub revision: u64,
    /// The revision that created the key.
    pub created: u64,
    /// How often the key was written since it was created, the creation included.
    pub version: u64,
    /// The [id](crate::Lease::id) of the lease with which the key is deleted.
    pub lease: Option<i64>,
}

/// Several keys, in ascending order.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Listing {
    /// The keys with their values.
    pub entries: Vec<Entry>,
    /// The revision at which they were read. A watch after it misses nothing. It is 0 for keys in several shards or keyspaces.
    pub revision: u64,
    /// Whether a limit has left out further keys.
    pub has_more: bool,
}

impl Entry {
    /// Reads the JSON of `/v1`, in which bytes are text if they are UTF-8, and otherwise base64 in another field.
    pub(crate) fn from_v1(row: &Value) -> Option<Self> {
        let bytes = |name: &str| match row[name].as_str() {
            Some(text) => Some(text.into()),
            None => etcd_bytes(&row[format!("{name}_base64")]),
        };
        let lease = row["lease"].as_str().map(|id| u64::from_str_radix(id, 16)).transpose().ok()?;
        Some(Self {
            key: bytes("key")?,
            value: bytes("value")?,
            revision: row["revision"].as_u64()?,
            created: row["created"].as_u64().unwrap_or(0),
            version: row["version"].as_u64().unwrap_or(0),
            lease: lease.map(u64::cast_signed),
        })
    }

    /// Reads etcd's JSON, in which numbers are strings, bytes are base64, and empty fields are left out.
    pub(crate) fn from_etcd(kv: &Value) -> Option<Self> {
        Some(Self {
            key: etcd_bytes(&kv["key"])?,
            value: etcd_bytes(&kv["value"])?,
            revision: etcd_number(&kv["mod_revision"])?,
            created: etcd_number(&kv["create_revision"])?,
            version: etcd_number(&kv["version"])?,
            lease: Some(etcd_number(&kv["lease"])?).filter(|id| *id != 0),
        })
    }

    /// The keys in etcd's answer to a range.
    pub(crate) fn all_from_etcd(answer: &Value) -> Option<Vec<Self>> {
        answer["kvs"].as_array().into_iter().flatten().map(Self::from_etcd).collect()
    }
}

pub(crate) fn etcd_number<N: std::str::FromStr>(field: &Value) -> Option<N> {
    field.as_str().unwrap_or("0").parse().ok()
}

fn etcd_bytes(field: &Value) -> Option<Vec<u8>> {
    STANDARD.decode(field.as_str().unwrap_or_default()).ok()
}

pub(crate) fn base64(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}
