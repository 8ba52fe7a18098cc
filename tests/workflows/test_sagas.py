"""What a saga concludes from real answers, whether numbers stay exact, and how a person learns of a parked compensation."""

from __future__ import annotations

import itertools
import json

import pytest
from rig import Cluster, until

from .callee import Callee, Handler
from .states import ARN, StepFunctions, sequence, task, told

FUNCTION = "arn:aws:lambda:us-east-1:000000000000:function:"
NUMBERS = "[9007199254740993,1.123456789012345678,-123456789012345678901]"
UNDO = {"Resource": f"{FUNCTION}undo", "Parameters": {"name.$": "$$.Execution.Name"}}
NAMES = itertools.count()


class Obedient(Handler):
    """Gives the answers that the request names, one after the other, and then the request itself.

    A number is a status. A text is the type of a function's error.
    """

    def answer(self, body: bytes, repetition: int) -> None:
        answer = [*json.loads(body).get("answers", [])[repetition:], 200][0]
        self.send_response(200 if isinstance(answer, str) else answer)
        if isinstance(answer, str):
            self.send_header("X-Amz-Function-Error", "Unhandled")
            body = json.dumps({"errorType": answer} if answer else {}).encode()
        self.end_headers()
        self.wfile.write(body)


@pytest.fixture(scope="module")
def callee():
    with Callee(Obedient) as callee:
        yield callee


@pytest.fixture(scope="module")
def cluster(binary, module_folder, callee):
    return Cluster(binary, module_folder, settings=callee.settings).up()


def undos(callee: Callee, execution: str) -> int:
    """How often the callee was asked to undo a step of the execution."""
    names = [json.loads(body)["name"] for key, body in callee.requests if key.endswith(":undo")]
    return names.count(execution.rpartition(":")[2])


def failed_call(api: StepFunctions, callee: Callee, kind: str, answers: list[int | str]) -> str:
    """An execution that has failed, because its HTTP task or its function got these answers."""
    post = task("http:invoke", Parameters={"ApiEndpoint": callee.url, "Method": "POST", "RequestBody.$": "$"})
    step = post if kind == "http" else {"Type": "Task", "Resource": f"{FUNCTION}work"}
    machine = api.create(kind, sequence({**step, "Compensate": UNDO}))
    execution = api.begin(machine, f"call-{next(NAMES)}", {"answers": answers})
    assert api.ended(execution)["status"] == "FAILED"
    return execution


@pytest.mark.parametrize(
    ("kind", "answers"),
    [("http", answers) for answers in ([409], [303], [503, 409], [503, 401], [503, 404])]
    + [("function", answers) for answers in ([""], ["Sandbox.Timedout"], ["Runtime.ExitError"], [409], [500, 403], [500, 404])],
    ids=str,
)
def test_a_call_that_may_have_been_done_is_undone(api, callee, kind, answers):
    assert undos(callee, failed_call(api, callee, kind, answers)) == 1


@pytest.mark.parametrize(("kind", "answers"), [("http", [402]), ("http", [503, 422]), ("function", ["NoFunds"]), ("function", [500, "NoFunds"])], ids=str)
def test_a_call_that_was_definitely_refused_is_not_undone(api, callee, kind, answers):
    assert undos(callee, failed_call(api, callee, kind, answers)) == 0


@pytest.mark.parametrize("kind", ["http", "function"])
def test_a_first_request_that_was_turned_away_is_not_undone(api, callee, kind):
    # A node that has just become the head of a shard takes each call for a repetition.
    until("a 403 counts as a refusal", lambda: undos(callee, failed_call(api, callee, kind, [403])) == 0)


