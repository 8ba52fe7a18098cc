//! Scenarios for what the recorded cases of AWS do not show: timers, tokens, aborts, redrives and map runs.

use quorate_states_language::execution::{Call, CallFailure, Input, Refusal, Start, Status};
use quorate_states_language::test_state;
use serde_json::{Value, json};

use crate::driver::{Dice, Driver, activity, failure, sequence, start, state, task, with};

fn service(resource: &str, more: Value) -> Value {
    sequence([("Call", with(json!({"Type": "Task", "Resource": format!("arn:aws:states:::{resource}")}), more))])
}

fn distributed(more: Value) -> Value {
    let config = json!({"ProcessorConfig": {"Mode": "DISTRIBUTED", "ExecutionType": "STANDARD"}});
    let processor = with(sequence([("Each", json!({"Type": "Pass"}))]), config);
    sequence([("Map", with(json!({"Type": "Map", "Label": "L", "ItemProcessor": processor}), more))])
}

/// Lets the first child succeed with its input, and returns that.
fn echo(driver: &mut Driver) -> String {
    let Call::RunChild { input, .. } = driver.calls().remove(0) else { panic!("no child runs") };
    driver.answer(Ok(json!({"Status": "SUCCEEDED", "Output": input})));
    input
}

#[test]
fn retries_back_off_up_to_their_limit_and_keep_the_operation_id() {
    let retry = json!([{"ErrorEquals": ["Busy"], "IntervalSeconds": 2, "BackoffRate": 3, "MaxDelaySeconds": 10}]);
    let catch = json!([{"ErrorEquals": ["States.TaskFailed"], "ResultPath": "$.error", "Next": "End"}]);
    let parameters = json!({"id.$": "$$.Task.OperationId"});
    let first = task("a", json!({"Retry": retry, "Catch": catch, "Parameters": parameters}));
    let machine = sequence([first, state("End", json!({"Type": "Succeed"}))]);
    let mut driver = Driver::new(&machine, &json!({}));
    let mut inputs = Vec::new();
    for pause in [2000, 6000, 10_000] {
        let (task, input) = driver.claim("a");
        inputs.push(input);
        driver.apply(Input::Fail { task, error: Some("Busy".into()), cause: None });
        assert_eq!(driver.tick(), pause);
    }
    driver.fail("a", "Busy");
    assert_eq!(driver.output(), json!({"error": {"Error": "Busy", "Cause": null}}));
    assert!(inputs.iter().all(|input| *input == inputs[0] && !input.to_string().contains("secret")));
    let mut namesake = Driver::starting(&machine, Start { token_prefix: "other-".into(), ..start(&json!({})) });
    assert_ne!(namesake.claim("a").1, inputs[0]);
}

#[test]
fn heartbeats_put_off_a_timeout_that_starts_with_the_claim() {
    let retry = json!([{"ErrorEquals": ["States.HeartbeatTimeout"], "MaxAttempts": 1}]);
    let mut driver = Driver::new(&sequence([task("a", json!({"HeartbeatSeconds": 5, "Retry": retry}))]), &json!({}));
    assert_eq!(driver.load().agenda().due, None);
    let (first, _) = driver.claim("a");
    driver.apply(Input::Release(first));
    assert_eq!(driver.claim("a").0, first);
    driver.now += 4000;
    driver.apply(Input::Heartbeat(first));
    assert_eq!(driver.tick(), 6250, "with a quarter as slack");
    assert_eq!(driver.try_apply(Input::Heartbeat(first)), Err(Refusal::TaskGone));
    assert_eq!(driver.news(), "ExecutionStarted TaskStateEntered ActivityScheduled ActivityStarted ActivityTimedOut");
    driver.tick();
    driver.claim("a");
    driver.tick();
    assert_eq!(driver.describe().error.as_deref(), Some("States.Timeout"));
}

#[test]
fn heartbeats_are_due_only_after_the_function_has_returned() {
    let fields = json!({"HeartbeatSeconds": 5, "Parameters": {"FunctionName": "f", "Payload.$": "$$.Task.Token"}});
    let mut driver = Driver::new(&service("lambda:invoke.waitForTaskToken", fields), &json!({}));
    driver.news();
    driver.tick();
    driver.now += 2000;
    driver.answer(Ok(json!({})));
    assert_eq!(driver.news(), "TaskSubmitted");
    assert_eq!(driver.tick(), 5000);
    assert_eq!(driver.describe().error.as_deref(), Some("States.Timeout"));
}

