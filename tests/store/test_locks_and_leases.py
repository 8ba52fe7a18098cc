"""Breaking a lock by its fence and only once, long lists of locks, the commands for leases, and the list of bases."""

from __future__ import annotations

import http.server
import json
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from rig import b64, until


class Dying(http.server.BaseHTTPRequestHandler):
    """A node that shows that it runs, and hangs up once it has got a write."""

    protocol_version = "HTTP/1.1"

    def do_GET(self):
        self.send_response(200)
        self.send_header("content-length", "0")
        self.end_headers()

    def do_DELETE(self):
        self.close_connection = True


@pytest.fixture
def dying():
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Dying) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"127.0.0.1:{server.server_port}"
        server.shutdown()


def take(node, name, **wish):
    return node.do(f"POST /v1/locks/{name}", {"duration_ms": 600_000, **wish}).json()["fence"]


def fences(node, name, role="holders"):
    return [claim["fence"] for claim in node.do(f"GET /v1/locks/{name}").json()[role]]


def test_of_many_breaks_with_one_fence_only_one_is_done(node):
    first = take(node, "job")
    with ThreadPoolExecutor(12) as pool:
        waiting = pool.submit(take, node, "job")
        [second] = until("a client waits", lambda: fences(node, "job", "waiters"))
        assert node.request(f"DELETE /v1/locks/job?break=why&fence={second}").status == 412, "a waiter is no holder"
        statuses = pool.map(lambda _: node.request(f"DELETE /v1/locks/job?break=why&fence={first}").status, range(10))
        assert sorted(statuses) == [200] + [412] * 9
        assert fences(node, "job") == [waiting.result()]
    refused = node.attempt("lock", "break", "job", "--reason", "why", "--fence", first)
    assert refused.returncode and "changed hands" in refused.stderr
    for query in ("break=why&fence=", "break=why&fence=-1", "break=why&fence=1,x", f"lease=1&fence={second}"):
        assert node.request(f"DELETE /v1/locks/job?{query}").status == 400, query
    assert fences(node, "job") == [second]


def test_a_break_or_a_removal_that_may_be_done_is_not_sent_to_another_node(node, dying):
    holder = take(node, "job")
    fleet = {"revision": 1, "secret": "a", "machines": {"192.0.2.1": {"epoch": 1, "roles": ["tracker"]}}}
    node.do("PUT /v1/kv/quorate/jlb/fleet", fleet)
    for command in ("lock break job --reason why", "jlb remove 192.0.2.1"):
        failed = node.attempt(*command.split(), environment={"QUORATE_ENDPOINTS": f"{dying},{node.address}"})
        assert failed.returncode == 1 and "whether it was done is not known" in failed.stderr, command
    assert fences(node, "job") == [holder] and node.do("GET /v1/kv/quorate/jlb/fleet").json() == fleet


def test_a_shared_lock_is_taken_only_from_the_named_holders(node):
    one, kept, other = (take(node, "db", shared=True) for _ in range(3))
    node.quorate("lock", "break", "db", "--reason", "why", "--fence", one, "--fence", other)
    assert fences(node, "db") == [kept]


def test_long_lists_of_locks_cross_nodes_in_pages_and_lose_nothing(cluster):
    node = cluster[0]
    until("the level is reached", lambda: all((one.metric("quorate_feature_level") or 0) >= 9 for one in cluster))
    node.quorate("keyspace", "create", "far", "--prefix", "far/", "--replication", "local", "--on", 3)
    names = ["a", *(f"far/{number}" for number in range(6)), "far/queue", "z"]
    queue = [("far/queue", lease) for lease in range(20, 25)]
    for name, lease in [*((name, at + 1) for at, name in enumerate(names) if name != "far/queue"), *queue]:
        node.call("lease/grant", ID=lease, TTL=600)
        node.call("kv/put", key=b64(f"{name}/{lease:x}"), value=b64("v" * 400_000 * name.startswith("far/")), lease=lease)

    pages, path = [], "/v1/locks?limit=100"
    while path:
        page = node.do(f"GET {path}").json()
        pages.append([lock["name"] for lock in page["locks"]])
        path = page.get("next")
    assert pages == [names[:4], names[4:7], names[7:8], names[8:]]
    whole = node.do("GET /v1/locks").json()
    assert ([lock["name"] for lock in whole["locks"]], whole["omitted"], whole.get("next")) == (names, {"far/queue": 2}, None)
    printed = json.loads(node.quorate("lock", "list", "far/q", "--output", "json"))
    assert list(printed) == ["locks"] and len(printed["locks"][0]["waiters"]) == 4


def test_a_lease_is_granted_and_renewed_in_v1(node):
    lease = node.do("POST /v1/leases", {"term_ms": 60_001}).json()["lease"]
    until("time has passed", lambda: node.do(f"GET /v1/leases/{lease}").json()["left_ms"] < 60_500)
    before = node.do(f"GET /v1/leases/{lease}").json()["left_ms"]
    assert node.do(f"POST /v1/leases/{lease}/renew").json() == {"lease": lease, "term_ms": 61_000}
    assert node.do(f"GET /v1/leases/{lease}").json()["left_ms"] > before
    assert node.do("GET /v1/leases?terms_only=true").json()["leases"] == [{"lease": lease, "term_ms": 61_000}]
    for wish in ({}, {"term_ms": -1}, {"term_ms": 2**64 - 1}, {"ttl": 5}):
        assert node.request("POST /v1/leases", wish).status == 400, wish
    assert node.request("POST /v1/leases/99/renew").status == 404


def test_the_commands_for_leases(node):
    check_lease_commands(node)


def test_bases_are_listed_and_keys_that_only_look_like_one_are_not(node):
    for name, value in (("prices", "1"), ("prices", "2"), ("shop/hours", "1")):
        node.do(f"PUT /v1/versions/{name}", value)
    node.do("PUT /v1/versions/prices?detail=newest&carry", "0000000001")
    node.do("PUT /v1/kv/news/newest", "ten bytes!")
    bases, path = [], "/v1/versions?limit=1"
    while path:
        page = node.do(f"GET {path}").json()
        bases += page["bases"]
        path = page.get("next")
    assert bases == [{"name": "prices", "newest": 2}, {"name": "shop/hours", "newest": 1}]
    assert node.do("GET /v1/versions?prefix=sh").json() == {"bases": bases[1:]}


def check_lease_commands(client):
    """They print the same with nodes of all releases."""
    lease = client.quorate("lease", "grant", "10m").removeprefix("lease ").removesuffix(" granted with 600 s")
    keys = [f"k{number:04}" for number in range(1001)]
    for first in range(0, len(keys), 125):
        client.call("kv/txn", success=[{"request_put": {"key": b64(key), "lease": str(int(lease, 16))}} for key in keys[first : first + 125]])
    client.call("kv/put", key=b64(b"\xff"), lease=str(int(lease, 16)))
    head, *shown = client.quorate("lease", "show", lease).splitlines()
    assert head.endswith("s left of 600 s") and shown == [*keys, "\\xff"]
    assert client.quorate("lease", "list") == lease
    assert client.quorate("lease", "keep-alive", "--once", lease) == f"lease {lease} renewed: 600 s"
    assert set(json.loads(client.quorate("lease", "keep-alive", "--once", lease, "--output", "json"))) == {"header", "ID", "TTL"}
    assert client.quorate("lease", "revoke", lease) == f"lease {lease} revoked"
    for command, why in (("show", "there is no lease"), ("keep-alive", "is gone"), ("revoke", "not found")):
        refused = client.attempt("lease", command, lease)
        assert refused.returncode == 1 and why in refused.stderr, refused.stderr
