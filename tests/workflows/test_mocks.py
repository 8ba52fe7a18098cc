"""Executions with a test case of the mock file, on three nodes of which only the first has the file."""

from __future__ import annotations

import json
from typing import Any

import pytest
from rig import Cluster, RefusedError, until

from .callee import Callee, Handler
from .states import ARN, ROLE, sequence, task

FUNCTION = {"Type": "Task", "Resource": "arn:aws:lambda:us-east-1:000000000000:function:real"}


class Real(Handler):
    def answer(self, body: bytes, repetition: int) -> None:
        self.send_response(200)
        self.send_header("Content-Length", "6")
        self.end_headers()
        self.wfile.write(b'"real"')


@pytest.fixture(scope="module")
def callee():
    with Callee(Real) as callee:
        yield callee


@pytest.fixture(scope="module")
def cluster(binary, module_folder, callee):
    cluster = Cluster(binary, module_folder, settings=callee.settings)
    cluster[0].environment = {"SFN_MOCK_CONFIG": str(module_folder / "mocks.json")}
    return cluster


@pytest.fixture
def mocked(cluster, api, callee):
    """Creates a machine, writes a mock file with the case `Case` for it, and returns what a start names."""
    cluster.up()
    callee.requests.clear()

    def create(name: str, definition: dict[str, Any], responses: dict[str, Any], kind: str = "STANDARD") -> str:
        file = {"StateMachines": {name: {"TestCases": {"Case": {state: state for state in responses}}}}, "MockedResponses": responses}
        (cluster.folder / "mocks.json").write_text(json.dumps(file))
        return api.call("CreateStateMachine", name=name, definition=json.dumps(definition), roleArn=ROLE, type=kind)["stateMachineArn"] + "#Case"

    return create


def start(api, target: str, data: Any = None, **more: Any) -> str:
    return api.boto3().start_execution(stateMachineArn=target, input=json.dumps(data or {}), **more)["executionArn"]


def returns(*results: Any) -> dict[str, Any]:
    return {str(at): {"Return": result} for at, result in enumerate(results)}


@pytest.mark.parametrize(("state", "result", "output", "events"), [
    (task("sqs:sendMessage"), {"MessageId": "m"}, {"MessageId": "m"}, "TaskScheduled TaskStarted TaskSucceeded"),
    (task("sqs:sendMessage.waitForTaskToken", Parameters={"T.$": "$$.Task.Token"}), "yes", "yes", "TaskScheduled TaskStarted TaskSubmitted TaskSucceeded"),
    (task("states:startExecution.sync:2"), {"ExecutionArn": "x"}, {"ExecutionArn": "x"}, "TaskScheduled TaskStarted TaskSubmitted TaskSucceeded"),
    (task("absent"), [1], [1], "ActivityScheduled ActivityStarted ActivitySucceeded"),
    (FUNCTION, {"StatusCode": 200, "Payload": 7}, 7, "LambdaFunctionScheduled LambdaFunctionStarted LambdaFunctionSucceeded"),
    (FUNCTION, {"Payload": 7}, {"Payload": 7}, "LambdaFunctionScheduled LambdaFunctionStarted LambdaFunctionSucceeded"),
], ids=["call", "token", "sync", "activity", "response", "payload"])
def test_a_mocked_task_has_the_events_of_a_real_one(api, mocked, request, state, result, output, events):
    execution = start(api, mocked(request.node.callspec.id, sequence(state), {"S0": returns(result)}))
    assert json.loads(api.ended(execution)["output"]) == output
    assert [event["type"] for event in api.history(execution)][2:-2] == events.split()


def test_retries_and_iterations_take_the_next_response_and_a_missing_one_is_not_caught(api, mocked):
    each = sequence({**FUNCTION, "Retry": [{"ErrorEquals": ["Busy"]}]})
    caught = {"Type": "Map", "MaxConcurrency": 1, "ItemProcessor": each, "Catch": [{"ErrorEquals": ["States.ALL"], "Next": "Caught"}], "End": True}
    responses = {"0": {"Return": "a"}, "1": {"Throw": {"Error": "Busy", "Cause": "later"}}, "2-3": {"Return": "b"}}
    target = mocked("counted", {"StartAt": "Each", "States": {"Each": caught, "Caught": {"Type": "Succeed"}}}, {"S0": responses})
    enough, too_many = start(api, target, [1, 2, 3]), start(api, target, [1, 2, 3, 4])
    assert json.loads(api.ended(enough)["output"]) == ["a", "b", "b"]
    ended = api.ended(too_many)
    assert ended["error"] == "States.Runtime" and "invocation 4 of 'S0'" in ended["cause"]


