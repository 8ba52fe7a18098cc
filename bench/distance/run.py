#!/usr/bin/env python3
"""Reads and writes at every node while nodes are far apart or a disk is slow, next to etcd, and prints a Markdown table. Needs root.

    bench/distance/run.py                                      round trips of 0 to 300 ms, between all nodes and to a single one
    bench/distance/run.py --systems quorate --round-trips 160 --places all deciding --seconds 10
    bench/distance/run.py --kinds consensus quorum --from-start
    bench/distance/run.py --slow-disk                          syncs of 1 s on each node in turn

Each row is a cluster of three nodes with default settings, in network namespaces of its own. The clusters are mostly idle, so several
run side by side. Clients are next to their nodes. They send puts and linearizable gets at fixed times, wait 10 s, and never repeat one.

The delay begins when the cluster is whole, so that the rig knows which node decides: the swami's node, or etcd's leader. Requests of the
first `--settle-s` count as failures if they fail, but not for the latencies. "Changes" are joins and leaves of a chain, or terms of etcd.

With `--slow-disk`, puts at the two healthy nodes are compared with their median before the fault. They are "back" at the middle of the first
second from which on the median of every second is at most twice as high.

Ends with 1 if a request to Quorate failed, if its puts were not back within 5 s, or if the slow node did not return.
"""

from __future__ import annotations

import argparse
import asyncio
import base64
import collections
import contextlib
import ctypes
import http.client
import itertools
import json
import multiprocessing
import pathlib
import random
import shutil
import signal
import statistics
import sys
import tempfile
import time
import traceback
from collections.abc import Awaitable, Callable

HERE = pathlib.Path(__file__).resolve().parent
sys.path.insert(1, str(HERE.parent))
from common import create_keyspace, etcd_leader, get, is_whole, new_cluster, percentile, say, settle, short, table
from rig import Network, RefusedError, workspace
from rig.disks import Syncs
from rig.links import delayed
import probe

CLONE_NEWNET = 0x40000000
KEYS = 100
PLACES = ["all", "deciding", "second", "third"]
USUAL_S, BACK_WITHIN_S, RETURN_WITHIN_S, AFTER_RETURN_S = 5, 5, 60, 5
DISTANCE_HEADS = ["round trip ms", "distant", "system", "put p50 at each node, ms", "put p99", "get p50 at each node, ms", "get p99",
                  "requests", "failed", "changes"]
DISK_HEADS = ["slow node", "system", "usual put p50, ms", "back after, s", f"put p50 from {BACK_WITHIN_S} s on", "p99", "failed at the others",
              "failed at the slow node", "member again after, s", "changes"]

# `kind` is None for etcd.
Trial = collections.namedtuple("Trial", "kind round_trip_ms place")
Outcome = collections.namedtuple("Outcome", "row is_good")
# For each call, `put` or `range`, and each node: the requests.
Requests = dict[tuple[str, int], list[probe.Put]]


