#!/usr/bin/env python3
"""How long lists and counts take while the executions become ten times as many. The aim is at most twice as long, plus 1 ms. Needs boto3."""

from __future__ import annotations

import argparse
import pathlib
import sys
import time

sys.path[:0] = [str(pathlib.Path(__file__).resolve().parents[2] / folder) for folder in ("bench", "tests")]
from common import ROOT, say, short, table
from rig import Cluster, workspace
from workflows.lists import BATCH, length_of, start, start_rare


def least_ms(cluster: Cluster, path: str, length: int) -> float:
    """The shortest of some times, since whatever else the machine does only adds to them."""
    times = []
    for _ in range(30):
        begun = time.monotonic()
        assert length_of(cluster, path) == length, path
        times.append(time.monotonic() - begun)
    return min(times) * 1000


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", default=str(ROOT / "target/release/quorate"))
    parser.add_argument("--executions", type=int, default=10_000, help=f"how many there are at first; a multiple of {BATCH}")
    args = parser.parse_args()
    batch_count = args.executions // BATCH
    with workspace() as home:
        cluster = Cluster(args.binary, home).up()
        lengths = start_rare(cluster)
        start(cluster, range(batch_count))
        few = {path: least_ms(cluster, path, length) for path, length in lengths.items()}
        start(cluster, range(batch_count, 10 * batch_count))
        many = {path: least_ms(cluster, path, length) for path, length in lengths.items()}
    rows = [[f"`{path}`", short(few[path]), short(many[path]), short(many[path] / few[path])] for path in lengths]
    say(table(["list", f"ms among {args.executions:,}", "among ten times as many", "times as long"], rows))


if __name__ == "__main__":
    main()
