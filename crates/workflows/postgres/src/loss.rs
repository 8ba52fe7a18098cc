//! After a restore, an execution may come to a transaction that the lost cluster had begun. If anything shows such a run, the call starts no
//! other. It writes a claim that *holds* the transaction: the outcome is whatever a person decides about that run.
//!
//! | what shows the run | when |
//! |--------------------|------|
//! | its roster | it was preparing during the snapshot |
//! | a prepared branch in a database | nobody has ended that branch yet |
//! | a sighting, which is never forgotten | a node has seen such a branch or roster, whoever has ended it since |
//! | a report or a person's decision, by the run's name | it has only branches in keyspaces |
//!
//! A silent host may have the only prepared branch, so an execution from before the loss waits for all hosts. A younger one does not: a host
//! may be gone for good.

use bytes::Bytes;
use futures_util::future::join_all;
use quorate_frontend::Error;
use quorate_frontend::two_phase_commit::{Decision, Decisions, Kind, Report, Run, Trouble};
use quorate_kv::Txn;
use quorate_model::Wire as _;
use tokio::time::{Instant, sleep};

use crate::record::{Name, Recorded};
use crate::recovery::{IN_DOUBT_MAX, prepared_anywhere};
use crate::roster::{DECISION_IS_LOST, Roster};
use crate::transaction::{ASK_INTERVAL, Call};
use crate::{Outcome, TransactionId};

/// What the id of a report about the `Keys` branch of a held transaction ends with.
pub(crate) const KEYS: &str = ":keys";

/// How many hosts of a database have answered.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Heard {
    NoPrimary,
    APrimary,
    All,
}

/// Records that the run of this branch, whose decision may be lost, belongs to its operation. Call it before the branch is listed.
pub(crate) async fn record_sighting(decisions: &Decisions, branch: &Name<'_>) -> Result<(), Error> {
    let key = Kind::Sightings.key(format!("{}{}", branch.operation(), branch.run).as_bytes());
    decisions.write_once(&key, Bytes::copy_from_slice(branch.run.as_bytes())).await.map(drop)
}

