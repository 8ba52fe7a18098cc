//! `quorate commit`: shows and resolves the branches of two-phase commit that need a person.

use http::Method;
use quorate_client::api::encoded;
use quorate_command_line::{Line, Remote, Table, facts, left};
use quorate_frontend::two_phase_commit::{Report, Trouble};
use quorate_gateway::v1::{BranchList, COMMITS_PATH, Resolve, Resolved, ShownBranch};
use serde_json::Value;

/// Works with the branches of transactions that need a person.
#[derive(clap::Subcommand, Debug)]
pub enum CommitCommand {
    /// List the branches that need a person.
    #[command(after_help = "Examples:
  quorate commit list
  quorate commit list --output json")]
    List,
    /// Show a branch, the decision about it, and what to do.
    #[command(after_help = "Example:
  quorate commit show 5f0c9e1ab2d47788c3e6a1b09d42.7be01c55:1")]
    Show {
        /// The branch, as `quorate commit list` names it.
        id: String,
    },
    /// Decide a transaction whose decision is lost, or take a branch that you have repaired off the list.
    #[command(after_help = "A decision holds for all branches of the transaction, and cannot be changed.

Examples:
  quorate commit resolve ID --commit                     the other branches have committed
  quorate commit resolve ID --commit --operations 0,2    in a keyspace: do these of the operations that `show` lists
  quorate commit resolve ID --abort                      no other branch has committed
  quorate commit resolve ID --repaired                   you have put the data right")]
    #[command(group = clap::ArgGroup::new("resolution").required(true))]
    Resolve {
        /// The branch, as `quorate commit list` names it.
        id: String,
        /// Commit the transaction.
        #[arg(long, group = "resolution")]
        commit: bool,
        /// Abort the transaction.
        #[arg(long, group = "resolution")]
        abort: bool,
        /// Change no data, and take the branch off the list.
        #[arg(long, group = "resolution")]
        repaired: bool,
        /// For a branch in a keyspace: the numbers of the operations to commit. Without numbers: none of them.
        #[arg(long, value_name = "NUMBERS", value_delimiter = ',', num_args = 0..=1)]
        #[arg(conflicts_with_all = ["abort", "repaired"])]
        operations: Option<Vec<u32>>,
    },
}

/// Runs `quorate commit`.
pub async fn commit(remote: &Remote, command: CommitCommand) -> anyhow::Result<()> {
    match command {
        CommitCommand::List => {
            let list: BranchList = remote.http_get(COMMITS_PATH).await?;
            remote.output.print(&list, || table(&list.branches))
        }
        CommitCommand::Show { id } => {
            let shown: ShownBranch = remote.http_get(&format!("{COMMITS_PATH}/{}", encoded(&id))).await?;
            remote.output.print(&shown, || details(&shown))
        }
        CommitCommand::Resolve { id, commit, abort, operations, .. } => {
            let (resolved, done) = match (commit, abort) {
                (true, _) => (Resolved::Commit, "is to commit. If it stays on the list, `show` says what to do"),
                (_, true) => (Resolved::Abort, "is to be aborted. If it stays on the list, `show` says what to do"),
                _ => (Resolved::Repaired, "is off the list"),
            };
            let body = serde_json::to_vec(&Resolve { resolved, operations })?;
            let path = format!("{COMMITS_PATH}/{}/resolve", encoded(&id));
            let answer: Value = remote.http_once(Method::POST, &path, body.into()).await?;
            remote.output.say(&answer, format!("{id} {done}"))
        }
    }
}

fn table(branches: &[Report]) -> Vec<Line> {
    if branches.is_empty() {
        return vec!["no branch needs a person".into()];
    }
    let mut table = Table::new(&[left("branch"), left("state"), left("in"), left("reason")]);
    for branch in branches {
        table.row(&[&branch.id, &branch.state.name(), &place(branch), &branch.reason]);
    }
    table.lines()
}

fn place(branch: &Report) -> String {
    match (&branch.database, &branch.keyspace) {
        (Some(name), _) => format!("database {name}"),
        (_, Some(name)) => format!("keyspace {name}"),
        (None, None) => "its transaction".to_owned(),
    }
}

fn details(ShownBranch { branch, decision, others }: &ShownBranch) -> Vec<Line> {
    let advice = match branch.state {
        Trouble::Undecided => "find out how the other branches have ended, then resolve it with --commit or --abort",
        Trouble::Unknown if decision.is_none() => {
            "look at the data of all branches, resolve it with --commit or --abort, put the data right, then use --repaired"
        }
        Trouble::Waiting => {
            "bring back the host that prepared it or its promoted standby, never an old primary. If both are gone for good, put the data right, then resolve it with --repaired"
        }
        _ => "look at the data of all branches, put it right, then resolve it with --repaired",
    };
    let mut fields = vec![
        ("branch", branch.id.clone()),
        ("state", branch.state.name().to_owned()),
        ("reason", branch.reason.clone()),
        ("decision", decision.as_deref().unwrap_or("not known").to_owned()),
        ("in", place(branch)),
        ("execution", branch.execution.clone().unwrap_or_default()),
        ("gid", branch.gid.clone().unwrap_or_default()),
        ("host", branch.host.clone().unwrap_or_default()),
        ("server", branch.server.clone().unwrap_or_default()),
        ("xid", branch.xid.map(|xid| xid.to_string()).unwrap_or_default()),
    ];
    for (index, operation) in branch.operations.iter().enumerate() {
        fields.push(("operation", format!("{index}: {operation}")));
    }
    for other in others {
        fields.push(("also listed", format!("{} in {}: {}", other.id, place(other), other.state.name())));
    }
    fields.push(("what to do", advice.to_owned()));
    facts(&fields)
}
