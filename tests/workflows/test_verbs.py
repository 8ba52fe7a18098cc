"""The commands for versions, aliases, task tokens, map runs and single states, on one node."""

from __future__ import annotations

import json
from typing import Any

import pytest
from rig import Cluster, RefusedError

from .states import ARN, sequence, task


@pytest.fixture(scope="module")
def cluster(binary, module_folder):
    return Cluster(binary, module_folder, 1).up()


@pytest.fixture
def workflow(cluster):
    def run(*words: str, definition: Any = None) -> str:
        return cluster.quorate("workflow", *words, input=json.dumps(definition))

    return run


def test_an_alias_leads_to_published_versions(cluster, workflow):
    for number in (1, 2):
        workflow("create", "shop", "-", definition=sequence({"Type": "Pass", "Result": number}))
        assert workflow("version", "publish", "shop") == f"shop:{number}"
    assert [line.split()[0] for line in workflow("version", "list", "shop").splitlines()[1:]] == ["shop:2", "shop:1"]
    for versions, output in ((["shop:1"], "1"), (["1=0", "2=100"], "2")):
        workflow("alias", "create", "shop", "live", *versions)
        assert workflow("start", "shop:live", "--follow") == output
    assert workflow("alias", "create", "shop", "live", "1=90", "2=10") == "shop:live leads to 1=90 2=10"
    assert "1=90 2=10" in workflow("alias", "list", "shop")
    for versions, reason in ((["3"], "no such version"), (["1=90"], "add up to 100")):
        with pytest.raises(RefusedError, match=reason):
            workflow("alias", "create", "shop", "live", *versions)
    foreign = {"routingConfiguration": [{"stateMachineVersionArn": f"{ARN}:stateMachine:shop:1", "weight": 100}]}
    assert cluster[0].request("PUT /v1/workflows/other/aliases/next", foreign).status == 400
    assert workflow("alias", "delete", "shop", "live") == "deleted live"
    with pytest.raises(RefusedError, match="has no alias live"):
        workflow("alias", "delete", "shop", "live")
    for target, advice in (("shop:live", "alias list shop"), ("shop:7", "version list shop"), ("other:live", "workflow list")):
        with pytest.raises(RefusedError, match=advice):
            workflow("start", target)


def test_a_token_is_answered_once(api, workflow):
    machine = api.create("approval", sequence(task("approve")), "approve")
    for name, words, member, end in (("yes", ["succeed", "[1]"], "output", "[1]"), ("no", ["fail", "--error", "Rejected"], "error", "Rejected")):
        execution = api.begin(machine, name)
        token = api.call("GetActivityTask", activityArn=f"{ARN}:activity:approve")["taskToken"]
        workflow("task", "heartbeat", token)
        workflow("task", words[0], token, *words[1:])
        assert api.ended(execution)[member] == end
        with pytest.raises(RefusedError, match=r"TaskTimedOut.*has had its answer already"):
            workflow("task", "succeed", token)


def test_a_map_run_is_shown_by_its_execution_or_its_arn(api, workflow):
    processor = {"ProcessorConfig": {"Mode": "DISTRIBUTED", "ExecutionType": "STANDARD"}, "StartAt": "Row", "States": {"Row": {"Type": "Succeed"}}}
    api.ended(api.begin(api.create("rows", sequence({"Type": "Map", "ItemProcessor": processor})), "first", [1, 2]))
    [run] = json.loads(workflow("map-run", "rows:first", "--output", "json"))["mapRuns"]
    assert "2: 2 succeeded" in workflow("map-run", run["mapRunArn"])


