//! Scenarios for the fields beyond AWS, where the proofs do not reach: data, other executions, and people.

use quorate_states_language::execution::{Call, CallFailure, Input, OperationState, Refusal, Rule, Status};
use serde_json::{Value, json};

use crate::driver::{Driver, activity, failure, sequence, state, task, with};

fn undo(more: Value) -> Value {
    json!({"Compensate": with(json!({"Resource": activity("undo")}), more)})
}

fn fail() -> (String, Value) {
    state("Fail", json!({"Type": "Fail", "Error": "Late"}))
}

fn progress(driver: &Driver) -> Value {
    driver.describe().compensation.unwrap_or_default()
}

#[test]
fn a_compensation_sees_the_data_of_the_moment_when_its_step_completed() {
    let parameters = json!({"result.$": "$operation.result", "input.$": "$.n", "variable.$": "$v"});
    let machine = sequence([
        state("Set", json!({"Type": "Pass", "Assign": {"v": "then"}})),
        task("a", with(undo(json!({"Parameters": parameters})), json!({"Assign": {"v": "later"}}))),
        fail(),
    ]);
    let mut driver = Driver::new(&machine, &json!({"n": 1}));
    driver.succeed("a", json!("done"));
    assert_eq!(driver.describe().active_states, ["a (compensation)"]);
    assert_eq!(driver.succeed("undo", json!({})), json!({"result": "done", "input": 1, "variable": "then"}));
    assert_eq!(driver.describe().error.as_deref(), Some("Late"));
    assert_eq!(progress(&driver)["status"], "COMPLETED");
    assert!(matches!(driver.try_apply(Input::Redrive), Err(Refusal::NotRedrivable(_))));
}

#[test]
fn a_compensation_whose_arguments_fail_parks_until_a_person_skips_it() {
    let flawed = undo(json!({"Parameters": {"x.$": "$operation.result.missing"}}));
    let mut driver = Driver::new(&sequence([task("a", undo(json!({}))), task("b", flawed)]), &json!({}));
    driver.succeed("a", json!(1));
    driver.succeed("b", json!({}));
    driver.stop(None);
    driver.apply(Input::Redrive);
    assert_eq!(progress(&driver)["status"], "PARKED");
    driver.stop(Some("Quorate.Skip"));
    assert_eq!(driver.succeed("undo", json!({}))["result"], 1);
    assert_eq!(driver.describe().status, Status::Failed);
}

