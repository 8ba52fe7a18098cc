"""Uses the Step Functions API of one node in the ways that the recorded cases do not.

Every answer is checked against botocore's model (shapes.py), and the run fails unless each of the model's operations has succeeded at least
once. Each test has a region of its own.
"""

from __future__ import annotations

import concurrent.futures
import json
import os
import secrets
import sys
import time
from collections.abc import Callable
from typing import Any

import botocore.exceptions
import pytest
from rig import Cluster, Node, run, until

from . import shapes

ROLE = "arn:aws:iam::000000000000:role/any"
PASS = {"Type": "Pass", "End": True}
SLEEP = {"Type": "Wait", "Seconds": 3600, "End": True}
SUCCEEDED: set[str] = set()  # the operations that have answered 200


def definition(**states: dict) -> str:
    return json.dumps({"StartAt": next(iter(states)), "States": states})


def refused(name: str, operation: Callable, /, **params: Any) -> None:
    with pytest.raises(botocore.exceptions.ClientError) as refusal:
        operation(**params)
    assert refusal.value.response["Error"]["Code"] == name


class User:
    """A client in a new region."""

    def __init__(self, node: Node) -> None:
        self.node, self.region = node, f"check-{secrets.token_hex(6)}"
        self.sfn = shapes.client(node.url, self.region, parameter_validation=False)
        self.sfn.meta.events.register("after-call", self.count)

    @staticmethod
    def count(http_response: Any, model: Any, **_: Any) -> None:
        if http_response.status_code == 200:
            SUCCEEDED.add(model.name)

    def machine(self, state: dict, name: str = "machine", **options: Any) -> str:
        return self.sfn.create_state_machine(name=name, definition=definition(Only=state), roleArn=ROLE, **options)["stateMachineArn"]

    def start(self, machine: str, **options: Any) -> str:
        return self.sfn.start_execution(stateMachineArn=machine, **options)["executionArn"]

    def ended(self, execution: str) -> dict:
        return until("it ends", lambda: (found := self.sfn.describe_execution(executionArn=execution))["status"] != "RUNNING" and found)

    def all(self, operation: str, member: str, **params: Any) -> list:
        return [item for page in self.sfn.get_paginator(operation).paginate(**params) for item in page[member]]

    def raw(self, target: str, body: bytes) -> tuple[int, dict]:
        answer = self.node.request("POST /", body, {"X-Amz-Target": target, "Content-Type": "application/x-amz-json-1.0"})
        return answer.status, answer.json()

    def own(self, operation: str, **params: Any) -> dict:
        return self.raw(f"Quorate.{operation}", json.dumps(params).encode())[1]


@pytest.fixture(scope="module")
def node(binary, module_folder):
    return Cluster(binary, module_folder, 1).up()[0]


@pytest.fixture
def user(node):
    return User(node)


def test_the_aws_cli_works_unchanged(user):
    environment = {
        "PATH": os.environ["PATH"], "AWS_ENDPOINT_URL": user.node.url, "AWS_DEFAULT_REGION": user.region, "AWS_ACCESS_KEY_ID": "any",
        "AWS_SECRET_ACCESS_KEY": "any", "AWS_DISABLE_HOST_PREFIX_INJECTION": "true", "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_CONFIG_FILE": os.devnull, "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
    }

    def aws(*words: str) -> dict:
        return json.loads(run(sys.executable, "-m", "awscli", "stepfunctions", *words, env=environment))

    created = aws("create-state-machine", "--name", "cli", "--type", "EXPRESS", "--role-arn", ROLE, "--definition", definition(Only=PASS))
    assert aws("start-sync-execution", "--state-machine-arn", created["stateMachineArn"], "--input", "[1]")["output"] == "[1]"


