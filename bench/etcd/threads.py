#!/usr/bin/env python3
"""The CPU that each kind of thread takes for one operation, at the busiest of three nodes, with one gateway and with two.

The loads are the puts of 1,000 clients, the gets and the ranges of headline.py.
"""

from __future__ import annotations

import argparse
import collections
import pathlib
import sys
import tempfile

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from common import ROOT, new_cluster, say, settle, short, table
from headline import LOADS, Load, measure

KINDS = ("first", "gateway", "wal", "others")


def nanoseconds(pid: int) -> collections.Counter[str]:
    used: collections.Counter[str] = collections.Counter()
    for thread in pathlib.Path(f"/proc/{pid}/task").iterdir():
        try:
            name = "first" if thread.name == str(pid) else (thread / "comm").read_text().strip()
            used[name if name in KINDS else "others"] += int((thread / "schedstat").read_text().split()[0])
        except (FileNotFoundError, ProcessLookupError):
            continue  # it has ended
    return used


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", default=str(ROOT / "target/release/quorate"), help="default: the release build")
    parser.add_argument("--seconds", type=float, default=5, help="of each load; default: %(default)s")
    args = parser.parse_args()
    rows = []
    for gateways in (1, 2):
        with tempfile.TemporaryDirectory(prefix="bench-", dir=ROOT / "target") as home:
            cluster = new_cluster("quorate", home, 3, args.quorate, settings=f"bounds.gateway_threads = {gateways}")
            try:
                settle(cluster.up())
                measure(cluster, Load.named("fill-8"), args.seconds)
                for load in ("put-1000", "get-64", "range-16"):
                    before = [nanoseconds(node.pid) for node in cluster]
                    count = measure(cluster, Load.named(load), args.seconds)["count"]
                    used = [nanoseconds(node.pid) - earlier for node, earlier in zip(cluster, before)]
                    rows.append([LOADS[load], gateways, *(short(max(one[kind] for one in used) / count / 1000) for kind in KINDS)])
            finally:
                cluster.kill()
    say(table(["us for an operation of the cluster", "gateways", "first thread", "gateway threads", "log", "others"], sorted(rows)))


if __name__ == "__main__":
    main()
