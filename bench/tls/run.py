#!/usr/bin/env python3
"""What TLS and logins cost: Quorate without TLS, Quorate with TLS and etcd with TLS, by turns, each with three new nodes.

TLS is mutual, for clients and between the nodes, with P-256 certificates. Passwords have bcrypt's cost 10, the default of both.
"""

from __future__ import annotations

import argparse
import collections
import pathlib
import subprocess
import sys
import tempfile
from typing import Any

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from common import Cluster, cpu_seconds, failed, load, new_cluster, result, say, spread, table
from rig import Authority

KEYS = ["--keys", 1000]
LOADS = {
    "puts, 64 clients": ["put", *KEYS],
    "gets, 64 clients": ["get", *KEYS],
    "events, 100 watchers, 200 puts a second": ["watch", "--clients", 100, "--rate", 200],
}
LOGINS = {"none": None, "right password": "guest:secret", "wrong password": "guest:wrong"}
#: The measurements of each row of a table, one list for each round.
Rows = dict[tuple[str, str], list[list[float]]]


def with_tls(cluster: Cluster, ca: Authority) -> Cluster:
    """Lets all ports demand certificates."""
    cluster.use_tls(ca, "node", "client")
    for node in cluster:
        node.flags += ca.server_flags("node", "--peer-")
    return cluster


def latencies(report: dict[str, Any]) -> list[float]:
    latency = report["latency"].get("event") or next(iter(report["latency"].values()))
    return [latency["p50_ms"], latency["p99_ms"]]


def measure(args: argparse.Namespace, system: str, cluster: Cluster, loads: Rows, logins: Rows) -> None:
    flags = cluster[0].certificates

    def start(*words: object, seconds: float = args.seconds) -> subprocess.Popen[bytes]:
        return load(args.binary, cluster.addresses, *words, "--duration", f"{seconds}s", *flags)

    for name, words in LOADS.items():
        before = cpu_seconds(cluster)
        report = result(start(*words))
        cpu_us = (cpu_seconds(cluster) - before) * 1e6 / report["operations"]
        loads[name, system].append([report["per_second"], *latencies(report), cpu_us, failed(report)])
    if not cluster[0].context:
        return
    for words in ("user add root:secret", "user add guest:secret", "auth enable"):
        cluster[0].etcdctl(*words.split())
    for name, user in LOGINS.items():
        reader = start("get", *KEYS, "--no-fill", "--rate", 1000, "--connections", 1, "--user", "root:secret")
        per_second = 0.0
        if user:
            # A second longer, because the reader begins only after its own login.
            report = result(start("login", "--clients", 8, "--user", user, seconds=args.seconds + 1))
            per_second = (failed(report) if name == "wrong password" else report["operations"]) / report["seconds"]
        report = result(reader)
        logins[name, system].append([per_second, *latencies(report), failed(report)])


def lines(rows: Rows) -> list[list[object]]:
    """The spread of each figure, and the sum of the failures in the last column."""
    columns = {names: list(zip(*rounds)) for names, rounds in sorted(rows.items())}
    return [[*names, *map(spread, figures), sum(failures)] for names, (*figures, failures) in columns.items()]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", default="target/release/quorate")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=2, help="of each load")
    parser.add_argument("--out", type=pathlib.Path, help="a file for the result")
    args = parser.parse_args()
    loads: Rows = collections.defaultdict(list)
    logins: Rows = collections.defaultdict(list)
    with tempfile.TemporaryDirectory(prefix="bench-tls-") as folder:
        ca, home = Authority(pathlib.Path(folder, "ca"), "bench"), pathlib.Path(folder, "nodes")
        ca.issue("node")
        ca.issue("client")
        systems = collections.deque([
            ("Quorate", Cluster(args.binary, home / "plain")),
            ("Quorate, TLS", with_tls(Cluster(args.binary, home / "tls"), ca)),
            ("etcd, TLS", with_tls(new_cluster("etcd", home / "etcd"), ca)),
        ])
        for number in range(args.rounds):
            for system, cluster in systems:
                print(f"round {number + 1} of {args.rounds}: {system}", file=sys.stderr)
                try:
                    cluster.up()
                    measure(args, system, cluster, loads, logins)
                finally:
                    cluster.down()
            systems.rotate()
    say("\n\n".join([
        table(["load", "system", "a second", "p50, ms", "p99, ms", "CPU of the nodes for each, us", "failed"], lines(loads)),
        "Eight clients log in without a pause, while another user sends 1,000 gets a second:",
        table(["logins", "system", "logins answered a second", "p50 of gets, ms", "p99 of gets, ms", "failed gets"], lines(logins)),
    ]), args.out)


if __name__ == "__main__":
    main()
