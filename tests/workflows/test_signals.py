"""The inbox of an execution: a signal is kept until a task waits for it, and counts once."""

from __future__ import annotations

import json

import pytest
from rig import Cluster, RefusedError, until

from .states import ARN, sequence, task


def wait_for(name, **fields):
    return task("quorate:waitForSignal", Parameters={"Name": name}, **fields)


@pytest.fixture(scope="module")
def cluster(binary, module_folder):
    return Cluster(binary, module_folder).up()


def described(cluster, execution):
    return cluster[0].do(f"GET /v1/executions/{execution}").json()


def output(api, execution):
    return json.loads(api.ended(execution)["output"])


def test_signals_that_come_early_outlive_all_nodes_and_are_taken_once_in_order(api, cluster):
    waits = [wait_for("go", ResultPath=None), wait_for("vote", ResultPath="$.first"), wait_for("vote", ResultPath="$.second")]
    execution = api.begin(api.create("votes", sequence(*waits)), "run")
    cluster.quorate("workflow", "signal", "votes:run", "vote", "12345678901234567890.5", "--id", "a")
    cluster.kill()
    cluster.up()
    assert "before" in cluster.quorate("workflow", "signal", "votes:run", "vote", "1", "--id", "a")
    assert cluster[1].do("POST /v1/executions/votes:run/signals", {"name": "vote", "payload": {"b": 2}, "id": "b"}).json() == {"repeated": False}
    shown = described(cluster, "votes:run")
    assert (shown["unreadSignals"], shown["waits"]) == (["vote", "vote"], [{"state": "S0", "signal": "go"}])
    cluster.quorate("workflow", "signal", "votes:run", "go")
    assert api.ended(execution)["output"] == '{"first":12345678901234567890.5,"second":{"b":2}}'
    assert api.call("Quorate.SignalExecution", executionArn=execution, name="vote", id="b") == {"repeated": True}
    with pytest.raises(RefusedError, match="ExecutionNotRunning"):
        api.call("Quorate.SignalExecution", executionArn=execution, name="vote", id="c")


def test_a_start_with_a_signal_starts_the_execution_or_signals_the_one_that_runs(api, cluster):
    api.create("cart", sequence(wait_for("add", ResultPath="$.first"), wait_for("add", ResultPath="$.second")))
    for item in ("1", "2"):
        cluster.quorate("workflow", "start", "cart", "--name", "ada", "--signal", f"add={item}")
    assert output(api, f"{ARN}:execution:cart:ada") == {"first": 1, "second": 2}


def test_a_task_signals_another_execution(api):
    waiting = api.begin(api.create("listener", sequence(wait_for("done"))), "run")
    send = task("quorate:sendSignal", Parameters={"ExecutionArn": "listener:run", "Name": "done", "Payload.$": "$"})
    sender = api.create("sender", sequence(send))
    assert api.ended(api.begin(sender, "first", {"n": 7}))["status"] == "SUCCEEDED"
    assert output(api, waiting) == {"n": 7}
    assert "ExecutionNotRunning" in api.ended(api.begin(sender, "late"))["error"]


def test_a_misspelled_parameter_is_refused_before_the_task_runs(api):
    with pytest.raises(RefusedError, match="Did you mean 'Name'"):
        api.create("misspelled", sequence(task("quorate:waitForSignal", Parameters={"name": "go"})))


def test_a_wait_that_has_timed_out_takes_no_later_signal(api, cluster):
    impatient = wait_for("answer", TimeoutSeconds=1, Catch=[{"ErrorEquals": ["States.Timeout"], "Next": "S1"}])
    execution = api.begin(api.create("impatient", sequence(impatient, wait_for("go"), wait_for("answer"))), "run")
    until("the first wait ends", lambda: described(cluster, execution)["waits"][0]["state"] == "S1")
    for name in ("answer", "go"):
        api.call("Quorate.SignalExecution", executionArn=execution, name=name, payload=json.dumps(name))
    assert output(api, execution) == "answer"


def test_a_full_inbox_refuses_a_signal_unless_a_task_waits_for_it(api):
    execution = api.begin(api.create("full", sequence(wait_for("go"))), "run")
    long = json.dumps("x" * 250_000)
    for _ in range(4):
        api.call("Quorate.SignalExecution", executionArn=execution, name="other", payload=long)
    with pytest.raises(RefusedError, match="ServiceQuotaExceededException.*inbox"):
        api.call("Quorate.SignalExecution", executionArn=execution, name="other", payload=long)
    with pytest.raises(RefusedError, match="ValidationException.*JSON"):
        api.call("Quorate.SignalExecution", executionArn=execution, name="go", payload="{")
    api.call("Quorate.SignalExecution", executionArn=execution, name="go", payload=long)
    assert api.ended(execution)["output"] == long
