//! What a client cannot bring about from outside: lost answers, two nodes that lead, outages, and calls that the engine repeats.

#[path = "../../herd/src/tests/memory.rs"]
mod memory;

use std::sync::Mutex;

use quorate_herd::{Cluster, Error, Store};
use quorate_states_language::definition::{Pattern, Resource};
use serde_json::json;

use super::*;
use memory::MemoryCluster;

const HOME: &str = "arn:aws:states:here:000000000000";
const MACHINE: &str = "arn:aws:states:here:000000000000:stateMachine:m";
const DEFINITION: &str = r#"{"StartAt": "A", "States": {"A": {"Type": "Succeed"}}}"#;

/// May do everything; or, if it has a list, nothing, and the list gets what it would have needed.
struct User(&'static str, Option<Mutex<Vec<String>>>);

const ANN: User = User("ann", None);

impl Caller for User {
    fn region(&self) -> &str {
        "here"
    }

    fn user(&self) -> Option<String> {
        Some(self.0.to_owned())
    }

    fn check<'a>(&'a self, need: Need<'a>) -> BoxFuture<'a, Result<(), Exception>> {
        let Some(needs) = &self.1 else { return Box::pin(async { Ok(()) }) };
        needs.lock().expect("no test has panicked").push(format!("{need:?}"));
        Box::pin(async { Err(Exception::client("AccessDeniedException", "no")) })
    }

    fn invoke(&self, _: Invocation) -> BoxFuture<'_, Result<Value, CallFailure>> {
        unreachable!("no test has a task without a mock")
    }
}

impl MemoryCluster {
    /// Stops the clock at so many seconds after its beginning.
    fn set_clock(&self, seconds: u64) {
        *self.stopped_at.lock().expect("no test has panicked") = Some(Duration::from_secs(seconds));
    }
}

fn node(cluster: &Arc<MemoryCluster>) -> Api {
    Api::new(Herd::new(cluster.clone(), None, Duration::from_secs(86_400)))
}

async fn send(api: &Api, user: &User, operation: &str, request: Value) -> Result<Value, Exception> {
    let target =
        Api::TARGETS.iter().find(|target| target.ends_with(&format!(".{operation}"))).expect("it is an operation");
    Ok(serde_json::from_str(&api.call(target, request.to_string().as_bytes(), user).await?).expect("an answer is JSON"))
}

async fn must(api: &Api, operation: &str, request: Value) -> Value {
    send(api, &ANN, operation, request).await.expect("the request is valid")
}

async fn create(api: &Api, kind: &str) {
    must(
        api,
        "CreateStateMachine",
        json!({"name": "m", "definition": DEFINITION, "roleArn": "arn:::::r", "type": kind}),
    )
    .await;
}

async fn execution_names(api: &Api) -> Vec<String> {
    let listed = must(api, "ListExecutions", json!({"stateMachineArn": MACHINE, "maxResults": 1000})).await;
    let executions = listed["executions"].as_array().expect("it is a list").iter();
    let mut names: Vec<String> =
        executions.filter_map(|execution| Some(execution["name"].as_str()?.to_owned())).collect();
    names.sort();
    names
}