@pytest.mark.parametrize(("script", "is_undone"), [("exit 1", False), ("kill -KILL $$", True), ("head -c 300000 /dev/zero", True)])
def test_the_command_of_a_worker_is_undone_if_it_was_killed_or_its_result_was_too_large(cluster, api, callee, script, is_undone):
    machine = api.create("command", sequence(task("command", Compensate={**UNDO, "Unknown": "UNDO_ANYWAY"})), "command")
    execution = api.begin(machine, f"command-{next(NAMES)}")
    cluster.attempt("worker", "command", "--count", "1", "--", "/bin/sh", "-c", script)
    api.ended(execution)
    assert (undos(callee, execution) > 0) == is_undone


def test_numbers_that_a_double_would_change_pass_through_states_calls_a_worker_and_the_command_line(cluster, api, callee):
    keep = {"Type": "Pass", "QueryLanguage": "JSONata", "Output": "{% $states.input %}"}
    items = {"StartAt": "Keep", "States": {"Keep": {**keep, "End": True}}}
    is_larger = {"Variable": "$[0]", "NumericGreaterThan": 9007199254740992, "Next": "S1"}
    post = {"ApiEndpoint": callee.url, "Method": "POST", "RequestBody": {"n.$": "$kept"}}
    definition = sequence(
        {"Type": "Choice", "Choices": [is_larger]},
        {"Type": "Map", "ItemProcessor": items, "Assign": {"kept.$": "$"}},
        task("http:invoke", Parameters=post, OutputPath="$.ResponseBody"),
        {"Type": "Task", "Resource": f"{FUNCTION}echo", "OutputPath": "$.n"},
        task("copy"),
    )
    del definition["States"]["S0"]["Next"]
    api.create("numbers", definition, "copy")
    cluster.quorate("workflow", "start", "numbers", NUMBERS, "--name", "run")
    cluster.attempt("worker", "copy", "--count", "1", "--", "/bin/cat")
    assert api.ended(f"{ARN}:execution:numbers:run").get("output") == NUMBERS
    assert NUMBERS in cluster.quorate("workflow", "history", "numbers:run")


def test_a_parked_compensation_shows_in_lists_events_the_metric_and_the_log_until_it_is_redriven_or_skipped(cluster, api):
    def counts() -> set[float | None]:
        return {node.metric("quorate_workflow_executions_parked") for node in cluster}

    def listed(*words: str) -> list[str]:
        printed = cluster.quorate("workflow", "list", *words, "--status", "parked", "--output", "json")
        return sorted(item["executionArn"] for item in json.loads(printed)["executions"])

    undo = {"Resource": f"{FUNCTION}undo", "Parameters": {"name": "stuck", "answers": ["Broken"]}, "Retry": [{"ErrorEquals": ["Other"]}]}
    definition = sequence({"Type": "Task", "Resource": f"{FUNCTION}work", "Compensate": undo}, {"Type": "Fail"})
    machine = api.create("stuck", definition)
    first = api.begin(machine, "first")
    second = api.begin(api.create("other", definition), "second")
    until("every node counts both", lambda: counts() == {2})
    [item] = api.call("ListExecutions", stateMachineArn=machine)["executions"]
    assert item["status"] == "RUNNING" and item["compensation"]["status"] == "PARKED" and "Broken" in item["compensation"]["reason"], item
    assert listed() == [second, first] and listed("stuck") == [first]
    assert "PARKED" in cluster.quorate("workflow", "list", "stuck")
    page = api.call("Quorate.ListParkedExecutions", maxResults=1)
    rest = api.call("Quorate.ListParkedExecutions", nextToken=page["nextToken"])
    assert sorted(item["executionArn"] for item in page["executions"] + rest["executions"]) == sorted([first, second])
    until("the log names it", lambda: f"{first} is parked" in cluster[0].log.read_text())
    events = told(cluster, "compensation.parked", first)
    assert events[0]["severity"] == "error" and "Broken" not in json.dumps(events), "an event quotes no worker"

    cluster[0].restart()
    until("the node counts both again", lambda: counts() == {2})
    api.call("RedriveExecution", executionArn=first)
    api.call("StopExecution", executionArn=second, error="Quorate.Skip")
    assert not listed()
    until("no node counts any", lambda: counts() == {0})
