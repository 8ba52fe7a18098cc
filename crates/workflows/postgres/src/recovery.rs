//! Recovery: every node finishes the branches that stay in `pg_prepared_xacts` of any host, and one node forgets old decisions.
//!
//! A branch of this cluster without a decision is aborted, however late it was prepared. Any other is left to a person. A commit is forgotten
//! only after each of its branches is known to have committed. So a database may be down for any time.
//!
//! An *audit* checks all rosters. It runs when they are old enough to be forgotten, and at once when a host has become another server, or a
//! branch in doubt has ended. So a commit that a failover loses is noticed even after its task has succeeded.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join_all, try_join_all};
use quorate_frontend::Error;
use quorate_frontend::two_phase_commit::{
    Ages, Decision, Decisions, Doubts, Entry, FORGET_INTERVAL, KEPT_FOR, Kind, Outcome, Report, Run, Trouble,
};
use quorate_kv::Revision;
use quorate_model::Wire as _;
use tokio::time::{Instant, sleep, timeout};

use crate::database::Database;
use crate::loss::{KEYS, record_sighting};
use crate::record::{Name, Recorded};
use crate::roster::{self, Roster, Standing, Waited, outcome_of};
use crate::{Failure, Shared};

/// How long a branch may be prepared before its coordinator is taken for dead.
pub(crate) const IN_DOUBT_MAX: Duration = Duration::from_secs(1);
const LOOK_INTERVAL: Duration = Duration::from_millis(500);
/// How long a look waits for the end of one branch.
const FINISHED_WITHIN: Duration = Duration::from_secs(2);
/// The least time between two audits that something has prompted.
const AUDIT_INTERVAL: Duration = Duration::from_secs(1);
/// How many decisions an audit reads at once.
const READS_AT_ONCE: usize = 32;
/// Claims may be pending for months. After a round over all of them, the next one waits this many times as long as the round took.
const CLAIMS_REST: u32 = 50;

pub(crate) async fn run(shared: &Shared) {
    let mut watchers = Vec::new();
    for database in shared.databases.values() {
        watchers.extend((0..database.host_count()).map(|host| watch(shared, database, host)));
    }
    tokio::join!(join_all(watchers), audit_when_prompted(shared), forget(shared));
}

async fn watch(shared: &Shared, database: &Database, host: usize) {
    let (mut doubts, mut reported) = (Doubts::default(), None);
    let (mut last_server, mut overdue) = (None, Vec::new());
    let (mut exchanged, mut warned) = (Vec::new(), None);
    loop {
        let (server, trouble) = match database.prepared(host).await {
            Ok(Some((server, gids))) => {
                if last_server.as_ref() != Some(&server) || overdue.iter().any(|gid| !gids.contains(gid)) {
                    shared.audit_is_due.notify_one();
                }
                overdue = doubts.overdue(gids, IN_DOUBT_MAX);
                (Some(server), resolve_all(shared, database, host, &overdue).await.err())
            }
            Ok(None) => (None, None),
            Err(cause) => (None, Some(cause)),
        };
        if let Some(trouble) = trouble.as_ref().filter(|_| trouble != reported) {
            tracing::warn!("prepared transactions in {} cannot be recovered for now: {trouble}", database.name);
        }
        let known = database.timelines.all();
        let is_due = known != exchanged && shared.has_decisions() && shared.stores_rosters();
        if is_due && shared.exchange(&database.timelines).await.is_ok() {
            exchanged = known;
        }
        let warning = server.as_ref().and_then(|server| database.timelines.check(server).err());
        if let Some(warning) = warning.as_ref().filter(|_| warning != warned) {
            tracing::warn!("database {}: {}: {warning}", database.name, database.host_name(host));
        }
        (last_server, reported, warned) = (server, trouble, warning);
        sleep(LOOK_INTERVAL).await;
    }
}

async fn resolve_all(shared: &Shared, database: &Database, host: usize, gids: &[String]) -> Result<(), String> {
    for gid in gids {
        resolve_one(shared, database, host, gid).await.map_err(|error| format!("{gid}: {error}"))?;
    }
    Ok(())
}

