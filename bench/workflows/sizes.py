#!/usr/bin/env python3
"""What one item of an inline Map costs, early and late, in a Map of 1,000 items and in one of 10,000. Needs boto3."""

from __future__ import annotations

import argparse
import json
import pathlib
import sys
from collections.abc import Iterator

sys.path[:0] = [str(pathlib.Path(__file__).resolve().parents[2] / folder) for folder in ("bench", "tests")]
from common import cpu_seconds, say, short, table
from rig import Cluster, workspace
from workflows.states import ARN, StepFunctions, sequence, task


def written_bytes(cluster: Cluster) -> int:
    """What all nodes have written, to files and to sockets."""
    rows = (row for node in cluster for row in pathlib.Path(f"/proc/{node.pid}/io").read_text().splitlines())
    return sum(int(row.split()[1]) for row in rows if row.startswith("wchar"))


def measure(cluster: Cluster, count: int, concurrency: int) -> Iterator[tuple[str, ...]]:
    """Does all items, and measures each half. A task is claimed at one node, and answered at the next."""
    api = StepFunctions(cluster.up())
    processor = {"StartAt": "Work", "States": {"Work": task("work", End=True)}}
    selector = {"n.$": "$$.Map.Item.Value", "by.$": "$.by"}
    state = {"Type": "Map", "ItemsPath": "$.items", "ItemSelector": selector, "MaxConcurrency": concurrency, "ItemProcessor": processor}
    items = list(range(count))
    execution = api.begin(api.create("map", sequence(state), "work"), "one", {"items": items, "by": "me"})
    clients = [api.boto3(at) for at in range(len(cluster))]
    for name, half in (("first", items[: count // 2]), ("second", items[count // 2 :])):
        bytes_before, seconds_before = written_bytes(cluster), cpu_seconds(cluster)
        for at in half:
            claimed = clients[at % len(clients)].get_activity_task(activityArn=f"{ARN}:activity:work")
            output = json.dumps(json.loads(claimed["input"])["n"])
            clients[(at + 1) % len(clients)].send_task_success(taskToken=claimed["taskToken"], output=output)
        kilobytes = (written_bytes(cluster) - bytes_before) / 1e3 / len(half)
        millis = (cpu_seconds(cluster) - seconds_before) * 1e3 / len(half)
        yield str(len(cluster)), str(concurrency), f"{count:,}", name, short(kilobytes), short(millis)
    assert json.loads(api.ended(execution)["output"]) == items


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", default="target/release/quorate")
    parser.add_argument("--items", type=int, nargs="+", default=[1_000, 10_000])
    parser.add_argument("--nodes", type=int, nargs="+", default=[1, 3])
    parser.add_argument("--concurrency", type=int, default=1, help="the Map's MaxConcurrency")
    parser.add_argument("--out", type=pathlib.Path, help="a file for the result")
    args = parser.parse_args()
    rows: list[tuple[str, ...]] = []
    for nodes in args.nodes:
        for count in args.items:
            with workspace() as home:
                rows += measure(Cluster(args.binary, home, nodes), count, args.concurrency)
    say(table(["nodes", "at once", "items", "half", "kB written for an item", "ms of CPU for an item"], rows), args.out)


if __name__ == "__main__":
    main()
