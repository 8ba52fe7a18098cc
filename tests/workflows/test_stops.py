"""Stops that are repeated, that come during a fan-out, or that come from a parent's timeout; and parking on request."""

from __future__ import annotations

import json
import re
import time
from typing import Any

import pytest

from .states import ARN, StepFunctions, sequence, task

FOR_EVER = {"Type": "Wait", "Seconds": 9999}


def undoable(name: str, **compensate: Any) -> dict[str, Any]:
    return task(name, Compensate={"Resource": f"{ARN}:activity:undo-{name}", **compensate})


def nested(machine: str, **fields: Any) -> dict[str, Any]:
    return task("states:startExecution.sync:2", Parameters={"StateMachineArn": machine}, **fields)


def fan_out(config: dict[str, str], state: dict[str, Any]) -> dict[str, Any]:
    processor = {"ProcessorConfig": config, "StartAt": "Item", "States": {"Item": {**state, "End": True}}}
    return sequence({"Type": "Map", "ItemProcessor": processor})


def claim(api: StepFunctions, activity: str) -> str:
    return api.call("GetActivityTask", activityArn=f"{ARN}:activity:{activity}")["taskToken"]


def finish(api: StepFunctions, token: str) -> None:
    api.call("SendTaskSuccess", taskToken=token, output="{}")


def compensation(api: StepFunctions, execution: str) -> dict[str, Any]:
    return api.call("DescribeExecution", executionArn=execution).get("compensation", {})


def statuses(api: StepFunctions, **group: str) -> list[str]:
    return [one["status"] for one in api.call("ListExecutions", maxResults=1000, **group)["executions"]]


@pytest.fixture
def execution(api):
    """`saga:first`, which has two steps to undo and waits."""
    once = {"Retry": [{"ErrorEquals": ["States.ALL"], "MaxAttempts": 0}]}
    machine = api.create("saga", sequence(undoable("a", **once), undoable("b", **once), FOR_EVER), "a", "b", "undo-a", "undo-b")
    execution = api.begin(machine, "first")
    finish(api, claim(api, "a"))
    finish(api, claim(api, "b"))
    return execution


def test_a_repeated_stop_leaves_the_compensation_alone(cluster, api, execution):
    for node in range(len(cluster)):
        api.boto3(node).stop_execution(executionArn=execution)
    assert compensation(api, execution)["status"] == "RUNNING"


def test_a_compensation_is_parked_on_request(cluster, api, execution):
    assert "ExecutionNotCompensating" in cluster.attempt("workflow", "park", "saga:first").stderr
    api.call("StopExecution", executionArn=execution)
    assert "is parked" in cluster.quorate("workflow", "park", "saga:first", "--reason", "it pays twice")
    assert "on request: it pays twice" in cluster.quorate("workflow", "show", "saga:first")


def test_a_skip_that_an_sdk_repeats_skips_one_operation(cluster, api, execution):
    def skip(invocation: str) -> None:
        headers = {"X-Amz-Target": "AWSStepFunctions.StopExecution", "amz-sdk-invocation-id": invocation}
        cluster[0].do("POST /", {"executionArn": execution, "error": "Quorate.Skip"}, headers)

    api.call("StopExecution", executionArn=execution)
    cluster.quorate("workflow", "park", "saga:first")
    skip("one")
    api.call("SendTaskFailure", taskToken=claim(api, "undo-a"), error="Broken")
    skip("one")
    assert compensation(api, execution)["status"] == "PARKED"
    skip("two")
    assert api.ended(execution)["status"] == "ABORTED"


def test_a_stop_does_not_park_a_grandchild_that_compensates_and_the_parent_undoes_its_own_steps_afterwards(cluster, api):
    leaf = api.create("leaf", sequence(undoable("inner"), {"Type": "Fail"}), "inner", "undo-inner")
    middle = api.create("middle", sequence(nested(leaf)))
    top = api.create("top", sequence(undoable("outer"), nested(middle)), "outer", "undo-outer")
    execution = api.begin(top, "first")
    finish(api, claim(api, "outer"))
    finish(api, claim(api, "inner"))
    undo = claim(api, "undo-inner")
    assert "waiting for its children" in cluster.quorate("workflow", "stop", "top:first")
    cluster[0].restart()
    assert re.search("waits for +middle:", cluster.quorate("workflow", "show", "top:first"))
    finish(api, undo)
    undo = claim(api, "undo-outer")
    assert (statuses(api, stateMachineArn=leaf), statuses(api, stateMachineArn=middle)) == (["FAILED"], ["ABORTED"])
    finish(api, undo)
    assert api.ended(execution)["compensation"]["status"] == "COMPLETED"


def test_no_child_runs_when_a_parent_has_ended_that_was_stopped_during_its_fan_out(api):
    sleeper = api.create("sleeper", sequence(FOR_EVER))
    inline = api.create("inline", fan_out({"Mode": "INLINE"}, nested(sleeper)))
    spread = api.create("spread", fan_out({"Mode": "DISTRIBUTED", "ExecutionType": "STANDARD"}, FOR_EVER))
    for moment in range(5):
        for machine in (inline, spread):
            execution = api.begin(machine, f"at-{moment}", [0] * 40)
            time.sleep(moment * moment / 300)
            api.call("StopExecution", executionArn=execution)
            assert api.ended(execution)["status"] == "ABORTED"
            runs = api.call("ListMapRuns", executionArn=execution)["mapRuns"]
            group = {"mapRunArn": runs[0]["mapRunArn"]} if runs else {"stateMachineArn": sleeper}
            assert set(statuses(api, **group)) == {"ABORTED"}, (execution, statuses(api, **group))


def test_a_redrive_runs_the_children_of_a_stopped_fan_out_with_their_items(api):
    echo = api.create("echo", fan_out({"Mode": "DISTRIBUTED", "ExecutionType": "STANDARD"}, task("echo")), "echo")
    execution = api.begin(echo, "first", list(range(40)))
    api.call("StopExecution", executionArn=execution)
    api.ended(execution)
    api.work("echo", lambda _, item: item, 4)
    api.call("RedriveExecution", executionArn=execution)
    assert json.loads(api.ended(execution)["output"]) == list(range(40))
