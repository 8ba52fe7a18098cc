"""Reading all keys of a prefix in pages, as Kubernetes does, beside one range that has them all.

It reads a sample of pages across the prefix, and extrapolates.
"""

from __future__ import annotations

import argparse
import http.client
import json
import time
from collections.abc import Iterator

from common import table
from rig import b64
from shared import FILLED, fill, running

SAMPLES = 40


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--keys", type=int, nargs="+", default=[100_000, 1_000_000])
    parser.add_argument("--page", type=int, default=1_000)


def run(args: argparse.Namespace) -> Iterator[str]:
    yield table(["keys", "one range s", "all pages s", "ratio"], [row(args, count) for count in args.keys])


def row(args: argparse.Namespace, count: int) -> list[str]:
    with running(args) as cluster:
        fill(cluster, count)
        time.sleep(5)
        connection, page = cluster[0].connect(), args.page
        whole = min(timed(connection, "k/", 0) for _ in range(3))
        begins = range(0, count, max(page, count // SAMPLES // page * page))
        pages = [timed(connection, f"k/{begin:08}", page) for begin in begins]
    together = sum(pages) / len(pages) * (count / page)
    return [f"{count:,}", f"{whole:.2f}", f"{together:.2f}", f"{together / whole:.1f}"]


def timed(connection: http.client.HTTPConnection, begin: str, limit: int) -> float:
    """How long a range takes, in seconds, without the values."""
    body = json.dumps({**FILLED, "key": b64(begin), "limit": limit, "keys_only": True})
    since = time.monotonic()
    connection.request("POST", "/v3/kv/range", body)
    answer = connection.getresponse().read()
    took = time.monotonic() - since
    assert b'"kvs"' in answer, answer[:200]
    return took