class Site:
    """The cluster of one trial, and its network."""

    def __init__(self, trial: Trial, args: argparse.Namespace, network: Network, home: pathlib.Path) -> None:
        kind, binary = ("quorate", args.binary) if trial.kind else ("etcd", args.etcd)
        self.cluster, self.network, self.replication = new_cluster(kind, home, binary=binary, network=network), network, trial.kind
        self.syncs = [Syncs(home / f"syncs-{node.number}") for node in self.cluster]
        for node, syncs in zip(self.cluster, self.syncs) if args.slow_disk else ():
            node.prefix += syncs.prefix

    def begin(self) -> None:
        self.cluster.up()
        settle(self.cluster)
        if self.replication not in (None, "chain"):  # the default keyspace is a chain
            create_keyspace(self.cluster, "load", self.replication)
            settle(self.cluster)

    def choose(self, place: str) -> tuple[list[int], str]:
        """The nodes at a place, and what they are now."""
        if place == "all":
            return list(range(len(self.cluster))), "all"
        if self.replication:
            chain = get(self.cluster[0].address, "/v1/chains")["chains"][0]
            order, deciding = [member["node"] - 1 for member in chain["members"]], chain["swami"] - 1
        else:
            order, deciding = list(range(len(self.cluster))), etcd_leader(self.cluster)
        node = [deciding, *(other for other in order if other != deciding)][PLACES.index(place) - 1]
        roles = [["head", "middle", "tail"][order.index(node)]] if self.replication == "chain" else []
        roles += ["deciding"] if node == deciding else []
        return [node], f"node {node + 1}" + (f" ({', '.join(roles)})" if roles else "")

    def changes(self) -> int:
        """How many changes the node that knows most has seen."""
        counts = [0]
        for endpoint in self.cluster.addresses:
            with contextlib.suppress(OSError, ValueError, LookupError, http.client.HTTPException):
                if self.replication:
                    counts.append(get(endpoint, "/v1/chains")["chains"][0]["prefix_len"])
                else:
                    counts.append(int(get(endpoint, "/v3/maintenance/status", "{}")["raftTerm"]))
        return max(counts)


def request(site: Site, call: str, node: int) -> bytes:
    fields = {"key": base64.b64encode(f"/load/{random.randrange(KEYS)}".encode()).decode()}
    if call == "put":
        fields["value"] = base64.b64encode(b"v" * probe.VALUE_BYTES).decode()
    elif site.replication == "gossip":  # which has no other reads
        fields["serializable"] = True
    body = json.dumps(fields)
    return f"POST /v3/kv/{call} HTTP/1.1\r\nHost: {site.cluster[node].address}\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()


async def under_load(site: Site, rate: float, story: Callable[[], Awaitable[None]]) -> Requests:
    """Sends `rate` puts and as many gets a second to each node, until the story has ended."""
    tasks = {(call, node): [] for call in ("put", "range") for node in range(len(site.cluster))}
    idle = collections.defaultdict(list)
    began, told = time.monotonic(), asyncio.create_task(story())
    for number, (call, node) in enumerate(itertools.cycle(tasks)):
        await asyncio.sleep(began + number / rate / len(tasks) - time.monotonic())
        if told.done():
            break
        tasks[call, node].append(asyncio.create_task(probe.put(site.cluster[node].address, idle[node], request(site, call, node))))
    await told
    return {which: await asyncio.gather(*sent) for which, sent in tasks.items()}


def latencies_ms(requests: list[probe.Put], begins: float, ends: float = float("inf")) -> list[float]:
    """Of the requests that were sent in a span of time. A failure took for ever."""
    sent = [one for one in requests if begins <= one.sent < ends]
    return [(one.answered - one.sent) * 1000 if one.done else float("inf") for one in sent] or [float("inf")]


def figure(values: list[float], share: float) -> str:
    value = percentile(values, share)
    return "failed" if value == float("inf") else short(value)


def failures(requests: Requests, nodes: list[int]) -> int:
    return sum(not one.done for (_, node), sent in requests.items() if node in nodes for one in sent)


def measure_distance(site: Site, trial: Trial, args: argparse.Namespace) -> Outcome:
    nodes = list(range(len(site.cluster)))
    if not args.from_start:
        site.begin()
    distant, name = site.choose(trial.place)
    with delayed(site.network, distant, trial.round_trip_ms):
        if args.from_start:
            site.begin()
        before, settled = site.changes(), time.monotonic() + args.settle_s
        requests = asyncio.run(under_load(site, args.rate or 4, lambda: asyncio.sleep(args.settle_s + args.seconds)))
        changes = site.changes() - before
    row = [f"{trial.round_trip_ms:g}", name if trial.round_trip_ms else "none", trial.kind or "etcd"]
    for call in ("put", "range"):
        each = [latencies_ms(requests[call, node], settled) for node in nodes]
        row += [" / ".join(figure(at_node, 0.5) for at_node in each), figure(list(itertools.chain(*each)), 0.99)]
    failed = failures(requests, nodes)
    early = sum(not one.done and one.sent < settled for sent in requests.values() for one in sent)
    row += [sum(map(len, requests.values())), f"{failed} ({early} in the first {args.settle_s:g} s)" if early else failed, changes]
    return Outcome(row, not failed)


