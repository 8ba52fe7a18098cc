"""What an idle node costs as its cluster grows, and what a chain costs while it is awake.

The default keyspace stays on three nodes. A lease keeps each of the other chains awake.
"""

from __future__ import annotations

import argparse
import os
import pathlib
import time
from collections.abc import Iterator

from common import create_keyspace, process_cpu_seconds, short, table
from rig import Node, until
from shared import Figures, column, disk_mib, median, prepared, running

LOOK_S = 10
HEADS = ["% of a core", "memory MiB", "threads", "open files", "disk MiB"]


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--nodes", type=int, nargs="+", default=[3, 10, 30])
    parser.add_argument("--awake", type=int, nargs="+", default=[10, 100])
    parser.add_argument("--rest", type=int, default=8, help="seconds of rest before each look")


def run(args: argparse.Namespace) -> Iterator[str]:
    yield "Each figure is the median of the nodes. Memory leaves out the pages of the program."
    yield table(["nodes", *HEADS, "the busiest node, %"], growing(args))
    yield table(["chains that are awake", *HEADS], awake(args))


def growing(args: argparse.Namespace) -> Iterator[list[object]]:
    with prepared(args, count=max(args.nodes), founders=3) as cluster:
        cluster.up()
        for count in args.nodes:
            for node in [node for node in cluster[:count] if not node.pid]:
                node.join()
                node.start()
            until("all are alive", lambda: cluster[0].metric('quorate_gossip_members{standing="alive"}') == count, pause_s=0.02)  # noqa: B023
            measured = costs(cluster[:count], args.rest)
            yield [count, *medians(measured), short(max(column(measured, "% of a core")))]


def awake(args: argparse.Namespace) -> Iterator[list[object]]:
    with running(args) as cluster:
        lease = cluster[0].do("POST /v1/leases", {"term_ms": 3_600_000}).json()["lease"]
        for made, count in zip([0, 0, *args.awake], [0, *args.awake]):
            for number in range(made, count):
                create_keyspace(cluster, f"k{number}", "chain")
                cluster[0].do(f"PUT /v1/kv//k{number}/a?lease={lease}", "x")
            yield [count, *medians(costs(cluster.nodes, args.rest))]


def costs(nodes: list[Node], rest_s: float) -> list[Figures]:
    """The figures of HEADS for each node."""
    time.sleep(rest_s)
    before = [process_cpu_seconds(node.pid) for node in nodes]
    time.sleep(LOOK_S)
    percents = [100 * (process_cpu_seconds(node.pid) - earlier) / LOOK_S for node, earlier in zip(nodes, before)]
    return [dict(zip(HEADS, [percent, *held_by(node)])) for node, percent in zip(nodes, percents)]


def held_by(node: Node) -> list[float]:
    status = dict(line.split(":", 1) for line in pathlib.Path(f"/proc/{node.pid}/status").read_text().splitlines())
    return [int(status["RssAnon"].split()[0]) / 1024, int(status["Threads"]), len(os.listdir(f"/proc/{node.pid}/fd")), disk_mib(node.data)]


def medians(measured: list[Figures]) -> list[str]:
    return [short(median(measured, head)) for head in HEADS]
