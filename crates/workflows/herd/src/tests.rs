//! Several engines on one store in memory. Each takes itself for the head, as two nodes may for a moment.

mod cache;
mod exchanges;
mod growth;
mod lists;
mod memory;
mod sizes;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::future::join_all;
use quorate_states_language::execution::{Input, Start, Status};
use serde_json::json;
use tokio::time::timeout;

use super::*;
use memory::MemoryCluster;

const ACTIVITY: &str = "arn:aws:states:local:0:activity:work";
const PATIENCE: Duration = Duration::from_secs(60);

impl MemoryCluster {
    fn set_level(&self, level: u32) {
        self.level.store(level, Ordering::Relaxed);
    }

    /// How many keys all stores have.
    fn key_count(&self) -> u64 {
        lock(&self.stores).values().map(|store| lock(&store.kv).view().keys()).sum()
    }
}

/// Answers each call with its parameters.
#[derive(Default)]
struct Echo(AtomicUsize);

impl Tasks for Echo {
    fn invoke(&self, invocation: Invocation) -> BoxFuture<'_, Result<Value, CallFailure>> {
        self.0.fetch_add(1, Ordering::Relaxed);
        Box::pin(async { Ok(invocation.parameters) })
    }

    fn cancel_start(&self, _: Invocation, _: Option<String>) -> BoxFuture<'_, Result<Option<String>, Error>> {
        Box::pin(async { Ok(None) })
    }

    fn lock(&self, _: LockHolder) -> BoxFuture<'_, Result<u64, CallFailure>> {
        Box::pin(std::future::pending())
    }

    fn unlock(&self, _: LockHolder) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async { Ok(()) })
    }
}

async fn engines<const N: usize>(retention: Duration) -> (Arc<MemoryCluster>, [Herd; N]) {
    let cluster = Arc::new(MemoryCluster::default());
    let engines = [(); N].map(|()| Herd::new(cluster.clone(), None, retention));
    for herd in engines.clone() {
        herd.set_tasks(Arc::new(Echo::default()));
        herd.placement.shards().await.expect("the store answers");
        tokio::spawn(async move { herd.run().await });
    }
    (cluster, engines)
}

/// A definition whose states follow each other.
fn sequence(states: &[Value]) -> Arc<Program> {
    let mut named = serde_json::Map::new();
    for (at, mut state) in states.iter().cloned().enumerate() {
        let (field, value) =
            if at + 1 == states.len() { ("End", json!(true)) } else { ("Next", json!((at + 1).to_string())) };
        state[field] = value;
        named.insert(at.to_string(), state);
    }
    Program::new(json!({ "StartAt": "0", "States": named }).to_string(), false, None, String::new())
}

fn task(more: Value) -> Value {
    let mut task = json!({ "Type": "Task", "Resource": ACTIVITY });
    task.as_object_mut().expect("an object").extend(more.as_object().cloned().unwrap_or_default());
    task
}

fn arn(name: impl std::fmt::Display) -> String {
    format!("arn:aws:states:local:0:execution:machine:{name}")
}

async fn start(herd: &Herd, name: impl std::fmt::Display, program: &Arc<Program>) {
    start_with(herd, name, program, &json!({})).await;
}

async fn start_with(herd: &Herd, name: impl std::fmt::Display, program: &Arc<Program>, input: &Value) {
    let start = Start { arn: arn(&name), name: name.to_string(), input: input.to_string(), ..Start::default() };
    let launch = || Launch {
        start: start.clone(),
        program: program.clone(),
        group: Some("machine".into()),
        note: None,
        is_stopped: false,
        signals: Vec::new(),
    };
    timeout(PATIENCE, async { while herd.steps.start(launch()).await.is_err() {} }).await.expect("it starts");
}

async fn claim(herd: &Herd) -> Claimed {
    herd.activities.poll(ACTIVITY, None, PATIENCE).await.expect("the store answers").expect("a task is offered")
}

