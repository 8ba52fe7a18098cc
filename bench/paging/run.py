#!/usr/bin/env python3
"""Reading all keys of a prefix in pages, as Kubernetes does, beside one range that has them all.

    bench/paging/run.py                                  100,000 keys, and ten times as many
    bench/paging/run.py --binary target/release/quorate --keys 100000 --page 1000

The script reads a sample of pages across the prefix, and extrapolates.
"""

import argparse
import http.client
import json
import os
import pathlib
import platform
import sys
import tempfile
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from common import Cluster, commit, settle
from deletion.run import fill, text

SAMPLES = 40


def timed(connection: http.client.HTTPConnection, begin: str, limit: int) -> float:
    """How long a range takes, in seconds, without the values."""
    body = json.dumps({"key": text(begin), "range_end": text("k0"), "limit": limit, "keys_only": True})
    since = time.monotonic()
    connection.request("POST", "/v3/kv/range", body)
    answer = connection.getresponse().read()
    took = time.monotonic() - since
    assert b'"kvs"' in answer, answer[:200]
    return took


def row(binary: str, count: int, page: int) -> str:
    with tempfile.TemporaryDirectory(prefix="paging-") as home:
        cluster = Cluster(binary, home)
        try:
            cluster.up()
            settle(cluster)
            fill(cluster, count, leases=[])
            time.sleep(5)
            connection = http.client.HTTPConnection(cluster[0].address, timeout=120)
            whole = min(timed(connection, "k/", 0) for _ in range(3))
            begins = range(0, count, max(page, count // SAMPLES // page * page))
            pages = [timed(connection, f"k/{begin:08}", page) for begin in begins]
            together = sum(pages) / len(pages) * (count / page)
            return f"| {count:,} | {whole:.2f} | {together:.2f} | {together / whole:.1f} |"
        finally:
            cluster.down()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", default="target/release/quorate")
    parser.add_argument("--keys", type=int, nargs="+", default=[100_000, 1_000_000])
    parser.add_argument("--page", type=int, default=1_000)
    args = parser.parse_args()
    print(f"Measured at commit {commit()}.\n\n{platform.machine()}, {os.cpu_count()} cores; `{' '.join(sys.argv)}`\n")
    print("| keys | one range s | all pages s | ratio |")
    print("| ---: | ---: | ---: | ---: |")
    for count in args.keys:
        print(row(args.binary, count, args.page), flush=True)


if __name__ == "__main__":
    main()
