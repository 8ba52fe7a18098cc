"""How a keyspace suffers when its neighbour sends ten times the rate that it is allowed. Needs root and cgroup v1.

Two chains, `calm` and `noisy`, are on the same three nodes. `calm` has a steady load of puts and gets that are due at fixed times. Each round
takes its p99 in the same windows, in a random order. The neighbour's clients stand for other machines, so they use only idle CPU time, which needs root.

One window sends the excess to *another* cluster on this machine, which refuses it. That shows how much comes from sharing the machine's cores.
"""

from __future__ import annotations

import argparse
import math
import random
import time
from collections.abc import Iterator
from typing import NamedTuple

from common import Cluster, create_keyspace, failed, keep_cores_awake, load, result, short, table
from neighbour import NOISY, calm_load, p99s
from shared import Figures, median, rounds, running, total

FLOOD = [*NOISY, "--clients", 300, "--connections", 12]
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


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rounds", type=int, default=12)
    parser.add_argument("--seconds", type=float, default=5, help="of each window")
    parser.add_argument("--rate", type=int, default=500, help="puts and gets due a second in the calm keyspace")
    parser.add_argument("--limit", type=int, default=100, help="requests a second that each node takes for the neighbour")


def run(args: argparse.Namespace) -> Iterator[str]:
    chance, windows = random.Random(1), {name: [] for name in WINDOWS}
    with running(args) as cluster, running(args) as other:
        for name in ("calm", "noisy"):
            create_keyspace(cluster, name, "chain")
        create_keyspace(other, "noisy", "chain")
        other.quorate("settings", "set", "requests_per_second", 1, "--keyspace", "noisy")
        keep_cores_awake()
        for _ in rounds(args.rounds):
            for name in chance.sample(list(WINDOWS), len(WINDOWS)):
                windows[name].append(window(args, cluster, other, WINDOWS[name]))
    rows = []
    for name, results in windows.items():
        noisy = [short(median(results, what)) for what in ("done", "refused")]
        rows.append([name, *p99s(results, windows[BASE]), *noisy, total(results, "failed")])
    yield f"{args.rate} puts and gets due a second in the calm keyspace."
    heads = ["calm keyspace", "put p99 ms", "of the second row", "get p99 ms", "of the second row"]
    yield table([*heads, "neighbour's puts a second", "refused", "calm failed"], rows)


def window(args: argparse.Namespace, cluster: Cluster, other: Cluster, neighbour: Neighbour) -> Figures:
    cluster.quorate("settings", "set", "requests_per_second", args.limit * neighbour.is_limited, "--keyspace", "noisy")
    noisy_s = NOISY_BEFORE_S + args.seconds + 0.3
    floods = [
        load(args.binary, flooded.addresses, *FLOOD, "--rate", math.ceil(factor * args.limit * len(flooded)), "--duration-s", noisy_s, gives_way=True)
        for flooded, factor in ((cluster, neighbour.here), (other, neighbour.elsewhere))
        if factor
    ]
    time.sleep(NOISY_BEFORE_S)
    figures = calm_load(args, cluster, clients=100)
    heard = [result(flood) for flood in floods]
    return {**figures, "done": sum(one["operations"] for one in heard) / noisy_s, "refused": sum(map(failed, heard)) / noisy_s}
