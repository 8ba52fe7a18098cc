"""The healthy nodes go on while one machine or link half fails. These are a few rows of `bench/gray`, which has the strict times."""

import contextlib
import itertools
import json
import os
import re
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from rig import Cluster, Network, Process, b64, until
from rig.disks import Disk, Syncs
from rig.network import between
from workflows.states import ARN, ROLE

from .gray.rows import ROWS
from .gray.trial import perform

pytestmark = [pytest.mark.root, pytest.mark.needs("nft")]

FAULT_S = 6
#: What a busy machine keeps. A link flaps for 3 s at a time, and a node that does not get over another fault pauses for all of it.
PAUSE_S_MAX, HANGING_PAUSE_S_MAX = 2, 4


@pytest.mark.parametrize(
    ("row", "system", "pause_s_max"),
    [
        ("flap-mt", "chain", PAUSE_S_MAX),
        ("large-t", "chain", PAUSE_S_MAX),
        ("full-m", "chain", PAUSE_S_MAX),
        ("five-reaches-one", "chain", PAUSE_S_MAX),
        ("hang-h", "consensus", HANGING_PAUSE_S_MAX),
        ("rolling", "chain", PAUSE_S_MAX),
    ],
)
def test_healthy_nodes_answer_and_no_lock_or_outcome_is_lost(binary, folder, row, system, pause_s_max):
    Process(folder / "clients.log")  # a failed test keeps the log of each process
    outcome = perform(ROWS[row], system, binary, folder, FAULT_S)
    assert not outcome.breaches(pause_s_max), outcome


def test_a_node_without_a_keyspace_turns_away_from_the_member_whose_disk_hangs(binary, folder):
    """That member is in no chain, so no swami judges it."""
    cluster, syncs = Cluster(binary, folder, 4), Syncs(folder / "syncs")
    asked, *_, ill = cluster
    ill.prefix += syncs.prefix
    cluster.up()
    asked.insist("chain", "resize", 3)
    until("it is a spare", lambda: all(member["node"] != ill.number for member in asked.do("GET /v1/chains").json()["chains"][0]["members"]))
    asked.insist("keyspace", "create", "far", "--prefix", "far/", "--replication", "consensus", "--on", "4,2,3")
    asked.insist("put", "far/a", "before")
    watch = Process(folder / "watch.log").spawn(binary, "--endpoints", asked.address, "watch", "far/a", "--rev", 1)
    watch.says("before")
    with syncs.hanging():
        asked.do("PUT /v1/kv/far/a", "during", timeout=HANGING_PAUSE_S_MAX)
        assert asked.do("GET /v1/kv/far/a", timeout=HANGING_PAUSE_S_MAX).text == "during"
        watch.says("during")


def test_a_node_answers_while_it_waits_to_save_a_decision(binary, folder):
    """Only node 1 votes, so a decision costs the ill node nothing but the syncs of the file in which it notes the decision."""
    cluster, syncs = Cluster(binary, folder, 3, settings="system = [1]\nbounds.failover_min_ms = 2000"), Syncs(folder / "syncs")
    asked, _, ill = cluster
    ill.prefix += syncs.prefix
    cluster.up()

    def is_saving():
        """The save of an earlier decision may hang in its last step, for which it has opened the folder."""
        is_folder_open = any(os.path.realpath(file) == str(ill.data.resolve()) for file in Path(f"/proc/{ill.pid}/fd").iterdir())
        return is_folder_open or (ill.data / "keyspaces.state.new").exists()

    until("it has saved its first decisions", lambda: not is_saving(), despite=(FileNotFoundError,))
    with syncs.hanging():
        asked.quorate("settings", "set", "quota_bytes", "3GiB")
        until("it has begun to save", is_saving, despite=(FileNotFoundError,))
        assert ill.request("GET /version", timeout=HANGING_PAUSE_S_MAX).status == 200


@pytest.mark.parametrize("kind", ["consensus", "quorum"])
def test_a_disk_is_full_for_all_keyspaces_when_one_finds_it_so(binary, folder, kind):
    """No chain is written to, so none needs room."""
    asked, *_, ill = cluster = Cluster(binary, folder, 4)
    with Disk(ill.data) as disk, contextlib.ExitStack() as stack:
        stack.callback(cluster.kill)
        cluster.up()
        asked.insist("keyspace", "create", "far", "--prefix", "far/", "--replication", kind, "--on", "4,2,3")
        ill.insist("put", "far/a", "before")
        until("its log is open", lambda: re.search(r'quorate_keyspace_wal_bytes{keyspace="far"} [1-9]', ill.do("GET /metrics").text))

        def is_named():
            asked.request("PUT /v1/kv/far/a", "x" * 500_000, timeout=PAUSE_S_MAX)
            return (ill.number, "full_disk") in [(it["node"], it["trouble"]) for it in asked.do("GET /v1/chains").json()["unfit"]]

        with disk.full():
            until("the cluster knows of the full disk", is_named, 20, pause_s=0)
            until("writes go on", lambda: asked.request("PUT /v1/kv/far/a", "during").status == 200, PAUSE_S_MAX)
            for value in range(20):
                asked.do("PUT /v1/kv/far/a", str(value), timeout=PAUSE_S_MAX)
        until("it has room again", lambda: not asked.do("GET /v1/chains").json()["unfit"])


