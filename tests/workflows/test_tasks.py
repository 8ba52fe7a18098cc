"""What tasks can call, and definitions that try to take a node down."""

from __future__ import annotations

import itertools
import json
from typing import Any

import pytest
from rig import Cluster, RefusedError, until

from .callee import Callee, Handler
from .states import ARN, ROLE, StepFunctions, loop, sequence, task

NAMES = itertools.count()


class Mirror(Handler):
    """Answers with the request. The path `/fails` fails once for each idempotency key, and the function `broken` always."""

    def answer(self, body: bytes, repetition: int) -> None:
        self.send_response(503 if self.path == "/fails" and repetition == 0 else 200)
        answer = {"path": self.path, "body": body.decode(), "tag": self.headers["X-Tag"], "errorType": "Broken"}
        if "broken" in self.path:
            self.send_header("X-Amz-Function-Error", "Unhandled")
        self.end_headers()
        self.wfile.write(json.dumps(answer).encode())


@pytest.fixture
def callee():
    with Callee(Mirror) as callee:
        yield callee


@pytest.fixture
def cluster(binary, folder, callee):
    """One node, which must live through the test."""
    cluster = Cluster(binary, folder, 1, settings=callee.settings).up()
    yield cluster
    assert cluster[0].pid and "broken invariant" not in cluster[0].log.read_text()


def outcome(api: StepFunctions, definition: dict[str, Any], data: Any = None) -> Any:
    """The output of an execution, or its error and cause."""
    ended = api.ended(api.begin(api.create(f"m{next(NAMES)}", definition), "run", data))
    return json.loads(ended["output"]) if ended["status"] == "SUCCEEDED" else f"{ended.get('error')}: {ended.get('cause')}"


def post(endpoint: str, **more: Any) -> dict[str, Any]:
    return task("http:invoke", Parameters={"ApiEndpoint": endpoint, "Method": "POST", **more})


def test_an_http_task_is_retried_with_the_same_idempotency_key(api, callee):
    url = callee.url
    answer = outcome(api, sequence(post(f"{url}/a", QueryParameters={"q": "a&b"}, Headers={"X-Tag": "t"}, RequestBody={"n": 1})))
    assert answer["ResponseBody"] == {"path": "/a?q=a%26b", "body": '{"n":1}', "tag": "t", "errorType": "Broken"}, answer
    assert outcome(api, sequence({**post(f"{url}/fails"), "Retry": [{"ErrorEquals": ["States.Http.StatusCode.503"]}]}))["StatusCode"] == 200
    assert callee.keys[0] != callee.keys[1] == callee.keys[2]


def test_an_http_task_reaches_only_the_origins_of_the_configuration_and_its_texts_stay_texts(cluster, api, callee):
    assert outcome(api, sequence(post(f"{cluster[0].url}/v1/txn"))).startswith("States.Permissions")
    assert outcome(api, sequence(post(callee.url, Headers={"X-Tag": "a\r\nX-Other: b"}))).startswith("States.Runtime")


def test_functions_are_invoked_at_the_configured_endpoint(api):
    function = {"Type": "Task", "Resource": "arn:aws:lambda:us-east-1:000000000000:function:echo"}
    assert outcome(api, sequence(function), {"n": 1})["path"] == "/2015-03-31/functions/echo/invocations"
    assert outcome(api, sequence(task("lambda:invoke", Parameters={"FunctionName": "echo", "Payload": [1]})))["Payload"]["body"] == "[1]"
    assert outcome(api, sequence(task("lambda:invoke", Parameters={"FunctionName": "broken"}))).startswith("Broken")


def test_a_task_compares_and_writes_keys(api):
    txn = task("quorate:txn", Parameters={"If": [{"Key": "k", "Version": 0}], "Then": [{"Put": {"Key": "k", "Value": "a b"}}], "Else": [{"Get": "k"}]})
    assert outcome(api, sequence(txn))["Succeeded"] and outcome(api, sequence(txn))["Answers"][0]["Keys"][0]["Value"] == "a b"


def test_a_state_holds_a_lock_through_a_restart_and_gives_it_back_however_it_ends(cluster, api):
    machine = api.create("locked", sequence(task("inside", Lock="jobs/one")), "inside")
    first = api.begin(machine, "first")
    claimed = api.call("GetActivityTask", activityArn=f"{ARN}:activity:inside")
    second, third = api.begin(machine, "second"), api.begin(machine, "third")
    until("both wait", lambda: cluster.quorate("get", "--prefix", "jobs/one/").count("execution:locked") == 3)
    cluster[0].restart()
    assert first in cluster.quorate("lock", "show", "jobs/one")
    api.call("StopExecution", executionArn=third)
    api.call("SendTaskSuccess", taskToken=claimed["taskToken"], output="1")
    api.call("GetActivityTask", activityArn=f"{ARN}:activity:inside")
    assert second in cluster.quorate("lock", "show", "jobs/one")
    api.call("StopExecution", executionArn=second)
    until("the lock is free", lambda: not cluster.quorate("get", "--prefix", "jobs/one/") + cluster.quorate("lease", "list"))


@pytest.mark.parametrize(
    "expression",
    [
        "($f := function($n) { $f($n + 1) }; $f(0))",
        "($f := function($n) { 1 + $f($n + 1) }; $f(0))",
        "($f := function($s) { $f($s & $s) }; $f('x'))",
        "$pad('', 9000000000)",
    ],
)
def test_jsonata_that_never_finishes_or_wants_all_memory_fails_its_execution(api, expression):
    failure = outcome(api, sequence({"Type": "Pass", "Output": f"{{% {expression} %}}"}, QueryLanguage="JSONata"))
    assert failure.startswith("States.QueryEvaluationError")


@pytest.mark.parametrize("parameters", [{"a.$": "$", "b.$": "$"}, {"deeper.$": "$"}], ids=["grows", "nests"])
def test_data_that_grows_or_nests_without_end_fails_its_execution(api, parameters):
    assert outcome(api, loop({"Type": "Pass", "Parameters": parameters})).startswith("States.DataLimitExceeded")


def test_deep_inputs_and_definitions_are_refused(api):
    machine = api.create("plain", sequence({"Type": "Pass"}))
    deep = "[" * 100_000 + "]" * 100_000
    nested = sequence({"Type": "Pass", "Output": "{% " + "(" * 20_000 + "1" + ")" * 20_000 + " %}"}, QueryLanguage="JSONata")
    with pytest.raises(RefusedError, match="Invalid"):
        api.call("StartExecution", stateMachineArn=machine, input=deep)
    for definition in (deep, json.dumps(nested)):
        with pytest.raises(RefusedError, match="Invalid"):
            api.call("CreateStateMachine", name="deep", roleArn=ROLE, definition=definition)


def test_an_execution_is_removed_after_the_time_that_the_configuration_names(binary, folder):
    api = StepFunctions(Cluster(binary, folder, 1, settings='workflows.retention_ms = "3s"').up())
    machine = api.create("plain", sequence({"Type": "Pass"}))
    api.begin(machine, "short")
    until("it expires", lambda: not api.call("ListExecutions", stateMachineArn=machine)["executions"])
