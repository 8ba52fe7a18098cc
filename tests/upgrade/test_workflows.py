"""The commands of workflows at a node of the previous release, which has no workflows in `/v1`."""

import json
import socket
import threading
import time
from contextlib import contextmanager, suppress

import pytest
from rig import HOST, Cluster, attempt, until
from rig.programs import release
from workflows.states import sequence, task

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
