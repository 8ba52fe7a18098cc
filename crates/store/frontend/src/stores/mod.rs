//! The stores that run on this node. Nothing here asks another node: what cannot be done here ends with [`Declined::NotHere`].
//!
//! [`Stores`] finds the [`Store`] that has the keys of a request, and follows keys that are moved to another keyspace meanwhile.
//!
//! | file | what |
//! |------|------|
//! | `store` | one keyspace: proposals with the memory for their answers, and views |
//! | `prepared` | how requests wait for keys that two-phase commit has locked |
//! | `reads`, `streamed_range` | reads from a view; answers that are too large for memory and are streamed |
//! | `capabilities`, `registers` | what each kind of keyspace supports; quorum registers as a store |

mod capabilities;
mod prepared;
mod reads;
mod registers;
mod store;
mod streamed_range;

use std::collections::BTreeMap;
use std::slice;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use quorate_control::swami::Replication;
use quorate_kv::{Answer, Command, Done, Refused, Revision, Span, check};
use quorate_node::keyspace::View;
use quorate_node::metrics::Metrics;
use quorate_node::mounts::{LocalBackend, Mount, RoutingError};

use crate::cluster::{REROUTE_INTERVAL, REROUTE_WAIT_MAX, Topology};
use crate::declined::Declined;
use crate::error::{Error, Pending};
use crate::lock;
use crate::request::{Shard, Written, spans_of_command};
use capabilities::REGISTERS_CAN;
pub(crate) use capabilities::{Others, leases_of, unsupported};
pub(crate) use prepared::{propose_in_turn, view_after_prepared, view_to_copy};
use reads::needed_for;
pub(crate) use reads::{COPIES_IN_MEMORY, read_offloaded, read_page, read_range, read_txn};
pub(crate) use registers::{PAGE_LEN, RegisterStore, key_value};
pub use store::Store;
use store::{Freshness, Proposed};
pub use streamed_range::{after, message_bytes};
pub(crate) use streamed_range::{beyond, rest_from};

/// The stores of this node, as one gateway uses them; see the module.
pub struct Stores {
    topology: Arc<Topology>,
    metrics: Arc<Metrics>,
    /// See [`Limits::reads_by_key`](crate::Limits::reads_by_key).
    reads_by_key: bool,
    default: Arc<Store>,
    /// The other stores that were used, by the numbers of their keyspaces.
    others: Mutex<BTreeMap<u32, Arc<Store>>>,
}

/// What has the keys of a request.
pub(crate) enum Backend {
    /// A store with revisions.
    Store(Arc<Store>),
    /// Quorum registers.
    Registers(RegisterStore),
}

impl Stores {
    pub(crate) fn new(topology: Arc<Topology>, metrics: Arc<Metrics>, reads_by_key: bool) -> Self {
        let default = Arc::new(Store::new(&topology, &metrics, topology.keyspace.clone(), None));
        Self { topology, metrics, reads_by_key, default, others: Mutex::default() }
    }

    /// The store of the default keyspace.
    #[must_use]
    pub fn default_store(&self) -> &Arc<Store> {
        &self.default
    }

    /// The store of `mount`.
    ///
    /// # Errors
    /// [`Declined::NotHere`] if the keyspace does not run on this node. If it only sleeps here, this call wakes it.
    pub fn for_mount(&self, mount: &Mount) -> Result<Arc<Store>, Declined> {
        let Some(keyspace) = mount.keyspace() else {
            self.topology.mounts.wake(mount.number);
            return Err(Declined::NotHere);
        };
        let mut others = lock(&self.others);
        if let Some(known) = others.get(&mount.number).filter(|known| known.keyspace.is(keyspace)) {
            return Ok(Arc::clone(known));
        }
        let store = Arc::new(Store::new(&self.topology, &self.metrics, keyspace.clone(), Some(mount)));
        let hub = Arc::clone(&store.hub);
        tokio::spawn(async move { hub.pump().await }); // ends when the keyspace's event loop ends
        others.insert(mount.number, Arc::clone(&store));
        Ok(store)
    }

    /// The store of the keyspace with this number.
    pub(crate) fn for_number(&self, number: u32) -> Result<Arc<Store>, Declined> {
        if number == 0 { Ok(Arc::clone(&self.default)) } else { self.for_mount_if(|mount| mount.number == number) }
    }

