"""No execution ends half done or waits for ever without a word: pivots, undos that cannot end, and the order of `SERIAL`."""

from __future__ import annotations

import json

import pytest
from rig import Cluster, until

from .states import ARN, sequence, task, told


@pytest.fixture(scope="module")
def cluster(binary, module_folder):
    cluster = Cluster(binary, module_folder, 1, settings="[workflows]\nstuck_after_ms = 1500").up()
    until("the cluster has the level", lambda: cluster[0].metric("quorate_feature_level") >= 15)
    return cluster


def undo(activity, **fields):
    return {"Resource": f"{ARN}:activity:{activity}", **fields}


def take(api, activity):
    """A task that its worker has confirmed."""
    taken = api.call("GetActivityTask", activityArn=f"{ARN}:activity:{activity}")
    api.call("SendTaskHeartbeat", taskToken=taken["taskToken"])
    return taken


def succeed(api, activity, output="{}"):
    taken = take(api, activity)
    api.call("SendTaskSuccess", taskToken=taken["taskToken"], output=output)
    return taken


def listed(cluster, status, execution):
    rows = cluster[0].do(f"GET /v1/executions?status={status}").json()["executions"]
    return next((row for row in rows if row["executionArn"] == execution), None)


def test_a_pivot_that_is_found_to_have_succeeded_is_followed_by_the_later_steps(api):
    definition = sequence(task("a-pay", Compensate=undo("a-refund")), task("a-ship", Pivot=True, TimeoutSeconds=2), task("a-tell"))
    execution = api.begin(api.create("a", definition, "a-pay", "a-refund", "a-ship", "a-tell"), "first")
    succeed(api, "a-pay")
    lost = take(api, "a-ship")
    assert succeed(api, "a-ship", '{"parcel": 7}')["operationId"] == lost["operationId"]
    assert json.loads(succeed(api, "a-tell")["input"]) == {"parcel": 7}
    assert api.ended(execution)["status"] == "SUCCEEDED"


def test_a_failure_after_the_pivot_parks_without_logging_data_and_a_redrive_goes_on(api, cluster):
    definition = sequence(task("b-ship", Pivot=True), task("b-tell"))
    execution = api.begin(api.create("b", definition, "b-ship", "b-tell"), "first", {"card": "secret-card"})
    succeed(api, "b-ship")
    api.call("SendTaskFailure", taskToken=take(api, "b-tell")["taskToken"], error="Mail.Down", cause="secret-card")
    assert "past its pivot" in until("it parks", lambda: listed(cluster, "parked", execution))["compensation"]["reason"]
    told(cluster, "compensation.parked", "b:first")
    api.call("RedriveExecution", executionArn=execution)
    succeed(api, "b-tell")
    assert api.ended(execution)["status"] == "SUCCEEDED" and "secret-card" not in cluster[0].said()


def test_an_undo_whose_activity_does_not_exist_parks(api, cluster):
    execution = api.begin(api.create("c", sequence(task("c-pay", Compensate=undo("c-absent")), {"Type": "Fail"}), "c-pay"), "first")
    succeed(api, "c-pay")
    assert "c-absent" in until("it parks", lambda: listed(cluster, "parked", execution))["compensation"]["reason"]


@pytest.mark.parametrize("where", ["step", "undo"])
def test_an_undo_is_offered_again_when_its_heartbeats_end(api, where):
    beats = {"HeartbeatSeconds": 2}
    step = task(f"{where}-pay", Compensate=undo(f"{where}-refund", **(beats if where == "undo" else {})), **(beats if where == "step" else {}))
    execution = api.begin(api.create(where, sequence(step, {"Type": "Fail"}), f"{where}-pay", f"{where}-refund"), "first")
    succeed(api, f"{where}-pay")
    assert take(api, f"{where}-refund")["operationId"] == succeed(api, f"{where}-refund")["operationId"]
    assert api.ended(execution)["compensation"]["status"] == "COMPLETED"


def test_an_undo_without_heartbeats_whose_worker_has_died_is_listed(api, cluster):
    execution = api.begin(api.create("g", sequence(task("g-pay", Compensate=undo("g-refund")), {"Type": "Fail"}), "g-pay", "g-refund"), "first")
    succeed(api, "g-pay")
    take(api, "g-refund")
    until("it is stuck", lambda: "no heartbeats" in str(listed(cluster, "stuck", execution)), 30)


def test_what_makes_no_progress_is_listed_until_it_does(api, cluster):
    asleep = api.begin(api.create("nap", sequence({"Type": "Wait", "Seconds": 600})), "first")
    execution = api.begin(api.create("d", sequence(task("d-pack")), "d-pack"), "first")
    reason = until("it is stuck", lambda: listed(cluster, "stuck", execution))["stuck"]["reason"]
    assert "waits for a worker" in reason and "d-pack" in reason and not listed(cluster, "stuck", asleep)
    told(cluster, "execution.stuck", "d:first")
    assert reason in cluster.quorate("workflow", "list", "--status", "stuck")
    assert cluster[0].metric("quorate_workflow_executions_stuck") >= 1 and cluster[0].do("GET /v1/status").json()["stuck_executions"] >= 1
    succeed(api, "d-pack")
    until("it is listed no more", lambda: not listed(cluster, "stuck", execution))


def test_serial_operations_begin_in_the_order_of_their_arrival(api, cluster):
    machine = api.create("e", sequence(task("e-book", Affects=["account/1"], Combines={"account/*": "SERIAL"})), "e-book")
    api.begin(machine, "first", {"n": "first"})
    first = take(api, "e-book")
    for number in range(8):
        execution = api.begin(machine, str(number), {"n": number})
        until("it waits", lambda execution=execution: listed(cluster, "stuck", execution))
    api.call("StopExecution", executionArn=f"{ARN}:execution:e:3")
    api.call("SendTaskSuccess", taskToken=first["taskToken"], output="{}")
    assert [json.loads(succeed(api, "e-book")["input"])["n"] for _ in range(7)] == [0, 1, 2, 4, 5, 6, 7]


def test_an_execution_passes_those_that_wait_for_it(api, cluster):
    step = task("f-book", Affects=["account/2"], Combines={"account/*": "SERIAL"}, Compensate=undo("f-cancel"))
    machine = api.create("f", sequence(step, step), "f-book", "f-cancel")
    first = api.begin(machine, "first")
    taken = take(api, "f-book")
    second = api.begin(machine, "second")
    until("it waits", lambda: listed(cluster, "stuck", second))
    api.call("SendTaskSuccess", taskToken=taken["taskToken"], output="{}")
    for _ in range(3):
        succeed(api, "f-book")
    assert [api.ended(it)["status"] for it in (first, second)] == ["SUCCEEDED"] * 2