def test_a_worker_fails_a_task_and_finishes_it_after_a_redrive(user):
    sfn = user.sfn
    activity = sfn.create_activity(name="work")["activityArn"]
    assert [item["name"] for item in sfn.list_activities()["activities"]] == [sfn.describe_activity(activityArn=activity)["name"]]
    machine = user.machine({"Type": "Task", "Resource": activity, "Affects": [user.region], "End": True})
    execution = user.start(machine, input="7")
    first = sfn.get_activity_task(activityArn=activity, workerName="worker")
    assert first["input"] == "7"
    assert [item["executionArn"] for item in user.own("ListOperations", resource=user.region)["operations"]] == [execution]
    refused("ExecutionNotRedrivable", sfn.redrive_execution, executionArn=execution)
    sfn.send_task_heartbeat(taskToken=first["taskToken"])
    refused("InvalidOutput", sfn.send_task_success, taskToken=first["taskToken"], output="{")
    sfn.send_task_failure(taskToken=first["taskToken"], error="Broken", cause="why")
    assert [user.ended(execution)[member] for member in ("status", "error", "redriveStatus")] == ["FAILED", "Broken", "REDRIVABLE"]
    dates = [sfn.redrive_execution(executionArn=execution, clientToken="once")["redriveDate"] for _ in range(2)]
    assert dates[0] == dates[1]
    second = sfn.get_activity_task(activityArn=activity)
    refused("TaskTimedOut", sfn.send_task_success, taskToken=first["taskToken"], output="1")
    refused("InvalidToken", sfn.send_task_heartbeat, taskToken="none")
    sfn.send_task_success(taskToken=second["taskToken"], output="8")
    assert [user.ended(execution)[member] for member in ("status", "output", "redriveCount")] == ["SUCCEEDED", "8", 1]
    for wanted, count in (("REDRIVEN", 1), ("NOT_REDRIVEN", 0)):
        assert len(sfn.list_executions(stateMachineArn=machine, redriveFilter=wanted)["executions"]) == count
    sfn.delete_activity(activityArn=activity)
    refused("ActivityDoesNotExist", sfn.describe_activity, activityArn=activity)


def test_a_task_of_an_activity_that_does_not_exist_fails(user):
    machine = user.machine({"Type": "Task", "Resource": f"arn:aws:states:{user.region}:000000000000:activity:none", "End": True})
    assert user.ended(user.start(machine))["error"] == "States.Runtime"


def test_a_start_is_idempotent_while_the_execution_runs(user):
    sfn, machine = user.sfn, user.machine(SLEEP)
    execution = user.start(machine, name="once", input="1", traceHeader="Root=1")
    assert user.start(machine, name="once", input="1") == execution
    refused("ExecutionAlreadyExists", sfn.start_execution, stateMachineArn=machine, name="once", input="2")
    sfn.update_state_machine(stateMachineArn=machine, definition=definition(Only=PASS))
    assert sfn.describe_state_machine_for_execution(executionArn=execution)["definition"] == definition(Only=SLEEP)
    dates = [sfn.stop_execution(executionArn=execution, cause="enough")["stopDate"] for _ in range(2)]
    assert dates[0] == dates[1]
    assert [user.ended(execution)[member] for member in ("status", "cause", "traceHeader")] == ["ABORTED", "enough", "Root=1"]
    refused("ExecutionAlreadyExists", sfn.start_execution, stateMachineArn=machine, name="once", input="1")
    assert "input" not in sfn.describe_execution(executionArn=execution, includedData="METADATA_ONLY")
    assert user.ended(user.start(machine))["status"] == "SUCCEEDED"


def test_an_alias_routes_by_weight_and_protects_its_versions(user):
    sfn, machine = user.sfn, user.machine({**PASS, "Result": 1}, publish=True)
    revision = sfn.update_state_machine(stateMachineArn=machine, definition=definition(Only={**PASS, "Result": 2}))["revisionId"]
    refused("ConflictException", sfn.publish_state_machine_version, stateMachineArn=machine, revisionId="INITIAL")
    for _ in range(2):
        assert sfn.publish_state_machine_version(stateMachineArn=machine, revisionId=revision)["stateMachineVersionArn"] == f"{machine}:2"

    def routes(*weights: int) -> list[dict]:
        return [{"stateMachineVersionArn": f"{machine}:{number}", "weight": weight} for number, weight in enumerate(weights, 1)]

    alias = sfn.create_state_machine_alias(name="live", routingConfiguration=routes(100))["stateMachineAliasArn"]
    refused("ConflictException", sfn.create_state_machine_alias, name="live", routingConfiguration=routes(0, 100))
    assert user.ended(user.start(alias))["output"] == "1"
    assert sfn.list_state_machine_aliases(stateMachineArn=f"{machine}:2")["stateMachineAliases"] == []
    sfn.update_state_machine_alias(stateMachineAliasArn=alias, routingConfiguration=routes(0, 100))
    assert sfn.describe_state_machine_alias(stateMachineAliasArn=alias)["routingConfiguration"] == routes(0, 100)
    ended = user.ended(user.start(alias))
    assert [ended["output"], ended["stateMachineVersionArn"], ended["stateMachineAliasArn"]] == ["2", f"{machine}:2", alias]
    user.start(machine)
    assert [len(user.all("list_executions", "executions", stateMachineArn=arn)) for arn in (machine, alias, f"{machine}:1")] == [3, 2, 1]
    other = user.machine(PASS, "other", publish=True)
    foreign = [{"stateMachineVersionArn": f"{other}:1", "weight": 100}]
    refused("ValidationException", sfn.update_state_machine_alias, stateMachineAliasArn=alias, routingConfiguration=foreign)
    refused("ConflictException", sfn.delete_state_machine_version, stateMachineVersionArn=f"{machine}:2")
    sfn.delete_state_machine_alias(stateMachineAliasArn=alias)
    sfn.delete_state_machine_version(stateMachineVersionArn=f"{machine}:2")
    refused("StateMachineDoesNotExist", sfn.start_execution, stateMachineArn=f"{machine}:2")
    assert sfn.describe_state_machine(stateMachineArn=machine)["revisionId"] == revision