#[test]
fn no_call_of_a_state_with_credentials_is_made_without_a_role() {
    let resource = json!({"Resource": "arn:aws:states:::aws-sdk:ssm:putParameter", "Parameters": {}});
    let fields = json!({"Credentials": {"RoleArn.$": "$.role"}, "Compensate": resource});
    let machine = sequence([task("a", with(resource, fields)), task("b", json!({}))]);
    let has_role = |call: &Call, role: &str| matches!(call, Call::Invoke { role_arn: Some(it), .. } if it == role);
    assert!(has_role(&Driver::new(&machine, &json!({"role": null})).calls()[0], "null"));

    for is_dropped in [false, true] {
        let mut driver = Driver::new(&machine, &json!({"role": "r"}));
        driver.answer(Ok(json!({})));
        if is_dropped {
            driver.stored = driver.stored.replace(r#","role_arn":"r""#, "");
        }
        driver.fail("b", "Broken");
        assert_eq!(progress(&driver)["status"] == "PARKED", is_dropped);
        assert_eq!(
            driver.calls().iter().map(|call| has_role(call, "r")).collect::<Vec<_>>(),
            [true][usize::from(is_dropped)..]
        );
    }
}

#[test]
fn keep_confirms_the_steps_and_allows_a_redrive() {
    let machine = sequence([task("a", undo(json!({}))), task("b", json!({}))]);
    let mut driver = Driver::new(&with(machine, json!({"Saga": {"OnFailure": "KEEP"}})), &json!({}));
    driver.succeed("a", json!(1));
    driver.fail("b", "Broken");
    driver.apply(Input::Redrive);
    driver.succeed("b", json!(2));
    assert_eq!(driver.output(), 2);
}

#[test]
fn a_callee_that_cannot_be_reached_settles_no_doubt() {
    let call = json!({"Resource": "arn:aws:states:::sqs:sendMessage.waitForTaskToken", "Parameters": {"t.$": "$$.Task.Token"}});
    let mut driver = Driver::new(&sequence([task("a", with(call, undo(json!({}))))]), &json!({}));
    driver.answer(Err(CallFailure { is_unknown: true, ..failure("Lost") }));
    driver.answer(Err(failure("States.Http.Socket")));
    driver.tick();
    let task = driver.load().agenda().calls[0];
    let resent = driver.answer(Ok(json!({})));
    assert!(
        matches!(resent, Call::Invoke { parameters, attempt: 0, .. } if parameters["t"] == driver.load().token(task))
    );
    driver.apply(Input::Succeed { task, output: "5".into() });
    assert_eq!(driver.succeed("undo", json!({}))["result"], 5);
}

#[test]
fn a_recorded_result_is_reused_and_not_undone() {
    let first = task("a", with(undo(json!({})), json!({"OperationId.$": "$.order", "ResultPath": "$.result"})));
    let mut driver = Driver::new(&sequence([first, task("b", json!({}))]), &json!({"order": "o-1"}));
    let begin = driver.answer(Ok(json!({"Result": 9})));
    assert!(matches!(begin, Call::Begin { operation_id, .. } if operation_id == "o-1"));
    assert_eq!(driver.claim("b").1["result"], 9);
    driver.stop(None);
    assert_eq!((driver.describe().status, driver.calls()), (Status::Aborted, vec![]));
}

#[test]
fn arguments_are_merged_with_those_of_unfinished_operations() {
    let merge = json!({"Merge": {"n.$": "States.MathAdd($operation.arguments.n, $operation.others[0].n)"}});
    let fields = json!({"Affects": ["cart/1", "log"], "Combines": {"cart/*": merge, "*": "SERIAL"}});
    let mut driver = Driver::new(&sequence([task("a", fields)]), &json!({"n": 1}));
    let begin = driver.answer(Ok(json!({"Others": [{"n": 2}]})));
    let expected = [("cart/1".into(), Rule::Merge), ("log".into(), Rule::Serial)];
    assert!(matches!(begin, Call::Begin { affects, .. } if affects == expected));
    assert_eq!(driver.succeed("a", json!(4)), json!({"n": 3}));
    assert!(matches!(&driver.calls()[..], [Call::Record { state: OperationState::Confirmed, result: Some(_), .. }]));
}

#[test]
fn a_lock_gives_its_fence_and_is_released_even_if_that_fails_at_first() {
    let fields = json!({"Lock": "door", "Parameters": {"fence.$": "$$.Lock.Fence"}});
    let mut driver = Driver::new(&sequence([task("a", fields)]), &json!({}));
    driver.answer(Ok(json!({"Fence": 7})));
    assert_eq!(driver.succeed("a", json!({})), json!({"fence": 7}));
    driver.answer(Err(failure("Quorate.Unavailable")));
    driver.tick();
    assert_eq!(driver.answer(Ok(Value::Null)), Call::Unlock { name: "door".into(), owner: 1 });
    assert_eq!(driver.load().agenda(), Default::default());
}

#[test]
fn branches_that_take_their_turns_in_another_order_after_a_restore_do_not_swap_operation_ids() {
    let processor = sequence([task("check", json!({})), task("pay", json!({}))]);
    let machine = sequence([state("All", json!({"Type": "Map", "ItemProcessor": processor}))]);
    let id_of_first_payment = |item: usize| {
        let mut driver = Driver::new(&machine, &json!([1, 2]));
        let (task, _) = driver.load().agenda().activities[item];
        driver.apply(Input::Claim { task, worker: None });
        driver.apply(Input::Succeed { task, output: "0".into() });
        let (task, _) = driver.claim("pay");
        driver.load().activity(task).expect("it is claimed").operation_id
    };
    assert_eq!(id_of_first_payment(0), id_of_first_payment(0));
    assert_ne!(id_of_first_payment(0), id_of_first_payment(1));
}