async fn succeed(herd: &Herd, claimed: &Claimed, output: &str) -> Result<(), TokenError> {
    loop {
        if let Ok(answered) =
            herd.activities.answer(&claimed.token, |task| Input::Succeed { task, output: output.to_owned() }).await
        {
            return answered;
        }
    }
}

async fn ended(herd: &Herd, name: impl std::fmt::Display) -> Record {
    timeout(PATIENCE, herd.records.ended(&arn(name)))
        .await
        .expect("it ends")
        .expect("the store answers")
        .expect("it exists")
}

async fn events(herd: &Herd, record: &Record, from: u64, reverse: bool, limit: usize) -> Vec<Value> {
    let lines = herd.records.history(record, from, reverse, limit).await.expect("the store answers");
    lines.iter().map(|line| serde_json::from_str(line).expect("an event is JSON")).collect()
}

#[tokio::test]
async fn each_task_ends_once_although_two_engines_compete_and_answers_are_lost() {
    let (cluster, herds) = engines::<2>(PATIENCE).await;
    cluster.lose_every(7);
    let program = sequence(&[
        task(json!({})),
        json!({ "Type": "Task", "Resource": "arn:aws:states:::test:echo" }),
        task(json!({})),
    ]);
    let tokens = Arc::new(Mutex::new(BTreeMap::new()));
    for herd in herds.iter().cycle().take(6) {
        let (herd, tokens) = (herd.clone(), Arc::clone(&tokens));
        tokio::spawn(async move {
            loop {
                let claimed = claim(&herd).await;
                *lock(&tokens).entry(claimed.operation_id.clone()).or_insert(0) += 1;
                let _ = succeed(&herd, &claimed, "{}").await; // after a lost answer, the task is gone
            }
        });
    }
    join_all((0..30).map(|name| start(&herds[name % 2], name, &program))).await;
    for name in 0..30 {
        let record = ended(&herds[0], name).await;
        assert_eq!(record.execution.describe().status, Status::Succeeded);
        let events = events(&herds[1], &record, 1, false, 100).await;
        assert!(events.iter().zip(1..).all(|(event, id)| event["id"] == id), "the history has no gaps: {events:?}");
        let count = |kind: &str| events.iter().filter(|event| event["type"] == kind).count();
        assert_eq!(
            ["ActivityStarted", "ActivitySucceeded", "TaskSucceeded", "ExecutionSucceeded"].map(count),
            [2, 2, 1, 1]
        );
    }
    assert_eq!(lock(&tokens).values().copied().collect::<Vec<_>>(), [1; 60], "each task reached one worker, once");
}

#[tokio::test]
async fn a_poll_that_is_dropped_at_any_moment_loses_no_task() {
    let (_, [herd]) = engines(PATIENCE).await;
    for yields in 0..12 {
        start(&herd, yields, &sequence(&[task(json!({}))])).await;
        let leaves = async {
            for _ in 0..yields {
                tokio::task::yield_now().await;
            }
        };
        let claimed = tokio::select! { biased; () = leaves => None, claimed = claim(&herd) => Some(claimed) };
        let claimed = if let Some(claimed) = claimed { claimed } else { claim(&herd).await };
        assert_eq!(succeed(&herd, &claimed, "{}").await, Ok(()));
        assert_eq!(succeed(&herd, &claimed, "{}").await, Err(TokenError::TaskGone));
    }
}

#[tokio::test]
async fn a_token_needs_its_secret() {
    let (_, [herd]) = engines(PATIENCE).await;
    start(&herd, "one", &sequence(&[task(json!({}))])).await;
    let claimed = claim(&herd).await;
    let guessed = format!("{}{}{}", &claimed.token[..32], "0".repeat(32), &claimed.token[64..]);
    assert_eq!(succeed(&herd, &Claimed { token: guessed, ..claimed.clone() }, "1").await, Err(TokenError::NoExecution));
    let next = format!("{}{}", &claimed.token[..64], claimed.token[64..].parse::<u64>().expect("the id of a task") + 1);
    assert_eq!(succeed(&herd, &Claimed { token: next, ..claimed.clone() }, "1").await, Err(TokenError::NoExecution));
    assert_eq!(succeed(&herd, &Claimed { token: "é".repeat(40), ..claimed }, "1").await, Err(TokenError::Invalid));
}

