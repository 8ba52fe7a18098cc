//! One call for a transaction: it starts runs until the transaction has a claim, and answers when all branches have ended as decided.
//!
//! After a restore, an execution may repeat a transaction that the lost cluster had begun. If a roster or a prepared branch shows such a run,
//! the call starts no other. It writes a claim that *holds* the transaction: the outcome is whatever a person decides about that run.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_frontend::Error;
use quorate_frontend::two_phase_commit::{self as protocol, Decision, Decisions, Kind, Run};
use quorate_model::Wire as _;
use serde_json::json;
use tokio::time::{Instant, sleep, sleep_until};

use crate::record::{Name, Recorded};
use crate::recovery::{IN_DOUBT_MAX, prepared_anywhere};
use crate::request::{Branch, Request};
use crate::roster::{self, Roster, Standing, Waited, outcome_of};
use crate::{Failure, Outcome, Reason, Shared, TransactionId, run};

/// How often one call does the work, before it aborts the transaction. A run ends without an outcome of its transaction if recovery took its
/// coordinator for dead.
const RUNS_MAX: usize = 3;
/// How long a call waits for a branch before it tells a person.
const PATIENCE: Duration = Duration::from_secs(10);
const ASK_INTERVAL: Duration = Duration::from_millis(200);

/// Runs a transaction until it has an outcome.
pub(crate) async fn transaction(
    shared: &Arc<Shared>,
    id: &TransactionId,
    request: Result<Request, Reason>,
) -> Result<Outcome, Error> {
    let mut call = Call { shared, decisions: shared.decisions().await?, id, unstored: Vec::new() };
    let too_slow = (Failure::Unavailable, "a branch took more than a second longer to prepare than another".to_owned());
    let claim = id.claim_key();
    for request in std::iter::repeat_n(Arc::new(request), RUNS_MAX).chain([Arc::new(Err(too_slow))]) {
        let ((run, mut claimed), earlier) =
            tokio::try_join!(call.decisions.begin(Kind::Databases, Some(&claim)), call.rosters())?;
        if claimed.is_none() {
            claimed = call.hold_after_loss(&earlier, &request).await?;
        }
        if claimed.is_none() && !earlier.is_empty() {
            if let Some(trouble) = call.settle(earlier).await? {
                return Ok(trouble);
            }
            claimed = call.decisions.read(&claim).await?;
        }
        if let Some(claimed) = claimed {
            return call.answer(Recorded::decode(claimed)?).await;
        }
        let ended = match run::to_its_end(shared, id, run, request).await {
            Ok(ended) => ended,
            Err(why) => return Ok(Outcome::Unknown(why)),
        };
        call.unstored.extend(ended.roster.filter(|roster| !Run::has_roster(&roster.run)));
        match ended.claimed.map(Recorded::decode).transpose()? {
            Some(recorded) if recorded.run == ended.run && ended.is_finished => return Ok(recorded.outcome()),
            Some(recorded) => return call.answer(recorded).await,
            None => {}
        }
    }
    Ok(Outcome::Unknown("each run was so slow that it was aborted".to_owned()))
}

struct Call<'c> {
    shared: &'c Shared,
    decisions: &'c Decisions,
    id: &'c TransactionId,
    /// The rosters of this call's own runs, below the feature level that stores them.
    unstored: Vec<Roster>,
}

