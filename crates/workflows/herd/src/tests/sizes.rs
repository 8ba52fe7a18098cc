//! What a step costs in bytes, and what becomes of the parts of an execution.

use std::pin::pin;

use futures_util::FutureExt as _;
use quorate_kv::Span;

use super::*;

impl MemoryCluster {
    /// The bytes that were written and read so far.
    fn traffic(&self) -> [u64; 2] {
        let stores = lock(&self.stores);
        let written = stores.values().map(|store| lock(&store.costs)[2] as u64).sum();
        [written, stores.values().map(|store| store.read_bytes.load(Ordering::Relaxed)).sum()]
    }
}

async fn part_count(herd: &Herd) -> usize {
    let mut count = 0;
    for shard in herd.placement.shards().await.expect("the store answers").iter() {
        count += shard.first(Span::prefix(bytes::Bytes::from("b")), 1000).await.expect("the store answers").len();
    }
    count
}

/// A map over the member `items`, whose iterations have one state.
fn map(mut state: Value, concurrency: u64, selector: Value) -> Value {
    state["End"] = json!(true);
    json!({
        "Type": "Map", "ItemsPath": "$.items", "MaxConcurrency": concurrency, "ItemSelector": selector,
        "ItemProcessor": {"StartAt": "Item", "States": {"Item": state}},
    })
}

fn parsed(text: &str) -> Value {
    serde_json::from_str(text).expect("it is JSON")
}

fn output(record: &Record) -> Value {
    let described = record.execution.describe();
    parsed(described.output.as_deref().unwrap_or_else(|| panic!("{:?}: {:?}", described.error, described.cause)))
}

/// Answers the next task with the number of its item.
async fn do_item(claimant: &Herd, answerer: &Herd) {
    let claimed = claim(claimant).await;
    let number = parsed(&claimed.input)["n"].to_string();
    assert_eq!(succeed(answerer, &claimed, &number).await, Ok(()));
}

/// The bytes that each of the last 200 items but one writes and reads, while two nodes take turns.
async fn late_item_bytes(count: u64) -> [u64; 2] {
    let (cluster, [one, other]) = engines::<2>(PATIENCE).await;
    let mut state = map(task(json!({})), 1, json!({"n.$": "$$.Map.Item.Value", "by.$": "$.by"}));
    let rule = json!({"Variable": "$.n", "NumericLessThan": count - 210, "Next": "Early"});
    state["ItemProcessor"]["StartAt"] = json!("Choose");
    let states = &mut state["ItemProcessor"]["States"];
    states["Choose"] = json!({"Type": "Choice", "Choices": [rule], "Default": "Item"});
    states["Early"] = json!({"Type": "Succeed", "OutputPath": "$.n"});
    let items: Vec<_> = (0..count).collect();
    start_with(&one, "map", &sequence(&[state]), &json!({"items": items, "by": "me"})).await;
    for _ in 0..9 {
        do_item(&one, &other).await;
    }
    let before = cluster.traffic();
    for _ in 0..200 {
        do_item(&one, &other).await;
    }
    let after = cluster.traffic();
    do_item(&one, &other).await;
    assert_eq!(output(&ended(&other, "map").await), json!(items));
    assert!(part_count(&one).await <= 2, "only the input and the output are left");
    [0, 1].map(|kind| (after[kind] - before[kind]) / 200)
}

#[tokio::test]
async fn a_late_item_costs_the_same_in_a_map_of_ten_times_the_size() {
    let small = late_item_bytes(1_000).await;
    let large = late_item_bytes(10_000).await;
    let smallest = late_item_bytes(400).await;
    assert!(smallest[0] < small[0] * 3 / 2, "{smallest:?} at 400 items, {small:?} at 1,000");
    println!("written and read: {small:?} at 1,000 items, {large:?} at 10,000");
    for (small, large) in small.into_iter().zip(large) {
        assert!(large < small * 3 / 2 && large < 12_000, "{small} and {large} bytes");
    }
}

