"""`--max-txn-ops` and `--max-request-bytes` at their bounds."""

import base64
import os
import random
import time
from pathlib import Path

import pytest
from rig import Cluster, Etcd, attempt, b64, until
from rig.disks import Syncs
from rig.programs import from_debian

OPS_MAX, BYTES_MAX = 10_240, 16 << 20
RAISED = [f"--max-txn-ops={OPS_MAX}", f"--max-request-bytes={BYTES_MAX}"]


def puts(prefix, count, value=b"x"):
    return [{"request_put": {"key": b64(f"{prefix}{number}"), "value": b64(value)}} for number in range(count)]


def raised(binary, folder, replication, first_prefix=()):
    """Three members and a spare, at which the limits count."""
    settings = f'chain = [1, 2, 3]\nsystem = [1, 2, 3]\ndefault_keyspace = "{replication}"'
    cluster = Cluster(binary, folder, 4, settings=settings, flags=RAISED)
    cluster[0].prefix += first_prefix
    for node in cluster:
        node.found()
    for member in cluster.nodes[:3]:
        member.wait()
    until("the limits count", lambda: cluster[3].request("POST /v3/kv/txn", {"success": puts("first", 200)}).status == 200)
    return cluster


def term(node):
    return node.call("maintenance/status")["raftTerm"]


def written_bytes(nodes):
    return sum(int(Path(f"/proc/{node.pid}/io").read_text().split("write_bytes:")[1].split()[0]) for node in nodes)


def until_written(nodes, rest_s=0.2, slack_bytes=1 << 20):
    """The nodes share one disk. If that is slow, a request would time out behind what they still write for the earlier ones."""

    def is_at_rest():
        before = written_bytes(nodes)
        os.sync()
        time.sleep(rest_s)
        return written_bytes(nodes) - before <= slack_bytes

    until("the disk is at rest", is_at_rest)


@pytest.mark.quiet
@pytest.mark.parametrize("replication", ["chain", "consensus"])
def test_the_longest_transactions_evict_no_member(binary, folder, replication):
    first, _, last, spare = raised(binary, folder, replication)
    before = term(last)
    for node in (first, spare):
        absent = [{"key": b64(f"{node.number}/{number}"), "target": "CREATE"} for number in range(OPS_MAX)]
        assert node.call("kv/txn", compare=absent, success=puts(f"{node.number}/", OPS_MAX, bytes(100)))["succeeded"]
        assert "too many operations" in node.request("POST /v3/kv/txn", {"success": puts("more", OPS_MAX + 1)}).text
    assert term(last) == before
    spare.kill()  # or it could take the place of the member that restarts
    last.restart()
    assert last.call("kv/range", key=b64("4/"), range_end=b64("40"), count_only=True)["count"] == str(OPS_MAX)


@pytest.mark.quiet
@pytest.mark.parametrize("replication", ["chain", "consensus"])
def test_the_largest_values_evict_no_member(binary, folder, replication):
    first, _, last, spare = raised(binary, folder, replication)
    before, value = term(last), random.Random(1).randbytes(BYTES_MAX - 1024)
    for node in (first, spare):
        revision = node.call("kv/put", key=b64("large"), value=b64(value))["header"]["revision"]
    assert "request is too large" in first.request("POST /v3/kv/put", {"key": b64("larger"), "value": b64(value + value[:4096])}).text
    assert base64.b64decode(spare.call("kv/range", key=b64("large"))["kvs"][0]["value"]) == value
    with spare.open("POST /v3/watch", {"create_request": {"key": b64("large"), "start_revision": revision}}) as events:
        assert b'"created":true' in events.readline()
        assert b64(value).encode() in events.readline()
    assert term(last) == before


@pytest.mark.quiet
@pytest.mark.long
@pytest.mark.parametrize("replication", ["chain", "consensus"])
def test_the_longest_transactions_beside_the_largest_value_evict_no_member(binary, folder, replication):
    first, _, last, spare = cluster = raised(binary, folder, replication)
    before, value = term(last), random.Random(1).randbytes(BYTES_MAX - 1024)
    for node in (first, last, spare):
        until_written(cluster)
        node.call("kv/put", key=b64("large"), value=b64(value))
        absent = [{"key": b64(f"{node.number}/{number}"), "target": "CREATE"} for number in range(OPS_MAX)]
        assert node.call("kv/txn", compare=absent, success=puts(f"{node.number}/", OPS_MAX, value[:1500]))["succeeded"]
    assert term(last) == before
    spare.kill()  # or it could take the place of the member that restarts
    last.restart()
    assert base64.b64decode(last.call("kv/range", key=b64("large"))["kvs"][0]["value"]) == value


@pytest.mark.quiet
def test_a_disk_that_needs_over_a_second_for_the_largest_value_keeps_its_place(binary, folder):
    syncs = Syncs(folder / "syncs")
    first, _, last, _ = raised(binary, folder, "chain", syncs.prefix)
    before, request = term(last), {"key": b64("large"), "value": b64(bytes(BYTES_MAX - 1024))}
    until_written([first], rest_s=1.5, slack_bytes=0)  # the small writes of founding have no excuse for such a disk
    with syncs.slow(1.2):
        first.call("kv/put", **request)
    assert term(last) == before


def test_a_lowered_limit_counts_keys_and_values_in_each_api(binary, folder):
    [node] = Cluster(binary, folder, 1, flags=["--max-request-bytes=1000"]).up()
    key, value = "k" * 600, "v" * 600
    assert node.request("PUT /v1/kv/short", value).status == 200
    assert node.request(f"PUT /v1/kv/{key}", value).status == 413
    assert node.request(f"PUT /v1/versions/{key}", value).status == 413
    assert "request is too large" in node.request("POST /v3/kv/put", {"key": b64(key), "value": b64(value)}).text


def test_an_import_warns_of_values_that_could_not_be_written_again(binary, folder):
    [etcd] = Cluster(from_debian("etcd", "etcd-server"), folder / "etcd", 1, flags=RAISED, node_type=Etcd).up()
    etcd.call("kv/put", key=b64("large"), value=b64(bytes(3_000_000)))
    etcd.etcdctl("snapshot", "save", folder / "etcd.db")
    for name, settings, warns in (("usual", "", True), ("raised", "bounds.request_bytes_max = 4000000", False)):
        [node] = Cluster(binary, folder / name, 1, settings=settings)
        done = attempt(binary, "import", folder / "etcd.db", "--config", node.config)
        assert done.returncode == 0, done.stderr
        assert ("request_bytes_max" in done.stdout + done.stderr) == warns