impl Call<'_> {
    /// The rosters of the transaction's runs, as far as they are not forgotten.
    async fn rosters(&self) -> Result<Vec<Roster>, Error> {
        let mut rosters = self.unstored.clone();
        for (_, value) in self.decisions.entries(Kind::Rosters, &Run::prefix_of(&self.id.hash())).await? {
            rosters.push(Roster::from_bytes(value).map_err(|_| Error::UnexpectedReply)?);
        }
        rosters.retain(|roster| roster.id == *self.id);
        Ok(rosters)
    }

    /// Holds the transaction if it has a run whose decision may be lost. Returns its claim in that case.
    async fn hold_after_loss(
        &self,
        rosters: &[Roster],
        request: &Result<Request, Reason>,
    ) -> Result<Option<Bytes>, Error> {
        let identity = self.shared.identity().await?;
        let mut runs: Vec<String> = rosters.iter().map(|roster| roster.run.clone()).collect();
        runs.retain(|run| !Run::is_under(run, identity));
        for branch in request.iter().flat_map(|Request(branches)| branches) {
            if let Branch::Database(branch) = branch {
                runs.extend(self.runs_of_strangers(&branch.database, identity).await);
            }
        }
        for run in runs {
            let decided = self.decisions.read(&Kind::Databases.key(run.as_bytes())).await?;
            if decided != Some(Decision::Abort.to_bytes()) {
                let held = Recorded::held(self.id.clone(), run).to_bytes();
                return self.decisions.write_once(&self.id.claim_key(), held).await.map(Some);
            }
        }
        Ok(None)
    }

    /// The runs of this operation that are prepared in a database under another identity.
    async fn runs_of_strangers(&self, name: &str, identity: &str) -> Vec<String> {
        let Some(database) = self.shared.databases.get(name) else { return Vec::new() };
        if self.shared.without_strangers().contains(name) {
            return Vec::new();
        }
        let Some(prepared) = prepared_anywhere(database).await else { return Vec::new() };
        let mut strangers: Vec<_> = prepared.gids.iter().filter_map(|(_, gid)| Name::of(gid)).collect();
        strangers.retain(|name| name.identity != identity);
        if strangers.is_empty() {
            self.shared.without_strangers().insert(name.to_owned()); // a lost cluster prepares no more
        }
        strangers.iter().filter(|name| name.is_of(self.id)).map(|name| name.run.to_owned()).collect()
    }

    /// The outcome that a claim says, once its branches have ended.
    async fn answer(&self, mut recorded: Recorded) -> Result<Outcome, Error> {
        if let Some(trouble) = self.settle(self.rosters().await?).await? {
            return Ok(trouble);
        }
        let key = Kind::Databases.key(recorded.run.as_bytes());
        let decision = self.decisions.known(&key).await?;
        let is_held = recorded.is_held();
        if is_held {
            recorded.databases = self.shared.databases.keys().cloned().collect();
            recorded.result = match &decision {
                Some(Decision::Commit { .. }) => Ok(json!({ "Branches": [] }).to_string()),
                Some(Decision::Abort) => Err((Failure::Unavailable, "a person has aborted the transaction".to_owned())),
                None => return Ok(Outcome::InDoubt(held_cause(&recorded.run))),
            };
        }
        let is_checked =
            Run::has_roster(&recorded.run) || self.unstored.iter().any(|roster| roster.run == recorded.run);
        if let Some(decision) = decision.filter(|decision| is_held || *decision != Decision::Abort) {
            let names = if is_checked && !is_held { &[] } else { recorded.databases.as_slice() };
            while !self.finish_unlisted(&recorded.run, names, &decision).await {
                sleep(ASK_INTERVAL).await;
            }
        }
        // Below the level of rosters, only a report tells what an earlier call has found.
        let reports = self.decisions.reports(&format!("{}:", recorded.run)).await?;
        let trouble = reports.iter().find_map(|report| {
            let cause = format!("{}. See `quorate commit show {}`", report.reason, report.id);
            match report.state {
                protocol::Trouble::Mixed => Some(Outcome::Mixed(cause)),
                protocol::Trouble::Unknown => Some(Outcome::InDoubt(cause)),
                _ => None,
            }
        });
        Ok(trouble.unwrap_or_else(|| recorded.outcome()))
    }

    /// Ends the branches that no roster lists: those in keyspaces, and those in these databases. Returns whether none is left.
    async fn finish_unlisted(&self, run: &str, databases: &[String], decision: &Decision) -> bool {
        let Ok(identity) = self.shared.identity().await else { return false };
        let mut is_finished = true;
        if let (Some(frontend), Decision::Commit { keys, .. }) = (&self.shared.frontend, decision) {
            let key = Kind::Databases.key(run.as_bytes());
            // A restore numbers the keyspaces anew, so those of an older run may not exist.
            is_finished = frontend.commit_in_keyspaces(&key, keys.clone()).await || !Run::is_under(run, identity);
        }
        for name in databases {
            let Some(database) = self.shared.databases.get(name) else { return false };
            let Some(prepared) = prepared_anywhere(database).await else { return false };
            for (host, gid) in prepared.of_run(run) {
                is_finished &= database.finish(host, gid, decision.outcome()).await.is_ok();
            }
        }
        is_finished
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

fn held_cause(run: &str) -> String {
    format!(
        "the transaction began before a restore or a recovery, which may have lost its decision. See run {run} in `quorate commit list`"
    )
}