def test_an_unmocked_state_is_real_and_an_edit_counts_at_once(api, mocked, callee):
    definition = sequence({**FUNCTION, "ResultPath": "$.first"}, {**FUNCTION, "ResultPath": "$.second"})
    for result in (1, 2):
        target = mocked("hybrid", definition, {"S0": returns(result)}, "EXPRESS")
        assert json.loads(api.boto3().start_sync_execution(stateMachineArn=target)["output"]) == {"first": result, "second": "real"}
    assert len(callee.requests) == 2


def test_a_start_without_its_case_is_refused(api, cluster, mocked, callee):
    target = mocked("refused", sequence(FUNCTION), {"S0": {"0-1": {"Return": 1}, "1": {"Return": 2}}})
    for node, suffix, reason in ((1, "", "no mock file"), (0, "x", "It has: Case"), (0, "", "invocation 1 has two responses")):
        with pytest.raises(RefusedError, match=reason):
            cluster[node].quorate("workflow", "start", f"refused#Case{suffix}")
    (cluster.folder / "mocks.json").write_text("{")
    assert "line 1" in cluster[0].attempt("workflow", "start", "refused#Case").stderr
    assert api.call("ListExecutions", stateMachineArn=target.removesuffix("#Case"))["executions"] == callee.requests == []


@pytest.mark.parametrize("stray", ["s0", "S1", "S0 (undo)", "S0 (reader)"])
def test_a_case_with_a_name_that_answers_nothing_is_refused(api, cluster, mocked, callee, stray):
    target = mocked("stray", sequence(FUNCTION, {"Type": "Succeed"}), {stray: returns(1)})
    with pytest.raises(RefusedError, match="which is no task of the definition"):
        cluster[0].quorate("workflow", "start", "stray#Case")
    assert api.call("ListExecutions", stateMachineArn=target.removesuffix("#Case"))["executions"] == callee.requests == []


def test_a_mocked_operation_is_neither_recorded_nor_really_undone(api, mocked, callee):
    paid = {**FUNCTION, "OperationId": "pay-1", "Compensate": {"Resource": FUNCTION["Resource"]}}
    execution = start(api, mocked("saga", sequence(paid, {"Type": "Fail"}), {"S0": returns("mock")}))
    assert api.ended(execution)["compensation"]["done"] == 1 and callee.requests == []
    assert api.ended(api.begin(api.create("real", sequence(paid)), "real"))["output"] == '"real"'


def test_nodes_without_the_file_go_on_with_the_mocks(api, cluster, mocked, callee):
    api.call("CreateActivity", name="gate")
    children = {"Type": "Map", "ItemProcessor": {"ProcessorConfig": {"Mode": "DISTRIBUTED", "ExecutionType": "STANDARD"}, **sequence(FUNCTION)}}
    again = {"Type": "Choice", "Choices": [{"Variable": "$[0]", "StringEquals": "first", "Next": "Gate"}], "Default": "Each"}
    states = {"Call": {**FUNCTION, "Next": "Again"}, "Again": again, "Gate": task("gate", Next="Call"), "Each": {**children, "End": True}}
    responses = {"Call": returns(["first"], ["second", "third"]), "S0": returns("left", "right")}
    execution = start(api, mocked("failover", {"StartAt": "Call", "States": states}, responses))
    cluster[0].kill()
    claimed = until("the task is offered", lambda: api.call("GetActivityTask", activityArn=f"{ARN}:activity:gate").get("taskToken"))
    api.call("SendTaskSuccess", taskToken=claimed, output="1")
    assert json.loads(api.ended(execution)["output"]) == ["left", "right"] and callee.requests == []
