#!/usr/bin/env python3
"""Measures how a keyspace suffers when its neighbour sends ten times the rate that it is allowed, and prints a Markdown table.

    bench/neighbour/rate.py --dir /dev/shm
    bench/neighbour/rate.py --rounds 1 --seconds 3      to check the rig

Two chains, `calm` and `noisy`, are on the same three nodes. `calm` has a steady load of puts and gets that are due at fixed times. Each round
takes its p99 in the same windows, in a random order. The neighbour's clients stand for other machines, so they use only idle CPU time, which needs root.

One window sends the excess to *another* cluster on this machine, which refuses it. That shows how much comes from sharing the machine's cores.
"""

from __future__ import annotations

import argparse
import math
import pathlib
import random
import statistics
import sys
import tempfile
import time
from typing import NamedTuple

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from common import Cluster, create_keyspace, failed, keep_cores_awake, load, result, say, settle, short, spread, table

CALM = ["mixed", "--prefix", "/calm/", "--no-fill", "--writes-percent", 50, "--clients", 100, "--connections", 12]
NOISY = ["put", "--prefix", "/noisy/", "--value-bytes", 64, "--clients", 300, "--connections", 12]
#: A bucket holds the requests of one second, which are used up by then.
NOISY_BEFORE_S = 1.5
BASE = "its neighbour sends its rate"


class Neighbour(NamedTuple):
    """How many times its rate it sends to the calm keyspace's cluster and to the other one, and whether the rate is in force."""

    here: float
    elsewhere: int = 0
    is_limited: bool = True


WINDOWS = {
    "its neighbour sends a hundredth of its rate": Neighbour(0.01),  # with none, it would go to sleep within the window
    BASE: Neighbour(1),
    "ten times its rate": Neighbour(10),
    "the same, with the excess at another cluster": Neighbour(1, elsewhere=9),
    "the same without a limit": Neighbour(10, is_limited=False),
}


def window(args: argparse.Namespace, cluster: Cluster, other: Cluster, neighbour: Neighbour) -> dict[str, float]:
    cluster.quorate("settings", "set", "requests_per_second", args.limit * neighbour.is_limited, "--keyspace", "noisy")
    noisy_s = NOISY_BEFORE_S + args.seconds + 0.3
    floods = [
        load(args.binary, flooded.addresses, *NOISY, "--rate", math.ceil(factor * args.limit * len(flooded)), "--duration-s", noisy_s, gives_way=True)
        for flooded, factor in ((cluster, neighbour.here), (other, neighbour.elsewhere))
        if factor
    ]
    time.sleep(NOISY_BEFORE_S)
    calm = result(load(args.binary, cluster.addresses, *CALM, "--rate", args.rate, "--duration-s", args.seconds))
    heard = [result(flood) for flood in floods]
    figures = {"put": calm["latency"]["write"]["p99_ms"], "get": calm["latency"]["read"]["p99_ms"], "failed": failed(calm)}
    return {**figures, "done": sum(one["operations"] for one in heard) / noisy_s, "refused": sum(map(failed, heard)) / noisy_s}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=12)
    parser.add_argument("--seconds", type=float, default=5, help="of each window")
    parser.add_argument("--rate", type=int, default=500, help="puts and gets due a second in the calm keyspace")
    parser.add_argument("--limit", type=int, default=100, help="requests a second that each node takes for the neighbour")
    parser.add_argument("--binary", default="target/release/quorate", help="which also makes the loads")
    parser.add_argument("--dir", help="where the nodes keep their files; by default a temporary folder")
    parser.add_argument("--out", type=pathlib.Path, help="a file for the table, besides the terminal")
    args = parser.parse_args()
    chance, windows = random.Random(1), {name: [] for name in WINDOWS}
    with tempfile.TemporaryDirectory(prefix="neighbour-", dir=args.dir) as home:
        cluster, other = (Cluster(args.binary, pathlib.Path(home) / name) for name in ("shared", "other"))
        try:
            settle(cluster.up())
            for name in ("calm", "noisy"):
                create_keyspace(cluster, name, "chain")
            settle(other.up())
            create_keyspace(other, "noisy", "chain")
            other.quorate("settings", "set", "requests_per_second", 1, "--keyspace", "noisy")
            keep_cores_awake()
            for number in range(args.rounds):
                for name in chance.sample(list(WINDOWS), len(WINDOWS)):
                    windows[name].append(window(args, cluster, other, WINDOWS[name]))
                    print(f"round {number + 1} of {args.rounds}: {name}: {windows[name][-1]}", file=sys.stderr)
        finally:
            cluster.down()
            other.down()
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
