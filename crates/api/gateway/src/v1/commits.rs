//! The branches of two-phase commit that need a person.
//!
//! | request | what it does |
//! |---------|--------------|
//! | `GET /v1/commits` | lists them |
//! | `GET /v1/commits/ID` | shows one, with the decision and the other listed branches of its run |
//! | `POST /v1/commits/ID/resolve` `{"as": "commit"}` | decides its run, or calls it repaired |

use quorate_frontend::Frontend;
use quorate_frontend::two_phase_commit::{Outcome, Report, Resolution, Unresolved};
use serde::{Deserialize, Serialize};

use super::error::Refused;
use super::request::{decoded, text};
use crate::pages::to_json;

/// The path of the list.
pub const PATH: &str = "/v1/commits";

/// All branches that need a person.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BranchList {
    /// The branches, in the order of their ids.
    pub branches: Vec<Report>,
}

/// One branch, and what is known about its run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ShownBranch {
    /// The branch.
    pub branch: Report,
    /// `commit` or `abort`, if the cluster has a decision.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub decision: Option<String>,
    /// The other listed branches of its run.
    pub others: Vec<Report>,
}

/// What a person says about a branch.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Resolve {
    /// The resolution.
    #[serde(rename = "as")]
    pub resolved: Resolved,
    /// For a commit in a keyspace: the indexes of the operations to do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operations: Option<Vec<u32>>,
}

/// See [`Resolution`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Resolved {
    /// The run commits.
    Commit,
    /// The run is aborted.
    Abort,
    /// The data is right again.
    Repaired,
}

pub(super) async fn list(frontend: &Frontend) -> Result<String, Refused> {
    let list = BranchList { branches: frontend.transactions.branches_in_doubt("").await? };
    Ok(to_json(&list))
}

pub(super) async fn show(frontend: &Frontend, id: &str) -> Result<String, Refused> {
    let (branch, others) = find(frontend, id).await?;
    let decision = frontend.transactions.decisions().await?.known(&branch.run.clone().into()).await?;
    let decision = decision.map(|it| if it.outcome() == Outcome::Commit { "commit" } else { "abort" }.to_owned());
    Ok(to_json(&ShownBranch { branch, decision, others }))
}

pub(super) async fn resolve(frontend: &Frontend, id: &str, request: Resolve) -> Result<String, Refused> {
    let resolution = match (request.resolved, request.operations) {
        (Resolved::Commit, operations) => Resolution::Commit(operations),
        (Resolved::Abort, None) => Resolution::Abort,
        (Resolved::Repaired, None) => Resolution::Repaired,
        (_, Some(_)) => return Err(Refused::bad_request("only a commit has `operations`: leave them out")),
    };
    let (branch, _) = find(frontend, id).await?;
    match frontend.transactions.resolve_by_hand(&branch, resolution).await {
        Ok(()) => Ok(serde_json::json!({ "id": branch.id, "as": request.resolved }).to_string()),
        Err(Unresolved::Unfit(why)) => Err(Refused::conflict(why)),
        Err(Unresolved::Store(error)) => Err(error.into()),
    }
}

/// The branch with this id, and the others of its run.
async fn find(frontend: &Frontend, id: &str) -> Result<(Report, Vec<Report>), Refused> {
    let id = text(&decoded(id));
    let missing =
        || Refused::not_found(format!("no branch {id:.100} needs a person: `quorate commit list` shows those that do"));
    let (run, _) = id.rsplit_once(':').ok_or_else(missing)?;
    let mut all = frontend.transactions.branches_in_doubt(&format!("{run}:")).await?;
    let place = all.iter().position(|branch| branch.id == id).ok_or_else(missing)?;
    Ok((all.remove(place), all))
}
