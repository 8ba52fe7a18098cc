"""The worker of each client, and its handles of executions."""

import json
import sys
from pathlib import Path

import pytest
from rig import ROOT, Process, until

from .drivers import fails
from .machines import begin, create_with_activity, create_with_signal, end_of

pytestmark = pytest.mark.needs("node", "npm")


def until_noted(node, key, word):
    until(f"{key} is {word}", lambda: node.request(f"GET /v1/kv/{key}").text == word)


def test_a_worker_reports_results_and_each_kind_of_failure(client, shared, name):
    create_with_activity(shared, name)
    client.worker_start(name=name)
    echoes = [*range(10), 2**63 + 1, 0.1, "ü\U0001f600", {"a": [None]}]
    succeeding = [begin(shared, name, echo=echo) for echo in echoes]
    failing = [begin(shared, name, end=end) for end in ("refuse", "crash", "overflow")]
    outputs = [json.loads(end_of(shared, execution)["output"]) for execution in succeeding]
    assert [output["echo"] for output in outputs] == echoes
    assert len({output["operation_id"] for output in outputs}) == len(echoes)
    failures = [end_of(shared, execution) for execution in failing]
    assert [failure["error"] for failure in failures] == ["Declined", "Quorate.Unknown", "Quorate.Worker.InvalidOutput"]
    assert failures[0]["cause"] == "as asked"


def test_a_function_hears_that_its_execution_was_stopped(client, shared, name):
    create_with_activity(shared, name)
    client.worker_start(name=name)
    execution = begin(shared, name, note=name, sleep_ms=600_000)
    until_noted(shared, name, "begun")
    shared.do(f"POST {execution}/stop", {})
    until_noted(shared, name, "cancelled")


def test_a_worker_that_stops_keeps_its_task_alive_and_finishes_it(client, shared, name):
    create_with_activity(shared, name, HeartbeatSeconds=2)
    client.worker_start(name=name)
    execution = begin(shared, name, note=name, sleep_ms=2800)
    until_noted(shared, name, "begun")
    client.worker_stop()
    assert shared.do(f"GET {execution}").json()["status"] == "SUCCEEDED"


def test_a_start_and_a_signal_count_once_also_after_the_end(client, shared, name):
    create_with_signal(shared, name)
    it = {"workflow": name, "name": "first"}
    for _ in range(2):
        assert client.workflow_start(**it, payload={"a": 1, "b": 2}) == "first"
        client.workflow_signal(**it, signal="note", payload=1, id="ticket")
    client.workflow_signal(**it, signal="note", payload=1)
    assert client.workflow_describe(**it) == {"status": "RUNNING", "unread": ["note", "note"], "state": None}
    for _ in range(2):
        client.workflow_signal(**it, signal="go", payload="7", id="last")
        assert client.workflow_result(**it) == "7"
    assert client.workflow_start(**it, payload={"b": 2, "a": 1}) == "first"
    with fails("Refused", 409):
        client.workflow_start(**it, payload={"a": 2})
    with fails("Refused", 409):
        client.workflow_signal(**it, signal="go", payload=1)


def test_an_execution_that_is_stopped_or_missing_has_no_result(client, shared, name):
    create_with_signal(shared, name)
    it = {"workflow": name, "name": client.workflow_start(workflow=name, payload=None)}
    for _ in range(2):
        client.workflow_stop(**it, cause="enough")
    with fails("ExecutionFailed"):
        client.workflow_result(**it)
    assert client.workflow_describe(**it)["status"] == "ABORTED"
    with fails("Refused", 404):
        client.workflow_result(workflow=name, name="missing")


def test_a_start_has_labels_and_a_priority(client, shared, name):
    create_with_signal(shared, name)
    client.workflow_start(workflow=name, name="urgent", payload={}, labels={"customer": "7"}, priority=-3)
    described = json.loads(shared.request(f"GET /v1/executions/{name}:urgent").text)
    assert (described["labels"], described["priority"]) == ({"customer": "7"}, -3)


def test_a_handle_reads_the_state_of_a_workflow_that_is_code(client, shared, folder, name):
    environment = {"QUORATE_ENDPOINTS": shared.address, "PYTHONPATH": str(ROOT / "clients/python")}
    app = Process(folder / "app.log").spawn(sys.executable, Path(__file__).with_name("adder.py"), name, environment=environment)
    app.wait_until("the workflow is registered", lambda: shared.request(f"GET /v1/workflows/{name}").status == 200)
    it = {"workflow": name, "name": client.workflow_start(workflow=name, payload=2)}
    assert until("it shows a state", lambda: client.workflow_describe(**it)["state"]) == {"first": 2}
    client.workflow_signal(**it, signal="second", payload=3)
    assert client.workflow_result(**it) == 5
