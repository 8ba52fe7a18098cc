#!/usr/bin/env python3
"""Creates, watches and lists ConfigMaps through kube-apiserver, on three nodes of etcd 3.5 and of Quorate by turns.

The API server's cache of ConfigMaps is off, so that each list and each watch reaches the store.
"""

from __future__ import annotations

import argparse
import collections
import contextlib
import json
import pathlib
import statistics
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from common import ROOT, cpu_seconds, new_cluster, say, settle, spread, table
from peer import server
from rig import Client, workspace
from rig.kubernetes import CONFIG_MAPS, start_api_server

WRITERS = 32
LISTS = 5


def create(api: Client, numbers: range) -> None:
    with contextlib.closing(api.connect()) as connection:
        for number in numbers:
            body = json.dumps({"metadata": {"name": f"m{number}"}, "data": {"a": "x" * 1000}})
            connection.request("POST", CONFIG_MAPS, body, {"authorization": api.token, "content-type": "application/json"})
            response = connection.getresponse()
            text = response.read()
            assert response.status == 201, text


def watch(api: Client, version: str, count: int) -> None:
    with api.open(f"GET {CONFIG_MAPS}?watch=1&resourceVersion={version}") as events:
        assert len({json.loads(events.readline())["object"]["metadata"]["name"] for _ in range(count)}) == count


def create_watched(api: Client, version: str, count: int) -> None:
    with ThreadPoolExecutor(WRITERS + 1) as pool:
        watching = pool.submit(watch, api, version, count)
        list(pool.map(lambda first: create(api, range(first, count, WRITERS)), range(WRITERS)))
        watching.result()


def list_in_pages(api: Client, _version: str, count: int) -> None:
    for _ in range(LISTS):
        seen, token = 0, ""
        while token is not None:
            page = api.do(f"GET {CONFIG_MAPS}?limit=500&continue={token}").json()
            seen, token = seen + len(page["items"]), page["metadata"].get("continue")
        assert seen == count


PHASES = {"create, with one watcher": create_watched, f"list {LISTS} times, in pages of 500": list_in_pages, "watch from the start": watch}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", default=str(ROOT / "target/release/quorate"))
    parser.add_argument("--objects", type=int, default=20_000)
    parser.add_argument("--rounds", type=int, default=3)
    args = parser.parse_args()
    systems = {"etcd": server(), "quorate": args.quorate}
    times, cpu = collections.defaultdict(list), collections.defaultdict(list)
    for system in args.rounds * list(systems):
        with tempfile.TemporaryDirectory(prefix="bench-", dir=ROOT / "target") as disk, workspace() as home:
            cluster = new_cluster(system, disk, 3, systems[system])
            settle(cluster.up())
            api = start_api_server(home, f"--etcd-servers={','.join(node.url for node in cluster)}", "--watch-cache-sizes=configmaps#0")
            version = api.do(f"GET {CONFIG_MAPS}").json()["metadata"]["resourceVersion"]
            for name, phase in PHASES.items():
                print(f"{system}: {name}", file=sys.stderr, flush=True)
                began, before = time.monotonic(), cpu_seconds(cluster)
                phase(api, version, args.objects)
                times[name, system].append(time.monotonic() - began)
                cpu[name, system].append(cpu_seconds(cluster) - before)
    rows = []
    for name in PHASES:
        ratio = statistics.median(cpu[name, "quorate"]) / statistics.median(cpu[name, "etcd"])
        rows.append([name, *(spread(figures[name, system]) for figures in (times, cpu) for system in systems), f"{ratio:.2f}"])
    say(table([f"{args.objects:,} objects of 1 KB", "s, etcd", "s, Quorate", "CPU of the store in s, etcd", "Quorate", "times etcd's"], rows))


if __name__ == "__main__":
    main()
