//! A member's side of two-phase commit: the requests of coordinators, and how other requests wait for prepared keys.
//!
//! A request that waits looks at this node's copy of the store, at growing intervals. Branches end within milliseconds unless a node dies.
//! Rejected: waking requests by published views, which would make every write of the keyspace copy what it changes.

use std::time::Duration;

use bytes::Bytes;
use quorate_kv::prepared::{Branch, Commit};
use quorate_kv::{Answer, Command, Refused, Span};
use quorate_model::{Wire, wire_enum};
use quorate_node::keyspace::{Keyspace, View};
use quorate_timing::Backoff;
use tokio::time::{Instant, sleep};

use crate::capabilities::leases_of;
use crate::request::Retry;
use crate::{Call, Error, Frontend, Reply, Request, reads};

/// How long a branch waits for its keys. Its run holds other keys meanwhile, and then releases them and starts again.
const LOCK_WAIT_MAX: Duration = Duration::from_millis(500);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(32)).growing_by(25);

/// A request of a coordinator to a keyspace. From feature level 4 on.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum BranchRequest {
    /// Stores a branch, and locks its keys.
    Prepare(Box<Branch>),
    /// Reads what operations of a prepared branch will answer.
    Rehearse {
        /// The id of the run.
        run: Bytes,
        /// The indexes of the operations.
        chosen: Vec<u32>,
    },
    /// Commits or aborts a branch.
    Finish {
        /// The id of the run.
        run: Bytes,
        /// What to commit; `None` aborts.
        commit: Option<Commit>,
    },
    /// Lists the runs that are prepared.
    List,
}

impl BranchRequest {
    /// A second copy of a Prepare could arrive after the commit, and be committed again.
    pub(crate) fn retry(&self) -> Retry {
        if matches!(self, Self::Prepare(_)) { Retry::Never } else { Retry::Freely }
    }
}

impl Frontend {
    pub(super) async fn ask_branch(&self, number: u32, request: BranchRequest) -> Result<Reply, Error> {
        self.answer_or_forward(&Call::of_node(), Request::Branch(number, request)).await
    }

    /// Ends a branch, and returns whether that is confirmed. The branch of a deleted keyspace has ended with it.
    pub(super) async fn finish_branch(&self, number: u32, run: Bytes, commit: Option<Commit>) -> bool {
        self.was_deleted(number) || self.ask_branch(number, BranchRequest::Finish { run, commit }).await.is_ok()
    }

    pub(super) fn was_deleted(&self, number: u32) -> bool {
        number > 0 && self.mounts.directory().borrow().state.was_deleted(number)
    }

    pub(crate) async fn branch_locally(&self, number: u32, request: &BranchRequest) -> Result<Reply, Error> {
        let here = if number == 0 { self.clone() } else { self.for_number(number)? };
        let command = match request {
            BranchRequest::Prepare(branch) => Command::Prepare(branch.clone()),
            BranchRequest::Finish { run, commit } => Command::Finish { run: run.clone(), commit: commit.clone() },
            BranchRequest::Rehearse { run, chosen } => return here.rehearse(run, chosen).await.map(Reply::Read),
            BranchRequest::List => {
                return Ok(Reply::Runs(here.view_of_all().await?.prepared_runs().cloned().collect()));
            }
        };
        let answer = propose_in_turn(&here.keyspace, &command, LOCK_WAIT_MAX).await?;
        Ok(Reply::Changed(answer.revision, answer.outcome?))
    }

    async fn rehearse(&self, run: &Bytes, chosen: &[u32]) -> Result<crate::TxnReply, Error> {
        let mut view = self.view_of_all().await?;
        let txn = view.rehearse(run, chosen)?;
        if self.number > 0 {
            for lease in leases_of(&Command::Txn(txn.clone())) {
                if view.lease(lease).is_none() && self.create_lease_shadow(lease).await? {
                    view = self.view_of_all().await?;
                    view.rehearse(run, chosen)?;
                }
            }
        }
        reads::read_txn(&view, txn).await
    }

