"""Real nodes in zones lose them, and a cluster grows and shrinks, while clients write."""

from __future__ import annotations

import json
import re
import threading
import time
from contextlib import contextmanager

import pytest
from rig import Cluster, Network, Process, b64, until
from rig.client import RefusedError
from rig.links import delayed

ZONES = "aabbcc"
NAMES = ["one", "two", "three"]


def get(node, path):
    return node.do(f"GET /v1/{path}").json()


def chains(node):
    return {row["name"]: row["nodes"] for row in get(node, "keyspaces")["keyspaces"]}


def can_lose(node):
    return get(node, "status?max_age=0")["can_lose"]


def can_lose_each_zone(node):
    answer = can_lose(node)
    return answer and [zone["zone"] for zone in answer["zones"] if zone["can_lose"]] == ["a", "b", "c"]


def known_status(node):
    return until("it knows what the cluster can lose", lambda: "is not known" not in (said := node.quorate("status")) and said)


def is_balanced(node):
    plan = get(node, "rebalance")
    return plan["on"] and not plan["shifts"] and not plan["moving"]


def create(node, names):
    until("the cluster rebalances", lambda: node.request("GET /v1/rebalance").text.startswith('{"on":true'))
    for name in names:
        node.quorate("keyspace", "create", name, "--prefix", f"{name}/")
        node.insist("put", f"{name}/first", 1)


@contextmanager
def writers(node, names):
    """Puts new keys into each keyspace, and never repeats a put. None may fail, and all are there in the end."""
    stop, written, failed = threading.Event(), {name: [] for name in names}, []

    def write(name):
        keys = written[name]
        while not stop.wait(0.05) and not failed:
            key = f"{name}/{id(stop)}/{len(keys)}"
            answer = node.request(f"PUT /v1/kv/{key}", "x")
            (keys if answer.status == 200 else failed).append(key if answer.status == 200 else (key, answer))

    def go_on():
        counts = {name: len(keys) for name, keys in written.items()}
        until("each keyspace takes writes", lambda: failed or all(len(written[name]) > count + 5 for name, count in counts.items()))
        assert failed == []

    threads = [threading.Thread(target=write, args=(name,)) for name in names]
    for thread in threads:
        thread.start()
    try:
        go_on()
        yield go_on
        go_on()
    finally:
        stop.set()
        for thread in threads:
            thread.join()
    assert failed == []
    for name, keys in written.items():
        assert set(keys) <= set(node.quorate("get", "--prefix", f"{name}/", "--keys-only").split())


def lose_each_zone(cluster, zones):
    first = cluster[0]
    until("the nodes have told their zones", lambda: can_lose_each_zone(first))
    create(first, NAMES)
    first.quorate("chain", "resize", 3)
    for lost in zones:
        dying = [node for node in cluster if ZONES[node.number - 1] == lost]
        witness = next(node for node in cluster if node not in dying)
        spread = lambda: all(sorted(ZONES[number - 1] for number in nodes) == ["a", "b", "c"] for nodes in chains(witness).values())  # noqa: B023
        until("each chain has a member in each zone", lambda: spread() and can_lose_each_zone(witness))  # noqa: B023
        assert "the cluster can lose any one node, or any one zone" in known_status(witness)
        with writers(witness, [*NAMES, "default"]) as go_on:
            for node in dying:
                node.kill()
            go_on()
            until("the status warns", lambda: "warning: the " in witness.quorate("status"))  # noqa: B023
            for node in dying:
                node.start()
    with writers(first, NAMES):
        until("the chains are back in all zones", lambda: can_lose_each_zone(first) and is_balanced(first))
    assert any("zone" in event["reason"] for event in first.events("keyspace.shifted"))


def in_zones(cluster):
    for node, zone in zip(cluster, ZONES):
        node.configure(f'zone = "{zone}"')
    return cluster.up()


@pytest.mark.lenient
def test_six_nodes_lose_a_zone_and_return_to_it(binary, folder):
    lose_each_zone(in_zones(Cluster(binary, folder, 6)), "a")


@pytest.mark.long
@pytest.mark.root
def test_six_distant_nodes_lose_each_zone_in_turn(binary, folder):
    with Network(6) as network, delayed(network, range(6), 10):
        lose_each_zone(in_zones(Cluster(binary, folder, 6, network=network)), "abc")


def with_a_node_to_spare(cluster):
    nodes = [node for node in cluster.up() if node.pid]
    until("the cluster has the level", lambda: all(node.metric("quorate_feature_level") >= 14 for node in nodes))
    until("it can lose a node", lambda: all((can_lose(node) or {}).get("nodes") == 1 for node in nodes))
    return cluster


@pytest.mark.parametrize("fault", ["kill", "pause"])
def test_a_node_that_has_just_failed_does_not_count_as_up(binary, folder, fault):
    first, _, last = with_a_node_to_spare(Cluster(binary, folder))
    getattr(last, fault)()
    until("it is silent", lambda: last.request("GET /version", timeout=0.1).status == 0, pause_s=0)
    assert (can_lose(first) or {"nodes": 0})["nodes"] == 0
    until("the status is sure", lambda: "warning: the cluster can lose nothing" in first.quorate("status"))


