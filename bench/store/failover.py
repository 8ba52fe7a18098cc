"""How long writes stall when a node is killed, for etcd and Quorate by turns.

Writes are due at a fixed rate and go to the nodes that survive, each by its own client, so none waits for another. A node
is killed (SIGKILL) in the middle. A write's time counts from when it was due: the longest of them is how long nothing was
written, as a client sees it, if none failed. A write that was refused, or not answered in 10 s, has failed and has no time:
`pause` counts the time without answers whether writes wait or fail. The victim is started again, and the next is killed
when all nodes serve.
"""

from __future__ import annotations

import argparse
import collections
import contextlib
import time
from collections.abc import Iterator

from common import Cluster, etcd_leader, failed, percentile, result, settle, table
from shared import Figures, add_systems, chain, column, due_puts, median, members, rounds, running, survivors, total

RATE = 500
SECONDS = 4
KILL_AFTER_S = 1.5


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rounds", type=int, default=50, help="how often each role is killed")
    add_systems(parser)


def run(args: argparse.Namespace) -> Iterator[str]:
    kills = collections.defaultdict(list)
    with contextlib.ExitStack() as stack:
        clusters = [stack.enter_context(running(args, system)) for system in args.systems]
        for _ in rounds(args.rounds):
            for cluster in clusters:
                for role in roles(cluster):
                    kills[cluster.kind, role].append(kill_one(cluster, args.binary, role))
    rows = []
    for names, results in sorted(kills.items()):
        waits = column(results, "wait")
        times = [f"{ms:.0f}" for ms in (median(results, "wait"), percentile(waits, 0.99), max(waits))]
        rows.append([*names, len(results), *times, total(results, "failed")])
    yield f"{RATE} writes due a second."
    yield table(["system", "killed", "times", "p50 ms", "p99 ms", "longest ms", "failed writes"], rows)


def roles(cluster: Cluster) -> dict[str, int]:
    """The node that has each role, counted from 0."""
    if cluster.kind == "etcd":
        return {"leader": etcd_leader(cluster)}
    known = chain(cluster[0])
    head, middle, tail = members(known)
    return {"head": head, "middle": middle, "tail": tail, "swami": known["swami"] - 1}


def kill_one(cluster: Cluster, binary: str, role: str) -> Figures:
    victim = cluster[roles(cluster)[role]]
    puts = due_puts(binary, survivors(cluster, victim), RATE, SECONDS)
    time.sleep(KILL_AFTER_S)
    victim.kill()
    report = result(puts)
    victim.start()
    settle(cluster)
    return {"wait": report["latency"]["write"]["max_ms"], "failed": failed(report)}
