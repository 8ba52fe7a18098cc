"""How soon a node of a full store is back after a kill under load, and how much it receives.

The target is a member again within 2 s of its start, which has received at most twice what was written since it was killed. What was
written counts as the keys and values of the load. The exit code is 1 if a round misses the target, or a write fails.
"""

from __future__ import annotations

import argparse
import signal
import time
from collections.abc import Iterator

from common import Cluster, create_keyspace, failed, is_whole, load, result, settle, short, table
from rig import Node, RefusedError, b64, until
from shared import MissedError, rounds, running, survivors

PREFIX = "/returning/"
KEY_BYTES = 16
FILL_VALUE_BYTES = 10_000
BACK_WITHIN_S, RECEIVED_RATIO_MAX = 2, 2
LOAD_BEFORE_S, LOAD_AFTER_S = 2, 5
RETURN_WAIT_S = 600
RECEIVED = "etcd_network_peer_received_bytes_total"
APPLIED = 'quorate_keyspace_applied_index{keyspace="returning"}'  # only with --kind consensus


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--kind", choices=["chain", "consensus"], default="chain")
    parser.add_argument("--megabytes", type=int, default=2_000, help="the values in the store")
    parser.add_argument("--away", type=int, default=10, help="seconds")
    parser.add_argument("--rate", type=int, default=5_000, help="puts a second")
    parser.add_argument("--value-bytes", type=int, default=1_000, help="of these puts")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--clean", action="store_true", help="stop the node with SIGTERM instead")


def run(args: argparse.Namespace) -> Iterator[str]:
    with running(args) as cluster:
        if args.kind != "chain":
            create_keyspace(cluster, PREFIX.strip("/"), args.kind)
        count = args.megabytes * 1_000_000 // FILL_VALUE_BYTES
        words = ["--keys", count, "--count", count, "--value-bytes", FILL_VALUE_BYTES, "--prefix", PREFIX + "full/"]
        report = result(load(args.binary, cluster.addresses, "fill", *words), patience_s=3600)
        if failed(report):
            raise RefusedError(f"cannot fill the store: {report['errors']}")
        outcomes = [measure(args, cluster, cluster[number % len(cluster)]) for number in rounds(args.rounds)]
    heads = ["node", "MB written meanwhile", "MB received", "ratio", "s from its start until it is back", "failed writes"]
    yield table(heads, [row for row, _ in outcomes])
    if not all(is_met for _, is_met in outcomes):
        raise MissedError("a node came back late or received too much, or a write failed")


def measure(args: argparse.Namespace, cluster: Cluster, node: Node) -> tuple[list[object], bool]:
    """One round: its row, and whether it meets the target."""
    settle(cluster)
    words = ["--rate", args.rate, "--value-bytes", args.value_bytes, "--key-bytes", KEY_BYTES, "--prefix", PREFIX]
    puts = load(args.binary, survivors(cluster, node), "put", *words, "--duration-s", LOAD_BEFORE_S + args.away + LOAD_AFTER_S)
    time.sleep(LOAD_BEFORE_S)
    killed = time.monotonic()
    node.signal(signal.SIGTERM if args.clean else signal.SIGKILL)
    time.sleep(args.away)
    node.kill()
    applied = max(other.metric(APPLIED) or 0 for other in cluster if other is not node)
    started = time.monotonic()
    node.start()
    until(f"node {node.number} is back", lambda: is_back(cluster, node, applied), RETURN_WAIT_S, pause_s=0.02)
    back = time.monotonic()
    received = node.metric(RECEIVED) or 0
    report = result(puts)
    loaded_s = min(back - killed, args.away + LOAD_AFTER_S)
    written = min(args.rate, report["per_second"]) * loaded_s * (len(PREFIX) + KEY_BYTES + args.value_bytes)
    row = [node.number, short(written / 1e6), short(received / 1e6), short(received / written), short(back - started), failed(report)]
    return row, back - started <= BACK_WITHIN_S and received <= RECEIVED_RATIO_MAX * written and not failed(report)


def is_back(cluster: Cluster, node: Node, applied: float) -> bool:
    """Whether the node is a member of all chains, has applied the keyspace's log that far, and answers a linearizable read.

    The read alone proves nothing: a node passes it on to the others while its own keyspace is not open.
    """
    has_caught_up = is_whole(cluster) and (node.metric(APPLIED) or 0) >= applied
    return has_caught_up and node.request("POST /v3/kv/range", {"key": b64(PREFIX)}, timeout=5).status == 200
