//! Leader detection: checks whether there is a leader, that is, a node that orders writes, and ends streams when there
//! is none.
//!
//! A client that requires a leader wants to leave a node that is cut off from the rest. So without a leader this node
//! refuses such a client's calls and, after [`LEADERLESS_MAX`], ends its streams, as etcd does.
//!
//! A member of the chain that serves and holds a lease has a leader. Any other member is in *doubt*: it may be cut off, but
//! it may also be far from the swami, or have a slow disk. So it *probes*, with one linearizable read after the other, and
//! counts as cut off when none is answered for [`DOUBT_MAX`], or for longer if recent probes were slow. A node that is not a
//! member forwards its requests, and counts as cut off when it reaches no member.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

use futures_core::Stream;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use quorate_kv::Span;
use quorate_model::NodeId;
use quorate_node::keyspace::{NotServing, Refusal, Status, View};
use quorate_node::membership::Standing;
use quorate_node::metrics::Metrics;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout, timeout_at};

use super::topology::{REROUTE_WAIT_MAX, Topology};
use crate::error::{Error, Pending};
use crate::limits::{Answers, ReadTimes};
use crate::lock;
use crate::request::Call;

/// How often to request the keyspace's status.
const STATUS_INTERVAL: Duration = Duration::from_millis(200);
/// After this many requests in a row without an answer, there is no leader.
const MISSED_STATUS_MAX: u32 = 3;
/// How long a member may be in doubt on a fast network before it counts as cut off: etcd's election timeout.
const DOUBT_MAX: Duration = Duration::from_secs(1);
/// A stream that requires a leader ends when there has been none for this long: three of etcd's election timeouts.
pub(crate) const LEADERLESS_MAX: Duration = Duration::from_secs(3);

/// Whether there is a leader; see the module.
pub struct LeaderStatus {
    topology: Arc<Topology>,
    metrics: Arc<Metrics>,
    detector: Detector,
}

/// How this node stands in the default keyspace.
pub struct Health {
    /// The status of the keyspace's loop.
    pub status: Status,
    /// Its store. The data with which a node starts may be outdated, so there is none before the node has caught up.
    pub view: Option<View>,
    /// Why it has not caught up, if an operator should know.
    pub problem: Option<String>,
}

impl LeaderStatus {
    pub(crate) fn new(topology: Arc<Topology>, metrics: Arc<Metrics>) -> Self {
        Self { topology, metrics, detector: Detector::default() }
    }

    /// Refuses a call if its client requires a leader and there is none.
    ///
    /// # Errors
    /// [`Error::NoLeader`] if so.
    pub fn check(&self, call: &Call) -> Result<(), Error> {
        if call.requires_leader && !self.has_leader() { Err(Error::NoLeader) } else { Ok(()) }
    }

    /// Lets a call that requires a leader wait, for a limited time, until a node that has just started knows one. etcd accepts no client
    /// that early, so Go's client takes the refusal for a partition, and gives up its watchers.
    pub async fn wait_for_first(&self, call: &Call) {
        if call.requires_leader && self.is_starting() {
            let _ = timeout(REROUTE_WAIT_MAX, self.changes().wait_for(Option::is_none)).await; // `check` has the outcome
        }
    }

    /// Whether this node has known no leader since it started.
    pub(crate) fn is_starting(&self) -> bool {
        !self.detector.has_had_leader.load(Ordering::Relaxed)
    }

    /// Whether there is a leader, as of the last status.
    #[must_use]
    pub fn has_leader(&self) -> bool {
        self.detector.leaderless.borrow().is_none()
    }

    /// A receiver of the time since when there is no leader; `None` while there is one.
    pub fn changes(&self) -> watch::Receiver<Option<Instant>> {
        self.detector.leaderless.subscribe()
    }

