#!/usr/bin/env python3
"""Puts and gets on etcd 3.5 and on Quorate by turns, with etcd's own load generator and Go client.

    bench/etcd/headline.py
    bench/etcd/headline.py --loads put-64 get-64 --rounds 5

Each round starts three new nodes of each system, with default settings, on the same disk. The generator sends a fixed number of requests, so
a short run first finds the rate. A run that ends before --seconds is repeated with more requests.
"""

from __future__ import annotations

import argparse
import collections
import dataclasses
import pathlib
import re
import statistics
import sys
import tempfile

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from common import ROOT, Cluster, cpu_seconds, new_cluster, say, settle, spread, table
from peer import load_generator, server
from rig import run

KEY = "headline"
VALUE_BYTES = 256
PUT = ["put", "--key-size=16", "--key-space-size=100000", f"--val-size={VALUE_BYTES}"]
GET = ["range", KEY, "--consistency=l"]
#: The generator connects to the nodes in turn, so a multiple of three loads them alike.
LOADS = {
    "put-1": ("put, 1 client", [*PUT, "--clients=1", "--conns=1"]),
    "put-64": ("put, 64 clients", [*PUT, "--clients=64", "--conns=3"]),
    "put-1000": ("put, 1,000 clients on 99 connections", [*PUT, "--clients=1000", "--conns=99"]),
    "get-1": ("linearizable get, 1 client", [*GET, "--clients=1", "--conns=1"]),
    "get-64": ("linearizable get, 64 clients", [*GET, "--clients=64", "--conns=3"]),
    "get-1000": ("linearizable get, 1,000 clients on 99 connections", [*GET, "--clients=1000", "--conns=99"]),
}
FIRST_REQUESTS = 5_000
#: A run gets this many times the requests that the last rate needs for --seconds.
MARGIN = 1.3


@dataclasses.dataclass(frozen=True)
class Sample:
    seconds: float
    per_second: float
    p50_ms: float
    p99_ms: float
    server_us: float


def sample(generator: str, cluster: Cluster, words: list[str], requests: int) -> Sample:
    before = cpu_seconds(cluster)
    report = run(generator, *words, f"--total={requests}", f"--endpoints={cluster.endpoints}", "--precise", timeout=600)
    used = cpu_seconds(cluster) - before
    _, has_errors, errors = report.partition("Error distribution")
    if has_errors:
        raise RuntimeError(f"requests to {cluster.kind} failed{errors}")

    def figure(label: str) -> float:
        return float(re.findall(rf"{label}\s+([\d.e-]*\d)", report)[0])

    return Sample(figure("Total:"), figure("Requests/sec:"), 1000 * figure(" 50% in"), 1000 * figure(" 99% in"), 1e6 * used / requests)


def measure(generator: str, cluster: Cluster, words: list[str], seconds: float) -> Sample:
    """The first run that lasts long enough, after one that warms the nodes up."""
    last = sample(generator, cluster, words, FIRST_REQUESTS)
    while True:
        last = sample(generator, cluster, words, round(last.per_second * seconds * MARGIN))
        if last.seconds >= seconds:
            return last


def one_round(kind: str, args: argparse.Namespace) -> dict[str, Sample]:
    with tempfile.TemporaryDirectory(prefix="bench-", dir=ROOT / "target") as home:
        cluster = new_cluster(kind, home, 3, getattr(args, kind))
        try:
            settle(cluster.up())
            cluster[0].etcdctl("put", KEY, "v" * VALUE_BYTES)
            return {name: measure(load_generator(), cluster, LOADS[name][1], args.seconds) for name in args.loads}
        finally:
            cluster.kill()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--etcd", help="default: that of Debian 13, which is fetched")
    parser.add_argument("--quorate", help="default: the release build")
    parser.add_argument("--loads", nargs="+", choices=LOADS, default=list(LOADS))
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=10, help="the least duration of a run")
    args = parser.parse_args()
    args.etcd = args.etcd or server()

    samples: dict[tuple[str, str], list[Sample]] = collections.defaultdict(list)
    for number in range(1, args.rounds + 1):
        for kind in ("etcd", "quorate"):
            print(f"round {number} of {args.rounds}: {kind}", file=sys.stderr, flush=True)
            for name, taken in one_round(kind, args).items():
                samples[name, kind].append(taken)

    rows = []
    for name in args.loads:
        etcd_rate = statistics.median(taken.per_second for taken in samples[name, "etcd"])
        for kind in ("etcd", "quorate"):
            _, rates, *others = zip(*map(dataclasses.astuple, samples[name, kind]))
            ratio = f"{statistics.median(rates) / etcd_rate:.1f}" if kind == "quorate" else ""
            rows.append([LOADS[name][0], kind, spread(rates), ratio, *map(spread, others)])
    version = run(args.etcd, "--version").split()[2]
    heads = ["load", "system", "a second", f"times etcd {version}", "p50, ms", "p99, ms", "CPU of all nodes, us"]
    say(table(heads, rows))


if __name__ == "__main__":
    main()
