"""What planned changes of members cost the clients.

A put is due each millisecond, beside a load that keeps the nodes busy; both go to the members that stay. The longest of the
puts, from when it was due, is the stall; right before each change the same is measured in a window without a change. A put that was
refused or not answered in 10 s has failed. The changes: a chain of 1 grows to 3 and 5 and shrinks to 3, another member
becomes its head, and one is replaced by a new node.

Then the store is filled, and what the nodes write at full load is measured before and while a node receives a copy. With `--apart` that
node has a disk of its own, as it would on another machine.
"""

from __future__ import annotations

import argparse
import collections
import contextlib
import os
import pathlib
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from typing import Any

from common import Cluster, failed, load, result, short, spread, table
from rig import RefusedError, until
from shared import Figures, chain, column, due_puts, median, members, prepared, rounds, total

NODES = 5
#: Of the probes, and of the load beside them: enough to keep the nodes busy, while a small machine still has room for the probes.
PUTS_PER_S = 1000
WINDOW_S = 4
CHANGE_AFTER_S = 1
SETTLE_WAIT_S = 120
VALUE_BYTES = 16_384
COPY_WINDOW_S = 2
CALM_BYTES_PER_S = 1 << 20
# Long enough for the nodes to write and merge checkpoints, as they do during a copy.
LOADED_WINDOWS = 10
STALL_HEADS = ["longest put, median ms", "worst ms", "p99, median ms"]


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rounds", type=int, default=9, help="how often each change is made")
    parser.add_argument("--copies", type=int, default=5, help="how often a full node is copied to")
    parser.add_argument("--copy-bytes", type=int, default=1 << 30, help="how much there is to copy")
    parser.add_argument("--apart", help="where the node that is copied to keeps its files, on a disk of its own")


def run(args: argparse.Namespace) -> Iterator[str]:
    befores, withs = collections.defaultdict(list), collections.defaultdict(list)
    for _ in rounds(args.rounds):
        with prepared(args, count=NODES, founders=1) as cluster:
            for name, asked, change in changes(cluster):
                befores[name].append(window(cluster, asked, lambda: None))
                withs[name].append(window(cluster, asked, change))
    if withs:
        rows = [[name, len(its), *stalls(its), short(median(its, "took")), total(its, "failed"), *stalls(befores[name])] for name, its in withs.items()]
        yield f"{PUTS_PER_S} puts due a second, beside as many others."
        yield table(["change", "times", *STALL_HEADS, "took, median s", "failed", *(f"right before: {head}" for head in STALL_HEADS)], rows)
    if args.copies:
        copied = list(copies(args))
        costs = spread([100 * (1 - one["during"] / one["before"]) for one in copied], lambda percent: f"{percent:.0f}")
        medians = [short(median(copied, name)) for name in ("before", "during", "longest", "took")]
        heads = ["GiB copied", "times", "puts/s before", "puts/s while copying", "longest put ms", "took s", "cost %", "failed"]
        yield table(heads, [[short(args.copy_bytes / (1 << 30)), len(copied), *medians, costs, total(copied, "failed")]])


def stalls(results: list[Figures]) -> list[str]:
    return [f"{ms:.1f}" for ms in (median(results, "longest"), max(column(results, "longest")), median(results, "p99"))]


def whole(cluster: Cluster, length: int) -> list[int] | None:
    """The members, head first, if there are `length` members that all agree and serve."""
    try:
        known = members(chain(next(node for node in cluster if node.pid)))
        views = [chain(cluster[member]) for member in known]
    except (RefusedError, LookupError):
        return None
    serve = all(members(view) == known and view["joiner"] is None and view["own"]["serving"] and view["own"]["lease_ms"] > 0 for view in views)
    return known if serve and len(known) == length else None


def settle(cluster: Cluster, length: int) -> list[int]:
    return until(f"{length} members serve", lambda: whole(cluster, length), SETTLE_WAIT_S, pause_s=0.02)


