"""What a node answers after a restart: alone, at another address, with a wrong configuration, and while it catches up."""

import json
import time

from rig import HOST, UNREACHABLE, Cluster, Process, attempt, b64, free_port, until

KEY = b64("restart")
#: How long a restarted node is questioned, counted from its death.
QUESTIONED_S = 4


def wait_for_port(node):
    node.wait_until("the node listens or ends", lambda: node.request("GET /version").status or not node.pid)


def test_a_lone_node_shows_what_it_has_on_its_disk_or_refuses(cluster):
    first = cluster[0]
    first.quorate("put", "a", 1)
    time.sleep(0.5)
    for node in cluster:
        node.stop()
    first.start()
    wait_for_port(first)
    time.sleep(3)  # long enough to give up on the others
    read = attempt("etcdctl", "--endpoints", first.address, "get", "a", "--consistency=s", "--print-value-only")
    assert read.returncode != 0 or read.stdout == "1\n"


def test_a_node_with_a_new_address_joins_its_chain_again(binary, folder):
    first, second = cluster = Cluster(binary, folder, 2).up()
    first.quorate("put", "a", 1)
    for node in cluster:
        node.stop()
    port = free_port((0, 1))
    second.address, second.peer = f"{HOST}:{port}", f"{HOST}:{port + 1}"
    cluster.configure("")
    cluster.up()
    until("the chain is whole", lambda: "2 of 2 members" in first.attempt("chain", "show").stdout, 15)


def test_a_node_whose_configuration_names_only_itself_acknowledges_nothing_alone(cluster):
    first, second, _ = cluster
    first.quorate("put", "a", 1)
    first.stop()
    time.sleep(1)  # the others go on without it
    first.configure(members=[first])
    first.start()
    wait_for_port(first)
    time.sleep(2)  # long enough to take over, if it wrongly would
    if first.attempt("put", "solo", "x", "--timeout-s", 5).returncode == 0:
        assert second.quorate("get", "solo", "--print-value-only") == "x"


def new_watch(node):
    """The first answer to a watch "from now on", or None if the node refuses it."""
    try:
        with node.open("POST /v3/watch", {"create_request": {"key": KEY}}, timeout=2) as answers:
            created = json.loads(answers.readline()).get("result")
    except (*UNREACHABLE, json.JSONDecodeError):
        return None
    return created if created and not created.get("canceled") else None


def test_from_its_first_answer_a_restarted_node_shows_no_empty_store_and_begins_no_watch_in_the_past(dev):
    for _ in range(5):
        revision = int(dev[1].call("kv/put", key=KEY, value=b64("1"))["header"]["revision"])
    for node in dev:
        node.crash()
        killed, has_served = time.monotonic(), False
        while time.monotonic() < killed + (QUESTIONED_S if has_served else 30):
            read = node.request("POST /v3/kv/range", {"key": KEY, "serializable": True}, timeout=2)
            if read.status != 200:
                time.sleep(0.005)
                continue
            assert "kvs" in read.json(), node.number
            if created := new_watch(node):
                assert int(created["header"].get("revision", 0)) >= revision, node.number
                has_served = True
        assert has_served, node.number


def test_a_watcher_that_requires_a_leader_waits_for_a_node_that_starts(cluster, folder):
    first, *others = cluster
    cluster.kill()
    first.start()
    wait_for_port(first)
    with Process(folder / "watcher.log").spawn("etcdctl", f"--endpoints={first.url}", "watch", "--rev=1", "a") as watcher:
        started = 'grpc_server_started_total{grpc_method="Watch",grpc_service="etcdserverpb.Watch",grpc_type="bidi_stream"}'
        until("the node has the stream", lambda: first.metric(started))
        for node in others:
            node.start()
        first.insist("put", "a", "seen")
        until("the watcher says something", lambda: "seen" in watcher.said() or not watcher.pid)
        assert "seen" in watcher.said()