    /// Waits until no prepared branch may write a key of `spans`, and returns a view from then. `view` is linearizable.
    pub(crate) async fn view_without_doubt(&self, mut view: View, spans: &[Span]) -> Result<View, Error> {
        // A branch that is prepared after the read began may come after it. For several keys that does not help: the view could show a
        // write that followed this branch's transaction.
        let first: Option<Vec<Bytes>> =
            if let [key @ Span::Key(_)] = spans { Some(view.writers_of(key).cloned().collect()) } else { None };
        let is_in_doubt = |view: &View| match &first {
            Some(first) => view.prepared_runs().any(|run| first.contains(run)),
            None => spans.iter().any(|span| view.is_in_doubt(span)),
        };
        let mut pauses = Pauses::within(self.keyspace.patience());
        while is_in_doubt(&view) {
            if !pauses.next().await {
                return Err(Error::KeysPrepared);
            }
            view = self.view_of_all().await?;
        }
        Ok(view)
    }

    /// A linearizable view of a shard in which no prepared branch has keys that the shard has ceded. No new branch gets such keys.
    pub(crate) async fn view_to_copy(&self) -> Result<View, Error> {
        let mut pauses = Pauses::within(self.keyspace.patience());
        loop {
            let view = self.view_of_all().await?;
            if !view.has_prepared_elsewhere() || !pauses.next().await {
                return Ok(view);
            }
        }
    }
}

/// A linearizable view from after the end of the branches that are prepared now, whose transactions may be acknowledged already.
pub(crate) async fn view_after_prepared(keyspace: &Keyspace) -> Result<View, Error> {
    let mut view = keyspace.read(vec![Span::all()]).await?;
    let (first, mut pauses): (Vec<_>, _) =
        (view.prepared_runs().cloned().collect(), Pauses::within(keyspace.patience()));
    while view.prepared_runs().any(|run| first.contains(run)) {
        if !pauses.next().await {
            return Err(Error::KeysPrepared);
        }
        view = keyspace.read(vec![Span::all()]).await?;
    }
    Ok(view)
}

/// Proposes a command, and again whenever a prepared branch that held it up has ended, for at most `wait_max`.
pub(crate) async fn propose_in_turn(
    keyspace: &Keyspace,
    command: &Command,
    wait_max: Duration,
) -> Result<Answer, Error> {
    let mut waiting = None;
    loop {
        let answer = keyspace.propose(command.clone()).await?;
        if answer.outcome != Err(Refused::Prepared) {
            return Ok(answer);
        }
        if !Box::pin(until_free(keyspace, command, waiting.get_or_insert_with(|| Pauses::within(wait_max)))).await {
            return Ok(answer);
        }
    }
}

/// Returns false if the time is over first.
async fn until_free(keyspace: &Keyspace, command: &Command, pauses: &mut Pauses) -> bool {
    while pauses.next().await {
        if !keyspace.peek().await.is_ok_and(|view| view.holds_up(command)) {
            pauses.backoff.reset(); // or commands that have waited long would lose every race against new ones
            return true;
        }
    }
    false
}

/// Growing pauses, for a limited time.
struct Pauses {
    backoff: Backoff,
    end: Instant,
}

impl Pauses {
    fn within(time: Duration) -> Self {
        Self { backoff: BACKOFF, end: Instant::now() + time }
    }

    /// Pauses, unless the time is over.
    async fn next(&mut self) -> bool {
        let pause = self.backoff.next_pause();
        if Instant::now() + pause > self.end {
            return false;
        }
        sleep(pause).await;
        true
    }
}

impl Wire for BranchRequest {
    wire_enum! { "request of a coordinator",
        1 => Prepare(branch), 2 => Rehearse { run, chosen }, 3 => Finish { run, commit }, 4 => List,
    }
}