#[tokio::test]
async fn every_operation_checks_a_permission_on_the_resource_that_it_names() {
    let request = json!({
        "name": "m", "definition": DEFINITION, "roleArn": "arn:::::r", "taskToken": "t", "output": "1", "resource": "r", "tags": [],
        "state": "s", "tagKeys": [], "stateMachineArn": MACHINE, "resourceArn": MACHINE, "stateMachineVersionArn": format!("{MACHINE}:1"),
        "stateMachineAliasArn": format!("{MACHINE}:a"), "activityArn": format!("{HOME}:activity:m"),
        "executionArn": format!("{HOME}:execution:m/label:e"), "mapRunArn": format!("{HOME}:mapRun:m/label:1"),
        "routingConfiguration": [{"stateMachineVersionArn": format!("{MACHINE}:1"), "weight": 100}], "build": "b",
    });
    let api = node(&Arc::default());
    for target in Api::TARGETS {
        let (operation, user) =
            (target.split('.').next_back().expect("it has a name"), User("eve", Some(Mutex::default())));
        let mut request = request.clone();
        if matches!(operation, "ListExecutions" | "FindExecutions" | "CountExecutions") {
            request["mapRunArn"].take();
        }
        assert_eq!(
            send(&api, &user, operation, request).await.map_err(|refusal| refusal.name),
            Err("AccessDeniedException"),
            "{target}"
        );
        let begins = |words: &[&str]| words.iter().any(|word| operation.starts_with(word));
        let kind = if operation.contains("Activit") { "Activity" } else { "Machine" };
        let expected = match operation {
            _ if begins(&["Draw", "Exchange", "SendTask", "TestDefinition", "Validate"]) => "User".to_owned(),
            "TestState" => "Machine(Change, None)".to_owned(),
            "GetJournal" => "Machine(Change, Some(\"m\"))".to_owned(), // it hides nothing, not even a token
            "ListActivities" | "ListStateMachines" | "ListOperations" => format!("{kind}(See, None)"),
            _ if begins(&["Start", "Signal", "Stop", "Park", "Redrive", "GetActivityTask", "UpdateMapRun"]) => {
                format!("{kind}(Run, Some(\"m\"))")
            }
            _ if begins(&["Count", "Find", "WaitFor", "Describe", "List", "Get"]) => {
                format!("{kind}(See, Some(\"m\"))")
            }
            _ => format!("{kind}(Change, Some(\"m\"))"),
        };
        assert_eq!(user.1.and_then(|needs| needs.into_inner().ok()), Some(vec![expected]), "{target}");
    }
}

#[tokio::test]
async fn whoever_gives_the_definition_becomes_its_author() {
    let api = node(&Arc::default());
    create(&api, "STANDARD").await;
    for (member, value, author) in [("roleArn", "arn:::::other", "ann"), ("definition", DEFINITION, "bob")] {
        send(&api, &User("bob", None), "UpdateStateMachine", json!({"stateMachineArn": MACHINE, member: value}))
            .await
            .expect("bob may");
        let arn = arn::Arn::qualified(MACHINE).expect("it is valid");
        let (_, _, runnable) = api.resolve(&arn, MACHINE, 0).await.expect("it exists");
        assert_eq!(runnable.program.author.as_deref(), Some(author));
    }
}

#[tokio::test]
async fn each_tick_starts_one_execution_although_two_nodes_lead_and_answers_are_lost() {
    let cluster = Arc::default();
    let (one, other) = (node(&cluster), node(&cluster));
    cluster.set_clock(0);
    create(&one, "STANDARD").await;
    must(&one, "PutSchedule", json!({"name": "s", "stateMachineArn": MACHINE, "everySeconds": 1})).await;
    cluster.lose_every(3);
    for second in 1..=50 {
        cluster.set_clock(second);
        let _ = tokio::join!(one.fire_schedules(), other.fire_schedules());
    }
    cluster.lose_every(0);
    while one.fire_schedules().await == Ok(Duration::ZERO) {}
    let expected: Vec<String> = (1..=50).map(|second| format!("s-20270115T0800{second:02}Z")).collect();
    assert_eq!(execution_names(&one).await, expected);
}

#[tokio::test]
async fn after_an_outage_the_first_missed_tick_and_the_recent_ones_start() {
    let cluster = Arc::default();
    let api = node(&cluster);
    cluster.set_clock(0);
    create(&api, "STANDARD").await;
    must(&api, "PutSchedule", json!({"name": "s", "stateMachineArn": MACHINE, "cron": "*/5 * * * *"})).await;
    cluster.set_clock(3600);
    while api.fire_schedules().await == Ok(Duration::ZERO) {}
    assert_eq!(execution_names(&api).await, ["s-20270115T080500Z", "s-20270115T085500Z", "s-20270115T090000Z"]);
}

