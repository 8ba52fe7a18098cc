//! Transactions against a PostgreSQL server of the test's own, with decisions in memory. Without PostgreSQL the tests say so, and pass.

use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::PathBuf;
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use futures_util::future::{join_all, pending};
use quorate_frontend::two_phase_commit::{Decision, Kind, Store, Trouble};
use quorate_kv::{Done, Kv, MemoryTable, Op, Put, Reply, Revision, Span, TxnDone};
use quorate_model::Machine as _;
use serde_json::json;

use super::*;

mod loss;

/// A server with the databases `a` and `b`, which listens only on a socket in its folder.
struct Server {
    programs: PathBuf,
    folder: tempfile::TempDir,
}

impl Server {
    async fn start(prepared_max: u32) -> Option<Self> {
        let versions = std::fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
        let Some(programs) = versions.map(|it| it.path().join("bin")).find(|it| it.join("initdb").exists()) else {
            println!("skipped: PostgreSQL is not installed");
            return None;
        };
        let server = Self { programs, folder: tempfile::tempdir().expect("a folder") };
        std::fs::set_permissions(server.folder.path(), std::fs::Permissions::from_mode(0o777))
            .expect("the folder is ours");
        assert!(server.run("initdb", &["--no-sync", "-A", "trust", "-U", "postgres"]));
        server.launch(prepared_max);
        for name in ["a", "b"] {
            server.query("postgres", &format!("CREATE DATABASE {name}")).await;
            let table = "CREATE TABLE accounts (id int PRIMARY KEY, balance bigint CHECK (balance >= 0), note jsonb)";
            server.query(name, &format!("{table}; INSERT INTO accounts SELECT generate_series(0, 99), 1000")).await;
        }
        Some(server)
    }

    fn launch(&self, prepared_max: u32) {
        let socket = self.folder.path().display();
        let options =
            format!("-c listen_addresses= -c fsync=off -k {socket} -c max_prepared_transactions={prepared_max}");
        assert!(self.run("pg_ctl", &["start", "-w", "-l", "log", "-o", &options]));
    }

    fn crash(&self) -> bool {
        self.run("pg_ctl", &["stop", "-m", "immediate"])
    }

    fn run(&self, program: &str, arguments: &[&str]) -> bool {
        let is_root = self.folder.path().metadata().is_ok_and(|folder| folder.uid() == 0);
        let mut command = Command::new(if is_root { "runuser" } else { "env" });
        command.args(if is_root { &["-u", "postgres", "--"][..] } else { &[] }).arg(self.programs.join(program));
        let output = command.args(["-D", "data"]).args(arguments).current_dir(&self.folder).output();
        output.is_ok_and(|output| output.status.success())
    }

    fn address(&self, database: &str) -> String {
        format!("host={} user=postgres dbname={database}", self.folder.path().display())
    }

    /// The first value that a query returns.
    async fn query(&self, database: &str, sql: &str) -> Option<String> {
        let database = Database::new(database, &self.address(database)).expect("the string is right");
        let rows = database.ask(0, sql).await.expect("the SQL is right");
        rows.into_iter().flatten().next().flatten()
    }

    /// How much has moved out of `a` and into `b`, and how many branches are prepared.
    async fn state(&self) -> [i64; 3] {
        let number =
            async |database, sql| self.query(database, sql).await.and_then(|it| it.parse().ok()).expect("a number");
        let sum = "SELECT sum(balance) FROM accounts";
        [
            100_000 - number("a", sum).await,
            number("b", sum).await - 100_000,
            number("a", "SELECT count(*) FROM pg_prepared_xacts").await,
        ]
    }

    fn committer(&self, memory: &Arc<Memory>) -> Committer {
        let databases = ["a", "b"].map(|name| (name.to_owned(), self.address(name))).into();
        Committer::with(None, Some(Decisions(memory.clone())), &databases, memory.clone())
            .expect("the strings are right")
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.crash();
    }
}

/// The decisions and the engine.
#[derive(Default)]
struct Memory {
    store: Mutex<Kv<MemoryTable>>,
    is_settled: AtomicBool,
    /// Where the next coordinator that proposes a decision stands still for ever.
    stop: Mutex<Option<Stop>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stop {
    BeforeDecision,
    AfterDecision,
}

impl Memory {
    fn apply(&self, command: &quorate_kv::Command) -> Result<(Revision, Done), Error> {
        let Reply::Done(answer) = self.store.lock().expect("no panic").apply(0, command) else { panic!("a view") };
        Ok((answer.revision, answer.outcome?))
    }

