//! One call for a transaction: it starts runs until the transaction has a claim, and answers when all branches have ended as decided.

use std::sync::Arc;
use std::time::Duration;

use quorate_frontend::Error;
use quorate_frontend::two_phase_commit::{Decision, Decisions, Kind, Report, Run, Trouble};
use quorate_kv::Txn;
use quorate_model::Wire as _;
use serde_json::json;
use tokio::time::{Instant, sleep, sleep_until};

use crate::record::Recorded;
use crate::recovery::{IN_DOUBT_MAX, prepared_anywhere};
use crate::request::{Branch, Request};
use crate::roster::{self, Roster, Standing, Waited, outcome_of};
use crate::{Failure, Outcome, Shared, TransactionId, run};

/// How often one call does the work, before it aborts the transaction. A run ends without an outcome of its transaction if recovery took its
/// coordinator for dead.
const RUNS_MAX: usize = 3;
/// How long a call waits for a branch before it tells a person.
const PATIENCE: Duration = Duration::from_secs(10);
/// The same for a host that may have a branch which no roster names.
const SILENCE_MAX: Duration = Duration::from_secs(3);
pub(crate) const ASK_INTERVAL: Duration = Duration::from_millis(200);

/// Runs a transaction until it has an outcome.
pub(crate) async fn transaction(shared: &Arc<Shared>, id: &TransactionId, request: Request) -> Result<Outcome, Error> {
    let request = Arc::new(request);
    let mut call = Call { shared, decisions: shared.decisions().await?, id, request: &request, unstored: Vec::new() };
    let too_slow = (Failure::Unavailable, "a branch took more than a second longer to prepare than another".to_owned());
    let claim = id.claim_key();
    for request in std::iter::repeat_n(Arc::clone(&request), RUNS_MAX).chain([Arc::new(Err(too_slow))]) {
        let ((run, mut claimed), earlier) =
            tokio::try_join!(call.decisions.begin(Kind::Databases, Some(&claim)), call.rosters())?;
        if claimed.is_none() {
            claimed = call.hold_after_loss(&earlier).await?;
        }
        if claimed.is_none() && !earlier.is_empty() {
            if let Some(trouble) = call.settle(earlier).await? {
                return Ok(trouble);
            }
            claimed = call.decisions.read(&claim).await?;
        }
        if let Some(claimed) = claimed {
            return call.answer(Recorded::from_bytes(claimed)?).await;
        }
        let ended = match run::to_its_end(shared, id, run, request).await {
            Ok(ended) => ended,
            Err(why) => return Ok(Outcome::Unknown(why)),
        };
        call.unstored.extend(ended.roster.filter(|roster| !Run::has_roster(&roster.run)));
        match ended.claimed.map(Recorded::from_bytes).transpose()? {
            Some(recorded) if recorded.run == ended.run && ended.is_finished => return Ok(recorded.outcome()),
            Some(recorded) => return call.answer(recorded).await,
            None => {}
        }
    }
    Ok(Outcome::Unknown("each run was so slow that it was aborted".to_owned()))
}

/// See the module.
pub(crate) struct Call<'c> {
    pub shared: &'c Shared,
    pub decisions: &'c Decisions,
    pub id: &'c TransactionId,
    request: &'c Request,
    /// The rosters of this call's own runs, below the feature level that stores them.
    unstored: Vec<Roster>,
}