/// Ends a branch of another coordinator's run as far as its host answers, or reports it.
async fn resolve_one(shared: &Shared, database: &Database, host: usize, gid: &str) -> Result<(), Error> {
    let Some(name) = Name::of(gid) else { return Ok(()) };
    let (decisions, key) = (shared.decisions().await?, Kind::Databases.key(name.run.as_bytes()));
    let is_ours = name.identity == shared.identity().await?;
    if !is_ours && decisions.read(&key).await?.is_none() {
        record_sighting(decisions, &name).await?;
    }
    let outcome = if is_ours {
        outcome_of(decisions, name.run).await?
    } else {
        decisions.known(&key).await?.as_ref().map(Decision::outcome)
    };
    let Some(outcome) = outcome else {
        let reason = if is_ours {
            "it is prepared again after its decision was forgotten, as on a standby that lagged"
        } else {
            "it is from before a restore or a recovery, which may have lost its decision, or is another cluster's"
        };
        let report = Report {
            id: format!("{}:{}", name.run, name.branch),
            state: Trouble::Undecided,
            reason: reason.to_owned(),
            run: String::from_utf8_lossy(&key).into_owned(),
            database: Some(database.name.clone()),
            gid: Some(gid.to_owned()),
            ..Report::default()
        };
        return decisions.report(report).await;
    };
    // After a failure, the next look finds the branch again, or else prompts an audit.
    let ended = timeout(FINISHED_WITHIN, database.finish(host, gid, outcome)).await;
    match ended.unwrap_or_else(|_| Err((Failure::Unavailable, "its host does not answer".to_owned()))) {
        Ok(()) => tracing::info!(?outcome, "the prepared transaction {gid} was ended in the place of its coordinator"),
        Err((_, cause)) => tracing::info!("the prepared transaction {gid} could not be ended at once: {cause}"),
    }
    Ok(())
}

/// The branches that are prepared at the hosts of a database.
pub(crate) struct Prepared {
    /// Each with the index of its host.
    pub gids: Vec<(usize, String)>,
    /// Whether all hosts have answered.
    pub is_whole: bool,
    /// The hosts that a promoted standby has replaced. What they commit does not count.
    pub old_primaries: Vec<usize>,
}

impl Prepared {
    pub fn of_run(&self, run: &str) -> Vec<(usize, &str)> {
        let all = self.gids.iter().map(|(host, gid)| (*host, gid.as_str()));
        all.filter(|(_, gid)| Name::of(gid).is_some_and(|name| name.run == run)).collect()
    }
}

/// Asks all hosts. `None` if no primary answers.
pub(crate) async fn prepared_anywhere(database: &Database) -> Option<Prepared> {
    let answers = join_all((0..database.host_count()).map(|host| database.prepared(host))).await;
    let is_whole = answers.iter().all(Result::is_ok);
    let mut prepared = Prepared { gids: Vec::new(), is_whole, old_primaries: Vec::new() };
    let mut has_primary = false;
    for (host, answer) in answers.into_iter().enumerate() {
        if let Ok(Some((server, gids))) = answer {
            if database.timelines.check(&server).is_err() {
                prepared.old_primaries.push(host);
            }
            has_primary = true;
            prepared.gids.extend(gids.into_iter().map(|gid| (host, gid)));
        }
    }
    has_primary.then_some(prepared)
}

async fn audit_when_prompted(shared: &Shared) {
    loop {
        shared.audit_is_due.notified().await;
        if shared.has_decisions()
            && let Err(error) = audit(shared, Revision(u64::MAX), Waited::Briefly).await
        {
            tracing::debug!(%error, "the rosters are checked later");
            shared.audit_is_due.notify_one();
        }
        sleep(AUDIT_INTERVAL).await;
    }
}