    /// Runs a transaction until its coordinator stands still.
    async fn stop_at(&self, stop: Stop, transaction: impl Future<Output = Outcome>) {
        *self.stop.lock().expect("no panic") = Some(stop);
        tokio::select! {
            outcome = transaction => panic!("{outcome:?}"),
            () = until(async || self.stop.lock().expect("no panic").is_none()) => {}
        }
    }

    /// Forgets all that may be forgotten, and returns how many decisions and claims are left.
    async fn forget(&self, Committer(shared): &Committer) -> [u64; 2] {
        let view = || self.store.lock().expect("no panic").view().clone();
        let decisions = shared.decisions().await.expect("they are in memory");
        recovery::forget_runs(shared, decisions, view().revision()).await.expect("they are in memory");
        recovery::forget_claims(shared, decisions, view().revision()).await.expect("they are in memory");
        [Kind::Databases, Kind::Claims].map(|kind| view().count(&Span::prefix(kind.key(b""))))
    }
}

impl Store for Memory {
    fn txn(&self, txn: Txn) -> BoxFuture<'_, Result<(Revision, TxnDone), Error>> {
        let is_proposal = matches!(txn.success.first(), Some(Op::Txn(_)));
        let stop = self.stop.lock().expect("no panic").take_if(|_| is_proposal);
        let done = (stop != Some(Stop::BeforeDecision)).then(|| self.apply(&quorate_kv::Command::Txn(txn)));
        match done.filter(|_| stop.is_none()) {
            Some(Ok((revision, Done::Txn(done)))) => async move { Ok((revision, done)) }.boxed(),
            Some(other) => async { Err(other.err().unwrap_or(Error::UnexpectedReply)) }.boxed(),
            None => pending().boxed(),
        }
    }

    fn compact(&self, revision: Revision) -> BoxFuture<'_, Result<(), Error>> {
        let _ = self.apply(&quorate_kv::Command::Compact(revision)); // it may be compacted already
        async { Ok(()) }.boxed()
    }
}

impl Engine for Memory {
    fn is_pending<'a>(&'a self, _: &'a TransactionId) -> BoxFuture<'a, Option<bool>> {
        async { Some(!self.is_settled.load(Ordering::Relaxed)) }.boxed()
    }

    /// Only the execution `new` has started after the loss.
    fn started_at_ms<'a>(&'a self, id: &'a TransactionId) -> BoxFuture<'a, Option<u64>> {
        async { Some(if id.execution == "new" { 2 } else { 0 }) }.boxed()
    }
}

async fn commit(committer: &Committer, number: u32, branches: Value) -> Outcome {
    let id = TransactionId { execution: "it's:a/test".to_owned(), operation: format!("move {number}"), attempt: 1 };
    committer.commit(id, &json!({ "Branches": branches }), None).await
}

/// Moves an amount from `a` to `b`. Every other transfer names its branches the other way round.
async fn transfer(committer: &Committer, number: u32, account: u32, amount: i64) -> Outcome {
    let sql = "UPDATE accounts SET balance = balance + $1, note = $3 WHERE id = $2";
    let mut branches = [("a", -amount), ("b", amount)].map(|(name, amount)| {
        json!({"Database": name, "Statements": [{"Sql": sql, "Parameters": [amount, account, {"n": number}], "ExpectRows": 1}]})
    });
    branches.rotate_left(number as usize % 2);
    commit(committer, number, json!(branches)).await
}

fn committed() -> Outcome {
    Outcome::Committed(json!({"Branches": [{"Rows": [1]}, {"Rows": [1]}]}))
}

#[track_caller]
fn assert_aborted(outcome: Outcome, expected: Failure, text: &str) {
    let fits = matches!(&outcome, Outcome::Aborted { failure, cause } if *failure == expected && cause.contains(text));
    assert!(fits, "{outcome:?}");
}

