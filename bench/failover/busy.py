#!/usr/bin/env python3
"""Checks that nodes that are only busy or paused stay in their chain, and prints a line for results.md.

    bench/failover/busy.py --minutes 10

Three nodes share their cores with as many busy-looping processes, and take writes. Every now
and then one node is paused (SIGSTOP) for 100 ms. None of them has failed, so the members of the chain must not
change: each join, leave or change of the active swami in that time is a false alarm.
"""

from __future__ import annotations

import argparse
import http.client
import os
import pathlib
import random
import subprocess
import sys
import tempfile
import time

from run import RATE

from common import Cluster, failed, get, load, result, settle  # importing `run` puts `common` on the path

PAUSE_S = 0.1
BETWEEN_PAUSES_S = (0.3, 1.5)
SPINNERS_A_CORE = 1


def standing(cluster: Cluster, patience_s: float = 30) -> tuple[int, int | None]:
    """The number of joins and leaves so far, and the node of the active swami."""
    deadline = time.monotonic() + patience_s
    while True:
        try:
            chains = [get(node.address, "/v1/chains")["chains"][0] for node in cluster]
            newest = max(chains, key=lambda chain: chain["prefix_len"])
            return newest["prefix_len"], newest["swami"]
        except (OSError, ValueError, LookupError, http.client.HTTPException):
            if time.monotonic() > deadline:
                raise


def pause_at_random(cluster: Cluster, until: float, chance: random.Random) -> int:
    """Pauses one random node at a time, and returns the number of pauses."""
    count = 0
    while time.monotonic() < until:
        time.sleep(chance.uniform(*BETWEEN_PAUSES_S))
        node = chance.randrange(len(cluster))
        cluster[node].pause()
        time.sleep(PAUSE_S)
        cluster[node].resume()
        count += 1
        if count % 60 == 0:
            print(f"{until - time.monotonic():.0f} s left, {standing(cluster)}", file=sys.stderr)
    return count


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=float, default=10)
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--binary", default="target/release/quorate")
    args = parser.parse_args()
    seconds, spinners = args.minutes * 60, []
    with tempfile.TemporaryDirectory(prefix="busy-") as home:
        cluster = Cluster(args.binary, pathlib.Path(home) / "nodes", args.nodes)
        try:
            cluster.up()
            settle(cluster)
            spinners = [subprocess.Popen(["sh", "-c", "while :; do :; done"])
                        for _ in range(SPINNERS_A_CORE * os.cpu_count())]
            before = standing(cluster)
            running = load(args.binary, cluster.addresses, "put", "--clients", 2000, "--connections", 20,
                           "--rate", RATE, "--duration-s", round(seconds))
            pauses = pause_at_random(cluster, time.monotonic() + seconds, random.Random(args.seed))
            report = result(running)
            after = standing(cluster)
        finally:
            for spinner in spinners:
                spinner.kill()
                spinner.wait()
            cluster.kill()
        said = "".join(node.log.read_text(errors="replace") for node in cluster)
    changes, latency = after[0] - before[0], report["latency"]["write"]
    print(f"| {args.minutes:g} | {pauses} | {changes} | {'no' if after[1] == before[1] else 'yes'} | {latency['count']} "
          f"| {failed(report)} | {latency['p50_ms']:.0f} | {latency['p99_ms']:.0f} | {latency['max_ms']:.0f} |")
    if changes:
        sys.exit(f"{changes} joins and leaves, and no node had failed:\n{said}")


if __name__ == "__main__":
    main()
