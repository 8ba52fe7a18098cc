"""What a person who only looks at workflows gets, and that it changes nothing."""

from __future__ import annotations

import json
import re
from typing import Any

import pytest

ARN = "arn:aws:states:us-east-1:000000000000"
MACHINE, EXECUTION = {"stateMachineArn": f"{ARN}:stateMachine:m"}, {"executionArn": f"{ARN}:execution:m:e"}
ACTIVITY = {"activityArn": f"{ARN}:activity:a"}
READS: dict[str, dict[str, str]] = {
    **{f"AWSStepFunctions.{name}": {} for name in ("ListStateMachines", "ListActivities")},
    **{f"AWSStepFunctions.{name}": MACHINE for name in ("DescribeStateMachine", "ListExecutions")},
    **{f"AWSStepFunctions.{name}": MACHINE for name in ("ListStateMachineAliases", "ListStateMachineVersions")},
    **{f"AWSStepFunctions.{name}": EXECUTION for name in ("DescribeExecution", "DescribeStateMachineForExecution")},
    **{f"AWSStepFunctions.{name}": EXECUTION for name in ("GetExecutionHistory", "ListMapRuns")},
    **{f"AWSStepFunctions.{name}": ACTIVITY for name in ("DescribeActivity", "GetActivityTask")},
    "AWSStepFunctions.DescribeMapRun": {"mapRunArn": f"{ARN}:mapRun:m/e:1"},
    "AWSStepFunctions.DescribeStateMachineAlias": {"stateMachineAliasArn": f"{ARN}:stateMachine:m:live"},
    "AWSStepFunctions.ListTagsForResource": {"resourceArn": f"{ARN}:stateMachine:m"},
    "AWSStepFunctions.ValidateStateMachineDefinition": {"definition": "{}"},
    "Quorate.ListOperations": {"resource": "r"},
    "Quorate.ListParkedExecutions": {},
    "Quorate.ListSchedules": MACHINE,
}
PATHS = [
    "workflows", "workflows/m", "workflows/m/graph", "workflows/m/schedules", "activities", "activities/a", "activities/a/queue",
    "executions", "executions?status=parked", "executions/count", "operations?resource=r", "commits",
    *(f"executions/m:e{part}" for part in ("?wait=1", "/machine", "/history", "/graph", "/visits?state=A")),
]


def test_reading_creates_no_keyspace_and_is_answered_as_later(node):
    def answers():
        calls = {target: node.request("POST /", body, {"x-amz-target": target}) for target, body in READS.items()}
        return {**calls, **{path: node.request(f"GET /v1/{path}") for path in PATHS}}

    before = answers()
    for words in (("workflow", "list"), ("workflow", "count"), ("workflow", "queues"), ("commit", "list")):
        node.quorate(*words)
    deep = {"Type": "Succeed", "Output": "{% " + "(" * 400_000 + "1" + ")" * 400_000 + " %}"}
    drawn = node.request("POST /v1/definitions/graph", {"definition": {"QueryLanguage": "JSONata", "StartAt": "A", "States": {"A": deep}}})
    assert "INVALID_JSONATA_EXPRESSION" in drawn.text, "also without workflows, expressions are parsed in another process"
    assert node.do("GET /v1/workflow-shards").json() == {"shards": [], "spare_nodes": []}
    assert "no workflows yet" in node.attempt("workflow", "reshard").stderr
    assert node.request("GET /v1/commits/x:0").status == 404
    assert "@" not in node.quorate("keyspace", "list")

    other = {"name": "other"}
    arn = node.do("POST /", other, {"x-amz-target": "AWSStepFunctions.CreateActivity"}).json()["activityArn"]
    node.do("POST /", {"activityArn": arn}, {"x-amz-target": "AWSStepFunctions.DeleteActivity"})
    assert "@workflows" in node.quorate("keyspace", "list")
    assert answers() == before


def test_a_machine_is_listed_at_every_node_as_soon_as_it_is_created(cluster):
    assert "first" not in cluster[1].quorate("workflow", "list")
    cluster[0].quorate("workflow", "create", "first", "-", input=json.dumps({"StartAt": "A", "States": {"A": {"Type": "Succeed"}}}))
    assert all("first" in node.quorate("workflow", "list") for node in cluster)


@pytest.mark.parametrize("is_caught", [False, True], ids=["uncaught", "caught"])
def test_a_task_that_failed_for_one_item_is_drawn_as_failed(node, is_caught):
    states: dict[str, Any] = {"Work": {"Type": "Task", "Resource": f"{ARN}:activity:work", "End": True}}
    if is_caught:
        states["Work"]["Catch"] = [{"ErrorEquals": ["States.ALL"], "Next": "Skip"}]
        states["Skip"] = {"Type": "Succeed"}
    each = {"Type": "Map", "End": True, "ItemProcessor": {"StartAt": "Work", "States": states}}
    node.quorate("workflow", "create", "each", "-", input=json.dumps({"StartAt": "Each", "States": {"Each": each}}))
    node.quorate("workflow", "start", "each", "[1, 2]", "--name", "one")

    def mark_after(*commands):
        for command in commands:
            node.attempt("worker", "work", "--count", 1, "--", command)
        return re.findall(r"Task work · (\w+)", node.quorate("workflow", "graph", "each:one"))

    if is_caught:
        assert mark_after("false", "cat") == ["failed"]
    else:
        assert mark_after("cat", "false") == ["failed"]
        node.quorate("workflow", "redrive", "each:one")
        assert mark_after("cat") == ["succeeded"]