#[test]
fn a_token_may_return_before_the_call_that_carries_it() {
    let machine = service("sqs:sendMessage.waitForTaskToken", json!({"Parameters": {"token.$": "$$.Task.Token"}}));
    let mut driver = Driver::new(&machine, &json!({}));
    driver.news();
    driver.apply(Input::Succeed { task: 1, output: "7".into() });
    let call = driver.answer(Ok(json!({})));
    assert!(matches!(call, Call::Invoke { parameters, .. } if parameters["token"] == driver.load().token(1)));
    assert_eq!(driver.news(), "TaskSubmitted TaskSucceeded TaskStateExited ExecutionSucceeded");
    assert_eq!(driver.output(), 7);
}

#[test]
fn a_call_keeps_its_number_until_it_is_answered() {
    let machine = service("http:invoke", json!({"Parameters": {}, "Retry": [{"ErrorEquals": ["States.ALL"]}]}));
    let mut driver = Driver::new(&machine, &json!({}));
    for failure in [
        CallFailure { is_unknown: true, ..failure("Lost") },
        failure("States.Http.Socket"),
        failure("States.Http.StatusCode.402"),
    ] {
        assert!(matches!(driver.answer(Err(failure)), Call::Invoke { attempt: 0, .. }));
        driver.tick();
    }
    assert!(matches!(driver.calls()[0], Call::Invoke { attempt: 1, .. }));
}

#[test]
fn a_failed_branch_aborts_the_others_and_a_redrive_repeats_only_those() {
    let branches = ["a", "b", "c"].map(|name| sequence([task(name, json!({}))]));
    let mut driver = Driver::new(&sequence([("All", json!({"Type": "Parallel", "Branches": branches}))]), &json!({}));
    driver.succeed("b", json!(2));
    driver.news();
    driver.fail("c", "Broken");
    assert_eq!(driver.news(), "ActivityStarted ActivityFailed TaskStateAborted ParallelStateFailed ExecutionFailed");
    assert_eq!(driver.load().agenda(), Default::default());
    driver.apply(Input::Redrive);
    assert_eq!(driver.news(), "ExecutionRedriven ActivityScheduled ActivityScheduled");
    driver.succeed("c", json!(3));
    driver.succeed("a", json!(1));
    assert_eq!(driver.output(), json!([1, 2, 3]));
    assert!(matches!(driver.try_apply(Input::Redrive), Err(Refusal::NotRedrivable(_))));
}

#[test]
fn a_task_on_a_missing_activity_fails_the_execution() {
    let start = Start { missing_activities: vec![activity("a")], ..start(&json!({})) };
    let driver = Driver::starting(&sequence([task("a", json!({}))]), start);
    assert!(driver.describe().cause.is_some_and(|cause| cause.ends_with("activity:a does not exist.")));
}

#[test]
fn a_map_run_counts_and_writes_how_the_children_ended_that_it_gave_up() {
    for ending in ["failure", "stop", "timeout"] {
        let writer = json!({"Resource": "arn:aws:states:::s3:putObject", "Parameters": {"Bucket": "b"}});
        let map = distributed(json!({"ItemBatcher": {"MaxItemsPerBatch": 2}, "ResultWriter": writer}));
        let mut driver = Driver::new(&with(map, json!({"TimeoutSeconds": 9})), &json!([1, 2, 3, 4, 5, 6, 7, 8]));
        let mut ends = vec!["FAILED", "SUCCEEDED", "TIMED_OUT", "ABORTED"];
        match ending {
            "failure" => drop(driver.answer(Ok(json!({"Status": ends.remove(0)})))),
            "stop" => driver.stop(None),
            _ => drop(driver.tick()),
        }
        for status in ends {
            assert!(driver.calls().iter().all(|call| matches!(call, Call::StopChild { .. })), "the writer waits");
            driver.answer(Ok(json!({"Status": status})));
        }
        let Call::Export(export) = driver.answer(Ok(json!({}))) else { panic!("no export after a {ending}") };
        assert_eq!((export.counts, export.aborted.len(), driver.spool.len()), ([1, 2], 1, 3), "{ending}");
        let run = driver.load().map_runs().remove(0);
        for name in ["succeeded", "failed", "timedOut", "aborted"] {
            assert!(run["itemCounts"][name] == 2 && run["executionCounts"][name] == 1, "{ending}: {run}");
        }
        driver.apply(Input::Redrive);
        let counts = &driver.load().map_runs()[0]["executionCounts"];
        assert!(counts["succeeded"] == 1 && counts["running"] == 1 && counts["pendingRedrive"] == 2, "{counts}");
    }
}

