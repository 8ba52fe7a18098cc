"""Whether nodes that are only busy or paused stay in their chain.

Three nodes share their cores with as many busy-looping processes, and take writes. Every now
and then one node is paused (SIGSTOP) for 100 ms. None of them has failed, so the members of the chain must not
change: each join, leave or change of the active swami in that time is a false alarm.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import random
import time
from collections.abc import Iterator
from typing import Any

from common import Cluster, failed, result, start, table
from failover import RATE
from rig import RefusedError, until
from shared import MissedError, chain, due_puts, running

PAUSE_S = 0.1
BETWEEN_PAUSES_S = (0.3, 1.5)


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--minutes", type=float, default=10)
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--seed", type=int, default=1)


def run(args: argparse.Namespace) -> Iterator[str]:
    seconds = round(args.minutes * 60)
    with running(args, count=args.nodes) as cluster, contextlib.ExitStack() as spinners:
        for _ in range(os.cpu_count()):
            spinners.callback(start(["sh", "-c", "while :; do :; done"]).kill)
        before = newest(cluster)
        puts = due_puts(args.binary, cluster.addresses, RATE, seconds)
        pauses = pause_at_random(cluster, time.monotonic() + seconds, random.Random(args.seed))
        report = result(puts)
        after = newest(cluster)
        said = "".join(node.said() for node in cluster)
    changes, latency = after["prefix_len"] - before["prefix_len"], report["latency"]["write"]
    row = [f"{args.minutes:g}", pauses, changes, "no" if after["swami"] == before["swami"] else "yes", latency["count"], failed(report)]
    row += [f"{latency[name]:.0f}" for name in ("p50_ms", "p99_ms", "max_ms")]
    yield table(["minutes", "pauses", "joins and leaves", "the swami changed", "writes", "failed", "p50 ms", "p99 ms", "longest ms"], [row])
    if changes:
        raise MissedError(f"{changes} joins and leaves, and no node had failed:\n{said}")


def newest(cluster: Cluster) -> dict[str, Any]:
    """The chain, by the node that knows of the most joins and leaves."""
    known = until("all nodes answer", lambda: [chain(node) for node in cluster], despite=(RefusedError, LookupError))
    return max(known, key=lambda one: one["prefix_len"])


def pause_at_random(cluster: Cluster, end: float, chance: random.Random) -> int:
    """Pauses one random node at a time, and returns the number of pauses."""
    count = 0
    while time.monotonic() < end:
        time.sleep(chance.uniform(*BETWEEN_PAUSES_S))
        with chance.choice(cluster.nodes).paused():
            time.sleep(PAUSE_S)
        count += 1
    return count
