"""How long the deletion of many keys delays other writes, and whether a member loses its place in the chain.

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
import contextlib
import itertools
import json
import os
import subprocess
import threading
import time
from collections.abc import Iterator

from common import Cluster, settle, table
from rig import Process, b64
from shared import FILLED, MissedError, disk_mib, fill, running

SHRINK_WAIT_S = 400
CASES = ["prefix", "transaction", "previous", "leased", "revoke", "expiry", "mixed", "leases"]
PREVIOUS_KEYS_MAX = 150_000
SHORT_TERM_S = 10
LONG_TERM_S = 3600


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--cases", nargs="+", choices=CASES, default=CASES)
    parser.add_argument("--keys", type=int, nargs="+", default=[100_000, 1_000_000])
    parser.add_argument("--watchers", type=int, nargs="+", default=[0, 1])
    parser.add_argument("--seconds", type=float, default=10, help="how long pauses are measured after the deletion")
    parser.add_argument("--compact", action="store_true", help="then compact, and measure until the store has shrunk")
    parser.add_argument("--pause-max-ms", type=float, default=250)


def run(args: argparse.Namespace) -> Iterator[str]:
    rows, is_met = [], True
    for case, wanted, watcher_count in itertools.product(args.cases, args.keys, args.watchers):
        count = min(wanted, PREVIOUS_KEYS_MAX) if case == "previous" else wanted
        with running(args) as cluster, contextlib.ExitStack() as watchers:
            leases = prepare(cluster, case, count, watcher_count, watchers)
            answered, pause_ms, left, freed = measure(args, cluster, case, leases)
        rows.append([case, f"{count:,}", watcher_count, answered, f"{pause_ms:.0f}", left, freed])
        is_met &= pause_ms <= args.pause_max_ms and not left
    yield table(["case", "keys", "watchers", "answered ms", "longest pause of other writes ms", "members that left", "store MiB, compacted"], rows)
    if not is_met:
        raise MissedError(f"other writes paused for more than {args.pause_max_ms:g} ms, or a member left")


def prepare(cluster: Cluster, case: str, count: int, watcher_count: int, watchers: contextlib.ExitStack) -> list[int]:
    """Writes the keys and starts their watchers. Returns the leases that the keys have."""
    lease_count = {"leased": 1, "revoke": 1, "expiry": 1, "mixed": 2, "leases": max(1, count // 1000)}.get(case, 0)
    term_s = SHORT_TERM_S if case in ("expiry", "leases") else LONG_TERM_S
    leases = [int(cluster[0].call("lease/grant", TTL=term_s)["ID"]) for _ in range(lease_count)]
    filled = threading.Event()

    def renew() -> None:
        """One request renews all leases, so that they end together."""
        while leases and not filled.wait(1):
            cluster[0].do("POST /v3/lease/keepalive", "\n".join(json.dumps({"ID": lease}) for lease in leases))

    renewing = threading.Thread(target=renew, daemon=True)
    renewing.start()
    fill(cluster, count, leases or [0])
    settle(cluster)
    for _ in range(watcher_count):
        watcher = watchers.enter_context(Process(cluster.folder / "watch.log"))
        watcher.spawn(cluster.binary, "watch", "--prefix", "k/", "--endpoints", cluster[0].address, stdout=subprocess.DEVNULL)
    time.sleep(3)  # the last checkpoint is written, and the watchers connect
    assert key_count(cluster) == count
    filled.set()
    renewing.join()
    return leases


def measure(args: argparse.Namespace, cluster: Cluster, case: str, leases: list[int]) -> tuple[str, float, int, str]:
    """The time of the answers, the longest pause in ms, how often a member left, and what a compaction has freed."""
    left_before, stop, pauses = departures(cluster), threading.Event(), []
    beside = threading.Thread(target=put_until, args=(cluster, stop, pauses), daemon=True)
    beside.start()
    time.sleep(1)
    answered = delete(cluster, case, leases)
    assert key_count(cluster) == 0
    time.sleep(args.seconds)
    freed = compact(cluster) if args.compact else ""
    stop.set()
    beside.join()
    return answered, 1000 * max(pauses), departures(cluster) - left_before, freed


def put_until(cluster: Cluster, stop: threading.Event, pauses: list[float]) -> None:
    """Sends one put after the other, and records the time from each answer to the next."""
    done = time.monotonic()
    while not stop.is_set():
        if cluster[1].request("POST /v3/kv/put", {"key": b64("beside"), "value": b64("1")}).status == 200:
            pauses.append(time.monotonic() - done)
            done = time.monotonic()
            time.sleep(0.005)
    pauses.append(time.monotonic() - done)


def delete(cluster: Cluster, case: str, leases: list[int]) -> str:
    """Deletes the keys. Returns how many ms the answers took, or nothing if the keys expire."""
    node, since = cluster[0], time.monotonic()
    if case in ("expiry", "leases"):
        time.sleep(SHORT_TERM_S)
        while node.call("lease/leases").get("leases"):
            time.sleep(0.5)
        return ""
    if case == "transaction":
        puts = [{"request_put": {"key": b64(key)}} for key in "az"]
        node.call("kv/txn", success=[puts[0], {"request_delete_range": FILLED}, puts[1]])
    elif case == "previous":
        # Another process takes the answer: parsing it here would delay the client that measures the pauses.
        body = json.dumps({**FILLED, "prev_kv": True})
        subprocess.run(["curl", "-sSf", "-o", os.devnull, "-d", body, f"{node.url}/v3/kv/deleterange"], check=True)
    elif case in ("prefix", "leased"):
        node.call("kv/deleterange", **FILLED)
    for lease in leases:
        node.call("lease/revoke", ID=lease)
    return f"{1000 * (time.monotonic() - since):.0f}"


def compact(cluster: Cluster) -> str:
    """Compacts, and waits until the store has shrunk to a tenth or to 10 MiB, or the time is over."""
    store = cluster[0].data / "store"
    before, since = disk_mib(store), time.monotonic()
    revision = cluster[0].call("kv/put", key=b64("beside"))["header"]["revision"]  # later than the deletion
    cluster[0].call("kv/compaction", revision=revision)
    while disk_mib(store) > max(before / 10, 10) and time.monotonic() - since < SHRINK_WAIT_S:
        time.sleep(1)
    return f"{before:.0f} to {disk_mib(store):.0f} in {time.monotonic() - since:.0f} s"


def departures(cluster: Cluster) -> int:
    """How often a member has left the chain, by the node that has logged most."""
    return max(node.log.read_text(errors="replace").count(" left") for node in cluster)


def key_count(cluster: Cluster) -> int:
    return int(cluster[2].call("kv/range", **FILLED, count_only=True).get("count", 0))