/// Checks the rosters up to a revision. After a long wait, it forgets those that are finished. Returns the names of the other runs.
async fn audit(shared: &Shared, up_to: Revision, waited: Waited) -> Result<BTreeSet<String>, Error> {
    let decisions = shared.decisions().await?;
    let reports = decisions.reports("").await?;
    let unfinished = Mutex::new(Ok(BTreeSet::new()));
    let unneeded = |page: Vec<Entry>| async {
        shared.has_young_rosters.fetch_or(waited == Waited::Briefly, Ordering::Relaxed);
        let names: Vec<String> = page.iter().map(|(key, _)| Run::name_in(key)).collect();
        let checked = finished_runs(shared, page, &reports, waited).await;
        let mut unfinished = unfinished.lock().unwrap_or_else(PoisonError::into_inner);
        let finished = checked.map_err(|error| *unfinished = Err(error)).unwrap_or_default();
        if let Ok(unfinished) = &mut *unfinished {
            unfinished.extend(names.into_iter().filter(|name| !finished.contains(name)));
        }
        finished.iter().filter(|_| waited == Waited::Long).map(|run| Roster::key(run)).collect()
    };
    decisions.sweep(Kind::Rosters, up_to, unneeded).await?;
    withdraw_ended(shared, &reports).await?;
    unfinished.into_inner().unwrap_or_else(PoisonError::into_inner)
}

/// The names of those runs whose branches have all ended as decided.
async fn finished_runs(
    shared: &Shared,
    rosters: Vec<Entry>,
    reports: &[Report],
    waited: Waited,
) -> Result<BTreeSet<String>, Error> {
    let decisions = shared.decisions().await?;
    let rosters: Vec<Roster> = rosters.into_iter().filter_map(|(_, value)| Roster::from_bytes(value).ok()).collect();
    let mut outcomes = Vec::new();
    for chunk in rosters.chunks(READS_AT_ONCE) {
        let reads: Vec<_> = chunk.iter().map(|roster| outcome_after(decisions, &roster.run, waited)).collect();
        outcomes.extend(try_join_all(reads).await?);
    }
    let runs: Vec<_> = rosters.into_iter().zip(outcomes).collect();
    let standings = roster::check(shared, &runs, reports, waited).await?;
    let finished = runs.into_iter().zip(standings).filter(|(_, standing)| *standing == Standing::Finished);
    Ok(finished.map(|((roster, _), _)| roster.run).collect())
}

/// The outcome of a run. One that has none is aborted only after a long wait.
async fn outcome_after(decisions: &Decisions, run: &str, waited: Waited) -> Result<Option<Outcome>, Error> {
    if waited == Waited::Long {
        return outcome_of(decisions, run).await;
    }
    Ok(decisions.known(&Kind::Databases.key(run.as_bytes())).await?.as_ref().map(Decision::outcome))
}

/// Withdraws the reports about undecided branches that no host has any more, and about waits for hosts that answer again.
async fn withdraw_ended(shared: &Shared, reports: &[Report]) -> Result<(), Error> {
    let is_wait = |report: &Report| report.state == Trouble::Waiting && report.gid.is_none();
    for (name, database) in &shared.databases {
        let mut passing: Vec<_> = reports.iter().filter(|report| report.database.as_ref() == Some(name)).collect();
        passing.retain(|report| report.state == Trouble::Undecided || is_wait(report));
        if passing.is_empty() {
            continue;
        }
        let Some(prepared) = prepared_anywhere(database).await else { continue };
        for report in passing {
            let has_passed = if is_wait(report) {
                prepared.is_whole && prepared.of_run(&Run::name_in(report.run.as_bytes())).is_empty()
            } else {
                // If a silent host still has the branch, it is reported again when that host answers.
                prepared.gids.iter().all(|(_, gid)| report.gid.as_ref() != Some(gid))
            };
            if has_passed {
                shared.decisions().await?.withdraw(&report.id).await?;
            }
        }
    }
    Ok(())
}

