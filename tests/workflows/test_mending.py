"""Finding executions by error and label, redriving them under another definition, and removing them."""

from __future__ import annotations

import json

import pytest
from rig import Cluster, RefusedError, until

from .states import ARN, FICKLE, sequence, task


@pytest.fixture(scope="module")
def cluster(binary, module_folder):
    return Cluster(binary, module_folder, 1).up()


def names(cluster, query):
    return sorted(it["name"] for it in cluster[0].do(f"GET /v1/executions?{query}").json()["executions"])


def update(api, machine, definition):
    return api.call("UpdateStateMachine", stateMachineArn=machine, definition=json.dumps(definition), publish=True)


def test_executions_are_found_by_their_error_and_by_labels_of_a_start_or_a_state(api, cluster):
    api.create("found", sequence({"Type": "Pass", "Labels": {"customer.$": "$.customer"}}, {"Type": "Fail", "ErrorPath": "$.error"}))
    for name, customer, error in (("a", 1, "Declined"), ("b", 2, "Declined"), ("c", 1, "Lost")):
        cluster.quorate("workflow", "start", "found", json.dumps({"customer": customer, "error": error}), "--name", name, "--label", f"note={name}=&<")
    assert names(cluster, "error=Declined") == ["a", "b"]
    assert names(cluster, "label=customer%3D1") == ["a", "c"]
    assert names(cluster, "machine=found&label=customer%3D1&error=Lost") == ["c"]
    listed = json.loads(cluster.quorate("workflow", "list", "found", "--label", "note=b=&<", "--output=json"))["executions"]
    assert [it["labels"] for it in listed] == [{"customer": "2", "note": "b=&<"}]


def test_a_redrive_goes_on_under_a_newer_version_only_if_its_states_fit(api, cluster):
    first, broken = {"Type": "Pass", "Result": {"total": 7}}, {"Type": "Pass", "InputPath": "$.totl"}
    machine = api.create("mended", sequence(first, broken))
    execution = api.begin(machine, "run")
    assert api.ended(execution)["status"] == "FAILED"
    update(api, machine, sequence(first))
    refused = cluster.attempt("workflow", "redrive", "mended:run", "--latest")
    assert refused.returncode and "the state 'S1' is missing" in refused.stderr

    mended = sequence({**first, "Result": {"total": 0}}, {**broken, "InputPath": "$.total"}, {"Type": "Pass", "Parameters": {"sum.$": "$"}})
    version = update(api, machine, mended)["stateMachineVersionArn"]
    cluster.quorate("workflow", "redrive", "mended:run", "--under", 2)
    ended = api.ended(execution)
    assert (json.loads(ended["output"]), ended["stateMachineVersionArn"]) == ({"sum": 7}, version)
    assert json.loads(api.call("DescribeStateMachineForExecution", executionArn=execution)["definition"]) == mended
    boxes = cluster[0].do("GET /v1/executions/mended:run/graph").json()["boxes"]
    assert {box["state"]: box["mark"] for box in boxes if "state" in box} == dict.fromkeys(("S0", "S1", "S2"), "succeeded")


def test_a_parked_undo_is_mended_by_a_newer_definition(api, cluster):
    def saga(undo):
        return sequence({"Type": "Pass"}, task("book", Compensate={"Resource": task(undo)["Resource"], "Retry": [never]}), {"Type": "Fail"})

    never, undone = {"ErrorEquals": ["States.ALL"], "MaxAttempts": 0}, []
    machine = api.create("parked", saga("broken"), "book", "broken", "cancel")
    for activity, do in (("book", lambda *_: {}), ("broken", lambda *_: {}["Bug"]), ("cancel", lambda operation, _: undone.append(operation))):
        api.work(activity, do)
    execution = api.begin(machine, "run")
    until("it parks", lambda: names(cluster, "machine=parked&status=parked"))
    update(api, machine, saga("cancel"))
    cluster.quorate("workflow", "redrive", "parked:run", "--latest")
    assert api.ended(execution)["status"] == "FAILED" and len(undone) == 1


def test_retention_goes_by_machine_and_outcome(api, cluster):
    for name in ("brief", "lasting"):
        machine = api.create(name, FICKLE)
        api.begin(machine, "bad", True)
        api.begin(machine, "good")
    start = task("states:startExecution.sync", Parameters={"StateMachineArn": f"{ARN}:stateMachine:brief", "Name": "child"})
    api.ended(api.begin(api.create("parent", sequence(start)), "run"))
    assert cluster.attempt("workflow", "retention", "brief", "--failed", 1).returncode == 2, "one day must not be taken for a second"
    cluster.quorate("workflow", "retention", "brief", "--succeeded", "1s")
    until("the success is removed, unless its start may come again", lambda: names(cluster, "machine=brief") == ["bad", "child"])
    assert names(cluster, "machine=lasting") == ["bad", "good"]


def test_only_an_execution_that_has_ended_is_deleted_and_then_its_name_is_free(api, cluster):
    machine = api.create("erased", sequence({"Type": "Wait", "Seconds": 600}))
    execution = api.begin(machine, "run", {"private": 1})
    assert cluster[0].request("DELETE /v1/executions/erased:run").status in (400, 409)
    api.call("StopExecution", executionArn=execution)
    cluster.quorate("workflow", "delete", "erased:run", "--yes")
    with pytest.raises(RefusedError, match="ExecutionDoesNotExist"):
        api.history(execution)
    assert names(cluster, "machine=erased") == []
    api.call("StartExecution", stateMachineArn=machine, name="run")
    assert [event["type"] for event in api.history(f"{ARN}:execution:erased:run")] == ["ExecutionStarted", "WaitStateEntered"]