def test_updates_at_the_same_time_get_distinct_versions(user):
    sfn, machine = user.sfn, user.machine(PASS)

    def publish(number: int) -> str:
        text = definition(Only={**PASS, "Result": number})
        return sfn.update_state_machine(stateMachineArn=machine, definition=text, publish=True)["stateMachineVersionArn"]

    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        versions = list(pool.map(publish, range(24)))
    assert [user.ended(user.start(version))["output"] for version in versions] == [str(number) for number in range(24)]
    first = sfn.list_state_machine_versions(stateMachineArn=machine, maxResults=12)
    second = sfn.list_state_machine_versions(stateMachineArn=machine, maxResults=12, nextToken=first["nextToken"])
    listed = [item["stateMachineVersionArn"] for page in (first, second) for item in page["stateMachineVersions"]]
    assert (listed, second.get("nextToken")) == ([f"{machine}:{number}" for number in range(24, 0, -1)], None)
    refused("InvalidToken", sfn.list_state_machines, nextToken=first["nextToken"])
    sfn.delete_state_machine(stateMachineArn=machine)
    until("it is deleted", lambda: not sfn.list_state_machines()["stateMachines"])
    assert sfn.list_state_machine_versions(stateMachineArn=machine)["stateMachineVersions"] == []


def test_a_deletion_stops_executions_and_frees_their_names(user):
    sfn, machine = user.sfn, user.machine(SLEEP, tags=[{"key": "old", "value": "1"}])
    execution = user.start(machine, name="same")
    sfn.delete_state_machine(stateMachineArn=machine)
    until("it is deleted", lambda: not sfn.list_state_machines()["stateMachines"])
    refused("ExecutionDoesNotExist", sfn.describe_execution, executionArn=execution)
    assert user.machine(PASS) == machine
    assert sfn.list_tags_for_resource(resourceArn=machine)["tags"] == []
    assert user.ended(user.start(machine, name="same"))["status"] == "SUCCEEDED"


def test_tags_are_replaced_by_key_and_limited(user):
    sfn = user.sfn
    for arn in (user.machine(PASS), sfn.create_activity(name="work")["activityArn"]):
        sfn.tag_resource(resourceArn=arn, tags=[{"key": "a", "value": "1"}, {"key": "b", "value": "2"}])
        sfn.tag_resource(resourceArn=arn, tags=[{"key": "a", "value": "3"}])
        refused("TooManyTags", sfn.tag_resource, resourceArn=arn, tags=[{"key": str(number), "value": ""} for number in range(49)])
        sfn.untag_resource(resourceArn=arn, tagKeys=["b"])
        assert sfn.list_tags_for_resource(resourceArn=arn)["tags"] == [{"key": "a", "value": "3"}]
        refused("ResourceNotFound", sfn.list_tags_for_resource, resourceArn=f"{arn}-not")


def test_a_long_history_is_paged_in_both_directions(user):
    text = definition(
        Count={"Type": "Pass", "Parameters": {"n.$": "States.MathAdd($.n, 1)"}, "Next": "More"},
        More={"Type": "Choice", "Choices": [{"Variable": "$.n", "NumericLessThan": 300, "Next": "Count"}], "Default": "Done"},
        Done={"Type": "Succeed"},
    )
    machine = user.sfn.create_state_machine(name="loop", definition=text, roleArn=ROLE)["stateMachineArn"]
    execution = user.ended(user.start(machine, input='{"n": 0}'))["executionArn"]
    ids = list(range(1, 4 * 300 + 5))
    assert [event["id"] for event in user.all("get_execution_history", "events", executionArn=execution)] == ids
    options = {"reverseOrder": True, "includeExecutionData": False, "PaginationConfig": {"PageSize": 602}}
    events = user.all("get_execution_history", "events", executionArn=execution, **options)
    assert [event["id"] for event in events] == ids[::-1]
    assert events[1]["stateExitedEventDetails"] == {"name": "Done"}