#[test]
fn a_map_run_fails_beyond_its_tolerance_and_redrives_the_children_that_did_not_succeed() {
    let mut driver =
        Driver::new(&distributed(json!({"ToleratedFailureCount": 1, "MaxConcurrency": 2})), &json!([1, 2, 3, 4, 5]));
    let arn = driver.load().map_runs()[0]["mapRunArn"].as_str().map(String::from).expect("a map run has an ARN");
    assert!(arn.starts_with("arn:aws:states:here:0:mapRun:m/L:"), "{arn}");
    echo(&mut driver);
    driver.answer(Ok(json!({"Status": "FAILED"})));
    driver.answer(Ok(json!({"Status": "TIMED_OUT"})));
    assert!(matches!(driver.answer(Ok(Value::Null)), Call::StopChild { .. }));
    assert_eq!(driver.describe().error.as_deref(), Some("States.ExceedToleratedFailureThreshold"));
    let counts = &driver.load().map_runs()[0]["itemCounts"];
    assert!(["succeeded", "failed", "timedOut", "aborted", "pending"].iter().all(|name| counts[name] == 1), "{counts}");
    driver.apply(Input::Redrive);
    let (task, failures) = (driver.load().agenda().calls[0], driver.failures(0));
    assert!(matches!(driver.calls()[..], [Call::ReadFailures { .. }, Call::RunChild { redrives: true, .. }]));
    driver.apply(Input::Returned { task, outcome: Ok(failures) });
    assert!(matches!(driver.calls()[..], [Call::RunChild { redrives: true, .. }, _]));
    driver.apply(Input::UpdateMapRun {
        arn,
        concurrency_max: Some(0),
        tolerated_count: None,
        tolerated_percentage: None,
    });
    assert_eq!(driver.calls().len(), 4);
    (0..4).for_each(|_| drop(echo(&mut driver)));
    assert_eq!(driver.output(), json!([1, 2, 3, 4, 5]));
    assert_eq!(driver.load().map_runs()[0]["executionCounts"]["succeeded"], 5);
}

