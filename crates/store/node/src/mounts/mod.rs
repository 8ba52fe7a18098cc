//! Mounts: which keyspace holds a key. As with the mounted folders of a machine, the longest prefix that matches a key decides. All other
//! keys are in the default keyspace.
//!
//! All keys of one request must be in one keyspace. Each keyspace has its own revisions, and nothing can stop two of them at the same
//! moment.

mod handover;
mod idle;
mod instance;
pub mod reshard;
mod supervisor;
mod weights;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use quorate_control::settings::Values;
use quorate_control::swami::{self, DEFAULT, Replication};
use quorate_kv::{Revision, Span};
use quorate_model::NodeId;
use quorate_model::hash::Shard;
use tokio::sync::{Notify, watch};

use crate::keyspace::{Directory, Keyspace, LoopMetrics, Registers, Usage};
pub use reshard::Shards;
pub use supervisor::KeyspaceSupervisor;

/// So many of the chains that are watched at a node stay awake: those that were used last. Their next write then waits for no start.
const WATCHED_AWAKE_COUNT: usize = 4;

/// A keyspace other than the default one, as this node knows it.
#[derive(Clone, Debug)]
pub struct Mount {
    /// Its number.
    pub number: u32,
    /// Its name, for people.
    pub name: String,
    /// The prefix of its keys.
    pub prefix: Bytes,
    /// How it is replicated.
    pub replication: Replication,
    /// If it is a shard of a hashed keyspace: which one.
    pub shard: Option<Shard>,
    /// Whether requests go to it.
    pub is_open: bool,
    /// Its loop, while the loop runs on this node.
    pub backend: Option<LocalBackend>,
    /// The metrics of its loop.
    pub metrics: LoopMetrics,
    /// The revision that its store had when the keyspace went to sleep.
    pub slept_at: Option<Revision>,
}

/// The loop that holds a keyspace's keys on this node.
#[derive(Clone, Debug)]
pub enum LocalBackend {
    /// A store, which has revisions.
    Store(Keyspace),
    /// Registers: each key stands alone.
    Registers(Registers),
}

impl Mount {
    /// The name that people use. For a shard, this is the name of the hashed keyspace.
    #[must_use]
    pub fn called(&self) -> &str {
        swami::called(&self.name)
    }

    /// Whether it holds data of the cluster's own systems, which no key of a client reaches.
    #[must_use]
    pub fn is_internal(&self) -> bool {
        self.prefix.is_empty()
    }

    /// Whether each member takes part in each write.
    fn is_chain(&self) -> bool {
        matches!(self.replication, Replication::Chain | Replication::Local)
    }

    /// The handle to its loop, if the loop runs here and has a store.
    #[must_use]
    pub fn keyspace(&self) -> Option<&Keyspace> {
        match &self.backend {
            Some(LocalBackend::Store(keyspace)) => Some(keyspace),
            _ => None,
        }
    }
}

impl LocalBackend {
    /// How clients use it on this node.
    pub(crate) fn usage(&self) -> &Usage {
        match self {
            Self::Store(keyspace) => keyspace.usage(),
            Self::Registers(registers) => registers.usage(),
        }
    }

    /// How long ago a client last used it on this node.
    fn unused_for(&self) -> Duration {
        match self {
            Self::Store(keyspace) => keyspace.unused_for(),
            Self::Registers(registers) => registers.unused_for(),
        }
    }
}

/// Why no single keyspace holds the keys of a request. Nothing happened.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RoutingError {
    /// This node has just started, and does not know the keyspaces. Ask again, or another node.
    #[error("etcdserver: no leader")]
    Unknown,
    /// The keys are in several keyspaces. Send one request to each.
    #[error(
        "quorate: the keys are in several keyspaces, {0} and {1}: ask for those of each. `quorate keyspace list` has \
         their prefixes. (A lock has to be in one with the keys that it protects.)"
    )]
    Spread(String, String),
    /// The keys are in several shards of a hashed keyspace.
    #[error(
        "quorate: keyspace {0} is hashed, and the keys are in several of its shards: only a get or a deletion may ask for those. Watches, \
         locks, elections, versions and transactions over several keys need a keyspace with the layout `ordered`"
    )]
    Hashed(String),
}

