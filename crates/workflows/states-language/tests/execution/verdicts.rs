//! Only a definite refusal means that an operation is not done.

use quorate_states_language::execution::{Call, CallFailure, Callee, Input, Status};
use serde_json::{Value, json};

use crate::driver::{Driver, activity, failure, sequence, state, with};

const HTTP: &str = "arn:aws:states:::http:invoke";
const FUNCTION: &str = "arn:aws:lambda:us-east-1:000000000000:function:f";
const KEYS: &str = "arn:aws:states:::quorate:txn";
const COMMIT: &str = "arn:aws:states:::quorate:commit";
const NESTED: &str = "arn:aws:states:::states:startExecution";
const ITEM: &str = "arn:aws:states:::dynamodb:putItem";
const SDK: &str = "arn:aws:states:::aws-sdk:glue:startCrawler";

/// A resource, an error, and whether it settles a first request and a repeated one.
const CALLS: &[(&str, &str, bool, bool)] = &[
    (HTTP, "States.Http.StatusCode.402", true, true),
    (HTTP, "States.Http.StatusCode.422", true, true),
    (HTTP, "States.Http.StatusCode.401", true, false),
    (HTTP, "States.Http.StatusCode.404", true, false),
    (HTTP, "States.Http.StatusCode.412", true, false),
    (HTTP, "States.Http.Socket", true, false),
    (HTTP, "Events.ConnectionResource.InvalidConnectionState", true, false),
    (HTTP, "States.Http.StatusCode.303", false, false),
    (HTTP, "States.Http.StatusCode.409", false, false),
    (HTTP, "States.Http.StatusCode.499", false, false),
    (FUNCTION, "InsufficientFunds", true, true),
    (FUNCTION, "Lambda.AWSLambdaException", true, false),
    (FUNCTION, "Lambda.ResourceNotFoundException", true, false),
    (FUNCTION, "Lambda.RequestTooLargeException", true, false),
    (FUNCTION, "Lambda.ResourceNotReadyException", true, false),
    (FUNCTION, "Lambda.KMSDisabledException", true, false),
    (FUNCTION, "Lambda.ServiceException", false, false),
    (FUNCTION, "Quorate.Unsupported", true, false),
    (FUNCTION, "Lambda.Unknown", false, false),
    (FUNCTION, "Sandbox.Timedout", false, false),
    (FUNCTION, "Runtime.ExitError", false, false),
    (FUNCTION, "Function.ResponseSizeTooLarge", false, false),
    (KEYS, "Quorate.Refused", true, false),
    (COMMIT, "Quorate.Commit.Rejected", true, true),
    (COMMIT, "States.Permissions", true, false),
    (COMMIT, "Quorate.Commit.Mixed", false, false),
    (NESTED, "StepFunctions.ExecutionAlreadyExistsException", true, true),
    (NESTED, "StepFunctions.AccessDeniedException", true, false),
    (NESTED, "StepFunctions.InternalFailureException", false, false),
    (ITEM, "DynamoDB.ProvisionedThroughputExceededException", true, false),
    (ITEM, "DynamoDB.InternalServerErrorException", false, false),
    (SDK, "Glue.CrawlerRunningException", true, false),
    (SDK, "Glue.OperationTimeoutException", false, false),
    ("arn:aws:states:::ecs:runTask.sync", "AmazonECS.Unknown", true, true),
    ("arn:aws:states:::sqs:sendMessage", "Anything", false, false),
];

/// A saga whose only step is followed by a failure.
fn saga(resource: &str, more: Value) -> Driver {
    let step =
        json!({"Type": "Task", "Resource": resource, "Parameters": {}, "Compensate": {"Resource": activity("undo")}});
    Driver::new(&sequence([state("Step", with(step, more)), state("End", json!({"Type": "Fail"}))]), &json!({}))
}

fn lost() -> CallFailure {
    CallFailure { is_unknown: true, ..failure("Lost") }
}

/// Whether the execution has ended without an undo.
fn is_settled(driver: &Driver) -> bool {
    driver.describe().status == Status::Failed
}

fn is_parked(driver: &Driver) -> bool {
    driver.describe().compensation.is_some_and(|compensation| compensation["status"] == "PARKED")
}

#[test]
fn only_a_refusal_spares_an_operation_its_undo() {
    for &(resource, error, settles_first, settles_repeated) in CALLS {
        let mut first = saga(resource, json!({}));
        first.answer(Err(failure(error)));
        assert_eq!(is_settled(&first), settles_first, "{error} to the first request");

        let mut repeated = saga(resource, json!({}));
        repeated.answer(Err(lost()));
        repeated.answer(Err(failure(error)));
        assert_eq!(is_settled(&repeated), settles_repeated, "{error} to a repeated request");
        if !settles_repeated {
            repeated.tick();
            assert!(matches!(repeated.answer(Ok(json!(1))), Call::Invoke { attempt: 0, .. }), "{error}");
            assert_eq!(repeated.succeed("undo", json!({}))["result"], 1);
        }

        let mut inherited = saga(resource, json!({}));
        let Call::Invoke { resource, .. } = inherited.calls().remove(0) else { panic!("the step makes a call") };
        inherited.answer(Err(failure(error).of_repeated_call(Callee::of(&resource))));
        assert_eq!(is_settled(&inherited), settles_repeated, "{error} after a takeover");
    }
}

