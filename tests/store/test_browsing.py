"""Names of keys, histories, leases and locks in `/v1`, asked at a node that has to forward most requests."""

from __future__ import annotations

import json
import random
from collections.abc import Iterable, Iterator
from typing import Any
from urllib.parse import quote

import pytest
from rig import Cluster, Node, b64, until

#: The keyspaces are on node 1 unless they need more, and the tests ask node 2.
KEYSPACES = {
    "one": ("/one/", "--replication", "local", "--on", 1),
    "inner": ("/one/b/in/", "--replication", "local", "--on", 3),
    "bare": ("/c", "--replication", "local", "--on", 1),
    "hashed": ("/hashed/", "--replication", "local", "--on", 1, "--layout", "hashed", "--shards", 3),
    "quorum": ("/quorum/", "--replication", "quorum"),
    "gossip": ("/gossip/", "--replication", "gossip", "--nodes", 1, "--on", 1),
}


def upgraded(cluster: Cluster) -> Cluster:
    until("all nodes have the level", lambda: all((node.metric("quorate_feature_level") or 0) >= 8 for node in cluster))
    return cluster


@pytest.fixture(scope="module")
def asked(binary, module_folder):
    cluster = upgraded(Cluster(binary, module_folder).up())
    for name, (prefix, *flags) in KEYSPACES.items():
        cluster[1].quorate("keyspace", "create", name, "--prefix", prefix, *flags)
    return cluster[1]


def pages(node: Node, path: str) -> Iterator[Any]:
    while path:
        page = node.do(f"GET {path}").json()
        yield page
        path = page.get("next", "")


def collected(node: Node, path: str, rows: str, field: str) -> list[Any]:
    return [row[field] for page in pages(node, path) for row in page[rows]]


def names(node: Node, query: str) -> list[str]:
    found = []
    for page in pages(node, f"/v1/keys?{query}"):
        found += sorted([row["key"] for row in page["keys"]] + [row["prefix"] for row in page["prefixes"]])
    return found


def put(node: Node, key: str, value: str = "v", lease: int = 0) -> int:
    return int(node.call("kv/put", key=b64(key), value=b64(value), lease=lease)["header"]["revision"])


def put_many(node: Node, keys: list[str], value: str = "v") -> None:
    for at in range(0, len(keys), 128):
        node.call("kv/txn", success=[{"request_put": {"key": b64(key), "value": b64(value)}} for key in keys[at : at + 128]])


def changes(stream: Iterable[bytes]) -> Iterator[str]:
    return (json.loads(line[5:])["key"] for line in stream if line.startswith(b"data:"))


def test_names_are_those_of_one_sorted_list_whatever_the_keyspaces_and_the_pages(asked):
    chance = random.Random(1)
    roots = ["/", "/a/", "/one/", "/one/b/", "/one/b/in/", "/c", "/hashed/", "/quorum/", "/gossip/", "/z"]
    keys = sorted({root + "".join(chance.choices("ab/X", k=chance.randint(1, 4))) for root in roots for _ in range(12)})
    for key in keys:
        put(asked, key)
    mounted = [prefix for prefix, *_ in KEYSPACES.values()]
    for prefix in ("/", "/one/", "/one/b/", "/c", "/hashed/", "/quorum/", "/gossip/", "/nothing"):
        below = [key for key in keys if key.startswith(prefix)]
        assert asked.do(f"GET /v1/keys/count?prefix={prefix}").json() == {"count": len(below)}
        for limit in (2, 1000):
            query = f"prefix={prefix}&limit={limit}"
            assert names(asked, query) == below
            assert names(asked, f"{query}&search=xA") == [key for key in below if "xa" in key[len(prefix) :].lower()]
            for delimiter in ("/", "b/"):
                folders = [it for it in mounted if it.startswith(prefix) and delimiter in it[len(prefix) :]]
                level = {prefix + "".join(key[len(prefix) :].partition(delimiter)[:2]) for key in below + folders}
                assert names(asked, f"{query}&delimiter={delimiter}") == sorted(level), f"{query} {delimiter}"
    top = asked.do("GET /v1/keys?prefix=/&delimiter=/").json()["prefixes"]
    assert [row["keyspace"] for row in top if "keyspace" in row] == ["gossip", "hashed", "one", "quorum"]