def test_a_map_run_is_described_updated_and_listed(user):
    sfn = user.sfn
    activity = sfn.create_activity(name="item")["activityArn"]
    processor = json.loads(definition(Item={"Type": "Task", "Resource": activity, "End": True}))
    processor["ProcessorConfig"] = {"Mode": "DISTRIBUTED", "ExecutionType": "STANDARD"}
    machine = user.machine({"Type": "Map", "Label": "items", "MaxConcurrency": 1, "ItemProcessor": processor, "End": True})
    execution = user.start(machine, input="[1, 2, 3]")
    run = until("the run begins", lambda: sfn.list_map_runs(executionArn=execution)["mapRuns"])[0]["mapRunArn"]
    sfn.update_map_run(mapRunArn=run, maxConcurrency=3)
    for task in [sfn.get_activity_task(activityArn=activity) for _ in range(3)]:
        sfn.send_task_success(taskToken=task["taskToken"], output=task["input"])
    assert user.ended(execution)["output"] == "[1,2,3]"
    described = sfn.describe_map_run(mapRunArn=run)
    assert [described["status"], described["maxConcurrency"], described["itemCounts"]["succeeded"]] == ["SUCCEEDED", 3, 3]
    children = user.all("list_executions", "executions", mapRunArn=run, PaginationConfig={"PageSize": 2})
    assert [user.ended(child["executionArn"])["mapRunArn"] for child in children] == [run] * 3
    assert sfn.describe_state_machine_for_execution(executionArn=children[0]["executionArn"])["label"] == "items"
    assert sfn.describe_state_machine(stateMachineArn=f"{machine}/items")["label"] == "items"
    refused("ValidationException", sfn.update_map_run, mapRunArn=run, maxConcurrency=1)
    refused("ValidationException", sfn.start_execution, stateMachineArn=f"{machine}/items")
    refused("ResourceNotFound", sfn.describe_map_run, mapRunArn=f"{run}0")


def test_an_express_machine_answers_at_once_and_has_no_history(user):
    sfn, machine = user.sfn, user.machine({"Type": "Wait", "Seconds": 1, "End": True}, type="EXPRESS")
    assert sfn.start_sync_execution(stateMachineArn=machine, input="5")["output"] == "5"
    executions = {user.start(machine, name="same") for _ in range(2)}
    assert len(executions) == 2
    refused("InvalidArn", sfn.get_execution_history, executionArn=executions.pop())
    refused("StateMachineTypeNotSupported", sfn.list_executions, stateMachineArn=machine)
    refused("StateMachineTypeNotSupported", sfn.start_sync_execution, stateMachineArn=user.machine(PASS, "standard"))


def test_tasks_call_the_api(user):
    def task(resource: str, **parameters: Any) -> dict:
        return {"Type": "Task", "Resource": f"arn:aws:states:::{resource}", "Parameters": parameters, "End": True}

    child = user.machine(PASS, "child")
    parent = user.machine(task("states:startExecution.sync:2", StateMachineArn=child, Name="fixed", Input={"a": 1}), "parent")
    assert json.loads(user.ended(user.start(parent))["output"])["Output"] == {"a": 1}
    assert user.ended(user.start(parent))["error"] == "StepFunctions.ExecutionAlreadyExistsException"
    replier = user.machine(task("aws-sdk:sfn:sendTaskSuccess", Output={"b": 2}, **{"TaskToken.$": "$.token"}), "replier")
    waiter = task("states:startExecution.waitForTaskToken", StateMachineArn=replier, Input={"token.$": "$$.Task.Token"})
    assert json.loads(user.ended(user.start(user.machine(waiter, "waiter")))["output"]) == {"b": 2}
    tested = user.sfn.test_state(definition=json.dumps(task("aws-sdk:sfn:describeStateMachine", StateMachineArn=child)), roleArn=ROLE)
    assert json.loads(tested["output"])["Name"] == "child"
    tested = user.sfn.test_state(definition=json.dumps(task("states:startExecution.sync:2", StateMachineArn=child)), roleArn=ROLE)
    assert tested["status"] == "SUCCEEDED"


