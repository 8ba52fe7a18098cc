#!/usr/bin/env python3
"""Measures how long the deletion of many keys delays other writes, and whether a member loses its place in the chain.

    bench/deletion/run.py                                100,000 keys, and ten times as many
    bench/deletion/run.py --binary target/release/quorate --keys 100000 --cases prefix revoke --watchers 0

| case        | what deletes the keys                                                        |
|-------------|------------------------------------------------------------------------------|
| prefix      | a deletion of their prefix                                                   |
| transaction | the same between two puts of a transaction                                   |
| previous    | the same, returning the keys; at most 150,000, since answers have a limit    |
| leased      | the same for keys with a lease, which is revoked right afterwards            |
| revoke      | the revocation of their lease                                                |
| expiry      | the end of their lease's term                                                |
| mixed       | the revocation of two leases, which have every other key                     |
| leases      | the end of many leases at once, each with 1,000 keys from all over the prefix |

Exits with 1 if other writes paused for longer than --pause-max-ms, or if a member left.
"""

from __future__ import annotations

import argparse
import base64
import json
import os
import pathlib
import platform
import subprocess
import sys
import tempfile
import threading
import time
import urllib.error
import urllib.request
from typing import Any

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from common import Cluster, commit, settle, start

VALUE_BYTES = 256
BATCH = 128
WORKERS = 8
SHRINK_WAIT_S = 400
CASES = ["prefix", "transaction", "previous", "leased", "revoke", "expiry", "mixed", "leases"]
PREVIOUS_KEYS_MAX = 150_000
SHORT_TERM_S = 10
LONG_TERM_S = 3600


def text(value: str) -> str:
    return base64.b64encode(value.encode()).decode()


def ask(endpoint: str, path: str, body: dict[str, Any]) -> dict[str, Any]:
    request = urllib.request.Request(f"http://{endpoint}/v3/{path}", json.dumps(body).encode())
    with urllib.request.urlopen(request, timeout=300) as answer:
        return json.load(answer)


