"""Whether a longer chain serves more reads. Needs root and cgroup v1.

Each node is limited to the same share of a core by a control group, so that more nodes have more CPU, as they would on machines of
their own. Each has the same number of clients, who ask it for linearizable gets as fast as they can; the load itself is not limited.
A round has a fresh cluster of each length; ratios are taken within a round. The last column says how much of their CPU limit
the nodes used: well below 100 %, the nodes were not the bottleneck.
"""

from __future__ import annotations

import argparse
import contextlib
import time
from collections.abc import Iterator

from common import Holds, cpu_seconds, failed, load, result, table
from shared import Figures, add_systems, median, relative, rounds, running, spreads, total

LENGTHS = [1, 3, 5]
CLIENTS_A_NODE, CONNECTIONS_A_NODE, KEYS = 48, 6, 1000


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=4)
    parser.add_argument("--percent", type=int, default=20, help="of a core, for each node")
    add_systems(parser)


def run(args: argparse.Namespace) -> Iterator[str]:
    got = {(system, length): [] for system in args.systems for length in LENGTHS}
    for _ in rounds(args.rounds):
        for (system, length), results in got.items():
            results.append(gets(args, system, length))
    rows = []
    for (system, length), results in got.items():
        rates = [*spreads(results, "rate"), relative(results, got[system, LENGTHS[0]], "rate")]
        rows.append([system, length, *rates, f"{median(results, 'used'):.0%}", total(results, "failed")])
    yield f"Each node held to {args.percent} % of a core; rounds: {args.rounds}."
    yield table(["system", "nodes", "linearizable gets a second", f"of what {LENGTHS[0]} serves", "used of their share", "failed"], rows)


def gets(args: argparse.Namespace, system: str, length: int) -> Figures:
    """Loads a fresh cluster with limited CPU."""
    holds = Holds()
    with contextlib.ExitStack() as stack:
        stack.callback(holds.end)
        cluster = stack.enter_context(running(args, system, length))
        result(load(args.binary, cluster.addresses, "fill", "--keys", KEYS))
        for node in cluster:
            holds.hold(node.pid, args.percent)
        shape = ["--clients", CLIENTS_A_NODE * length, "--connections", CONNECTIONS_A_NODE * length, "--keys", KEYS]
        before, began = cpu_seconds(cluster), time.monotonic()
        report = result(load(args.binary, cluster.addresses, "get", "--no-fill", *shape, "--duration-s", args.seconds))
        cores = (cpu_seconds(cluster) - before) / (time.monotonic() - began)
    return {"rate": report["per_second"], "used": cores / (length * args.percent / 100), "failed": failed(report)}