#[tokio::test]
async fn a_task_that_is_called_again_gets_the_same_child() {
    for (kind, name) in [("STANDARD", None), ("STANDARD", Some("chosen")), ("EXPRESS", Some("chosen"))] {
        let cluster = Arc::default();
        let api = node(&cluster);
        create(&api, kind).await;
        cluster.lose_every(3);
        let start = async |attempt| {
            let (service, operation) = ("states".to_owned(), "startExecution".to_owned());
            let invocation = Invocation {
                machine_role_arn: String::new(),
                trace_parent: None,
                resource: Resource::Service { service, operation, pattern: Pattern::RequestResponse },
                parameters: json!({"StateMachineArn": MACHINE, "Name": name}),
                operation_id: "operation".to_owned(),
                attempt,
                execution_arn: format!("{HOME}:execution:parent:e"),
                run: "run".to_owned(),
                author: None,
                role_arn: None,
            };
            let outcome = api.invoke(&invocation, &ANN).await.expect("the resource is ours");
            outcome.map(|result| result["ExecutionArn"].clone()).map_err(|failure| failure.error)
        };
        let first = start(0).await;
        assert!(first.is_ok(), "{first:?}");
        assert_eq!(start(0).await, first);
        assert_ne!(start(1).await, first);
    }
}

#[tokio::test]
async fn lost_answers_are_unknown_and_leave_nothing_behind_after_a_deletion() {
    let cluster = Arc::default();
    let api = node(&cluster);
    create(&api, "STANDARD").await;
    cluster.lose_every(3);
    let insist = async |operation, request: Value| loop {
        match send(&api, &ANN, operation, request.clone()).await {
            Ok(answer) => return answer,
            Err(exception) => assert!(exception.is_unknown(), "{operation}: {exception}"),
        }
    };
    for number in 1..=25 {
        let update = json!({"stateMachineArn": MACHINE, "roleArn": format!("arn:::::{number}"), "publish": true});
        let version = insist("UpdateStateMachine", update).await["stateMachineVersionArn"].take();
        assert_eq!(version, format!("{MACHINE}:{number}"));
        let (name, routes) = (format!("n{number}"), json!([{"stateMachineVersionArn": version, "weight": 100}]));
        if number % 2 == 0 {
            insist("DeleteStateMachineVersion", json!({"stateMachineVersionArn": version})).await;
        } else {
            insist("CreateStateMachineAlias", json!({"name": name, "routingConfiguration": routes})).await;
            insist("PutSchedule", json!({"name": name, "stateMachineArn": version, "cron": "0 0 1 1 *"})).await;
        }
    }
    insist("DeleteStateMachine", json!({"stateMachineArn": MACHINE})).await;
    for _ in 0..10 {
        api.finish_deletions().await.expect("reads are not lost");
    }
    let left = api.herd.catalog.list("", None, 10).await.expect("reads are not lost");
    assert_eq!(left.iter().map(|document| &document.key).collect::<Vec<_>>(), [""; 0]);
}

#[tokio::test]
async fn a_schedule_goes_on_after_a_node_with_a_wrong_clock_has_fired_it() {
    let cluster = Arc::<MemoryCluster>::default();
    let (right, ahead) = (node(&cluster), node(&cluster));
    cluster.set_clock(0);
    create(&right, "STANDARD").await;
    must(&right, "PutSchedule", json!({"name": "s", "stateMachineArn": MACHINE, "cron": "0 * * * *"})).await;
    cluster.shift_wall_clock(86_400);
    while ahead.fire_schedules().await == Ok(Duration::ZERO) {}
    cluster.shift_wall_clock(0);
    right.correct_schedules(&tokio::sync::Mutex::default()).await.expect("the store answers");
    cluster.set_clock(7_200);
    while right.fire_schedules().await == Ok(Duration::ZERO) {}
    // The node that was ahead has started the tick of nine o'clock, which it took for missed, and one of the next day.
    assert_eq!(execution_names(&right).await, ["s-20270115T090000Z", "s-20270115T100000Z", "s-20270116T080000Z"]);
}

