"""`quorate events` and `/v1/events`."""

import json
import re
import shutil
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from rig import Cluster, Network, Process, run, until


def events(node, *flags):
    return json.loads(node.quorate("events", "--limit", 1000, "--output", "json", *flags))["events"]


def sentences(node, *flags):
    return [": ".join(filter(None, (event["message"], event.get("reason")))) for event in events(node, *flags)]


def told(node, pattern, *flags):
    return until(f"an event says {pattern!r}", lambda: next(filter(None, (re.search(pattern, line) for line in sentences(node, *flags))), None))


#: What only each fault makes the events say.
SIGNS = {
    "killed": "its process has ended",
    "paused": "its process is paused",
    "slow": "its disk is slow|has a slow disk",
    "one way": "passes only one direction",
    "full": "no room on its disk",
}


def assert_tells(node, fault):
    told(node, SIGNS[fault])
    said = "\n".join(sentences(node))
    # On a busy machine any disk may be slow for a moment.
    assert {name for name, sign in SIGNS.items() if re.search(sign, said)} - {"slow"} <= {fault}, said


def settled(cluster):
    told(cluster[0], "feature level")
    until("all nodes share events", lambda: all(len(events(node, "--kind", "node.started")) >= len(cluster) for node in cluster))
    return cluster


def members(node):
    return [member["node"] for member in node.do("GET /v1/chains").json()["chains"][0]["members"]]


def test_a_killed_head(cluster):
    head = settled(cluster)[members(cluster[0])[0] - 1]
    witness = next(node for node in cluster if node is not head)
    head.kill()
    silence = told(witness, rf"node {head.number} left the chain of default: silent for (\d+) ms", "--kind", "member.left")
    assert 100 <= int(silence[1]) <= 30_000
    told(witness, f"is the head of the chain of default: node {head.number} has left")
    assert_tells(witness, "killed")
    assert f"no events from node {head.number}" in witness.attempt("events").stderr
    head.restart()
    told(witness, f"node {head.number} started.* it was killed")
    told(witness, f"node {head.number} joined the chain of default: it has caught up")
    told(witness, f"reaches node {head.number} again")


def test_a_node_that_is_removed_or_stopped_is_no_fault(cluster):
    settled(cluster)[0].quorate("chain", "resize", 2)
    told(cluster[0], "left the chain of default: the chain is to have 2 members", "--kind", "member.retired")
    cluster[0].quorate("chain", "resize", 3)
    told(cluster[0], "joined the chain of default")
    cluster[2].stop()
    told(cluster[0], "cannot reach node 3: it was stopped in good order")
    cluster[2].restart()
    until("its second start", lambda: len(events(cluster[0], "--kind", "node.started", "--node", 3)) == 2)
    assert not [line for line in sentences(cluster[0]) if "killed" in line]


def test_a_paused_node(cluster):
    settled(cluster)[2].pause()
    assert_tells(cluster[0], "paused")
    cluster[2].resume()
    told(cluster[0], r"node 3 did not run for \d+(\.\d)?s", "--kind", "node.paused")


@pytest.mark.root
@pytest.mark.needs("strace")
def test_a_slow_disk(binary, folder):
    cluster = Cluster(binary, folder)
    delay = "inject=fdatasync:delay_enter=300000"
    settled(cluster.up())
    with Process(folder / "strace.log").spawn("strace", "-f", "-qq", "-o/dev/null", "-etrace=fdatasync", f"-e{delay}", f"-p{cluster[2].pid}"):

        def is_told():
            cluster[0].attempt("put", "a", 1)
            return re.search(SIGNS["slow"], "\n".join(sentences(cluster[0], "--node", 3)))

        until("the disk is told", is_told)
        assert int(told(cluster[0], r"node 3 .*a sync takes (\d{3,}) ms")[1]) >= 250
        assert_tells(cluster[0], "slow")