/// All mounts. Clones see the same changes.
#[derive(Clone, Debug)]
pub struct Mounts {
    table: watch::Receiver<Arc<Vec<Mount>>>,
    known: Arc<KnownCluster>,
}

/// What this node knows of the cluster.
#[derive(Debug)]
struct KnownCluster {
    /// Whether the node knows which keyspaces there are, from this epoch or an earlier one.
    is_known: AtomicBool,
    /// The decisions on nodes, chains and keyspaces.
    directory: watch::Receiver<Directory>,
    /// Sleeping keyspaces that a client uses on this node. A number is added before `wake_signal` is sent to the supervisor.
    to_wake: Mutex<BTreeSet<u32>>,
    wake_signal: Notify,
    /// The settings that this node's file names.
    own_settings: Values,
}

impl KnownCluster {
    /// For a node that does not know which keyspaces there are.
    fn of(directory: watch::Receiver<Directory>, own_settings: Values) -> Self {
        Self { is_known: false.into(), directory, to_wake: Mutex::default(), wake_signal: Notify::new(), own_settings }
    }

    /// Tells the supervisor to wake the keyspace if it sleeps, because a client uses it.
    fn wake_if_asleep(&self, number: u32) {
        if self.directory.borrow().state.sleeps(number)
            && self.to_wake.lock().unwrap_or_else(PoisonError::into_inner).insert(number)
        {
            self.wake_signal.notify_one();
        }
    }

