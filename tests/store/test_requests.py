"""Requests that etcd takes, and that we must take too."""

import json
import random
import socket
import struct
from contextlib import closing

import h2.connection
import h2.events
import pytest
from rig import PATIENCE_S, Cluster, Network, Process, run, until

WATCHES = 2100


def test_endpoints_may_have_spaces_around_them(cluster):
    first, _, last = (node.url for node in cluster)
    cluster.quorate("put", "spaces", 1, "--endpoints", f" {first}")
    assert cluster.quorate("get", "spaces", environment={"QUORATE_ENDPOINTS": f" {first}, {last}"}).split() == ["spaces", "1"]


@pytest.mark.parametrize(
    ("call", "fields"),
    [
        ("kv/put", {"key": "YQ==", "value": "Yg==", "lease": None}),
        ("kv/range", {"key": "YQ==", "range_end": None, "limit": None, "sort_order": None, "keys_only": None}),
        ("kv/txn", {"compare": None, "success": [{"request_range": {"key": "YQ=="}}], "failure": None}),
        ("lease/grant", {"TTL": 5, "ID": None}),
    ],
    ids=["put", "range", "txn", "grant"],
)
def test_null_in_json_is_a_field_that_was_left_out(node, call, fields):
    assert node.request(f"POST /v3/{call}", fields).status == 200


def test_a_new_lease_can_be_renewed_at_once_at_each_node(cluster):
    def call(connection, path, body):
        connection.request("POST", f"/v3/lease/{path}", json.dumps(body))
        return json.load(connection.getresponse())

    for node in cluster:
        with closing(node.connect()) as connection:  # a new one would give the node time
            for _ in range(100):
                lease = random.randrange(1, 1 << 62)
                call(connection, "grant", {"TTL": 15, "ID": lease})
                assert call(connection, "keepalive", {"ID": lease}).get("result", {}).get("TTL") == "15", node.number


def field(number, data):
    """A short field of bytes in a protocol buffer."""
    return bytes([number << 3 | 2, len(data)]) + data


def test_a_node_that_passes_requests_on_does_not_wait_for_a_silent_member(binary, folder):
    """No connection breaks, and these kinds keep the member. A node gives a silent connection up after ten seconds."""
    cluster = Cluster(binary, folder, 4).up()
    outsider, kinds = cluster[3], ("consensus", "quorum", "gossip")
    for kind in kinds:
        outsider.insist("keyspace", "create", kind, "--prefix", f"{kind}/", "--replication", kind, "--on", "1,2,3")
        outsider.insist("put", f"{kind}/a", 1)
    until("the outsider hears all nodes", lambda: all(row["standing"] == "alive" for row in outsider.do("GET /v1/nodes").json()["nodes"]))
    cluster[0].pause()
    assert outsider.request("PUT /v1/kv/consensus/a", "2", timeout=8).status == 200
    assert outsider.do("GET /v1/kv/consensus/a", headers={"accept": "application/json"}).json()["version"] == 2, "it was done once"
    for kind in kinds:
        assert outsider.request(f"PUT /v1/kv/{kind}/b", "x", timeout=3).status == 200, kind


@pytest.mark.root
def test_requests_are_passed_on_around_a_broken_link(binary, folder):
    """Gossip goes around it too, and so suspects nobody. A connection is given up after ten seconds, and a dial with TLS after three."""
    with Network(4) as network:
        settings = f'peer_tls.secret = "{"5" * 64}"\n[bounds]\ngateway_threads = 1\n'
        cluster = Cluster(binary, folder, 4, network=network, settings=settings).up()
        outsider = cluster[3]
        outsider.insist("keyspace", "create", "c", "--prefix", "c/", "--replication", "consensus", "--on", "3,2,1")
        outsider.insist("put", "c/a", 1)
        network.cut_one_way(2, 3)
        assert outsider.request("PUT /v1/kv/c/a", "2", timeout=8).status == 200
        for _ in range(20):
            assert outsider.request("GET /v1/kv/c/a", headers={"accept": "application/json"}, timeout=2).json()["version"] == 2
        cluster.kill()


@pytest.mark.root
def test_the_ends_of_a_chain_serve_without_a_link_between_them(binary, folder):
    """Neighbours reach each other, so no member is removed. The key keeps changing, so the head would ask the tail before a read."""
    with Network(5) as network:
        cluster = Cluster(binary, folder, 5, network=network, settings="[bounds]\nfailover_min_ms = 2000\nrequest_timeout_ms = 30000").up()
        cluster[0].insist("keyspace", "create", "c", "--prefix", "c/", "--on", "3,4,5")
        head, tail = cluster[2], cluster[4]
        tail.insist("put", "c/a", 0)
        load = ["put", "--endpoints", head.address, "--prefix", "c/", "--keys", 1, "--clients", 8, "--duration", "120s"]
        writers = Process(folder / "writers.log").spawn(binary, "bench", *load)
        [key] = until("the writers have begun", lambda: tail.quorate("get", "c/quorate-bench/", "--prefix", "--keys-only").split())
        network.cut_one_way(4, 2)
        for _ in range(10):
            assert head.request(f"GET /v1/kv/{key}", timeout=20).status == 200
        for _ in range(10):
            assert tail.request("PUT /v1/kv/c/a", "1", timeout=20).status == 200
        assert tail.request("GET /v1/kv/c/a", headers={"accept": "application/json"}).json()["version"] == 11
        assert "3 > 4 > 5" in cluster[0].quorate("keyspace", "list").splitlines()[-1]
        writers.kill()
        cluster.kill()


@pytest.mark.root
def test_no_connection_to_a_node_outlasts_a_long_cut(binary, folder):
    """TCP repeats ever more rarely, so after the cut a request would wait on it for seconds."""
    with Network(4) as network:
        cluster = Cluster(binary, folder, 4, network=network).up()
        outsider = cluster[3]
        outsider.insist("keyspace", "create", "c", "--prefix", "c/", "--replication", "consensus", "--on", "3,2,1")
        outsider.insist("put", "c/a", 1)
        network.cut(2)
        outsider.do("GET /v1/kv/c/a")
        until("all are closed", lambda: not run(*network.prefix(3), "ss", "-Htn", "state", "established", "dst", network.address(2)), 30)
        cluster.kill()


def test_a_put_is_answered_on_a_connection_with_thousands_of_watches(cluster):
    node, session, answered = cluster[0], h2.connection.H2Connection(), set()

    def call(method, message):
        stream = session.get_next_available_stream_id()
        target = [(":method", "POST"), (":scheme", "http"), (":authority", node.address), (":path", f"/etcdserverpb.{method}")]
        session.send_headers(stream, [*target, ("content-type", "application/grpc"), ("te", "trailers")])
        session.send_data(stream, struct.pack(">BI", 0, len(message)) + message)
        return stream

    def exchange():
        connection.sendall(session.data_to_send())
        received = connection.recv(1 << 16)
        assert received, "the node closed the connection"
        for event in session.receive_data(received):
            if isinstance(event, h2.events.DataReceived):
                session.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
                answered.add(event.stream_id)

    with socket.create_connection((node.host, node.port), PATIENCE_S) as connection:
        session.initiate_connection()
        exchange()  # the node's settings, with its limit of streams
        watches = {call("Watch/Watch", field(1, field(1, b"many"))) for _ in range(WATCHES)}
        while not watches <= answered:
            exchange()
        put = call("KV/Put", field(1, b"other") + field(2, b"1"))
        session.end_stream(put)
        connection.settimeout(5)
        while put not in answered:
            exchange()
