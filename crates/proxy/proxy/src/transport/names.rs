//! The addresses of targets that are given by name.
//!
//! The system's resolver blocks and can take seconds, so requests read a cache, and a lookup runs beside them when an entry is old.
//! Only a name that was never looked up makes a request wait. A failed lookup keeps the last addresses, since a resolver that is down
//! says nothing about the targets.
//!
//! Rejected: a resolver of our own, which would know the records' TTL but not /etc/hosts, search domains and NSS.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;
use tracing::warn;

/// How long addresses are used before they are looked up again.
const REFRESH: Duration = Duration::from_secs(5);
/// How soon a name without addresses is tried again.
const RETRY: Duration = Duration::from_secs(1);
/// When an entry that nobody asks for is dropped.
const UNUSED_MAX: Duration = Duration::from_secs(60);
/// How many addresses of one name are kept.
const ADDRESSES_MAX: usize = 16;
/// How many lookups run at once in the process; each takes a thread.
const LOOKUPS_MAX: usize = 16;
static LOOKUPS: Semaphore = Semaphore::const_new(LOOKUPS_MAX);

/// The cache, by `host:port`.
#[derive(Default)]
pub(super) struct Names(Mutex<BTreeMap<String, watch::Sender<Entry>>>);

#[derive(Default)]
struct Entry {
    /// `None` until the first lookup has ended.
    found: Option<Result<Arc<[SocketAddr]>, String>>,
    /// When the next lookup is due; `None` while one runs.
    due: Option<Instant>,
}

impl Names {
    /// The addresses of `host:port`, of which there is at least one.
    pub(super) async fn resolve(&self, address: &str) -> io::Result<Arc<[SocketAddr]>> {
        let mut entry = self.entry(address);
        let found = entry.wait_for(|entry| entry.found.is_some()).await.map_err(io::Error::other)?.found.clone();
        found.expect("that was the condition").map_err(|why| io::Error::new(io::ErrorKind::HostUnreachable, why))
    }

    /// The addresses that are known now.
    pub(super) fn known(&self, address: &str) -> Arc<[SocketAddr]> {
        self.entry(address).borrow().found.clone().and_then(Result::ok).unwrap_or_default()
    }

    pub(super) fn forget_unused(&self) {
        let is_used = |entry: &Entry| entry.due.is_none_or(|due| due.elapsed() < UNUSED_MAX);
        self.0.lock().unwrap_or_else(PoisonError::into_inner).retain(|_, entry| is_used(&entry.borrow()));
    }

    /// Also starts a lookup if one is due.
    fn entry(&self, address: &str) -> watch::Receiver<Entry> {
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let entry = match entries.get(address) {
            Some(entry) if entry.borrow().due.is_none_or(|due| Instant::now() < due) => return entry.subscribe(),
            _ => entries.entry(address.to_owned()).or_default(),
        };
        entry.send_modify(|entry| entry.due = None);
        tokio::spawn(look_up(address.to_owned(), entry.clone()));
        entry.subscribe()
    }
}

async fn look_up(address: String, entry: watch::Sender<Entry>) {
    let _permit = LOOKUPS.acquire().await;
    let name = address.clone();
    let found = match tokio::task::spawn_blocking(move || name.to_socket_addrs()).await {
        Ok(Ok(found)) if found.len() > 0 => Ok(found.take(ADDRESSES_MAX).collect()),
        Ok(Err(error)) => Err(format!("cannot resolve {address} ({error}): check the name and the resolver")),
        _ => Err(format!("{address} has no address: check the name")),
    };
    entry.send_modify(|entry| {
        if let (None, Err(why)) = (&entry.found, &found) {
            warn!("{why}");
        }
        if found.is_ok() || !matches!(entry.found, Some(Ok(_))) {
            entry.found = Some(found);
        }
        entry.due = Some(Instant::now() + if matches!(entry.found, Some(Ok(_))) { REFRESH } else { RETRY });
    });
}