def test_a_state_is_tested_as_the_guide_of_aws_says(workflow):
    def tested(definition: Any, *flags: str) -> dict[str, Any]:
        return json.loads(workflow("test-state", "-", "--inspect", "--output", "json", *flags, definition=definition))

    retried = task("lambda:invoke", End=True, Retry=[{"ErrorEquals": ["Busy"], "IntervalSeconds": 2}])
    assert tested(retried, "--mock-error", "Busy", "--retries", "1")["inspectionData"]["errorDetails"]["retryBackoffIntervalSeconds"] == 4
    nested = task("states:startExecution.sync:2", End=True)
    described = {"ExecutionArn": "e", "StateMachineArn": "m", "StartDate": "2026-01-01T00:00:00Z", "Status": "SUCCEEDED"}
    assert json.loads(tested(nested, "--mock-result", json.dumps(described))["output"]) == described
    with pytest.raises(RefusedError, match="'StateMachineArn' is missing"):
        tested(nested, "--mock-result", '{"ExecutionArn": "e"}')
    with pytest.raises(RefusedError, match="when a mock is not specified"):
        tested(task("work", End=True))
    inner = sequence({"Type": "Pass"}, {"Type": "Pass", "Parameters": {"item.$": "$$.Map.Item"}})
    each = {"StartAt": "Each", "States": {"Each": {"Type": "Map", "ItemProcessor": inner, "End": True}}}
    assert json.loads(tested(each, "--state", "S1", "--input", "7")["output"]) == {"item": {"Index": 0, "Value": 7}}


def test_a_mocked_result_is_checked_against_the_response_of_its_service(workflow):
    def tested(result: Any, *flags: str) -> str:
        return workflow("test-state", "-", "--mock-result", json.dumps(result), *flags, definition=task("aws-sdk:kinesis:putRecords", End=True))

    assert "SUCCEEDED" in tested({"Records": [{"ShardId": "s"}]}) and "SUCCEEDED" in tested({}, "--validation", "present")
    for result, reason in (({}, "'Records' is missing"), ({"Records": [{"ShardId": 1}]}, "'ShardId' must be a string"), ([], "a JSON object")):
        with pytest.raises(RefusedError, match=reason):
            tested(result)


def test_a_test_of_a_state_that_is_refused_says_which_flag_helps(workflow):
    single = task("lambda:invoke", End=True)
    whole = sequence(task("lambda:invoke"), {"Type": "Parallel", "Branches": [{"StartAt": "In it", "States": {"In it": {"Type": "Succeed"}}}]})
    for definition, flags, advice in (
        (whole, [], "with --state: 'In it', 'S0', 'S1'"),
        (whole, ["--state", "s0"], "no state 's0'. It has: 'In it', 'S0', 'S1'"),
        (whole, ["--state", "S1"], "needs --mock-result or --mock-error"),
        (single, ["--state", "S0"], "leave out --state"),
        (single, ["--mock-result", '{"Payload": {}}'], "With --validation none"),
    ):
        with pytest.raises(RefusedError, match=advice):
            workflow("test-state", "-", *flags, definition=definition)
    with pytest.raises(RefusedError, match="must be valid JSON") as refused:
        workflow("test-state", "-", "--mock-result", "word", definition=single)
    assert "With --validation" not in str(refused.value)


def test_a_reader_shows_what_its_pointer_selects(api):
    reader = {"Resource": "arn:aws:states:::s3:getObject", "ReaderConfig": {"InputType": "JSON", "ItemsPointer": "/rows"}, "Parameters": {}}
    processor = {"ProcessorConfig": {"Mode": "DISTRIBUTED", "ExecutionType": "STANDARD"}, **sequence({"Type": "Succeed"})}
    state = json.dumps({"Type": "Map", "ItemReader": reader, "ItemProcessor": processor, "End": True})
    given = {"mock": {"result": "[]"}, "stateConfiguration": {"mapItemReaderData": '{"rows": [1, 2]}'}, "inspectionLevel": "DEBUG"}
    assert api.call("TestState", definition=state, **given)["inspectionData"]["afterItemsPointer"] == "[1,2]"


@pytest.mark.parametrize("name", ["kept.json", "kept.yaml"])
def test_a_definition_in_json_is_sent_as_it_is_written(cluster, workflow, folder, name):
    text = '{"StartAt":\t"A",\r\n "States": {"A": {"Type": "Pass", "Result": ["${A} $${B} ${!C} \\ud83d\\ude00", 1.0], "End": true}}}\n'
    (folder / name).write_bytes(text.encode())
    workflow("create", "kept", str(folder / name))
    assert json.loads(workflow("show", "kept", "--output", "json"))["definition"] == text
