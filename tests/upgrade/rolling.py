"""Three nodes get a new program, one after the other, while writes and reads go on at the others.

No request may fail, each write must be at every node, and the cluster's feature level may rise only with the last node.
"""

from __future__ import annotations

import base64
import functools
import json
import threading
import time
from collections.abc import Sequence

from rig import Cluster, Node, b64, run, until

SETTINGS = "[bounds]\npatience_ms = 20000"
WRITERS = 4


def upgrade(cluster: Cluster, new: str, kinds: Sequence[str] = ()) -> None:
    """Starts the cluster with its own, older program and with a keyspace of each of the `kinds`, and then upgrades it to `new`."""
    for node in cluster:
        node.found()
    for node in cluster:
        wait_until_ready(node)
    restore_old_snapshot(cluster, new)
    for kind in kinds:
        cluster[0].quorate("keyspace", "create", kind, "--prefix", f"{kind}/", "--replication", kind)

    load = Load(cluster, kinds)
    try:
        while_mixed = [restart(node, load, new) for node in cluster]
        until("the feature level rises at all nodes", lambda: len(set(now := levels(cluster))) == 1 and now[0] > while_mixed[0], 30)
        restart(cluster[0], load, new)  # its log has records of both levels now
        time.sleep(1)
    finally:
        load.stop()
    print(f"{len(load.written)} writes; longest request {load.longest_s:.2f} s; feature levels {while_mixed}, and then {levels(cluster)}")
    assert load.written and not load.failed, load.failed[:5]
    assert len(set(while_mixed)) == 1, f"the feature level rose before the last node was new: {while_mixed}"

    for prefix in ["load", *kinds]:
        wanted = {key for key in load.written if key.startswith(f"{prefix}/")}
        for node in cluster:
            patience_s = 30 if prefix == "gossip" else 0  # only gossip gets time to spread them
            until(f"node {node.number} has all of {prefix}/", functools.partial(has_keys, node, prefix, wanted), patience_s)


def wait_until_ready(node: Node) -> None:
    node.wait_until(f"node {node.number} is ready", lambda: node.request("GET /readyz", timeout=2).status == 200)


def levels(cluster: Cluster) -> list[float]:
    """The feature level of each node. It is 0 for a release without feature levels."""
    return [node.metric("quorate_feature_level") or 0 for node in cluster]


def restore_old_snapshot(cluster: Cluster, new: str) -> None:
    cluster[0].do("PUT /v1/kv/saved", "x")
    file = cluster.folder / "old.snapshot"
    run(new, "snapshot", "save", file, f"--endpoints={cluster[0].address}")
    [restored] = Cluster(new, cluster.folder / "restored", 1)  # this node never starts
    said = run(new, "snapshot", "restore", file, "--config", restored.config, "--output=json")
    assert json.loads(said)["keys"] == 1, said


def restart(node: Node, load: Load, binary: str) -> float:
    """Restarts a node as an operator does. Returns the highest feature level that a node had just before."""
    time.sleep(1)
    load.serving = [other for other in node.cluster if other is not node]
    time.sleep(0.5)
    highest = max(levels(node.cluster))
    node.stop()
    node.binary = binary
    node.start()
    wait_until_ready(node)
    load.serving = list(node.cluster)
    return highest


def has_keys(node: Node, prefix: str, wanted: set[str]) -> bool:
    found = node.call("kv/range", key=b64(f"{prefix}/"), range_end=b64(f"{prefix}0"), keys_only=True, serializable=prefix == "gossip")
    return wanted <= {base64.b64decode(pair["key"]).decode() for pair in found.get("kvs", [])}


class Load:
    """Clients that write new keys and read them back at the nodes in `serving`, without ever repeating a request."""

    def __init__(self, cluster: Cluster, kinds: Sequence[str]) -> None:
        self.serving = list(cluster)
        self.failed: list[str] = []
        self.written: list[str] = []
        self.longest_s = 0.0
        self.stopped = threading.Event()
        prefixes = [*["load"] * WRITERS, *kinds]
        self.clients = [threading.Thread(target=self.run, args=(prefix, number), daemon=True) for number, prefix in enumerate(prefixes)]
        for client in self.clients:
            client.start()

    def run(self, prefix: str, client: int) -> None:
        count = 0
        while not self.stopped.is_set():
            count += 1
            key = f"{prefix}/{client}-{count:06}"
            if self.succeeds(count, "PUT", key, b"x"):
                self.written.append(key)
                if prefix != "gossip":  # where another node gets the key only later
                    self.succeeds(count + 1, "GET", key)

    def succeeds(self, turn: int, method: str, key: str, body: bytes | None = None) -> bool:
        serving, began = self.serving, time.monotonic()
        node = serving[turn % len(serving)]
        status, said = node.request(f"{method} /v1/kv/{key}", body, timeout=30)
        self.longest_s = max(self.longest_s, time.monotonic() - began)
        if status != 200:
            self.failed.append(f"{method} {key} at node {node.number}: {status} {said}")
        return status == 200

    def stop(self) -> None:
        self.stopped.set()
        for client in self.clients:
            client.join()