def test_a_node_that_joins_with_a_full_disk_runs_on_and_copies_when_it_has_room(binary, folder):
    first, *_, ill = cluster = Cluster(binary, folder, 4, settings="chain = [1, 2, 3]\nsystem = [1, 2, 3]\nbounds.checkpoint_bytes = 1000000")
    with Disk(ill.data) as disk, contextlib.ExitStack() as stack:
        stack.callback(cluster.kill)
        for node in cluster:
            node.found()
        ill.insist("put", "a", "before")
        for _ in range(40):
            first.do("PUT /v1/kv/large", "x" * 1_000_000)
        with disk.full():
            first.quorate("chain", "resize", 4)
            until("it has no room for the copy", lambda: "has a full disk" in ill.request("GET /readyz").text, 20)
            ill.kill()
            ill.start()
            assert ill.insist("get", "a", "--print-value-only") == "before"
        until("it is a member", lambda: "4 of 4 members" in first.quorate("chain", "show"))


@pytest.mark.long
def test_what_is_under_way_when_a_link_is_cut_goes_on_at_once_on_the_new_route(binary, folder):
    """Node 4 holds nothing. Its grants of leases cannot be sent again, and must hold up nothing else."""
    with Network(4) as network, ThreadPoolExecutor() as pool, contextlib.ExitStack() as stack:
        *_, asked = cluster = Cluster(binary, folder, 4, network=network).up()
        stack.callback(cluster.kill)
        numbers, over = itertools.count(), threading.Event()
        stack.callback(over.set)

        def call(operation, **request):
            return asked.request("POST /", request, {"x-amz-target": f"AWSStepFunctions.{operation}"})

        def longest_s(ask):
            longest = 0
            while not over.is_set():
                began = time.monotonic()
                answer = ask()
                longest = max(longest, time.monotonic() - began)
                assert answer is None or answer.status == 200, answer
            return longest

        definition = json.dumps({"StartAt": "End", "States": {"End": {"Type": "Succeed"}}})
        asked.insist("chain", "resize", 3)
        asked.insist("node", "drain", 4, "--wait")
        until("there is a machine", lambda: call("CreateStateMachine", name="m", definition=definition, roleArn=ROLE).status == 200)
        pool.submit(longest_s, lambda: asked.request("POST /v1/leases", {"term_ms": 5_000}) and None)
        puts = pool.submit(longest_s, lambda: asked.request("PUT /v1/kv/a", "1"))
        starts = pool.submit(longest_s, lambda: call("StartExecution", stateMachineArn=f"{ARN}:stateMachine:m", name=str(next(numbers))))
        for other in (0, 1):
            time.sleep(5)
            with network.losing(between([3], [other, 2])):
                time.sleep(3)
        over.set()
        print(f"the longest put took {puts.result():.2f} s, and the longest start {starts.result():.2f} s")
        assert max(puts.result(), starts.result()) < 1


@pytest.mark.long
def test_a_wait_for_a_lock_and_a_watch_outlast_cuts_of_their_links(binary, folder):
    with Network(4) as network, ThreadPoolExecutor() as pool, contextlib.ExitStack() as stack:
        first, *_, asked = cluster = Cluster(binary, folder, 4, network=network).up()
        stack.callback(cluster.kill)
        asked.insist("chain", "resize", 3)
        asked.insist("node", "drain", 4, "--wait")
        held = first.call("lock/lock", name=b64("l"))
        watch = Process(folder / "watch.log").spawn(binary, "--endpoints", asked.address, "watch", "l/", "--prefix", "--rev", 1)
        waiting = pool.submit(asked.request, "POST /v3/lock/lock", {"name": b64("l")}, timeout=60)
        until("it waits", lambda: first.call("kv/range", key=b64("l/"), range_end=b64("l0"))["count"] == "2")
        with network.losing(between([3], [0, 1])):
            time.sleep(12)  # so that the first member gives up its side of the wait
            first.call("lock/unlock", key=held["key"])
            assert waiting.result(timeout=1).status == 200
            first.insist("put", "l/news", "during")
            watch.says("during")
        time.sleep(3)
        assert first.call("kv/range", key=waiting.result().json()["key"])["count"] == "1"


@pytest.mark.long
@pytest.mark.parametrize("others", [[0, 2], [0, 1]], ids=str)
@pytest.mark.parametrize("method", ["PUT", "GET"])
def test_a_large_request_or_answer_that_is_lost_shows_the_fault_of_its_link_at_once(binary, folder, method, others):
    """Nothing else that is large passes between node 4 and the members."""
    with Network(4) as network, contextlib.ExitStack() as stack:
        first, *_, asked = cluster = Cluster(binary, folder, 4, network=network).up()
        stack.callback(cluster.kill)
        asked.insist("chain", "resize", 3)
        asked.insist("node", "drain", 4, "--wait")
        first.insist("put", "a", "x" * 6_000)
        asked.insist("put", "b", 1)
        time.sleep(1)
        with network.losing(between([3], others), above_bytes=1400):
            asked.do(f"{method} /v1/kv/a", "x" * 6_000 if method == "PUT" else None, timeout=1)
