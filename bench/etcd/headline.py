#!/usr/bin/env python3
"""Puts, gets and ranges on etcd 3.5 and on Quorate by turns, through the `etcd-client` crate.

    bench/etcd/headline.py
    bench/etcd/headline.py --loads put-64 get-64 --rounds 5
    bench/etcd/headline.py --keys 2000000 --rounds 1
    bench/etcd/headline.py --quorate target/release/quorate target/optimized/quorate

Each round starts three new nodes of each system, with default settings but for etcd's quota, on the same disk, fills them, and lets them come to rest.
The clients share one connection to each node, and choose their keys at random. The number in a load's name counts its clients.
With the defaults, each system takes about 4 minutes. This builds the load, which needs protoc, but not Quorate.
"""

from __future__ import annotations

import argparse
import collections
import dataclasses
import json
import math
import os
import pathlib
import re
import statistics
import sys
import tempfile
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from common import ROOT, Cluster, cpu_seconds, new_cluster, say, settle, short, spread, table
from peer import load_generator, server
from rig import run

LOADS = {
    "put-1": "put, 1 client",
    "put-64": "put, 64 clients",
    "put-1000": "put, 1,000 clients",
    "get-64": "linearizable get, 64 clients",
    "mixed-64": "90 % gets, 64 clients",
    "range-16": "range of 100 keys, 16 clients",
}
#: By default, etcd takes 2 GiB.
ETCD_QUOTA = f"--quota-backend-bytes={64 << 30}"
#: A node that takes less rests.
RESTING_CORES = 0.04
REST_S_MAX = 600
Figures = dict[str, float]


@dataclasses.dataclass(frozen=True)
class Load:
    kind: str
    clients: int
    keys: int
    value_bytes: int
    connections_per_node: int = 1

    @staticmethod
    def named(name: str, keys: int = 10_000, value_bytes: int = 256) -> Load:
        kind, clients = name.split("-")
        return Load(kind, int(clients), keys, value_bytes)


def measure(cluster: Cluster, load: Load, seconds: float) -> Figures:
    endpoints = ",".join([cluster.endpoints] * load.connections_per_node)
    words = [load_generator(), endpoints, load.kind, load.clients, load.keys, load.value_bytes, seconds]
    before, load_before = cpu_seconds(cluster), ended_children_cpu_seconds()
    report = json.loads(run(*words, timeout=3600))
    used, load_used = cpu_seconds(cluster) - before, ended_children_cpu_seconds() - load_before
    count = report["count"]
    return {**report, "rate": count / report["seconds"], "cpu_us": 1e6 * used / count, "load_cpu_us": 1e6 * load_used / count}


def ended_children_cpu_seconds() -> float:
    times = os.times()
    return times.children_user + times.children_system


def rest(cluster: Cluster) -> Figures:
    """Seconds until the nodes have ended what the fill has left them to do, such as merging files."""
    began, before = time.monotonic(), 0.0
    while cpu_seconds(cluster) - before > RESTING_CORES * len(cluster):
        if time.monotonic() - began > REST_S_MAX:
            return {"seconds": math.inf}
        before = cpu_seconds(cluster)
        time.sleep(1)
    return {"seconds": time.monotonic() - began}


def memory(cluster: Cluster) -> Figures:
    """MiB of the node that has most."""
    status = "".join(pathlib.Path(f"/proc/{node.pid}/status").read_text() for node in cluster)
    return {field: max(map(int, re.findall(rf"{field}:\s+(\d+)", status))) / 1024 for field in ("VmRSS", "RssAnon", "VmHWM")}


def restart(cluster: Cluster) -> Figures:
    """Seconds from killing all nodes until each passes a linearizable read."""
    cluster.kill()
    began = time.monotonic()
    for node in cluster:
        node.start()
    for node in cluster:
        node.wait_until("the node serves again", node.serves, 1800)
    return {"seconds": time.monotonic() - began}


