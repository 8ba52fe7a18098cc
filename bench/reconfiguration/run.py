#!/usr/bin/env python3
"""Measures what planned changes of members cost the clients, and prints Markdown tables.

    bench/reconfiguration/run.py                     nine rounds of each change, five of the copy
    bench/reconfiguration/run.py --rounds 1 --copies 0

A put is due each millisecond, beside a load that keeps the nodes busy; both go to the members that stay. The longest of the
puts, from when it was due, is the stall; right before each change the same is measured in a window without a change. A put that was
refused or not answered in 10 s has failed. The changes: a chain of 1 grows to 3 and 5 and shrinks to 3, another member
becomes its head, and one is replaced by a new node.

Then the store is filled, and what the nodes write at full load is measured before and while a node receives a copy. With `--apart` that
node has a disk of its own, as it would on another machine.
"""

from __future__ import annotations

import argparse
import http.client
import json
import os
import pathlib
import platform
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any

ROOT = pathlib.Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / "bench"))
from common import KEEP_KEYS, Cluster

NODES = 5
PROBES_PER_S = 1000
# Background puts per second: enough to keep the nodes busy, while a small machine still has room for the probes.
LOAD_PER_S = 1000
WINDOW_S = 4
CHANGE_AFTER_S = 1
SETTLE_WAIT_S = 120
VALUE_BYTES = 16_384
COPY_WINDOW_S = 2
CALM_BYTES_PER_S = 1 << 20
# Long enough for the nodes to write and merge checkpoints, as they do during a copy.
LOADED_WINDOWS = 10


def chain(cluster: Cluster, node: int) -> dict[str, Any]:
    """What a node knows of the chain."""
    connection = http.client.HTTPConnection(cluster[node].address, timeout=5)
    try:
        connection.request("GET", "/v1/chains")
        return json.loads(connection.getresponse().read())["chains"][0]
    finally:
        connection.close()


def whole(cluster: Cluster, length: int) -> list[int] | None:
    """The members' indexes, head first, if there are `length` members that all agree and serve; otherwise None."""
    for node in (at for at in range(len(cluster)) if cluster[at].pid):
        try:
            members = [member["node"] - 1 for member in chain(cluster, node)["members"]]
            chains = [chain(cluster, member) for member in members]
        except (OSError, ValueError, LookupError, TypeError, http.client.HTTPException):
            return None
        return members if len(members) == length and all(
            [member["node"] - 1 for member in one["members"]] == members and one["joiner"] is None
            and one["own"]["serving"] and one["own"]["lease_ms"] > 0
            for one in chains
        ) else None


def settle(cluster: Cluster, length: int) -> list[int]:
    """Waits until `length` members serve, and returns them."""
    deadline = time.monotonic() + SETTLE_WAIT_S
    while not (members := whole(cluster, length)):
        if time.monotonic() > deadline:
            raise TimeoutError(f"there are not {length} members after {SETTLE_WAIT_S} s: see {cluster.folder}")
        time.sleep(0.02)
    return members


def quorate(cluster: Cluster, at: int, *words: str) -> None:
    subprocess.run([cluster.binary, *words, "--endpoints", cluster[at].address], check=True, stdout=subprocess.DEVNULL)


def bench(cluster: Cluster, nodes: list[int], *words: str) -> subprocess.Popen[bytes]:
    endpoints = ",".join(cluster[node].address for node in nodes)
    command = [cluster.binary, "bench", *words, "--endpoints", endpoints, "--output", "json"]
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, env=KEEP_KEYS)


def result_of(process: subprocess.Popen[bytes]) -> dict[str, Any]:
    out, _ = process.communicate(timeout=120)
    return json.loads(out)


def failed(result: dict[str, Any]) -> int:
    return sum(result["errors"].values())


def window(cluster: Cluster, asked: list[int], change: Callable[[], None]) -> dict[str, float]:
    """Probes the nodes `asked` while `change` runs. Returns the longest put and the p99 in ms, the failures, and the change's duration."""
    rates = [str(PROBES_PER_S), str(LOAD_PER_S)]
    # So many clients that none of them waits for another: each put is sent when it is due.
    probes, load = (
        bench(cluster, asked, "put", "--rate", rate, "--clients", "2000", "--connections", "20",
              "--duration-s", str(WINDOW_S), "--keys", "1000")
        for rate in rates
    )
    ends = time.monotonic() + WINDOW_S
    time.sleep(CHANGE_AFTER_S)
    began = time.monotonic()
    change()
    took = time.monotonic() - began
    in_time = time.monotonic() < ends
    results = [result_of(process) for process in (probes, load)]
    if not in_time:
        print(f"a change took {took:.1f} s, longer than the probes", file=sys.stderr)
    return {
        "longest": results[0]["latency"]["write"]["max_ms"], "p99": results[0]["latency"]["write"]["p99_ms"],
        "failed": sum(map(failed, results)), "took": took,
    }


