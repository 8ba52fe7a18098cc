#!/usr/bin/env python3
"""Measures how fast a lock changes hands and what many leases cost, and prints Markdown tables.

    bench/locks/run.py                            five rounds, beside etcd
    bench/locks/run.py --rounds 1 --seconds 1 --leases 1000    to check the rig

*Locks a second*: 1, 2, 16 and 1,000 contenders lock and unlock one mutex through etcd's own Go client, unchanged, on three nodes of each
system by turns. A hand-over counts from the moment at which one holder begins to unlock.

*A holder that dies*: a process that has a lock is killed (SIGKILL) while another one waits for it. Each system is asked for the shortest
lease that it grants: 200 ms here (by `/v1/locks`), 2 s on etcd (by the Lock service).

*Leases*: 100,000 are kept alive while 64 clients put as fast as they can; then as many, each with a key, end at once while 500 puts a second
are due. Needs the Debian packages golang-go and golang-etcd-server-dev.
"""

from __future__ import annotations

import argparse
import json
import os
import pathlib
import statistics
import subprocess
import sys
import tempfile
import time
from typing import Any

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from common import ROOT, Cluster, cpu_seconds, load, new_cluster, result, say, settle, spread, start, table

CONTENDERS = [1, 2, 16, 1000]
HOLDER = """
import sys
sys.path[:0] = [{package!r}, {contender!r}]
import contender, quorate
lock = {kind}(quorate.Client(sys.argv[1].split(",")), "bench/killed", {duration})
lock.acquire()
print("held", flush=True)
sys.stdin.read()
"""


def go_load(args: argparse.Namespace, cluster: Cluster, *words: object) -> dict[str, float]:
    """Runs `load.go`, and returns its report."""
    command = [args.load, *map(str, words), "-endpoints", cluster.endpoints]
    running = start(command, stderr=subprocess.PIPE)
    out, error = running.communicate(timeout=900)
    if running.returncode:
        raise RuntimeError(f"{' '.join(command)}: {error.decode().strip()}")
    return json.loads(out)


def holder(cluster: Cluster) -> subprocess.Popen[bytes]:
    """Starts a process that waits for the lock and then keeps it."""
    kind, duration = ("contender.Ours", 0.2) if cluster.kind == "quorate" else ("contender.Recipe", 2)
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


def leases(args: argparse.Namespace, cluster: Cluster) -> tuple[float, float, float, float]:
    """Keeps many leases alive. Returns the cores that the nodes used, the leases lost without and with writes, and the puts per second."""
    before, began = cpu_seconds(cluster), time.monotonic()
    calm = go_load(args, cluster, "leases", "-count", args.leases, "-seconds", args.lease_seconds, "-ttl", 60)
    cpu = (cpu_seconds(cluster) - before) / (time.monotonic() - began)
    writes = load(args.binary, cluster.addresses, "put", "--clients", 64, "--connections", 16, "--duration-s", args.lease_seconds)
    busy = go_load(args, cluster, "leases", "-count", args.leases // 10, "-seconds", args.lease_seconds, "-ttl", 10)
    return cpu, calm["lost"], busy["lost"], result(writes)["per_second"]


def round_of(args: argparse.Namespace, kind: str, home: pathlib.Path, got: dict[tuple[str | int, ...], list[Any]]) -> None:
    cluster = new_cluster(kind, home, binary=args.binary if kind == "quorate" else None)
    try:
        cluster.up()
        settle(cluster)
        for contenders in CONTENDERS:
            found = go_load(args, cluster, "mutex", "-contenders", contenders, "-seconds", args.seconds)
            got.setdefault(("mutex", kind, contenders), []).append(found)
            print(f"{kind}: {contenders} contenders: {found}", file=sys.stderr)
        got.setdefault(("killed", kind), []).extend(successions(cluster, args.kills))
        if args.leases:
            got.setdefault(("leases", kind), []).append(leases(args, cluster))
            ends = go_load(args, cluster, "expire", "-count", args.leases, "-ttl", 15)
            got.setdefault(("expire", kind), []).append(ends)
            print(f"{kind}: leases {got['leases', kind][-1]}, all at once {ends}", file=sys.stderr)
    finally:
        cluster.down()


def report(args: argparse.Namespace, got: dict[tuple[str | int, ...], list[Any]], kinds: list[str]) -> None:
    rows = []
    for contenders in CONTENDERS:
        for kind in kinds:
            found = got["mutex", kind, contenders]
            rows.append([contenders, kind, *(spread([one[what] for one in found]) for what in ("locks_per_s", "p50_ms", "p99_ms"))])
    text = f"One mutex; rounds: {args.rounds}.\n\n"
    text += table(["contenders", "system", "locks a second", "hand-over p50 ms", "p99 ms"], rows)
    rows = []
    for kind in kinds:
        times = sorted(got["killed", kind])
        lease = 200 if kind == "quorate" else 2000
        rows.append([kind, lease, len(times), f"{statistics.median(times):.0f}", f"{times[int((len(times) - 1) * 0.99)]:.0f}", f"{times[-1]:.0f}"])
    text += "\n\nFrom a holder's death to the next one:\n\n"
    text += table(["system", "lease ms", "kills", "p50 ms", "p99 ms", "longest ms"], rows)
    if args.leases:
        rows = [
            [kind, f"{statistics.median(cpu for cpu, *_ in got['leases', kind]):.2f}", sum(calm for _, calm, *_ in got["leases", kind]),
             sum(busy for _, _, busy, _ in got["leases", kind]), spread([puts for *_, puts in got["leases", kind]]),
             spread([one["gone_after_s"] for one in got["expire", kind]]), spread([one["put_p99_ms"] for one in got["expire", kind]])]
            for kind in kinds
        ]
        heads = ["system", "cores for the leases", "lost", "lost under full load", "puts a second then", "all ended: gone after s", "put p99 ms meanwhile"]
        text += f"\n\n{args.leases:,} leases of 60 s; a tenth as many of 10 s under full load:\n\n" + table(heads, rows)
    say(text, args.out)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=4, help="of each number of contenders")
    parser.add_argument("--kills", type=int, default=10, help="of holders, in each round")
    parser.add_argument("--leases", type=int, default=100_000, help="0 leaves them out")
    parser.add_argument("--lease-seconds", type=float, default=25, help="how long they are kept alive")
    parser.add_argument("--only", choices=["quorate", "etcd"])
    parser.add_argument("--binary", default="target/release/quorate")
    parser.add_argument("--dir", help="where the nodes keep their files; by default a temporary folder")
    parser.add_argument("--out", type=pathlib.Path, help="a file for the tables, besides the terminal")
    args = parser.parse_args()
    kinds, got = [kind for kind in ("quorate", "etcd") if args.only in (None, kind)], {}
    with tempfile.TemporaryDirectory(prefix="locks-", dir=args.dir) as home:
        args.load = str(pathlib.Path(home) / "load")
        env = {**os.environ, "GO111MODULE": "off", "GOPATH": "/usr/share/gocode"}
        subprocess.run(["go", "build", "-o", args.load, pathlib.Path(__file__).parent / "load.go"], check=True, env=env)
        for number in range(args.rounds):
            for kind in kinds if number % 2 else kinds[::-1]:
                round_of(args, kind, pathlib.Path(home) / f"{number}-{kind}", got)
    report(args, got, kinds)


if __name__ == "__main__":
    main()
