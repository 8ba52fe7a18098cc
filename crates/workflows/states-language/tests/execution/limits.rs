//! Definitions that loop or grow without end are stopped with a reason, and each step stays small meanwhile.

use quorate_states_language::execution::{Call, Input, Status, Version};
use serde_json::{Value, json};

use crate::driver::{Driver, activity, sequence, state, task, with};

/// Ticks until the execution waits or ends. Returns the error and its cause.
fn run_out(driver: &mut Driver) -> (String, String) {
    while driver.load().agenda().due.is_some_and(|due| due <= driver.now) {
        driver.events.clear();
        driver.tick();
        assert!(driver.events.len() <= 1100, "a step has written {} events", driver.events.len());
    }
    let description = driver.describe();
    (description.error.unwrap_or_default(), description.cause.unwrap_or_default())
}

fn endless(first: Value) -> Value {
    let rule = json!({"Variable": "$.never", "IsPresent": true, "Next": "End"});
    let again = json!({"Type": "Choice", "Choices": [rule], "Default": "First"});
    sequence([("First", first), ("Again", again), ("End", json!({"Type": "Succeed"}))])
}

#[test]
fn an_endless_loop_yields_at_constant_size_and_is_stopped_after_more_than_a_million_events() {
    let mut driver = Driver::new(&endless(json!({"Type": "Wait", "Seconds": 0})), &json!({}));
    assert_eq!(driver.describe().status, Status::Running);
    let (error, cause) = run_out(&mut driver);
    assert_eq!(error, "States.Runtime");
    assert!(cause.contains("seems to loop for ever"), "{cause}");
    assert!((2_000_000..2_100_000).contains(&driver.describe().event_count));
    assert!(driver.stored.len() < 1000, "{}", driver.stored);
}

#[test]
fn a_wait_that_is_always_aborted_does_not_hide_an_endless_loop() {
    let branches =
        [sequence([("W", json!({"Type": "Wait", "Seconds": 9}))]), sequence([("F", json!({"Type": "Fail"}))])];
    let catch = json!([{"ErrorEquals": ["States.ALL"], "ResultPath": null, "Next": "Again"}]);
    let mut driver =
        Driver::new(&endless(json!({"Type": "Parallel", "Branches": branches, "Catch": catch})), &json!({}));
    // Begins near the limit, which the test above reaches by itself.
    let mut stored: Value = driver.stored.parse().expect("an execution is JSON");
    stored["branches"]["0"]["idle_bytes"] = (511 << 20).into();
    driver.stored = stored.to_string();
    assert!(run_out(&mut driver).1.contains("seems to loop for ever"));
}

#[test]
fn data_that_grows_or_nests_without_end_is_stopped() {
    for parameters in [json!({"a.$": "$", "b.$": "$"}), json!({"a.$": "$"})] {
        let mut driver = Driver::new(&endless(json!({"Type": "Pass", "Parameters": parameters})), &json!({}));
        assert_eq!(run_out(&mut driver).0, "States.DataLimitExceeded");
    }
}

#[test]
fn branches_that_hold_too_much_fail_the_execution_and_it_still_compensates() {
    let branch = |index| sequence([(format!("W{index}"), json!({"Type": "Wait", "Seconds": 9}))]);
    let wide = json!({"Type": "Parallel", "Branches": (0..50).map(branch).collect::<Vec<_>>()});
    let undo = json!({"Compensate": {"Resource": activity("undo"), "Parameters": {}}});
    let mut driver = Driver::new(&sequence([task("a", undo), state("Wide", wide)]), &json!({}));
    driver.version = Version::SECOND;
    driver.succeed("a", json!("x".repeat(200_000)));
    run_out(&mut driver);
    driver.succeed("undo", json!({}));
    let description = driver.describe();
    assert_eq!(description.error.as_deref(), Some("States.DataLimitExceeded"));
    assert!(driver.stored.len() < 1000);
}

#[test]
fn an_execution_fails_when_its_parts_are_too_large_together() {
    let mut driver = Driver::new(&sequence([("Wait", json!({"Type": "Wait", "Seconds": 1}))]), &json!(0));
    let mut stored: Value = driver.stored.parse().expect("an execution is JSON");
    for index in 0..65 {
        stored["branches"]["0"]["variables"][format!("w{index}")] = "1".repeat(1 << 20).into();
    }
    driver.stored = stored.to_string();
    driver.apply(Input::Tick);
    assert_eq!(driver.describe().error.as_deref(), Some("States.DataLimitExceeded"));
    assert!(driver.stored.len() < 1000);
}

/// A distributed `Map` over its input, with further fields.
fn map_run(more: Value) -> Value {
    let processor = sequence([("Pass", json!({"Type": "Pass"}))]);
    let processor = with(processor, json!({"ProcessorConfig": {"Mode": "DISTRIBUTED", "ExecutionType": "STANDARD"}}));
    sequence([("Map", with(json!({"Type": "Map", "ItemProcessor": processor}), more))])
}

#[test]
fn a_step_makes_few_copies_of_a_long_batch_input() {
    let batcher = json!({"MaxItemsPerBatch": 1, "BatchInput": {"text": "x".repeat(100_000)}});
    let mut driver = Driver::new(&map_run(json!({"ItemBatcher": batcher})), &json!(vec![0; 12]));
    assert!(driver.stored.len() < 600_000, "the first step stores {} bytes", driver.stored.len());
    run_out(&mut driver);
    assert_eq!(driver.calls().len(), 12);
}

