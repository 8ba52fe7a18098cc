"""A node that is no member gives the answers of a member, and its clients' renewals and watches go on when a member is removed."""

import contextlib
import json
import time
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest
from rig import PATIENCE_S, Cluster, b64, until

#: How long a renewal or an event may take after the node has heard that a member was removed.
MOVED_WITHIN_S = 0.5


def members(node):
    return [member["node"] for chain in node.do("GET /v1/chains").json()["chains"][:1] for member in chain["members"]]


def start(binary, folder, settings=""):
    """Three members, and a spare."""
    cluster = Cluster(binary, folder, 4, settings=f"chain = [1, 2, 3]\nsystem = [1, 2, 3]\n{settings}")
    for node in cluster:
        node.found()
    for node in cluster:
        until("it serves", lambda node=node: node.request("GET /readyz?spare=true").status == 200)
    until("the feature level has risen", lambda: (cluster[0].metric("quorate_feature_level") or 0) >= 14)
    until("the chain is whole", lambda: members(cluster[3]) == [1, 2, 3])
    return cluster


@pytest.fixture(scope="module")
def calm(binary, module_folder):
    return start(binary, module_folder, "bounds.failover_min_ms = 2000")


def test_a_spare_has_the_revision_and_the_checksums_of_a_member(calm):
    head, spare = calm[0], calm[3]
    revision = spare.call("kv/put", key=b64("a"))["header"]["revision"]
    assert spare.call("maintenance/status")["header"]["revision"] == revision
    assert spare.quorate("status").splitlines()[1].split()[2:4] == ["spare", revision]
    for call in ("hash", "hashkv"):
        assert spare.call(f"maintenance/{call}")["hash"] == head.call(f"maintenance/{call}")["hash"]
    assert spare.call("lease/keepalive", ID=spare.call("lease/grant", TTL=60)["ID"])["result"]["header"]["revision"] == revision


def test_a_spare_raises_lists_and_lowers_alarms(calm):
    head, spare = calm[0], calm[3]
    spare.call("maintenance/alarm", action="ACTIVATE", memberID=2, alarm="NOSPACE")
    raised = {"alarms": [{"node": 2, "alarm": "NOSPACE"}]}
    assert head.do("GET /v1/alarms").json() == spare.do("GET /v1/alarms").json() == raised
    assert spare.do("DELETE /v1/alarms").json() == raised
    assert head.do("GET /v1/alarms").json() == {"alarms": []}


def test_a_spare_keeps_versions_and_compacts_a_keyspace(calm):
    spare, base = calm[3], "/v1/versions/far/prices"
    spare.do("POST /v1/keyspaces", {"name": "far", "prefix": "far/", "replication": "local", "on": [2]})
    spare.insist("put", "far/a", 1)
    spare.do(f"PUT {base}", "one")
    spare.do(f"PUT {base}?detail=order&version=1", "paid")
    assert spare.do(f"PUT {base}", "two").json() == {"version": 2}
    assert [spare.do(f"GET {base}{query}").text for query in ("", "?version=1", "?detail=order")] == ["two", "one", "paid"]
    assert spare.do(f"GET {base}?list=details&version=1").json()["details"] == ["order"]
    assert spare.do("GET /v1/versions?prefix=far/").json()["bases"] == [{"name": "far/prices", "newest": 2}]
    spare.do(f"DELETE {base}?before=2")
    assert spare.do(f"GET {base}?list=versions").json()["versions"] == [2]
    assert spare.quorate("get", "far/prices/detail/", "--prefix", "--keys-only") == ""

    revision = spare.do("PUT /v1/kv/far/a", "2").json()["revision"]
    spare.do("POST /v1/keyspaces/far/compact", {"revision": revision})
    assert spare.request(f"GET /v1/kv/far/a?revision={revision - 1}").status == 410


def test_a_spare_streams_a_long_range_as_a_member_does(calm):
    values = [bytes([65 + number]) * 300_000 for number in range(12)]
    for number, value in enumerate(values):
        calm[0].do(f"PUT /v1/kv/l{number:02}", value)
    for node in (calm[0], calm[3]):
        with grpc.insecure_channel(node.address, [("grpc.enable_http_proxy", 0)]) as channel:
            chunks = list(channel.unary_stream("/etcdserverpb.KV/RangeStream")(b"\x0a\x01l\x12\x01m", PATIENCE_S))  # from l to m
        assert len(chunks) == len(values) and all(value in chunk for value, chunk in zip(values, chunks))


def read_until(stream, text):
    """When the stream had a line with the text."""
    assert any(text in line.decode() for line in stream), f"the stream ended without {text}"
    return time.monotonic()