    fn take_woken(&self) -> BTreeSet<u32> {
        std::mem::take(&mut self.to_wake.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Default for Mounts {
    /// No mounts, and none to come.
    fn default() -> Self {
        let known = KnownCluster {
            is_known: true.into(),
            ..KnownCluster::of(watch::channel(Directory::default()).1, Values::new())
        };
        Self { table: watch::channel(Arc::default()).1, known: Arc::new(known) }
    }
}

impl Mounts {
    /// All mounts, ordered by number.
    #[must_use]
    pub fn all(&self) -> Arc<Vec<Mount>> {
        self.table.borrow().clone()
    }

    /// All mounts, with a notification for each change.
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<Arc<Vec<Mount>>> {
        self.table.clone()
    }

    /// The decisions on nodes, chains and keyspaces, with a notification for each change.
    #[must_use]
    pub fn directory(&self) -> watch::Receiver<Directory> {
        self.known.directory.clone()
    }

    /// The settings that this node's file names.
    #[must_use]
    pub fn own_settings(&self) -> &Values {
        &self.known.own_settings
    }

    /// The quota of the default keyspace, if the cluster has decided on one; 0 is no bound.
    #[must_use]
    pub fn quota_bytes(&self) -> Option<u64> {
        self.known.directory.borrow().state.quota_bytes(0)
    }

    /// Wakes the keyspace if it sleeps. For a client that uses it while its loop does not run here.
    pub fn wake(&self, number: u32) {
        self.known.wake_if_asleep(number);
    }

    /// The revision of a sleeping chain with the member `me`. After a write, this returns `None` as soon as this node hears that
    /// the chain is awake.
    #[must_use]
    pub fn asleep_at(&self, number: u32, me: NodeId) -> Option<Revision> {
        let mounts = self.all();
        let mount = &mounts[mounts.binary_search_by_key(&number, |mount| mount.number).ok()?];
        let state = &self.known.directory.borrow().state;
        let sleeps = mount.backend.is_none() && state.sleeps(number) && state.members(number).contains(&me);
        mount.slept_at.filter(|_| sleeps && mount.is_chain())
    }

    /// Whether watchers keep as many chains awake here as they may.
    #[must_use]
    pub fn has_many_watched(&self) -> bool {
        watched_chains(&self.all()).count() >= WATCHED_AWAKE_COUNT
    }

    /// Whether a log orders the commands of this keyspace, so that it can remember which ones were executed.
    #[must_use]
    pub fn is_on_log(&self, number: u32) -> bool {
        let mounts = self.table.borrow();
        let mount = mounts.iter().find(|mount| mount.number == number);
        mount.is_none_or(|mount| !matches!(mount.replication, Replication::Quorum | Replication::Gossip))
    }

    /// The keyspace that holds all keys of `spans`; `None` for the default one.
    ///
    /// # Errors
    /// When the keys are in several keyspaces, or this node does not know the keyspaces.
    pub fn holding<'s>(&self, spans: impl IntoIterator<Item = &'s Span>) -> Result<Option<Mount>, RoutingError> {
        if !self.known.is_known.load(Ordering::Relaxed) {
            return Err(RoutingError::Unknown);
        }
        let mounts = self.table.borrow();
        if mounts.is_empty() {
            return Ok(None);
        }
        let mut held: Option<Option<&Mount>> = None;
        for span in spans {
            let mount = mount_of(&mounts, span)?;
            match held {
                Some(Some(before)) if is_other_shard(before, mount) => {
                    return Err(RoutingError::Hashed(before.called().to_owned()));
                }
                Some(before) if number(before) != number(mount) => return Err(spread(before, mount)),
                _ => held = Some(mount),
            }
        }
        Ok(held.flatten().cloned())
    }

    /// The numbers of all shards of the hashed keyspace that holds `span`. Empty if one keyspace or shard has all keys, or several
    /// keyspaces have them.
    #[must_use]
    pub fn shards(&self, span: &Span) -> Vec<u32> {
        let mounts = self.table.borrow();
        match enclosing(&mounts, span) {
            Ok(Some(hashed)) if hashed.shard.is_some() && !matches!(span, Span::Key(_)) => {
                let shards = mounts.iter().filter(|mount| mount.is_open && mount.prefix == hashed.prefix);
                shards.map(|mount| mount.number).collect()
            }
            _ => Vec::new(),
        }
    }
}

/// The running chains that have watchers on this node.
fn watched_chains(mounts: &[Mount]) -> impl Iterator<Item = &Keyspace> {
    let chains = mounts.iter().filter(|mount| mount.is_chain() && !mount.is_internal());
    chains.filter_map(Mount::keyspace).filter(|keyspace| keyspace.is_watched())
}

/// Whether these are two shards of the same keyspace.
fn is_other_shard(one: &Mount, other: Option<&Mount>) -> bool {
    other.is_some_and(|other| one.number != other.number && one.prefix == other.prefix)
}

fn number(mount: Option<&Mount>) -> u32 {
    mount.map_or(0, |mount| mount.number)
}

fn spread(one: Option<&Mount>, other: Option<&Mount>) -> RoutingError {
    let name = |mount: Option<&Mount>| mount.map_or(DEFAULT, Mount::called).to_owned();
    RoutingError::Spread(name(one), name(other))
}

/// The keyspace or shard that holds all keys of `span`; `None` for the default keyspace.
fn mount_of<'m>(mounts: &'m [Mount], span: &Span) -> Result<Option<&'m Mount>, RoutingError> {
    let enclosing = enclosing(mounts, span)?;
    let Some(hashed) = enclosing.filter(|mount| mount.shard.is_some()) else { return Ok(enclosing) };
    let Span::Key(key) = span else { return Err(RoutingError::Hashed(hashed.called().to_owned())) };
    let mut shards = mounts.iter().filter(|mount| mount.is_open && mount.prefix == hashed.prefix);
    shards.find(|mount| mount.shard.is_some_and(|shard| shard.has(key))).map(Some).ok_or(RoutingError::Unknown)
}

/// The keyspace whose prefix all keys of `span` have. For a hashed keyspace, this is one of its shards.
fn enclosing<'m>(mounts: &'m [Mount], span: &Span) -> Result<Option<&'m Mount>, RoutingError> {
    let open = || mounts.iter().filter(|mount| mount.is_open && !mount.is_internal());
    let outer = open().filter(|mount| contains(&mount.prefix, span)).max_by_key(|mount| mount.prefix.len());
    let depth = outer.map_or(0, |mount| mount.prefix.len());
    // A keyspace with a longer prefix does not hold all keys of the span, but may hold some.
    let inner = open().find(|mount| mount.prefix.len() > depth && Span::prefix(mount.prefix.clone()).meets(span));
    inner.map_or(Ok(outer), |inner| Err(spread(outer, Some(inner))))
}

