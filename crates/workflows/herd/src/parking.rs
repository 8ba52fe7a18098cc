//! Finds the executions whose compensation is parked, so that lists, a metric and the log can tell a person.
//!
//! Every node follows all agendas, and an agenda says whether its execution is parked. The node then reads that one record for the reason.
//! An agenda of the first version does not say it. A parked execution waits for nothing, so the node reads the records of those that wait
//! for nothing, once for each step.
//!
//! Rejected: an index in the store. Nodes of an earlier release would not keep it up, and it would lack what they have parked.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_events::{Kind, Notice};
use quorate_kv::Revision;

use crate::layout::Id;
use crate::record::Agenda;
use crate::time::{sleep, timeout};
use crate::{Error, Herd, Record, Summary};

/// How often a node looks for newly parked executions, and how many records it reads in one round.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);
const ROUND_READS_MAX: usize = 256;
/// How long a list waits until this node has caught up with the shards, and how often it checks.
const CATCH_UP_MAX: Duration = Duration::from_secs(5);
const CATCH_UP_PAUSE: Duration = Duration::from_millis(10);

/// An execution whose compensation waits for a person.
#[derive(Clone, PartialEq, Debug)]
pub struct Parked {
    /// The execution.
    pub summary: Summary,
    /// Why it is parked.
    pub reason: String,
}

/// What the board knows of parked executions.
#[derive(Default)]
pub(crate) struct Parking {
    /// The executions that are or may be parked, with the revision whose record has yet to be read.
    unread: BTreeMap<Id, Revision>,
    parked: BTreeMap<Id, Parked>,
}

impl Parking {
    pub fn on_agenda(&mut self, id: Id, revision: Revision, agenda: Option<&Agenda>) {
        let is_idle = |agenda: &Agenda| {
            !agenda.has_ended && !agenda.has_calls && agenda.due.is_none() && agenda.activities.is_empty()
        };
        if agenda.is_some_and(|agenda| agenda.is_parked.unwrap_or_else(|| is_idle(agenda))) {
            self.unread.insert(id, revision);
        } else {
            self.unread.remove(&id);
            self.parked.remove(&id);
        }
    }

    pub fn count(&self) -> u64 {
        self.parked.len() as u64
    }

    /// Takes what was read for the agenda at `revision`. Returns the execution if it is newly parked.
    fn on_read(&mut self, id: Id, revision: Revision, parked: Option<Parked>) -> Option<Parked> {
        if self.unread.get(&id) != Some(&revision) {
            return None; // there is a later agenda, or a list has read the record meanwhile
        }
        self.unread.remove(&id);
        let before = match &parked {
            Some(parked) => self.parked.insert(id, parked.clone()),
            None => self.parked.remove(&id),
        };
        parked.filter(|parked| before.as_ref() != Some(parked))
    }
}

impl Herd {
    /// All parked executions that `is_wanted` accepts, in no particular order.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if this node cannot tell now that the list is complete; see [`Error`].
    pub async fn parked(&self, is_wanted: impl Fn(&Parked) -> bool) -> Result<Vec<Parked>, Error> {
        let behind =
            || Error::Unavailable("this node is still reading the unfinished executions: try again".to_owned());
        timeout(CATCH_UP_MAX, self.catch_up()).await.ok_or_else(behind)??;
        let wanted = |all: &mut Parking| all.parked.values().filter(|parked| is_wanted(parked)).cloned().collect();
        Ok(self.0.board.parking(wanted))
    }

    /// Why each of these executions is parked, if it is. The answer may be a moment late.
    pub async fn parking_reasons(&self, summaries: &[Summary]) -> Vec<Option<String>> {
        let mut reasons = Vec::with_capacity(summaries.len());
        for id in summaries.iter().map(|summary| Id::of(&summary.arn)) {
            if let Some(revision) = self.0.board.parking(|parking| parking.unread.get(&id).copied()) {
                let _ = self.read_parking(id, revision).await; // the next round tries again
            }
            reasons.push(self.0.board.parking(|parking| Some(parking.parked.get(&id)?.reason.clone())));
        }
        reasons
    }

    /// Runs until the future is dropped.
    pub(crate) async fn watch_parking(&self) {
        loop {
            if self.read_round().await.is_ok_and(|count| count == ROUND_READS_MAX) {
                continue;
            }
            sleep(ROUND_INTERVAL).await;
        }
    }

    async fn catch_up(&self) -> Result<(), Error> {
        for shard in self.shards().await? {
            let newest = shard.revision().await?;
            while !self.0.board.has_followed(shard.index, newest) {
                sleep(CATCH_UP_PAUSE).await;
            }
        }
        while self.read_round().await? == ROUND_READS_MAX {}
        Ok(())
    }

    /// Returns how many records it has read. A record that cannot be read does not keep the others from it.
    async fn read_round(&self) -> Result<usize, Error> {
        let unread: Vec<_> = self.0.board.parking(|parking| {
            parking.unread.iter().take(ROUND_READS_MAX).map(|(id, revision)| (*id, *revision)).collect()
        });
        let mut outcome = Ok(unread.len());
        for (id, revision) in unread {
            if let Err(error) = self.read_parking(id, revision).await {
                outcome = Err(error);
            }
        }
        outcome
    }

    async fn read_parking(&self, id: Id, revision: Revision) -> Result<(), Error> {
        let parked = self.load_briefly(id).await?.as_ref().and_then(Record::parked);
        if let Some(Parked { summary, reason }) = self.0.board.parking(|parking| parking.on_read(id, revision, parked))
        {
            let arn = summary.arn;
            // The reason quotes a worker, whose line breaks must not begin lines of the log.
            tracing::warn!(
                "the compensation of {arn} is parked and needs a person: {reason:?}. Remove the cause and run `quorate workflow redrive \
                 {arn}`, or undo the step yourself and run `quorate workflow stop {arn} --error Quorate.Skip`"
            );
            let message = format!("the compensation of {arn} is parked and needs a person");
            let notice = Notice::new(Kind::CompensationParked, message);
            notice.because("`quorate workflow list --status parked` says why").record_quietly();
        }
        Ok(())
    }
}

impl Record {
    fn parked(&self) -> Option<Parked> {
        let reason = self.execution.parking_reason()?.to_owned();
        Some(Parked { summary: self.indexed().summary, reason })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_records_that_may_be_parked_are_read() {
        let mut parking = Parking::default();
        let agendas = [
            ("says so", Agenda { is_parked: Some(true), has_calls: true, ..Agenda::default() }),
            ("old and idle", Agenda::default()),
            ("waits for a token", Agenda { is_parked: Some(false), ..Agenda::default() }),
            ("old and asleep", Agenda { due: Some(1), ..Agenda::default() }),
            ("old and calling", Agenda { has_calls: true, ..Agenda::default() }),
        ];
        for (name, agenda) in &agendas {
            parking.on_agenda(Id::of(name), Revision(1), Some(agenda));
        }
        let is_read = agendas.map(|(name, _)| parking.unread.contains_key(&Id::of(name)));
        assert_eq!(is_read, [true, true, false, false, false]);
    }
}