def test_a_name_has_the_size_of_its_value_and_may_be_any_bytes(asked):
    revision = put(asked, "size/a b&c", "12345")
    asked.do("PUT /v1/kv/size/%FF/%FF", "x")
    first, second = pages(asked, "/v1/keys?prefix=size/&delimiter=/&limit=1")
    assert first["keys"] == [{"key": "size/a b&c", "value_bytes": 5, "revision": revision, "created": revision, "version": 1}]
    assert second["prefixes"] == [{"prefix_base64": b64(b"size/\xff/")}]


@pytest.mark.parametrize(
    ("path", "status", "why"),
    [
        ("keys?delimiter=", 400, "1 to 256 bytes"), (f"keys?search={'x' * 257}", 400, "1 to 256 bytes"),
        ("keys?delimiter=/&search=a", 400, "not both"), ("keys?limit=1001", 400, "from 1 to 1000"),
        ("history//quorum/a", 409, "`chain`, `consensus` and `local`"), ("history//gossip/a", 409, "`chain`, `consensus` and `local`"),
        ("watch?keyspace=none", 404, "no keyspace"), ("watch?keyspace=default&prefix=/one/", 400, "in keyspace one"),
        ("watch?keyspace=hashed", 400, "is hashed"), ("watch?keyspace=quorum", 409, "`quorum`"), ("watch?keyspace=one&key=a", 400, "not both"),
        ("leases/xyz", 400, "hexadecimal"), ("leases/fff", 404, "lease not found"),
    ],
)
def test_a_refusal_says_why(asked, path, status, why):
    answer = asked.request(f"GET /v1/{path}")
    assert answer.status == status and why in answer.text, answer


def test_a_level_skips_what_a_search_has_to_read(asked):
    put_many(asked, [f"heavy/deep/{number:03}" for number in range(127)], "v" * 8000)
    for number in range(20):
        put(asked, f"heavy/deep/large{number:02}", "v" * 1_000_000)
    put(asked, "heavy/last")
    [level] = pages(asked, "/v1/keys?prefix=heavy/&delimiter=/")
    assert (level["prefixes"], level["keys"][0]["key"]) == ([{"prefix": "heavy/deep/"}], "heavy/last")
    assert [len(page["keys"]) for page in pages(asked, "/v1/keys?prefix=heavy/&search=last")] == [0, 1]


@pytest.mark.parametrize("key", ["story/a?b", "/one/story", "/hashed/story"])
def test_a_history_has_each_change_newest_first(asked, key):
    written: list[tuple[int, str | None]] = []
    for number in range(40):
        written.insert(0, (put(asked, key, str(number)), str(number)))
        if number % 13 == 0:
            written.insert(0, (asked.do(f"DELETE /v1/kv/{quote(key)}").json()["revision"], None))
    for limit in (1, 7, 100):
        found = [row for page in pages(asked, f"/v1/history/{quote(key)}?limit={limit}") for row in page["changes"]]
        assert [(row["revision"], row.get("value")) for row in found] == written
    assert [row["type"] for row in found[:2]] == ["delete", "put"]
    assert asked.do("GET /v1/history/never").json()["changes"] == []


def test_a_history_ends_at_the_compaction(node):
    revisions = [put(node, "kept", str(number)) for number in range(40)]
    put(node, "gone")
    node.do("DELETE /v1/kv/gone")
    node.quorate("compact", revisions[20])
    assert collected(node, "/v1/history/kept?limit=3", "changes", "revision") == revisions[:19:-1]
    assert node.do(f"GET /v1/history/kept?before={revisions[5]}").json()["changes"] == []
    node.quorate("compact", put(node, "other"))
    assert collected(node, "/v1/history/kept", "changes", "value") == ["39"]
    assert collected(node, "/v1/history/gone", "changes", "type") == []
    assert json.loads(node.quorate("history", "kept", "--output", "json"))["changes"][0]["value"] == "39"
    assert node.quorate("list").split() == ["kept", "other"]


@pytest.mark.parametrize(("keyspace", "prefix", "inner"), [("default", "/", "/one/w"), ("one", "/one/", "/one/b/in/w")])
def test_a_keyspace_is_listed_and_watched_without_those_within_it(asked, keyspace, prefix, inner):
    query, first, last = f"keyspace={keyspace}&prefix={prefix}", prefix + "0", prefix + "zzz"
    for key in (first, inner, last):
        put(asked, key)
    listed = list(pages(asked, f"/v1/kv?{query}&limit=5"))
    keys = [row["key"] for page in listed for row in page["keys"]]
    assert keys == sorted(keys) and first in keys and last in keys and inner not in keys
    [revision] = {page["revision"] for page in listed}
    put(asked, last)
    with asked.open(f"GET /v1/watch?{query}&after={revision}") as stream:
        heard = changes(stream)
        assert next(heard) == last
        for key in (inner, first, last):
            put(asked, key)
        assert [next(heard), next(heard)] == [first, last]