#[test]
fn a_map_run_reads_batches_and_writes() {
    let bucket = json!({"Bucket": "b", "Key": "k"});
    let config = json!({"InputType": "CSV", "CSVHeaderLocation": "FIRST_ROW", "MaxItems": 3});
    let machine = distributed(json!({
        "ItemReader": {"Resource": "arn:aws:states:::s3:getObject", "Parameters": bucket, "ReaderConfig": config},
        "ItemSelector": {"n.$": "$$.Map.Item.Index", "v.$": "$$.Map.Item.Value.b"},
        "ItemBatcher": {"MaxItemsPerBatch": 2, "BatchInput": {"all": true}},
        "ResultWriter": {"Resource": "arn:aws:states:::s3:putObject", "Parameters": {"Bucket": "b", "Prefix": "p"}},
    }));
    let mut driver = Driver::new(&machine, &json!({}));
    let count = driver.answer(Ok(json!({"Total": 3, "Cursor": "0"})));
    assert!(
        matches!(count, Call::Read(reading) if reading.cursor.is_none() && reading.config.contains(r#""MaxItems":3"#))
    );
    driver.answer(Ok(json!({"Items": [r#"{"b":"x,\"y"}"#], "Cursor": "1"})));
    driver.answer(Ok(json!({"Items": [r#"{"b":""}"#, r#"{"b":"z"}"#], "Cursor": "3"})));
    driver.answer(Ok(json!({})));
    assert_eq!(echo(&mut driver), r#"{"BatchInput":{"all":true},"Items":[{"n":0,"v":"x,\"y"},{"n":1,"v":""}]}"#);
    assert_eq!(echo(&mut driver), r#"{"BatchInput":{"all":true},"Items":[{"n":2,"v":"z"}]}"#);
    let call = driver.answer(Ok(json!({"Key": "p/1"})));
    assert!(matches!(call, Call::Export(export) if export.counts == [2, 0]));
    assert_eq!(driver.output()["ResultWriterDetails"]["Key"], "p/1");
    assert_eq!(driver.describe().status, Status::Succeeded);
}

#[test]
fn a_map_run_writes_its_results_before_any_catcher_and_only_once() {
    let mut machine = distributed(json!({
        "ItemReader": {"Resource": "arn:aws:states:::s3:getObject"},
        "ResultWriter": {"Resource": "arn:aws:states:::s3:putObject"},
        "Catch": [{"ErrorEquals": ["States.ALL"], "Next": "Caught"}],
    }));
    machine["States"]["Caught"] = json!({"Type": "Succeed"});
    for (end, error) in
        [(Err(failure("Gone")), "States.ItemReaderFailed"), (Ok(json!({})), "States.ResultWriterFailed")]
    {
        let mut driver = Driver::new(&machine, &json!({}));
        driver.answer(Ok(json!({"Total": 2, "Cursor": "0"})));
        driver.answer(Ok(json!({"Items": ["1"], "Cursor": "1"})));
        let read = driver.load().agenda().calls[0];
        let child = driver.load().agenda().calls[1];
        driver.apply(Input::Returned { task: child, outcome: Ok(json!({"Status": "SUCCEEDED", "Output": "1"})) });
        driver.apply(Input::Returned { task: read, outcome: end });
        assert!(matches!(&driver.calls()[..], [Call::Export(export)] if export.counts == [1, 0]), "{error}");
        driver.answer(Err(failure("Full")));
        assert_eq!(driver.output()["Error"], error);
        assert!(driver.spool.is_empty());
    }
}

#[test]
fn a_transformation_leaves_the_description_of_a_failed_child_as_it_is() {
    let writer = json!({"WriterConfig": {"Transformation": "FLATTEN"}});
    let machine = distributed(json!({"ResultWriter": writer, "ToleratedFailureCount": 1}));
    let mut driver = Driver::new(&machine, &json!([[1, 2], 3]));
    echo(&mut driver);
    driver.answer(Ok(json!({"Status": "FAILED", "Input": "3", "StopDate": 1500})));
    assert_eq!(
        driver.output(),
        json!([1, 2, {"Status": "FAILED", "Input": "3", "StopDate": "1970-01-01T00:00:01.500Z"}])
    );
}

/// Runs a map over so many items, of which every second fails, and redrives it. Returns the size of its largest record.
fn largest_record(total: u64) -> usize {
    let mut driver = Driver::new(
        &distributed(json!({
            "ItemReader": {"Resource": "arn:aws:states:::s3:getObject"},
            "ResultWriter": {"Resource": "arn:aws:states:::s3:putObject"},
            "MaxConcurrency": 3, "ToleratedFailureCount": total / 2 - 5,
        })),
        &json!({}),
    );
    let (mut largest, mut runs) = (0, vec![0; total as usize]);
    while driver.describe().status != Status::Succeeded {
        largest = largest.max(driver.stored.len());
        let has_failed = driver.describe().redrive_count > 0;
        let answer = match driver.calls().into_iter().next() {
            Some(Call::Read(reading)) => match reading.cursor.map(|cursor| cursor.parse().expect("a number")) {
                None => json!({"Total": total, "Cursor": "0"}),
                Some(from) if from == total => json!({}),
                Some(from) => {
                    let items: Value = (from..from + 10).map(|item: u64| item.to_string()).collect();
                    json!({"Items": items, "Cursor": (from + 10).to_string()})
                }
            },
            Some(Call::RunChild { input, .. }) => {
                let item: usize = input.parse().expect("an item is a number");
                let succeeds = has_failed || item.is_multiple_of(2);
                runs[item] += u64::from(succeeds);
                json!({"Status": if succeeds { "SUCCEEDED" } else { "FAILED" }, "Output": input})
            }
            Some(Call::ReadFailures { from, .. }) => driver.failures(from),
            Some(Call::Export(export)) => {
                assert!(export.is_optional || export.counts == [total, 0] && driver.spool.len() as u64 == total);
                json!({})
            }
            Some(_) => Value::Null,
            None => {
                driver.apply(Input::Redrive);
                continue;
            }
        };
        driver.answer(Ok(answer));
    }
    assert!(runs.iter().all(|count| *count == 1) && driver.spool.is_empty() && driver.describe().redrive_count == 1);
    largest
}

#[test]
fn the_record_of_a_map_run_grows_neither_with_its_items_nor_with_its_failures() {
    let (small, large) = (largest_record(100), largest_record(1000));
    assert!(large < small * 11 / 10, "{small} and {large} bytes");
}

#[test]
fn a_state_is_tested_alone_with_a_real_call_or_a_mock() {
    let retry = json!([{"ErrorEquals": ["Busy"], "MaxAttempts": 2}]);
    let state = json!({"Type": "Task", "Resource": "arn:aws:states:::sns:publish", "Parameters": {}, "Retry": retry, "Next": "N"});
    let request = json!({"definition": state.to_string(), "roleArn": "role", "inspectionLevel": "DEBUG"});
    let test = |more| {
        test_state(&with(request.clone(), more), 0, &mut Dice(0), |_, _, _, _| None, &mut |_| {
            Ok(json!({"MessageId": "1"}))
        })
    };
    let answer = test(json!({})).expect("the request is valid");
    assert_eq!([&answer["output"], &answer["nextState"]], [r#"{"MessageId":"1"}"#, "N"]);
    let busy = json!({"mock": {"errorOutput": {"error": "Busy"}}, "stateConfiguration": {"retrierRetryCount": 1}});
    let answer = test(busy).expect("the request is valid");
    assert_eq!(answer["inspectionData"]["errorDetails"], json!({"retryIndex": 0, "retryBackoffIntervalSeconds": 2}));
    assert!(matches!(test(json!({"mock": {"result": r#"{"MessageId": 1}"#}})), Err(("ValidationException", _))));
}
