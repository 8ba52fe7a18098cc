"""Status, readiness, events and metrics name the node or link that is in trouble, and promise no copy that is not there."""

import json
import time

import pytest
from events.test_events import members, sentences, settled, told
from rig import Cluster, Dev, until
from rig.disks import MemoryDisk


def status(node):
    return node.do("GET /v1/status?max_age=0").json()


def troubles(node):
    return {unfit["node"]: unfit["trouble"] for unfit in status(node)["unfit"]}


def said_by_status(node):
    done = node.attempt("status")
    return done.stdout + done.stderr


def measured(node, line):
    """The status asks the leader of the `_system` log. Metrics show the node's own copy, which may learn of a change later."""
    until(f"the metrics have {line}", lambda: line in node.do("GET /metrics").text)


def seconds_of_a_put(node):
    began = time.monotonic()
    node.do("PUT /v1/kv/a", "1")
    return time.monotonic() - began


@pytest.mark.root
@pytest.mark.parametrize("kind", ["chain", "consensus"])
def test_a_node_with_a_full_disk_is_named_and_passes_writes_on(binary, folder, kind):
    cluster = Cluster(binary, folder, settings=f"default_keyspace = {json.dumps(kind)}")
    with MemoryDisk(cluster[2].data) as disk:
        cluster.up()
        with disk.full():

            def is_named():
                cluster[0].request("PUT /v1/kv/large", "x" * 1_000_000)
                return troubles(cluster[0]).get(3) == "full_disk"

            until("the disk is full", is_named)
            for node in cluster:
                until(f"node {node.number} takes a write", lambda node=node: node.request("PUT /v1/kv/a", "1").status == 200)
            can_lose = until("the answer is known", lambda: status(cluster[0])["can_lose"])
            assert (can_lose["nodes"], can_lose["cause"]) == (0, "full_disk")
            assert "Node 3 has a full disk. Free some space" in said_by_status(cluster[0])
            measured(cluster[0], 'quorate_node_unfit{node="3",trouble="full_disk"} 1')
            told(cluster[0], "node 3 has a full disk", "--kind", "node.unfit")
            assert cluster[2].request("GET /readyz").status == 503
        until("it is ready again", lambda: cluster[2].request("GET /readyz").status == 200)
        told(cluster[0], "node 3 reports no trouble", "--kind", "node.fit")
        cluster.kill()


def test_a_cut_link_is_named_and_both_of_its_nodes_serve(binary, folder):
    dev = settled(Dev(binary, folder).up())
    dev[0].quorate("fault", "cut", 1, "--peer", 3)
    until("the link is named", lambda: status(dev[1])["detours"] == [[1, 3]])
    until("both are members", lambda: len(members(dev[1])) == 3)
    for node in dev:
        node.do("PUT /v1/kv/a", "1")
    assert not [line for line in sentences(dev[1]) if "cannot reach" in line]
    assert "The link between nodes 1 and 3 is cut" in said_by_status(dev[1])
    measured(dev[1], "quorate_links_detoured 1")
    told(dev[1], "between nodes 1 and 3 go through a third node", "--kind", "network.detour")
    dev[0].quorate("fault", "heal")
    told(dev[1], "between nodes 1 and 3", "--kind", "network.direct")


def test_a_distant_node_follows_and_counts_as_a_copy_unless_writes_have_to_wait_for_it(binary, folder):
    dev = settled(Dev(binary, folder).up())
    dev[0].quorate("fault", "slow-network", 3, "--by", "100ms")
    until("it follows", lambda: status(dev[0])["chains"][0]["is_followed"])
    assert (troubles(dev[0]), status(dev[0])["chains"][0]["condition"]) == ({3: "distance"}, "whole")
    until("a write is quick", lambda: seconds_of_a_put(dev[0]) < 0.1)
    until("it counts", lambda: (status(dev[0])["can_lose"] or {}).get("nodes") == 1)
    until("it is ready", lambda: dev[2].request("GET /readyz").status == 200)

    dev[0].quorate("settings", "set", "wait_for_distant", "true")
    until("it is a member", lambda: 3 in members(dev[0]))
    assert seconds_of_a_put(dev[0]) >= 0.2
