//! Limits on logins, so that wrong passwords neither find the right one nor keep other clients out.
//!
//! - An address may fail [`FREE_FAILURES`] times for a name, and then once in each [`FAILURE_INTERVAL`] (a token bucket).
//! - Its logins with one name run one after the other. So of many that arrive together, only the first needs a hash.
//! - It has one hash at a time in the queue, so addresses take turns.
//!
//! Rejected: a limit for a name across addresses, with which anybody could lock `root` out.

use std::collections::HashMap;
use std::hash::Hash;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_control::auth::NAME_BYTES_MAX;
use quorate_model::Instant;
use quorate_runtime::clock;
use tokio::sync::{Mutex as Queue, OwnedMutexGuard};

use crate::error::Error;
use crate::lock;

const FREE_FAILURES: u32 = 5;
const FAILURE_INTERVAL: Duration = Duration::from_secs(1);
/// How many addresses, and how many names of each, may have a login under way or a recent failure.
const ADDRESSES_MAX: usize = 1_024;
const NAMES_MAX: usize = 128;
/// How many logins of one address may be under way.
const LOGINS_MAX: usize = 2_048;

#[derive(Default)]
pub(super) struct Throttle {
    addresses: Mutex<HashMap<Option<IpAddr>, Arc<Address>>>,
}

/// When all failures of a name are forgiven.
type Bucket = Queue<Instant>;

#[derive(Default)]
struct Address {
    names: Mutex<HashMap<String, Arc<Bucket>>>,
    hashing: Arc<Queue<()>>,
}

/// A login under way. It counts as a failure unless it succeeds, since its client may leave as soon as the answer takes long.
pub(super) struct Attempt {
    address: Arc<Address>,
    bucket: OwnedMutexGuard<Instant>,
    /// What a failure leaves in the bucket, counted from its end: slow hashes must not earn further tries.
    debt: Option<Duration>,
}

impl Throttle {
    pub async fn begin(&self, client: Option<SocketAddr>, name: &str) -> Result<Attempt, Error> {
        let is_idle = |address: &Address| lock(&address.names).values().all(|bucket| is_forgiven(bucket));
        let address = entry(&self.addresses, client.map(network), ADDRESSES_MAX, is_idle)?;
        if Arc::strong_count(&address) > LOGINS_MAX {
            return Err(Error::TooManyLogins);
        }
        let name = name[..name.floor_char_boundary(NAME_BYTES_MAX)].to_owned();
        let bucket = entry(&address.names, name, NAMES_MAX, is_forgiven)?.lock_owned().await;
        let debt = bucket.since(clock::now()) + FAILURE_INTERVAL;
        if debt > FAILURE_INTERVAL * FREE_FAILURES {
            return Err(Error::TooManyLogins);
        }
        Ok(Attempt { address, bucket, debt: Some(debt) })
    }
}

impl Attempt {
    pub async fn turn_to_hash(&self) -> OwnedMutexGuard<()> {
        Arc::clone(&self.address.hashing).lock_owned().await
    }

    pub fn succeed(mut self) {
        self.debt = None;
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        if let Some(debt) = self.debt {
            *self.bucket = clock::now() + debt;
        }
    }
}

fn is_forgiven(bucket: &Bucket) -> bool {
    bucket.try_lock().is_ok_and(|until| *until <= clock::now())
}

/// Finds or adds an entry. A full map first forgets the idle entries that nobody holds.
fn entry<K: Eq + Hash, V: Default>(
    map: &Mutex<HashMap<K, Arc<V>>>,
    key: K,
    len_max: usize,
    is_idle: impl Fn(&V) -> bool,
) -> Result<Arc<V>, Error> {
    let mut map = lock(map);
    if map.len() >= len_max && !map.contains_key(&key) {
        map.retain(|_, value| Arc::strong_count(value) > 1 || !is_idle(value));
        if map.len() >= len_max {
            return Err(Error::TooManyLogins);
        }
    }
    Ok(Arc::clone(map.entry(key).or_default()))
}

/// With IPv6, one machine can use all addresses of a /64 network.
fn network(client: SocketAddr) -> IpAddr {
    match client.ip().to_canonical() {
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into(),
        ip => ip,
    }
}