def grant(cluster: Cluster, case: str, count: int) -> list[int]:
    """Grants the leases that the keys get in turn."""
    lease_count = {"leased": 1, "revoke": 1, "expiry": 1, "mixed": 2, "leases": max(1, count // 1000)}.get(case, 0)
    term_s = SHORT_TERM_S if case in ("expiry", "leases") else LONG_TERM_S
    return [int(ask(cluster[0].address, "lease/grant", {"TTL": term_s})["ID"]) for _ in range(lease_count)]


def renew(cluster: Cluster, leases: list[int]) -> None:
    """Renews all leases with one request, so that they end together."""
    body = "\n".join(json.dumps({"ID": lease}) for lease in leases).encode()
    with urllib.request.urlopen(f"http://{cluster[0].address}/v3/lease/keepalive", body, timeout=300) as answers:
        answers.read()


def renew_until(cluster: Cluster, leases: list[int], stop: threading.Event) -> None:
    while leases and not stop.wait(1):
        renew(cluster, leases)


def fill(cluster: Cluster, count: int, leases: list[int]) -> None:
    """Writes the keys, some in each transaction, at all nodes."""

    def put(key: int) -> dict[str, Any]:
        lease = leases[key % len(leases)] if leases else 0
        return {"request_put": {"key": text(f"k/{key:08}"), "value": text("v" * VALUE_BYTES), "lease": lease}}

    def part(worker: int) -> None:
        endpoint = cluster[worker % len(cluster)].address
        for first in range(worker * BATCH, count, WORKERS * BATCH):
            keys = range(first, min(count, first + BATCH))
            while True:
                try:
                    ask(endpoint, "kv/txn", {"success": [put(key) for key in keys]})
                    break
                except urllib.error.HTTPError as error:
                    if error.code not in (429, 503, 504):  # only an overloaded node is asked again
                        raise
                    time.sleep(0.1)

    workers = [threading.Thread(target=part, args=(worker,)) for worker in range(WORKERS)]
    for worker in workers:
        worker.start()
    for worker in workers:
        worker.join()


def watch(cluster: Cluster) -> subprocess.Popen[bytes]:
    """Starts a client that watches the keys and discards the events."""
    words = ["watch", "--prefix", "k/", "--endpoints", cluster[0].address]
    watching = start([cluster.binary, *words])
    threading.Thread(target=lambda: [None for _ in iter(lambda: watching.stdout.read(1 << 20), b"")], daemon=True).start()
    return watching


def put_until(cluster: Cluster, stop: threading.Event, pauses: list[float]) -> None:
    """Sends one put after the other, and records the time from each answer to the next."""
    done = time.monotonic()
    while not stop.is_set():
        try:
            ask(cluster[1].address, "kv/put", {"key": text("beside"), "value": text("1")})
        except OSError:
            continue  # the pause goes on
        pauses.append(time.monotonic() - done)
        done = time.monotonic()
        time.sleep(0.005)
    pauses.append(time.monotonic() - done)


def store_mib(cluster: Cluster) -> int:
    """What the first node's store takes on its disk. Files may vanish while they are counted."""
    counted = subprocess.run(["du", "-sm", cluster[0].data / "store"], capture_output=True, check=False)
    return int(counted.stdout.split()[0])


def compact(cluster: Cluster) -> str:
    """Compacts, and waits until the store has shrunk to a tenth or to 10 MiB, or the time is over."""
    before, since = store_mib(cluster), time.monotonic()
    revision = ask(cluster[0].address, "kv/put", {"key": text("beside")})["header"]["revision"]  # later than the deletion
    ask(cluster[0].address, "kv/compaction", {"revision": revision})
    while store_mib(cluster) > max(before / 10, 10) and time.monotonic() - since < SHRINK_WAIT_S:
        time.sleep(1)
    return f"{before} to {store_mib(cluster)} in {time.monotonic() - since:.0f} s"


def departures(cluster: Cluster) -> int:
    """How often a member has left the chain, by the node that has logged most."""
    return max(node.log.read_text(errors="replace").count(" left") for node in cluster)


def delete(cluster: Cluster, case: str, leases: list[int]) -> float | None:
    """Deletes the keys. Returns how long the answers took, or None if the keys expire."""
    endpoint, since = cluster[0].address, time.monotonic()
    if case in ("expiry", "leases"):
        time.sleep(SHORT_TERM_S)
        while ask(endpoint, "lease/leases", {}).get("leases"):
            time.sleep(0.5)
        return None
    if case == "transaction":
        puts = [{"request_put": {"key": text(key)}} for key in "az"]
        ask(endpoint, "kv/txn", {"success": [puts[0], {"request_delete_range": prefix()}, puts[1]]})
    elif case == "previous":
        # Another process takes the answer: parsing it here would delay the client that measures the pauses.
        body = json.dumps({**prefix(), "prev_kv": True})
        subprocess.run(["curl", "-sSf", "-o", os.devnull, "-d", body, f"http://{endpoint}/v3/kv/deleterange"], check=True)
    elif case in ("prefix", "leased"):
        ask(endpoint, "kv/deleterange", prefix())
    for lease in leases:
        ask(endpoint, "lease/revoke", {"ID": lease})
    return time.monotonic() - since


def prefix() -> dict[str, Any]:
    return {"key": text("k/"), "range_end": text("k0")}


def key_count(cluster: Cluster) -> int:
    return int(ask(cluster[2].address, "kv/range", {**prefix(), "count_only": True}).get("count", 0))


def measure(args: argparse.Namespace, case: str, count: int, watcher_count: int) -> bool:
    """Prints a row of the table, and returns whether it meets the targets."""
    with tempfile.TemporaryDirectory(prefix="deletion-") as home:
        cluster = Cluster(args.binary, home)
        watching, filled, stop, pauses = [], threading.Event(), threading.Event(), []
        try:
            cluster.up()
            settle(cluster)
            leases = grant(cluster, case, count)
            renewing = threading.Thread(target=renew_until, args=(cluster, leases, filled))
            renewing.start()
            fill(cluster, count, leases)
            settle(cluster)
            watching = [watch(cluster) for _ in range(watcher_count)]
            time.sleep(3)  # the last checkpoint is written, and the watchers connect
            assert key_count(cluster) == count
            filled.set()
            renewing.join()
            left = departures(cluster)
            beside = threading.Thread(target=put_until, args=(cluster, stop, pauses))
            beside.start()
            time.sleep(1)
            took = delete(cluster, case, leases)
            assert key_count(cluster) == 0
            time.sleep(args.seconds)
            freed = compact(cluster) if args.compact else ""
            stop.set()
            beside.join()
            left, pause_ms = departures(cluster) - left, 1000 * max(pauses)
            answered = "" if took is None else f"{1000 * took:.0f}"
            print(f"| {case} | {count:,} | {watcher_count} | {answered} | {pause_ms:.0f} | {left} | {freed} |", flush=True)
            return pause_ms <= args.pause_max_ms and not left
        finally:
            filled.set()
            stop.set()
            for process in watching:
                process.kill()
            cluster.down()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", default="target/release/quorate")
    parser.add_argument("--cases", nargs="+", choices=CASES, default=CASES)
    parser.add_argument("--keys", type=int, nargs="+", default=[100_000, 1_000_000])
    parser.add_argument("--watchers", type=int, nargs="+", default=[0, 1])
    parser.add_argument("--seconds", type=float, default=10, help="how long pauses are measured after the deletion")
    parser.add_argument("--compact", action="store_true", help="then compact, and measure until the store has shrunk")
    parser.add_argument("--pause-max-ms", type=float, default=250)
    args = parser.parse_args()
    print(f"Measured at commit {commit()}.\n\n{platform.machine()}, {os.cpu_count()} cores; `{' '.join(sys.argv)}`\n")
    print("| case | keys | watchers | answered ms | longest pause of other writes ms | members that left | store MiB, once compacted |")
    print("| --- | ---: | ---: | ---: | ---: | ---: | ---: |")
    met = [
        measure(args, case, min(count, PREVIOUS_KEYS_MAX) if case == "previous" else count, watcher_count)
        for case in args.cases
        for count in args.keys
        for watcher_count in args.watchers
    ]
    sys.exit(0 if all(met) else 1)


if __name__ == "__main__":
    main()
