"""All keyspaces of a node share one budget of memory."""

import re
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

from rig import Cluster, b64, until

BUDGET = 16 << 20
VALUE = b64("v" * 20_000)


def anonymous_mib(node):
    return int(re.search(r"RssAnon:\s*(\d+)", Path(f"/proc/{node.pid}/status").read_text())[1]) / 1024


def test_keyspaces_share_the_budget_and_lose_nothing(binary, folder):
    node = Cluster(binary, folder, settings=f"[bounds]\nmemory_bytes = {BUDGET}\nfailover_min_ms = 2000\nrequest_timeout_ms = 30000").up()[0]
    kinds = ("chain", "consensus", "local")
    for kind in kinds:
        node.quorate("keyspace", "create", kind, "--prefix", f"/{kind}/", "--replication", kind)
    keys = [b64(f"/{kind}/{number}") for number in range(150) for kind in (*kinds, "default")]
    for key in keys:
        node.call("kv/put", key=key, value=VALUE)
    until("the writes are within their half", lambda: node.metric("quorate_memory_writes_bytes") <= BUDGET / 2)
    until("a checkpoint came long before `checkpoint_bytes`", lambda: node.metric("quorate_store_checkpoint_index") > 20)
    node.restart()
    for kind in kinds:
        node.insist("get", f"/{kind}/0")
    assert all(node.call("kv/range", key=key)["kvs"][0]["value"] == VALUE for key in keys)
    assert 0 < node.metric("quorate_memory_cache_bytes") <= BUDGET / 8


def test_the_budget_follows_the_memory_of_the_process(binary, folder):
    cluster = Cluster(binary, folder, 1)
    cluster[0].prefix = ["prlimit", f"--rss={2 << 30}"]
    assert cluster.up()[0].metric("quorate_memory_budget_bytes") == 128 << 20


def test_a_keyspace_cuts_its_log_before_it_sleeps(binary, folder):
    """Otherwise all keyspaces that wake together would have their logs in memory."""
    cluster = Cluster(binary, folder, settings="[bounds]\nfailover_min_ms = 2000\nrequest_timeout_ms = 30000").up()
    kinds = ("chain", "consensus")
    for kind in kinds:
        cluster[0].quorate("keyspace", "create", kind, "--prefix", f"/{kind}/", "--replication", kind)
    keys = [b64(f"/{kind}/{number}") for kind in kinds for number in range(150)]
    for key in keys:
        cluster[0].call("kv/put", key=key, value=VALUE)
    time.sleep(2)  # the metric lags by a second, and would still show the logs from before the puts
    for node in cluster:
        until("the logs are short", lambda node=node: all(node.metric(f'quorate_keyspace_wal_bytes{{keyspace="{kind}"}}') < 1 << 20 for kind in kinds))
    cluster.kill()
    cluster.up()
    for kind in kinds:
        cluster[1].insist("get", f"/{kind}/0")
    assert all(cluster[1].call("kv/range", key=key)["kvs"][0]["value"] == VALUE for key in keys)


def test_the_buffers_of_logs_and_links_do_not_keep_the_size_of_a_burst(binary, folder):
    cluster = Cluster(binary, folder, settings=f"[bounds]\nmemory_bytes = {BUDGET}\nfailover_min_ms = 2000\nrequest_timeout_ms = 30000").up()
    keys = [f"/{number}/key" for number in range(6)]
    for number, key in enumerate(keys):
        cluster[0].quorate("keyspace", "create", f"k{number}", "--prefix", f"/{number}/", "--on", "1,2,3")

    def resident_mib():
        """Small writes keep the keyspaces awake, since a sleeping one has no buffers."""
        for key in keys:
            cluster[0].insist("put", key, "small")
        return sum(map(anonymous_mib, cluster))

    before = resident_mib()
    for key in keys * 4:  # these pass through all logs and links, and store nothing
        put = {"request_put": {"key": b64(key), "value": b64("v" * 1_000_000)}}
        cluster[0].call("kv/txn", compare=[{"key": b64(key), "target": "VALUE", "value": b64("other")}], success=[put])
    until("the nodes have freed the buffers", lambda: resident_mib() - before < 110, pause_s=0.5)  # untrimmed, they keep 170 MiB