def test_a_watch_of_a_keyspace_ends_at_a_new_one_and_then_leaves_out_the_keys_that_it_hides(node):
    upgraded(node.cluster)
    node.call("lease/grant", ID=1, TTL=600)
    put(node, "/new/hidden", lease=1)
    with node.open("GET /v1/watch?keyspace=default") as stream:
        node.quorate("keyspace", "create", "new", "--prefix", "/new/", "--replication", "local", "--hide-existing")
        assert b"read the keys again" in next(line for line in stream if line.startswith(b"data:"))
    with node.open("GET /v1/watch?keyspace=default") as stream:
        node.do("DELETE /v1/leases/1")
        put(node, "after")
        assert next(changes(stream)) == "after"


def test_leases_are_listed_with_their_times(node):
    ids = [-1, 1, 2, 2**63 - 1]
    for lease in ids:
        node.call("lease/grant", ID=str(lease), TTL=600)
    assert collected(node, "/v1/leases?limit=1", "leases", "lease") == [f"{lease % 2**64:x}" for lease in ids]
    page = node.do("GET /v1/leases").json()
    assert page["count"] == 4 and all(500_000 < row["left_ms"] <= row["term_ms"] == 600_000 for row in page["leases"])
    assert node.do("GET /v1/whoami").json() == {"authentication": False, "roles": [], "administrator": True}


@pytest.mark.needs("etcdctl")
def test_a_lease_shows_its_keys_in_keyspaces_that_the_node_does_not_hold(asked):
    asked.call("lease/grant", ID=10, TTL=600)
    keys = ["/hashed/l1", "/hashed/l2", "/one/b/in/l", "/one/l", "leased"]
    for key in keys:
        put(asked, key, lease=10)
    told = asked.etcdctl("lease", "timetolive", "--keys", "a")
    assert all(key in told for key in keys), told
    assert collected(asked, "/v1/leases/a?limit=2", "keys", "key") == keys
    asked.do("DELETE /v1/leases/a")
    assert [asked.request(f"{method} /v1/leases/a").status for method in ("GET", "DELETE")] == [404, 404]


def test_the_keys_of_a_lease_come_in_pages_of_bounded_size(node):
    node.call("lease/grant", ID=1, TTL=600)
    keys = [f"{number:02}" + "k" * 20_000 for number in range(30)]
    for key in keys:
        put(node, key, lease=1)
    assert [len(page["keys"]) for page in pages(node, "/v1/leases/1")] == [14, 14, 2]


def test_locks_of_all_keyspaces_are_listed_in_pages_with_their_time_left(asked):
    locks = ["/one/lock", "/one/lock-2", "lock", "lock/deeper"]
    for name in locks:
        asked.do(f"POST /v1/locks/{name}", {"duration_ms": 600_000})
    for path in ("/v1/locks", "/v1/locks?limit=1", "/v1/locks?limit=4"):
        assert collected(asked, path, "locks", "name") == locks
        assert all(0 < holder["left_ms"] <= 600_000 for [holder] in collected(asked, path, "locks", "holders"))
    assert collected(asked, "/v1/locks?prefix=/one/&limit=1", "locks", "name") == locks[:2]


def test_a_keyspace_that_is_down_is_named_and_hides_nothing_else(cluster):
    node = upgraded(cluster)[1]
    node.quorate("keyspace", "create", "one", "--prefix", "/one/", "--replication", "local", "--on", 3)
    lease = node.do("POST /v1/locks/near", {"duration_ms": 600_000}).json()["lease"]
    node.do(f"PUT /v1/kv//one/a?lease={lease}", "v")
    cluster[2].kill()
    node.insist("put", "/a", "v")
    assert names(node, "prefix=/&delimiter=/") == ["/a", "/one/"]
    assert "keyspace one" in node.request("GET /v1/keys?prefix=/").text
    locks, shown = node.do("GET /v1/locks").json(), node.do(f"GET /v1/leases/{lease}").json()
    assert (len(locks["locks"]), locks["unreached"], len(shown["keys"]), shown["unreached"]) == (1, ["one"], 1, ["one"])
    assert len(node.call("lease/timetolive", ID=str(int(lease, 16)), keys=True)["keys"]) == 1