def resize(cluster: Cluster, length: int) -> None:
    quorate(cluster, 0, "chain", "resize", str(length))
    settle(cluster, length)


def replace(cluster: Cluster, old: int) -> None:
    """Removes a member, which the spare node replaces, and waits until the member has left."""
    quorate(cluster, 0, "node", "remove", str(old + 1))
    deadline = time.monotonic() + SETTLE_WAIT_S
    while old in settle(cluster, 3):
        if time.monotonic() > deadline:
            raise TimeoutError(f"node {old + 1} does not leave: see {cluster.folder}")


def lead(cluster: Cluster, members: list[int]) -> None:
    """Makes the second member the head."""
    quorate(cluster, 0, "chain", "lead", str(members[1] + 1))
    deadline = time.monotonic() + SETTLE_WAIT_S
    while settle(cluster, len(members))[0] != members[1]:
        if time.monotonic() > deadline:
            raise TimeoutError(f"node {members[1] + 1} does not lead: see {cluster.folder}")


def changes(args: argparse.Namespace, home: pathlib.Path, number: int) -> Iterator[tuple[str, dict[str, float], dict[str, float]]]:
    """One round of all changes, starting with one node. Yields each change's name, the window before it, and the window with it."""
    cluster = Cluster(args.binary, home / f"round-{number}", NODES, founders=1)

    def around(name: str, asked: list[int], change: Callable[[], None]) -> tuple[str, dict[str, float], dict[str, float]]:
        return name, window(cluster, asked, lambda: None), window(cluster, asked, change)

    try:
        cluster.up()
        for node in range(1, NODES):
            cluster[node].join()
            cluster[node].start()
        length = 1
        for then in [3, 5, 3]:
            # The last members leave, so the first members can take requests throughout.
            asked = settle(cluster, length)[: min(length, then)]
            yield around(f"{length} to {then}", asked, lambda then=then: resize(cluster, then))
            length = then
        members = settle(cluster, length)
        yield around("another head", members, lambda: lead(cluster, members))
        members = settle(cluster, length)
        yield around("the tail replaced", members[:-1], lambda: replace(cluster, members[-1]))
    finally:
        cluster.down()


def calm(cluster: Cluster) -> None:
    """Waits until the nodes have merged the data of the last fill or copy. For half a minute, that costs more than a copy."""
    def written() -> int:
        running = [node.pid for node in cluster if node.pid]
        lines = (line for pid in running for line in pathlib.Path(f"/proc/{pid}/io").read_text().splitlines())
        return sum(int(line.split()[1]) for line in lines if line.startswith("write_bytes"))

    deadline = time.monotonic() + SETTLE_WAIT_S
    before, calm_looks = written(), 0
    while calm_looks < 3 and time.monotonic() < deadline:
        time.sleep(1)
        now = written()
        calm_looks = calm_looks + 1 if now - before < CALM_BYTES_PER_S else 0
        before = now
    os.sync()


def copies(args: argparse.Namespace, home: pathlib.Path, apart: pathlib.Path | None) -> Iterator[dict[str, float]]:
    """Runs full load before and while a node receives a copy, several times. Yields both rates, failed requests, and seconds."""
    cluster = Cluster(args.binary, home / "copies", 4, founders=3)
    three = [0, 1, 2]
    full = ["put", "--clients", "64", "--connections", "16", "--keys", "1000"]
    try:
        cluster.up()
        keys = args.copy_bytes // VALUE_BYTES
        copy_wait_s = SETTLE_WAIT_S * (1 + (args.copy_bytes >> 30))
        # The `get` load first writes its keys, which fills the store.
        filled = bench(cluster, three, "get", "--keys", str(keys), "--value-bytes", str(VALUE_BYTES), "--count", "1")
        result_of(filled)
        if apart:
            cluster[3].data.symlink_to(apart)
        cluster[3].join()
        cluster[3].start()
        for _ in range(args.copies):
            three = settle(cluster, 3)
            calm(cluster)
            before = [result_of(bench(cluster, three, *full, "--duration-s", str(COPY_WINDOW_S)))
                      for _ in range(LOADED_WINDOWS)]
            began = time.monotonic()
            quorate(cluster, 0, "chain", "resize", "4")
            during = []
            while not whole(cluster, 4):
                result = result_of(bench(cluster, three, *full, "--duration-s", str(COPY_WINDOW_S)))
                during.append(result)
                if time.monotonic() - began > copy_wait_s:
                    raise TimeoutError(f"the copy takes longer than {copy_wait_s} s: see {cluster.folder}")
            took = time.monotonic() - began
            # The last window may have outlasted the copy.
            rates = [result["per_second"] for result in during[:-1] or during]
            yield {
                "before": statistics.mean(result["per_second"] for result in before),
                "during": statistics.mean(rates), "failed": sum(map(failed, during)), "took": took,
                "longest": max(result["latency"]["write"]["max_ms"] for result in during),
            }
            quorate(cluster, 0, "chain", "resize", "3")
    finally:
        cluster.down()