def test_a_small_value_does_not_keep_the_buffer_in_which_it_came(binary, folder):
    """The log keeps its newest commands in memory, and counts only their own bytes."""
    node = Cluster(binary, folder).up()[0]
    node.insist("put", "key", "small")

    def put_often(_):
        with closing(node.connect()) as connection:
            for _ in range(1000):
                connection.request("PUT", "/v1/kv/key", b"small")
                response = connection.getresponse()
                assert response.read() and response.status == 200

    before = anonymous_mib(node)
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(put_often, range(8)))
    assert anonymous_mib(node) - before < 16  # with the buffers, it is 32 MiB


def test_the_default_keyspace_cuts_its_log_when_writes_pause(binary, folder):
    [node] = Cluster(binary, folder, 1).up()
    value = b64("v" * 100_000)

    def is_long_after_writes():
        for number in range(30):
            node.call("kv/put", key=b64(f"k{number}"), value=value)
        return node.metric("quorate_wal_bytes") > 2 << 20

    until("the cuts of a new cluster are over", lambda: node.metric("quorate_feature_level") >= 15)
    until("the log is long", is_long_after_writes)
    until("the log is short", lambda: node.metric("quorate_wal_bytes") < 1 << 20, 120)
    node.restart()
    assert [kv["value"] for kv in node.call("kv/range", key=b64("k"), range_end=b64("l"))["kvs"]] == [value] * 30


def test_a_node_gives_back_what_a_burst_took(binary, folder):
    [node] = Cluster(binary, folder, 1).up()
    until("the cuts of a new cluster are over", lambda: node.metric("quorate_feature_level") >= 15)
    with node.open("POST /v3/watch", {"create_request": {"key": b64("other")}}) as watch:
        assert b"created" in watch.readline()  # a watch holds a view of the store
        before, value = anonymous_mib(node), b64("v" * 1000)
        for _ in range(100):
            node.call("kv/txn", success=[{"request_put": {"key": b64(f"k{number}"), "value": value}} for number in range(100)])
        taken = anonymous_mib(node) - before
        assert taken > 16
        until("the memory is back", lambda: anonymous_mib(node) - before < taken / 2, 60, pause_s=0.5)


def test_a_slow_writer_neither_repeats_a_lull_nor_keeps_its_memory(binary, folder):
    [node] = Cluster(binary, folder, 1).up()
    node.quorate("keyspace", "create", "slow", "--prefix", "/slow/")
    node.insist("put", "/slow/beat", "small")
    before, value = anonymous_mib(node), b64("v" * 1000)
    for _ in range(100):
        node.call("kv/txn", success=[{"request_put": {"key": b64(f"/slow/{number}"), "value": value}} for number in range(100)])
    taken = anonymous_mib(node) - before
    assert taken > 16

    def oldest_segment():
        return min(node.data.glob("keyspaces/*/log/*.wal"))

    def wait_for_cut(patience_s):
        first = oldest_segment()
        until("the log is cut", lambda: oldest_segment() != first, patience_s, pause_s=0.02)

    def is_cut_after_a_write():
        time.sleep(0.5)  # between the last cut and its collection
        node.call("kv/put", key=b64("/slow/beat"), value=b64("small"))
        try:
            wait_for_cut(4)
        except TimeoutError:
            return False
        return True

    def is_memory_back_while_awake():
        node.call("kv/put", key=b64("/slow/beat"), value=b64("small"))  # sleep would free the memory, too
        return anonymous_mib(node) - before < taken / 2

    wait_for_cut(30)
    assert not all(is_cut_after_a_write() for _ in range(4))  # on a slow disk, a write may still find the first lull unfinished
    until("the memory is back", is_memory_back_while_awake, 30, pause_s=1)
