"""A cluster gets a further node and further shards while executions run."""

from __future__ import annotations

import contextlib
import json
import re
import threading
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from rig import Cluster, until

from .states import ARN, StepFunctions, sequence, task, told

#: The head of the shard takes the step after the wait.
JOB = sequence(task("work"), {"Type": "Wait", "Seconds": 1})
HELD = sequence(task("hold"))
#: The nodes of a new shard are chosen by the present heads, which a busy machine should not change.
STEADY = "bounds.failover_min_ms = 2000"


@pytest.fixture
def cluster(binary: str, folder: Any) -> Cluster:
    return Cluster(binary, folder, 4, founders=3, settings=STEADY).up()


def shards(cluster: Cluster, *words: object) -> dict[str, Any]:
    return json.loads(cluster[0].insist("workflow", *(words or ["shards"]), "--output", "json"))


def founders(cluster: Cluster, shard: str) -> list[str]:
    """The nodes with which a shard began, its head first. Its present ones depend on how busy the machine is."""
    return told(cluster, "keyspace", f"keyspace {shard} was created")[0]["message"].split("on nodes ")[1].split(", ")


def names(api: StepFunctions, machine: str, **more: str) -> list[str]:
    listed: list[str] = []
    while True:
        page = api.call("ListExecutions", stateMachineArn=machine, maxResults=20, **more)
        listed += [one["name"] for one in page["executions"]]
        if "nextToken" not in page:
            return listed
        more = {"nextToken": page["nextToken"]}


def release(api: StepFunctions, count: int) -> None:
    for _ in range(count):
        token = api.call("GetActivityTask", activityArn=f"{ARN}:activity:hold")["taskToken"]
        api.call("SendTaskSuccess", taskToken=token, output="1")


def test_a_new_node_takes_executions_and_none_is_lost_or_started_twice(cluster, api):
    job, held = api.create("job", JOB, "work"), api.create("held", HELD, "hold")
    old = [f"old-{number}" for number in range(30)]
    for name in old:
        api.begin(held, name)
    token = api.call("GetActivityTask", activityArn=f"{ARN}:activity:hold")["taskToken"]
    first_page = api.call("ListExecutions", stateMachineArn=held, maxResults=7)
    operations: set[tuple[str, str]] = set()
    api.work("work", lambda operation, data: operations.add((data["name"], operation)), 3)
    started: list[str] = []
    is_over = threading.Event()

    def load() -> None:
        """Three threads, each with a node of its own choice, start every name."""
        with ThreadPoolExecutor(3) as rivals:
            while not is_over.wait(0.02):
                name = str(len(started))
                list(rivals.map(api.begin, [job] * 3, [name] * 3, [{"name": name}] * 3))
                started.append(name)

    def goes_on(count: int) -> None:
        wanted = len(started) + count
        until(f"{count} more executions have started", lambda: len(started) >= wanted)

    new = cluster[3]
    with ThreadPoolExecutor(1) as pool:
        loading = pool.submit(load)
        try:
            goes_on(5)
            new.join()
            new.start()
            until("the new node is in service", lambda: 4 in shards(cluster)["spare_nodes"])
            added = shards(cluster, "reshard")["shards"][3:]
            assert [shard["name"] for shard in added] == ["@workflows-3"]
            members = founders(cluster, "@workflows-3")
            assert (members[0], len(members)) == ("4", 3)
            until("the new shard has executions", lambda: shards(cluster)["shards"][3]["running"] > 0)
            goes_on(10)
            assert len(shards(cluster, "reshard", "--shards", 6)["shards"]) == 6
            goes_on(20)
        finally:
            is_over.set()
        loading.result()

    assert {api.ended(f"{ARN}:execution:job:{name}")["status"] for name in started} == {"SUCCEEDED"}
    assert sorted(names(api, job)) == sorted(started) == sorted(name for name, _ in operations)
    steps = re.search(r"^quorate_workflow_steps_total (\d+)", new.request("GET /metrics").text, re.MULTILINE)
    assert steps and int(steps[1]) > 0

    # What began before the change goes on: a token, a page token, a queue, and the names.
    api.call("SendTaskSuccess", taskToken=token, output="1")
    rest = names(api, held, nextToken=first_page["nextToken"])
    assert sorted([one["name"] for one in first_page["executions"]] + rest) == sorted(old)
    release(api, len(old) - 1)
    for name in old:
        assert new.request("POST /v1/workflows/held/executions", {"name": name}).status == 409

    assert len(shards(cluster, "reshard")["shards"]) == 6
    for count, reason in ((5, "none can be removed"), (65, "at most 64")):
        refused = cluster.attempt("workflow", "reshard", "--shards", count)
        assert refused.returncode != 0 and reason in refused.stderr, refused.stderr


def test_each_node_heads_one_of_the_first_shards(binary, folder):
    cluster = Cluster(binary, folder, 4, settings=STEADY).up()
    StepFunctions(cluster).create("held", HELD)
    assert sorted(founders(cluster, f"@workflows{suffix}")[0] for suffix in ("", "-1", "-2", "-3")) == ["1", "2", "3", "4"]


def test_another_node_completes_the_change_after_the_death_of_the_one_that_began_it(binary, folder):
    cluster = Cluster(binary, folder, 3).up()
    api = StepFunctions(cluster)
    held, all_names = api.create("held", HELD, "hold"), [str(number) for number in range(24)]
    for name in all_names[:12]:
        api.begin(held, name)
    with contextlib.closing(cluster[2].connect()) as connection:
        connection.request("POST", "/v1/workflow-shards", json.dumps({"shards": 5}))
        until("the change has begun", lambda: "@workflows-3" in cluster[0].request("GET /v1/keyspaces").text)
        cluster[2].kill()

    # Only two nodes are left, so the dead one is among the founders of the further shard.
    assert len(shards(cluster, "reshard", "--shards", 6)["shards"]) == 6
    for name in all_names:
        api.begin(held, name)
    assert sorted(names(api, held)) == sorted(all_names)
    until("the new shards have executions", lambda: sum(shard["running"] for shard in shards(cluster)["shards"][3:]) > 0)


def test_a_snapshot_has_the_executions_of_old_and_new_shards(binary, folder):
    cluster = Cluster(binary, folder / "saved", 1).up()
    api = StepFunctions(cluster)
    held, all_names = api.create("held", HELD, "hold"), [str(number) for number in range(24)]
    for count in (1, 2, 3):
        shards(cluster, "reshard", "--shards", count)
        for name in all_names[: 8 * count]:
            api.begin(held, name)
    cluster.quorate("snapshot", "save", folder / "backup.db")
    cluster.kill()

    restored = Cluster(binary, folder / "restored", 1, name=cluster.name)
    restored.quorate("snapshot", "restore", folder / "backup.db", "--config", restored[0].config)
    api = StepFunctions(restored.up())
    executions = [api.begin(held, name) for name in all_names]
    assert sorted(names(api, held)) == sorted(all_names)
    until("each shard has executions", lambda: [shard["running"] > 0 for shard in shards(restored)["shards"]] == [True] * 3)
    release(api, len(all_names))
    assert {api.ended(execution)["status"] for execution in executions} == {"SUCCEEDED"}
