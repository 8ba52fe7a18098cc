//! One keyspace whose loop runs on this node.
//!
//! An ordinary put or get takes only the short `async fn`s here. Each rare case is a boxed future of its own, so that the futures of all
//! requests stay small.

use std::sync::Arc;
use std::time::Instant;

use quorate_control::swami::Replication;
use quorate_kv::budget::{Budget, COST_MAX};
use quorate_kv::{Answer, Command, LeaseId, Refused, Revision, Span};
use quorate_logging::Stage;
use quorate_node::keyspace::{Keyspace, Refusal, View};
use quorate_node::metrics::Metrics;
use quorate_node::mounts::Mount;

use super::capabilities::{Others, leases_of, takes_no_operation_ids, unsupported};
use super::prepared::{propose_in_turn, repeat_while_prepared, view_of_all, view_without_doubt};
use super::reads::{COPIES_IN_MEMORY, FREE_BYTES, SHORT_READ_BYTES, read_offloaded};
use crate::cluster::{REROUTE_INTERVAL, REROUTE_WAIT_MAX, Topology};
use crate::declined::Declined;
use crate::error::{Error, Pending};
use crate::hub::Hub;
use crate::limits::{LONG, MemoryPermit, SHORT};

/// A deletion that costs more to answer is proposed without asking for the previous versions, which are read afterwards.
const DELETED_COST_MAX: usize = 4 * SHORT_READ_BYTES;

/// The store of one keyspace at this node.
pub struct Store {
    pub(crate) keyspace: Keyspace,
    /// The number of the keyspace; the default one has 0.
    pub(crate) number: u32,
    /// The hub that serves this keyspace's watchers.
    pub(crate) hub: Arc<Hub>,
    /// The keyspace's name if its replicas gossip, nothing otherwise.
    gossip_name: Option<String>,
    topology: Arc<Topology>,
}

/// The answer to a command, and the memory that was reserved for it.
pub(super) type Proposed = (Answer, Option<MemoryPermit>);

/// Which writes a view has to hold.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Freshness {
    /// Only those that this node has applied.
    Local,
    /// All acknowledged writes to the keys that are read.
    OfKeys,
    /// All acknowledged writes.
    OfAll,
}

impl Store {
    /// `mount` is `None` for the default keyspace.
    pub(super) fn new(
        topology: &Arc<Topology>,
        metrics: &Arc<Metrics>,
        keyspace: Keyspace,
        mount: Option<&Mount>,
    ) -> Self {
        let gossip_name =
            mount.filter(|mount| mount.replication == Replication::Gossip).map(|mount| mount.name.clone());
        let hub = Arc::new(Hub::new(keyspace.clone(), gossip_name.is_some(), Arc::clone(metrics)));
        let number = mount.map_or(0, |mount| mount.number);
        Self { keyspace, number, hub, gossip_name, topology: Arc::clone(topology) }
    }

    /// Refuses a command that this kind of keyspace does not support.
    pub fn check_kind(&self, command: &Command) -> Result<(), Error> {
        let is_simple = match command {
            Command::Put(put) => put.lease == LeaseId(0) && !put.ignore_value && !put.ignore_lease,
            Command::Delete(_) | Command::Compact(_) => true,
            _ => false,
        };
        match &self.gossip_name {
            Some(name) if matches!(command, Command::Once { .. }) => Err(takes_no_operation_ids(name, "gossip")),
            _ if is_simple => Ok(()),
            _ => self.check_is_on_log(),
        }
    }

    /// Refuses a request that only keyspaces on a log support.
    pub(crate) fn check_is_on_log(&self) -> Result<(), Error> {
        match &self.gossip_name {
            Some(name) => Err(unsupported(name, "gossip", "get, put, delete and watch keys", Others::OnLogs)),
            None => Ok(()),
        }
    }

    /// Reserves memory for the answer to a command, and proposes the command to this keyspace alone.
    pub(super) async fn propose(&self, command: &Command) -> Result<Proposed, Declined> {
        let permit = self.admit(command).await?;
        let _stage = Stage::Write.enter();
        let may_be_long = command.reading_cost_max(self.keyspace.reading_cost()) > DELETED_COST_MAX;
        let answer = if may_be_long { self.propose_long(command).await? } else { self.propose_once(command).await? };
        Ok((answer, permit))
    }

    /// Refuses a command that would make every node read too much when it is applied, and reserves memory for its answer: once the
    /// command is done, it is too late to refuse it. Most commands are known to be small without reading anything.
    async fn admit(&self, command: &Command) -> Result<Option<MemoryPermit>, Declined> {
        let all = self.keyspace.reading_cost();
        let factor = self.topology.request_limits.value_factor();
        if command.reading_cost_max(all) <= COST_MAX / factor {
            let bytes_max = COPIES_IN_MEMORY * (factor * command.answer_bytes_max(all) + command.read_back_bytes_max());
            if bytes_max <= FREE_BYTES {
                return Ok(None);
            }
            if let Some(permit) = LONG.try_take_spare(bytes_max) {
                return Ok(Some(permit));
            }
        }
        self.admit_by_reading(command).await
    }

    fn admit_by_reading<'a>(&'a self, command: &'a Command) -> Pending<'a, Option<MemoryPermit>, Declined> {
        Box::pin(async move {
            let bytes = COPIES_IN_MEMORY * (self.answer_bytes(command).await? + command.read_back_bytes_max());
            if bytes <= FREE_BYTES {
                return Ok(None);
            }
            let pool = if bytes <= COPIES_IN_MEMORY * SHORT_READ_BYTES { &SHORT } else { &LONG };
            Ok(Some(pool.take(bytes.min(pool.bytes_max())).await?))
        })
    }