impl Call<'_> {
    /// Holds the transaction if it has a run whose decision may be lost. Returns its claim in that case.
    pub async fn hold_after_loss(&self, rosters: &[Roster]) -> Result<Option<Bytes>, Error> {
        let identity = self.shared.identity().await?;
        let is_old = self.is_from_before_the_loss().await?;
        let needed = if is_old { Heard::All } else { Heard::APrimary };
        let (mut databases, began) = (self.databases(), Instant::now());
        loop {
            let mut runs: Vec<String> = rosters.iter().map(|roster| roster.run.clone()).collect();
            let looks = databases.iter().map(|name| self.runs_of_strangers(name, identity, needed));
            let looks = join_all(looks).await;
            let mut silent = Vec::new();
            for (name, (heard, strangers)) in databases.into_iter().zip(looks) {
                runs.extend(strangers);
                if is_old && heard == Heard::All {
                    self.stop_waiting(identity, &name).await?;
                } else if is_old {
                    silent.push(name);
                }
            }
            // After the look, since a branch is sighted before it is ended.
            runs.extend(self.sighted_runs().await?);
            if is_old && self.keys().is_some() {
                runs.extend(self.runs_known_to_people().await?);
            }
            runs.retain(|run| !Run::is_under(run, identity));
            if let Some(claimed) = self.hold(runs).await? {
                return Ok(Some(claimed));
            }
            databases = Vec::new();
            for name in silent {
                let reason = "a host does not answer, and may have branches from before a restore or a recovery";
                if self.waits_for(identity, &name, reason, began).await? {
                    databases.push(name);
                }
            }
            if databases.is_empty() {
                return Ok(None);
            }
            sleep(ASK_INTERVAL).await;
        }
    }

    /// Holds the transaction for the first of these runs that is not aborted.
    async fn hold(&self, runs: Vec<String>) -> Result<Option<Bytes>, Error> {
        let Some(run) = self.first_not_aborted(runs).await? else { return Ok(None) };
        let held = Recorded::held(self.id.clone(), run).to_bytes();
        self.decisions.write_once(&self.id.claim_key(), held).await.map(Some)
    }

    /// The run that decides a held transaction. If the run of its claim is aborted, another one of the lost cluster may have committed.
    pub async fn deciding_run(&self, held: &str, rosters: &[Roster]) -> Result<String, Error> {
        let identity = self.shared.identity().await?;
        let mut others: Vec<String> = rosters.iter().map(|roster| roster.run.clone()).collect();
        others.extend(self.sighted_runs().await?);
        others.retain(|run| !Run::is_under(run, identity));
        let runs = [vec![held.to_owned()], others].concat();
        Ok(self.first_not_aborted(runs).await?.unwrap_or_else(|| held.to_owned()))
    }

    async fn first_not_aborted(&self, runs: Vec<String>) -> Result<Option<String>, Error> {
        for run in runs {
            if self.decisions.known(&Kind::Databases.key(run.as_bytes())).await? != Some(Decision::Abort) {
                return Ok(Some(run));
            }
        }
        Ok(None)
    }

    async fn sighted_runs(&self) -> Result<Vec<String>, Error> {
        let sightings = self.decisions.entries(Kind::Sightings, &self.id.operation_in_a_name()).await?;
        Ok(sightings.iter().map(|(_, run)| String::from_utf8_lossy(run).into_owned()).collect())
    }

    async fn is_from_before_the_loss(&self) -> Result<bool, Error> {
        let lost = self.shared.lost_at_ms.get_or_try_init(|| self.decisions.lost_at_ms()).await?;
        let Some(lost) = *lost else { return Ok(false) };
        let started = self.shared.engine.started_at_ms(self.id).await.ok_or(Error::TimedOut)?;
        Ok(started <= lost)
    }

    /// The runs of this operation that are prepared in a database under another identity.
    async fn runs_of_strangers(&self, name: &str, identity: &str, needed: Heard) -> (Heard, Vec<String>) {
        let Some(database) = self.shared.databases.get(name) else { return (Heard::NoPrimary, Vec::new()) };
        let earlier = self.shared.without_strangers().get(name).copied();
        if let Some(heard) = earlier.filter(|heard| *heard >= needed) {
            return (heard, Vec::new());
        }
        let Some(prepared) = prepared_anywhere(database).await else { return (Heard::NoPrimary, Vec::new()) };
        let heard = if prepared.is_whole { Heard::All } else { Heard::APrimary };
        let mut strangers: Vec<_> = prepared.gids.iter().filter_map(|(_, gid)| Name::of(gid)).collect();
        strangers.retain(|name| name.identity != identity);
        if strangers.is_empty() {
            self.shared.without_strangers().insert(name.to_owned(), heard); // a lost cluster prepares no more
        }
        (heard, strangers.iter().filter(|name| name.is_of(self.id)).map(|name| name.run.to_owned()).collect())
    }

    /// The runs of this attempt and of earlier ones that are listed, or that a person has decided.
    async fn runs_known_to_people(&self) -> Result<Vec<String>, Error> {
        let reports = self.decisions.reports("").await?;
        let mut runs: Vec<String> = reports.iter().map(|report| Run::name_in(report.run.as_bytes())).collect();
        let decided = self.decisions.entries(Kind::ByHand, "").await?;
        runs.extend(decided.iter().map(|(key, _)| Run::name_in(key)));
        let prefix_of = |attempt| Run::prefix_of(&TransactionId { attempt, ..self.id.clone() }.hash());
        let prefixes: Vec<String> = (0..=self.id.attempt).map(prefix_of).collect();
        runs.retain(|run| Run::has_roster(run) && prefixes.iter().any(|prefix| run.starts_with(prefix)));
        Ok(runs)
    }

    /// The outcome of a held transaction without a decision. If none of its branches is listed, it lists the run, so that a person can decide.
    pub async fn ask_for_decision(&self, run: &str) -> Result<Outcome, Error> {
        let began = Instant::now();
        let prefix = format!("{run}:");
        let id = loop {
            let reports = self.decisions.reports(&prefix).await?;
            if let Some(listed) = reports.into_iter().find(|report| report.state != Trouble::Repaired) {
                break listed.id;
            }
            // By then, recovery has listed a branch that is prepared.
            if began.elapsed() > 3 * IN_DOUBT_MAX {
                let reason = format!("{DECISION_IS_LOST}, and its execution needs one");
                self.decisions.report(self.report(run, Report::id_of_run(run), Trouble::Undecided, reason)).await?;
                break Report::id_of_run(run);
            }
            sleep(ASK_INTERVAL).await;
        };
        let cause = "the transaction began before a restore or a recovery, which may have lost its decision";
        Ok(Outcome::InDoubt(format!("{cause}. See `quorate commit show {id}`")))
    }

    /// Commits the keys of a held transaction, or lists them unless all were still prepared. Returns the outcome if a person has yet to
    /// choose operations.
    pub async fn commit_held_keys(&self, run: &str, txn: &Txn, decision: &Decision) -> Result<Option<Outcome>, Error> {
        let Decision::Commit { keys, .. } = decision else { return Ok(None) };
        for report in self.decisions.reports(&format!("{run}:")).await? {
            let is_open = report.keyspace_number().is_some_and(|number| keys.iter().all(|(its, _)| *its != number));
            if is_open && report.state == Trouble::Undecided {
                let cause = "a person has yet to choose the operations in a keyspace";
                return Ok(Some(Outcome::InDoubt(format!("{cause}. See `quorate commit show {}`", report.id))));
            }
        }
        if let Some(transactions) = &self.shared.transactions {
            let is_committed =
                transactions.commit_in_keyspaces(&Kind::Databases.key(run.as_bytes()), keys.clone()).await;
            if is_committed && transactions.key_branches(txn, None).is_ok_and(|branches| branches.count() <= keys.len())
            {
                return Ok(None);
            }
        }
        let reason = "the transaction is to commit, and a restore or a recovery may have lost its `Keys` branch";
        self.decisions.report(self.report(run, format!("{run}{KEYS}"), Trouble::Unknown, reason.to_owned())).await?;
        Ok(None)
    }
}