def test_a_redriven_task_starts_a_new_child(user):
    child = user.machine({"Type": "Fail"}, "child")
    task = {"Type": "Task", "Resource": "arn:aws:states:::states:startExecution.sync", "Parameters": {"StateMachineArn": child}, "End": True}
    execution = user.start(user.machine(task))
    assert user.ended(execution)["status"] == "FAILED"
    user.sfn.update_state_machine(stateMachineArn=child, definition=definition(Only=PASS))
    user.sfn.redrive_execution(executionArn=execution)
    assert user.ended(execution)["status"] == "SUCCEEDED"


def test_each_tick_of_a_schedule_starts_one_execution(user):
    machine = user.machine(PASS)
    for wrong in ({}, {"cron": "soon"}, {"cron": "* * * * *", "everySeconds": 1}, {"everySeconds": 0}):
        assert user.own("PutSchedule", name="wrong", stateMachineArn=machine, **wrong)["__type"] == "ValidationException"
    user.own("PutSchedule", name="yearly", stateMachineArn=machine, cron="0 0 1 1 *")
    first = user.own("PutSchedule", name="tick", stateMachineArn=machine, everySeconds=1, input="[1]")["nextDate"]
    assert [item["name"] for item in user.own("ListSchedules", stateMachineArn=machine)["schedules"]] == ["tick", "yearly"]
    until("three ticks have passed", lambda: len(user.sfn.list_executions(stateMachineArn=machine)["executions"]) >= 3)
    user.own("DeleteSchedule", name="tick", stateMachineArn=machine)
    assert [item["name"] for item in user.own("ListSchedules", stateMachineArn=machine)["schedules"]] == ["yearly"]
    executions = user.all("list_executions", "executions", stateMachineArn=machine)
    names = [time.strftime("tick-%Y%m%dT%H%M%SZ", time.gmtime(first + second)) for second in range(len(executions))]
    assert sorted(execution["name"] for execution in executions) == names
    assert user.ended(executions[0]["executionArn"])["output"] == "[1]"


def test_bad_requests_are_refused_by_name(user):
    sfn, machine = user.sfn, user.machine(PASS)
    deep = b'{"input":' + b"[" * 100_000
    for body in (b"{", b"[]", b"\xff", deep, b'{"stateMachineArn": 1}'):
        status, answer = user.raw("AWSStepFunctions.StartExecution", body)
        assert (status, answer["__type"]) == (400, "SerializationException")
    assert user.raw("AWSStepFunctions.Dance", b"{}")[1]["__type"] == "UnknownOperationException"
    for operation in sfn.meta.service_model.operation_names:
        status, answer = user.raw(f"AWSStepFunctions.{operation}", b"{}")
        assert status == 200 or answer["__type"] == "ValidationException", (operation, answer)
    refused("InvalidExecutionInput", sfn.start_execution, stateMachineArn=machine, input="[" * 100_000 + "]" * 100_000)
    refused("ValidationException", sfn.start_execution, stateMachineArn=machine, input=json.dumps("x" * 262_143))
    assert user.ended(user.start(machine, input=json.dumps("x" * 262_142)))["status"] == "SUCCEEDED"
    refused("InvalidName", sfn.start_execution, stateMachineArn=machine, name="a:b")
    refused("InvalidArn", sfn.describe_execution, executionArn=machine)
    refused("StateMachineAlreadyExists", user.machine, state=SLEEP)
    refused("InvalidLoggingConfiguration", user.machine, state=PASS, name="logs", loggingConfiguration={"level": "ALL"})
    key = {"type": "CUSTOMER_MANAGED_KMS_KEY", "kmsKeyId": "key"}
    refused("InvalidEncryptionConfiguration", user.machine, state=PASS, name="secret", encryptionConfiguration=key)
    assert [sfn.validate_state_machine_definition(definition=text)["result"] for text in (definition(Only=PASS), "{}")] == ["OK", "FAIL"]
    largest = definition(Only=PASS).ljust(1 << 20)
    created = sfn.create_state_machine(name="large", definition=largest, roleArn=ROLE, publish=True)
    assert user.ended(user.start(created["stateMachineVersionArn"]))["status"] == "SUCCEEDED"


@pytest.mark.usefixtures("node")  # which keeps it in one process with the others
def test_each_operation_has_succeeded_in_a_test_above(request):
    chosen = {item.originalname for item in request.session.items if item.path == request.path}
    if chosen != {name for name in globals() if name.startswith("test_")}:
        pytest.skip("it needs all other tests of its file")
    assert SUCCEEDED == set(shapes.SESSION.get_service_model("stepfunctions").operation_names)