async fn until(mut holds: impl AsyncFnMut() -> bool) {
    let began = Instant::now();
    while !holds().await {
        assert!(began.elapsed() < Duration::from_secs(60), "the condition never held");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
async fn kernel_a_transaction_has_its_effect_in_all_databases_once_or_in_none() {
    let Some(server) = Server::start(64).await else { return };
    let memory = Arc::default();
    let nodes = [server.committer(&memory), server.committer(&memory)];
    let twice = (0..60).flat_map(|number| nodes.iter().map(move |node| transfer(node, number, number % 3, 1)));
    assert_eq!(join_all(twice).await, vec![committed(); 120]);
    assert_eq!(server.state().await, [60, 60, 0]);

    let node = &nodes[0];
    assert_aborted(
        transfer(node, 100, 5, -2_000).await,
        Failure::Rejected,
        "database b: Statements[0]: SQLSTATE 23514",
    );
    assert_aborted(transfer(node, 100, 5, 1).await, Failure::Rejected, "23514");
    assert_aborted(transfer(node, 101, 500, 1).await, Failure::Rejected, "0 rows, and ExpectRows is 1");
    let with = |name: &str, sql: &str| json!([{"Database": "a", "Statements": [{"Sql": "DELETE FROM accounts"}]}, {"Database": name, "Statements": [{"Sql": sql}]}]);
    assert_aborted(commit(node, 102, with("c", "SELECT 1")).await, Failure::Invalid, "no database c");
    assert_aborted(commit(node, 103, with("b", "DELETE FROM accounts; COMMIT")).await, Failure::Rejected, "42601");
    assert_aborted(commit(node, 104, with("b", "DO $$BEGIN COMMIT; END$$")).await, Failure::Rejected, "2D000");
    // This one fails only when it votes.
    assert_aborted(commit(node, 105, with("b", "CREATE TEMP TABLE t (n int)")).await, Failure::Rejected, "0A000");
    assert_eq!(server.state().await, [60, 60, 0]);

    assert_eq!(memory.forget(node).await, [0, 66]);
    assert_eq!(transfer(node, 0, 0, 1).await, committed());
    memory.is_settled.store(true, Ordering::Relaxed);
    assert_eq!(memory.forget(node).await, [0, 0]);
    assert!(matches!(transfer(node, 0, 0, 1).await, Outcome::Unknown(_)), "a call that comes very late");
    assert_eq!(server.state().await, [60, 60, 0]);
}

#[tokio::test]
async fn kernel_branches_in_doubt_end_by_their_decision_after_any_crash() {
    let Some(server) = Server::start(0).await else { return };
    let memory: Arc<Memory> = Arc::default();
    let (dying, other) = (server.committer(&memory), server.committer(&memory));
    assert_aborted(transfer(&dying, 0, 0, 1).await, Failure::Invalid, "max_prepared_transactions is 0");
    assert!(server.crash());
    assert_aborted(transfer(&dying, 1, 0, 1).await, Failure::Unavailable, "database a");
    server.launch(64);

    for (number, stop) in [(2, Stop::BeforeDecision), (3, Stop::AfterDecision), (4, Stop::AfterDecision)] {
        memory.stop_at(stop, transfer(&dying, number, number, 10_i64.pow(number - 2))).await;
    }
    let foreign = "BEGIN; PREPARE TRANSACTION 'quorate/0000000000000000/of/another/cluster'";
    server.query("a", foreign).await;
    assert!(server.crash());
    assert_eq!(memory.forget(&other).await[0], 3, "decisions are kept while their databases are down");
    server.launch(64);
    assert_eq!(server.state().await, [0, 0, 7]);
    assert_eq!(transfer(&other, 4, 4, 100).await, committed());
    assert_eq!(server.state().await, [100, 100, 5], "a repeated call finishes what it reports");

    tokio::spawn(other.clone().recover());
    until(async || server.state().await == [110, 110, 1]).await;
    assert_eq!(transfer(&other, 2, 2, 1).await, committed(), "a run that was aborted in doubt is tried again");
    assert_eq!((server.state().await, memory.forget(&other).await[0]), ([111, 111, 1], 0));
}

#[tokio::test]
async fn kernel_a_branch_that_ends_against_its_decision_or_has_lost_it_is_left_to_a_person() {
    let Some(server) = Server::start(64).await else { return };
    let memory: Arc<Memory> = Arc::default();
    let (node, decisions) = (server.committer(&memory), Decisions(memory.clone()));
    let listed = async || decisions.reports("").await.expect("they are in memory");
    let by_hand = async |verb: &str| {
        let gid = server.query("b", "SELECT gid FROM pg_prepared_xacts WHERE database = 'b'").await;
        server.query("b", &format!("{verb} PREPARED '{}'", gid.expect("it is prepared"))).await;
    };
    assert_eq!(transfer(&node, 0, 0, 0).await, committed());
    for (number, stop, verb) in [(1, Stop::AfterDecision, "ROLLBACK"), (2, Stop::BeforeDecision, "COMMIT")] {
        memory.stop_at(stop, transfer(&node, number, number, number.into())).await;
        by_hand(verb).await;
        assert!(matches!(transfer(&node, number, number, number.into()).await, Outcome::Mixed(_)));
    }
    assert_eq!(server.state().await, [1, 2, 0]);
    assert_eq!(memory.forget(&node).await[0], 2, "their decisions stay");
    assert_eq!(listed().await.iter().map(|report| report.state).collect::<Vec<_>>(), [Trouble::Mixed; 2]);

    // As in a snapshot from before the decision.
    memory.stop_at(Stop::BeforeDecision, transfer(&node, 3, 3, 10)).await;
    memory.apply(&quorate_kv::Command::Put(Put::new("identity", "r123456789abcdef"))).expect("it is in memory");
    let restored = server.committer(&memory);
    assert!(matches!(transfer(&restored, 3, 3, 10).await, Outcome::InDoubt(_)));
    memory.forget(&restored).await;
    assert_eq!(server.state().await, [1, 2, 2]);
    let undecided = listed().await.into_iter().find(|report| report.state == Trouble::Undecided).expect("it is listed");
    let key = Kind::ByHand.key(&undecided.run.as_bytes()[2..]);
    let commit = Decision::Commit { keys: Vec::new(), databases: Vec::new() };
    decisions.write_once(&key, quorate_model::Wire::to_bytes(&commit)).await.expect("it is in memory");
    assert_eq!(transfer(&restored, 3, 3, 10).await, Outcome::Committed(json!({"Branches": []})));
    assert_eq!((server.state().await, listed().await.len()), ([11, 12, 0], 2));
}

#[tokio::test]
async fn kernel_no_statement_floods_the_node_or_leaves_its_branch_without_an_end() {
    let Some(server) = Server::start(64).await else { return };
    let slow = "CREATE TABLE slow (n int); CREATE FUNCTION nap() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN PERFORM pg_sleep(2.5); RETURN NULL; END$$; \
                CREATE CONSTRAINT TRIGGER nap AFTER INSERT ON slow INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION nap(); GRANT ALL ON slow TO node";
    server.query("b", &format!("CREATE ROLE tenant; CREATE ROLE node LOGIN IN ROLE tenant; {slow}")).await;
    let memory: Arc<Memory> = Arc::default();
    let databases =
        ["a", "b"].map(|name| (name.to_owned(), server.address(name).replace("user=postgres", "user=node"))).into();
    let node =
        Committer::with(None, Some(Decisions(memory.clone())), &databases, memory).expect("the strings are right");
    let with = |sql: &str| json!([{"Database": "a", "Statements": [{"Sql": "SELECT 1"}]}, {"Database": "b", "Statements": [{"Sql": sql}]}]);

    assert_aborted(commit(&node, 0, with("SELECT repeat('x', 20000000)")).await, Failure::Rejected, "more than 4 MiB");
    let outcome = commit(&node, 1, with("SELECT set_config('role', 'tenant', true)")).await;
    assert!(matches!(outcome, Outcome::Committed(_)), "{outcome:?}");
    assert_eq!(server.state().await, [0, 0, 0]);

    let first = commit(&node, 3, with("SELECT gen_random_uuid(), 1.123456789012345678 AS exact")).await;
    assert!(matches!(&first, Outcome::Committed(it) if it.to_string().contains(":1.123456789012345678}")), "{first:?}");
    let again = commit(&node, 3, with("SELECT gen_random_uuid(), 1.123456789012345678 AS exact")).await;
    assert_eq!(again, first, "a repeated call gets the rows of the one that committed");

    tokio::spawn(node.clone().recover());
    let outcome = commit(&node, 2, with("INSERT INTO slow VALUES (1)")).await;
    assert!(!matches!(outcome, Outcome::Unknown(_)), "{outcome:?}");
}
