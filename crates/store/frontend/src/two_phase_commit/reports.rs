//! Reports: the branches that need a person. They are keys beside the decisions, so every node lists the same ones, also after a restart.
//!
//! | state | leaves the list when |
//! |-------|----------------------|
//! | undecided | the branch has ended: by recovery after a person's decision, or by hand |
//! | waiting | its server has answered, or a person calls it repaired |
//! | unknown, mixed | a person calls it repaired, after deciding its run if the decision is lost |
//!
//! A person decides a run, not a branch, and the decision is written once. It is never forgotten, since nobody knows how many branches the
//! run has, and one may appear years later.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use quorate_events::{self as events, Notice};
use quorate_kv::prepared::Commit;
use quorate_model::Wire as _;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::decisions::{Decision, Decisions, Kind};
use super::runs::Run;
use super::{Outcome, Transactions};
use crate::error::{Error, Pending};

const COUNT_INTERVAL: Duration = Duration::from_secs(1);

/// A branch that needs a person.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "BranchInDoubt")]
pub struct Report {
    /// The name of its run, a colon, and its number in the run or `k` and the number of its keyspace, or a word.
    pub id: String,
    /// What is wrong with it.
    pub state: Trouble,
    /// The same for people.
    pub reason: String,
    /// When it was first reported, in seconds since 1970.
    pub since: u64,
    /// The key of its run's decision.
    pub run: String,
    /// The execution, if that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub execution: Option<String>,
    /// The name of its database in the configuration.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub database: Option<String>,
    /// Its name in `pg_prepared_xacts`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gid: Option<String>,
    /// The host that prepared it, with its port.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// The system identifier of the server that prepared it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub server: Option<String>,
    /// Its transaction id at that server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub xid: Option<u64>,
    /// The name of its keyspace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keyspace: Option<String>,
    /// In a keyspace: the operations of all ways through the transaction, of which the decision chooses some.
    pub operations: Vec<String>,
}

/// What is wrong with a branch.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "BranchState")]
pub enum Trouble {
    /// It is prepared, and this cluster cannot know its decision.
    Undecided,
    /// It is decided, and its server does not confirm its end.
    Waiting,
    /// It has ended against its decision.
    Mixed,
    /// A person has dealt with it. The report only keeps it from being reported again.
    Repaired,
    /// How it has ended, or how it should have, cannot be known.
    #[default]
    #[serde(other)]
    Unknown,
}

impl Trouble {
    /// Its name, as in JSON.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Undecided => "undecided",
            Self::Waiting => "waiting",
            Self::Mixed => "mixed",
            Self::Repaired => "repaired",
            Self::Unknown => "unknown",
        }
    }

    fn is_passing(self) -> bool {
        matches!(self, Self::Undecided | Self::Waiting)
    }
}

/// What a person says about a branch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Resolution {
    /// Its run commits. For a branch in a keyspace: the indexes of the operations to do.
    Commit(Option<Vec<u32>>),
    /// Its run is aborted.
    Abort,
    /// The data is right again.
    Repaired,
}

/// Why a resolution was not taken.
#[derive(Debug, thiserror::Error)]
pub enum Unresolved {
    /// It does not fit the branch, and nothing has changed. The text says what to do instead.
    #[error("{0}")]
    Unfit(String),
    /// The decisions do not answer. Repeating the request is safe.
    #[error(transparent)]
    Store(#[from] Error),
}

impl Report {
    /// The id of the report about a branch in a keyspace.
    pub(super) fn id_in_keyspace(run: &[u8], number: u32) -> String {
        format!("{}:k{number}", Run::name_in(run))
    }

    /// The id of the report about a run that needs a decision, and has no branch on the list.
    #[must_use]
    pub fn id_of_run(name: &str) -> String {
        format!("{name}:all")
    }

    /// The number of the keyspace in which the branch is prepared.
    #[must_use]
    pub fn keyspace_number(&self) -> Option<u32> {
        self.keyspace.as_ref()?;
        self.id.rsplit_once(":k")?.1.parse().ok()
    }