#[tokio::test]
async fn forty_iterations_with_different_large_inputs_run_at_once_and_leave_nothing_behind() {
    let (cluster, [one, other]) = engines::<2>(PATIENCE).await;
    let keys = cluster.key_count();
    let state = map(task(json!({})), 0, json!({"n.$": "$$.Map.Item.Value", "text.$": "$.text"}));
    let input = json!({"items": (0..40).collect::<Vec<_>>(), "text": "x".repeat(200_000)});
    start_with(&one, "map", &sequence(&[state]), &input).await;
    let mut tasks = Vec::new();
    for _ in 0..40 {
        tasks.push(claim(&other).await);
    }
    // A node that has seen nothing of the execution fails it, and redrives it.
    let cold = Herd::new(cluster.clone(), None, PATIENCE);
    let before = cluster.traffic();
    let described =
        cold.records.load(&arn("map")).await.expect("the store answers").expect("it runs").execution.describe();
    assert_eq!(described.start.input, input.to_string());
    assert!(cluster.traffic()[1] - before[1] < 2_000_000, "a description needs no part of a branch");
    let last = tasks.pop().expect("there are forty");
    for claimed in &tasks {
        assert_eq!(parsed(&claimed.input)["text"], input["text"]);
        assert_eq!(succeed(&one, claimed, &parsed(&claimed.input)["n"].to_string()).await, Ok(()));
    }
    assert_eq!(
        cold.activities.answer(&last.token, |task| Input::Fail { task, error: None, cause: None }).await,
        Ok(Ok(()))
    );
    assert!(matches!(other.steps.redrive(&arn("map"), None).await, Ok(Some(Ok(_)))));
    do_item(&one, &other).await;
    assert_eq!(output(&ended(&one, "map").await), input["items"]);
    assert_eq!(part_count(&one).await, 1, "only the input is left");
    one.expiry.forget(&arn("map")).await.expect("the store answers");
    assert_eq!(cluster.key_count(), keys + 1, "only the program is left");
}

#[tokio::test]
async fn large_variables_are_written_once() {
    let (cluster, [herd]) = engines::<1>(PATIENCE).await;
    let assign =
        |n| json!({"Type": "Pass", "Assign": {format!("v{n}"): {"n": n, "text.$": "$$.Execution.Input"}}, "Result": 0});
    let mut states: Vec<_> = (0..12).map(assign).collect();
    states.extend([task(json!({})), task(json!({})), json!({"Type": "Pass", "InputPath": "$v3.n"})]);
    start_with(&herd, "long", &sequence(&states), &json!("x".repeat(200_000))).await;
    let first = claim(&herd).await;
    let before = cluster.traffic();
    assert_eq!(succeed(&herd, &first, "0").await, Ok(()));
    let second = claim(&herd).await;
    assert!(cluster.traffic().into_iter().zip(before).all(|(after, before)| after - before < 20_000));
    assert_eq!(succeed(&herd, &second, "0").await, Ok(()));
    assert_eq!(output(&ended(&herd, "long").await), json!(3));
}

#[tokio::test]
async fn a_map_that_was_stored_in_the_second_version_goes_on_in_the_third() {
    let (cluster, [one, other]) = engines::<2>(PATIENCE).await;
    cluster.set_level(9);
    let state = map(task(json!({})), 3, json!({"n.$": "$$.Map.Item.Value"}));
    let items: Vec<_> = (0..60).map(|n| format!("{n:0200}")).collect();
    start_with(&one, "map", &sequence(&[state]), &json!({"items": items})).await;
    let slow = claim(&one).await;
    for _ in 0..20 {
        do_item(&one, &other).await;
    }
    let record = parsed(&String::from_utf8_lossy(&stored(&one, "map").await.value));
    let fork = &record["execution"]["branches"]["0"]["fork"];
    assert_eq!((&record["version"], &fork["results"][1]), (&json!(2), &json!(json!(items[1]).to_string())));
    assert!(fork["items"].is_array() && fork["packed"].is_null() && fork["selector_input"].is_null());
    assert_eq!(part_count(&one).await, 0);
    cluster.set_level(10);
    for _ in 21..60 {
        do_item(&other, &one).await;
    }
    assert!(stored(&one, "map").await.value.len() < 4_000);
    assert_eq!(succeed(&other, &slow, &parsed(&slow.input)["n"].to_string()).await, Ok(()));
    assert_eq!(output(&ended(&one, "map").await), json!(items));
}

