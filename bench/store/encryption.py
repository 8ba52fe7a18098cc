"""What TLS and logins cost: Quorate without TLS, Quorate with TLS and etcd with TLS, by turns.

Each turn has three new nodes. TLS is mutual, for clients and between the nodes, with P-256 certificates.
Passwords have bcrypt's cost 10, the default of both.
"""

from __future__ import annotations

import argparse
import collections
import subprocess
from collections.abc import Iterator
from typing import Any

from common import Cluster, cpu_seconds, failed, load, result, spread, table
from rig import Authority
from shared import add_systems, prepared, rotated, rounds

TURNS = {"Quorate": "quorate", "Quorate, TLS": "quorate", "etcd, TLS": "etcd"}
KEYS = ["--keys", 1000]
LOADS = {
    "puts, 64 clients": ["put", *KEYS],
    "gets, 64 clients": ["get", *KEYS],
    "events, 100 watchers, 200 puts a second": ["watch", "--clients", 100, "--rate", 200],
}
LOGINS = {"none": None, "right password": "guest:secret", "wrong password": "guest:wrong"}
#: The measurements of each row of a table, one list for each round.
Rows = dict[tuple[str, str], list[list[float]]]


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=2, help="of each load")
    add_systems(parser)


def run(args: argparse.Namespace) -> Iterator[str]:
    loads: Rows = collections.defaultdict(list)
    logins: Rows = collections.defaultdict(list)
    for number in rounds(args.rounds):
        for name in rotated([name for name, system in TURNS.items() if system in args.systems], number):
            with prepared(args, TURNS[name]) as cluster:
                if name.endswith("TLS"):
                    demand_certificates(cluster)
                measure(args, name, cluster.up(), loads, logins)
    yield table(["load", "system", "a second", "p50, ms", "p99, ms", "CPU of the nodes for each, us", "failed"], lines(loads))
    yield "Eight clients log in without a pause, while another user sends 1,000 gets a second:"
    yield table(["logins", "system", "logins answered a second", "p50 of gets, ms", "p99 of gets, ms", "failed gets"], lines(logins))


def demand_certificates(cluster: Cluster) -> None:
    ca = Authority(cluster.folder / "ca", "bench")
    ca.issue("node")
    ca.issue("client")
    cluster.use_tls(ca, "node", "client")
    for node in cluster:
        node.flags += ca.server_flags("node", "--peer-")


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


def latencies(report: dict[str, Any]) -> list[float]:
    latency = report["latency"].get("event") or next(iter(report["latency"].values()))
    return [latency["p50_ms"], latency["p99_ms"]]


def lines(rows: Rows) -> list[list[object]]:
    """The spread of each figure, and the sum of the failures in the last column."""
    columns = {names: list(zip(*rounds)) for names, rounds in sorted(rows.items())}
    return [[*names, *map(spread, figures), sum(failures)] for names, (*figures, failures) in columns.items()]
