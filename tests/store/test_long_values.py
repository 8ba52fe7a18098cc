"""Values that the store keeps in files of their own: their space, their repair, and their way through a snapshot."""

import base64
import contextlib
import random

from rig import Cluster, b64, run, until

VALUE_BYTES, KEY_COUNT = 100_000, 100
SETTINGS = "[bounds]\ncache_bytes = 65536\ncheckpoint_bytes = 1048576"
#: How a segment of the log begins that has a base.
BASE_HEAD = b"QrSegmnt\3\0\0\0\1\0\0\0"


def value(number, turn=0):
    return random.Random(f"{number} {turn}").randbytes(VALUE_BYTES)


def put(node, numbers, turn=0):
    """Returns the last revision."""
    return [node.call("kv/put", key=b64(f"k{number:03}"), value=b64(value(number, turn))) for number in numbers][-1]["header"]["revision"]


def values_at(node):
    return [base64.b64decode(kv["value"]) for kv in node.call("kv/range", key=b64("k"), range_end=b64("l"), serializable=True)["kvs"]]


def files(node):
    return list(node.data.glob("store/keyspaces/*/long-values/*"))


def file_bytes(node):
    with contextlib.suppress(FileNotFoundError):
        return sum(file.stat().st_size for file in files(node))
    return file_bytes(node)


def filled(binary, folder, count):
    cluster = Cluster(binary, folder, count, settings=SETTINGS).up()
    until("all features are on", lambda: all(node.metric("quorate_feature_level") >= 15 for node in cluster))
    put(cluster[0], range(KEY_COUNT))
    until("the files have most values", lambda: all(file_bytes(node) > KEY_COUNT * VALUE_BYTES * 0.8 for node in cluster))
    return cluster


def test_a_value_is_stored_once_and_a_compaction_frees_its_space(binary, folder):
    [node] = filled(binary, folder, 1)
    for turn in range(1, 6):
        revision = put(node, [number for number in range(KEY_COUNT) if number % 10], turn)
    assert file_bytes(node) < 6 * KEY_COUNT * VALUE_BYTES
    node.call("kv/compaction", revision=revision)
    until("the files shrink", lambda: file_bytes(node) < 2 * KEY_COUNT * VALUE_BYTES + (8 << 20), 60)
    node.restart()
    assert values_at(node) == [value(number, 5 if number % 10 else 0) for number in range(KEY_COUNT)]


def test_values_from_before_a_restart_give_their_space_back_too(binary, folder):
    [node] = filled(binary, folder, 1)
    node.restart()
    node.etcdctl("del", "--prefix", "k")
    node.call("kv/compaction", revision=node.call("kv/put", key=b64("later"), value="")["header"]["revision"])
    until("the files are gone", lambda: not files(node), 30)


def test_a_damaged_value_is_repaired_from_the_other_nodes(binary, folder):
    node = filled(binary, folder, 3)[2]
    with files(node)[0].open("r+b") as file:
        file.seek(VALUE_BYTES // 2)
        file.write(b"damage")
    until("a read meets the damage", lambda: node.request("GET /v1/kv/k000").status != 200 and not node.pid, 60)
    node.start()
    node.wait()
    assert "long-values" in node.log.read_text()
    until("it has its own copy again", lambda: file_bytes(node) > KEY_COUNT * VALUE_BYTES * 0.8, 60)
    assert values_at(node) == [value(number) for number in range(KEY_COUNT)]


def test_a_restored_cluster_has_the_values(binary, folder):
    [node] = filled(binary, folder / "old", 1)
    node.quorate("snapshot", "save", folder / "saved.db")
    [new] = Cluster(binary, folder / "new", 1, settings=SETTINGS)
    run(binary, "snapshot", "restore", folder / "saved.db", "--config", new.config)
    assert files(new)
    new.start()
    new.wait()
    assert values_at(new) == [value(number) for number in range(KEY_COUNT)]


def test_a_node_that_is_killed_between_a_base_and_its_checkpoint_loses_nothing(binary, folder):
    [node] = filled(binary, folder, 1)
    written = {number: 0 for number in range(KEY_COUNT)}

    def is_killed_before_a_cut():
        turn = max(written.values()) + 1
        for number in range(10 + turn % 7):
            put(node, [number], turn)
            written[number] = turn
        node.kill()
        heads = [segment.open("rb").read(16) for segment in node.data.glob("log/*.wal")]
        node.restart()
        assert values_at(node) == [value(number, turn) for number, turn in written.items()]
        return heads.count(BASE_HEAD) > 1

    for _ in range(3):
        until("a kill leaves two bases", is_killed_before_a_cut, 120, pause_s=0)
