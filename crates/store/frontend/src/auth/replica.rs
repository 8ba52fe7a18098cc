//! This node's copy of the users and roles. **A request that begins after a change was answered is never checked against an older table.**
//!
//! | the node has | it got that from | it does |
//! |--------------|------------------|---------|
//! | a lease | a linearizable read of the `_system` log that began less than [`TERM`] ago | checks requests against what it read |
//! | the mark "off" | such a read that showed `Status::Off`, and this node as one that has begun | checks nothing, and asks nobody |
//! | neither | | lets requests wait for [`WAIT_MAX`], then refuses them |
//!
//! Every node can make such a read, whether or not it is a member of the log or of any chain.
//!
//! 1. **Changes.** After a change is committed, its gateway tells every node to read again. It answers when each node has done so, or when
//!    a whole term has passed. A read that missed the change began before the commit, so its lease is over by then.
//! 2. **Enabling.** The mark does not expire and is kept in a file, so that a cluster without users stays available where a majority is
//!    not. So enabling first commits `Status::Prepared`. No later read gives a mark, and each node that may have one has begun. All these
//!    nodes must confirm that they have read again and removed the file. Only then is `Status::On` committed, as a change under 1.
//! 3. **Restarts.** A lease is not saved. A node that restarts without the file, because authentication is on or its folder is new, has
//!    neither. What it replays from its own log may be old, and is never used here.
//!
//! Rejected: a read of the log for each request, which sends all load to its leader; the leases of chains, which not every node has.
//!
//! Source: Gray and Cheriton, "Leases", SOSP 1989.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_control::auth::Status;
use quorate_control::swami::{Answer, Query, Registered, State};
use quorate_model::{Instant, NodeId};
use quorate_node::keyspace::Keyspace;
use quorate_protocols::paxos::log;
use quorate_runtime::clock;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::Auth;
use super::policy::Policy;
use crate::cluster::Topology;
use crate::error::{Error, Pending};
use crate::limits::ReadTimes;
use crate::lock;

/// How long a node may use the table that it read. It outlasts a change of the log's leader.
const TERM: Duration = Duration::from_secs(2);
/// After this time on one node's clock, a term is over on every other clock.
pub(crate) const TERM_WITH_DRIFT: Duration = Duration::from_millis(2_200);
const RENEW_INTERVAL: Duration = Duration::from_millis(400);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// How long a request waits for its node to get a lease, on a fast network.
const WAIT_MAX: Duration = Duration::from_secs(3);
/// The empty file in the data folder that keeps the mark "off".
const MARK_FILE: &str = "auth-off";

pub(crate) struct Replica {
    is_off: AtomicBool,
    /// The data folder, locked while the file changes; `None` without a cluster.
    data: Option<Mutex<PathBuf>>,
    /// The newest state that a read returned, locked while anything is derived from it.
    state: Mutex<Arc<State>>,
    policy: watch::Sender<Arc<Policy>>,
    /// When the lease ends. Written after the policy, and read before it.
    until: watch::Sender<Instant>,
    /// How long reads of the `_system` log take.
    read_times: Mutex<ReadTimes>,
}

impl Default for Replica {
    fn default() -> Self {
        let (policy, until) = (watch::Sender::default(), watch::Sender::default());
        Self { is_off: true.into(), data: None, state: Mutex::default(), policy, until, read_times: Mutex::default() }
    }
}

impl Replica {
    pub fn new(data: &Path) -> Self {
        Self { is_off: data.join(MARK_FILE).exists().into(), data: Some(data.to_owned().into()), ..Self::default() }
    }

    pub fn is_off(&self) -> bool {
        self.is_off.load(Ordering::SeqCst)
    }

    /// The last policy that this node read, however long ago.
    pub fn newest(&self) -> Arc<Policy> {
        Arc::clone(&self.policy.borrow())
    }

    pub fn changes(&self) -> watch::Receiver<Arc<Policy>> {
        self.policy.subscribe()
    }

    /// The policy, if requests may be checked against it now.
    pub fn valid(&self) -> Option<Arc<Policy>> {
        let is_valid = self.is_off() || clock::now() < *self.until.borrow();
        is_valid.then(|| self.newest())
    }

    /// By how much a wait for other nodes is longer than on a fast network.
    pub fn allowance(&self) -> Duration {
        lock(&self.read_times).allowance()
    }