def test_the_status_warns_as_soon_as_a_majority_hangs(binary, folder):
    first, *others = with_a_node_to_spare(Cluster(binary, folder))
    for node in others:
        node.pause()
    said = first.quorate("status")
    assert "warning: " in said and "can lose any" not in said


def test_a_node_that_has_just_returned_tempts_nobody_to_stop_another(binary, folder):
    """It knows a whole chain that does not need it, and has not heard of node 5."""
    cluster = Cluster(binary, folder, 5, founders=3)
    first, _, _, spare, new = with_a_node_to_spare(cluster)
    spare.join()
    spare.start()
    until("it is a spare", lambda: spare.request("GET /readyz?spare=true").status == 200 and not get(spare, "nodes")["unstarted"])
    spare.kill()
    new.join()
    new.start()
    first.quorate("chain", "resize", 5)
    until("node 5 is a member", lambda: 5 in chains(first)["default"])
    spare.start()

    def is_ready():
        assert "removed" not in spare.request("GET /v1/nodes").text
        return spare.request("GET /readyz?spare=true").status == 200

    until("it is ready", is_ready, pause_s=0)
    assert 4 in chains(spare)["default"]


def test_a_node_that_has_just_returned_does_not_hide_that_no_copy_is_spare(binary, folder):
    first, _, last = with_a_node_to_spare(Cluster(binary, folder))
    last.kill()
    first.quorate("chain", "copies", 2)
    first.quorate("chain", "resize", 2)
    until("node 3 has left", lambda: chains(first)["default"] == [1, 2])
    last.start()
    answers = []

    def has_caught_up():
        status = last.do("GET /v1/status?max_age=0").json()
        answers.append(status["can_lose"])
        return status["chains"][0]["wanted"] == 2 and status["can_lose"]

    until("it knows the change", has_caught_up, despite=(RefusedError,), pause_s=0)
    assert {answer["nodes"] for answer in answers if answer} == {0}


def test_a_removed_node_sends_the_question_of_losses_on(binary, folder):
    cluster = Cluster(binary, folder, 4, founders=3)
    first, _, _, last = with_a_node_to_spare(cluster)
    last.join()
    last.start()
    until("it has begun", lambda: not get(first, "nodes")["unstarted"])
    first.quorate("node", "remove", 4)
    until("it says so", lambda: "ask another one what the cluster can lose" in last.attempt("status").stdout)
    until("the others answer", lambda: "can lose any one node" in first.quorate("status", "--endpoints", f"{first.address},{last.address}"))


def test_five_voters_of_which_most_are_in_one_zone_become_three(binary, folder):
    cluster = Cluster(binary, folder, 5)
    for node, zone in zip(cluster, "aaabc"):
        node.configure(f'zone = "{zone}"')
    last = cluster.up()[4]
    with writers(last, ["default"]):
        until("each zone has one voter", lambda: sorted(get(last, "chains")["system"]) == [1, 4, 5])
    until("an event says so", lambda: any("nodes 1, 4, 5 keep" in event["message"] for event in last.events("cluster.voters")))


def test_a_sleeping_chain_replaces_a_dead_member(binary, folder):
    cluster = Cluster(binary, folder, 4).up()
    first = cluster[0]
    create(first, ["app"])
    until("it sleeps", lambda: all(row.get("sleeps") for row in get(first, "keyspaces")["keyspaces"][1:]))
    cluster[1].kill()
    until("the spare has its place", lambda: sorted(chains(first)["app"]) == [1, 3, 4])


def test_a_keyspace_stays_awake_when_it_leaves_the_only_node_that_has_clients(binary, folder):
    cluster = Cluster(binary, folder, 4).up()
    first, names = cluster[0], ["one", "two"]
    create(first, [])
    for name in names:
        first.quorate("keyspace", "create", name, "--prefix", f"{name}/", "--on", "1,2,3")
        first.insist("put", f"{name}/first", 1)
    starts = lambda: [re.findall(r"\(version \d+ of its members\) keyspace=(?:one|two)", node.said()) for node in cluster[1:]]
    with writers(first, names):
        time.sleep(7)  # the other nodes report them as idle
        before = starts()
        for name in names:
            first.quorate("keyspace", "move", name, "--on", "2,3,4")
        until("they have moved", lambda: all(1 not in chains(first)[name] for name in names))
        time.sleep(3)
    assert all(before) and starts() == before


