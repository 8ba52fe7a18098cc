#!/usr/bin/env python3
"""Measures how long writes stall when a node is killed, for etcd and Quorate in turns on one machine, and prints a Markdown table.

    bench/failover/run.py --rounds 50                            every victim 50 times, three nodes each
    bench/failover/run.py --rounds 2 --only etcd                 one of them, to check the rig

Writes are due at a fixed rate and go to the nodes that survive, each by its own client, so none waits for another. A node
is killed (SIGKILL) in the middle. A write's time counts from when it was due: the longest of them is how long nothing was
written, as a client sees it, if none failed. A write that was refused, or not answered in 10 s, has failed and has no time:
`bench/pause/run.py` counts the time without answers whether writes wait or fail. The victim is started again, and the next is killed
when all nodes serve.
"""

import argparse
import pathlib
import statistics
import sys
import tempfile
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from common import Cluster, etcd_leader, failed, get, load, new_cluster, percentile, result, settle

RATE = 500
SECONDS = 4
KILL_AFTER_S = 1.5


def victims_of(cluster: Cluster) -> dict[str, int]:
    """The node that has each role, counted from 0."""
    if cluster.kind == "etcd":
        return {"leader": etcd_leader(cluster)}
    chain = get(cluster[0].address, "/v1/chains")["chains"][0]
    members = [member["node"] - 1 for member in chain["members"]]
    return {"head": members[0], "middle": members[1], "tail": members[-1], "swami": chain["swami"] - 1}


def kill_one(cluster: Cluster, binary: str, role: str) -> tuple[float, int]:
    """Kills the node that has the role, under load. Returns the longest wait in ms, and the number of failed writes."""
    victim = victims_of(cluster)[role]
    survivors = [cluster[node].address for node in range(len(cluster)) if node != victim]
    running = load(binary, survivors, "put", "--clients", 2000, "--connections", 20, "--rate", RATE, "--duration-s", SECONDS)
    time.sleep(KILL_AFTER_S)
    cluster[victim].kill()
    report = result(running)
    cluster[victim].start()
    settle(cluster)
    return report["latency"]["write"]["max_ms"], failed(report)


def table(waits: dict[tuple[str, str], list[tuple[float, int]]]) -> str:
    lines = ["| system | killed | times | p50 ms | p99 ms | longest ms | failed writes |", "| --- | --- | --- | --- | --- | --- | --- |"]
    for (kind, role), results in sorted(waits.items()):
        times = [wait for wait, _ in results]
        lines.append(f"| {kind} | {role} | {len(times)} | {statistics.median(times):.0f} | {percentile(times, 0.99):.0f} "
                     f"| {max(times):.0f} | {sum(failed for _, failed in results)} |")
    return "\n".join(lines)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=50, help="how often each role is killed")
    parser.add_argument("--only", choices=["etcd", "quorate"])
    parser.add_argument("--binary", default="target/release/quorate", help="ours, which also makes the load")
    parser.add_argument("--out", type=pathlib.Path, help="a file for the table, besides the terminal")
    args = parser.parse_args()
    roles = {"etcd": ["leader"], "quorate": ["head", "middle", "tail", "swami"]}
    waits = {}
    with tempfile.TemporaryDirectory(prefix="failover-") as home:
        clusters = {
            kind: new_cluster(kind, pathlib.Path(home) / kind, binary=args.binary if kind == "quorate" else None)
            for kind in roles if args.only in (None, kind)
        }
        try:
            for cluster in clusters.values():
                cluster.up()
                settle(cluster)
            for number in range(args.rounds):
                for kind, cluster in clusters.items():
                    for role in roles[kind]:
                        waits.setdefault((kind, role), []).append(kill_one(cluster, args.binary, role))
                print(f"round {number + 1} of {args.rounds}", file=sys.stderr)
        finally:
            for cluster in clusters.values():
                cluster.down()
    text = table(waits)
    print(text)
    if args.out:
        command = f"bench/failover/run.py --rounds {args.rounds}"
        args.out.write_text(f"Command: `{command}`; {RATE} writes due a second.\n\n{text}\n")


if __name__ == "__main__":
    main()