    /// Requests the status of the keyspace.
    pub fn status(&self) -> Pending<'_, Status> {
        Box::pin(async move {
            let status = self.topology.keyspace.status().await?;
            self.on_status(&status);
            Ok(status)
        })
    }

    /// The status, with the store or with the reason why this node does not answer from it. It needs no other node.
    pub fn health(&self) -> Pending<'_, Health> {
        Box::pin(async move {
            let status = self.status().await?;
            let refusal = match self.topology.keyspace.look().await {
                Ok(view) => return Ok(Health { status, view: Some(view), problem: None }),
                Err(refusal @ Refusal::Behind) => refusal,
                Err(refusal) => return Err(refusal.into()),
            };
            let reason =
                self.topology.decided().await.ok().and_then(|cluster| cluster.why_not_serving(self.topology.me()));
            let problem = match reason.filter(NotServing::is_trouble) {
                Some(trouble) => Some(trouble.to_string()),
                None if status.has_part || self.is_starting() => Some(refusal.to_string()),
                None => None, // a node that is not a member has nothing to catch up with, and is healthy
            };
            Ok(Health { status, view: None, problem })
        })
    }

    /// Keeps track of whether there is a leader, until the keyspace's event loop ends.
    pub(crate) async fn follow(&self) {
        tokio::select! {
            () = self.follow_status() => {}
            () = self.probe() => {}
        }
    }

    async fn probe(&self) {
        loop {
            self.detector.probe.notified().await;
            let asked_at = Instant::now();
            if self.topology.keyspace.read(vec![Span::all()]).await.is_ok() {
                self.detector.on_probe(asked_at, Instant::now());
            }
        }
    }

    async fn follow_status(&self) {
        let mut missed = 0;
        loop {
            match self.topology.keyspace.status().await {
                Ok(status) => {
                    missed = 0;
                    self.on_status(&status);
                }
                Err(Refusal::Stopped) => return self.detector.on_no_status(&self.metrics),
                Err(_) => {
                    missed += 1;
                    if missed == MISSED_STATUS_MAX {
                        self.detector.on_no_status(&self.metrics);
                    }
                }
            }
            tokio::time::sleep(STATUS_INTERVAL).await;
        }
    }

    fn on_status(&self, status: &Status) {
        self.detector.on_status(status, status.has_part || self.reaches_member(), Instant::now());
        self.metrics.loop_status(status, self.has_leader(), self.topology.keyspace.take_head_changes());
    }

    /// Whether gossip reaches a member of the default chain, as far as gossip knows. Without gossip this assumes so:
    /// the requests that are sent to members will show it.
    fn reaches_member(&self) -> bool {
        let Some(membership) = &self.topology.membership else { return true };
        let (directory, known_nodes) = (self.topology.mounts.directory(), membership.known_nodes());
        let is_there = |node: &NodeId| {
            known_nodes.get(*node).is_some_and(|known| matches!(known.standing, Standing::Alive | Standing::Suspected))
                && !self.topology.is_unreached(*node)
        };
        // A node that has just left the chain may still find itself among the members.
        directory.borrow().state.members(0).iter().filter(|node| **node != self.topology.me()).any(is_there)
    }

    /// Completes when there has been no leader for `LEADERLESS_MAX`.
    pub fn leaderless(&self) -> Leaderless {
        let mut leaderless = self.changes();
        Box::pin(async move {
            loop {
                let since = leaderless.wait_for(Option::is_some).await.map(|since| *since);
                let Ok(Some(since)) = since else { return };
                match timeout_at(since + LEADERLESS_MAX, leaderless.wait_for(Option::is_none)).await {
                    Ok(Ok(_)) => {}
                    Ok(Err(_)) | Err(_) => return,
                }
            }
        })
    }

    /// The same answers, which end with [`Error::NoLeader`] when there is no leader, if the client of `call` requires one.
    pub fn required_for<T>(
        &self,
        call: &Call,
        answers: Answers<T, Error>,
    ) -> impl Stream<Item = Result<T, Error>> + use<T> {
        let mut leaderless = call.requires_leader.then(|| self.leaderless());
        let mut answers = Some(answers);
        stream::poll_fn(move |cx| {
            if leaderless.take_if(|leaderless| leaderless.poll_unpin(cx).is_ready()).is_some() {
                answers = None;
                return Poll::Ready(Some(Err(Error::NoLeader)));
            }
            answers.as_mut().map_or(Poll::Ready(None), |answers| answers.poll_next_unpin(cx))
        })
    }
}

/// The leader, as of the last status of the default keyspace.
#[derive(Debug)]
struct Detector {
    doubt: Mutex<Doubt>,
    /// Asks for a probe.
    probe: Notify,
    /// Since when there is no leader; `None` while there is one.
    leaderless: watch::Sender<Option<Instant>>,
    /// Since the node started.
    has_had_leader: AtomicBool,
}

