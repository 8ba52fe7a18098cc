#!/usr/bin/env python3
"""Stops that are repeated, that come during a fan-out, or that come from a parent's timeout; and parking on request."""

from __future__ import annotations

import http.client
import json
import sys
import time
from collections.abc import Iterator
from typing import Any

from nodes import ARN, Nodes, main, sequence, task

FOR_EVER = {"Type": "Wait", "Seconds": 9999}


def undoable(name: str, **compensate: Any) -> dict[str, Any]:
    return task(name, Compensate={"Resource": f"{ARN}:activity:undo-{name}", **compensate})


def nested(machine: str, **fields: Any) -> dict[str, Any]:
    return task("states:startExecution.sync:2", Parameters={"StateMachineArn": machine}, **fields)


def fan_out(config: dict[str, str], state: dict[str, Any]) -> dict[str, Any]:
    processor = {"ProcessorConfig": config, "StartAt": "Item", "States": {"Item": {**state, "End": True}}}
    return sequence({"Type": "Map", "ItemProcessor": processor})


def claim(nodes: Nodes, activity: str) -> str:
    return nodes.call("GetActivityTask", activityArn=f"{ARN}:activity:{activity}")["taskToken"]


def finish(nodes: Nodes, token: str) -> None:
    nodes.call("SendTaskSuccess", taskToken=token, output="{}")


def compensation(nodes: Nodes, execution: str) -> dict[str, Any]:
    return nodes.call("DescribeExecution", executionArn=execution).get("compensation", {})


def statuses(nodes: Nodes, **group: str) -> list[str]:
    return [one["status"] for one in nodes.call("ListExecutions", maxResults=1000, **group)["executions"]]


def requests(nodes: Nodes) -> Iterator[str]:
    nodes.up()
    once = {"Retry": [{"ErrorEquals": ["States.ALL"], "MaxAttempts": 0}]}
    machine = nodes.create("saga", sequence(undoable("a", **once), undoable("b", **once), FOR_EVER), "a", "b", "undo-a", "undo-b")
    execution = nodes.begin(machine, "first")
    assert "ExecutionNotCompensating" in nodes.quorate("workflow", "park", "saga:first").stderr
    finish(nodes, claim(nodes, "a"))
    finish(nodes, claim(nodes, "b"))
    for node in range(nodes.nodes):
        nodes.boto3(node).stop_execution(executionArn=execution)
    assert compensation(nodes, execution)["status"] == "RUNNING"
    yield "a repeated stop leaves the compensation alone"

    assert "is parked" in nodes.quorate("workflow", "park", "saga:first", "--reason", "it pays twice").stdout
    assert "on request: it pays twice" in nodes.quorate("workflow", "show", "saga:first").stdout
    yield "a compensation is parked on request"

    def skip(invocation: str) -> None:
        connection = http.client.HTTPConnection(nodes.endpoint(0))
        headers = {"X-Amz-Target": "AWSStepFunctions.StopExecution", "amz-sdk-invocation-id": invocation}
        connection.request("POST", "/", json.dumps({"executionArn": execution, "error": "Quorate.Skip"}), headers)
        assert connection.getresponse().status == 200

    skip("one")
    nodes.call("SendTaskFailure", taskToken=claim(nodes, "undo-a"), error="Broken")
    skip("one")
    assert compensation(nodes, execution)["status"] == "PARKED"
    skip("two")
    assert nodes.ended(execution)["status"] == "ABORTED"
    yield "a skip that an SDK repeats skips one operation"


def children(nodes: Nodes) -> Iterator[str]:
    nodes.up()
    leaf = nodes.create("leaf", sequence(undoable("inner"), {"Type": "Fail"}), "inner", "undo-inner")
    middle = nodes.create("middle", sequence(nested(leaf)))
    top = nodes.create("top", sequence(undoable("outer"), nested(middle)), "outer", "undo-outer")
    execution = nodes.begin(top, "first")
    finish(nodes, claim(nodes, "outer"))
    finish(nodes, claim(nodes, "inner"))
    undo = claim(nodes, "undo-inner")
    assert "waiting for its children" in nodes.quorate("workflow", "stop", "top:first").stdout
    nodes.kill(0)
    nodes.up()
    assert "waits for     middle:" in nodes.quorate("workflow", "show", "top:first").stdout
    finish(nodes, undo)
    undo = claim(nodes, "undo-outer")
    assert (statuses(nodes, stateMachineArn=leaf), statuses(nodes, stateMachineArn=middle)) == (["FAILED"], ["ABORTED"])
    finish(nodes, undo)
    assert nodes.ended(execution)["compensation"]["status"] == "COMPLETED"
    yield "a stop does not park a grandchild that compensates, and the parent undoes its own steps afterwards"

    sleeper = nodes.create("sleeper", sequence(FOR_EVER))
    inline = nodes.create("inline", fan_out({"Mode": "INLINE"}, nested(sleeper)))
    spread = nodes.create("spread", fan_out({"Mode": "DISTRIBUTED", "ExecutionType": "STANDARD"}, FOR_EVER))
    for moment in range(5):
        for machine in (inline, spread):
            execution = nodes.begin(machine, f"at-{moment}", [0] * 40)
            time.sleep(moment * moment / 300)
            nodes.call("StopExecution", executionArn=execution)
            assert nodes.ended(execution)["status"] == "ABORTED"
            runs = nodes.call("ListMapRuns", executionArn=execution)["mapRuns"]
            group = {"mapRunArn": runs[0]["mapRunArn"]} if runs else {"stateMachineArn": sleeper}
            assert set(statuses(nodes, **group)) == {"ABORTED"}, (execution, statuses(nodes, **group))
    yield "no child runs when a parent has ended that was stopped during its fan-out"

    echo = nodes.create("echo", fan_out({"Mode": "DISTRIBUTED", "ExecutionType": "STANDARD"}, task("echo")), "echo")
    execution = nodes.begin(echo, "first", list(range(40)))
    nodes.call("StopExecution", executionArn=execution)
    nodes.ended(execution)
    nodes.work("echo", lambda _, item: item, 4)
    nodes.call("RedriveExecution", executionArn=execution)
    assert json.loads(nodes.ended(execution)["output"]) == list(range(40))
    yield "a redrive runs those children with their items"


if __name__ == "__main__":
    main("stops", sys.argv[1], 3, 2760, [requests, children])
