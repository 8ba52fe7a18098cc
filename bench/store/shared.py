"""What the store's benchmarks share beyond `common`: clusters that tidy up, rounds, loads, and columns of figures."""

from __future__ import annotations

import argparse
import contextlib
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from common import Cluster, load, new_cluster, settle, spread
from rig import Node, RefusedError, attempt, b64

SYSTEMS = ["quorate", "etcd"]
FILL_BATCH, FILL_WORKERS, FILL_VALUE_BYTES = 128, 8, 256
#: The keys that `fill` writes, as a range of etcd's JSON gateway.
FILLED = {"key": b64("k/"), "range_end": b64("k0")}
#: What was measured in one round, by name.
Figures = dict[str, float]


class MissedError(Exception):
    """A benchmark has missed its target. It raises this after it has yielded its figures."""


@contextlib.contextmanager
def prepared(args: argparse.Namespace, system: str = "quorate", count: int = 3, **options: Any) -> Iterator[Cluster]:
    """A cluster that is not started. At the end its nodes are killed, and its folder is deleted."""
    with tempfile.TemporaryDirectory(prefix="bench-", dir=args.dir) as home:
        cluster = new_cluster(system, home, count, args.binary if system == "quorate" else None, **options)
        try:
            yield cluster
        finally:
            cluster.kill()


@contextlib.contextmanager
def running(args: argparse.Namespace, system: str = "quorate", count: int = 3) -> Iterator[Cluster]:
    """Like `prepared`, and all nodes take part."""
    with prepared(args, system, count) as cluster:
        settle(cluster.up())
        yield cluster


def add_systems(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--systems", nargs="+", choices=SYSTEMS, default=SYSTEMS)


def rounds(count: int) -> Iterator[int]:
    for number in range(count):
        print(f"round {number + 1} of {count}", file=sys.stderr)
        yield number


def rotated(turns: Sequence[Any], number: int) -> list[Any]:
    """The order of a round. Each round begins with another turn, so that none always follows the same one."""
    at = number % len(turns)
    return [*turns[at:], *turns[:at]]


def chain(node: Node) -> dict[str, Any]:
    """What a node knows of the default keyspace's chain."""
    return node.do("GET /v1/chains", timeout=5).json()["chains"][0]


def members(known: dict[str, Any]) -> list[int]:
    """The members of a chain, head first, counted from 0."""
    return [member["node"] - 1 for member in known["members"]]


def survivors(cluster: Cluster, victim: Node) -> list[str]:
    return [node.address for node in cluster if node is not victim]


def due_puts(binary: str, endpoints: list[str], rate: int, seconds: float, *words: object) -> subprocess.Popen[bytes]:
    """Starts puts with so many clients that none waits for another: each put is sent when it is due."""
    return load(binary, endpoints, "put", "--clients", 2000, "--connections", 20, "--rate", rate, "--duration-s", seconds, *words)


def fill(cluster: Cluster, count: int, leases: Sequence[int] = (0,)) -> None:
    """Writes the keys `k/00000000` and so on, some in each transaction, at all nodes. The keys get the leases in turn."""

    def write(first: int) -> None:
        keys = range(first, min(count, first + FILL_BATCH))
        puts = [{"key": b64(f"k/{key:08}"), "value": b64("v" * FILL_VALUE_BYTES), "lease": leases[key % len(leases)]} for key in keys]
        node, body = cluster[first // FILL_BATCH % len(cluster)], {"success": [{"request_put": put} for put in puts]}
        while (answer := node.request("POST /v3/kv/txn", body)).status in (429, 503, 504):  # only an overloaded node is asked again
            time.sleep(0.1)
        if answer.status != 200:
            raise RefusedError(f"cannot fill the store: {answer}")

    with ThreadPoolExecutor(FILL_WORKERS) as pool:
        list(pool.map(write, range(0, count, FILL_BATCH)))


def disk_mib(folder: object) -> float:
    """What a folder takes on its disk. Files may vanish while they are counted, so the exit status says nothing."""
    return int(attempt("du", "-sk", folder).stdout.split()[0]) / 1024


def column(results: Iterable[Figures], name: str) -> list[float]:
    return [figures[name] for figures in results]


def median(results: Iterable[Figures], name: str) -> float:
    return statistics.median(column(results, name))


def total(results: Iterable[Figures], name: str) -> float:
    return sum(column(results, name))


def spreads(results: Sequence[Figures], *names: str) -> list[str]:
    return [spread(column(results, name)) for name in names]


def relative(results: Sequence[Figures], bases: Sequence[Figures], name: str) -> str:
    """The spread of a figure's ratio to that of the same round in `bases`."""
    return spread([figures[name] / base[name] for figures, base in zip(results, bases)])