#[tokio::test]
async fn histories_and_lists_are_paged_in_both_directions() {
    let (_, [herd]) = engines(PATIENCE).await;
    let program = sequence(&vec![json!({ "Type": "Pass", "Result": "x".repeat(20_000) }); 30]);
    for name in 0..7 {
        start(&herd, name, &program).await;
    }
    let record = ended(&herd, 0).await;
    for from in 1..=62 {
        let ids = async |reverse| {
            events(&herd, &record, from, reverse, 5).await.iter().map(|event| event["id"].clone()).collect::<Vec<_>>()
        };
        assert_eq!(ids(false).await, (from..=62).take(5).collect::<Vec<_>>());
        assert_eq!(ids(true).await, (1..=from).rev().take(5).collect::<Vec<_>>());
    }
    let (mut names, mut cursor) = (Vec::new(), None);
    for _ in 0..3 {
        let page;
        (page, cursor) = herd
            .search
            .executions(&["machine"], &Filter::default(), cursor.as_deref(), 3)
            .await
            .expect("the store answers");
        names.extend(page.into_iter().map(|summary| summary.name));
    }
    names.sort();
    assert_eq!((names.concat(), cursor), ("0123456".to_owned(), None));
}

#[tokio::test]
async fn one_answer_searches_many_machines_that_were_busy_by_turns() {
    let (_, [herd]) = engines(PATIENCE).await;
    start(&herd, "model", &sequence(&[json!({ "Type": "Pass" })])).await;
    let model = ended(&herd, "model").await.indexed().summary;
    let groups = Vec::from_iter((0..20).map(|at| format!("m{at}")));
    let shards = herd.placement.shards().await.expect("the store answers");
    for burst in 0..200 {
        let group = layout::Id::of(&groups[burst % groups.len()]);
        let summary = |at: usize| {
            let (started, status) =
                ((100 * burst + at) as u64, if burst + at == 0 { Status::Failed } else { model.status });
            let value = store::encode(&Summary { started, status, ..model.clone() });
            store::put(layout::List::unindexed(group).key(layout::Place::new(started, layout::Id::default())), value)
        };
        let writes = (0..100).map(summary).collect();
        shards[burst % shards.len()].write(Vec::new(), writes).await.expect("the store answers");
    }
    let groups = Vec::from_iter(groups.iter().map(String::as_str));
    let filter = Filter { status: Some(Status::Failed), ..Filter::default() };
    let (found, cursor) = herd.search.executions(&groups, &filter, None, 50).await.expect("the store answers");
    assert_eq!((found.len(), cursor), (1, None));
}

#[tokio::test]
async fn an_operation_id_takes_effect_once_and_resources_combine_by_their_rules() {
    let (_, [herd]) = engines(PATIENCE).await;
    let operation = |id: &str, rule: &str| {
        sequence(&[task(json!({ "OperationId": id, "Affects": ["account"], "Combines": { "*": rule } }))])
    };
    start(&herd, "first", &operation("a", "SERIAL")).await;
    let first = claim(&herd).await;
    let listed = herd.operations.operations_on("account").await.expect("the store answers");
    assert_eq!((listed.len(), &listed[0]["executionArn"]), (1, &json!(arn("first"))));
    start(&herd, "rejected", &operation("b", "REJECT")).await;
    assert_eq!(ended(&herd, "rejected").await.execution.describe().error.as_deref(), Some("Quorate.Conflict"));
    start(&herd, "repeated", &operation("a", "SERIAL")).await;
    start(&herd, "later", &operation("c", "COMMUTE")).await;
    assert!(
        herd.activities.poll(ACTIVITY, None, Duration::from_millis(100)).await.expect("the store answers").is_none(),
        "both wait"
    );
    assert_eq!(succeed(&herd, &first, "7").await, Ok(()));
    assert_eq!(ended(&herd, "repeated").await.execution.describe().output.as_deref(), Some("7"));
    assert_eq!(claim(&herd).await.operation_id, "c");
}