    /// Reads the value of a key of the kind [`Kind::Reports`].
    #[must_use]
    pub fn decode(value: &[u8]) -> Option<Self> {
        serde_json::from_slice(value).ok()
    }

    fn encode(&self) -> Bytes {
        serde_json::to_vec(self).expect("plain fields can be written").into()
    }

    /// The decision to commit this branch, and the branches in databases.
    fn commit(&self, operations: Option<Vec<u32>>) -> Result<Decision, Unresolved> {
        let count = self.operations.len() as u32;
        let keys = match (self.keyspace_number(), operations) {
            (None, None) => None,
            (None, Some(_)) => return unfit("only a branch in a keyspace has operations: leave them out"),
            (Some(number), None) if count == 0 => Some((number, Vec::new())),
            // Even a single operation may depend on a condition in another keyspace.
            (Some(_), None) => {
                return unfit("the lost decision chose among this branch's operations: name those that are to be done");
            }
            (Some(number), Some(chosen)) => {
                if !chosen.is_sorted_by(|a, b| a < b) || chosen.iter().any(|index| *index >= count) {
                    return unfit(format!("name operations below {count}, each once, in ascending order"));
                }
                Some((number, chosen))
            }
        };
        let keys = keys.map(|(number, chosen)| (number, Commit { chosen, answer: None }));
        Ok(Decision::Commit { keys: keys.into_iter().collect(), databases: Vec::new() })
    }
}

impl Decisions {
    /// Lists and logs a branch, unless it is listed for a reason that does not pass by itself, or was repaired.
    pub fn report(&self, mut report: Report) -> Pending<'_, ()> {
        Box::pin(async move {
            let key = Kind::Reports.key(report.id.as_bytes());
            let held = self.read(&key).await?;
            report.since = match held.as_deref().and_then(Report::decode) {
                Some(old) if old.state == report.state || !old.state.is_passing() => return Ok(()),
                Some(old) => old.since,
                None => quorate_runtime::clock::wall_ms() / 1_000,
            };
            if self.replace(&key, held, Some(report.encode())).await? {
                let Report { id, reason, .. } = &report;
                let branch = report.gid.as_ref().unwrap_or(id);
                let place = report.database.as_ref().or(report.keyspace.as_ref()).map_or("", String::as_str);
                tracing::warn!(
                    "the branch {branch} in {place} needs a person: {reason}. See `quorate commit show {id}`"
                );
                // The reason may quote a database, and so a user's data.
                let message = format!("the branch {branch} in {place} needs a person");
                let notice = Notice::new(events::Kind::CommitReported, message);
                notice.because(format!("`quorate commit show {id}` says why")).record_quietly();
            }
            Ok(())
        })
    }

    /// Takes a branch that has ended off the list, unless it is listed for a reason that does not pass by itself.
    pub fn withdraw<'a>(&'a self, id: &'a str) -> Pending<'a, ()> {
        Box::pin(async move {
            let key = Kind::Reports.key(id.as_bytes());
            let held = self.read(&key).await?;
            let is_passing = held.as_deref().and_then(Report::decode).is_some_and(|report| report.state.is_passing());
            if is_passing && self.replace(&key, held, None).await? {
                let message = format!("the branch {id} has ended, and no longer needs a person");
                Notice::new(events::Kind::CommitResolved, message).record();
            }
            Ok(())
        })
    }

    /// The reports whose ids begin with `prefix`, also of repaired branches.
    pub fn reports<'a>(&'a self, prefix: &'a str) -> Pending<'a, Vec<Report>> {
        Box::pin(async move {
            let entries = self.entries(Kind::Reports, prefix).await?;
            Ok(entries.iter().filter_map(|(_, value)| Report::decode(value)).collect())
        })
    }

