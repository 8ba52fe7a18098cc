"""What a stop, a crash or a stall of a node does to the calls and timeouts of tasks."""

from __future__ import annotations

import base64
import json
import signal
import threading
import time

import pytest
from rig import Cluster, until

from .callee import Callee, Handler
from .states import ARN, StepFunctions, sequence, task

CHARGE = {"Type": "Task", "Resource": "arn:aws:lambda:us-east-1:000000000000:function:charge"}


class Slow(Handler):
    """Answers when the test lets it."""

    def answer(self, body: bytes, repetition: int) -> None:
        self.server.contexts.append(json.loads(base64.b64decode(self.headers["X-Amz-Client-Context"])))
        self.server.may_answer.wait()
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"{}")


@pytest.fixture
def callee():
    with Callee(Slow) as callee:
        callee.contexts, callee.may_answer = [], threading.Event()
        yield callee
        callee.may_answer.set()


def calling(binary, folder, callee, nodes=1, executions=1, settings="", **fields):
    """A cluster whose executions all wait for the function."""
    cluster = Cluster(binary, folder, nodes, settings=callee.settings + settings).up()
    until("the cluster has the level", lambda: all(node.metric("quorate_feature_level") >= 15 for node in cluster))
    api = StepFunctions(cluster)
    machine = api.create("pay", sequence({**CHARGE, **fields}))
    begun = [api.begin(machine, f"n{number}") for number in range(executions)]
    until("all are called", lambda: len(callee.requests) == executions)
    return cluster, api, begun


def starts(api, execution):
    return sum(event["type"] == "LambdaFunctionStarted" for event in api.history(execution))


@pytest.mark.parametrize("nodes", [1, 3])
def test_a_planned_restart_runs_no_function_twice(binary, folder, callee, nodes):
    cluster, api, begun = calling(binary, folder, callee, nodes, executions=12)
    node = cluster[cluster[0].do("GET /v1/workflow-shards").json()["shards"][0]["nodes"][0] - 1]
    node.signal(signal.SIGTERM)
    if nodes > 1:
        quick = api.create("quick", sequence({"Type": "Wait", "Seconds": 1}))
        assert {api.ended(api.begin(quick, f"n{number}"))["status"] for number in range(4)} == {"SUCCEEDED"}, "others take new work"
    time.sleep(3)  # longer than a head waits for one that has crashed
    callee.may_answer.set()
    assert node.exit_status() == 0
    node.start()
    assert [(api.ended(it)["status"], starts(api, it)) for it in begun] == [("SUCCEEDED", 1)] * 12
    assert len(callee.requests) == 12


@pytest.mark.parametrize("how", [signal.SIGKILL, signal.SIGTERM], ids=["crash", "end of the grace"])
def test_a_repeated_call_is_in_the_history_and_has_the_same_id(binary, folder, callee, how):
    cluster, api, [execution] = calling(binary, folder, callee, settings="stop_grace_ms = 200")
    cluster[0].signal(how)
    cluster[0].exit_status(10)
    cluster[0].start()
    until("it is called again", lambda: len(callee.contexts) == 2)
    callee.may_answer.set()
    assert (api.ended(execution)["status"], starts(api, execution)) == ("SUCCEEDED", 2)
    assert [context["custom"]["operationId"] for context in callee.contexts] == callee.keys == callee.keys[:1] * 2


@pytest.mark.parametrize(("retry", "status", "calls"), [([], "FAILED", 1), ([{"ErrorEquals": ["Quorate.Interrupted"]}], "SUCCEEDED", 2)])
def test_only_its_retry_repeats_a_task_that_runs_at_most_once(binary, folder, callee, retry, status, calls):
    cluster, api, [execution] = calling(binary, folder, callee, AtMostOnce=True, Retry=retry)
    cluster[0].kill()
    callee.may_answer.set()
    cluster[0].start()
    ended = api.ended(execution)
    assert (ended["status"], ended.get("error"), len(callee.requests)) == (status, None if retry else "Quorate.Interrupted", calls)


def test_a_stall_of_the_node_times_out_neither_a_call_nor_a_worker(binary, folder, callee):
    cluster, api, [called] = calling(binary, folder, callee, TimeoutSeconds=8)
    worked = api.begin(api.create("pack", sequence(task("pack", HeartbeatSeconds=4)), "pack"), "first")
    token = api.call("GetActivityTask", activityArn=f"{ARN}:activity:pack")["taskToken"]
    api.call("SendTaskHeartbeat", taskToken=token)
    with cluster[0].paused():
        callee.may_answer.set()
        time.sleep(9)
    time.sleep(0.5)
    api.call("SendTaskSuccess", taskToken=token, output="1")
    assert [api.ended(it)["status"] for it in (called, worked)] == ["SUCCEEDED"] * 2
