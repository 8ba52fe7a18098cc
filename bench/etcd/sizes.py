#!/usr/bin/env python3
"""Values from 256 bytes to 256 KB, and large stores, on etcd 3.5 and on Quorate by turns. Prints one table.

    bench/etcd/sizes.py
    bench/etcd/sizes.py --rows put-4k put-16k --rounds 3

Each row starts new nodes of each system, three unless its name says otherwise. The clients share 9 connections, and 1,000 clients share 99.
Bytes written are those of the nodes' processes, from the load's beginning until they rest.
The first six rows take 4 minutes together. The last three take as long each, and `10-gb` needs 20 GB of disk.
"""

from __future__ import annotations

import argparse
import dataclasses
import pathlib
import statistics
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor, wait

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from common import ROOT, Cluster, new_cluster, say, settle, short, spread, table
from headline import ETCD_QUOTA, Figures, Load, add_systems, measure, rest, systems
from rig import RefusedError, b64


@dataclasses.dataclass(frozen=True)
class Row:
    title: str
    load: Load
    nodes: int = 3
    #: A load runs so many times as long where its checkpoints, merges or compactions are rare.
    periods: int = 1
    is_compacted: bool = False


ROWS = {
    "get": Row("get, 256 B, 64 clients", Load("get", 64, 10_000, 256, 3)),
    "put": Row("put, 256 B, 64 clients", Load("put", 64, 10_000, 256, 3)),
    "put-many": Row("put, 256 B, 1,000 clients", Load("put", 1_000, 10_000, 256, 33)),
    "put-4k": Row("put, 4 KB, 64 clients", Load("put", 64, 10_000, 4 << 10, 3)),
    "put-16k": Row("put, 16 KB, 64 clients", Load("put", 64, 10_000, 16 << 10, 3)),
    "put-256k": Row("put, 256 KB, 16 clients", Load("put", 16, 760, 256 << 10, 3)),
    "compacted": Row("put, 16 KB, with compaction", Load("put", 64, 10_000, 16 << 10, 3), periods=6, is_compacted=True),
    "10-gb": Row("put, 10 KB, one node with 10 GB", Load("put", 64, 1_000_000, 10_000, 9), nodes=1, periods=3),
    "2m-keys": Row("put among 2,000,000 keys", Load("put", 64, 2_000_000, 256, 3), periods=3),
}


def written_bytes(cluster: Cluster) -> int:
    return sum(int(pathlib.Path(f"/proc/{node.pid}/io").read_text().split("write_bytes:")[1].split()[0]) for node in cluster)


def with_compaction(cluster: Cluster, row: Row, seconds: float) -> Figures:
    """As in Kubernetes, each period ends by dropping the history from before its beginning."""
    with ThreadPoolExecutor() as pool:
        measured = pool.submit(measure, cluster, row.load, row.periods * seconds)
        while not measured.done():
            revision = cluster[0].call("kv/range", key=b64("none"))["header"]["revision"]
            wait([measured], seconds)
            cluster[0].call("kv/compaction", revision=revision)
        return measured.result()


def one_round(kind: str, binary: str, row: Row, seconds: float) -> Figures:
    load = row.load
    with tempfile.TemporaryDirectory(prefix="bench-", dir=ROOT / "target") as home:
        cluster = new_cluster(kind, home, row.nodes, binary, flags=[ETCD_QUOTA] if kind == "etcd" else [])
        try:
            settle(cluster.up())
            measure(cluster, dataclasses.replace(load, kind="fill", clients=8), seconds)
            rest(cluster)
            before = written_bytes(cluster)
            figures = with_compaction(cluster, row, seconds) if row.is_compacted else measure(cluster, load, row.periods * seconds)
            rest(cluster)
            return {**figures, "written": (written_bytes(cluster) - before) / (len(cluster) * figures["count"] * load.value_bytes)}
        finally:
            cluster.kill()


def lines_of(row: Row, rounds: dict[str, list[Figures]]) -> list[list[str]]:
    def median(system: str, figure: str) -> float:
        return statistics.median(one[figure] for one in rounds[system])

    lines = []
    for system, figures in rounds.items():
        if not figures:
            lines.append([row.title, system, "a request failed", "", "", "", "", ""])
            continue
        ratios = ["" if system == "etcd" or not rounds["etcd"] else f"{median(system, figure) / median('etcd', figure):.2f}" for figure in ("rate", "cpu_us")]
        written = f"{median(system, 'written'):.1f}" if row.load.kind == "put" else ""
        tails = [short(median(system, figure)) for figure in ("p99_ms", "p999_ms")]
        lines.append([row.title, system, spread([one["rate"] for one in figures]), *ratios, *tails, written])
    return lines


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add_systems(parser)
    parser.add_argument("--rows", nargs="+", choices=ROWS, default=list(ROWS), help="default: all")
    parser.add_argument("--rounds", type=int, default=1, help="default: %(default)s")
    parser.add_argument("--seconds", type=float, default=10, help="of each load, or of each of its periods; default: %(default)s")
    args = parser.parse_args()
    compared = systems(parser, args)

    lines = []
    for name in args.rows:
        rounds: dict[str, list[Figures]] = {system: [] for system in compared}
        for number in range(1, args.rounds + 1):
            for system, (kind, binary) in compared.items():
                print(f"{name}, round {number} of {args.rounds}: {system}", file=sys.stderr, flush=True)
                try:
                    rounds[system].append(one_round(kind, binary, ROWS[name], args.seconds))
                except RefusedError as error:
                    print(f"this round does not count: {error}", file=sys.stderr)
        lines += lines_of(ROWS[name], rounds)
    say(table(["load", "system", "a second", "times etcd's", "CPU, times etcd's", "p99, ms", "p99.9, ms", "bytes written for a byte"], lines))


if __name__ == "__main__":
    main()