/// Never answers the first call, which may so take effect, and turns all others away.
#[derive(Default)]
struct AnswersNobody(AtomicUsize);

impl Tasks for AnswersNobody {
    fn invoke(&self, _: Invocation) -> BoxFuture<'_, Result<Value, CallFailure>> {
        if self.0.fetch_add(1, Ordering::Relaxed) == 0 {
            return Box::pin(std::future::pending());
        }
        let (error, cause) = ("States.Http.Socket".to_owned(), "connection refused".to_owned());
        Box::pin(async { Err(CallFailure { error, cause, is_unknown: false }) })
    }

    fn cancel_start(&self, _: Invocation, _: Option<String>) -> BoxFuture<'_, Result<Option<String>, Error>> {
        unreachable!("the test has no children")
    }

    fn lock(&self, _: LockHolder) -> BoxFuture<'_, Result<u64, CallFailure>> {
        unreachable!("the test has no locks")
    }

    fn unlock(&self, _: LockHolder) -> BoxFuture<'_, Result<(), Error>> {
        unreachable!("the test has no locks")
    }
}

#[tokio::test]
async fn a_call_that_two_heads_make_is_in_doubt_if_one_is_turned_away() {
    let (cluster, tasks) = (Arc::new(MemoryCluster::default()), Arc::new(AnswersNobody::default()));
    let heads = [(); 2].map(|()| Herd::new(cluster.clone(), None, PATIENCE));
    let pay = json!({ "Resource": "arn:aws:states:::http:invoke", "Compensate": { "Resource": ACTIVITY } });
    start(&heads[0], "both", &sequence(&[task(pay)])).await;
    for (term, herd) in (0..).zip(heads.clone()) {
        herd.set_tasks(tasks.clone());
        let (news, heard) = tokio::sync::watch::channel(quorate_kv::Revision(0));
        tokio::spawn(async move {
            let _news = news;
            let tenure = terms::Tenure::begin(terms::Term(term + 1), herd.shards.first().await.expect("it is open"));
            herd.driver.runners.clone().run_execution(layout::Id::of(arn("both")), heard, tenure, false).await
        });
    }
    let decided = async {
        loop {
            let record = heads[0].records.load(&arn("both")).await.expect("the store answers").expect("it has started");
            if record.has_ended() || record.execution.is_compensating() {
                return record.execution.describe();
            }
        }
    };
    let described = timeout(PATIENCE, decided).await.expect("the failure is applied");
    assert_eq!(described.active_states, ["0 (resolution)"]);
}

#[tokio::test]
async fn a_registration_that_arrives_after_the_end_of_its_execution_is_not_listed() {
    let (_, [herd]) = engines(PATIENCE).await;
    start(&herd, "over", &sequence(&[json!({ "Type": "Pass" })])).await;
    let run = layout::Id::of(ended(&herd, "over").await.execution.describe().start.token_prefix);
    let owner = operations::Owner { execution_arn: arn("over"), run, author: None };
    let affects = vec![("account".to_owned(), quorate_states_language::execution::Rule::Serial)];
    let begun = herd.operations.begin_operation(owner, "late".to_owned(), json!({}), affects).await;
    assert!(matches!(begun, Ok(Ok(_))), "{begun:?}");
    assert_eq!(herd.operations.operations_on("account").await, Ok(Vec::new()));
}

