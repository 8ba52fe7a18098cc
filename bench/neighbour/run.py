#!/usr/bin/env python3
"""Measures how a keyspace suffers when another one gets ten times the load that it can serve, and prints a Markdown table.

    bench/neighbour/run.py                        six rounds of four windows
    bench/neighbour/run.py --rounds 1 --seconds 3 to check the rig

Two keyspaces, `calm` and `noisy`, are on the same three nodes. `calm` is a chain and has a steady load of puts and gets that are due at
fixed times. Its p99 is taken in four windows a round: alone; while `noisy` is flooded; while a keyspace of *another* cluster on this
machine is flooded in the same way; and alone again. The second window minus the third is the cost of sharing nodes. The third minus
the first is the cost of sharing the machine's disk and cores. The difference between the first and the last is noise.

The flooded keyspace must be the bottleneck, not the machine, which has to carry all nodes and clients. So the thread of `noisy` on
each node is limited to a small share of a core. The script measures its throughput with 64 clients, and then sends ten times that.
Excess requests wait up to the queue's limit, and are refused beyond it. The flooding clients stand for other machines, so they use
only idle CPU time. A flood is on for a while before its window begins, and the next window begins when the flooded nodes have come to
rest. `noisy` is a `quorum`, because a chain with so little CPU would lose its members: their leases still expire in real time.
"""

from __future__ import annotations

import argparse
import os
import pathlib
import statistics
import sys
import tempfile
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from common import (
    Cluster, Holds, cpu_seconds, create_keyspace, failed, get, load, result, say, settle, short, spread, table,
)

FACTOR = 10
NOISY = ["put", "--prefix", "/noisy/", "--value-bytes", 64]
FULL = ["--clients", 64, "--duration-s", 4]
# Enough clients to fill the keyspace's queue on each of its nodes, and still send more.
FLOOD = ["--clients", 100_000, "--connections", 60]
CALM = ["mixed", "--prefix", "/calm/", "--no-fill", "--writes-percent", 50, "--clients", 1000, "--connections", 12]
FLOODED_BEFORE_S = 3
# Three idle nodes use about a tenth of a core.
RESTING_CORES, REST_WAIT_S = 0.16, 60
# Longer than the longest pause before a node retries.
REST_S = 5


def keyspace_thread(cluster: Cluster, node: int, name: str) -> int:
    """The id of the thread that a keyspace has on a node."""
    keyspaces = get(cluster[node].address, "/v1/keyspaces")["keyspaces"]
    number = next(row["keyspace"] for row in keyspaces if row["name"] == name)
    tasks = pathlib.Path(f"/proc/{cluster[node].pid}/task")
    return next(int(task.name) for task in tasks.iterdir() if (task / "comm").read_text().strip() == f"keyspace-{number}")


def found(cluster: Cluster, percent: float, holds: Holds) -> None:
    """Starts a cluster with both keyspaces, and limits the CPU of the noisy one."""
    cluster.up()
    settle(cluster)
    for name, kind in (("calm", "chain"), ("noisy", "quorum")):
        create_keyspace(cluster, name, kind)
    settle(cluster)
    for node in range(len(cluster)) if percent else ():
        # The kernel's smallest quota is one millisecond per period.
        period_us = max(50_000, round(100_000 / percent))
        holds.hold(keyspace_thread(cluster, node, "noisy"), percent, period_us, what="tasks")


def rest(cluster: Cluster) -> None:
    """Waits until a cluster has worked off its backlog, so that the next window does not pay for it."""
    deadline = time.monotonic() + REST_WAIT_S
    while time.monotonic() < deadline:
        before = cpu_seconds(cluster)
        time.sleep(REST_S)
        if (cpu_seconds(cluster) - before) / REST_S < RESTING_CORES:
            return os.sync()
    print(f"a cluster did not come to rest in {REST_WAIT_S} s", file=sys.stderr)


def window(args: argparse.Namespace, cluster: Cluster, flooded: Cluster | None, rate: float) -> dict[str, float]:
    """p99 of the calm keyspace's puts and gets, in ms, while a cluster is flooded, if any.

    Also returns the flood's requests and answers per second.
    """
    flood, flooded_s = None, FLOODED_BEFORE_S + args.seconds + 1
    if flooded:
        flood = load(args.binary, flooded.endpoints(), *NOISY, *FLOOD, "--rate", round(rate), "--duration-s", flooded_s,
                     gives_way=True)
        time.sleep(FLOODED_BEFORE_S)
    report = result(load(args.binary, cluster.addresses, *CALM, "--rate", args.rate, "--duration-s", args.seconds))
    heard = result(flood) if flood else None
    if flooded:
        rest(flooded)
    return {"put": report["latency"]["write"]["p99_ms"], "get": report["latency"]["read"]["p99_ms"], "failed": failed(report),
            "asked": (heard["operations"] + failed(heard)) / flooded_s if heard else 0,
            "answered": heard["operations"] / flooded_s if heard else 0}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=6)
    parser.add_argument("--seconds", type=float, default=10, help="of each window")
    parser.add_argument("--rate", type=int, default=500, help="puts and gets due a second in the calm keyspace")
    parser.add_argument("--percent", type=float, default=2, help="of a core, for the noisy keyspace on each node; 0 does not hold it")
    parser.add_argument("--binary", default="target/release/quorate", help="which also makes the loads")
    parser.add_argument("--dir", help="where the nodes keep their files; by default a temporary folder")
    parser.add_argument("--out", type=pathlib.Path, help="a file for the table, besides the terminal")
    args = parser.parse_args()
    names = ["alone", "its neighbour flooded", "another cluster flooded", "alone again"]
    windows, holds = {name: [] for name in names}, Holds()
    with tempfile.TemporaryDirectory(prefix="neighbour-", dir=args.dir) as home:
        shared, other = clusters = [
            Cluster(args.binary, pathlib.Path(home) / name)
            for name in ("shared", "other")
        ]
        try:
            for cluster in clusters:
                found(cluster, args.percent, holds)
            takes = result(load(args.binary, shared.endpoints(), *NOISY, *FULL))["per_second"]
            print(f"the noisy keyspace takes {takes:.0f} puts/s", file=sys.stderr)
            for number in range(args.rounds):
                for name, flooded in zip(names, [None, shared, other, None]):
                    windows[name].append(window(args, shared, flooded, FACTOR * takes))
                    figures = ", ".join(f"{what} {value:.0f}" for what, value in windows[name][-1].items())
                    print(f"round {number + 1} of {args.rounds}: {name}: {figures}", file=sys.stderr)
        finally:
            for cluster in clusters:
                cluster.down()
            holds.end()
    rows = []
    for name, results in windows.items():
        row = [name]
        for what in ("put", "get"):
            ratios = [one[what] / alone[what] for one, alone in zip(results, windows["alone"])]
            row += [spread([one[what] for one in results]), spread(ratios)]
        asked = statistics.median(one["asked"] for one in results)
        rows.append([*row, short(asked / takes) if asked else "", sum(one["failed"] for one in results)])
    heads = ["calm keyspace", "put p99 ms", "of alone", "get p99 ms", "of alone", "the flood, of what a keyspace takes", "failed"]
    text = f"{args.rate} puts and gets due a second in the calm keyspace; the noisy one takes {takes:.0f} puts a second."
    say(f"{text}\n\n{table(heads, rows)}", args.out)


if __name__ == "__main__":
    main()