def back_after_s(puts: list[probe.Put], slowed: float, healed: float) -> float:
    """After how long the median of every second is at most twice the median before `slowed`; infinite if the last second's is not."""
    limit_ms = 2 * statistics.median(latencies_ms(puts, slowed - USUAL_S, slowed))
    starts = [tenth / 10 for tenth in range(max(1, int((healed - slowed - 1) * 10)))]
    slow = [start for start in starts if statistics.median(latencies_ms(puts, slowed + start, slowed + start + 1)) > limit_ms]
    if not slow:
        return 0
    return float("inf") if slow[-1] == starts[-1] else slow[-1] + 0.6


def measure_slow_disk(site: Site, trial: Trial, args: argparse.Namespace) -> Outcome:
    site.begin()
    [slow], name = site.choose(trial.place)
    others, before, times = [node for node in range(len(site.cluster)) if node != slow], site.changes(), {}

    async def story() -> None:
        await asyncio.sleep(args.settle_s + USUAL_S)
        with site.syncs[slow].slow(args.sync_ms / 1000):
            times["slowed"] = time.monotonic()
            await asyncio.sleep(args.seconds)
        times["healed"] = time.monotonic()
        while time.monotonic() < times["healed"] + RETURN_WITHIN_S:
            if await asyncio.to_thread(is_whole, site.cluster):
                times["returned"] = time.monotonic()
                break
            await asyncio.sleep(0.2)
        await asyncio.sleep(AFTER_RETURN_S)

    requests = asyncio.run(under_load(site, args.rate or 10, story))
    slowed, healed = times["slowed"], times["healed"]
    back_s = max(back_after_s(requests["put", node], slowed, healed) for node in others)
    puts = [one for node in others for one in requests["put", node]]
    later = latencies_ms(puts, slowed + BACK_WITHIN_S, healed)
    row = [
        name, trial.kind or "etcd", figure(latencies_ms(puts, slowed - USUAL_S, slowed), 0.5),
        "never" if back_s == float("inf") else f"{back_s:.1f}", figure(later, 0.5), figure(later, 0.99),
        failures(requests, others), failures(requests, [slow]),
        f"{times['returned'] - healed:.1f}" if "returned" in times else "never", site.changes() - before,
    ]
    return Outcome(row, back_s <= BACK_WITHIN_S and "returned" in times and not failures(requests, others))


def perform(trial: Trial, args: argparse.Namespace, outcomes: dict[Trial, Outcome]) -> None:
    """Runs one trial, in a process of its own."""
    if ctypes.CDLL(None).unshare(CLONE_NEWNET):
        sys.exit("cannot make a network namespace: run as root")
    home = pathlib.Path(tempfile.mkdtemp(prefix="distance-", dir=args.dir))
    try:
        with Network() as network, workspace():
            site = Site(trial, args, network, home)
            outcomes[trial] = (measure_slow_disk if args.slow_disk else measure_distance)(site, trial, args)
        print(*outcomes[trial].row, sep=" | ", file=sys.stderr)
    except (AssertionError, RefusedError, OSError, ValueError, LookupError, TypeError):
        print(f"{trial}: {traceback.format_exc()}", file=sys.stderr)
    finally:
        for stop in (signal.SIGTERM, signal.SIGINT):
            signal.signal(stop, signal.SIG_IGN)  # nothing may interrupt the cleaning up
        if args.logs:
            folder = args.logs / f"{trial.kind or 'etcd'}-{trial.round_trip_ms:g}-{trial.place}"
            folder.mkdir(parents=True, exist_ok=True)
            for log in home.glob("*.log"):
                shutil.copy(log, folder)
        shutil.rmtree(home, ignore_errors=True)