def test_a_new_keyspace_gets_no_node_that_is_down(binary, folder):
    cluster = Cluster(binary, folder, 4).up()
    first = cluster[0]
    until("the cluster has the level", lambda: first.metric("quorate_feature_level") >= 14)
    cluster[3].kill()
    until("node 4 is dead, and in no chain", lambda: get(first, "nodes")["nodes"][3]["standing"] == "dead" and 4 not in chains(first)["default"])
    for kind in ("local", "quorum", "chain"):
        for _ in range(2):  # a request may be repeated
            first.quorate("keyspace", "create", kind, "--prefix", f"{kind}/", "--replication", kind)
        assert 4 not in chains(first)[kind]
        first.insist("put", f"{kind}/first", 1)
    first.quorate("keyspace", "create", "hashed", "--prefix", "hashed/", "--layout", "hashed", "--replication", "local")
    assert {node for name, nodes in chains(first).items() if name.startswith("hashed") for node in nodes} == {1, 2, 3}


def test_keyspaces_are_released_by_name_and_all_or_none(node):
    create(node, [])
    node.quorate("keyspace", "create", "my-logs", "--prefix", "logs/", "--on", 1, "--layout", "hashed", "--shards", 2)
    node.quorate("keyspace", "create", "my_app", "--prefix", "app/", "--on", 1)
    refused = node.attempt("rebalance", "--release", "my_app", "absent")
    assert refused.returncode != 0 and "no keyspace `absent` is a chain" in refused.stderr
    assert node.quorate("rebalance", "--release", "my-logs:1").startswith("released: my-logs:1\n")
    assert node.quorate("rebalance", "--release", "my-logs").startswith("released: my-logs:0\n")
    assert node.quorate("rebalance", "--release-all").startswith("released: my_app\n")
    assert node.quorate("rebalance", "--release", "my_app") == "rebalancing is on\nnothing to shift"
    assert "warning: the cluster can lose nothing: keyspace default has no copy to spare" in node.quorate("status")
    refused = node.attempt("node", "join", "--data", "unused", "--client", "127.0.0.1:1", "--peer", "127.0.0.1:2", "--zone", "z" * 33)
    assert "at most 32 bytes" in refused.stderr


@pytest.mark.lenient
def test_a_cluster_grows_to_six_nodes_and_shrinks_again_without_a_failed_write(binary, folder):
    cluster = Cluster(binary, folder, 6, founders=3).up()
    first, names = cluster[0], [*NAMES, "four"]
    create(first, names)
    first.quorate("keyspace", "create", "mine", "--prefix", "mine/", "--on", "1,2,3")
    first.quorate("rebalance", "--off")
    watch = {"create_request": {"key": b64("one/"), "range_end": b64("one0")}}
    with writers(first, [*names, "mine"]), first.open("POST /v3/watch", watch) as watched:
        for node in cluster[3:]:
            node.join()
            node.start()
        newcomers = lambda plan: {shift["after"][-1] for shift in plan["shifts"] if shift["reason"] == "share"}
        until("the plan has all new nodes", lambda: newcomers(get(first, "rebalance")) == {4, 5, 6})
        plan = json.loads(first.quorate("rebalance", "--dry-run", "--output=json"))
        assert (plan["on"], plan["pinned"]) == (False, ["mine"])
        assert "node 1 holds 6 keyspaces" in first.quorate("rebalance")
        until("the plan is done", lambda: is_balanced(first))
        placed = chains(first)
        assert [sum(node.number in nodes for nodes in placed.values()) for node in cluster] == [3] * 6
        assert placed["mine"] == placed["default"] == [1, 2, 3]
        assert first.events("keyspace.shifted")[0]["reason"] == plan["shifts"][0]["why"]
        assert 1 not in placed["one"]
        first.quorate("put", "one/last", 1)
        assert any(b64("one/last").encode() in line for line in watched), "a watch outlasts its node's place"

        for node in cluster[3:]:
            first.quorate("node", "remove", node.number)
            until("the node is gone", lambda: len(get(first, "chains")["nodes"]) + node.number == 9)  # noqa: B023
            until("it does not vote", lambda: node.number not in get(first, "chains")["system"])  # noqa: B023
            node.kill()
    assert all(sorted(nodes) == [1, 2, 3] for nodes in chains(first).values())


@pytest.mark.long
def test_the_nodes_of_a_hot_keyspace_give_the_others_away(binary, folder):
    cluster = Cluster(binary, folder, 4, founders=3).up()
    first = cluster[0]
    cluster[3].join()
    cluster[3].start()
    until("it has begun", lambda: all(node["client"] for node in get(first, "chains")["nodes"]))
    create(first, [])
    for name in "abcde":
        first.quorate("keyspace", "create", name, "--prefix", f"{name}/", "--nodes", 1)
    assert {nodes[0] for name, nodes in chains(first).items() if name != "default"} == {1, 2, 3, 4}
    put = [binary, "bench", "put", "--endpoints", first.address, "--duration", "10m"]
    load = Process(folder / "load.log").spawn(*put)
    until("the metric shows the load", lambda: first.metric("quorate_headroom_ratio") < 0.9)
    load.kill()
    load.spawn(*put, "--rate", 1000)
    until("only node 4 has other keyspaces", lambda: all(nodes == [4] for name, nodes in chains(first).items() if name != "default"), 400)
    load.kill()
    assert "weigh" in first.events("keyspace.shifted")[-1]["reason"]
