#!/usr/bin/env python3
"""What a busy Kubernetes cluster costs its store: the same steady load through kube-apiserver, on three nodes of etcd 3.5 and of Quorate.

    bench/etcd/kubernetes_mix.py
    bench/etcd/kubernetes_mix.py --minutes 3

Each second, 50 of 2,000 ConfigMaps of 2 to 50 KB are updated, 20 nodes renew their Lease, and 10 Events are created, which get a lease of the store.
Three clients watch the ConfigMaps, and one lists them every 10 s. Their cache is off, so all of that reaches the store. It is compacted every minute.
"""

from __future__ import annotations

import argparse
import base64
import contextlib
import json
import pathlib
import random
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from common import ROOT, cpu_seconds, new_cluster, percentile, say, settle, short, table
from headline import ETCD_QUOTA, Figures, add_systems, memory, systems
from rig import Client, run, workspace
from rig.kubernetes import CONFIG_MAPS, start_api_server
from sizes import written_bytes

LEASES = "/apis/coordination.k8s.io/v1/namespaces/default/leases"
EVENTS = "/api/v1/namespaces/default/events"
MAP_COUNT, NODE_COUNT, WATCHER_COUNT = 2_000, 200, 3
#: Of each kind, so that one slow answer does not hold up the load.
WRITER_COUNT = 5
UPDATES_PER_S, RENEWALS_PER_S, EVENTS_PER_S, LISTS_PER_S = 50, 20, 10, 0.1
#: The method, the path and the body of the request with this number.
Requests = Callable[[int], tuple[str, str, object]]


def config_map(number: int) -> object:
    """Small ones are more common than large ones."""
    index = number * 7919 % MAP_COUNT
    size = int(2_000 * 25 ** (index / MAP_COUNT))
    return {"metadata": {"name": f"m{index}"}, "data": {"a": base64.b64encode(random.Random(number).randbytes(size * 3 // 4)).decode()}}


def update(number: int) -> tuple[str, str, object]:
    return "PUT", f"{CONFIG_MAPS}/m{number * 7919 % MAP_COUNT}", config_map(MAP_COUNT + number)


def lease(number: int) -> object:
    return {"metadata": {"name": f"n{number % NODE_COUNT}"}, "spec": {"leaseTransitions": number}}


def event(number: int) -> object:
    return {"metadata": {"name": f"e{number}"}, "involvedObject": {"kind": "ConfigMap", "namespace": "default", "name": "m0"}, "message": "x" * 200}


def send(api: Client, requests: Requests, numbers: range, per_s: float) -> list[float]:
    """Sends each request when it is due. Returns the milliseconds from then until its answer."""
    began, times = time.monotonic(), []
    with contextlib.closing(api.connect()) as connection:
        for number in numbers:
            method, path, body = requests(number)
            due = began + number / per_s
            time.sleep(max(0, due - time.monotonic()))
            kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
            connection.request(method, path, json.dumps(body) if body else None, {"authorization": api.token, "content-type": kind})
            response = connection.getresponse()
            text = response.read()
            assert response.status in (200, 201), text[:500]
            times.append(1000 * (time.monotonic() - due))
    return times


def watch(api: Client, version: str, count: int) -> None:
    with api.open(f"GET {CONFIG_MAPS}?watch=1&resourceVersion={version}") as events:
        for _ in range(count):
            assert events.readline().startswith(b'{"type":"MODIFIED"')


def run_mix(api: Client, seconds: int) -> list[float]:
    """Returns the times of the updates."""
    version = api.do(f"GET {CONFIG_MAPS}?limit=1").json()["metadata"]["resourceVersion"]
    loads: list[tuple[Requests, int]] = [
        (update, UPDATES_PER_S),
        (lambda number: ("PATCH", f"{LEASES}/n{number % NODE_COUNT}", lease(NODE_COUNT + number)), RENEWALS_PER_S),
        (lambda number: ("POST", EVENTS, event(number)), EVENTS_PER_S),
    ]
    with ThreadPoolExecutor(len(loads) * WRITER_COUNT + WATCHER_COUNT + 1) as pool:
        readers = [pool.submit(watch, api, version, seconds * UPDATES_PER_S) for _ in range(WATCHER_COUNT)]
        lister = pool.submit(send, api, lambda _: ("GET", CONFIG_MAPS, None), range(int(seconds * LISTS_PER_S)), LISTS_PER_S)
        writers = [
            pool.submit(send, api, requests, range(first, seconds * per_s, WRITER_COUNT), per_s) for requests, per_s in loads for first in range(WRITER_COUNT)
        ]
        times = [writer.result() for writer in [*writers, lister]]
        for reader in readers:
            reader.result()
    return [took for of_writer in times[:WRITER_COUNT] for took in of_writer]


def measure(kind: str, binary: str, seconds: int) -> Figures:
    with tempfile.TemporaryDirectory(prefix="bench-", dir=ROOT / "target") as disk, workspace() as home:
        cluster = new_cluster(kind, disk, 3, binary, flags=[ETCD_QUOTA] if kind == "etcd" else [])
        settle(cluster.up())
        servers = ",".join(node.url for node in cluster)
        api = start_api_server(home, f"--etcd-servers={servers}", "--watch-cache-sizes=configmaps#0", "--etcd-compaction-interval=1m")
        send(api, lambda number: ("POST", CONFIG_MAPS, config_map(number)), range(MAP_COUNT), 1e6)
        send(api, lambda number: ("POST", LEASES, lease(number)), range(NODE_COUNT), 1e6)
        cpu_before, written_before = cpu_seconds(cluster), written_bytes(cluster)
        times = run_mix(api, seconds)
        return {
            "CPU of all nodes, s": cpu_seconds(cluster) - cpu_before,
            "MiB written by a node": (written_bytes(cluster) - written_before) / len(cluster) / (1 << 20),
            "MiB on a node's disk at the end": int(run("du", "-sm", disk).split()[0]) / len(cluster),
            "most resident MiB of a node": memory(cluster)["VmHWM"],
            "p50 of an update, ms": percentile(times, 0.5),
            "p99 of an update, ms": percentile(times, 0.99),
        }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add_systems(parser)
    parser.add_argument("--minutes", type=float, default=10, help="for each system; default: %(default)s")
    args = parser.parse_args()
    results = {}
    for system, (kind, binary) in systems(parser, args).items():
        print(f"{system}: {args.minutes} minutes", file=sys.stderr, flush=True)
        results[system] = measure(kind, binary, round(60 * args.minutes))
    etcd = results.pop("etcd")
    rows = [
        [name, short(theirs), *(f"{short(ours[name])} ({ours[name] / theirs:.2f} times)" for ours in results.values())] for name, theirs in etcd.items()
    ]
    say(table(["", "etcd", *results], rows))


if __name__ == "__main__":
    main()