/// Whether all keys of `span` begin with `prefix`.
fn contains(prefix: &Bytes, span: &Span) -> bool {
    let fits = match (span, Span::prefix(prefix.clone())) {
        (Span::Key(_), _) | (_, Span::From(_)) => true,
        (Span::Range(_, end), Span::Range(_, after)) => *end <= after,
        _ => false,
    };
    fits && span.start().starts_with(prefix)
}

#[cfg(test)]
mod tests {
    use quorate_model::hash;

    use super::*;

    #[test]
    fn the_longest_prefix_holds_a_key_and_a_range_is_in_one_keyspace_or_refused() {
        let mount = |number, prefix: &'static str| Mount {
            number,
            name: prefix.to_owned(),
            prefix: prefix.into(),
            replication: Replication::Chain,
            shard: None,
            is_open: true,
            backend: None,
            metrics: LoopMetrics::default(),
            slept_at: None,
        };
        let count = std::num::NonZeroU32::new(3).expect("three");
        let shard = |number, index| Mount {
            name: format!("h:{index}"),
            shard: Some(Shard { index, count }),
            ..mount(number, "/h/")
        };
        let plain = [mount(1, "/a/"), mount(2, "/a/b/"), mount(3, "/c"), mount(7, "")];
        let (_table, table) = watch::channel(Arc::new([&plain[..], &[shard(4, 0), shard(5, 1), shard(6, 2)]].concat()));
        let mounts = Mounts { table, ..Mounts::default() };
        let held = |spans: &[Span]| mounts.holding(spans).map(|mount| mount.map_or(0, |mount| mount.number));
        let key = |key: &'static str| Span::Key(key.into());
        let prefix = |prefix: &'static str| Span::prefix(prefix.into());
        for (span, number) in [
            (key("/a"), 0),
            (key("/a/"), 1),
            (key("/a/x"), 1),
            (key("/a/b/x"), 2),
            (key("/cx"), 3),
            (key("/d"), 0),
            (prefix("/a/b/"), 2),
            (prefix("/a/c"), 1),
            (prefix("/b"), 0),
            (Span::Range("/cd".into(), "/d".into()), 3),
            (Span::From("/i".into()), 0),
        ] {
            assert_eq!(held(std::slice::from_ref(&span)), Ok(number), "{span:?}");
        }
        for span in [
            prefix("/a/"),
            prefix("/"),
            Span::all(),
            Span::Range("/cd".into(), "/dd".into()),
            Span::From("/a/c".into()),
        ] {
            assert!(held(std::slice::from_ref(&span)).is_err(), "{span:?}");
        }
        assert_eq!(held(&[key("/a/x"), key("/a/y")]), Ok(1));
        assert_eq!(held(&[key("/a/x"), key("/z")]), Err(RoutingError::Spread("/a/".to_owned(), DEFAULT.to_owned())));

        // The hash of a key decides on its shard.
        let of = |index, from| {
            let mut keys = (from..).map(|name| format!("/h/{name}"));
            Span::Key(keys.find(|key| hash::shard(key.as_bytes(), count) == index).expect("some key is there").into())
        };
        let (one, same, other) = (of(1, 0), of(1, 100), of(2, 0));
        assert_eq!((held(&[one.clone(), same]), held(std::slice::from_ref(&other))), (Ok(5), Ok(6)));
        let hashed = Err(RoutingError::Hashed("h".to_owned()));
        assert_eq!((held(&[one.clone(), other]), held(&[prefix("/h/")])), (hashed.clone(), hashed));
        assert_eq!(held(&[key("/z"), one.clone()]), Err(RoutingError::Spread(DEFAULT.to_owned(), "h".to_owned())));
        for (span, shards) in [
            (prefix("/h/1"), vec![4, 5, 6]),
            (one, Vec::new()),
            (prefix("/"), Vec::new()), // also keys of other keyspaces
            (prefix("/c"), Vec::new()),
        ] {
            assert_eq!(mounts.shards(&span), shards, "{span:?}");
        }
    }
}
