//! Stops that are repeated, requests to park, and the children of an execution that is stopped.

use quorate_states_language::execution::{Call, Input, Refusal, Status, Version};
use serde_json::{Value, json};

use crate::driver::{Driver, activity, sequence, state, task, with};

fn undoable(name: &str) -> (String, Value) {
    task(name, json!({"Compensate": {"Resource": activity(&format!("undo-{name}"))}}))
}

fn nested(more: Value) -> (String, Value) {
    let resource = "arn:aws:states:::states:startExecution.sync:2";
    state("Child", with(json!({"Type": "Task", "Resource": resource, "Parameters": {"StateMachineArn": "m"}}), more))
}

fn compensation(driver: &Driver) -> Value {
    driver.describe().compensation.unwrap_or_default()
}

fn ended_as(status: &str) -> Value {
    json!({"Status": status})
}

#[test]
fn a_repeated_stop_leaves_the_compensation_alone() {
    let mut driver = Driver::new(&sequence([undoable("a"), task("b", json!({}))]), &json!({}));
    driver.succeed("a", json!(1));
    driver.stop(Some("First"));
    let stored = driver.stored.clone();
    for error in [None, Some("Second"), Some("Quorate.Skip")] {
        driver.stop(error);
        assert_eq!(driver.stored, stored);
    }
    driver.succeed("undo-a", json!(1));
    assert_eq!(driver.describe().error.as_deref(), Some("First"));
}

#[test]
fn only_a_compensation_is_parked_and_a_redrive_goes_on() {
    let park = || Input::Park { reason: Some("it pays twice".into()) };
    let mut driver = Driver::new(&sequence([undoable("a"), task("b", json!({}))]), &json!({}));
    driver.succeed("a", json!(1));
    assert_eq!(driver.try_apply(park()), Err(Refusal::NotCompensating));
    driver.fail("b", "Broken");
    driver.apply(park());
    driver.apply(park());
    assert_eq!(compensation(&driver)["reason"], "The compensation was parked on request: it pays twice");
    assert_eq!(driver.load().agenda(), Default::default());
    driver.apply(Input::Redrive);
    driver.succeed("undo-a", json!(1));
    assert_eq!(driver.describe().status, Status::Failed);
}

#[test]
fn a_parent_undoes_its_own_steps_after_its_child_has_ended() {
    let mut driver = Driver::new(&sequence([undoable("a"), nested(json!({}))]), &json!({}));
    driver.succeed("a", json!(1));
    driver.answer(Ok(json!({"ExecutionArn": "child"})));
    driver.stop(None);
    assert_eq!(driver.load().agenda().activities, []);
    assert_eq!(compensation(&driver)["children"], json!(["child"]));
    assert!(matches!(driver.answer(Ok(ended_as("ABORTED"))), Call::StopNested { arn: Some(_), attempt: 0, .. }));
    driver.succeed("undo-a", json!(1));
    assert_eq!(compensation(&driver)["status"], "COMPLETED");
}

#[test]
fn a_job_that_times_out_is_stopped_before_the_retry_submits_another() {
    let retry = json!([{"ErrorEquals": ["States.Timeout"]}]);
    let job = json!({"Type": "Task", "Resource": "arn:aws:states:::glue:startJobRun.sync", "TimeoutSeconds": 5, "Retry": retry});
    let mut driver = Driver::new(&sequence([state("Job", job)]), &json!({}));
    driver.answer(Ok(json!({"QuorateJob": "job:1"})));
    driver.tick();
    driver.tick();
    assert!(matches!(&driver.calls()[..], [Call::StopNested { arn: Some(handle), .. }] if handle == "job:1"));
    driver.answer(Ok(Value::Null));
    assert!(matches!(driver.answer(Ok(json!({"QuorateJob": "job:2"}))), Call::Invoke { attempt: 1, .. }));
    assert_eq!(driver.answer(Ok(json!({"Id": 2}))), Call::AwaitExecution("job:2".into()));
    assert_eq!(driver.output(), json!({"Id": 2}));
}

#[test]
fn a_stop_reaches_a_child_that_is_starting_and_a_redrive_starts_another() {
    let mut driver = Driver::new(&sequence([nested(json!({}))]), &json!({}));
    driver.stop(None);
    assert_eq!(driver.describe().status, Status::Running);
    let Call::StopNested { arn: None, attempt: 0, parameters, .. } = driver.answer(Ok(ended_as("ABORTED"))) else {
        panic!("the start is not cancelled")
    };
    assert_eq!(parameters, json!({"StateMachineArn": "m"}));
    assert_eq!(driver.describe().status, Status::Aborted);
    driver.apply(Input::Redrive);
    assert!(matches!(driver.answer(Ok(json!({"ExecutionArn": "second"}))), Call::Invoke { attempt: 1, .. }));
    driver.answer(Ok(json!({"Status": "SUCCEEDED", "Output": "[1]"})));
    assert_eq!(driver.output()["Output"], json!([1]));
}

#[test]
fn a_retry_waits_for_the_earlier_child_and_finds_it_if_it_succeeded() {
    for (status, next_attempt) in [("ABORTED", 1), ("SUCCEEDED", 0)] {
        let retried = nested(json!({"TimeoutSeconds": 5, "Retry": [{"ErrorEquals": ["States.Timeout"]}]}));
        let mut driver = Driver::new(&sequence([retried]), &json!({}));
        driver.answer(Ok(json!({"ExecutionArn": "child"})));
        // The first retry times out, too, while the child is still being undone.
        for _ in 0..4 {
            driver.tick();
            assert!(matches!(driver.calls()[..], [Call::StopNested { .. }]));
        }
        driver.answer(Ok(ended_as(status)));
        assert!(matches!(driver.calls()[..], [Call::Invoke { attempt, .. }] if attempt == next_attempt));
    }
}

#[test]
fn a_resolution_that_times_out_asks_about_the_same_child_again() {
    let child = nested(json!({"TimeoutSeconds": 5, "Compensate": {"Resource": activity("undo-child")}}));
    let mut driver = Driver::new(&sequence([child]), &json!({}));
    driver.stop(None);
    for _ in 0..2 {
        driver.answer(Ok(ended_as("ABORTED")));
        if driver.calls().is_empty() {
            driver.tick();
        }
        assert!(matches!(driver.calls()[..], [Call::Invoke { attempt: 0, .. }]), "{:?}", driver.calls());
        driver.tick();
    }
}

#[test]
fn the_first_version_has_only_what_earlier_releases_can_read() {
    let mut driver = Driver::new(&sequence([nested(json!({}))]), &json!({}));
    driver.version = Version::FIRST;
    driver.answer(Ok(json!({"ExecutionArn": "child"})));
    driver.stop(None);
    assert_eq!(driver.calls(), [Call::StopExecution("child".into())]);
    assert_eq!(driver.describe().status, Status::Aborted);
}
