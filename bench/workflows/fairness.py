#!/usr/bin/env python3
"""The latency of one machine, alone and while another has many tasks that wait for slow functions. The aim is at most twice. Needs boto3."""

from __future__ import annotations

import argparse
import json
import pathlib
import statistics
import sys
import time
from concurrent.futures import ThreadPoolExecutor

sys.path[:0] = [str(pathlib.Path(__file__).resolve().parents[2] / folder) for folder in ("bench", "tests")]
from common import ROOT, say, short, table
from rig import Cluster, workspace
from workflows.callee import Callee, Handler
from workflows.states import StepFunctions, sequence, task

SLOW_S = 10


class Functions(Callee):
    request_queue_size = 1024


class Function(Handler):
    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        time.sleep(SLOW_S if "slow" in self.path else 0)
        self.send_response(200)
        self.end_headers()


def latencies_ms(api: StepFunctions, machine: str, label: str, seconds: float) -> list[float]:
    """The median and the 99th percentile of executions that run one after the other."""
    times: list[float] = []
    end = time.monotonic() + seconds
    while (begun := time.monotonic()) < end:
        ended = api.call("Quorate.WaitForExecution", executionArn=api.begin(machine, f"{label}-{len(times)}"), waitMillis=10_000)
        assert ended["status"] == "SUCCEEDED", json.dumps(ended)
        times.append((time.monotonic() - begun) * 1000)
    return [statistics.median(times), statistics.quantiles(times, n=100)[-1]]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", default=str(ROOT / "target/release/quorate"))
    parser.add_argument("--tasks", type=int, default=10_000, help=f"how many wait for a function that takes {SLOW_S} s")
    parser.add_argument("--seconds", type=float, default=2 * SLOW_S, help="for how long each latency is measured")
    args = parser.parse_args()
    with workspace() as home, Functions(Function) as functions, StepFunctions(Cluster(args.binary, home, settings=functions.settings).up()) as api:
        slow, quick = (api.create(name, sequence(task("lambda:invoke", Parameters={"FunctionName": name}))) for name in ("slow", "quick"))
        alone = latencies_ms(api, quick, "alone", args.seconds)
        with ThreadPoolExecutor(16) as pool:
            list(pool.map(lambda number: api.begin(slow, str(number)), range(args.tasks)))
        beside = latencies_ms(api, quick, "beside", args.seconds)
    rows = [[name, short(first), short(second), short(second / first)] for name, first, second in zip(("median", "p99"), alone, beside)]
    say(table(["latency", "ms alone", f"beside {args.tasks:,} slow tasks", "times as long"], rows))


if __name__ == "__main__":
    main()