impl Call<'_> {
    /// The rosters of the transaction's runs, as far as they are not forgotten.
    async fn rosters(&self) -> Result<Vec<Roster>, Error> {
        let mut rosters = self.unstored.clone();
        for (_, value) in self.decisions.entries(Kind::Rosters, &Run::prefix_of(&self.id.hash())).await? {
            rosters.push(Roster::from_bytes(value)?);
        }
        rosters.retain(|roster| roster.id == *self.id);
        Ok(rosters)
    }

    /// The names of the request's databases, as far as this node knows them.
    pub fn databases(&self) -> Vec<String> {
        let mut names = Vec::new();
        for branch in self.request.iter().flatten() {
            if let Branch::Database(branch) = branch
                && self.shared.databases.contains_key(&branch.database)
            {
                names.push(branch.database.clone());
            }
        }
        names
    }

    /// The request's `Keys` branch.
    pub fn keys(&self) -> Option<&Txn> {
        let mut branches = self.request.iter().flatten();
        branches.find_map(|branch| if let Branch::Keys(txn) = branch { Some(txn) } else { None })
    }

    /// The outcome that a claim says, once its branches have ended.
    async fn answer(&self, mut recorded: Recorded) -> Result<Outcome, Error> {
        let rosters = self.rosters().await?;
        if recorded.is_held() {
            recorded.run = self.deciding_run(&recorded.run, &rosters).await?;
        }
        let is_on_roster = rosters.iter().any(|roster| roster.run == recorded.run);
        if let Some(trouble) = self.settle(rosters).await? {
            return Ok(trouble);
        }
        let run = recorded.run.clone();
        let decision = self.decisions.known(&Kind::Databases.key(run.as_bytes())).await?;
        if recorded.is_held() {
            let Some(decision) = decision else { return self.ask_for_decision(&run).await };
            if !is_on_roster {
                self.finish_in_databases(&run, &self.databases(), &decision).await?;
            }
            if let Some(txn) = self.keys()
                && let Some(trouble) = self.commit_held_keys(&run, txn, &decision).await?
            {
                return Ok(trouble);
            }
            recorded.result = match decision {
                Decision::Commit { .. } => Ok(json!({ "Branches": [] }).to_string()),
                Decision::Abort => Err((Failure::Unavailable, "a person has aborted the transaction".to_owned())),
            };
        } else if let Some(decision) = decision.filter(|decision| *decision != Decision::Abort) {
            self.finish_in_keyspaces(&run, &decision).await?;
            if !is_on_roster && !Run::has_roster(&run) {
                self.finish_in_databases(&run, &recorded.databases, &decision).await?;
            }
        }
        // Without a roster, only a report tells what an earlier call has found.
        let reports = self.decisions.reports(&format!("{run}:")).await?;
        let trouble = reports.iter().find_map(|report| {
            let cause = format!("{}. See `quorate commit show {}`", report.reason, report.id);
            match report.state {
                Trouble::Mixed => Some(Outcome::Mixed(cause)),
                Trouble::Unknown => Some(Outcome::InDoubt(cause)),
                _ => None,
            }
        });
        Ok(trouble.unwrap_or_else(|| recorded.outcome()))
    }

    /// Waits until the keyspaces have committed a run.
    async fn finish_in_keyspaces(&self, run: &str, decision: &Decision) -> Result<(), Error> {
        let (Some(transactions), Decision::Commit { keys, .. }) = (&self.shared.transactions, decision) else {
            return Ok(());
        };
        let key = Kind::Databases.key(run.as_bytes());
        // A restore numbers the keyspaces anew, so those of an older run may not exist.
        let is_ours = Run::is_under(run, self.shared.identity().await?);
        while !transactions.commit_in_keyspaces(&key, keys.clone()).await && is_ours {
            sleep(ASK_INTERVAL).await;
        }
        Ok(())
    }

    /// Waits until the branches of a run without a roster have ended in these databases, or a person has repaired them.
    async fn finish_in_databases(&self, run: &str, names: &[String], decision: &Decision) -> Result<(), Error> {
        let began = Instant::now();
        for name in names {
            while let Err(reason) = self.finish_in_database(run, name, decision).await {
                if !self.waits_for(run, name, &reason, began).await? {
                    break;
                }
                sleep(ASK_INTERVAL).await;
            }
            self.stop_waiting(run, name).await?;
        }
        Ok(())
    }

    /// The error says why the branch may still be prepared.
    async fn finish_in_database(&self, run: &str, name: &str, decision: &Decision) -> Result<(), String> {
        let database = self.shared.databases.get(name).ok_or("the node's configuration has no such database")?;
        let prepared = prepared_anywhere(database).await.ok_or("no primary answers")?;
        let mut branches = prepared.of_run(run);
        branches.retain(|(host, _)| !prepared.old_primaries.contains(host));
        if branches.is_empty() && !prepared.is_whole {
            return Err("a host does not answer, and may be the one that prepared it".to_owned());
        }
        for (host, gid) in branches {
            database.finish(host, gid, decision.outcome()).await.map_err(|(_, cause)| cause)?;
        }
        Ok(())
    }

    /// Whether to go on waiting for a database, which holds until a person calls the wait repaired. A long wait is listed under `run`.
    pub async fn waits_for(&self, run: &str, database: &str, reason: &str, began: Instant) -> Result<bool, Error> {
        let id = id_of_wait(run, database);
        let reports = self.decisions.reports(&id).await?;
        if reports.iter().any(|report| report.id == id && report.state == Trouble::Repaired) {
            return Ok(false);
        }
        if began.elapsed() >= SILENCE_MAX {
            let report = self.report(run, id, Trouble::Waiting, reason.to_owned());
            self.decisions.report(Report { database: Some(database.to_owned()), ..report }).await?;
        }
        Ok(true)
    }

    /// Takes a wait off the list.
    pub async fn stop_waiting(&self, run: &str, database: &str) -> Result<(), Error> {
        self.decisions.withdraw(&id_of_wait(run, database)).await
    }

    /// A report about a run of this transaction.
    pub fn report(&self, run: &str, id: String, state: Trouble, reason: String) -> Report {
        let run = String::from_utf8_lossy(&Kind::Databases.key(run.as_bytes())).into_owned();
        Report { id, state, reason, run, execution: self.id.execution_arn(), ..Report::default() }
    }

    /// Waits until the branches on these rosters have ended as decided. Returns the transaction's outcome if one needs a person instead.
    async fn settle(&self, rosters: Vec<Roster>) -> Result<Option<Outcome>, Error> {
        let began = Instant::now();
        let mut runs = Vec::new();
        for roster in rosters {
            if self.decisions.known(&Kind::Databases.key(roster.run.as_bytes())).await?.is_none() {
                sleep_until(began + IN_DOUBT_MAX).await; // its coordinator may be alive
            }
            runs.push((roster, None));
        }
        loop {
            let mut reports = Vec::new();
            for (roster, outcome) in &mut runs {
                if outcome.is_none() {
                    *outcome = outcome_of(self.decisions, &roster.run).await?;
                }
                reports.extend(self.decisions.reports(&format!("{}:", roster.run)).await?);
            }
            let waited = if began.elapsed() < PATIENCE { Waited::Briefly } else { Waited::InATask };
            match roster::check(self.shared, &runs, &reports, waited).await?.into_iter().max() {
                None | Some(Standing::Finished | Standing::Abandoned) => return Ok(None),
                Some(Standing::Pending(_)) => sleep(ASK_INTERVAL.max(began.elapsed().min(PATIENCE) / 10)).await,
                Some(Standing::InDoubt(cause)) => return Ok(Some(Outcome::InDoubt(cause))),
                Some(Standing::Mixed(cause)) => return Ok(Some(Outcome::Mixed(cause))),
            }
        }
    }
}

fn id_of_wait(run: &str, database: &str) -> String {
    format!("{run}:in-{database}")
}