@pytest.mark.root
def test_a_cut_in_one_direction(binary, folder):
    """With a third node, messages would go around the cut."""
    with Network() as network:
        cluster = settled(Cluster(binary, folder, 2, network=network).up())
        network.cut_one_way(0, 1)
        told(cluster[0], "node 1 cannot reach node 2: its datagrams arrive")
        told(cluster[1], "node 2 cannot reach node 1: nothing arrives")
        assert_tells(cluster[0], "one way")
        assert not [line for line in sentences(cluster[0]) if "node 1 cannot reach node 2: nothing arrives" in line]
        cluster.kill()


@pytest.mark.root
def test_a_full_disk(binary, folder):
    cluster = Cluster(binary, folder)
    disk = cluster[2].data
    disk.mkdir()
    run("mount", "-t", "tmpfs", "-o", "size=512m", "tmpfs", disk)
    try:
        settled(cluster.up())
        free = shutil.disk_usage(disk).free
        run("fallocate", "-l", free, disk / "ballast")
        value = "x" * 1_000_000

        def is_told():
            cluster[0].request("PUT /v1/kv/a", value, timeout=2)
            return events(cluster[0], "--kind", "disk.full", "--node", 3)

        until("the disk is told", is_told)
        assert_tells(cluster[0], "full")
        until("it is told again", lambda: [line for line in sentences(cluster[0]) if re.search(r"node 3 still has no room for \S+, after 1", line)])
    finally:
        cluster.kill()
        run("umount", "--lazy", disk)


def test_events_outlive_their_node_and_a_restart_without_a_majority(cluster):
    settled(cluster)[0].quorate("keyspace", "create", "orders", "--prefix", "/orders/")
    [created] = until("the event", lambda: events(cluster[0], "--kind", "keyspace.created"))
    survivor = next(node for node in reversed(cluster.nodes) if node.number != created["by"])
    until("it was fetched unasked", lambda: "orders was created" in (survivor.data / "events.log").read_text())
    cluster.kill()
    survivor.start()
    until("it answers", lambda: survivor.request("GET /v1/events").status == 200)
    answer = survivor.do("GET /v1/events?keyspace=orders&kind=keyspace").json()
    assert answer["events"] == [created] and len(answer["unreached"]) == 2


def test_a_follower_misses_and_repeats_nothing_when_its_node_dies(cluster):
    settled(cluster)
    words = ["events", "--follow", "--kind", "keyspace.created", "--output", "json", "--endpoints", cluster.endpoints]
    with Process(cluster.folder / "follower.log").spawn(cluster.binary, *words) as follower:
        for name in ("a", "b", "c"):
            cluster[1].insist("keyspace", "create", name, "--prefix", f"/{name}/", "--nodes", 2, "--on", "2,3")
            follower.says(f'"keyspace":"{name}"')
            if name == "a":
                cluster[0].kill()
                told(cluster[1], "node 1 left the chain of default")
        assert re.findall(r'"keyspace":"(.)"', follower.said()) == ["a", "b", "c"]


def test_a_request_waits_for_the_next_event(node):
    cursor = node.do("GET /v1/events?limit=0").json()["cursor"]
    path = f"GET /v1/events?kind=alarm&after={cursor}"
    began = time.monotonic()
    assert node.do(f"{path}&wait=300ms").json()["events"] == [] and time.monotonic() - began >= 0.3
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(node.do, f"{path}&wait=30s")
        node.insist("settings", "set", "quota_bytes", 40_000)
        until("the quota is reached", lambda: node.request("PUT /v1/kv/a", "x" * 30_000).status == 507)
        [raised] = waiting.result().json()["events"]
    assert (raised["kind"], raised["severity"], raised["keyspace"]) == ("alarm.raised", "error", "default")


@pytest.mark.parametrize(
    ("query", "why"),
    [("kind=membre", "one of node, member"), ("severity=fatal", "`info`, `warning`"), ("after=x", "no cursor"), ("wait=1s", "needs `after`"),
     ("since=soon", "`since`"), ("limit=1001", "0 to 1000")],
)
def test_a_wrong_question_is_refused(node, query, why):
    answer = node.request(f"GET /v1/events?{query}")
    assert answer.status == 400 and why in answer.json()["error"], answer
