"""The commands of workflows at a node of an earlier release, which has no workflows in `/v1`; the lists of executions that it has stored."""

import json
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

import pytest
from rig import HOST, Cluster, attempt, until
from rig.programs import release
from workflows.states import StepFunctions, sequence, task

pytestmark = pytest.mark.long


@contextmanager
def slow_way_to(address):
    """Yields the address of a relay, through which a long body is still under way when the node has read the head."""
    host, port = address.rsplit(":", 1)

    def copy(source, target, pause):
        with suppress(OSError):
            while data := source.recv(16384):
                target.sendall(data)
                time.sleep(pause)
        with suppress(OSError):
            target.shutdown(socket.SHUT_WR)

    def relay(client):
        with client, socket.create_connection((host, int(port))) as node:
            threading.Thread(target=copy, args=(client, node, 0.005), daemon=True).start()
            copy(node, client, 0)

    def serve(listener):
        with suppress(OSError):
            while True:
                threading.Thread(target=relay, args=(listener.accept()[0],), daemon=True).start()

    with socket.create_server((HOST, 0)) as listener:
        threading.Thread(target=serve, args=(listener,), daemon=True).start()
        yield f"{HOST}:{listener.getsockname()[1]}"


def test_the_commands_work_at_a_node_of_the_previous_release(binary, folder):
    [node] = Cluster(release("943fda6"), folder, 1).up()

    def workflow(*words, status=0, address=node.address, **options):
        done = attempt(binary, "workflow", *words, "--endpoints", address, **options)
        assert done.returncode == status, done
        return done.stdout + done.stderr

    until("the node has workflows", lambda: (node.metric("quorate_feature_level") or 0) >= 4)
    assert "created order" in workflow("create", "order", "-", input=json.dumps(sequence(task("pack"))))
    workflow("start", "order", "--name", "first")
    assert "pack · active" in workflow("graph", "order:first")
    assert "is ABORTED" in workflow("stop", "order:first")
    assert "ExecutionAborted" in workflow("history", "order:first")
    workflow("redrive", "order:first")
    assert "order:first" in workflow("list", "order", "--status", "running")
    assert "starts next" in workflow("schedule", "create", "order", "daily", "--every", "24h")
    assert "ExecutionDoesNotExist" in workflow("show", "order:second", status=1)
    for words in (("list", "order", "--name", "other"), ("count",), ("queues",)):
        assert "earlier release" in workflow(*words, status=1)
    worked = attempt(binary, "worker", "pack", "--count", 1, "--endpoints", node.address, "--", "cat")
    assert "succeeded" in worked.stdout + worked.stderr, worked
    assert "ActivityDoesNotExist" in attempt(binary, "worker", "missing", "--endpoints", node.address, "--", "cat").stderr
    assert "deleted" in workflow("delete", "order")

    workflow("create", "quick", "-", "--express", input=json.dumps(sequence({"Type": "Succeed"})))
    with slow_way_to(node.address) as slow:
        for _ in range(5):
            workflow("start", "quick", "-", address=slow, input=json.dumps("x" * 250_000))


def test_old_executions_are_listed_and_counted_before_while_and_after_they_get_indexes(binary, folder):
    cluster = Cluster(release("ac2646b"), folder).up()
    api = StepFunctions(cluster)
    states = {"FAILED": {"Type": "Fail"}, "RUNNING": task("pack"), "SUCCEEDED": {"Type": "Succeed"}}
    choices = [{"Variable": "$.end", "StringEquals": status, "Next": status} for status in states]
    ends = {**states, "RUNNING": {**states["RUNNING"], "End": True}}
    machine = api.create("order", {"StartAt": "Ask", "States": {"Ask": {"Type": "Choice", "Choices": choices}, **ends}}, "pack")
    statuses = {f"job-{at}": ["RUNNING", "FAILED", "FAILED", *["SUCCEEDED"] * 47][at % 50] for at in range(1500)}
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda name: api.begin(machine, name, {"end": statuses[name]}), statuses))
    large = api.begin(machine, "large", {"end": "SUCCEEDED", "text": "x" * 100_000})
    statuses["large"] = "SUCCEEDED"
    before = api.ended(large), api.history(large)
    token = api.call("GetActivityTask", activityArn=states["RUNNING"]["Resource"])["taskToken"]

    def listed(operation="ListExecutions", **filters):
        found, more = [], {}
        while True:
            page = api.call(operation, stateMachineArn=machine, maxResults=400, **filters, **more)
            found += [(one["name"], one["status"]) for one in page["executions"]]
            if not page.get("nextToken"):
                return sorted(found)
            more = {"nextToken": page["nextToken"]}

    def counted():
        [only] = api.call("Quorate.CountExecutions")["stateMachines"]
        return only["counts"]

    def look():
        """Returns whether each shard had its indexes before."""
        said = "".join(node.said() for node in cluster)
        assert listed() == sorted(statuses.items())
        assert listed(statusFilter="FAILED") == sorted(one for one in statuses.items() if one[1] == "FAILED")
        assert listed("Quorate.FindExecutions", namePrefix="job-14") == sorted(one for one in statuses.items() if one[0].startswith("job-14"))
        assert counted() == {status: list(statuses.values()).count(status) for status in states}
        return all(f"executions of shard {index} of the workflows" in said for index in range(3))

    for node in cluster:
        assert listed() == sorted(statuses.items())
        node.stop()
        node.binary = binary
        node.restart()
    until("each shard has its indexes", look)
    assert before[0].items() <= api.ended(large).items() and before[1] == api.history(large)
    api.call("SendTaskSuccess", taskToken=token, output="1")
    assert len(listed(statusFilter="RUNNING")) == counted()["RUNNING"] == 29