def one_round(kind: str, binary: str, args: argparse.Namespace) -> dict[str, Figures]:
    def measured(name: str) -> Figures:
        return measure(cluster, Load.named(name, args.keys, args.value_bytes), args.seconds)

    with tempfile.TemporaryDirectory(prefix="bench-", dir=ROOT / "target") as home:
        cluster = new_cluster(kind, home, args.nodes, binary, flags=[ETCD_QUOTA] if kind == "etcd" else [])
        try:
            settle(cluster.up())
            loads = {"fill-8": measured("fill-8"), "rest": rest(cluster)}
            loads |= {load: measured(load) for load in args.loads}
            time.sleep(args.idle)
            return {**loads, "memory": memory(cluster), "restart": restart(cluster)}
        finally:
            cluster.kill()


def report(rounds: dict[str, list[dict[str, Figures]]], args: argparse.Namespace) -> str:
    def values(system: str, load: str, figure: str) -> list[float]:
        return [one[load][figure] for one in rounds[system]]

    def compared(system: str, load: str, figure: str) -> list[str]:
        ratio = statistics.median(values(system, load, figure)) / statistics.median(values("etcd", load, figure))
        return [spread(values(system, load, figure)), "" if system == "etcd" else f"{ratio:.2f}"]

    rows = []
    for load in args.loads:
        for system in rounds:
            medians = [short(statistics.median(values(system, load, figure))) for figure in ("load_cpu_us", "p50_ms", "p99_ms", "p999_ms")]
            rows.append([LOADS[load], system, *compared(system, load, "rate"), *compared(system, load, "cpu_us"), *medians])
    sizes = [[system, *(spread(values(system, "memory", field)) for field in rounds[system][0]["memory"])] for system in rounds]
    times = [[system, *(spread(values(system, step, "seconds")) for step in ("fill-8", "rest", "restart"))] for system in rounds]
    heads = ["load", "system", "a second", "times etcd's", "CPU of all nodes, us", "times etcd's", "CPU of the load, us", "p50, ms", "p99, ms", "p99.9, ms"]
    return "\n\n".join([
        f"Each build of Quorate is named by its folder. Next to etcd {run(args.etcd, '--version').split()[2]}; {args.keys:,} keys of {args.value_bytes:,} bytes.",
        table(heads, rows),
        table(["MiB of the largest node afterwards", "resident", "of that anonymous", "resident at most"], sizes),
        table(["seconds", "to fill", "to come to rest", "to serve again after a kill"], times),
    ])


def add_systems(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--etcd", help="default: that of Debian 13, which is fetched")
    parser.add_argument("--quorate", nargs="+", type=os.path.abspath, default=[str(ROOT / "target/release/quorate")], help="default: the release build")


def systems(parser: argparse.ArgumentParser, args: argparse.Namespace) -> dict[str, tuple[str, str]]:
    """The kind and the program of each system, by its name."""
    args.etcd = args.etcd or server()
    builds = {f"Quorate, {pathlib.Path(binary).parent.name}": ("quorate", binary) for binary in args.quorate}
    if len(builds) < len(args.quorate):
        parser.error("a build is named by its folder, so give each one a folder with a name of its own")
    return {"etcd": ("etcd", args.etcd), **builds}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add_systems(parser)
    parser.add_argument("--loads", nargs="+", choices=LOADS, default=list(LOADS), help="default: all")
    parser.add_argument("--keys", type=int, default=10_000, help="at least 100; default: %(default)s")
    parser.add_argument("--value-bytes", type=int, default=256, help="at most 40,000 with ranges; default: %(default)s")
    parser.add_argument("--nodes", type=int, default=3, help="of each cluster; default: %(default)s")
    parser.add_argument("--rounds", type=int, default=3, help="default: %(default)s")
    parser.add_argument("--seconds", type=float, default=10, help="of each load in a round; default: %(default)s")
    parser.add_argument("--idle", type=float, default=0, help="seconds between the last load and measuring memory; default: %(default)s")
    args = parser.parse_args()
    compared = systems(parser, args)

    rounds = collections.defaultdict(list)
    for number in range(1, args.rounds + 1):
        for system, (kind, binary) in compared.items():
            print(f"round {number} of {args.rounds}: {system}", file=sys.stderr, flush=True)
            rounds[system].append(one_round(kind, binary, args))
    say(report(rounds, args))


if __name__ == "__main__":
    main()
