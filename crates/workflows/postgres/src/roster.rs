//! A roster names the branches of a run in databases, with their origins. It is written before any of them is prepared, and forgotten when
//! all have ended as decided, before the decision is. So whoever comes later can check how each branch has ended.
//!
//! | the branch | after a commit | after an abort | if the decision is lost |
//! |------------|----------------|----------------|-------------------------|
//! | is prepared | commit it | roll it back | undecided |
//! | has committed | done | mixed | unknown |
//! | was rolled back, or lost in a failover | mixed | done | unknown |
//! | has ended, and nobody can tell how | unknown | done | unknown |

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures_util::future::join_all;
use quorate_frontend::Error;
use quorate_frontend::two_phase_commit::{Decision, Decisions, Kind, Outcome, Report, Run, Trouble};
use quorate_model::wire_struct;

use crate::loss::record_sighting;
use crate::origin::{Fate, Origin};
use crate::record::Name;
use crate::{Shared, TransactionId};

/// Why a branch is undecided.
pub(crate) const DECISION_IS_LOST: &str = "it is from before a restore or a recovery, which may have lost its decision";

/// See the module.
#[derive(Clone, Debug)]
pub(crate) struct Roster {
    pub id: TransactionId,
    /// The name of the run.
    pub run: String,
    /// In the order of their numbers.
    pub branches: Vec<Listed>,
}

/// A branch on a roster.
#[derive(Clone, Debug)]
pub(crate) struct Listed {
    pub database: String,
    pub gid: String,
    pub origin: Origin,
}

/// How a branch or a run stands, from good to bad. The texts are for people.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Standing {
    /// It has ended as decided, or a person has repaired it.
    Finished,
    /// It is aborted, and its server does not confirm that.
    Abandoned,
    /// It is prepared, or is to commit and not confirmed.
    Pending(String),
    InDoubt(String),
    Mixed(String),
}

/// For how long the one who checks a run has waited.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Waited {
    /// Only what will not pass is reported.
    Briefly,
    /// So are another server in the place of a branch's own, and a prepared branch that cannot be ended.
    Long,
    /// A task is held up, so whatever holds it is reported.
    InATask,
}

/// The outcome of a run, which is an abort if it had none. `None` if its decision may be lost, or is forgotten.
pub(crate) async fn outcome_of(decisions: &Decisions, run: &str) -> Result<Option<Outcome>, Error> {
    let key = Kind::Databases.key(run.as_bytes());
    let mut decision = decisions.known(&key).await?;
    // A branch that is prepared without its roster has come back, as with a standby that lagged. It may have committed before.
    if decision.is_none() && (!Run::has_roster(run) || decisions.read(&Roster::key(run)).await?.is_some()) {
        decision = decisions.resolve(&key).await?;
    }
    Ok(decision.as_ref().map(Decision::outcome))
}

/// Ends the branches of these runs by their outcomes, reports those that need a person, and returns how each run stands.
pub(crate) async fn check(
    shared: &Shared,
    runs: &[(Roster, Option<Outcome>)],
    reports: &[Report],
    waited: Waited,
) -> Result<Vec<Standing>, Error> {
    let decisions = shared.decisions().await?;
    let identity = shared.identity().await?;
    let fates = fates(shared, runs).await;
    let mut standings = Vec::new();
    for (roster, outcome) in runs {
        let mut worst = Standing::Finished;
        let is_forgotten = outcome.is_none() && Run::is_under(&roster.run, identity);
        if outcome.is_none() && !is_forgotten && outcome_of(decisions, &roster.run).await?.is_some() {
            worst = Standing::Pending("a person has just decided it".to_owned());
        } else if !is_forgotten {
            for (index, branch) in roster.branches.iter().enumerate() {
                let found = Found { roster, index, outcome: *outcome, fate: &fates[branch.gid.as_str()] };
                worst = worst.max(found.conclude(shared, reports, waited).await?);
            }
        }
        standings.push(worst);
    }
    Ok(standings)
}

/// The fates of all branches, by their names. Each database is asked once.
async fn fates<'r>(shared: &Shared, runs: &'r [(Roster, Option<Outcome>)]) -> BTreeMap<&'r str, Fate> {
    let all = || runs.iter().flat_map(|(roster, _)| &roster.branches);
    let mut asked = Vec::new();
    for name in all().map(|branch| &branch.database).collect::<BTreeSet<_>>() {
        let branches: Vec<_> =
            all().filter(|it| it.database == *name).map(|it| (it.gid.as_str(), &it.origin)).collect();
        asked.push(async move {
            let fates = match shared.databases.get(name) {
                Some(database) => match shared.exchange(&database.timelines).await {
                    Ok(()) => database.fates(&branches).await,
                    Err(error) => vec![Fate::Open(format!("the decisions do not answer: {error}")); branches.len()],
                },
                None => vec![Fate::Open(format!("the node's configuration has no database {name}")); branches.len()],
            };
            branches.into_iter().zip(fates)
        });
    }
    join_all(asked).await.into_iter().flatten().map(|((gid, _), fate)| (gid, fate)).collect()
}