async fn forget(shared: &Shared) {
    let Some(transactions) = &shared.transactions else { return };
    let (mut ages, mut claims_due) = (Ages::default(), Instant::now());
    let mut awake_until = Instant::now();
    loop {
        sleep(FORGET_INTERVAL).await;
        // Sleeping decisions forget nothing, and a roster that stays for months may outlive all that its server can tell.
        if shared.has_young_rosters.swap(false, Ordering::Relaxed) {
            awake_until = Instant::now() + KEPT_FOR + 3 * FORGET_INTERVAL;
        }
        if let Some(decisions) = transactions.existing_decisions().filter(|_| Instant::now() < awake_until) {
            let _ = decisions.identity().await; // any read keeps them awake
        }
        let Some((decisions, up_to)) = transactions.old_decisions(&mut ages).await else { continue };
        let mut forgotten = forget_runs(shared, &decisions, up_to).await;
        let began = Instant::now();
        if began >= claims_due {
            forgotten = forgotten.and(forget_claims(shared, &decisions, up_to).await);
            claims_due = began + began.elapsed() * CLAIMS_REST;
        }
        if let Err(error) = forgotten {
            tracing::debug!(%error, "old decisions are kept for now");
        }
    }
}

/// Forgets rosters, and then the decisions and the reports of repaired branches that have no roster. A roster is older than its run's
/// commit and reports, so the audit has seen it.
pub(crate) async fn forget_runs(shared: &Shared, decisions: &Decisions, up_to: Revision) -> Result<(), Error> {
    let unfinished = audit(shared, up_to, Waited::Long).await?;
    decisions.forget(Kind::Databases, up_to, |old| finished(shared, &unfinished, old)).await?;
    let identity = shared.identity().await?;
    let is_needless = |report: Report| {
        let run = Run::name_in(report.run.as_bytes());
        // Nothing else tells a late task that the keys were repaired, or that a host was given up after a restore.
        let is_needed = report.id.ends_with(KEYS) || run == *identity || unfinished.contains(&run);
        report.state == Trouble::Repaired && !is_needed
    };
    let needless = |mut old: Vec<Entry>| {
        old.retain(|(_, value)| Report::decode(value).is_some_and(is_needless));
        std::future::ready(old.into_iter().map(|(key, _)| key).collect())
    };
    decisions.sweep(Kind::Reports, up_to, needless).await
}

/// The keys of those decisions that no branch needs any more.
async fn finished(shared: &Shared, unfinished: &BTreeSet<String>, decisions: Vec<Entry>) -> Vec<Bytes> {
    let (mut prepared, mut finished) = (BTreeMap::new(), Vec::new());
    for (key, decision) in decisions {
        let run = Run::name_in(&key);
        let databases = match Decision::from_bytes(decision.clone()) {
            Ok(Decision::Commit { databases, .. }) if !Run::has_roster(&run) => databases,
            Ok(_) => Vec::new(),
            Err(_) => continue,
        };
        let mut is_finished = !unfinished.contains(&run);
        for name in databases {
            if let Some(database) = shared.databases.get(&name).filter(|_| !prepared.contains_key(&name)) {
                prepared.insert(name.clone(), prepared_anywhere(database).await);
            }
            // Without a roster, any host may be the one that prepared the branch.
            let whole = prepared.get(&name).and_then(Option::as_ref).filter(|prepared| prepared.is_whole);
            is_finished &= whole.is_some_and(|prepared| prepared.of_run(&run).is_empty());
        }
        finished.extend(is_finished.then_some((key, decision)));
    }
    match &shared.transactions {
        Some(transactions) => transactions.finished_in_keyspaces(finished).await,
        None => finished.into_iter().map(|(run, _)| run).collect(),
    }
}

pub(crate) async fn forget_claims(shared: &Shared, decisions: &Decisions, up_to: Revision) -> Result<(), Error> {
    decisions.forget(Kind::Claims, up_to, |old| settled(shared, old)).await
}

/// The keys of those claims whose outcome the engine will not ask for again.
async fn settled(shared: &Shared, claims: Vec<Entry>) -> Vec<Bytes> {
    let mut settled = Vec::new();
    for (key, value) in claims {
        if let Ok(recorded) = Recorded::from_bytes(value)
            && shared.engine.is_pending(&recorded.id).await == Some(false)
        {
            settled.push(key); // (2)
        }
    }
    settled
}