#[derive(Debug, Default)]
struct Doubt {
    /// Since when the member has had no proof of a leader; `None` while it needs none.
    since: Option<Instant>,
    probe_times: ReadTimes,
}

impl Default for Detector {
    fn default() -> Self {
        let leaderless = watch::Sender::new(Some(Instant::now()));
        Self { doubt: Mutex::default(), probe: Notify::new(), leaderless, has_had_leader: false.into() }
    }
}

impl Detector {
    /// Handles a status. `reaches_member` is whether this node reaches a member of the chain; it matters only if this node is
    /// not a member itself.
    fn on_status(&self, status: &Status, reaches_member: bool, now: Instant) {
        let mut doubt = lock(&self.doubt);
        if status.head == 0 || !status.has_part {
            doubt.since = None;
            return self.set_leader(status.head != 0 && reaches_member, status.leaseless_for.min(LEADERLESS_MAX));
        }
        if status.serving && status.leaseless_for.is_zero() {
            doubt.since = None;
            return self.set_leader(true, Duration::ZERO);
        }
        self.probe.notify_one();
        let began = now.checked_sub(status.leaseless_for.min(STATUS_INTERVAL)).unwrap_or(now);
        let since = *doubt.since.get_or_insert(began);
        if now.duration_since(since) >= DOUBT_MAX + doubt.probe_times.allowance() {
            self.set_leader(false, DOUBT_MAX);
        }
    }

    /// Handles the answer to a probe.
    fn on_probe(&self, asked_at: Instant, now: Instant) {
        let mut doubt = lock(&self.doubt);
        if doubt.since.take().is_some() {
            doubt.probe_times.record(now - asked_at);
            self.set_leader(true, Duration::ZERO);
        }
    }

    fn on_no_status(&self, metrics: &Metrics) {
        metrics.lost_leader();
        self.set_leader(false, Duration::ZERO);
    }

    /// Records whether there is a leader. If not, there has been none for `leaderless_for` already.
    fn set_leader(&self, has_leader: bool, leaderless_for: Duration) {
        self.has_had_leader.fetch_or(has_leader, Ordering::Relaxed);
        self.leaderless.send_if_modified(|since| {
            let changes = since.is_none() != has_leader;
            if changes {
                let now = Instant::now();
                *since = (!has_leader).then(|| now.checked_sub(leaderless_for).unwrap_or(now));
            }
            changes
        });
    }
}

/// Completes when a stream has to end because there is no leader.
pub type Leaderless = BoxFuture<'static, ()>;

#[cfg(test)]
mod tests {
    use super::*;

    /// A member that has had no lease for `leaseless_for`.
    fn member(leaseless_for: Duration) -> Status {
        let (serving, has_part, is_current) = (true, true, true);
        Status {
            head: 1,
            configuration: 1,
            log_index: 0,
            applied_index: 0,
            serving,
            has_part,
            leaseless_for,
            is_current,
        }
    }

    /// Whether there is a leader after each status, while the member has no lease, and each probe takes `probe_len` intervals.
    fn verdicts(pulse: &Detector, probe_len: u32) -> Vec<bool> {
        let began = Instant::now();
        pulse.on_status(&member(Duration::ZERO), true, began);
        let verdict = |count: u32| {
            let now = began + STATUS_INTERVAL * count;
            if count.is_multiple_of(probe_len) {
                pulse.on_probe(now - STATUS_INTERVAL * probe_len, now);
            }
            pulse.on_status(&member(now - began), true, now);
            pulse.leaderless.borrow().is_none()
        };
        (1..=50).map(verdict).collect()
    }

    #[test]
    fn a_member_without_a_lease_has_a_leader_while_its_reads_are_answered() {
        assert!(!verdicts(&Detector::default(), 3).contains(&false));
    }

    #[test]
    fn a_member_whose_reads_are_not_answered_is_cut_off_after_a_second() {
        let verdicts = verdicts(&Detector::default(), u32::MAX);
        assert!(!verdicts[..4].contains(&false) && !verdicts[4..].contains(&true), "{verdicts:?}");
    }

    #[test]
    fn a_member_learns_that_its_reads_take_two_seconds() {
        let verdicts = verdicts(&Detector::default(), 10);
        assert!(!verdicts[20..].contains(&false), "{verdicts:?}");
    }
}
