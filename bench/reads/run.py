#!/usr/bin/env python3
"""Measures whether a longer chain serves more reads, and prints a Markdown table.

    bench/reads/run.py                            five rounds of chains of 1, 3 and 5, and of etcd
    bench/reads/run.py --rounds 1 --only quorate  to check the rig

Each node is limited to the same share of a core by a control group, so that more nodes have more CPU, as they would on machines of
their own. Each has the same number of clients, who ask it for linearizable gets as fast as they can; the load itself is not limited.
A round has a fresh cluster of each length; ratios are taken within a round. The last column says how much of their CPU limit
the nodes used: well below 100 %, the nodes were not the bottleneck.
"""

import argparse
import pathlib
import statistics
import sys
import tempfile
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from common import Holds, cpu_seconds, failed, load, new_cluster, result, say, settle, spread, table

LENGTHS = [1, 3, 5]
CLIENTS_A_NODE, CONNECTIONS_A_NODE, KEYS = 48, 6, 1000


def gets(args: argparse.Namespace, kind: str, home: pathlib.Path, length: int) -> tuple[float, float, int]:
    """Loads a fresh cluster with limited CPU. Returns the gets per second, the fraction of the CPU limit used, and the failed gets."""
    cluster = new_cluster(kind, home, length, args.binary if kind == "quorate" else None)
    holds = Holds()
    try:
        cluster.up()
        settle(cluster)
        result(load(args.binary, cluster.addresses, "fill", "--keys", KEYS))
        for node in range(length):
            holds.hold(cluster[node].pid, args.percent)
        shape = ["--clients", CLIENTS_A_NODE * length, "--connections", CONNECTIONS_A_NODE * length, "--keys", KEYS]
        before, began = cpu_seconds(cluster), time.monotonic()
        report = result(load(args.binary, cluster.addresses, "get", "--no-fill", *shape, "--duration-s", args.seconds))
        used = (cpu_seconds(cluster) - before) / (time.monotonic() - began)
        return report["per_second"], used / (length * args.percent / 100), failed(report)
    finally:
        cluster.down()
        holds.end()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=4)
    parser.add_argument("--percent", type=int, default=20, help="of a core, for each node")
    parser.add_argument("--only", choices=["quorate", "etcd"])
    parser.add_argument("--binary", default="target/release/quorate", help="ours, which also makes the load")
    parser.add_argument("--dir", help="where the nodes keep their files; by default a temporary folder")
    parser.add_argument("--out", type=pathlib.Path, help="a file for the table, besides the terminal")
    args = parser.parse_args()
    got = {(kind, length): [] for kind in ("quorate", "etcd") if args.only in (None, kind) for length in LENGTHS}
    with tempfile.TemporaryDirectory(prefix="reads-", dir=args.dir) as home:
        for number in range(args.rounds):
            for (kind, length), results in got.items():
                results.append(gets(args, kind, pathlib.Path(home) / f"{kind}-{length}", length))
                rate, used, _ = results[-1]
                print(f"round {number + 1} of {args.rounds}: {kind}, {length}: {rate:.0f} gets/s, {used:.0%} used", file=sys.stderr)
    rows = []
    for (kind, length), results in got.items():
        rates, used, errors = zip(*results)
        ratios = [rate / alone for rate, (alone, _, _) in zip(rates, got[kind, LENGTHS[0]])]
        rows.append([kind, length, spread(rates), spread(ratios), f"{statistics.median(used):.0%}", sum(errors)])
    heads = ["system", "nodes", "linearizable gets a second", f"of what {LENGTHS[0]} serves", "used of their share", "failed"]
    say(f"Each node held to {args.percent} % of a core; rounds: {args.rounds}.\n\n{table(heads, rows)}", args.out)


if __name__ == "__main__":
    main()
