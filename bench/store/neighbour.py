"""How a keyspace suffers when another one gets ten times the load that it can serve. Needs root and cgroup v1.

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
import contextlib
import os
import pathlib
import sys
import time
from collections.abc import Iterator

from common import Cluster, Holds, cpu_seconds, create_keyspace, failed, load, result, settle, short, table
from rig import Node
from shared import Figures, median, relative, rounds, running, spreads, total

FACTOR = 10
NOISY = ["put", "--prefix", "/noisy/", "--value-bytes", 64]
FULL = ["--clients", 64, "--duration-s", 4]
# Enough clients to fill the keyspace's queue on each of its nodes, and still send more.
FLOOD = ["--clients", 100_000, "--connections", 60]
FLOODED_BEFORE_S = 3
# Three idle nodes use about a tenth of a core.
RESTING_CORES, REST_WAIT_S = 0.16, 60
# Longer than the longest pause before a node retries.
REST_S = 5


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rounds", type=int, default=6)
    parser.add_argument("--seconds", type=float, default=10, help="of each window")
    parser.add_argument("--rate", type=int, default=500, help="puts and gets due a second in the calm keyspace")
    parser.add_argument("--percent", type=float, default=2, help="of a core, for the noisy keyspace on each node; 0 does not hold it")


def run(args: argparse.Namespace) -> Iterator[str]:
    holds = Holds()
    with contextlib.ExitStack() as stack:
        stack.callback(holds.end)
        own, other = (furnish(stack.enter_context(running(args)), args.percent, holds) for _ in range(2))
        takes = result(load(args.binary, own.addresses, *NOISY, *FULL))["per_second"]
        flooded = {"alone": None, "its neighbour flooded": own, "another cluster flooded": other, "alone again": None}
        windows = {name: [] for name in flooded}
        for _ in rounds(args.rounds):
            for name, results in windows.items():
                results.append(window(args, own, flooded[name], FACTOR * takes))
    rows = []
    for name, results in windows.items():
        asked = median(results, "asked")
        rows.append([name, *p99s(results, windows["alone"]), short(asked / takes) if asked else "", total(results, "failed")])
    yield f"{args.rate} puts and gets due a second in the calm keyspace; the noisy one takes {takes:.0f} puts a second."
    yield table(["calm keyspace", "put p99 ms", "of alone", "get p99 ms", "of alone", "the flood, of what a keyspace takes", "failed"], rows)


def furnish(cluster: Cluster, percent: float, holds: Holds) -> Cluster:
    """Creates both keyspaces, and limits the CPU of the noisy one."""
    for name, kind in (("calm", "chain"), ("noisy", "quorum")):
        create_keyspace(cluster, name, kind)
    settle(cluster)
    for node in cluster if percent else ():
        # The kernel's smallest quota is one millisecond per period.
        period_us = max(50_000, round(100_000 / percent))
        holds.hold(keyspace_thread(node, "noisy"), percent, period_us, what="tasks")
    return cluster


def keyspace_thread(node: Node, name: str) -> int:
    """The id of the thread that a keyspace has on a node."""
    number = node.do(f"GET /v1/keyspaces/{name}").json()["keyspaces"][0]["keyspace"]
    tasks = pathlib.Path(f"/proc/{node.pid}/task")
    return next(int(task.name) for task in tasks.iterdir() if (task / "comm").read_text().strip() == f"keyspace-{number}")


def window(args: argparse.Namespace, cluster: Cluster, flooded: Cluster | None, rate: float) -> Figures:
    """The figures of the calm keyspace while a cluster is flooded, if any, and the requests a second of the flood."""
    if not flooded:
        return {**calm_load(args, cluster, clients=1000), "asked": 0}
    flooded_s = FLOODED_BEFORE_S + args.seconds + 1
    flood = load(args.binary, flooded.addresses, *NOISY, *FLOOD, "--rate", round(rate), "--duration-s", flooded_s, gives_way=True)
    time.sleep(FLOODED_BEFORE_S)
    figures = calm_load(args, cluster, clients=1000)
    heard = result(flood)
    rest(flooded)
    return {**figures, "asked": (heard["operations"] + failed(heard)) / flooded_s}


def calm_load(args: argparse.Namespace, cluster: Cluster, clients: int) -> Figures:
    """The p99 in ms of the calm keyspace's puts and gets, and its failed requests."""
    words = ["mixed", "--prefix", "/calm/", "--no-fill", "--writes-percent", 50, "--clients", clients, "--connections", 12]
    report = result(load(args.binary, cluster.addresses, *words, "--rate", args.rate, "--duration-s", args.seconds))
    return {"put": report["latency"]["write"]["p99_ms"], "get": report["latency"]["read"]["p99_ms"], "failed": failed(report)}


def p99s(results: list[Figures], bases: list[Figures]) -> list[str]:
    """The p99 of puts and its ratio to the base, and the same for gets."""
    return [cell for name in ("put", "get") for cell in (*spreads(results, name), relative(results, bases, name))]


def rest(cluster: Cluster) -> None:
    """Waits until a cluster has worked off its backlog, so that the next window does not pay for it."""
    deadline = time.monotonic() + REST_WAIT_S
    while time.monotonic() < deadline:
        before = cpu_seconds(cluster)
        time.sleep(REST_S)
        if (cpu_seconds(cluster) - before) / REST_S < RESTING_CORES:
            return os.sync()
    print(f"a cluster did not come to rest in {REST_WAIT_S} s", file=sys.stderr)
