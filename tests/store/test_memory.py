"""All keyspaces of a node share one budget of memory."""

import time

from rig import Cluster, b64, until

BUDGET = 16 << 20
VALUE = b64("v" * 20_000)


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