    /// About how long the answer to a command would be now. A node that cannot tell leaves the command to another member.
    async fn answer_bytes(&self, command: &Command) -> Result<usize, Declined> {
        let view = self.local_view().await?;
        if let Some(bytes) = view.answer_bytes(command, Budget::of(SHORT_READ_BYTES)) {
            return Ok(bytes);
        }
        let command = command.clone();
        let bytes = read_offloaded(&view, move |view| view.answer_bytes(&command, Budget::of(COST_MAX))).await?;
        Ok(bytes.ok_or(Error::ReadsTooMuch)?)
    }

    /// Proposes a command that may return many deleted keys. If it does, another thread reads them, and not the keyspace's loop.
    fn propose_long<'a>(&'a self, command: &'a Command) -> Pending<'a, Answer, Declined> {
        Box::pin(async move {
            let Some(quiet) = command.without_previous() else { return self.propose_once(command).await };
            let is_short = |view: View| view.answer_bytes(command, Budget::of(DELETED_COST_MAX)).is_some();
            if self.keyspace.peek().await.is_ok_and(is_short) {
                return self.propose_once(command).await;
            }
            let Answer { revision, outcome } = self.propose_once(&quiet).await?;
            let Ok(mut done) = outcome else { return Ok(Answer { revision, outcome }) };
            // The command is done. If its answer cannot be read, nobody may take it for refused.
            let view = self.keyspace.peek().await.map_err(|_| Refusal::Unknown)?;
            let command = command.clone();
            let read =
                read_offloaded(&view, move |view| view.add_previous(&command, revision, &mut done).map(|()| done));
            let done = read.await.ok().and_then(Result::ok).ok_or(Refusal::Unknown)?;
            Ok(Answer { revision, outcome: Ok(done) })
        })
    }

    async fn propose_once(&self, command: &Command) -> Result<Answer, Declined> {
        let answer = self.keyspace.propose(command.clone()).await?;
        match answer.outcome {
            Err(Refused::Prepared | Refused::LeaseNotFound) => self.propose_again(command, answer).await,
            _ => Ok(answer),
        }
    }

    /// Proposes a refused command again if its obstacle can be removed: a prepared branch ends, or a lease gets a copy (a shadow) in this
    /// keyspace. All leases live in the default keyspace.
    fn propose_again<'a>(&'a self, command: &'a Command, refused: Answer) -> Pending<'a, Answer, Declined> {
        Box::pin(async move {
            let patience = self.keyspace.patience();
            let answer = repeat_while_prepared(&self.keyspace, command, refused, patience).await?;
            if self.number == 0 || answer.outcome != Err(Refused::LeaseNotFound) {
                return Ok(answer);
            }
            for lease in leases_of(command) {
                if !self.create_lease_shadow(lease).await? {
                    return Ok(answer);
                }
            }
            propose_in_turn(&self.keyspace, command, patience).await
        })
    }

    /// Creates a shadow of a lease in this keyspace. Returns whether the lease exists.
    pub(crate) async fn create_lease_shadow(&self, lease: LeaseId) -> Result<bool, Declined> {
        let Some(time) = self.topology.keyspace.remaining(lease).await? else { return Ok(false) };
        let shadow = Command::LeaseGrant { id: lease, term_ms: time.granted_ms };
        match self.keyspace.propose(shadow).await?.outcome {
            Ok(_) | Err(Refused::LeaseExists) => Ok(true),
            Err(refused) => Err(refused.into()),
        }
    }

    /// A view of this keyspace alone, even if some keys of `spans` were moved to another one.
    pub(super) async fn view(&self, freshness: Freshness, spans: &[Span]) -> Result<Arc<View>, Declined> {
        self.keyspace.usage().count_read();
        let awaited = match freshness {
            Freshness::Local => return self.local_view().await.map(Arc::new),
            Freshness::OfKeys => spans.to_vec(),
            Freshness::OfAll => vec![Span::all()],
        };
        let _stage = Stage::Read.enter();
        let view = self.keyspace.read(awaited).await?;
        if view.has_prepared() { view_without_doubt(&self.keyspace, view, spans).await } else { Ok(view) }
    }

    /// This node's own copy of the store, which may be stale.
    ///
    /// # Errors
    /// [`Declined::NotHere`] while this node catches up, so that another member answers. If there is no other member, this waits.
    pub async fn local_view(&self) -> Result<View, Declined> {
        match self.keyspace.peek().await {
            Err(Refusal::Behind) => self.view_when_caught_up().await,
            view => Ok(view?),
        }
    }

    fn view_when_caught_up(&self) -> Pending<'_, View, Declined> {
        Box::pin(async move {
            let asked_at = Instant::now();
            while asked_at.elapsed() < REROUTE_WAIT_MAX && self.topology.others_with(self.number).is_empty() {
                tokio::time::sleep(REROUTE_INTERVAL).await;
                match self.keyspace.peek().await {
                    Err(Refusal::Behind) => {}
                    view => return Ok(view?),
                }
            }
            Err(Declined::NotHere)
        })
    }

    /// A view that has `revision`, which is committed. It may be stale.
    pub(crate) async fn view_from(&self, revision: Revision) -> Result<View, Declined> {
        let view = self.local_view().await?;
        if view.revision() >= revision { Ok(view) } else { self.view_of_all().await }
    }

    /// A linearizable view of everything. It does not wait for prepared branches.
    pub(crate) fn view_of_all(&self) -> Pending<'_, View, Declined> {
        view_of_all(&self.keyspace)
    }
}
