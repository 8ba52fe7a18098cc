//! The branches of two-phase commit that need a person.

use quorate_frontend::Frontend;
use quorate_frontend::two_phase_commit::{Outcome, Report, Resolution, Unresolved};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::content::{Reply, Served};
use super::parameter::{Parameter, in_path};
use super::permission::Needs;
use super::request::{decoded, text};
use super::route::routes;
use crate::refusal::Refused;

/// The path of the list.
pub const PATH: &str = "/v1/commits";

const BRANCH: Parameter = in_path("branch", "Its id, as `GET /v1/commits` shows it.");

routes! {
    |services, name, head, body|

    /// List the branches of two-phase commit that need a person.
    listBranchesInDoubt: GET "/v1/commits" -> BranchList {
        needs: Needs::Root("see branches in doubt"),
        run: list(services.frontend()),
    }

    /// Show a branch that needs a person.
    ///
    /// Answer: the branch, and what is known about its transaction.
    showBranchInDoubt: GET "/v1/commits/{branch}" -> ShownBranch {
        needs: Needs::Root("see branches in doubt"),
        run: show(services.frontend(), name),
        parameters: &[BRANCH],
    }

    /// Decide a transaction whose decision is lost, or take a repaired branch off the list.
    ///
    /// A decision holds for all branches of the transaction. One that contradicts an earlier decision is refused with 409.
    ///
    /// Answer: it is recorded. A prepared branch ends within seconds, and then leaves the list.
    resolveBranchInDoubt: POST "/v1/commits/{branch}/resolve" (Resolve) -> ResolvedBranch {
        needs: Needs::Root("resolve a branch in doubt"),
        run: resolve(services.frontend(), name, body.json().await?),
        parameters: &[BRANCH],
        example: r#"{"as": "commit"}"#,
    }
}

/// All branches that need a person.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct BranchList {
    /// The branches, in the order of their ids.
    pub branches: Vec<Report>,
}

/// One branch, and what is known about its run.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ShownBranch {
    /// The branch.
    pub branch: Report,
    /// `commit` or `abort`, if the cluster has a decision.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("enum" = ["commit", "abort"]))]
    pub decision: Option<String>,
    /// The other listed branches of its run.
    pub others: Vec<Report>,
}

/// What a person says about a branch.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Resolve {
    /// The resolution.
    #[serde(rename = "as")]
    pub resolved: Resolved,
    /// For a commit in a keyspace: the indexes of the operations to do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operations: Option<Vec<u32>>,
}

#[derive(Serialize, JsonSchema)]
struct ResolvedBranch {
    id: String,
    r#as: Resolved,
}

/// What becomes of a branch.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Resolved {
    /// The run commits.
    Commit,
    /// The run is aborted.
    Abort,
    /// The data is right again.
    Repaired,
}

async fn list(frontend: &Frontend) -> Served<BranchList> {
    let list = BranchList { branches: frontend.transactions.branches_in_doubt("").await? };
    Ok(Reply::of(&list))
}

async fn show(frontend: &Frontend, id: &str) -> Served<ShownBranch> {
    let (branch, others) = find(frontend, id).await?;
    let decision = frontend.transactions.decisions().await?.known(&branch.run.clone().into()).await?;
    let decision = decision.map(|it| if it.outcome() == Outcome::Commit { "commit" } else { "abort" }.to_owned());
    Ok(Reply::of(&ShownBranch { branch, decision, others }))
}

async fn resolve(frontend: &Frontend, id: &str, request: Resolve) -> Served<ResolvedBranch> {
    let resolution = match (request.resolved, request.operations) {
        (Resolved::Commit, operations) => Resolution::Commit(operations),
        (Resolved::Abort, None) => Resolution::Abort,
        (Resolved::Repaired, None) => Resolution::Repaired,
        (_, Some(_)) => return Err(Refused::bad_request("only a commit has `operations`: leave them out")),
    };
    let (branch, _) = find(frontend, id).await?;
    match frontend.transactions.resolve_by_hand(&branch, resolution).await {
        Ok(()) => Ok(Reply::of(&ResolvedBranch { id: branch.id, r#as: request.resolved })),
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