    /// Waits for a valid policy.
    pub fn current(&self) -> Pending<'_, Arc<Policy>> {
        Box::pin(async move {
            if let Some(policy) = self.valid() {
                return Ok(policy);
            }
            let (asked, mut until) = (clock::now(), self.until.subscribe());
            let is_renewed = timeout(WAIT_MAX + self.allowance(), until.wait_for(|until| asked < *until)).await.is_ok();
            if is_renewed || self.is_off() { Ok(self.newest()) } else { Err(Error::NoLeader) }
        })
    }

    /// Reads the `_system` log, which renews the lease.
    pub async fn refresh(&self, system: &Keyspace) -> Result<Arc<State>, Error> {
        if self.data.is_none() {
            return Ok(Arc::default());
        }
        let (asked, known) = (clock::now(), lock(&self.state).revision);
        let answer = system.system(log::Request::Query(Query::Since(known))).await?;
        lock(&self.read_times).record(clock::now().since(asked));
        let mut state = lock(&self.state);
        if let log::Outcome::Answer(Answer::Everything(read)) = answer
            && read.revision > state.revision
        {
            self.is_off.fetch_and(read.auth.status == Status::Off, Ordering::SeqCst);
            if read.auth != state.auth {
                self.policy.send_replace(Arc::new(Policy::new(Arc::clone(&read.auth))));
            }
            *state = Arc::from(read);
        }
        self.until.send_modify(|until| *until = (asked + TERM).max(*until));
        Ok(Arc::clone(&state))
    }

    /// Takes the mark if the newest read allows it, and makes the file say the same.
    fn update_mark(&self, me: NodeId) -> io::Result<()> {
        let Some(data) = self.data.as_ref().map(lock) else { return Ok(()) };
        let state = lock(&self.state);
        let may_mark = state.auth.status == Status::Off && state.nodes.get(&me).is_some_and(Registered::has_begun);
        self.is_off.fetch_or(may_mark, Ordering::SeqCst);
        drop(state);
        let file = data.join(MARK_FILE);
        match (self.is_off(), file.try_exists()?) {
            (true, false) => drop(File::create(file)?),
            (false, true) => fs::remove_file(file)?,
            _ => {}
        }
        File::open(&*data)?.sync_all()
    }
}

impl Auth {
    /// Keeps this node's copy of the users and roles valid.
    pub(crate) async fn follow(self: &Arc<Self>, topology: &Topology) {
        let replica = &self.replica;
        self.last_known.follow(replica.changes());
        let (mut changes, mut marked_at) = (replica.changes(), 0);
        loop {
            changes.mark_unchanged();
            let Ok(state) = replica.refresh(&topology.keyspace).await else {
                sleep(RENEW_INTERVAL).await;
                continue;
            };
            let is_off = state.auth.status == Status::Off;
            if (is_off || marked_at == 0) && std::mem::replace(&mut marked_at, state.revision) != state.revision {
                let _ = self.update_mark(topology.me()).await; // it was logged; without the file, the next start needs a majority
            }
            if replica.is_off() {
                let _ = changes.changed().await; // the replica holds the sender
            } else {
                sleep(if is_off { RETRY_INTERVAL } else { RENEW_INTERVAL }).await;
            }
        }
    }

    /// Whether this node can tell who may do what. Waits for a moment if it cannot.
    pub async fn knows_users(&self) -> bool {
        self.replica.current().await.is_ok()
    }

    async fn update_mark(self: &Arc<Self>, me: NodeId) -> Result<(), Error> {
        let auth = Arc::clone(self);
        let done =
            tokio::task::spawn_blocking(move || auth.replica.update_mark(me)).await.map_err(|_| Error::Stopped)?;
        done.map_err(|error| {
            tracing::warn!("cannot write or remove {MARK_FILE} in the data folder: {error}");
            Error::Unhealthy
        })
    }

    /// Reads the users and roles again, and makes the mark "off" agree with them.
    pub(crate) async fn read_again(self: &Arc<Self>, topology: &Topology) -> Result<(), Error> {
        if !self.replica.refresh(&topology.keyspace).await?.auth.is_enabled() {
            self.update_mark(topology.me()).await?;
        }
        Ok(())
    }
}
