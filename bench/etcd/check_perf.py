#!/usr/bin/env python3
"""`etcdctl check perf` on new clusters of etcd 3.5 and of Quorate. Each run takes a minute.

It fetches etcd from Debian, and needs etcdctl on the PATH.

    bench/etcd/check_perf.py --nodes 1 3
    bench/etcd/check_perf.py --load m
"""

from __future__ import annotations

import argparse
import pathlib
import re
import subprocess
import sys
import tempfile

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from common import ROOT, cpu_seconds, new_cluster, say, settle, table
from peer import server


def check(system: str, nodes: int, args: argparse.Namespace) -> list[str]:
    print(f"{system} on {nodes} nodes", file=sys.stderr, flush=True)
    with tempfile.TemporaryDirectory(prefix="bench-", dir=ROOT / "target") as home:
        cluster = new_cluster(system, home, nodes, args.quorate if system == "quorate" else server())
        try:
            settle(cluster.up())
            before = cpu_seconds(cluster)
            command = ["etcdctl", "--endpoints", cluster.endpoints, "check", "perf", f"--load={args.load}"]
            done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=600)
            cpu_s = cpu_seconds(cluster) - before
        finally:
            cluster.kill()
    found = re.search(r"(\d+) writes/s.*?Slowest request took\D+([\d.]+)s", done.stdout, re.DOTALL)
    if not found:
        sys.exit(f"etcdctl gave no result: {done.stderr[-500:]}")
    rate, verdict = int(found[1]), "fails" if done.returncode else "passes"
    return [str(nodes), system, f"{rate:,}", f"{float(found[2]):.2f}", f"{1e6 * cpu_s / 60 / max(rate, 1):.0f}", verdict]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", help="default: the release build")
    parser.add_argument("--systems", nargs="+", choices=("etcd", "quorate"), default=["etcd", "quorate"], help="default: both")
    parser.add_argument("--nodes", nargs="+", type=int, default=[3], help="the sizes of the clusters; default: 3")
    parser.add_argument("--load", choices=("s", "m", "l", "xl"), default="l", help="as in etcdctl; default: %(default)s")
    args = parser.parse_args()
    rows = [check(system, nodes, args) for nodes in args.nodes for system in args.systems]
    say(table(["nodes", "system", "puts a second", "slowest, s", "CPU of all nodes for a put, us", "the check"], rows))


if __name__ == "__main__":
    main()