#[tokio::test]
async fn ticks_that_a_wrong_clock_has_skipped_start_when_the_schedule_is_corrected() {
    let cluster = Arc::<MemoryCluster>::default();
    let (right, ahead) = (node(&cluster), node(&cluster));
    cluster.set_clock(0);
    create(&right, "STANDARD").await;
    must(&right, "PutSchedule", json!({"name": "s", "stateMachineArn": MACHINE, "everySeconds": 60})).await;
    cluster.shift_wall_clock(86_400);
    while ahead.fire_schedules().await == Ok(Duration::ZERO) {}
    cluster.shift_wall_clock(0);
    cluster.set_clock(200);
    right.correct_schedules(&tokio::sync::Mutex::default()).await.expect("the store answers");
    while right.fire_schedules().await == Ok(Duration::ZERO) {}
    let mut today = execution_names(&right).await;
    today.retain(|name| name.starts_with("s-20270115"));
    assert_eq!(today, ["s-20270115T080100Z", "s-20270115T080200Z", "s-20270115T080300Z"]);
}

#[tokio::test]
async fn a_schedule_is_corrected_also_if_the_clock_came_back_while_a_tick_fired() {
    let cluster = Arc::new(MemoryCluster::default());
    cluster.set_clock(0);
    let (ahead, right) = (node(&cluster), node(&cluster));
    create(&right, "STANDARD").await;
    let begun = right.herd.time.now();
    cluster.shift_wall_clock(86_400);
    must(&ahead, "PutSchedule", json!({"stateMachineArn": MACHINE, "name": "s", "everySeconds": 60})).await;
    cluster.shift_wall_clock(0);
    let ticks = right.read_many::<catalog::Due>(catalog::key::DUE, None, 1).await.expect("the store answers");
    right.fire(&ticks[0].value).await.expect("the store answers");
    right.correct_schedules(&tokio::sync::Mutex::default()).await.expect("the store answers");
    let listed = must(&right, "ListSchedules", json!({"stateMachineArn": MACHINE})).await;
    assert_eq!(listed["schedules"][0]["nextDate"], json!(wire::date(begun + 60_000)));
}

#[tokio::test]
async fn a_start_that_arrives_after_its_cancellation_finds_an_aborted_child() {
    let api = node(&Arc::default());
    create(&api, "STANDARD").await;
    let invocation = |attempt, name| Invocation {
        machine_role_arn: String::new(),
        trace_parent: None,
        resource: Resource::Service {
            service: "states".into(),
            operation: "startExecution".into(),
            pattern: Pattern::Sync,
        },
        parameters: json!({"StateMachineArn": MACHINE, "Name": name}),
        operation_id: "operation".to_owned(),
        attempt,
        execution_arn: format!("{HOME}:execution:parent:e"),
        run: "run".to_owned(),
        author: None,
        role_arn: None,
    };
    let child = api.cancel_start(&invocation(0, "late"), None, &ANN).await.expect("the store answers");
    let started = api.invoke(&invocation(0, "late"), &ANN).await.expect("the resource is ours").expect("it is its own");
    assert_eq!(started["ExecutionArn"].as_str(), child.as_deref());
    assert_eq!(must(&api, "DescribeExecution", json!({"executionArn": child})).await["status"], "ABORTED");

    // An author who has lost the right to start children still finds its own, but no other, and stores none.
    let eve = User("eve", Some(Mutex::default()));
    assert_eq!(api.cancel_start(&invocation(0, "late"), None, &eve).await, Ok(child));
    assert_eq!(api.cancel_start(&invocation(1, "late"), None, &eve).await, Ok(None));
    assert_eq!(api.cancel_start(&invocation(1, "other"), None, &eve).await, Ok(None));
    assert_eq!(execution_names(&api).await, ["late"]);
}