/// One branch, and what has become of it.
struct Found<'f> {
    roster: &'f Roster,
    index: usize,
    outcome: Option<Outcome>,
    fate: &'f Fate,
}

impl Found<'_> {
    async fn conclude(&self, shared: &Shared, reports: &[Report], waited: Waited) -> Result<Standing, Error> {
        let (decisions, report) = (shared.decisions().await?, self.roster.report(self.index));
        let listed = reports.iter().find(|listed| listed.id == report.id);
        if let Some(name) = Name::of(&self.branch().gid).filter(|_| self.outcome.is_none()) {
            record_sighting(decisions, &name).await?;
        }
        let standing = self.standing(shared, waited).await;
        let is_prepared = matches!(self.fate, Fate::Prepared(_));
        let holds_up = waited == Waited::InATask || (waited == Waited::Long && is_prepared);
        let (state, reason) = match (&standing, listed.map(|listed| (listed.state, listed.reason.clone()))) {
            (_, Some((Trouble::Repaired, _))) => return Ok(Standing::Finished),
            (_, Some(lasting @ (Trouble::Mixed | Trouble::Unknown, _))) => lasting,
            (Standing::Finished, Some(_)) => return decisions.withdraw(&report.id).await.map(|()| standing),
            (Standing::Mixed(why), _) => (Trouble::Mixed, why.clone()),
            (Standing::InDoubt(why), _) if is_prepared => (Trouble::Undecided, why.clone()),
            (Standing::InDoubt(why), _) => (Trouble::Unknown, why.clone()),
            (Standing::Pending(why), None) if holds_up => (Trouble::Waiting, why.clone()),
            _ => return Ok(standing),
        };
        let cause = format!("database {}: {reason}. See `quorate commit show {}`", self.branch().database, report.id);
        decisions.report(Report { state, reason, ..report }).await?;
        Ok(match state {
            Trouble::Mixed => Standing::Mixed(cause),
            Trouble::Waiting => standing,
            _ => Standing::InDoubt(cause),
        })
    }

    /// The table of the module.
    async fn standing(&self, shared: &Shared, waited: Waited) -> Standing {
        use Outcome::{Abort, Commit};
        let lost = |how: &str| Standing::InDoubt(format!("{DECISION_IS_LOST}, and it has {how}"));
        let elsewhere = || "another server answers in the place of the one that prepared it".to_owned();
        match (self.outcome, self.fate) {
            (Some(outcome), Fate::Prepared(host)) => {
                let ended = shared.databases[&self.branch().database].finish(*host, &self.branch().gid, outcome).await;
                ended.map_or_else(|(_, cause)| Standing::Pending(cause), |()| Standing::Finished)
            }
            (Some(Commit), Fate::Committed | Fate::CommittedIfPrepared) => Standing::Finished,
            (Some(Commit), Fate::RolledBack) => Standing::Mixed("it was to commit, and was rolled back".to_owned()),
            (Some(Commit), Fate::Lost) => Standing::Mixed("it was to commit, and was lost in a failover".to_owned()),
            (Some(Commit), Fate::Untold(why)) => Standing::InDoubt((*why).to_owned()),
            (Some(Commit) | None, Fate::Open(why)) => Standing::Pending(why.clone()),
            (Some(Commit), Fate::Elsewhere) if waited == Waited::Briefly => Standing::Pending(elsewhere()),
            (Some(Commit), Fate::Elsewhere) => Standing::InDoubt(elsewhere()),
            (Some(Abort), Fate::Committed) => Standing::Mixed("it was to be aborted, and was committed".to_owned()),
            (Some(Abort), Fate::Open(_)) => Standing::Abandoned,
            (Some(Abort), _) => Standing::Finished,
            (None, Fate::Prepared(_)) => Standing::InDoubt(DECISION_IS_LOST.to_owned()),
            (None, Fate::Committed) => lost("committed"),
            (None, Fate::RolledBack | Fate::Lost) => lost("no effect"),
            (None, _) => lost("ended"),
        }
    }

    fn branch(&self) -> &Listed {
        &self.roster.branches[self.index]
    }
}

impl Roster {
    pub fn key(run: &str) -> Bytes {
        Kind::Rosters.key(run.as_bytes())
    }

    /// A report about the branch with this number, without its state and reason.
    fn report(&self, index: usize) -> Report {
        let Listed { database, gid, origin } = &self.branches[index];
        Report {
            id: format!("{}:{index}", self.run),
            run: String::from_utf8_lossy(&Kind::Databases.key(self.run.as_bytes())).into_owned(),
            execution: self.id.execution_arn(),
            database: Some(database.clone()),
            gid: Some(gid.clone()),
            host: Some(origin.host.clone()),
            server: Some(origin.server.system.clone()),
            xid: Some(origin.xid),
            ..Report::default()
        }
    }
}

wire_struct!(Roster { id, run, branches });
wire_struct!(Listed { database, gid, origin });