#[test]
fn results_for_a_writer_without_a_spool_do_not_pile_up() {
    let writer = json!({"WriterConfig": {"Transformation": "COMPACT", "OutputType": "JSON"}});
    let mut driver = Driver::new(&map_run(json!({"ResultWriter": writer, "MaxConcurrency": 1})), &json!(vec![0; 40]));
    for _ in 0..11 {
        driver.answer(Ok(json!({"Status": "SUCCEEDED", "Output": json!("x".repeat(200_000)).to_string()})));
    }
    assert_eq!(driver.describe().error.as_deref(), Some("States.DataLimitExceeded"));
}

#[test]
fn a_wide_map_run_that_fails_exports_its_packed_items_as_pending() {
    let writer = json!({"Resource": "arn:aws:states:::s3:putObject"});
    let items: Vec<_> = (0..40).collect();
    let mut driver = Driver::new(&map_run(json!({"ResultWriter": writer, "MaxConcurrency": 1})), &json!(items));
    driver.answer(Ok(json!({"Status": "SUCCEEDED", "Output": "0"})));
    driver.answer(Ok(json!({"Status": "FAILED"})));
    let pending: Vec<_> = items[2..].iter().map(i32::to_string).collect();
    assert!(matches!(&driver.calls()[..], [Call::Export(export)] if export.pending == pending));
}

#[test]
fn a_selector_that_fails_quotes_the_whole_of_a_long_input() {
    let processor = sequence([("Pass", json!({"Type": "Pass"}))]);
    let map =
        json!({"Type": "Map", "ItemsPath": "$.items", "ItemSelector": {"by.$": "$.by"}, "ItemProcessor": processor});
    let driver = Driver::new(&sequence([("Map", map)]), &json!({"items": vec![0; 1000]}));
    assert!(driver.describe().cause.is_some_and(|cause| cause.contains(r#"in the input '{"items":[0,0,"#)));
}

#[test]
fn a_map_without_tasks_that_aws_allows_is_not_taken_for_an_endless_loop() {
    let processor = sequence([("Pass", json!({"Type": "Pass"}))]);
    let map = json!({
        "Type": "Map", "ItemsPath": "$.items", "ItemSelector": {"text.$": "$.text"}, "ItemProcessor": processor, "ResultPath": null,
    });
    let mut driver =
        Driver::new(&sequence([("Map", map)]), &json!({"items": vec![0; 20], "text": "x".repeat(200_000)}));
    // Begins near the limit, which the 8 MB of these iterations would exceed.
    let mut stored: Value = driver.stored.parse().expect("an execution is JSON");
    stored["branches"]["0"]["idle_bytes"] = (510 << 20).into();
    driver.stored = stored.to_string();
    run_out(&mut driver);
    assert_eq!(driver.describe().status, Status::Succeeded);
}

#[test]
fn a_full_ledger_fails_the_execution_and_loses_no_compensation() {
    let (_, first) = task("a", json!({"ResultPath": null, "Compensate": {"Resource": activity("undo")}}));
    let mut driver = Driver::new(&endless(first), &json!({}));
    for _ in 0..6 {
        driver.succeed("a", json!("x".repeat(100_000)));
    }
    for _ in 0..6 {
        driver.succeed("undo", json!({}));
    }
    assert!(driver.describe().cause.is_some_and(|cause| cause.contains("may have to be compensated")));
}

#[test]
fn nested_maps_hold_iterations_back() {
    let mut inner = sequence([("Wait", json!({"Type": "Wait", "Seconds": 9}))]);
    for name in ["C", "B", "A"] {
        let selector = json!({"items.$": "$.items"});
        let map = json!({"Type": "Map", "ItemsPath": "$.items", "ItemSelector": selector, "ItemProcessor": inner});
        inner = sequence([(name, map)]);
    }
    let mut driver = Driver::new(&inner, &json!({"items": vec![0; 40]}));
    assert_eq!(run_out(&mut driver).0, "");
    driver.apply(Input::Stop { error: None, cause: None });
    assert_eq!(driver.describe().status, Status::Aborted);
}

#[test]
fn a_sleeping_execution_is_small_and_keeps_its_stored_form() {
    let driver = Driver::new(&sequence([("Sleep", json!({"Type": "Wait", "Seconds": 60}))]), &json!({}));
    let stored = json!({
        "start": {
            "arn": "arn:aws:states:here:0:execution:m:e", "name": "e", "machine_arn": "arn:aws:states:here:0:stateMachine:m",
            "machine_name": "m", "input": "{}", "token_prefix": "secret-",
        },
        "started": 1_800_000_000_000_u64,
        "events": 2,
        "branches": {"0": {
            "state": "Sleep", "input": "{}", "phase": {"waiting": 1_800_000_060_000_u64}, "previous": 2, "entered": 2,
            "entered_at": 1_800_000_000_000_u64, "idle_bytes": 264,
        }},
    });
    assert_eq!(driver.stored, stored.to_string());
    assert!(driver.stored.len() < 400);
}
