#!/usr/bin/env python3
"""Measures how a keyspace suffers when its neighbour sends ten times the rate that it is allowed, and prints a Markdown table.

    bench/neighbour/rate.py --dir /dev/shm
    bench/neighbour/rate.py --rounds 1 --seconds 3      to check the rig

Two chains, `calm` and `noisy`, are on the same three nodes. `calm` has a steady load of puts and gets that are due at fixed times. Each round
takes its p99 in the same windows, in an order that turns. The neighbour's clients stand for other machines, so they use only idle CPU time.
"""

from __future__ import annotations

import argparse
import pathlib
import statistics
import sys
import tempfile
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from common import Cluster, create_keyspace, failed, load, result, say, settle, short, spread, table

CALM = ["mixed", "--prefix", "/calm/", "--no-fill", "--writes-percent", 50, "--clients", 100, "--connections", 12]
NOISY = ["put", "--prefix", "/noisy/", "--value-bytes", 64, "--clients", 300, "--connections", 12]
#: A bucket holds the requests of one second, which are used up by then.
NOISY_BEFORE_S = 1.5
BASE = "its neighbour sends its rate"
#: For each window: how many times its rate the neighbour sends, and whether the rate is in force.
WINDOWS = {"alone": (0, True), BASE: (1, True), "ten times its rate": (10, True), "the same without a limit": (10, False)}


def window(args: argparse.Namespace, cluster: Cluster, factor: int, is_limited: bool) -> dict[str, float]:
    cluster.quorate("settings", "set", "requests_per_second", args.limit * is_limited, "--keyspace", "noisy")
    sent, noisy_s = factor * args.limit * len(cluster), NOISY_BEFORE_S + args.seconds + 0.5
    noisy = load(args.binary, cluster.addresses, *NOISY, "--rate", sent, "--duration-s", noisy_s, gives_way=True) if sent else None
    time.sleep(NOISY_BEFORE_S)
    calm = result(load(args.binary, cluster.addresses, *CALM, "--rate", args.rate, "--duration-s", args.seconds))
    heard = result(noisy) if noisy else None
    figures = {"put": calm["latency"]["write"]["p99_ms"], "get": calm["latency"]["read"]["p99_ms"], "failed": failed(calm)}
    return {**figures, "done": heard["operations"] / noisy_s if heard else 0, "refused": failed(heard) / noisy_s if heard else 0}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=8)
    parser.add_argument("--seconds", type=float, default=5, help="of each window")
    parser.add_argument("--rate", type=int, default=500, help="puts and gets due a second in the calm keyspace")
    parser.add_argument("--limit", type=int, default=100, help="requests a second that each node takes for the neighbour")
    parser.add_argument("--binary", default="target/release/quorate", help="which also makes the loads")
    parser.add_argument("--dir", help="where the nodes keep their files; by default a temporary folder")
    parser.add_argument("--out", type=pathlib.Path, help="a file for the table, besides the terminal")
    args = parser.parse_args()
    names, windows = list(WINDOWS), {name: [] for name in WINDOWS}
    with tempfile.TemporaryDirectory(prefix="neighbour-", dir=args.dir) as home:
        cluster = Cluster(args.binary, home)
        try:
            settle(cluster.up())
            for name in ("calm", "noisy"):
                create_keyspace(cluster, name, "chain")
            for number in range(args.rounds):
                for name in names[number % len(names) :] + names[: number % len(names)]:
                    windows[name].append(window(args, cluster, *WINDOWS[name]))
                    print(f"round {number + 1} of {args.rounds}: {name}: {windows[name][-1]}", file=sys.stderr)
        finally:
            cluster.down()
    rows = []
    for name, results in windows.items():
        row = [name]
        for what in ("put", "get"):
            row += [spread([one[what] for one in results]), spread([one[what] / base[what] for one, base in zip(results, windows[BASE])])]
        neighbour = [short(statistics.median(one[what] for one in results)) for what in ("done", "refused")]
        rows.append([*row, *neighbour, sum(one["failed"] for one in results)])
    heads = ["calm keyspace", "put p99 ms", "of the second row", "get p99 ms", "of the second row", "neighbour's puts a second", "refused", "calm failed"]
    say(f"{args.rate} puts and gets due a second in the calm keyspace.\n\n{table(heads, rows)}", args.out)


if __name__ == "__main__":
    main()
