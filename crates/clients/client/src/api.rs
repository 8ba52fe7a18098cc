//! What clients and nodes agree on: the requests and answers of `/v1/locks` as JSON, and the conventions of etcd's API.

use bytes::Bytes;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode, utf8_percent_encode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The path of all locks.
pub const LOCKS_PATH: &str = "/v1/locks";
/// The term of a lease that lasts until somebody ends it, in milliseconds.
pub const FOR_EVER_MS: i64 = 9_000_000_000_000;

/// etcd's answer to a request that a node could not hand to a leader, and so has not done.
pub const NO_LEADER: &str = "etcdserver: no leader";
/// etcd's answer to a login that is not needed.
pub const AUTH_NOT_ENABLED: &str = "etcdserver: authentication is not enabled";
/// etcd's answers after which a client logs in again. Its API has no codes for them, so all of its clients compare these texts.
const TOKEN_REFUSALS: [&str; 3] =
    ["etcdserver: user name is empty", "etcdserver: invalid auth token", "etcdserver: revision of auth store is old"];

/// Which characters a path contains unescaped.
const IN_PATH: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// Whether an error with this text means that the request did nothing, and needs a new token.
#[must_use]
pub fn is_token_refusal(text: &str) -> bool {
    TOKEN_REFUSALS.contains(&text)
}

/// The end of the range of keys that begin with `prefix`: the first key after them. For the empty prefix this is `\0`,
/// etcd's sign for "no end".
#[must_use]
pub fn prefix_end(prefix: &[u8]) -> Bytes {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < u8::MAX {
            end.push(last + 1);
            return Bytes::from(end);
        }
    }
    Bytes::from_static(b"\0")
}

/// The path of the lock `name`.
#[must_use]
pub fn path_of(name: &str) -> String {
    format!("{LOCKS_PATH}/{}", utf8_percent_encode(name, IN_PATH))
}

/// The path of a key.
pub(crate) fn path_of_key(key: &[u8]) -> String {
    format!("/v1/kv/{}", percent_encode(key, IN_PATH))
}

/// `text` as a parameter in a query.
#[must_use]
pub fn encoded(text: &str) -> String {
    encoded_bytes(text.as_bytes())
}

pub(crate) fn encoded_bytes(bytes: &[u8]) -> String {
    percent_encode(bytes, NON_ALPHANUMERIC).to_string()
}

/// The value of the header `quorate-fence`, for a lock that is held with `fence` and whose key is `key`.
#[must_use]
pub fn token_of(fence: u64, key: &str) -> String {
    format!("{fence}@{}", utf8_percent_encode(key, IN_PATH))
}

/// What happens to a lock when its holder is cut off or dies.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum WhenCutOff {
    /// After the duration, the next in the queue gets it.
    #[default]
    Release,
    /// Nobody gets it until the holder is back and releases it, or somebody breaks it.
    Block,
}

/// A request for a lock.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct NewLock {
    /// The lease to hold it with, in hexadecimal, and nothing else. A repeated request with the same lease keeps its place in the queue.
    /// Without one, a new lease is created, and so is a named one that does not exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease: Option<String>,
    /// How long the lock lasts after each renewal, in milliseconds. Default: 10 s.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub duration_ms: Option<i64>,
    /// Whether others may share it.
    pub shared: bool,
    /// What becomes of it when its holder is not heard any more: the next one gets it, or nobody does until it is given back or broken.
    pub when_cut_off: WhenCutOff,
    /// Who wants it, for others that wait.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// What it is wanted for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The lease of another lock that the client already holds. If the holder of this lock waits for that one, directly or through others,
    /// the request is refused, since it would be a deadlock.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub within: Option<String>,
    /// The value of the lock's key, instead of owner and reason: the value that the leader of an election proclaims.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// How long to wait for it, in milliseconds. Default: as long as it takes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait_ms: Option<u64>,
}

/// The earlier name of [`NewLock`].
pub type LockWish = NewLock;

/// A lock that is held.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct HeldRow {
    /// The lease that it is held with, in hexadecimal.
    pub lease: String,
    /// The number of the grant. It grows with each grant.
    pub fence: u64,
    /// The lock's key. A write on condition that this key was created at revision `fence` is refused once the lock is lost.
    pub key: String,
    /// How long the lock lasts, in milliseconds, counted from before this request.
    pub duration_ms: i64,
}

/// A lock, its holders, and those that wait for it.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct LockRow {
    /// Its name.
    pub name: String,
    /// The holders: one, or several that share it.
    pub holders: Vec<ClaimRow>,
    /// The others, in the order in which they will get it.
    pub waiters: Vec<ClaimRow>,
    /// How it was last broken.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub broken: Option<BrokenRow>,
}

/// One holder of a lock, or one that waits for it.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ClaimRow {
    /// The lease, in hexadecimal.
    pub lease: String,
    /// The revision that created its key. It orders the queue, and is the fence.
    pub fence: u64,
    /// Whether it shares the lock.
    pub shared: bool,
    /// What it says about itself.
    #[serde(flatten)]
    pub says: Saying,
    /// How much of its lease is left, in milliseconds. `None` if that is unknown, or if the lock lasts until it is released.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub left_ms: Option<i64>,
}

/// What a holder, or one that waits, says about itself for people. It is stored in the key.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Saying {
    /// Who it is.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub owner: String,
    /// What it uses the lock for.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// The lease of another lock that it already holds.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub within: String,
    /// Since when, in milliseconds since 1970, by the clock of the node that received the request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since_ms: Option<u64>,
}

/// How a lock was broken.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct BrokenRow {
    /// The lease of its holder.
    pub lease: String,
    /// The holder's own description.
    pub owner: String,
    /// The reason.
    pub reason: String,
    /// When, in milliseconds since 1970.
    pub at_ms: u64,
}

/// All locks.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct LockList {
    /// Sorted by name.
    pub locks: Vec<LockRow>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_ends_before_the_next_key_that_does_not_begin_with_it() {
        assert_eq!(prefix_end(b"a"), Bytes::from_static(b"b"));
        assert_eq!(prefix_end(b"a\xff"), Bytes::from_static(b"b"));
        assert_eq!(prefix_end(b"\xff"), Bytes::from_static(b"\0"));
        assert_eq!(prefix_end(b""), Bytes::from_static(b"\0"));
    }
}
