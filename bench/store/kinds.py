"""Puts and gets in each kind of keyspace, in etcd and in ZooKeeper.

Three nodes of each system. All kinds stand beside each other in one cluster of ours, and every kind, etcd and ZooKeeper have their turn
in each round, each round in another order: puts, then gets that must see every write, then gets that may miss some, as fast as 64
clients on 16 connections ask, each with one request in flight, on 2,000 keys with 256 bytes each. Before each turn, the writes of
the previous turn are synced. `gossip` promises no gets that see every write, and `quorum` has no others, so these are left out.

ZooKeeper is loaded by its own Java client (`ZooKeeperLoad.java`), the others by `quorate bench`. The clients take CPU from the
servers, so the table shows their CPU too. The CPU of the servers is the figure that carries over to other machines. Client and
servers of ZooKeeper run for a while before the first round, so that Java has compiled their code.

Without the Debian package `zookeeper` its row is left out.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import sys
from collections.abc import Callable, Iterator
from typing import Any

import zookeeper
from common import Cluster, cpu_seconds, create_keyspace, failed, load, process_cpu_seconds, result, short, table
from shared import Figures, add_systems, median, rotated, rounds, running, total

KINDS = ["chain", "consensus", "quorum", "gossip", "local"]
CONNECTIONS, KEYS, VALUE_BYTES = 16, 2000, 256
LACKS = {"gossip": "get", "quorum": "stale-get"}
WORKLOADS = {"put": ["put"], "get": ["get", "--no-fill"], "stale-get": ["get", "--no-fill", "--serializable"]}
TITLES = {"put": "puts", "get": "gets that see every write", "stale-get": "gets that may miss some"}
#: Runs a workload for some seconds, and returns its report.
Load = Callable[[str, float], dict[str, Any]]


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=3, help="of each load")
    parser.add_argument("--clients", type=int, default=64)
    parser.add_argument("--warm-up-s", type=float, default=40, help="how long ZooKeeper is loaded before the first round")
    add_systems(parser)


def run(args: argparse.Namespace) -> Iterator[str]:
    with contextlib.ExitStack() as stack:
        loads = list(all_loads(args, stack))
        turns = {name: [] for name, _, _ in loads}
        for number in rounds(args.rounds):
            for name, cluster, work in rotated(loads, number):
                turns[name].append(turn(name, cluster, work, args.seconds))
    yield f"{args.clients} clients on {CONNECTIONS} connections; medians of rounds by turns: {args.rounds}."
    for workload, title in TITLES.items():
        rows = []
        for name, its in turns.items():
            if results := [figures[workload] for figures in its if workload in figures]:
                medians = [short(median(results, field)) for field in ("rate", "p99", "server_us", "client_us")]
                rows.append([name, *medians, total(results, "errors")])
        yield table([title, "a second", "p99 ms", "CPU of all nodes, us", "CPU of the client, us", "errors"], rows)


def all_loads(args: argparse.Namespace, stack: contextlib.ExitStack) -> Iterator[tuple[str, Cluster, Load]]:
    """Starts and fills each system."""
    for system in args.systems:
        cluster = stack.enter_context(running(args, system))
        for name in KINDS if system == "quorate" else [system]:
            if system == "quorate":
                create_keyspace(cluster, name, name)
            yield name, cluster, ours(args.binary, cluster, f"/{name}/", args.clients)
    if not zookeeper.is_there():
        print(f"ZooKeeper is left out: it needs {zookeeper.PACKAGE}", file=sys.stderr)
        return
    servers = Cluster("java", cluster.folder / "zookeeper", node_type=zookeeper.Server)
    stack.callback(servers.kill)
    client = zookeeper.Load(servers.up(), servers.folder, args.clients, CONNECTIONS, KEYS, VALUE_BYTES)
    for workload in WORKLOADS:
        client.run(workload, args.warm_up_s / len(WORKLOADS))
    yield "zookeeper", servers, theirs(client)


def ours(binary: str, cluster: Cluster, prefix: str, clients: int) -> Load:
    """Fills a keyspace or etcd, and returns a function that runs a workload there with `quorate bench`."""
    shape = ["--prefix", prefix, "--clients", clients, "--connections", CONNECTIONS, "--keys", KEYS, "--value-bytes", VALUE_BYTES]
    result(load(binary, cluster.addresses, "fill", *shape))

    def work(workload: str, seconds: float) -> dict[str, Any]:
        report = result(load(binary, cluster.addresses, *WORKLOADS[workload], *shape, "--duration-s", seconds))
        latency = next(iter(report["latency"].values()), {"p99_ms": float("nan")})
        client_s = report["client_cpu_us_per_operation"] * report["operations"] / 1e6
        return {**report, "errors": failed(report), "p99_ms": latency["p99_ms"], "client_s": client_s}

    return work


def theirs(client: zookeeper.Load) -> Load:
    """Returns a function that runs a workload on ZooKeeper with its own client."""

    def work(workload: str, seconds: float) -> dict[str, Any]:
        before = process_cpu_seconds(client.process.pid)
        report = client.run(workload, seconds)
        return {**report, "client_s": process_cpu_seconds(client.process.pid) - before}

    return work


def turn(name: str, cluster: Cluster, work: Load, seconds: float) -> dict[str, Figures]:
    """One turn: the figures of each workload."""
    os.sync()
    figures = {}
    for workload in WORKLOADS:
        if LACKS.get(name) == workload:
            continue
        before = cpu_seconds(cluster)
        report = work(workload, seconds)
        count = max(report["operations"], 1)
        figures[workload] = {
            "rate": report["per_second"], "p99": report["p99_ms"], "errors": report["errors"],
            "server_us": (cpu_seconds(cluster) - before) * 1e6 / count, "client_us": report["client_s"] * 1e6 / count,
        }
    return figures