def median(rows: Sequence[dict[str, float]], name: str) -> float:
    return statistics.median(row[name] for row in rows)


def table_of_changes(windows: dict[str, list[tuple[dict[str, float], dict[str, float]]]]) -> str:
    lines = [("| change | times | longest put, median ms | worst ms | p99, median ms | took, median s | failed | right before: longest put, "
              "median ms | worst ms | p99, median ms |"), "| --- | --- | --- | --- | --- | --- | --- | --- | --- | --- |"]
    for name, pairs in windows.items():
        before, rows = zip(*pairs)
        lines.append(f"| {name} | {len(rows)} | {stalls(rows)} | {median(rows, 'took'):.2f} | {sum(row['failed'] for row in rows)} "
                     f"| {stalls(before)} |")
    return "\n".join(lines)


def stalls(rows: Sequence[dict[str, float]]) -> str:
    return f"{median(rows, 'longest'):.1f} | {max(row['longest'] for row in rows):.1f} | {median(rows, 'p99'):.1f}"


def table_of_copies(rows: Sequence[dict[str, float]], copy_bytes: int) -> str:
    costs = [100 * (1 - row["during"] / row["before"]) for row in rows]
    return "\n".join([
        ("| copied | times | puts/s before, median | puts/s while copying, median | cost, median (least to most) | longest put, "
         "median ms | failed | took, median s |"),
        "| --- | --- | --- | --- | --- | --- | --- | --- |",
        (f"| {copy_bytes / (1 << 30):.2f} GiB | {len(rows)} | {median(rows, 'before'):.0f} | {median(rows, 'during'):.0f} "
         f"| {statistics.median(costs):.0f} % ({min(costs):.0f} to {max(costs):.0f}) | {median(rows, 'longest'):.0f} "
         f"| {sum(row['failed'] for row in rows)} | {median(rows, 'took'):.1f} |"),
    ])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=9, help="how often each change is made")
    parser.add_argument("--copies", type=int, default=5, help="how often a full node is copied to")
    parser.add_argument("--copy-bytes", type=int, default=1 << 30, help="how much there is to copy")
    parser.add_argument("--binary", default="target/release/quorate", help="which also makes the load")
    parser.add_argument("--dir", type=pathlib.Path, help="where the nodes keep their files; by default a temporary folder")
    parser.add_argument("--apart", type=pathlib.Path,
                        help="where the node that is copied to keeps its files, on a disk of its own")
    parser.add_argument("--out", type=pathlib.Path, help="a file for the tables, besides the terminal")
    args = parser.parse_args()
    home = pathlib.Path(tempfile.mkdtemp(prefix="reconfiguration-", dir=args.dir))
    apart = args.apart and pathlib.Path(tempfile.mkdtemp(prefix="reconfiguration-", dir=args.apart)).resolve()
    windows, copied = {}, []
    try:
        for number in range(args.rounds):
            for name, before, result in changes(args, home, number):
                windows.setdefault(name, []).append((before, result))
                print(f"round {number + 1}: {name}: {result}, right before: {before}", file=sys.stderr)
        if args.copies:
            for result in copies(args, home, apart):
                copied.append(result)
                print(f"copy {len(copied)}: {result}", file=sys.stderr)
    finally:
        shutil.rmtree(home, ignore_errors=True)
        if apart:
            shutil.rmtree(apart, ignore_errors=True)
    machine = f"{os.cpu_count()} cores, {platform.system()} {platform.release()}"
    command = f"bench/reconfiguration/run.py --rounds {args.rounds} --copies {args.copies} --copy-bytes {args.copy_bytes}"
    command += f" --dir {args.dir}" if args.dir else ""
    command += f" --apart {args.apart}" if args.apart else ""
    parts = [f"Machine: {machine}. Command: `{command}`. {PROBES_PER_S} puts due a second, beside {LOAD_PER_S} others."]
    if windows:
        parts.append(table_of_changes(windows))
    if copied:
        parts.append(table_of_copies(copied, args.copy_bytes))
    text = "\n\n".join(parts) + "\n"
    print(text)
    if args.out:
        args.out.write_text(text)


if __name__ == "__main__":
    main()
