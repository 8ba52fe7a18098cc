#!/usr/bin/env python3
"""Runs the same loads on etcd and on Quorate in turns, on one machine, and prints a Markdown table.

    bench/etcd/run.py                                            both, three nodes each
    bench/etcd/run.py --only etcd --etcd PATH/etcd               one of them, to check the rig
    bench/etcd/run.py --scenarios put-64,get-1000

A round starts a fresh cluster, puts each load on it in turn, and stops it; rounds alternate between the systems (ABAB), so
that what else the machine does falls on both. Both write to disk before they answer, to the same folder. Figures are the
median of the rounds, with the least and the greatest. Server CPU is user and system time of all nodes together.

The load generator shares the cores with the nodes, so operations a second compare systems on this machine only; CPU for an
operation is the figure that carries over. Whether reads scale with the nodes is shown by `bench/store/run.py reads`.
"""

import argparse
import collections
import pathlib
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from common import ROOT, Cluster, cpu_seconds, load, machine, new_cluster, result, spread
from peer import server

# Name, what it is, the arguments of `quorate bench`. `fill` is last: it leaves the store full.
SCENARIOS = [
    ("put-1", "put, 1 client", ["put", "--clients", "1"]),
    ("put-16", "put, 16 clients", ["put", "--clients", "16"]),
    ("put-64", "put, 64 clients", ["put", "--clients", "64"]),
    ("put-1000", "put, 1,000 clients, 100 connections", ["put", "--clients", "1000", "--connections", "100"]),
    ("get-1", "linearizable get, 1 client", ["get", "--clients", "1"]),
    ("get-16", "linearizable get, 16 clients", ["get", "--clients", "16"]),
    ("get-64", "linearizable get, 64 clients", ["get", "--clients", "64"]),
    ("get-1000", "linearizable get, 1,000 clients", ["get", "--clients", "1000", "--connections", "100"]),
    ("get-s-1000", "serializable get, 1,000 clients",
     ["get", "--serializable", "--clients", "1000", "--connections", "100"]),
    ("cas-64", "compare-and-set of 1,000 keys, 64 clients", ["cas", "--keys", "1000", "--clients", "64"]),
    ("range-16", "linearizable range of 100 keys, 16 clients", ["range", "--clients", "16"]),
    ("mixed-64", "10 % puts, 90 % gets, 64 clients", ["mixed", "--clients", "64"]),
    ("mixed-open", "the same, 1,000 due a second", ["mixed", "--clients", "256", "--rate", "1000"]),
    ("watch-1", "one watcher of 200 puts a second", ["watch", "--clients", "1", "--connections", "1"]),
    ("watch-16", "16 watchers of 200 puts a second", ["watch", "--clients", "16", "--rate", "200"]),
    ("watch-64", "64 watchers of 200 puts a second", ["watch", "--clients", "64", "--rate", "200"]),
    ("watch-1000", "1,000 watchers of 20 puts a second",
     ["watch", "--clients", "1000", "--connections", "50", "--rate", "20"]),
]
FILL = ("fill", "each key once, 64 clients", ["fill", "--clients", "64", "--key-bytes", "64", "--value-bytes", "256"])

Sample = collections.namedtuple("Sample", "per_second p50 p99 server_us client_us errors")


def rss_bytes(pid: int) -> int:
    for line in pathlib.Path(f"/proc/{pid}/status").read_text().splitlines():
        if line.startswith("VmRSS:"):
            return int(line.split()[1]) * 1024
    return 0


def disk_bytes(folder: pathlib.Path) -> int:
    """The disk space that the files use. Their lengths would mislead, because logs are often preallocated."""
    return sum(path.stat().st_blocks * 512 for path in folder.rglob("*") if path.is_file())