    /// Records what a person says about a branch. Recovery then ends the branches of a run that was decided.
    async fn take(&self, report: &Report, resolution: Resolution) -> Result<(), Unresolved> {
        match resolution {
            Resolution::Commit(operations) => self.decide_by_hand(report, report.commit(operations)?).await,
            Resolution::Abort => self.decide_by_hand(report, Decision::Abort).await,
            Resolution::Repaired if report.state == Trouble::Undecided => {
                unfit("the branch is still prepared, or its execution needs a decision: commit or abort it")
            }
            Resolution::Repaired if self.lacks_decision(report).await? => {
                unfit("the decision is lost: commit or abort the transaction first, then call the branch repaired")
            }
            Resolution::Repaired => {
                let key = Kind::Reports.key(report.id.as_bytes());
                let held = self.read(&key).await?;
                let is_as_seen = held.as_deref().and_then(Report::decode).as_ref() == Some(report);
                let repaired = Report { state: Trouble::Repaired, ..report.clone() };
                if is_as_seen && self.replace(&key, held, Some(repaired.encode())).await? { Ok(()) } else { changed() }
            }
        }
    }

    /// Whether a branch has ended, and the decision about it is lost.
    async fn lacks_decision(&self, report: &Report) -> Result<bool, Error> {
        let run = Bytes::from(report.run.clone());
        if report.state != Trouble::Unknown || self.known(&run).await?.is_some() {
            return Ok(false);
        }
        Ok(!Run::is_under(&Run::name_in(&run), &self.identity().await?))
    }

    async fn decide_by_hand(&self, report: &Report, mut wanted: Decision) -> Result<(), Unresolved> {
        let run = Bytes::from(report.run.clone());
        let key = Kind::ByHand.key(Run::name_in(&run).as_bytes());
        let held = self.read(&key).await?;
        let known = self.known(&run).await?;
        if let Some(known) = known.as_ref().filter(|known| known.outcome() != wanted.outcome()) {
            let outcome = if known.outcome() == Outcome::Commit { "commit" } else { "abort" };
            return unfit(format!("the decision is to {outcome}, and other branches may have followed it: it stays"));
        }
        if report.state != Trouble::Undecided && !self.lacks_decision(report).await? {
            return unfit("no decision ends this branch now: see that its data is right, then call it repaired");
        }
        if let (Some(Decision::Commit { keys: earlier, .. }), Decision::Commit { keys, .. }) = (known, &mut wanted) {
            if keys.iter().any(|new| earlier.iter().any(|old| old.0 == new.0 && old != new)) {
                return unfit("other operations were chosen for this branch: the decision stays");
            }
            keys.retain(|new| !earlier.contains(new));
            keys.extend(earlier);
        }
        if !self.replace(&key, held, Some(wanted.to_bytes())).await? {
            return changed();
        }
        Ok(self.withdraw(&Report::id_of_run(&Run::name_in(&run))).await?)
    }
}

fn unfit<T>(why: impl Into<String>) -> Result<T, Unresolved> {
    Err(Unresolved::Unfit(why.into()))
}

fn changed() -> Result<(), Unresolved> {
    unfit("the branch has changed meanwhile: look at it again")
}

impl Transactions {
    /// The branches that need a person, and whose ids begin with `prefix`. The caller has checked permissions.
    ///
    /// # Errors
    /// When the decisions do not answer.
    pub fn branches_in_doubt<'a>(&'a self, prefix: &'a str) -> Pending<'a, Vec<Report>> {
        Box::pin(async move {
            let Some(decisions) = self.existing_decisions() else { return Ok(Vec::new()) };
            let mut reports = decisions.reports(prefix).await?;
            reports.retain(|report| report.state != Trouble::Repaired);
            Ok(reports)
        })
    }

    /// Records and logs what a person says about a branch. The caller has checked permissions.
    pub fn resolve_by_hand<'a>(&'a self, report: &'a Report, resolution: Resolution) -> Pending<'a, (), Unresolved> {
        Box::pin(async move {
            self.decisions().await?.take(report, resolution.clone()).await?;
            let message = format!("a person has resolved the branch {}", report.gid.as_ref().unwrap_or(&report.id));
            tracing::warn!("{message}: {resolution:?}");
            Notice::new(events::Kind::CommitResolved, message).record_quietly();
            Ok(())
        })
    }

