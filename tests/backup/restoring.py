"""A restore or an import makes a cluster of one node, which then grows to three."""

from __future__ import annotations

import json
import time
from pathlib import Path
from typing import Any

from rig import Cluster, Node, RefusedError, run, until


def first_of_three(binary: str, folder: Path, settings: str = "") -> Node:
    """The only founder of a cluster. It is not started."""
    return Cluster(binary, folder, founders=1, name="saved", settings=settings)[0]


def restore(node: Node, file: Path, *flags: object) -> None:
    run(node.binary, "snapshot", "restore", file, "--config", node.config, *flags)
    node.restart()


def restore_newest_backup(node: Node) -> None:
    file = node.cluster.folder / "fetched.db"
    run(node.binary, "snapshot", "fetch", file, "--config", node.config)
    restore(node, file, "--new-cluster=again")


def grow(first: Node) -> Cluster:
    """Lets the other two nodes join as the user of the first, and waits until all are in the chain."""
    for node in first.cluster[1:]:
        node.user = first.user
        until(f"node {node.number} joins", lambda node=node: node.join() is None, despite=(RefusedError,))
        node.restart()
        if first.user:
            node.log_in(*first.user.split(":"))
    wait_for_nodes(first, "default", 3)
    return first.cluster


def keyspaces(node: Node) -> dict[str, Any]:
    return {row["name"]: row for row in node.do("GET /v1/keyspaces").json()["keyspaces"]}


def wait_for_nodes(node: Node, keyspace: str, count: int) -> None:
    def has_arrived() -> bool:
        row = keyspaces(node)[keyspace]
        return len(row["nodes"]) == count and not row.get("moves_to")

    until(f"{keyspace} is on {count} nodes", has_arrived, despite=(RefusedError,))


def backups(node: Node) -> list[Any]:
    return json.loads(run(node.binary, "snapshot", "list", "--config", node.config, "--output=json"))["backups"]


def wait_for_backup(node: Node) -> None:
    """Waits for a scheduled backup that began after this call."""
    now = time.time()
    until("there is a new backup", lambda: (node.metric("quorate_backup_last_success_timestamp_seconds") or 0) > now)