class Rig:
    def __init__(self, args: argparse.Namespace) -> None:
        self.args = args
        self.binaries = {"etcd": args.etcd, "quorate": args.quorate}
        self.load = args.load or args.quorate
        self.home = pathlib.Path(tempfile.mkdtemp(prefix="bench-", dir=args.dir))
        self.cluster = None

    def start(self, kind: str, nodes: int) -> Cluster:
        self.cluster = new_cluster(kind, self.home / kind, nodes, self.binaries[kind])
        self.cluster.up()
        return self.cluster

    def stop(self) -> None:
        if self.cluster:
            self.cluster.down()
            self.cluster = None

    def disk_mib(self) -> float:
        return statistics.mean(disk_bytes(node.data) for node in self.cluster) / 2**20

    def memory_mib(self) -> float:
        return statistics.mean(rss_bytes(node.pid) for node in self.cluster) / 2**20

    def bench(self, arguments: list[str]) -> Sample:
        """Puts a load on the cluster."""
        before = cpu_seconds(self.cluster)
        report = result(load(self.load, self.cluster.addresses, *arguments))
        used = cpu_seconds(self.cluster) - before
        # The slowest kind of answer that the load is about: writes of a mixed load, events of a watch.
        kind = next(kind for kind in ("event", "write", "read") if kind in report["latency"])
        latency, operations = report["latency"][kind], max(report["operations"], 1)
        return Sample(report["per_second"], latency["p50_ms"], latency["p99_ms"], used * 1e6 / operations,
                      report["client_cpu_us_per_operation"], sum(report["errors"].values()))

    def round(self, kind: str, samples: dict[str, dict[str, list[Sample]]], stores: dict[str, list[tuple[float, float, float]]]) -> None:
        """All loads on one fresh cluster."""
        self.start(kind, self.args.nodes)
        try:
            for name, _, arguments in SCENARIOS:
                if not self.args.scenarios or name in self.args.scenarios:
                    # Loads that read first write their keys. Do that in a separate run, so that its CPU is not counted.
                    if arguments[0] in ("get", "range", "mixed", "cas"):
                        self.bench([*arguments, "--duration-s", "0.001", "--count", "1"])
                        arguments = [*arguments, "--no-fill"]
                    sample = self.bench([*arguments, "--duration-s", str(self.args.seconds)])
                    samples[name][kind].append(sample)
                    print(f"  {kind:8}{name:12}{sample.per_second:10.0f}/s  p50 {sample.p50:.2f}  p99 {sample.p99:.2f} ms"
                          f"  server {sample.server_us:.0f} us  client {sample.client_us:.1f} us  errors {sample.errors}",
                          flush=True)
        finally:
            self.stop()
        if self.args.scenarios and "fill" not in self.args.scenarios:
            return
        # Measure the size of the store on a fresh cluster.
        self.start(kind, self.args.nodes)
        try:
            before = self.disk_mib()
            sample = self.bench([*FILL[2], "--keys", str(self.args.fill_keys)])
            samples[FILL[0]][kind].append(sample)
            time.sleep(1)  # include what the nodes write in the background after they have answered
            stores[kind].append((before, self.disk_mib(), self.memory_mib()))
        finally:
            self.stop()


def version(kind: str, binary: str) -> str:
    done = subprocess.run([binary, "--version"], capture_output=True, text=True, check=False)
    return (done.stdout.strip().splitlines() or [kind])[0]


def table(
    args: argparse.Namespace,
    kinds: list[str],
    samples: dict[str, dict[str, list[Sample]]],
    stores: dict[str, list[tuple[float, float, float]]],
) -> Iterator[str]:
    systems = ", ".join(version(kind, getattr(args, kind)) for kind in kinds)
    yield f"Machine: {machine()}; load generator and {args.nodes} nodes share it, one disk. Systems: {systems}."
    yield f"Command: `bench/etcd/run.py {' '.join(sys.argv[1:])}`; {args.rounds} rounds by turns, {args.seconds} s each."
    yield "Each figure is the median of the rounds (least to greatest). Times in ms; CPU in us for one operation."
    yield ""
    yield "| load | system | a second | p50 | p99 | CPU of all nodes | CPU of the load | errors |"
    yield "| --- | --- | --- | --- | --- | --- | --- | --- |"
    for name, what, _ in [*SCENARIOS, FILL]:
        for kind in kinds:
            got = samples[name][kind]
            if got:
                column = [[getattr(sample, field) for sample in got] for field in Sample._fields]
                yield (f"| {what} | {kind} | {spread(column[0])} | {spread(column[1])} | {spread(column[2])} | "
                       f"{spread(column[3])} | {spread(column[4])} | {sum(column[5])} |")
    if any(stores.values()):
        yield ""
        user = args.fill_keys * (64 + 256) / 2**20
        yield (f"| MiB of one node, {args.fill_keys:,} keys of 64 bytes with 256 bytes each: {user:.0f} MiB | disk, empty | disk | "
               "memory |")
        yield "| --- | --- | --- | --- |"
        for kind in kinds:
            yield f"| {kind} | " + " | ".join(spread(column) for column in zip(*stores[kind])) + " |"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--etcd", help="default: that of Debian 13, which is fetched")
    parser.add_argument("--quorate", default=str(ROOT / "target/release/quorate"))
    parser.add_argument("--load", help="the program with the load generator; default: that of --quorate")
    parser.add_argument("--only", choices=["etcd", "quorate"])
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=10)
    parser.add_argument("--fill-keys", type=int, default=50_000)
    parser.add_argument("--scenarios", type=lambda text: text.split(","), help="names, separated by commas")
    parser.add_argument("--dir", default=str(ROOT / "target"), help="where the nodes keep their files")
    parser.add_argument("--out", help="write the table to this file as well")
    args = parser.parse_args()

    known = {name for name, _, _ in [*SCENARIOS, FILL]}
    if unknown := set(args.scenarios or []) - known:
        parser.error(f"no scenario {', '.join(sorted(unknown))}; there are {', '.join(sorted(known))}")

    kinds = [args.only] if args.only else ["etcd", "quorate"]
    if "etcd" in kinds:
        args.etcd = args.etcd or server()
    samples = collections.defaultdict(lambda: collections.defaultdict(list))
    stores = collections.defaultdict(list)
    pathlib.Path(args.dir).mkdir(parents=True, exist_ok=True)
    rig = Rig(args)
    try:
        for number in range(1, args.rounds + 1):
            print(f"round {number} of {args.rounds}", flush=True)
            for kind in kinds:
                rig.round(kind, samples, stores)
    finally:
        rig.stop()
        shutil.rmtree(rig.home, ignore_errors=True)
    text = "\n".join(table(args, kinds, samples, stores)) + "\n"
    print("\n" + text)
    if args.out:
        pathlib.Path(args.out).write_text(text)


if __name__ == "__main__":
    main()
