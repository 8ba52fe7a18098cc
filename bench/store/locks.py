"""How fast a lock changes hands, and what many leases cost.

*Locks a second*: 1, 2, 16 and 1,000 contenders lock and unlock one mutex through etcd's own Go client, unchanged, on three nodes of each
system by turns. A hand-over counts from the moment at which one holder begins to unlock.

*A holder that dies*: a process that has a lock is killed (SIGKILL) while another one waits for it. Each system is asked for the shortest
lease that it grants: 200 ms here (by `/v1/locks`), 2 s on etcd (by the Lock service).

*Leases*: 100,000 are kept alive while 64 clients put as fast as they can; then as many, each with a key, end at once while 500 puts a second
are due. Needs the Debian packages golang-go and golang-etcd-server-dev.
"""

from __future__ import annotations

import argparse
import collections
import json
import pathlib
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator

import rig
from common import ROOT, Cluster, cpu_seconds, load, percentile, result, start, table
from shared import Figures, add_systems, median, rotated, rounds, running, spreads, total

CONTENDERS = [1, 2, 16, 1000]
GO_LOAD = rig.TARGET / "bench-locks"
#: The class of each system's lock in tests/faults/contender.py, and its shortest lease in seconds.
LOCKS = {"quorate": ("contender.Ours", 0.2), "etcd": ("contender.Recipe", 2)}
HOLDER = """
import sys
sys.path[:0] = [{package!r}, {contender!r}]
import contender, quorate
lock = {kind}(quorate.Client(sys.argv[1].split(",")), "bench/killed", {duration})
lock.acquire()
print("held", flush=True)
sys.stdin.read()
"""


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=4, help="of each number of contenders")
    parser.add_argument("--kills", type=int, default=10, help="of holders, in each round")
    parser.add_argument("--leases", type=int, default=100_000, help="0 leaves them out")
    parser.add_argument("--lease-seconds", type=float, default=25, help="how long they are kept alive")
    add_systems(parser)


def run(args: argparse.Namespace) -> Iterator[str]:
    environment = {"GO111MODULE": "off", "GOPATH": "/usr/share/gocode"}
    rig.run("go", "build", "-o", GO_LOAD, pathlib.Path(__file__).with_suffix(".go"), environment=environment, timeout=900)
    mutexes, deaths, leased = (collections.defaultdict(list) for _ in range(3))
    for number in rounds(args.rounds):
        for system in rotated(args.systems, number):
            with running(args, system) as cluster:
                for contenders in CONTENDERS:
                    mutexes[contenders, system].append(go_load(cluster, "mutex", "-contenders", contenders, "-seconds", args.seconds))
                deaths[system] += successions(cluster, args.kills)
                if args.leases:
                    leased[system].append(leases(args, cluster))
    yield f"One mutex; rounds: {args.rounds}."
    rows = [[*names, *spreads(results, "locks_per_s", "p50_ms", "p99_ms")] for names, results in sorted(mutexes.items())]
    yield table(["contenders", "system", "locks a second", "hand-over p50 ms", "p99 ms"], rows)
    yield "From a holder's death to the next one:"
    rows = []
    for system, times in deaths.items():
        figures = [1000 * LOCKS[system][1], len(times), statistics.median(times), percentile(times, 0.99), max(times)]
        rows.append([system, *(f"{figure:.0f}" for figure in figures)])
    yield table(["system", "lease ms", "kills", "p50 ms", "p99 ms", "longest ms"], rows)
    if args.leases:
        yield f"{args.leases:,} leases of 60 s; a tenth as many of 10 s under full load:"
        rows = []
        for system, results in leased.items():
            lost = [total(results, "lost"), total(results, "lost_busy")]
            rows.append([system, f"{median(results, 'cores'):.2f}", *lost, *spreads(results, "puts", "gone_after_s", "put_p99_ms")])
        heads = ["system", "cores for the leases", "lost", "lost under full load", "puts a second then"]
        yield table([*heads, "all ended: gone after s", "put p99 ms meanwhile"], rows)


def go_load(cluster: Cluster, *words: object) -> Figures:
    """Runs `locks.go`, and returns its report."""
    return json.loads(rig.run(GO_LOAD, *words, "-endpoints", cluster.endpoints, timeout=900))


def holder(cluster: Cluster) -> subprocess.Popen[bytes]:
    """Starts a process that waits for the lock and then keeps it."""
    kind, duration = LOCKS[cluster.kind]
    package, contender = str(ROOT / "clients/python"), str(ROOT / "tests/faults")
    code = HOLDER.format(package=package, contender=contender, kind=kind, duration=duration)
    return start([sys.executable, "-c", code, cluster.endpoints], stdin=subprocess.PIPE)


def successions(cluster: Cluster, count: int) -> list[float]:
    """The times from the death of each holder until the next holder has the lock, in ms."""
    times, now = [], holder(cluster)
    now.stdout.readline()
    for _ in range(count):
        heir = holder(cluster)
        time.sleep(0.7)  # until it waits in the queue, and the holder has renewed its lease some times
        killed = time.monotonic()
        now.kill()
        heir.stdout.readline()
        times.append((time.monotonic() - killed) * 1000)
        now.wait()
        now = heir
    now.kill()
    now.wait()
    return times


def leases(args: argparse.Namespace, cluster: Cluster) -> Figures:
    """Keeps many leases alive, without and with writes, and then lets as many end at once."""
    before, began = cpu_seconds(cluster), time.monotonic()
    calm = go_load(cluster, "leases", "-count", args.leases, "-seconds", args.lease_seconds, "-ttl", 60)
    cores = (cpu_seconds(cluster) - before) / (time.monotonic() - began)
    writes = load(args.binary, cluster.addresses, "put", "--clients", 64, "--connections", 16, "--duration-s", args.lease_seconds)
    busy = go_load(cluster, "leases", "-count", args.leases // 10, "-seconds", args.lease_seconds, "-ttl", 10)
    puts = result(writes)["per_second"]
    ends = go_load(cluster, "expire", "-count", args.leases, "-ttl", 15)
    return {**ends, "cores": cores, "lost": calm["lost"], "lost_busy": busy["lost"], "puts": puts}