@pytest.mark.quiet
@pytest.mark.parametrize("at", [2, 3], ids=["tail", "spare"])
def test_a_renewal_and_streams_that_wait_for_a_paused_head_go_on_when_it_is_removed(binary, folder, at):
    cluster = start(binary, folder, "bounds.failover_min_ms = 500")
    head, node = cluster[0], cluster[at]
    lease = node.call("lease/grant", TTL=60)["ID"]
    leader = node.call("election/campaign", name=b64("e"), lease=lease)["leader"]

    def renew():
        assert node.call("lease/keepalive", ID=lease)["result"]["TTL"] == "60"
        return time.monotonic()

    with (
        node.open("POST /v3/watch", {"create_request": {"key": leader["key"]}}, timeout=20) as watch,
        node.open("POST /v3/election/observe", {"name": b64("e")}, timeout=20) as leaders,
        ThreadPoolExecutor() as pool,
    ):
        assert json.loads(watch.readline())["result"]["created"] and leaders.readline()
        head.pause()
        renewed = pool.submit(renew)
        until("the head is removed", lambda: head.number not in members(node))
        removed = time.monotonic()
        node.call("election/proclaim", leader=leader, value=b64("news"))
        ends = [renewed.result(), read_until(watch, b64("news")), read_until(leaders, b64("news"))]
    assert max(ends) - removed < MOVED_WITHIN_S, [end - removed for end in ends]


def queue(node):
    return [int(kv["lease"]) for kv in node.call("kv/range", key=b64("q/"), range_end=b64("q0"), sort_target="CREATE").get("kvs", [])]


@pytest.mark.parametrize("call", ["lock/lock", "election/campaign"])
def test_a_wait_at_a_spare_keeps_its_place_when_its_member_crashes_and_gives_it_up_when_its_client_goes(binary, folder, call):
    head, *_, spare = cluster = start(binary, folder)
    holder, waiter, quitter = leases = [int(spare.call("lease/grant", TTL=60)["ID"]) for _ in range(3)]
    spare.call(call, name=b64("q"), lease=holder)
    with ThreadPoolExecutor() as pool, contextlib.ExitStack() as stack:
        stack.callback(cluster.kill)  # so that no thread waits after a failure
        waiting = pool.submit(spare.call, call, name=b64("q"), lease=waiter)
        until("it waits", lambda: waiter in queue(spare))
        with contextlib.closing(spare.connect()) as connection:
            connection.request("POST", f"/v3/{call}", json.dumps({"name": b64("q"), "lease": quitter}))
            until("both wait", lambda: queue(spare) == leases)
            head.kill()
            until("the head is removed", lambda: head.number not in members(spare))
            assert queue(spare) == leases and not waiting.done()
        until("the client that went has no place", lambda: queue(spare) == [holder, waiter])
        spare.call("lease/revoke", ID=holder)
        waiting.result()


def test_a_wait_that_reaches_no_member_keeps_its_place_for_the_client_that_asks_again(binary, folder):
    """A place that is deleted after the answer may hold the lock by then."""
    *_, only, spare = cluster = start(binary, folder)
    spare.do("POST /v1/keyspaces", {"name": "far", "prefix": "q/", "replication": "local", "on": [only.number]})
    holder, waiter = leases = [int(spare.call("lease/grant", TTL=600)["ID"]) for _ in range(2)]
    until("it has a holder", lambda: spare.request("POST /v3/lock/lock", {"name": b64("q"), "lease": holder}).status == 200)
    with ThreadPoolExecutor() as pool, contextlib.ExitStack() as stack:
        stack.callback(cluster.kill)
        waiting = pool.submit(spare.request, "POST /v3/lock/lock", {"name": b64("q"), "lease": waiter})
        until("it waits", lambda: queue(spare) == leases)
        only.pause()
        assert waiting.result().status != 200
        only.resume()
        until("it is back", lambda: spare.request("PUT /v1/kv/q/x", "").status == 200)
        spare.do("DELETE /v1/kv/q/x")
        time.sleep(1)
        assert queue(spare) == leases


@pytest.mark.parametrize("route, body", [("/v3/lock/lock", {"name": b64("q")}), ("/v1/locks/q", {"duration_ms": 600_000})], ids=["etcd", "own"])
def test_a_failed_wait_leaves_no_place_under_a_lease_that_its_client_does_not_know(binary, folder, route, body):
    *all_members, spare = cluster = start(binary, folder)
    holder = int(spare.call("lease/grant", TTL=600)["ID"])
    spare.call("lock/lock", name=b64("q"), lease=holder)
    with ThreadPoolExecutor() as pool, contextlib.ExitStack() as stack:
        stack.callback(cluster.kill)
        waiting = pool.submit(spare.request, f"POST {route}", body)
        until("it waits", lambda: len(queue(spare)) == 2)
        for member in all_members:
            member.kill()
        assert waiting.result().status != 200
        for member in all_members:
            member.start()
        until("they are back", lambda: spare.request("PUT /v1/kv/x", "").status == 200)
        until("only the holder is left", lambda: queue(spare) == [holder], 15)


def test_a_watch_goes_on_at_a_node_that_has_left_the_chain(binary, folder):
    node = start(binary, folder)[2]
    lease = node.call("lease/grant", TTL=60)["ID"]
    with node.open("GET /v1/watch?key=a") as watch:
        node.do("PUT /v1/kv/a", "before")
        node.quorate("node", "drain", node.number)
        until("it has left", lambda: node.number not in members(node))
        revision = node.do("PUT /v1/kv/a", "after").json()["revision"]
        read_until(watch, "before")
        read_until(watch, "after")
    until("a member renews", lambda: node.call("lease/keepalive", ID=lease)["result"]["header"]["revision"] == str(revision))