#[tokio::test]
async fn nothing_is_left_of_an_execution_that_has_expired() {
    let (cluster, [herd]) = engines(Duration::ZERO).await;
    let empty = cluster.key_count();
    let processor = json!({ "ProcessorConfig": { "Mode": "DISTRIBUTED", "ExecutionType": "STANDARD" }, "StartAt": "p", "States": { "p": { "Type": "Succeed" } } });
    let first = task(json!({ "OperationId": "a", "Affects": ["account"] }));
    start(&herd, "one", &sequence(&[first, json!({ "Type": "Map", "ItemProcessor": processor })])).await;
    assert_eq!(succeed(&herd, &claim(&herd).await, "[1, 2, 3]").await, Ok(()));
    let emptied = async {
        while cluster.key_count() > empty {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(PATIENCE, emptied).await.expect("all keys go");
}

/// The record of an execution as the store has it.
async fn stored(herd: &Herd, name: &str) -> quorate_kv::KeyValue {
    let id = layout::Id::of(arn(name));
    let shard = &herd.placement.shards().await.expect("the store answers")[id.shard(2)];
    shard.get(&layout::record(id)).await.expect("the store answers").expect("it exists")
}

#[tokio::test]
async fn a_record_gets_a_version_once_all_nodes_know_it_and_a_later_version_is_refused() {
    let (cluster, [herd]) = engines::<1>(PATIENCE).await;
    let json_of = |kv: &quorate_kv::KeyValue| serde_json::from_slice::<Value>(&kv.value).expect("a record is JSON");
    cluster.set_level(6);
    start(&herd, "old", &sequence(&[task(json!({}))])).await;
    assert_eq!(json_of(&stored(&herd, "old").await).get("version"), None);
    cluster.set_level(7);
    claim(&herd).await;
    let mut kv = stored(&herd, "old").await;
    let mut record = json_of(&kv);
    assert_eq!(record["version"], 2);

    record["version"] = json!(5);
    for execution in [record["execution"].clone(), json!("of another form")] {
        record["execution"] = execution;
        kv.value = record.to_string().into();
        assert!(matches!(Record::of(&kv), Err(Error::Unavailable(why)) if why.contains("stored in version 5")));
    }
}

#[test]
fn a_record_with_mocks_has_a_version_that_earlier_releases_refuse() {
    let mocked = Start { mocks: Some(Arc::default()), ..Start::default() };
    assert!(matches!(Record::version_for(&mocked, 9), Err(Error::Unavailable(why)) if why.contains("level 10")));
    assert_eq!(Record::version_for(&mocked, 10).expect("the level allows it").0, 3);
    assert_eq!(Record::version_for(&Start::default(), 10).expect("any level allows it").0, 3);
}

#[tokio::test]
async fn a_short_jump_of_the_clock_ends_no_long_wait_and_holds_up_no_short_one() {
    let (cluster, [herd]) = engines::<1>(PATIENCE).await;
    start(&herd, "long", &sequence(&[json!({ "Type": "Wait", "Seconds": 3_600 })])).await;
    cluster.shift_wall_clock(86_400);
    start(&herd, "short", &sequence(&[json!({ "Type": "Wait", "Seconds": 1 })])).await;
    herd.steps.apply(&arn("long"), Input::Tick).await.expect("the store answers");
    cluster.shift_wall_clock(0);
    ended(&herd, "short").await;
    assert!(herd.records.load(&arn("long")).await.expect("the store answers").is_some_and(|long| !long.has_ended()));
}

#[tokio::test]
async fn a_wait_that_a_node_with_a_wrong_clock_began_takes_its_length() {
    let cluster = Arc::new(MemoryCluster::default());
    cluster.shift_wall_clock(86_400);
    let ahead = Herd::new(cluster.clone(), None, PATIENCE);
    start(&ahead, "short", &sequence(&[json!({ "Type": "Wait", "Seconds": 1 })])).await;
    cluster.shift_wall_clock(0);
    let herd = Herd::new(cluster, None, PATIENCE);
    let record = tokio::select! {
        () = herd.run() => unreachable!("an engine never returns"),
        record = ended(&herd, "short") => record,
    };
    let described = record.execution.describe();
    assert!(described.stopped >= Some(described.started + 1_000), "{described:?}");
}
