"""Limits on machines and activities, priorities, and how machines share the places for calls."""

from __future__ import annotations

import json
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from rig import PATIENCE_S, Cluster, RefusedError, until

from .callee import Callee, Handler
from .states import ARN, StepFunctions, sequence, task


class Functions(Callee):
    """The function `slow` answers only when `opened` is set."""

    request_queue_size = 1024

    def __init__(self):
        self.opened = threading.Event()
        super().__init__(Function)


class Function(Handler):
    def answer(self, body, repetition):
        if "slow" in self.path:
            self.server.opened.wait(PATIENCE_S)
        self.send_response(200)
        self.end_headers()
        self.wfile.write(body)


@pytest.fixture(scope="module")
def cluster(binary, module_folder):
    return Cluster(binary, module_folder).up()


def limit(cluster, *words):
    cluster.quorate("workflow", "limit", *words)


def load_is(cluster, subject, running, waiting):
    def is_reached():
        policy = cluster[0].request(f"GET /v1/{subject}/policy")
        return policy.status == 200 and (policy.json()["running"], policy.json()["waiting"]) == (running, waiting)

    until(f"{running} run and {waiting} wait", is_reached)


def claim(api, activity):
    claimed = until("a task comes", lambda: [one for one in [api.call("GetActivityTask", activityArn=f"{ARN}:activity:{activity}")] if one.get("taskToken")])[0]
    return json.loads(claimed["input"]), claimed["taskToken"]


def finish(api, token):
    api.call("SendTaskSuccess", taskToken=token, output="{}")


def test_executions_wait_by_priority_and_age_and_a_stop_frees_a_place(api, cluster):
    api.create("single", sequence(task("single")), "single")
    limit(cluster, "single", "--concurrency", 0)
    for name, priority in (("old", 0), ("lazy", -5), ("new", 0), ("gone", 9), ("urgent", 5)):
        cluster.quorate("workflow", "start", "single", json.dumps(name), "--name", name, "--priority", priority)
    assert cluster[0].do("GET /v1/executions/single:old").json()["waitsForLimit"]
    cluster.quorate("workflow", "stop", "single:gone")
    load_is(cluster, "workflows/single", 0, 4)
    limit(cluster, "single", "--concurrency", 1)
    assert claim(api, "single")[0] == "urgent"
    cluster.quorate("workflow", "stop", "single:urgent")
    for expected in ("old", "new", "lazy"):
        name, token = claim(api, "single")
        assert name == expected
        finish(api, token)
    load_is(cluster, "workflows/single", 0, 0)


def test_a_busy_key_holds_up_no_other_and_without_the_limit_all_pass(api, cluster):
    machine = api.create("keyed", sequence(task("keyed")), "keyed")
    limit(cluster, "keyed", "--key", "$.customer", "--key-concurrency", 1)
    for number, customer in enumerate("aaab"):
        api.begin(machine, str(number), {"customer": customer})
    assert {claim(api, "keyed")[0]["customer"] for _ in range(2)} == {"a", "b"}
    load_is(cluster, "workflows/keyed", 2, 2)
    limit(cluster, "keyed", "--remove")
    assert [claim(api, "keyed")[0]["customer"] for _ in range(2)] == ["a", "a"]


def test_a_key_that_is_added_later_counts_for_those_that_wait(api, cluster):
    machine = api.create("tamed", sequence(task("tamed")), "tamed")
    limit(cluster, "tamed", "--concurrency", 0)
    for number, customer in enumerate("aaabc"):
        api.begin(machine, str(number), {"customer": customer})
    limit(cluster, "tamed", "--key", "$.customer", "--key-concurrency", 1)
    assert sorted(claim(api, "tamed")[0]["customer"] for _ in range(3)) == ["a", "b", "c"]
    load_is(cluster, "workflows/tamed", 3, 2)


def test_the_limit_of_an_activity_holds_for_all_machines_while_each_node_is_killed(api, cluster):
    machines = [api.create(name, sequence(task("scarce"), task("scarce")), "scarce") for name in ("one", "other")]
    limit(cluster, "--activity", "scarce", "--concurrency", 3)
    executions = [api.begin(machine, str(number)) for number in range(6) for machine in machines]
    load_is(cluster, "activities/scarce", 3, 9)
    held = [claim(api, "scarce")[1] for _ in range(3)]
    for node in cluster:
        node.restart()
        load_is(cluster, "activities/scarce", 3, 9)
        finish(api, held.pop(0))
        held.append(claim(api, "scarce")[1])
        assert sum(any(event["type"] == "ActivityStarted" for event in api.history(it)[-1:]) for it in executions) == 3
    for token in held:
        finish(api, token)
    api.work("scarce", lambda *_: {}, 4)
    assert {api.ended(it)["status"] for it in executions} == {"SUCCEEDED"}


def test_no_period_has_more_starts_than_the_rate(api, cluster):
    machine = api.create("paced", sequence({"Type": "Pass"}))
    limit(cluster, "paced", "--rate", 4)
    executions = [api.begin(machine, str(number)) for number in range(12)]
    times = sorted(api.ended(it)["stopDate"] for it in executions)
    assert all(later - earlier >= 0.999 for earlier, later in zip(times, times[4:])), times


def test_a_wrong_limit_says_what_is_wrong(api):
    machine = api.create("wrong", sequence({"Type": "Pass"}))
    for wrong in ({"keyConcurrency": 1}, {"key": "customer", "keyConcurrency": 1}, {"concurrency": -1}):
        with pytest.raises(RefusedError, match="ValidationException"):
            api.call("Quorate.PutLimit", resourceArn=machine, **wrong)


def test_slow_functions_take_no_place_from_another_machine_and_their_wait_is_no_timeout(binary, folder):
    with Functions() as functions, StepFunctions(Cluster(binary, folder, 1, settings=functions.settings).up()) as api:
        busy, quick = (
            api.create(name, sequence(task("lambda:invoke", Parameters={"FunctionName": function})))
            for name, function in (("busy", "slow"), ("quick", "quick"))
        )
        with ThreadPoolExecutor(8) as pool:
            executions = list(pool.map(lambda number: api.begin(busy, str(number)), range(600)))
        until("the machine has its share", lambda: len(functions.requests) == 256)
        assert api.ended(api.begin(quick, "run"))["status"] == "SUCCEEDED"

        hurried = sequence(task("lambda:invoke", Parameters={"FunctionName": "quick"}, TimeoutSeconds=2))
        api.call("UpdateStateMachine", stateMachineArn=busy, definition=json.dumps(hurried))
        executions.append(api.begin(busy, "hurried"))
        begun = time.monotonic()
        until("it has waited longer than its timeout", lambda: time.monotonic() > begun + 3)
        assert len(functions.requests) == 257
        functions.opened.set()
        assert {api.ended(it)["status"] for it in executions} == {"SUCCEEDED"}
