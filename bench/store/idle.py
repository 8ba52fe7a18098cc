"""What keyspaces cost that nobody uses, or that are only watched.

The figures are those of three nodes together. The first row is what the cluster takes by itself.
"""

from __future__ import annotations

import argparse
import contextlib
import resource
import time
from collections.abc import Iterator

from common import Cluster, create_keyspace, short, table
from nodes import HEADS, costs
from rig import b64
from shared import running, total


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--counts", type=int, nargs="+", default=[100, 1000])
    parser.add_argument("--kind", default="chain", choices=["chain", "consensus", "quorum", "gossip"])
    parser.add_argument("--rest", type=int, default=20, help="seconds of rest before each look")
    parser.add_argument("--watched", action="store_true", help="gives each keyspace a watcher, which must get the put at the end")


def run(args: argparse.Namespace) -> Iterator[str]:
    resource.setrlimit(resource.RLIMIT_NOFILE, 2 * resource.getrlimit(resource.RLIMIT_NOFILE)[1:])
    with running(args) as cluster, contextlib.ExitStack() as streams:
        rows, watchers = [[0, *at_rest(cluster, 2), "", ""]], []
        for made, count in zip([0, *args.counts], args.counts):
            since = time.monotonic()
            for number in range(made, count):
                create_keyspace(cluster, f"k{number}", args.kind)
                if args.watched:
                    request = {"create_request": {"key": b64(f"/k{number}/a")}}
                    watchers.append(streams.enter_context(cluster[number % 3].open("POST /v3/watch", request)))
                    assert b'"created":true' in watchers[-1].readline()
            took_s = time.monotonic() - since
            measured = at_rest(cluster, args.rest)
            chosen = {0, count // 2, count - 1}
            first_put_ms = max(timed_put(cluster, number) for number in chosen)
            assert not args.watched or all(b'"events"' in watchers[number].readline() for number in chosen)
            rows.append([f"{count:,}", *measured, f"{took_s:.0f}", f"{first_put_ms:.0f}"])
    yield table(["keyspaces", *HEADS, "created in s", "first put ms"], rows)


def at_rest(cluster: Cluster, rest_s: float) -> list[str]:
    measured = costs(cluster.nodes, rest_s)
    return [short(total(measured, head)) for head in HEADS]


def timed_put(cluster: Cluster, number: int) -> float:
    """How long a put takes that wakes a keyspace, in milliseconds."""
    since = time.monotonic()
    cluster[1].quorate("put", f"/k{number}/a", 1)
    return 1000 * (time.monotonic() - since)
