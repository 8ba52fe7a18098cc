//! Tenants: the rates of keyspaces and users, and the quotas of users. The node that a client asks refuses a request that exceeds one of
//! them, before the request reaches a log or another node.
//!
//! | file | what |
//! |------|------|
//! | `bucket` | counts the requests of one keyspace or user |
//! | `sizes` | reports the sizes of the keyspaces that count for quotas |
//!
//! Each node counts by itself, so a rate holds at each node. Rejected: a count for the whole cluster, which would add a message to each
//! request, or refuse a client whose requests have just moved to another node.

mod bucket;
mod sizes;

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use futures_util::future::BoxFuture;
use quorate_control::settings::{Setting, Value};
use quorate_control::swami::{State, called};
use quorate_metrics::Page;
use quorate_runtime::clock;

use crate::cluster::Topology;
use crate::error::Error;
use crate::lock;
use crate::request::Counted;
use bucket::Bucket;

/// A write counts as one more request for each so many bytes.
const BYTES_PER_REQUEST: usize = 16 << 10;

/// The limits in force, which all gateways of a node share.
#[derive(Default)]
pub struct Tenants {
    /// While there is no limit, a request only reads this.
    has_limits: AtomicBool,
    has_limited_users: AtomicBool,
    limits: Mutex<Limits>,
    over_rate: AtomicU64,
    over_quota: AtomicU64,
}

#[derive(Default)]
struct Limits {
    /// The name of each keyspace that has a rate, by its number. The shards of a hashed keyspace share one name.
    names: HashMap<u32, String>,
    keyspaces: HashMap<String, Bucket>,
    users: HashMap<String, Bucket>,
    /// The users whose quotas are used up, with the keyspaces that count for them.
    full: HashMap<String, Vec<u32>>,
}

/// What a request takes.
#[derive(Default)]
pub(crate) struct Demand {
    /// The numbers of its keyspaces, each once.
    pub keyspaces: Vec<u32>,
    /// The keyspaces to which it may add data.
    pub growing: Vec<u32>,
    /// The bytes of the keys and values that it may write.
    pub written_bytes: usize,
}

impl Tenants {
    pub(crate) fn has_limits(&self) -> bool {
        self.has_limits.load(Ordering::Relaxed)
    }

    /// Whether some user has a rate, or is over a quota.
    pub fn has_limited_users(&self) -> bool {
        self.has_limited_users.load(Ordering::Relaxed)
    }

    pub(crate) fn check_quota(&self, user: &str) -> Result<(), Error> {
        if lock(&self.limits).full.contains_key(user) {
            self.over_quota.fetch_add(1, Ordering::Relaxed);
            return Err(Error::UserOverQuota);
        }
        Ok(())
    }

    /// Counts a request for its user and its keyspaces. A refused request counts for none of them. One that is counted for its user
    /// already adds only its bytes there.
    pub(crate) fn admit(&self, user: Option<&str>, demand: &Demand, counted: Counted) -> Result<(), Error> {
        let Limits { names, keyspaces, users, full } = &mut *lock(&self.limits);
        let closed = user.and_then(|user| full.get(user));
        if closed.is_some_and(|closed| demand.growing.iter().any(|number| closed.contains(number))) {
            self.over_quota.fetch_add(1, Ordering::Relaxed);
            return Err(Error::UserOverQuota);
        }
        let mut named: Vec<_> = demand.keyspaces.iter().filter_map(|number| names.get(number)).collect();
        named.sort_unstable();
        named.dedup();
        let now = clock::now();
        let is_new = counted == Counted::Not;
        let of_user = user.filter(|_| is_new).and_then(|name| Some(("user", name, users.get(name)?)));
        let of_keyspaces = named.iter().filter_map(|name| Some(("keyspace", name.as_str(), keyspaces.get(*name)?)));
        let longest = of_user.into_iter().chain(of_keyspaces).max_by_key(|(.., bucket)| bucket.wait(now));
        if let Some((kind, name, bucket)) = longest.filter(|(.., bucket)| !bucket.wait(now).is_zero()) {
            self.over_rate.fetch_add(1, Ordering::Relaxed);
            let wait_ms = bucket.wait(now).as_micros().div_ceil(1_000) as u32;
            return Err(Error::OverRate { whose: format!("{kind} {name}"), per_second: bucket.per_second, wait_ms });
        }
        let count = 1 + demand.written_bytes / BYTES_PER_REQUEST;
        if let Some(bucket) = user.and_then(|name| users.get_mut(name)) {
            bucket.take(count - usize::from(!is_new), now);
        }
        for name in named {
            keyspaces.get_mut(name).expect("a name is listed with its bucket").take(count, now);
        }
        Ok(())
    }

