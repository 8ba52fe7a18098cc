"""What `quorate get`, `put`, `del`, `watch` and `elect` can do, done in `/v1`."""

from __future__ import annotations

import json
from typing import Any

import pytest
from rig import Cluster, Node, b64, until


@pytest.fixture(scope="module")
def asked(binary, module_folder):
    return Cluster(binary, module_folder, 1).up()[0]


def put(node: Node, key: str, value: str = "v") -> int:
    return int(node.do(f"PUT /v1/kv/{key}", value).json()["revision"])


def pairs(rows: list[Any]) -> list[tuple[str, str]]:
    return [(row["key"], row["value"]) for row in rows]


def listed(node: Node, query: str) -> list[str]:
    keys, path = [], f"/v1/kv?{query}"
    while path:
        page = node.do(f"GET {path}").json()
        keys += [row["key"] for row in page["keys"]]
        path = page.get("next", "")
    return keys


def test_a_range_is_listed_counted_and_deleted(asked):
    # The other tests have only keys before these.
    for key in ("y/1", "y/2", "y/3", "y/4", "z"):
        put(asked, key, key.upper())
    assert listed(asked, "from=y/2&limit=1") == ["y/2", "y/3", "y/4", "z"]
    assert listed(asked, "from=y/2&range_end=y/4&limit=1&serializable=true") == ["y/2", "y/3"]
    assert asked.do("GET /v1/keys/count?from=y/2&range_end=z").json() == {"count": 3}

    answer = asked.do("DELETE /v1/kv?from=y/2&range_end=y/4&previous=true").json()
    assert (answer["deleted"], pairs(answer["previous"])) == (2, [("y/2", "Y/2"), ("y/3", "Y/3")])
    first = asked.do("DELETE /v1/kv?prefix=y/", headers={"idempotency-key": "1"}).json()
    assert first["deleted"] == 2 and "previous" not in first
    put(asked, "y/5")
    assert asked.do("DELETE /v1/kv?prefix=y/", headers={"idempotency-key": "1"}).json() == first
    assert listed(asked, "from=y") == ["y/5", "z"]
    assert asked.do("DELETE /v1/kv?from=y").json()["deleted"] == 2


def test_no_range_is_deleted_by_accident(asked):
    put(asked, "kept")
    for query in (
        "", "?prefix=", "?prefix", "?from=", "?previous=true", "?range_end=z", "?from=a&range_end=", "?from=a&range_end=%00",
        "?from=a&prefix=b", "?prefx=k", "?prefix=k&previous=yes",
    ):
        assert asked.request(f"DELETE /v1/kv{query}").status == 400, query
    assert asked.request("DELETE /v1/kv?prefix=k", headers={"if-match": "1"}).status == 400
    assert asked.request("DELETE /v1/kv/").status == 404
    assert asked.do("GET /v1/kv/kept").text == "v"


def test_a_range_is_deleted_under_a_fence_only_while_the_lock_is_held(asked):
    held = asked.do("POST /v1/locks/cleaner", {"duration_ms": 600_000}).json()
    fence = {"quorate-fence": f"{held['fence']}@{held['key']}"}
    put(asked, "fenced/1")
    assert asked.do("DELETE /v1/kv?prefix=fenced/", headers=fence).json()["deleted"] == 1
    put(asked, "fenced/2")
    asked.do(f"DELETE /v1/locks/cleaner?lease={held['lease']}")
    assert asked.request("DELETE /v1/kv?prefix=fenced/", headers=fence).status == 412
    assert listed(asked, "prefix=fenced/") == ["fenced/2"]


def test_earlier_values_are_told_by_writes_reads_and_watches(asked):
    before = put(asked, "o")
    created = asked.do("PUT /v1/kv/p?previous=true", "one").json()
    assert "previous" not in created
    assert asked.do("PUT /v1/kv/p?previous=true", "two").json()["previous"]["value"] == "one"
    assert asked.do("PUT /v1/kv/p?previous=true", "three", {"if-match": "*"}).json()["previous"]["value"] == "two"
    put(asked, "q")
    assert asked.do("DELETE /v1/kv/p?previous=true").json()["previous"]["value"] == "three"

    assert asked.do(f"GET /v1/kv/p?revision={created['revision']}").text == "one"
    missing = asked.request(f"GET /v1/kv/p?revision={before}")
    assert (missing.status, missing.json()["revision"]) == (404, before)
    assert asked.request(f"GET /v1/kv/p?revision={before}&wait=1").status == 400

    for keys, expected in (
        ("from=p&previous=true", [("p", None), ("p", "one"), ("p", "two"), ("q", None), ("p", "three")]),
        ("from=p&range_end=q", [("p", None)] * 4),
    ):
        with asked.open(f"GET /v1/watch?{keys}&after={before - 1}") as stream:
            changes = (json.loads(line[5:]) for line in stream if line.startswith(b"data:"))
            heard = [next(changes) for _ in expected]
        assert [(change["key"], change.get("previous", {}).get("value")) for change in heard] == expected


def test_an_election_is_a_lock_with_a_value(asked):
    held = asked.do("POST /v1/locks/election", {"value": "db1:5432", "duration_ms": 600_000}).json()
    assert asked.call("election/leader", name=b64("election"))["kv"]["value"] == b64("db1:5432")
    assert asked.do("GET /v1/locks/election").json()["holders"][0]["owner"] == "db1:5432"
    assert asked.do(f"GET /v1/kv/election/{held['lease']}").text == "db1:5432"


def test_a_serializable_read_needs_no_majority(cluster):
    put(cluster[0], "a")
    cluster[0].do("GET /v1/kv/a")
    for other in (cluster[1], cluster[2]):
        other.kill()
    until("the node refuses ordinary reads", lambda: cluster[0].request("GET /v1/kv/a", timeout=1).status != 200)
    assert cluster[0].do("GET /v1/kv/a?serializable=true").text == "v"
    assert listed(cluster[0], "from=a&range_end=b&serializable=true") == ["a"]
