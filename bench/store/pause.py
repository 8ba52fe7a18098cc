"""Whether clients notice a killed node, for registers on quorums, a chain and etcd.

Three nodes of each system. 500 puts are due a second, each sent when it is due, at the two nodes that survive; after 5 s the third is
killed (SIGKILL). For Quorate each node has its turn; for etcd it is always the leader, since only its loss stalls writes.

A gap is the longest time in which one of the survivors owed an answer and gave none, in the 2.5 s after the kill. It is compared with the
p99 of the puts before the kill in the same round, and so is the longest gap of the 2.5 s before: what the machine does without any kill.
The plot shows the round whose gap is the median.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import pathlib
import signal
import time
from collections.abc import Iterator

from common import Cluster, create_keyspace, etcd_leader, percentile, settle, spread, table
from plot import plot
from probe import Put, longest_gap, probe
from rig import Node
from shared import Figures, rounds, running, spreads, survivors, total

RATE = 500
BEFORE_S, SPAN_S = 5, 2.5
#: The time of a kill, and all puts around it.
Kill = tuple[float, list[Put]]


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--kinds", nargs="+", choices=["chain", "quorum", "consensus", "gossip", "etcd"], default=["quorum", "chain", "etcd"])
    parser.add_argument("--stop", action="store_true", help="stop nodes (SIGSTOP) instead of killing them: no processor is busy with their end")
    parser.add_argument("--plot", type=pathlib.Path, help="a file for the plot")


def run(args: argparse.Namespace) -> Iterator[str]:
    kills: dict[str, list[Kill]] = {kind: [] for kind in args.kinds}
    systems = {kind: "etcd" if kind == "etcd" else "quorate" for kind in kills}
    with contextlib.ExitStack() as stack:
        clusters = {system: stack.enter_context(running(args, system)) for system in set(systems.values())}
        for kind in kills:
            if kind != "etcd":
                create_keyspace(clusters["quorate"], kind, kind)
        for number in rounds(args.rounds):
            for kind, its in kills.items():
                cluster = clusters[systems[kind]]
                victim = cluster[etcd_leader(cluster) if kind == "etcd" else number % len(cluster)]
                its.append(kill_one(cluster, victim, f"/{kind}/", signal.SIGSTOP if args.stop else signal.SIGKILL))
    rows = []
    for kind, its in kills.items():
        results = [figures(*kill) for kill in its]
        ratios = [spread([one[name] / one["p99"] for one in results]) for name in ("gap", "before")]
        rows.append([kind, *spreads(results, "p99", "gap"), *ratios, *spreads(results, "longest"), total(results, "failed")])
    yield f"{RATE} puts due a second; rounds: {args.rounds}."
    yield table(["", "p99 before ms", "longest gap after ms", "of that p99", "the same without a kill", "longest put after ms", "failed"], rows)
    if args.plot:
        args.plot.write_text(plot([panel(kind, its) for kind, its in kills.items()]))


def kill_one(cluster: Cluster, victim: Node, prefix: str, how: signal.Signals) -> Kill:
    async def watched() -> Kill:
        puts = asyncio.create_task(probe(survivors(cluster, victim), prefix, RATE, BEFORE_S + SPAN_S))
        await asyncio.sleep(BEFORE_S)
        killed = time.monotonic()
        await asyncio.to_thread(victim.signal, how)
        return killed, await puts

    kill = asyncio.run(watched())
    victim.kill()
    victim.start()
    settle(cluster)
    return kill


def figures(killed: float, puts: list[Put]) -> Figures:
    """The figures of one round, in milliseconds."""
    # The first second opens connections.
    calm = [put.answered - put.sent for put in puts if put.done and killed - BEFORE_S + 1 < put.sent < killed - 0.1]
    after = [put.answered - put.sent for put in puts if put.done and put.answered > killed]
    p99 = percentile(calm, 0.99) * 1e3
    before, gap = (longest_gap(puts, begins, begins + SPAN_S) * 1e3 for begins in (killed - SPAN_S, killed))
    return {"p99": p99, "before": before, "gap": gap, "longest": max(after, default=0) * 1e3,
            "failed": sum(not put.done for put in puts)}


def panel(kind: str, kills: list[Kill]) -> tuple[str, list[tuple[float, float | None]]]:
    killed, puts = sorted(kills, key=lambda kill: figures(*kill)["gap"])[len(kills) // 2]
    took = [(put.sent - killed, (put.answered - put.sent) * 1e3 if put.done else None) for put in puts]
    return f"{kind}: the longest put of each 10 ms; a node is killed at 0 s", took
