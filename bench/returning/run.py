#!/usr/bin/env python3
"""Kills a node of a full store under load, starts it again, and measures how soon it is back and how much it receives.

    bench/returning/run.py                               a store of 2,000 MB; each node is away for 10 s in turn
    bench/returning/run.py --megabytes 50 --rate 500 --away 3
    bench/returning/run.py --kind consensus

The target is a member again within 2 s of its start, which has received at most twice what was written since it was killed. What was
written counts as the keys and values of the load. The exit code is 1 if a round misses the target, or a write fails.
"""

import argparse
import base64
import http.client
import json
import pathlib
import signal
import sys
import tempfile
import time
import urllib.request

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from common import Cluster, create_keyspace, failed, get, is_whole, load, result, say, settle, short, table

PREFIX = "/returning/"
KEY_BYTES = 16
FILL_VALUE_BYTES = 10_000
BACK_WITHIN_S, RECEIVED_RATIO_MAX = 2, 2
LOAD_BEFORE_S, LOAD_AFTER_S = 2, 5
RETURN_WAIT_S = 600
RECEIVED = "etcd_network_peer_received_bytes_total"
APPLIED = 'quorate_keyspace_applied_index{keyspace="returning"}'  # only with --kind consensus


def metric(endpoint: str, name: str) -> int:
    """The value of a metric, or 0 if the node does not have it."""
    with urllib.request.urlopen(f"http://{endpoint}/metrics", timeout=10) as answer:
        lines = answer.read().decode().splitlines()
    return next((int(line.split()[1]) for line in lines if line.startswith(name + " ")), 0)


def is_back(cluster: Cluster, node: int, applied: int) -> bool:
    """Whether the node is a member of all chains, has applied the keyspace's log that far, and answers a linearizable read.

    The read alone proves nothing: a node passes it on to the others while its own keyspace is not open.
    """
    read = json.dumps({"key": base64.b64encode(PREFIX.encode()).decode()})
    try:
        has_caught_up = is_whole(cluster) and metric(cluster[node].address, APPLIED) >= applied
        return has_caught_up and "header" in get(cluster[node].address, "/v3/kv/range", read)
    except (OSError, ValueError, http.client.HTTPException):
        return False


def fill(cluster: Cluster, megabytes: int) -> None:
    count = megabytes * 1_000_000 // FILL_VALUE_BYTES
    words = ["--keys", count, "--count", count, "--value-bytes", FILL_VALUE_BYTES, "--prefix", PREFIX + "full/"]
    report = result(load(cluster.binary, cluster.addresses, "fill", *words), patience_s=3600)
    if failed(report):
        sys.exit(f"cannot fill the store: {report['errors']}")


def measure(cluster: Cluster, node: int, args: argparse.Namespace) -> tuple[list[object], bool]:
    """One round: its row, and whether it meets the target."""
    others = [cluster[other].address for other in range(len(cluster)) if other != node]
    words = ["--rate", args.rate, "--value-bytes", args.value_bytes, "--key-bytes", KEY_BYTES, "--prefix", PREFIX]
    load_s = LOAD_BEFORE_S + args.away + LOAD_AFTER_S
    running = load(cluster.binary, others, "put", *words, "--duration", f"{load_s}s")
    time.sleep(LOAD_BEFORE_S)
    killed = time.monotonic()
    cluster[node].signal(signal.SIGTERM if args.clean else signal.SIGKILL)
    time.sleep(args.away)
    cluster[node].kill()
    applied = max(metric(other, APPLIED) for other in others)
    started = time.monotonic()
    cluster[node].start()
    while not is_back(cluster, node, applied):
        if time.monotonic() > started + RETURN_WAIT_S:
            raise TimeoutError(f"node {node + 1} is not back after {RETURN_WAIT_S} s: see {cluster[node].log}")
        time.sleep(0.02)
    back = time.monotonic()
    received = metric(cluster[node].address, RECEIVED)
    report = result(running)
    loaded_s = min(back - killed, args.away + LOAD_AFTER_S)
    written = min(args.rate, report["per_second"]) * loaded_s * (len(PREFIX) + KEY_BYTES + args.value_bytes)
    row = [node + 1, short(written / 1e6), short(received / 1e6), short(received / written), short(back - started), failed(report)]
    return row, back - started <= BACK_WITHIN_S and received <= RECEIVED_RATIO_MAX * written and not failed(report)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", default="target/release/quorate")
    parser.add_argument("--kind", choices=["chain", "consensus"], default="chain")
    parser.add_argument("--megabytes", type=int, default=2_000, help="the values in the store")
    parser.add_argument("--away", type=int, default=10, help="seconds")
    parser.add_argument("--rate", type=int, default=5_000, help="puts a second")
    parser.add_argument("--value-bytes", type=int, default=1_000, help="of these puts")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--clean", action="store_true", help="stop the node with SIGTERM instead")
    parser.add_argument("--out", type=pathlib.Path, help="also write the result to this file")
    args = parser.parse_args()
    outcomes = []
    with tempfile.TemporaryDirectory(prefix="returning-") as home:
        cluster = Cluster(args.binary, home)
        try:
            cluster.up()
            settle(cluster)
            if args.kind != "chain":
                create_keyspace(cluster, PREFIX.strip("/"), args.kind)
            fill(cluster, args.megabytes)
            for number in range(args.rounds):
                settle(cluster)
                outcomes.append(measure(cluster, number % len(cluster), args))
        finally:
            cluster.down()
    heads = ["node", "MB written meanwhile", "MB received", "ratio", "s from its start until it is back", "failed writes"]
    say(table(heads, [row for row, _ in outcomes]), args.out)
    sys.exit(0 if all(is_met for _, is_met in outcomes) else 1)


if __name__ == "__main__":
    main()