    /// Keeps the metric right, and withdraws the reports about branches that have left their keyspaces. While there is no report, it
    /// reads only at the start and when this node's copy of the decisions has changed, so that they can sleep.
    pub(super) async fn count_reports(&self) {
        let count = &self.metrics.branches_in_doubt;
        let mut counted_at = None;
        loop {
            sleep(COUNT_INTERVAL).await;
            let Some(decisions) = self.existing_decisions() else { continue };
            let revision = self.revision_of_decisions();
            let is_news = counted_at.is_none_or(|counted_at| revision > counted_at);
            if !is_news && count.load(Ordering::Relaxed) == 0 {
                continue;
            }
            let Ok(reports) = self.branches_in_doubt("").await else { continue };
            counted_at = Some(revision);
            count.store(reports.len(), Ordering::Relaxed);
            for report in reports {
                if let Some(number) = report.keyspace_number()
                    && self.runs_in(number).await.is_some_and(|runs| runs.iter().all(|run| *run != report.run))
                {
                    let _ = decisions.withdraw(&report.id).await; // or in the next round
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::decisions::tests::decisions;
    use super::*;

    fn in_keyspace(number: u32) -> Report {
        Report {
            id: Report::id_in_keyspace(b"k/old-00000000", number),
            state: Trouble::Undecided,
            run: "k/old-00000000".to_owned(),
            keyspace: Some("orders".to_owned()),
            operations: vec!["put a".to_owned(), "put b".to_owned()],
            ..Report::default()
        }
    }

    #[tokio::test]
    async fn a_person_decides_a_run_once_and_chooses_the_operations_of_each_keyspace() -> Result<(), Unresolved> {
        let (decisions, first, second) = (decisions(), in_keyspace(1), in_keyspace(2));
        let commit = |chosen: &[u32]| Resolution::Commit(Some(chosen.to_vec()));
        for unfit in [Resolution::Repaired, Resolution::Commit(None), commit(&[2]), commit(&[1, 1])] {
            assert!(decisions.take(&first, unfit).await.is_err());
        }
        decisions.take(&first, commit(&[1])).await?;
        decisions.take(&first, commit(&[1])).await?;
        assert!(decisions.take(&first, commit(&[0])).await.is_err());
        assert!(decisions.take(&second, Resolution::Abort).await.is_err());
        decisions.take(&second, commit(&[])).await?;
        let keys = [(2, vec![]), (1, vec![1])].map(|(number, chosen)| (number, Commit { chosen, answer: None }));
        let expected = Decision::Commit { keys: keys.into(), databases: Vec::new() };
        assert_eq!(decisions.resolve(&first.run.into()).await?, Some(expected));
        Ok(())
    }

    #[tokio::test]
    async fn even_a_single_operation_is_done_only_if_a_person_chooses_it() -> Result<(), Unresolved> {
        let (decisions, single) = (decisions(), Report { operations: vec!["put a".to_owned()], ..in_keyspace(1) });
        assert!(decisions.take(&single, Resolution::Commit(None)).await.is_err());
        decisions.take(&Report { operations: Vec::new(), ..in_keyspace(2) }, Resolution::Commit(None)).await
    }

    #[tokio::test]
    async fn only_a_person_takes_a_mixed_branch_off_the_list_and_then_for_good() -> Result<(), Unresolved> {
        let (decisions, mixed) = (decisions(), Report { state: Trouble::Mixed, ..in_keyspace(1) });
        decisions.report(Report { state: Trouble::Waiting, ..mixed.clone() }).await?;
        decisions.report(mixed.clone()).await?;
        decisions.withdraw(&mixed.id).await?;
        let listed = decisions.reports("").await?.remove(0);
        assert_eq!(listed.state, Trouble::Mixed);
        decisions.take(&listed, Resolution::Repaired).await?;
        decisions.report(mixed).await?;
        assert_eq!(decisions.reports("").await?[0].state, Trouble::Repaired);
        Ok(())
    }
}
