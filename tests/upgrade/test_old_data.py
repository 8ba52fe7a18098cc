"""This program opens the data that earlier releases wrote, and shows what was noted then. The recorded files are never edited."""

import json
import sys
import tarfile
from pathlib import Path

import pytest
from rig import ROOT, Dev, RefusedError, b64, free_port, run, until
from rig.cluster import DEV_OFFSETS

HERE = Path(__file__).parent
#: The folder of 456937c stores the port of its first node.
PORT = 2650
#: Each keyspace has the keys below /NAME/.
KEYSPACES = {
    "kc": "chain", "ks": "consensus", "kq": "quorum", "kg": "gossip", "kl": "local",
    "hc": "chain", "hs": "consensus", "hq": "quorum", "hg": "gossip",
}
WITH_HISTORY = ["kc", "kl", "ks"]
PREFIXES = ["plain/", "bin/", "many/", "txn/", "history/", "leased/", "prices", "etcdlock", "boss"]
LEASES = (7007, 7008)
VERSION_QUERIES = [
    "", "?version=1", "?version=2", "?detail=order-17", "?detail=order-18", "?detail=order-19", "?list=versions", "?list=details&version=1",
]


@pytest.fixture(scope="module")
def old_folder(module_folder):
    """The folder of `quorate dev` of 456937c: 16 keyspaces of all kinds, history, leases, locks and versions."""
    with tarfile.open(HERE / "456937c.tar.xz") as archive:
        archive.extractall(module_folder)
    return module_folder / "data-baseline"


@pytest.fixture(scope="module")
def noted(old_folder):
    return json.loads((old_folder / "expected.json").read_text())


@pytest.fixture(scope="module")
def dev(binary, module_folder, old_folder):
    dev = Dev(binary, module_folder, base_port=free_port(DEV_OFFSETS, [PORT]))
    dev.data = old_folder
    return dev.up()


def page(node, prefix):
    end = prefix[:-1] + chr(ord(prefix[-1]) + 1)
    kvs = node.call("kv/range", key=b64(prefix), range_end=b64(end)).get("kvs", [])
    return [{name: value if len(str(value)) < 300 else f"{len(value)} signs" for name, value in kv.items()} for kv in kvs]


def read_at(node, key, revision):
    return node.request("POST /v3/kv/range", {"key": b64(key), "revision": revision})


def shown(node, kept):
    """Everything that a node serves, in the form of expected.json. The history before the revision `kept` was compacted."""
    facts = {prefix: page(node, prefix) for prefix in PREFIXES}
    for name, kind in KEYSPACES.items():
        facts[name] = page(node, f"/{name}/")
        if kind in ("quorum", "gossip"):  # their revisions are times
            facts[name] = [[kv["key"], kv.get("value")] for kv in facts[name]]
    facts["old"] = [read_at(node, "history/a", revision).json().get("kvs") for revision in range(kept, kept + 4)]
    facts["compacted"] = read_at(node, "history/a", kept - 1).status
    for name in WITH_HISTORY:
        now = max(int(kv["mod_revision"]) for kv in facts[name])
        facts[f"old {name}"] = [read_at(node, f"/{name}/history", revision).status for revision in (now - 2, now - 1, now)]
    facts["leases"] = sorted({int(lease["ID"]) for lease in node.call("lease/leases").get("leases", [])} & {*LEASES})
    for lease in LEASES:
        about = node.call("lease/timetolive", ID=lease, keys=True)
        lives = int(about["TTL"]) > int(about["grantedTTL"]) * 0.9
        facts[f"lease {lease}"] = {"granted": about["grantedTTL"], "keys": sorted(about.get("keys", [])), "lives": lives}
    facts["versions"] = {query: node.request(f"GET /v1/versions/prices{query}").text for query in VERSION_QUERIES}
    holders = node.do("GET /v1/locks/jobs/kept").json()["holders"]
    facts["lock"] = [[holder.get("owner"), holder.get("reason"), holder.get("fence")] for holder in holders]
    facts["leader"] = node.call("election/leader", name=b64("boss"))["kv"]
    return facts


def keyspaces(node):
    return sorted(
        [row["keyspace"], row["name"], row["prefix"], row["replication"], (row.get("shard") or {}).get("count"), sorted(row["nodes"])]
        for row in node.do("GET /v1/keyspaces").json()["keyspaces"]
    )


def eventually(look):
    """Gossip and shards may need a moment after a start."""
    until("the nodes have caught up", lambda: look() or True, 20, despite=(AssertionError, RefusedError, LookupError, ValueError))


@pytest.mark.parametrize("number", [1, 2, 3])
def test_a_node_shows_what_456937c_wrote(dev, noted, number):
    def look():
        assert shown(dev[number - 1], noted["given"]["kept"]) == noted[f"node{number}"]

    eventually(look)


def test_the_keyspaces_of_456937c_are_on_their_nodes(dev, noted):
    def look():
        assert keyspaces(dev[0]) == noted["keyspaces"]

    eventually(look)


def test_only_the_fence_of_a_lock_of_456937c_is_accepted(dev, noted):
    held = noted["given"]["held"]
    for fence, status in ((held["fence"], 200), (held["fence"] + 1, 412)):
        assert dev[1].request("PUT /v1/kv/fenced", "x", {"quorate-fence": f"{fence}@{held['key']}"}).status == status


def test_an_operation_of_456937c_is_not_applied_again(dev, noted):
    assert dev[1].do("PUT /v1/kv/once", "first", {"idempotency-key": "baseline"}).json() == noted["given"]["once"]


def test_every_keyspace_of_456937c_takes_a_write(dev):
    for key in [*(f"/{name}/new" for name in KEYSPACES), "plain/new"]:
        until(f"{key} is written", lambda key=key: dev[0].call("kv/put", key=b64(key), value=b64("n")), 10, despite=(RefusedError,))
    assert page(dev[2], "plain/new")


@pytest.mark.parametrize("commit", ["943fda6", "dbda395"])
def test_the_data_commands_routes_and_metrics_of_a_release_are_all_there(binary, commit):
    """Its program `check` was recorded together with the data, and says what it compares."""
    print(run(sys.executable, HERE / commit / "check", binary, environment={"QUORATE_PYTHON": str(ROOT / "clients/python")}, timeout=300))