#[test]
fn a_worker_that_crashed_or_does_not_know_has_not_refused() {
    let errors = [
        ("NoFunds", true),
        ("Quorate.Worker.Failed", true),
        ("Quorate.Worker.Killed", false),
        ("Quorate.Unknown", false),
    ];
    for (error, settles) in errors {
        let mut worker = saga(&activity("work"), json!({}));
        worker.fail("work", error);
        assert_eq!(is_settled(&worker), settles, "{error}");

        let mut holder = saga(&format!("{HTTP}.waitForTaskToken"), json!({}));
        holder.answer(Ok(json!({})));
        holder.apply(Input::Fail { task: 1, error: Some(error.into()), cause: None });
        assert_eq!(is_settled(&holder), settles, "{error} with a token");
    }
}

#[test]
fn a_refusal_says_nothing_about_a_worker_whose_claim_has_lapsed() {
    for (input, settles) in [(Input::Release as fn(_) -> _, true), (Input::Lapse, false)] {
        let mut driver = saga(&activity("work"), json!({}));
        let (task, _) = driver.claim("work");
        driver.apply(input(task));
        driver.fail("work", "NoFunds");
        assert_eq!(is_settled(&driver), settles);
    }
}

#[test]
fn a_retry_for_a_failed_command_also_takes_a_killed_one() {
    let mut driver = saga(&activity("work"), json!({"Retry": [{"ErrorEquals": ["Quorate.Worker.Failed"]}]}));
    driver.fail("work", "Quorate.Worker.Killed");
    assert_eq!(driver.describe().active_states, ["Step"]);
}

#[test]
fn a_commit_whose_result_cannot_be_used_is_not_made_a_second_time() {
    let machine = json!({"Type": "Task", "Resource": COMMIT, "Parameters": {}, "ResultSelector": {"x.$": "$.none"}});
    let mut driver = Driver::new(&sequence([state("Step", machine)]), &json!({}));
    driver.answer(Ok(json!({})));
    driver.apply(Input::Redrive);
    assert!(matches!(driver.calls()[0], Call::Invoke { attempt: 0, .. }));
}

#[test]
fn a_step_whose_result_cannot_be_used_is_undone() {
    let mut driver = saga(HTTP, json!({"ResultSelector": {"x.$": "$.none"}}));
    driver.answer(Ok(json!(1)));
    assert_eq!(driver.succeed("undo", json!({}))["result"], 1);
}

#[test]
fn an_answer_that_is_too_large_again_needs_a_person() {
    let mut driver = saga(HTTP, json!({}));
    driver.answer(Err(failure("States.DataLimitExceeded")));
    driver.answer(Err(failure("States.DataLimitExceeded")));
    assert!(is_parked(&driver));
}

#[test]
fn a_refusal_that_may_be_about_changed_arguments_needs_a_person() {
    let retry = json!([{"ErrorEquals": ["States.ALL"], "MaxAttempts": 1}]);
    let mut driver = saga(HTTP, json!({"Retry": retry, "Parameters": {"n.$": "$$.State.RetryCount"}}));
    driver.answer(Err(lost()));
    driver.tick();
    driver.answer(Err(lost()));
    driver.answer(Err(failure("States.Http.StatusCode.422")));
    assert!(is_parked(&driver));
}

#[test]
fn a_resolution_parks_after_an_hour_of_the_same_answer_but_outlasts_an_outage() {
    let mut driver = saga(HTTP, json!({}));
    driver.answer(Err(lost()));
    for (error, attempts) in [("States.Http.StatusCode.503", 30), ("States.Http.StatusCode.409", 19)] {
        for _ in 0..attempts {
            driver.answer(Err(failure(error)));
            driver.tick();
        }
        let compensation = driver.describe().compensation.unwrap_or_default();
        assert_eq!(compensation["failing"], json!({"error": error, "attempts": attempts}));
    }
    driver.answer(Err(failure("States.Http.StatusCode.409")));
    assert!(is_parked(&driver));
    driver.apply(Input::Redrive);
    driver.answer(Err(failure("States.Http.StatusCode.409")));
    assert!(!is_parked(&driver));
}

#[test]
fn a_condition_or_a_job_that_fails_in_a_resolution_needs_a_person() {
    for error in ["DynamoDB.ConditionalCheckFailedException", "States.TaskFailed"] {
        let mut driver = saga(ITEM, json!({}));
        driver.answer(Err(lost()));
        driver.answer(Err(failure("DynamoDB.ThrottlingException")));
        driver.tick();
        driver.answer(Err(failure(error)));
        assert!(is_parked(&driver), "{error}");
    }
}
