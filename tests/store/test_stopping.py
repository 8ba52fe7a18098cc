"""What clients see of a node that gets SIGTERM: answers and refusals, and never an unknown outcome."""

import contextlib
import itertools
import json
import signal
import time
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest
from rig import PATIENCE_S, Cluster, b64, is_listening, until

STOPPED = "server stopped"
#: etcd's request for a watcher of the key `a`, and its request to put that key.
WATCH, PUT = b"\x0a\x03\x0a\x01a", b"\x0a\x01a"


def channel_to(node):
    return grpc.insecure_channel(node.address, [("grpc.enable_http_proxy", 0)])


def grant(node):
    return node.call("lease/grant", TTL=600)["ID"]


def queue(node):
    """The leases that hold the lock `l` or wait for it, in their order."""
    found = node.call("kv/range", key=b64("l/"), range_end=b64("l0"), sort_target="CREATE", sort_order="ASCEND")
    return [kv["lease"] for kv in found.get("kvs", [])]


@pytest.mark.parametrize("threads", [1, 3])
def test_new_connections_are_refused_while_a_request_is_finished(binary, folder, threads):
    [node] = Cluster(binary, folder, 1, settings=f"bounds.gateway_threads = {threads}").up()
    with contextlib.closing(node.connect()) as slow:
        slow.putrequest("PUT", "/v1/kv/a")
        slow.putheader("content-length", "2")
        slow.endheaders(b"1")
        node.signal(signal.SIGTERM)
        until("the port is closed", lambda: not is_listening(node.port))
        slow.send(b"2")
        answer = slow.getresponse()
        assert (answer.status, answer.getheader("connection")) == (200, "close")
    assert node.exit_status() == 0


def test_streams_and_long_polls_say_why_they_end(cluster):
    node = cluster[1]
    revision, lease = node.do("PUT /v1/kv/a", "1").json()["revision"], grant(node)
    node.call("election/campaign", name=b64("e"), lease=lease)
    requests = [("POST /v3/watch", {"create_request": {"key": b64("a")}}), ("POST /v3/election/observe", {"name": b64("e")})]
    with contextlib.ExitStack() as stack:
        poll = stack.enter_context(contextlib.closing(node.connect()))
        poll.request("GET", f"/v1/kv/a?after={revision}&wait=60")
        streams = [stack.enter_context(node.open(*request)) for request in requests]
        events = [stack.enter_context(node.open(f"GET /v1/{path}")) for path in ("watch?key=a", "stream?topics=nodes")]
        watch = stack.enter_context(channel_to(node)).stream_stream("/etcdserverpb.Watch/Watch")(iter([WATCH]), PATIENCE_S)
        next(watch)

        node.signal(signal.SIGTERM)
        with pytest.raises(grpc.RpcError):
            next(watch)
        assert (watch.code(), watch.details()) == (grpc.StatusCode.UNAVAILABLE, f"etcdserver: {STOPPED}")
        for stream in streams:
            assert STOPPED in stream.read().decode().strip().splitlines()[-1]
        for stream in events:
            assert b"event: error" not in stream.read(), "a browser goes on from the last id"
        answer = poll.getresponse()
        assert (answer.status, json.load(answer)["error"]) == (503, STOPPED)
    assert node.exit_status() == 0


def test_a_client_that_waits_for_a_lock_leaves_the_queue_and_a_forwarded_wait_keeps_its_place(binary, folder):
    head, other, _, spare = cluster = Cluster(binary, folder, 4, settings="chain = [1, 2, 3]\nsystem = [1, 2, 3]")
    for node in cluster:
        node.found()
    spare.insist("put", "a", 1)
    until("the chain is whole", lambda: "3 of 3 members" in other.attempt("chain", "show").stdout)
    holder, forwarded, direct, last = leases = [grant(spare) for _ in range(4)]
    held = other.call("lock/lock", name=b64("l"), lease=holder)
    with ThreadPoolExecutor() as pool, contextlib.ExitStack() as stack:
        stack.callback(cluster.kill)  # so that no thread waits after a failure
        waits = {}
        for node, lease in ((spare, forwarded), (head, direct), (other, last)):
            waits[lease] = pool.submit(node.request, "POST /v3/lock/lock", {"name": b64("l"), "lease": lease})
            until("it waits", lambda lease=lease: lease in queue(other))
        assert queue(other) == leases

        assert head.stop() == 0
        assert STOPPED in waits[direct].result().text
        assert queue(other) == [holder, forwarded, last]
        other.call("lock/unlock", key=held["key"])
        assert waits[forwarded].result().status == 200


def write_over_http1(node, name):
    """Writes on one connection for as long as the node keeps it open. Returns how many writes were answered."""
    with contextlib.closing(node.connect()) as connection:
        for count in itertools.count():
            try:
                connection.request("PUT", f"/v1/kv/{name}", str(count))
            except ConnectionRefusedError:
                return count
            answer = connection.getresponse()
            assert answer.status == 200, answer.read()
            answer.read()
            time.sleep(0.005)


def write_over_grpc(node):
    with channel_to(node) as channel:
        for count in itertools.count():
            try:
                channel.unary_unary("/etcdserverpb.KV/Put")(PUT, PATIENCE_S)
            except grpc.RpcError as error:
                assert "failed to connect" in error.details()
                return count


@pytest.mark.parametrize("at", [0, 2], ids=["head", "tail"])
def test_each_write_is_answered_or_was_never_sent(cluster, at):
    node, witness = cluster[at], cluster[1]
    until("the chain is whole", lambda: "3 of 3 members" in witness.attempt("chain", "show").stdout)
    names = [f"k{number}" for number in range(4)]
    with ThreadPoolExecutor(8) as pool:
        counts = [pool.submit(write_over_http1, node, name) for name in names]
        puts = pool.submit(write_over_grpc, node)
        until("all write", lambda: all(witness.request(f"GET /v1/kv/{name}").status == 200 for name in ["a", *names]))
        assert node.stop() == 0
    for name, count in zip(names, counts):
        assert int(witness.insist("get", name, "--print-value-only")) == count.result() - 1
    assert int(witness.call("kv/range", key=b64("a"))["kvs"][0]["version"]) == puts.result()


def test_a_member_of_two_ends_only_when_it_has_left_however_patient_the_swami_is(binary, folder):
    cluster = Cluster(binary, folder, 3, settings="chain = [1, 2]\nsystem = [1, 2, 3]\nbounds.failover_min_ms = 2000")
    head, tail, _ = cluster
    for node in cluster:
        node.found()
    head.insist("put", "a", 1)
    until("the chain is whole", lambda: "2 of 2 members" in head.attempt("chain", "show").stdout)
    until("nodes can hand over their places", lambda: (tail.metric("quorate_feature_level") or 0) >= 15)
    assert tail.stop() == 0
    assert {"node": 2} not in head.do("GET /v1/chains").json()["chains"][0]["members"]
