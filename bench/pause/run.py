#!/usr/bin/env python3
"""Measures whether clients notice a killed node, for registers on quorums, a chain and etcd. Makes a Markdown table and a plot.

    bench/pause/run.py --plot bench/pause/pause.svg     nine rounds
    bench/pause/run.py --rounds 1 --kinds quorum        to check the rig
    bench/pause/run.py --stop                           the node falls silent (SIGSTOP) instead of dying

Three nodes of each system. 500 puts are due a second, each sent when it is due, at the two nodes that survive; after 5 s the third is
killed (SIGKILL). For Quorate each node has its turn; for etcd it is always the leader, since only its loss stalls writes.

A gap is the longest time in which one of the survivors owed an answer and gave none, in the 2.5 s after the kill. It is compared with the
p99 of the puts before the kill in the same round, and so is the longest gap of the 2.5 s before: what the machine does without any kill.
The plot shows the round whose gap is the median.
"""

import argparse
import asyncio
import pathlib
import signal
import sys
import tempfile
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from common import Cluster, create_keyspace, etcd_leader, new_cluster, percentile, say, settle, spread, table
from plot import plot
from probe import Put, longest_gap, probe

RATE = 500
BEFORE_S, SPAN_S = 5, 2.5


def kill_one(cluster: Cluster, victim: int, prefix: str, stop: bool) -> tuple[float, list[Put]]:
    """Kills or stops a node under load. Returns the time of the kill, and all puts."""
    survivors = [cluster[node].address for node in range(len(cluster)) if node != victim]

    async def watched() -> tuple[float, list[Put]]:
        running = asyncio.create_task(probe(survivors, prefix, RATE, BEFORE_S + SPAN_S))
        await asyncio.sleep(BEFORE_S)
        killed = time.monotonic()
        await asyncio.to_thread(cluster[victim].signal, signal.SIGSTOP if stop else signal.SIGKILL)
        return killed, await running

    killed, puts = asyncio.run(watched())
    cluster[victim].kill()
    cluster[victim].start()
    settle(cluster)
    return killed, puts


def figures(killed: float, puts: list[Put]) -> dict[str, float]:
    """The figures of one round, in milliseconds."""
    # The first second opens connections.
    calm = [put.answered - put.sent for put in puts if put.done and killed - BEFORE_S + 1 < put.sent < killed - 0.1]
    after = [put.answered - put.sent for put in puts if put.done and put.answered > killed]
    p99 = percentile(calm, 0.99) * 1e3
    before, gap = (longest_gap(puts, begins, begins + SPAN_S) * 1e3 for begins in (killed - SPAN_S, killed))
    return {"p99": p99, "before": before, "gap": gap, "longest": max(after, default=0) * 1e3,
            "failed": sum(not put.done for put in puts)}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--kinds", type=lambda words: words.split(","), default=["quorum", "chain", "etcd"],
                        help="of `chain`, `quorum`, `consensus`, `gossip` and `etcd`, separated by commas")
    parser.add_argument("--stop", action="store_true", help="stop nodes instead of killing them: no processor is busy with their end")
    parser.add_argument("--binary", default="target/release/quorate")
    parser.add_argument("--dir", help="where the nodes keep their files; by default a temporary folder")
    parser.add_argument("--plot", type=pathlib.Path, help="a file for the plot")
    parser.add_argument("--out", type=pathlib.Path, help="a file for the table, besides the terminal")
    args = parser.parse_args()
    if unknown := set(args.kinds) - {"chain", "quorum", "consensus", "gossip", "etcd"}:
        parser.error(f"no kind {', '.join(sorted(unknown))}: see --help")
    rounds = {kind: [] for kind in args.kinds}
    with tempfile.TemporaryDirectory(prefix="pause-", dir=args.dir) as home:
        ours = Cluster(args.binary, pathlib.Path(home) / "ours")
        etcd = new_cluster("etcd", pathlib.Path(home) / "etcd") if "etcd" in args.kinds else None
        used = [cluster for cluster, is_used in ((ours, set(args.kinds) - {"etcd"}), (etcd, "etcd" in args.kinds)) if is_used]
        try:
            for cluster in used:
                cluster.up()
                settle(cluster)
            for kind in args.kinds:
                if kind != "etcd":
                    create_keyspace(ours, kind, kind)
            for number in range(args.rounds):
                for kind, results in rounds.items():
                    cluster = etcd if kind == "etcd" else ours
                    victim = etcd_leader(etcd) if kind == "etcd" else number % len(ours)
                    killed, puts = kill_one(cluster, victim, f"/{kind}/", args.stop)
                    results.append((figures(killed, puts), killed, puts))
                    seen = ", ".join(f"{name} {value:.0f}" for name, value in results[-1][0].items())
                    print(f"round {number + 1} of {args.rounds}: {kind}: {seen}", file=sys.stderr)
        finally:
            for cluster in used:
                cluster.down()
    rows = []
    for kind, results in rounds.items():
        columns = {name: [one[name] for one, _, _ in results] for name in results[0][0]}
        ratios = [[one[name] / one["p99"] for one, _, _ in results] for name in ("before", "gap")]
        rows.append([kind, spread(columns["p99"]), spread(columns["gap"]), spread(ratios[1]), spread(ratios[0]),
                     spread(columns["longest"]), sum(columns["failed"])])
    heads = ["", "p99 before ms", "longest gap after ms", "of that p99", "the same without a kill", "longest put after ms", "failed"]
    say(f"{RATE} puts due a second; rounds: {args.rounds}.\n\n{table(heads, rows)}", args.out)
    if args.plot:
        panels = []
        for kind, results in rounds.items():
            _, killed, puts = sorted(results, key=lambda one: one[0]["gap"])[len(results) // 2]
            took = [(put.sent - killed, (put.answered - put.sent) * 1e3 if put.done else None) for put in puts]
            panels.append((f"{kind}: the longest put of each 10 ms; a node is killed at 0 s", took))
        args.plot.write_text(plot(panels))


if __name__ == "__main__":
    main()
