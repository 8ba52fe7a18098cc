#!/usr/bin/env python3
"""Measures the cost of unused keyspaces on three nodes, with none and with many.

    bench/idle/run.py                                    100 keyspaces, and ten times as many
    bench/idle/run.py --binary target/release/quorate --counts 10 100 --kind consensus
    bench/idle/run.py --watched                          each has a watcher, which must get the put at the end
"""

import argparse
import contextlib
import os
import pathlib
import platform
import resource
import subprocess
import sys
import tempfile
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from common import Cluster, commit, cpu_seconds, get, settle
from rig import b64

LOOK_S = 10


def disk_mib(cluster: Cluster) -> float:
    """The disk space that all nodes use."""
    blocks = subprocess.run(["du", "-s", "-k", str(cluster.folder)], check=True, capture_output=True, text=True)
    return int(blocks.stdout.split()[0]) / 1024


def shared(cluster: Cluster, what: str) -> int:
    """How many threads (`task`) or open files (`fd`) the nodes have."""
    return sum(len(os.listdir(f"/proc/{node.pid}/{what}")) for node in cluster)


def at_rest(cluster: Cluster) -> str:
    """Measures the idle nodes for some seconds, and returns a row of the table."""
    before, since = cpu_seconds(cluster), time.monotonic()
    time.sleep(LOOK_S)
    percent = 100 * (cpu_seconds(cluster) - before) / (time.monotonic() - since)
    return f"{percent:.1f} | {disk_mib(cluster):.0f} | {shared(cluster, 'task')} | {shared(cluster, 'fd')}"


def create(cluster: Cluster, number: int, kind: str) -> None:
    words = ["keyspace", "create", f"k{number}", "--prefix", f"/k{number}/", "--replication", kind]
    subprocess.run(
        [cluster.binary, *words, "--endpoints", cluster[0].address], check=True, stdout=subprocess.DEVNULL
    )


def timed_put(cluster: Cluster, number: int) -> float:
    """How long a put takes that wakes a keyspace, in milliseconds."""
    since = time.monotonic()
    words = ["put", f"/k{number}/a", "1", "--endpoints", cluster[1].address]
    subprocess.run([cluster.binary, *words], check=True, stdout=subprocess.DEVNULL)
    return 1000 * (time.monotonic() - since)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", default="target/release/quorate")
    parser.add_argument("--counts", type=int, nargs="+", default=[100, 1000])
    parser.add_argument("--kind", default="chain", help="chain, consensus, quorum or gossip")
    parser.add_argument("--rest", type=int, default=20, help="seconds of rest before each look")
    parser.add_argument("--watched", action="store_true", help="gives each keyspace a watcher, at the nodes in turn")
    args = parser.parse_args()
    resource.setrlimit(resource.RLIMIT_NOFILE, 2 * resource.getrlimit(resource.RLIMIT_NOFILE)[1:])
    print(f"Measured at commit {commit()}.\n\n{platform.machine()}, {os.cpu_count()} cores; `{' '.join(sys.argv)}`\n")
    print("| keyspaces | % of a core | disk MiB | threads | open files | created in s | first put ms |")
    print("| ---: | ---: | ---: | ---: | ---: | ---: | ---: |")
    with tempfile.TemporaryDirectory(prefix="idle-") as home, contextlib.ExitStack() as streams:
        cluster = Cluster(args.binary, home)
        try:
            cluster.up()
            settle(cluster)
            time.sleep(2)
            print(f"| 0 | {at_rest(cluster)} | | |", flush=True)
            made, watchers = 0, []
            for count in args.counts:
                since = time.monotonic()
                for number in range(made, count):
                    create(cluster, number, args.kind)
                    if args.watched:
                        request = {"create_request": {"key": b64(f"/k{number}/a")}}
                        watchers.append(streams.enter_context(cluster[number % 3].open("POST /v3/watch", request)))
                        assert b'"created":true' in watchers[-1].readline()
                took, made = time.monotonic() - since, count
                time.sleep(args.rest)
                row = at_rest(cluster)
                chosen = (0, count // 2, count - 1)
                puts = [timed_put(cluster, number) for number in chosen]
                assert not args.watched or all(b'"events"' in watchers[number].readline() for number in chosen)
                print(f"| {count:,} | {row} | {took:.0f} | {max(puts):.0f} |", flush=True)
            revision = get(cluster[0].address, "/v1/chains")["revision"]
            print(f"\n{revision} changes of the cluster's state.")
        finally:
            cluster.down()


if __name__ == "__main__":
    main()
