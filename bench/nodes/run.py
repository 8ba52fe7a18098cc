#!/usr/bin/env python3
"""Measures what an idle node costs as its cluster grows, and what a chain costs while it is awake. Prints two Markdown tables.

    bench/nodes/run.py                      3, 10 and 30 nodes; 10 and 100 chains
    bench/nodes/run.py --nodes 3 5 --awake 4

The default keyspace stays on three nodes. A lease keeps each of the other chains awake.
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
from common import Cluster, create_keyspace, process_cpu_seconds, say, settle, short, table
from rig import Node, run, until

REST_S, LOOK_S = 8, 10
HEADS = ["% of a core", "memory MiB", "threads", "open files", "disk MiB"]


def costs(nodes: list[Node]) -> list[list[float]]:
    """The figures of HEADS for each node."""
    time.sleep(REST_S)
    before = [process_cpu_seconds(node.pid) for node in nodes]
    time.sleep(LOOK_S)
    percents = [100 * (process_cpu_seconds(node.pid) - earlier) / LOOK_S for node, earlier in zip(nodes, before)]
    return [[percent, *held_by(node)] for node, percent in zip(nodes, percents)]


def held_by(node: Node) -> list[float]:
    status = dict(line.split(":", 1) for line in pathlib.Path(f"/proc/{node.pid}/status").read_text().splitlines())
    disk_kib = int(run("du", "-s", "-k", node.data).split()[0])
    return [int(status["RssAnon"].split()[0]) / 1024, int(status["Threads"]), len(os.listdir(f"/proc/{node.pid}/fd")), disk_kib / 1024]


def medians(rows: list[list[float]]) -> list[str]:
    return [short(statistics.median(column)) for column in zip(*rows)]


def growing(binary: str, home: str, counts: list[int]) -> str:
    cluster, rows = Cluster(binary, home, max(counts), founders=3), []
    try:
        cluster.up()
        for count in counts:
            for node in [node for node in cluster[:count] if not node.pid]:
                node.join()
                node.start()
            until("all are alive", lambda: cluster[0].metric('quorate_gossip_members{standing="alive"}') == count)  # noqa: B023
            measured = costs(cluster[:count])
            rows.append([count, *medians(measured), short(max(row[0] for row in measured))])
    finally:
        cluster.down()
    return table(["nodes", *HEADS, "the busiest node, %"], rows)


def awake(binary: str, home: str, counts: list[int]) -> str:
    cluster, rows, made = Cluster(binary, home), [], 0
    try:
        settle(cluster.up())
        lease = cluster[0].do("POST /v1/leases", {"term_ms": 3_600_000}).json()["lease"]
        for count in [0, *counts]:
            for number in range(made, count):
                create_keyspace(cluster, f"k{number}", "chain")
                cluster[0].do(f"PUT /v1/kv//k{number}/a?lease={lease}", "x")
            made = count
            rows.append([count, *medians(costs(cluster.nodes))])
    finally:
        cluster.down()
    return table(["chains that are awake", *HEADS], rows)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", default="target/release/quorate")
    parser.add_argument("--nodes", type=int, nargs="+", default=[3, 10, 30])
    parser.add_argument("--awake", type=int, nargs="+", default=[10, 100])
    parser.add_argument("--out", type=pathlib.Path, help="a file for the tables, besides the terminal")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="nodes-") as home:
        tables = [growing(args.binary, f"{home}/growing", args.nodes), awake(args.binary, f"{home}/awake", args.awake)]
    say("\n\n".join(["Each figure is the median of the nodes. Memory leaves out the pages of the program.", *tables]), args.out)


if __name__ == "__main__":
    main()