    /// The store of the first mount that `is_wanted`.
    pub(crate) fn for_mount_if(&self, is_wanted: impl Fn(&Mount) -> bool) -> Result<Arc<Store>, Declined> {
        let mounts = self.topology.mounts.all();
        self.for_mount(mounts.iter().find(|mount| is_wanted(mount)).ok_or(Declined::NotHere)?)
    }

    /// The store that has all keys of `spans`, for requests that need revisions.
    ///
    /// # Errors
    /// When the keys are in several keyspaces, or their keyspace does not run on this node or has registers only.
    pub fn store_of(&self, spans: &[Span]) -> Result<Arc<Store>, Declined> {
        match self.backend(spans)? {
            Backend::Store(store) => Ok(store),
            Backend::Registers(registers) => Err(registers.unsupported(Others::OnLogs).into()),
        }
    }

    /// What has all keys of `spans`.
    pub(crate) fn backend(&self, spans: &[Span]) -> Result<Backend, Declined> {
        match self.topology.mounts.holding(spans)? {
            Some(mount) => self.backend_of(&mount),
            None => Ok(Backend::Store(Arc::clone(&self.default))),
        }
    }

    /// What has the keys of `span` or, if `shard` is given, that shard of a hashed keyspace.
    pub(crate) fn backend_in(&self, shard: Option<Shard>, span: &Span) -> Result<Backend, Declined> {
        let Some(Shard { number, .. }) = shard else { return self.backend(slice::from_ref(span)) };
        let mounts = self.topology.mounts.all();
        self.backend_of(mounts.iter().find(|mount| mount.number == number).ok_or(Declined::NotHere)?)
    }

    fn backend_of(&self, mount: &Mount) -> Result<Backend, Declined> {
        Ok(match &mount.backend {
            Some(LocalBackend::Registers(registers)) => {
                Backend::Registers(RegisterStore { name: mount.name.clone(), registers: registers.clone() })
            }
            _ => Backend::Store(self.for_mount(mount)?),
        })
    }

    /// The number of the keyspace that has all keys of `span`, and its store if this node is a member: then the keys can be watched here.
    pub(crate) fn watched(&self, span: &Span) -> Result<(u32, Option<Arc<Store>>), Declined> {
        let mount = self.topology.mounts.holding([span])?;
        if let Some(mount) = mount.as_ref().filter(|mount| mount.replication == Replication::Quorum) {
            // Checked first, so that nodes that are not members give the same answer.
            return Err(unsupported(&mount.name, "quorum", REGISTERS_CAN, Others::All).into());
        }
        let here = match self.store_of(slice::from_ref(span)) {
            Ok(store) => Some(store).filter(|store| store.hub.is_member()),
            Err(Declined::NotHere) => None,
            Err(refused) => return Err(refused),
        };
        Ok((self.topology.mounts.holding([span])?.map_or(0, |mount| mount.number), here))
    }

    /// Proposes a command to `store`, or to the store to which its keys were moved.
    pub fn propose<'a>(&'a self, store: &'a Arc<Store>, command: Command) -> Pending<'a, (Revision, Done), Declined> {
        Box::pin(async move {
            let ((revision, done, _), _) = self.propose_with_permit(Arc::clone(store), &command).await?;
            Ok((revision, done))
        })
    }

    /// Like [`Stores::propose`], for a result that a client may read slowly. Also returns the store that took the command, in which alone
    /// the revision has a meaning.
    pub(crate) async fn propose_with_permit(
        &self,
        mut store: Arc<Store>,
        command: &Command,
    ) -> Result<(Written<Done>, Arc<Store>), Declined> {
        check::decodable(command)?;
        let mut proposed = store.propose(command).await?;
        if proposed.0.outcome == Err(Refused::Elsewhere) {
            drop(proposed);
            (proposed, store) = self.propose_after_move(command).await?;
        }
        let (Answer { revision, outcome }, permit) = proposed;
        let done = outcome?;
        let permit = permit.and_then(|permit| needed_for(&done, permit));
        Ok(((revision, done, permit), store))
    }

