//! Reads the records of the executions that may need a person, and tells lists, events and the log of them. `concerns` says which those are.

use std::sync::Arc;
use std::time::Duration;

use quorate_events::{Kind, Notice};
use quorate_kv::Revision;
use quorate_timing::duration::approximate;

use crate::board::Board;
use crate::concerns::ROUND_READS_MAX;
use crate::layout::Id;
use crate::outcomes::{MachineCounts, Outcomes};
use crate::records::Records;
use crate::time::sleep;
use crate::timekeeper::Timekeeper;
use crate::{Cluster, Concern, Concerned, Counts, Error, Summary};

/// How often a node looks for such executions.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);

/// Tells how many executions run, how they end, and which of them need a person.
pub struct Monitor {
    pub(crate) cluster: Arc<dyn Cluster>,
    pub(crate) board: Arc<Board>,
    pub(crate) time: Arc<Timekeeper>,
    pub(crate) records: Arc<Records>,
    pub(crate) outcomes: Arc<Outcomes>,
}

impl Monitor {
    /// What this node knows of the running executions.
    #[must_use]
    pub fn counts(&self) -> Counts {
        self.board.counts()
    }

    /// What this node has counted, by the ARN of the state machine. Those beyond a limit count together, under the empty text.
    #[must_use]
    pub fn machines(&self) -> Vec<(String, MachineCounts)> {
        self.outcomes.counts(self.time.now())
    }

    /// All executions of this concern that `is_wanted` accepts, in no particular order.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if this node cannot tell now that the list is complete; see [`Error`].
    pub async fn concerned(
        &self,
        concern: Concern,
        is_wanted: impl Fn(&Concerned) -> bool,
    ) -> Result<Vec<Concerned>, Error> {
        self.records.catch_up().await?;
        while self.read_round(concern).await? == ROUND_READS_MAX {}
        Ok(self.board.concerns(|all| all.list(concern).read.values().filter(|it| is_wanted(it)).cloned().collect()))
    }

    /// For each of these executions the reason, if it is of this concern. The answer may be a moment late.
    pub async fn reasons(&self, concern: Concern, summaries: &[Summary]) -> Vec<Option<String>> {
        let mut reasons = Vec::with_capacity(summaries.len());
        for id in summaries.iter().map(|summary| Id::of(&summary.arn)) {
            if let Some(revision) = self.board.concerns(|all| all.list(concern).unread.get(&id).copied()) {
                let _ = self.read_concern(concern, id, revision).await; // the next round tries again
            }
            reasons.push(self.board.concerns(|all| Some(all.list(concern).read.get(&id)?.reason.clone())));
        }
        reasons
    }

    /// Runs until the future is dropped.
    pub(crate) async fn watch_concerns(&self) {
        loop {
            for concern in [Concern::Parked, Concern::Stuck] {
                while self.read_round(concern).await.is_ok_and(|count| count == ROUND_READS_MAX) {}
            }
            self.announce();
            sleep(ROUND_INTERVAL).await;
        }
    }

    /// The log has no reasons, since a reason may quote the data of an execution.
    fn announce(&self) {
        let (parked, stuck) = self.board.concerns(|all| (all.parked.take_untold(), all.stuck.take_untold()));
        for arn in parked {
            let message = format!("{arn} is parked and needs a person");
            let advice = "`quorate workflow list --status parked` says why, and what to do";
            tracing::warn!("{message}: {advice}");
            Notice::new(Kind::CompensationParked, message).because(advice).record_quietly();
        }
        let who = match stuck.as_slice() {
            [] => return,
            [only] => format!("{only} has"),
            [first, others @ ..] => format!("{first} and {} more have", others.len()),
        };
        let message = format!("{who} made no progress for {}", approximate(self.cluster.stuck_after()));
        let advice = "`quorate workflow list --status stuck` says why";
        tracing::warn!("{message}: {advice}");
        Notice::new(Kind::ExecutionStuck, message).because(advice).record_quietly();
    }

    /// Returns how many records it has read. A record that cannot be read does not keep the others from it.
    async fn read_round(&self, concern: Concern) -> Result<usize, Error> {
        let stuck_after = u64::try_from(self.cluster.stuck_after().as_millis()).unwrap_or(u64::MAX);
        let threshold = self.time.now().saturating_sub(stuck_after);
        let unread = self.board.concerns(|all| {
            all.advance(threshold);
            all.next_to_read(concern)
        });
        let mut outcome = Ok(unread.len());
        for (id, revision) in unread {
            if let Err(error) = self.read_concern(concern, id, revision).await {
                outcome = Err(error);
            }
        }
        outcome
    }

    async fn read_concern(&self, concern: Concern, id: Id, revision: Revision) -> Result<(), Error> {
        let record = self.records.load_briefly(id).await?;
        self.board.concerns(|all| {
            let found = record.and_then(|record| record.concerned(concern, all.threshold));
            all.list(concern).on_read(id, revision, found);
        });
        Ok(())
    }
}
