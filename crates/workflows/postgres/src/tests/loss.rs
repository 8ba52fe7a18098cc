//! Transactions that a lost cluster had begun.

use quorate_frontend::two_phase_commit::Report;
use quorate_model::Wire as _;

use super::*;

/// Decisions that were restored from a snapshot without any run.
fn restored() -> (Arc<Memory>, Decisions) {
    let memory: Arc<Memory> = Arc::default();
    for (key, value) in [("identity", "r123456789abcdef"), ("lost", "1")] {
        memory.apply(&quorate_kv::Command::Put(Put::new(key, value))).expect("it is in memory");
    }
    (memory.clone(), Decisions(memory))
}

/// Leaves a transfer of the lost cluster prepared in both databases.
async fn prepare_before_the_loss(server: &Server, number: u32) {
    let memory = Arc::default();
    let node = server.committer(&memory);
    assert_eq!(transfer(&node, 99, 99, 0).await, committed());
    memory.stop_at(Stop::BeforeDecision, transfer(&node, number, number, 1)).await;
}

async fn listed(decisions: &Decisions, state: Trouble) -> Vec<Report> {
    let mut reports = decisions.reports("").await.expect("they are in memory");
    reports.retain(|report| report.state == state);
    reports
}

async fn commit_by_hand(decisions: &Decisions, report: &Report) {
    let key = Kind::ByHand.key(&report.run.as_bytes()[2..]);
    let commit = Decision::Commit { keys: Vec::new(), databases: Vec::new() };
    decisions.write_once(&key, commit.to_bytes()).await.expect("it is in memory");
}

async fn call_repaired(decisions: &Decisions, report: &Report) {
    let key = Kind::Reports.key(report.id.as_bytes());
    let repaired = serde_json::to_vec(&Report { state: Trouble::Repaired, ..report.clone() }).expect("it is plain");
    let old = decisions.read(&key).await.expect("it is in memory");
    assert_eq!(decisions.replace(&key, old, Some(repaired.into())).await, Ok(true));
}

#[tokio::test]
async fn kernel_a_run_that_was_ended_behind_the_nodes_backs_is_not_repeated_and_can_be_decided() {
    let Some(server) = Server::start(64).await else { return };
    prepare_before_the_loss(&server, 1).await;
    let (memory, decisions) = restored();
    let node = server.committer(&memory);
    tokio::spawn(node.clone().recover());
    until(async || listed(&decisions, Trouble::Undecided).await.len() == 2).await;
    for report in listed(&decisions, Trouble::Undecided).await {
        let (database, gid) = report.database.zip(report.gid).expect("it is in a database");
        server.query(&database, &format!("COMMIT PREPARED '{gid}'")).await;
    }
    until(async || listed(&decisions, Trouble::Undecided).await.is_empty()).await;

    assert!(matches!(transfer(&node, 1, 1, 1).await, Outcome::InDoubt(_)));
    commit_by_hand(&decisions, &listed(&decisions, Trouble::Undecided).await[0]).await;
    assert_eq!(transfer(&node, 1, 1, 1).await, Outcome::Committed(json!({"Branches": []})));
    assert_eq!(server.state().await, [1, 1, 0]);
}

#[tokio::test]
async fn kernel_a_silent_host_holds_up_old_executions_until_a_person_gives_it_up_but_no_new_ones() {
    let Some(server) = Server::start(64).await else { return };
    prepare_before_the_loss(&server, 1).await;
    let (memory, decisions) = restored();
    assert!(matches!(transfer(&server.committer(&memory), 1, 1, 1).await, Outcome::InDoubt(_)));
    let undecided = listed(&decisions, Trouble::Undecided).await.remove(0);
    commit_by_hand(&decisions, &undecided).await;
    assert!(matches!(transfer(&server.committer(&memory), 1, 1, 1).await, Outcome::Committed(_)));

    let folder = server.folder.path().display();
    let with_dead_host = format!("host={folder},{folder}/none user=postgres dbname=b");
    let databases = [("a".to_owned(), server.address("a")), ("b".to_owned(), with_dead_host)].into();
    let node =
        Committer::with(None, Some(decisions.clone()), &databases, memory.clone()).expect("the strings are right");
    let new = TransactionId { execution: "new".to_owned(), operation: "read".to_owned(), attempt: 0 };
    let read = json!({"Branches": [{"Database": "b", "Statements": [{"Sql": "SELECT 1"}]}]});
    assert!(matches!(node.commit(new, &read, None).await, Outcome::Committed(_)));

    // The first transfer is held, and the second may have a branch at the dead host.
    let person = async {
        until(async || listed(&decisions, Trouble::Waiting).await.len() == 2).await;
        assert_eq!(server.state().await, [1, 1, 0]);
        for report in listed(&decisions, Trouble::Waiting).await {
            call_repaired(&decisions, &report).await;
        }
    };
    let (held, old, ()) = tokio::join!(transfer(&node, 1, 1, 1), transfer(&node, 2, 2, 1), person);
    assert_eq!((held, old), (Outcome::Committed(json!({"Branches": []})), committed()));
    assert_eq!(server.state().await, [2, 2, 0]);
    memory.forget(&node).await;
    let later = tokio::time::timeout(Duration::from_secs(60), transfer(&node, 3, 3, 1)).await;
    assert_eq!(later, Ok(committed()), "the host stays given up");
}

#[tokio::test]
async fn kernel_a_held_transaction_is_aborted_only_if_all_its_lost_runs_are() {
    let Some(server) = Server::start(64).await else { return };
    // Both look for strangers before either prepares, so neither holds the transfer.
    let mut lost = Vec::new();
    for account in [1, 2] {
        let memory = Arc::<Memory>::default();
        let node = server.committer(&memory);
        assert_eq!(transfer(&node, 99, 99, 0).await, committed());
        lost.push((memory, node, account));
    }
    for (memory, node, account) in lost {
        memory.stop_at(Stop::BeforeDecision, transfer(&node, 1, account, 1)).await;
    }
    let (memory, decisions) = restored();
    let node = server.committer(&memory);
    tokio::spawn(node.clone().recover());
    until(async || listed(&decisions, Trouble::Undecided).await.len() == 4).await;
    let Outcome::InDoubt(cause) = transfer(&node, 1, 1, 1).await else { panic!("the transfer is not held") };
    for report in listed(&decisions, Trouble::Undecided).await {
        if cause.contains(&report.run[2..]) {
            let key = Kind::ByHand.key(&report.run.as_bytes()[2..]);
            decisions.write_once(&key, Decision::Abort.to_bytes()).await.expect("it is in memory");
        } else {
            commit_by_hand(&decisions, &report).await;
        }
    }
    assert_eq!(transfer(&node, 1, 1, 1).await, Outcome::Committed(json!({"Branches": []})));
    until(async || server.state().await == [1, 1, 0]).await;
}