    /// Waits until this node knows to which keyspace the keys of a command were moved, and proposes the command there.
    fn propose_after_move<'a>(&'a self, command: &'a Command) -> Pending<'a, (Proposed, Arc<Store>), Declined> {
        Box::pin(async move {
            let spans = spans_of_command(command);
            let refused_at = Instant::now();
            loop {
                let store = self.store_after_move(&spans, refused_at).await?;
                let proposed = store.propose(command).await?;
                if proposed.0.outcome != Err(Refused::Elsewhere) {
                    return Ok((proposed, store));
                }
            }
        })
    }

    /// A linearizable view of `spans`, from `store` or from the store to which they were moved.
    pub fn view<'a>(&'a self, store: &'a Store, spans: &'a [Span]) -> Pending<'a, View, Declined> {
        let freshness = self.freshness(false, Revision(0));
        Box::pin(async move { self.view_for(store, freshness, spans).await.map(Arc::unwrap_or_clone) })
    }

    /// How fresh a view has to be for a read at `revision`; 0 is the newest.
    pub(crate) fn freshness(&self, serializable: bool, revision: Revision) -> Freshness {
        if serializable {
            Freshness::Local
        } else if self.reads_by_key && revision == Revision(0) {
            Freshness::OfKeys
        } else {
            // A client may have learned its revision from a write to any key.
            Freshness::OfAll
        }
    }

    /// The view from which to answer a read of `spans`, from `store` or from the store to which they were moved.
    pub(crate) async fn view_for(
        &self,
        store: &Store,
        freshness: Freshness,
        spans: &[Span],
    ) -> Result<Arc<View>, Declined> {
        let view = store.view(freshness, spans).await?;
        if has_keys(&view, spans) { Ok(view) } else { self.view_after_move(freshness, spans).await }
    }

    fn view_after_move<'a>(&'a self, freshness: Freshness, spans: &'a [Span]) -> Pending<'a, Arc<View>, Declined> {
        Box::pin(async move {
            let asked_at = Instant::now();
            loop {
                let store = self.store_after_move(spans, asked_at).await?;
                let view = store.view(freshness, spans).await?;
                if has_keys(&view, spans) {
                    return Ok(view);
                }
            }
        })
    }

    /// After the keys of `spans` were moved: pauses, and returns the store that has them as far as this node knows then.
    ///
    /// # Errors
    /// [`Error::KeysMoved`] if the request has waited too long `since` it was refused, or the keys are in several shards now.
    /// [`Declined::NotHere`] if their keyspace does not run on this node.
    async fn store_after_move(&self, spans: &[Span], since: Instant) -> Result<Arc<Store>, Declined> {
        while since.elapsed() < REROUTE_WAIT_MAX {
            tokio::time::sleep(REROUTE_INTERVAL).await;
            match self.topology.mounts.holding(spans) {
                Err(RoutingError::Hashed(_)) => break,
                Ok(Some(mount)) if mount.backend.is_none() => return Err(Declined::NotHere),
                _ => {}
            }
            if let Ok(store) = self.store_of(spans) {
                return Ok(store);
            }
        }
        Err(Error::KeysMoved.into())
    }

    /// Reports the changes of the default keyspace to its watchers, and follows which keyspaces run on this node.
    pub(crate) async fn run(&self) {
        tokio::join!(self.default.hub.pump(), self.follow_mounts());
    }

    /// Whenever the keyspaces on this node change, ends or moves the watches of keyspaces that stopped running here,
    /// and ends the watches of keys that are in another keyspace now.
    async fn follow_mounts(&self) {
        let mut changes = self.topology.mounts.changes();
        while changes.changed().await.is_ok() {
            let mounts = changes.borrow_and_update().clone();
            let mut others = lock(&self.others);
            others.retain(|number, store| {
                let mount = mounts.iter().find(|mount| mount.number == *number);
                let runs = mount.and_then(Mount::keyspace).is_some_and(|running| running.is(&store.keyspace));
                match mount {
                    _ if runs => {}
                    // All replicas count the same revisions, so the watchers can continue at another node.
                    Some(mount) if mount.replication != Replication::Gossip => store.hub.retire(),
                    _ => store.hub.end(),
                }
                runs
            });
            for store in std::iter::once(&self.default).chain(others.values()) {
                store.hub.end_moved(|span| self.topology.number_of(span) == Ok(store.number));
            }
        }
    }
}

/// Whether none of the keys was moved to another keyspace.
fn has_keys(view: &View, spans: &[Span]) -> bool {
    view.has_all() || !spans.iter().any(|span| view.is_elsewhere(span))
}
