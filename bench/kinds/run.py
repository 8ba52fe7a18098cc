#!/usr/bin/env python3
"""Measures puts and gets in each kind of keyspace, in etcd and in ZooKeeper, and prints a Markdown table.

    bench/kinds/run.py                            five rounds
    bench/kinds/run.py --clients 1000             with many concurrent clients
    bench/kinds/run.py --rounds 1 --seconds 1     to check the rig

Three nodes of each system. All kinds stand beside each other in one cluster of ours, and every kind, etcd and ZooKeeper have their turn
in each round, each round in another order: puts, then gets that must see every write, then gets that may miss some, as fast as 64
clients on 16 connections ask, each with one request in flight, on 2,000 keys with 256 bytes each. Before each turn, the writes of
the previous turn are synced. `gossip` promises no gets that see every write, and `quorum` has no others, so these are left out.

ZooKeeper is loaded by its own Java client (`ZooKeeperLoad.java`), the others by `quorate bench`. The clients take CPU from the
servers, so the table shows their CPU too. The CPU of the servers is the figure that carries over to other machines. Client and
servers of ZooKeeper run for a while before the first round, so that Java has compiled their code.

Without the Debian package `zookeeper` its row is left out.
"""

import argparse
import os
import pathlib
import statistics
import sys
import tempfile
from collections.abc import Callable, Iterator
from typing import Any

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from common import Cluster, cpu_seconds, create_keyspace, failed, load, new_cluster, process_cpu_seconds, result, say, settle, short, table
import zookeeper

KINDS = ["chain", "consensus", "quorum", "gossip", "local"]
CONNECTIONS, KEYS, VALUE_BYTES = 16, 2000, 256
LACKS = {"gossip": "get", "quorum": "stale-get"}
WORKLOADS = {"put": ["put"], "get": ["get", "--no-fill"], "stale-get": ["get", "--no-fill", "--serializable"]}

ABOUT_ZOOKEEPER = """
ZooKeeper is loaded by its own Java client, with as many connections and requests in flight, and is asked to `sync` before each get that
must see every write. Its client uses more of the processor than the others', which its servers lack: compare the CPU of the nodes, too."""


def ours(binary: str, cluster: Cluster, prefix: str, clients: int) -> Callable[[str, float], dict[str, Any]]:
    """Fills a keyspace or etcd, and returns a function that runs a workload there with `quorate bench`."""
    shape = ["--prefix", prefix, "--clients", clients, "--connections", CONNECTIONS, "--keys", KEYS, "--value-bytes", VALUE_BYTES]
    result(load(binary, cluster.addresses, "fill", *shape))

    def run(workload: str, seconds: float) -> dict[str, Any]:
        report = result(load(binary, cluster.addresses, *WORKLOADS[workload], *shape, "--duration-s", seconds))
        latency = next(iter(report["latency"].values()), {"p99_ms": float("nan")})
        client_s = report["client_cpu_us_per_operation"] * report["operations"] / 1e6
        return {**report, "errors": failed(report), "p99_ms": latency["p99_ms"], "client_s": client_s}

    return run


def theirs(client: zookeeper.Load) -> Callable[[str, float], dict[str, Any]]:
    """Returns a function that runs a workload on ZooKeeper with its own client."""

    def run(workload: str, seconds: float) -> dict[str, Any]:
        before = process_cpu_seconds(client.process.pid)
        report = client.run(workload, seconds)
        return {**report, "client_s": process_cpu_seconds(client.process.pid) - before}

    return run


def turn(name: str, cluster: Cluster, run: Callable[[str, float], dict[str, Any]], seconds: float) -> dict[str, dict[str, float]]:
    """One turn: the figures of each workload."""
    os.sync()
    figures = {}
    for workload in WORKLOADS:
        if LACKS.get(name) == workload:
            continue
        before = cpu_seconds(cluster)
        report = run(workload, seconds)
        count = max(report["operations"], 1)
        figures[workload] = {
            "rate": report["per_second"], "p99": report["p99_ms"], "errors": report["errors"],
            "server_us": (cpu_seconds(cluster) - before) * 1e6 / count, "client_us": report["client_s"] * 1e6 / count,
        }
    return figures


def tables(turns: dict[str, list[dict[str, dict[str, float]]]]) -> Iterator[str]:
    """One table a workload."""
    heads = ["a second", "p99 ms", "CPU of all nodes, us", "CPU of the client, us", "errors"]
    titles = {"put": "puts", "get": "gets that see every write", "stale-get": "gets that may miss some"}
    for workload, title in titles.items():
        rows = []
        for name, rounds in turns.items():
            if LACKS.get(name) == workload:
                continue
            got = [one[workload] for one in rounds]
            medians = [short(statistics.median(one[field] for one in got)) for field in ("p99", "server_us", "client_us")]
            rate = short(statistics.median(one["rate"] for one in got))
            rows.append([name, rate, *medians, sum(one["errors"] for one in got)])
        yield table([title, *heads], rows)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=3, help="of each load")
    parser.add_argument("--clients", type=int, default=64)
    parser.add_argument("--warm-up-s", type=float, default=40, help="how long ZooKeeper is loaded before the first round")
    parser.add_argument("--binary", default="target/release/quorate", help="ours, which also makes the load")
    parser.add_argument("--dir", help="where the nodes keep their files; by default a temporary folder")
    parser.add_argument("--out", type=pathlib.Path, help="a file for the tables, besides the terminal")
    args = parser.parse_args()
    clusters, turns = [], {}
    with tempfile.TemporaryDirectory(prefix="kinds-", dir=args.dir) as home:
        home = pathlib.Path(home)
        quorate = Cluster(args.binary, home / "ours")
        etcd = new_cluster("etcd", home / "etcd")
        clusters += [quorate, etcd]
        if zookeeper.is_there():
            clusters.append(Cluster("java", home / "zookeeper", node_type=zookeeper.Server))
        else:
            print(f"ZooKeeper is left out: it needs {zookeeper.PACKAGE}", file=sys.stderr)
        try:
            for cluster in clusters:
                cluster.up()
                settle(cluster)
            for kind in KINDS:
                create_keyspace(quorate, kind, kind)
            loads = [(kind, quorate, ours(args.binary, quorate, f"/{kind}/", args.clients)) for kind in KINDS]
            loads.append(("etcd", etcd, ours(args.binary, etcd, "/etcd/", args.clients)))
            if len(clusters) == 3:
                client = zookeeper.Load(clusters[2], home, args.clients, CONNECTIONS, KEYS, VALUE_BYTES)
                loads.append(("zookeeper", clusters[2], theirs(client)))
                for workload in WORKLOADS:
                    client.run(workload, args.warm_up_s / len(WORKLOADS))
            turns = {name: [] for name, _, _ in loads}
            for number in range(args.rounds):
                at = number % len(loads)
                for name, cluster, run in loads[at:] + loads[:at]:
                    turns[name].append(turn(name, cluster, run, args.seconds))
                    rates = ", ".join(f"{short(figures['rate'])} {workload}s/s" for workload, figures in turns[name][-1].items())
                    print(f"round {number + 1} of {args.rounds}: {name}: {rates}", file=sys.stderr)
        finally:
            for cluster in clusters:
                cluster.down()
    how = f"{args.clients} clients on {CONNECTIONS} connections; medians of rounds by turns: {args.rounds}."
    if "zookeeper" in turns:
        how += ABOUT_ZOOKEEPER
    say("\n\n".join([how, *tables(turns)]), args.out)


if __name__ == "__main__":
    main()