def changes(cluster: Cluster) -> Iterator[tuple[str, list[int], Callable[[], object]]]:
    """All changes, starting with one node. Yields the name of each, the members that stay, and a function that makes it."""

    def change(words: list[object], length: int, is_done: Callable[[list[int]], bool] = bool) -> Callable[[], None]:
        def make() -> None:
            cluster[0].quorate(*words)
            until(f"{words} is done", lambda: is_done(settle(cluster, length)), SETTLE_WAIT_S, pause_s=0.02)

        return make

    cluster.up()
    for node in cluster[1:]:
        node.join()
        node.start()
    for length, then in ((1, 3), (3, 5), (5, 3)):
        # The last members leave, so the first members can take requests throughout.
        yield f"{length} to {then}", settle(cluster, length)[:then], change(["chain", "resize", then], then)
    three = settle(cluster, 3)
    yield "another head", three, change(["chain", "lead", three[1] + 1], 3, lambda now: now[0] == three[1])
    *staying, tail = settle(cluster, 3)
    yield "the tail replaced", staying, change(["node", "remove", tail + 1], 3, lambda now: tail not in now)


def window(cluster: Cluster, asked: list[int], change: Callable[[], object]) -> Figures:
    """Probes the nodes `asked` while `change` runs."""
    endpoints = [cluster[node].address for node in asked]
    loads = [due_puts(cluster.binary, endpoints, PUTS_PER_S, WINDOW_S, "--keys", 1000) for _ in range(2)]
    time.sleep(CHANGE_AFTER_S)
    began = time.monotonic()
    change()
    took = time.monotonic() - began
    if CHANGE_AFTER_S + took > WINDOW_S:
        print(f"a change took {took:.1f} s, longer than the probes", file=sys.stderr)
    probes, beside = map(result, loads)
    latency = probes["latency"]["write"]
    return {"longest": latency["max_ms"], "p99": latency["p99_ms"], "failed": failed(probes) + failed(beside), "took": took}


def copies(args: argparse.Namespace) -> Iterator[Figures]:
    """Fills a store, and lets a fourth node copy it several times."""
    with contextlib.ExitStack() as stack:
        apart = args.apart and stack.enter_context(tempfile.TemporaryDirectory(prefix="bench-", dir=args.apart))
        cluster = stack.enter_context(prepared(args, count=4, founders=3)).up()
        result(load(args.binary, cluster.addresses[:3], "fill", "--keys", args.copy_bytes // VALUE_BYTES, "--value-bytes", VALUE_BYTES))
        if apart:
            cluster[3].data.symlink_to(pathlib.Path(apart).resolve())
        cluster[3].join()
        cluster[3].start()
        for _ in rounds(args.copies):
            yield copy(cluster, SETTLE_WAIT_S * (1 + (args.copy_bytes >> 30)))
            cluster[0].quorate("chain", "resize", 3)


def copy(cluster: Cluster, patience_s: float) -> Figures:
    """Runs full load before and while the fourth node receives a copy."""
    endpoints = [cluster[node].address for node in settle(cluster, 3)]

    def full_load() -> dict[str, Any]:
        return result(load(cluster.binary, endpoints, "put", "--clients", 64, "--connections", 16, "--keys", 1000, "--duration-s", COPY_WINDOW_S))

    calm(cluster)
    before = [full_load() for _ in range(LOADED_WINDOWS)]
    began = time.monotonic()
    cluster[0].quorate("chain", "resize", 4)
    during = [full_load()]
    while not whole(cluster, 4):
        if time.monotonic() - began > patience_s:
            raise TimeoutError(f"the copy takes longer than {patience_s} s")
        during.append(full_load())
    return {
        "before": statistics.mean(column(before, "per_second")),
        "during": statistics.mean(column(during[:-1] or during, "per_second")),  # the last window may have outlasted the copy
        "longest": max(report["latency"]["write"]["max_ms"] for report in during),
        "failed": sum(map(failed, during)),
        "took": time.monotonic() - began,
    }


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
