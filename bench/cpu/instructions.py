#!/usr/bin/env python3
"""Instructions of three nodes for one put and one get, with two builds of Quorate. Needs valgrind and strace.

    bench/cpu/instructions.py target/first-release/quorate target/release/quorate

These counts spread far less than times do on a shared machine. One client sends one request after the other, so that
the batches are the same in each run. What the nodes do in as much idle time is subtracted. The kernel's work is not counted.
"""

import argparse
import pathlib
import re
import statistics
import subprocess
import sys
import tempfile
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from common import Cluster, failed, load, result, say, settle, spread, table
from rig.callgrind import under_callgrind

LOADS = ("put", "get")
#: Nodes under valgrind are slow enough to be taken for dead.
SETTINGS = "bounds.failover_min_ms = 2000"
KEYS = 100


def executed(cluster: Cluster) -> int:
    """How many instructions all threads of all nodes have executed so far."""
    status = subprocess.run(["callgrind_control", "-e", *(str(node.pid) for node in cluster)], text=True, capture_output=True, check=True)
    return sum(int(count.replace(",", "")) for count in re.findall(r"Th ?\d+ +([\d,]+)", status.stdout))


def cost(cluster: Cluster, generator: str, name: str, count: int) -> float:
    """Instructions for one operation."""
    began, before = time.monotonic(), executed(cluster)
    report = result(load(generator, [cluster[0].address], name, "--clients", 1, "--keys", KEYS, "--count", count))
    assert not failed(report), report["errors"]
    ended, after = time.monotonic(), executed(cluster)
    time.sleep(ended - began)
    idle_s, idle = time.monotonic() - ended, executed(cluster) - after
    return (after - before - idle * (ended - began) / idle_s) / count


def measure(binary: str, generator: str, rounds: int, count: int, records: bool) -> dict[str, list[float]]:
    with tempfile.TemporaryDirectory(prefix="instructions-") as home:
        cluster = Cluster(binary, home, settings=SETTINGS)
        for node in cluster:
            node.prefix = under_callgrind(home)
        try:
            cluster.up()
            settle(cluster)
            cost(cluster, generator, "put", KEYS)  # warms up
            if records:  # no backup is made, so all nodes record until the end
                cluster[0].do("POST /v1/traces", {"until": {"kind": "backup"}})
            return {name: [cost(cluster, generator, name, count) for _ in range(rounds)] for name in LOADS}
        finally:
            cluster.kill()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("old")
    parser.add_argument("new", help="also generates the load of both")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--count", type=int, default=2000, help="requests of one round")
    args = parser.parse_args()
    old, off, on = (measure(binary, args.new, args.rounds, args.count, records) for binary, records in ((args.old, False), (args.new, False), (args.new, True)))
    rows = []
    for name in LOADS:
        ratios = (f"{statistics.median(new[name]) / statistics.median(old[name]):.3f}" for new in (off, on))
        rows.append([name, spread(old[name]), spread(off[name]), spread(on[name]), *ratios])
    say(table(["load, one client", "old", "new", "new, recording", "new / old", "recording / old"], rows))


if __name__ == "__main__":
    main()