    /// Counts the error of a client's write, if the quota of a keyspace is its reason.
    pub(crate) fn on_refusal(&self, error: &Error) {
        if *error == Error::NoSpace {
            self.over_quota.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Follows the settings, and reports the sizes of keyspaces. One gateway of the node must run this.
    pub fn follow(self: Arc<Self>, topology: Arc<Topology>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let quotas = Mutex::new(Arc::default());
            let following = async {
                let mut directory = topology.mounts.directory();
                loop {
                    let state = Arc::clone(&directory.borrow_and_update().state);
                    self.set_limits(&state);
                    *lock(&quotas) = Arc::new(Vec::from_iter(state.user_quotas()));
                    if directory.changed().await.is_err() {
                        return;
                    }
                }
            };
            tokio::select! {
                () = following => {}
                () = sizes::report(&topology, &quotas) => {}
            }
        })
    }

    /// Adds the metrics to the page for Prometheus.
    pub fn put_metrics(&self, page: &mut Page) {
        let help = "Requests that exceeded the rate of their keyspace or user.";
        page.counter("quorate_requests_over_rate_total", help, &self.over_rate);
        page.counter(
            "quorate_requests_over_quota_total",
            "Writes that the quota of their keyspace or user refused.",
            &self.over_quota,
        );
    }

    /// A bucket whose rate stays keeps its count.
    fn set_limits(&self, state: &State) {
        let rate_of = |value| if let Value::PerSecond(count @ 1..) = value { Some(count) } else { None };
        let rates = state.settings.commanded.iter().filter(|(key, _)| key.setting == Setting::Rate);
        let mut next = Limits::default();
        let has_rates = rates.clone().next().is_some();
        let of_clients = state.keyspaces.iter().filter(|(_, it)| !it.is_internal()).map(|(number, _)| *number);
        for number in [0].into_iter().chain(of_clients).take_while(|_| has_rates) {
            if let Some(rate) = state.setting(number, Setting::Rate).and_then(rate_of) {
                let name = called(state.name_of(number));
                next.names.insert(number, name.to_owned());
                next.keyspaces.insert(name.to_owned(), Bucket::new(rate));
            }
        }
        next.users.extend(rates.filter_map(|(key, value)| Some((key.user()?.clone(), Bucket::new(rate_of(*value)?)))));
        next.full.extend(state.full_user_quotas().map(|quota| (quota.user, quota.keyspaces)));

        let mut limits = lock(&self.limits);
        for (buckets, earlier) in [(&mut next.keyspaces, &limits.keyspaces), (&mut next.users, &limits.users)] {
            for (name, bucket) in buckets {
                *bucket = earlier.get(name).filter(|it| it.per_second == bucket.per_second).copied().unwrap_or(*bucket);
            }
        }
        let has_limited_users = !next.users.is_empty() || !next.full.is_empty();
        self.has_limited_users.store(has_limited_users, Ordering::Relaxed);
        self.has_limits.store(has_limited_users || !next.names.is_empty(), Ordering::Relaxed);
        *limits = next;
    }
}