/// Describes an execution at a node that knows nothing of it. `meanwhile` happens after the read of the record, before that of its parts.
async fn described_slowly(cluster: &Arc<MemoryCluster>, name: &str, meanwhile: impl Future<Output = ()>) -> Record {
    let (cold, arn) = (Herd::new(cluster.clone(), None, PATIENCE), arn(name));
    cold.placement.shards().await.expect("the store answers");
    let (before, mut loading) = (cluster.traffic(), pin!(cold.records.load(&arn)));
    while cluster.traffic() == before {
        assert!(loading.as_mut().now_or_never().is_none(), "the parts take a second read");
    }
    meanwhile.await;
    loading.await.expect("the store answers").expect("it existed when the read began")
}

#[tokio::test]
async fn a_slow_reader_gets_the_input_despite_a_compaction_or_expiry() {
    let (cluster, [herd]) = engines::<1>(PATIENCE).await;
    let input = json!("x".repeat(20_000));
    start_with(&herd, "long", &sequence(&[task(json!({}))]), &input).await;
    let end_and_compact = async {
        let claimed = claim(&herd).await;
        assert_eq!(succeed(&herd, &claimed, "0").await, Ok(()));
        for shard in herd.placement.shards().await.expect("the store answers").iter() {
            let revision = shard.revision().await.expect("the store answers");
            shard.store.compact(revision).await.expect("the store answers");
        }
    };
    let described = described_slowly(&cluster, "long", end_and_compact).await.execution.describe();
    assert_eq!((described.start.input, described.output), (input.to_string(), None));
    let forget = async { assert_eq!(herd.expiry.forget(&arn("long")).await.ok(), Some(crate::Removal::Gone)) };
    let described = described_slowly(&cluster, "long", forget).await.execution.describe();
    assert_eq!(described.start.input, input.to_string());
    assert_eq!(part_count(&herd).await, 0);
}

#[tokio::test]
async fn the_backfill_gives_parts_to_an_ended_execution_which_is_then_redriven() {
    for level in [6, 9] {
        let (cluster, [one, other]) = engines::<2>(PATIENCE).await;
        cluster.set_level(level);
        let items: Vec<_> = (0..20).map(|n| format!("{n:02000}")).collect();
        let program = sequence(&[map(task(json!({})), 1, json!({"n.$": "$$.Map.Item.Value"}))]);
        start_with(&one, "map", &program, &json!({"items": items})).await;
        do_item(&one, &other).await;
        one.steps.apply(&arn("map"), Input::Recall).await.expect("the store answers");
        assert_eq!(part_count(&one).await, 0);
        cluster.set_level(10);
        for shard in one.placement.shards().await.expect("the store answers").iter() {
            one.driver.backfill.backfill(shard).await.expect("the store answers");
        }
        assert!(part_count(&one).await > 16);
        assert!(matches!(other.steps.redrive(&arn("map"), None).await, Ok(Some(Ok(_)))));
        for _ in 1..20 {
            do_item(&one, &other).await;
        }
        assert_eq!(output(&ended(&one, "map").await), json!(items));
        assert_eq!(part_count(&one).await, 2, "only the input and the output are left");
    }
}

#[tokio::test]
async fn a_map_run_over_a_long_list_keeps_its_items_and_results_out_of_its_record() {
    let (_, [one, other]) = engines::<2>(PATIENCE).await;
    let mut state = map(task(json!({})), 2, json!({"n.$": "$$.Map.Item.Value"}));
    state["ItemProcessor"]["ProcessorConfig"] = json!({"Mode": "DISTRIBUTED", "ExecutionType": "STANDARD"});
    let items: Vec<_> = (0..60).map(|n| format!("{n:0500}")).collect();
    start_with(&one, "map", &sequence(&[state]), &json!({"items": items})).await;
    for _ in &items {
        assert!(stored(&one, "map").await.value.len() < 6_000);
        do_item(&one, &other).await;
    }
    assert_eq!(output(&ended(&other, "map").await), json!(items));
}