def perform_all(trials: list[Trial], args: argparse.Namespace) -> dict[Trial, Outcome]:
    with multiprocessing.Manager() as shared:
        outcomes, processes = shared.dict(), []
        try:
            for trial in trials:
                while sum(process.is_alive() for process in processes) >= args.side_by_side:
                    time.sleep(0.2)
                processes.append(multiprocessing.Process(target=perform, args=(trial, args, outcomes)))
                processes[-1].start()
                time.sleep(1)  # a start takes the processor and the disk from the clusters that are being measured
            for process in processes:
                process.join()
        finally:
            for process in processes:
                process.terminate()
                process.join()
        return dict(outcomes)


def plan(args: argparse.Namespace) -> list[Trial]:
    kinds = (args.kinds if "quorate" in args.systems else []) + ([None] if "etcd" in args.systems else [])
    if args.slow_disk:
        rows = [(0, place) for place in args.places if place != "all"]
    else:
        rows = [(ms, place) for ms in args.round_trips for place in (args.places if ms and not args.from_start else ["all"])]
    # The two followers of etcd are alike.
    return [Trial(kind, ms, place) for ms, place in rows for kind in kinds if kind or place != "third"]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--systems", nargs="+", choices=["quorate", "etcd"], default=["quorate", "etcd"])
    parser.add_argument("--kinds", nargs="+", choices=["chain", "consensus", "quorum", "gossip", "local"], default=["chain"])
    parser.add_argument("--round-trips", nargs="+", type=float, default=[0, 20, 70, 160, 300], metavar="MS")
    parser.add_argument("--places", nargs="+", choices=PLACES, default=PLACES,
                        help="which nodes are distant or slow: all, the deciding one, or one of the other two in the chain's order")
    parser.add_argument("--seconds", type=float, default=60, help="of the measurement, or of the slow syncs")
    parser.add_argument("--settle-s", type=float, default=5, help="of load before the measurement")
    parser.add_argument("--rate", type=float, help="puts, and gets, a second at each node; default: 4, or 10 with --slow-disk")
    parser.add_argument("--from-start", action="store_true", help="all nodes are distant already when they found the cluster")
    parser.add_argument("--slow-disk", action="store_true", help="slow syncs instead of distance")
    parser.add_argument("--sync-ms", type=float, default=1000)
    parser.add_argument("--side-by-side", type=int, default=10, help="how many clusters run at once")
    parser.add_argument("--binary", default="target/release/quorate")
    parser.add_argument("--etcd", default="etcd", help="etcd's program")
    parser.add_argument("--dir", help="where the nodes keep their files; by default a temporary folder")
    parser.add_argument("--logs", type=pathlib.Path, help="a folder that gets the logs of all nodes")
    parser.add_argument("--out", type=pathlib.Path, help="a file for the table, besides the terminal")
    args = parser.parse_args()
    for system, program, flag in (("quorate", args.binary, "--binary"), ("etcd", args.etcd, "--etcd")):
        if system in args.systems and not shutil.which(program):
            parser.error(f"there is no program {program}: name it with {flag}, or leave {system} out of --systems")
    multiprocessing.set_start_method("fork")  # the carrier of packets inherits its devices
    trials = plan(args)
    outcomes = perform_all(trials, args)
    say(table(DISK_HEADS if args.slow_disk else DISTANCE_HEADS, [outcomes[trial].row for trial in trials if trial in outcomes]), args.out)
    bad = [trial for trial in trials if trial not in outcomes or (trial.kind and not outcomes[trial].is_good)]
    for trial in bad:
        print(f"FAILED {trial}")
    print(f"distance: {len(trials) - len(bad)} passed, {len(bad)} failed")
    return int(bool(bad))


if __name__ == "__main__":
    sys.exit(main())
