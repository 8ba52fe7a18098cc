"""All that a client has going continues when its node is killed."""

import json

import pytest
from rig import RefusedError, until

from .drivers import LANGUAGES, fails
from .machines import begin, create_with_activity, create_with_signal, end_of

pytestmark = pytest.mark.needs("node", "npm")


def test_each_client_goes_on_when_its_node_is_killed(cluster, start):
    victim, survivor = cluster[0], cluster[1]
    survivor.do("PUT /v1/services/web", {"listen": ["127.0.0.1:7400"]})
    clients = {name: start(name, cluster.endpoints) for name in LANGUAGES}
    leases, tasks = {}, {}
    for name, client in clients.items():
        create_with_activity(survivor, name)
        client.watch_open(key=f"{name}/count")
        client.key_put(key=f"{name}/count", value="0")
        client.lock_acquire(name=f"{name}/lock", duration_ms=10_000)
        leases[name] = client.lease_grant(seconds=10)
        client.lease_put(key=f"{name}/member", value="")
        client.worker_start(name=name)
        if name != "rust":
            client.target_register(service="web", address=f"{name}.test:80", seconds=10)
    create_with_signal(survivor, "waits")
    waiters = {name: start(name, cluster.endpoints) for name in LANGUAGES}
    for name, waiter in waiters.items():
        waiter.workflow_start(workflow="waits", name=name, payload={})
        waiter.begin("workflow_result", workflow="waits", name=name)
    for name in clients:
        tasks[name] = begin(survivor, name, note=f"{name}/note", sleep_ms=1500, echo="before")
    for name in clients:
        until("the task has begun", lambda name=name: survivor.request(f"GET /v1/kv/{name}/note").status == 200)

    for name, client in clients.items():
        client.begin("key_put", key=f"{name}/count", value="1")
    victim.kill()

    for name, client in clients.items():
        client.finish()
        client.key_put(key=f"{name}/count", value="2")
        assert [client.watch_next(key=f"{name}/count")[1] for _ in range(3)] == ["0", "1", "2"]
        client.lock_confirm(name=f"{name}/lock")
        client.lock_put(name=f"{name}/lock", key=f"{name}/report", value="")
        assert client.key_entry(key=f"{name}/member")["lease"] == leases[name]
        assert json.loads(end_of(survivor, tasks[name])["output"])["echo"] == "before"
        later = until("an execution starts", lambda name=name: begin(survivor, name, echo="after"), despite=(RefusedError,))
        assert json.loads(end_of(survivor, later)["output"])["echo"] == "after"
        client.workflow_signal(workflow="waits", name=name, signal="go", payload=7)
        assert waiters[name].finish() == 7
    for count, name in enumerate(("python", "typescript")):
        assert len(survivor.do("GET /v1/services/web").json()["targets"]) == 2 - count
        clients[name].target_leave()


def test_a_lock_ends_at_its_holder_when_no_node_is_left(node, start):
    clients = {name: start(name, node.address) for name in LANGUAGES}
    for name, client in clients.items():
        client.lock_acquire(name=name, duration_ms=1500)
    node.kill()
    for name, client in clients.items():
        client.lock_await_loss(name=name)
        assert client.lock_times(name=name)[1] == 0
        with fails("Unreachable"):
            client.key_put(key="a", value="1")
