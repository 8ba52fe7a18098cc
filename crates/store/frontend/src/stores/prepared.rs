//! How requests wait for keys that a prepared branch of two-phase commit has locked.
//!
//! A request that waits looks at this node's copy of the store, at growing intervals. Branches end within milliseconds unless a node dies.
//! Rejected: waking requests by published views, which would make every write of the keyspace copy what it changes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_kv::{Answer, Command, Refused, Span};
use quorate_node::keyspace::{Keyspace, View};
use quorate_timing::Backoff;
use tokio::time::{Instant, sleep};

use crate::declined::Declined;
use crate::error::{Error, Pending};

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(32)).growing_by(25);

/// A linearizable view of everything. It does not wait for prepared branches.
pub(super) fn view_of_all(keyspace: &Keyspace) -> Pending<'_, View, Declined> {
    Box::pin(async move { Ok(Arc::unwrap_or_clone(keyspace.read(vec![Span::all()]).await?)) })
}

/// Waits until no prepared branch may write a key of `spans`, and returns a view from then. `view` is linearizable.
pub(crate) fn view_without_doubt<'a>(
    keyspace: &'a Keyspace,
    view: Arc<View>,
    spans: &'a [Span],
) -> Pending<'a, Arc<View>, Declined> {
    Box::pin(async move {
        // A branch that is prepared after the read began may come after it. For several keys that does not help: the view could show a
        // write that followed this branch's transaction.
        let first: Option<Vec<Bytes>> =
            if let [key @ Span::Key(_)] = spans { Some(view.writers_of(key).cloned().collect()) } else { None };
        let is_in_doubt = |view: &View| match &first {
            Some(first) => view.prepared_runs().any(|run| first.contains(run)),
            None => spans.iter().any(|span| view.is_in_doubt(span)),
        };
        view_after_doubt(keyspace, Arc::unwrap_or_clone(view), is_in_doubt).await.map(Arc::new)
    })
}

/// A linearizable view of a shard in which no prepared branch has keys that the shard has ceded. No new branch gets such keys.
pub(crate) async fn view_to_copy(keyspace: &Keyspace) -> Result<View, Declined> {
    let mut pauses = Pauses::within(keyspace.patience());
    loop {
        let view = view_of_all(keyspace).await?;
        if !view.has_prepared_elsewhere() || !pauses.next().await {
            return Ok(view);
        }
    }
}

/// A linearizable view from after the end of the branches that are prepared now, whose transactions may be acknowledged already.
pub(crate) async fn view_after_prepared(keyspace: &Keyspace) -> Result<View, Declined> {
    let view = view_of_all(keyspace).await?;
    let first: Vec<_> = view.prepared_runs().cloned().collect();
    view_after_doubt(keyspace, view, |view| view.prepared_runs().any(|run| first.contains(run))).await
}

async fn view_after_doubt(
    keyspace: &Keyspace,
    mut view: View,
    is_in_doubt: impl Fn(&View) -> bool,
) -> Result<View, Declined> {
    let mut pauses = Pauses::within(keyspace.patience());
    while is_in_doubt(&view) {
        if !pauses.next().await {
            return Err(Error::KeysPrepared.into());
        }
        view = view_of_all(keyspace).await?;
    }
    Ok(view)
}

/// Proposes a command, and again whenever a prepared branch that held it up has ended, for at most `wait_max`.
pub(crate) async fn propose_in_turn(
    keyspace: &Keyspace,
    command: &Command,
    wait_max: Duration,
) -> Result<Answer, Declined> {
    let answer = keyspace.propose(command.clone()).await?;
    repeat_while_prepared(keyspace, command, answer, wait_max).await
}

/// The same for a command that was proposed once, and got this answer.
pub(super) async fn repeat_while_prepared(
    keyspace: &Keyspace,
    command: &Command,
    mut answer: Answer,
    wait_max: Duration,
) -> Result<Answer, Declined> {
    let mut pauses = Pauses::within(wait_max);
    while answer.outcome == Err(Refused::Prepared) && until_free(keyspace, command, &mut pauses).await {
        answer = keyspace.propose(command.clone()).await?;
    }
    Ok(answer)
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
