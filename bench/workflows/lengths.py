#!/usr/bin/env python3
"""What one step of a workflow that is code costs, in executions of 10,000 and of 100,000 steps, and what their replay costs.

One node, and one worker in Python. Each step has an undo. After its last step the workflow waits for a signal, which it gets after its worker was replaced.
"""

from __future__ import annotations

import argparse
import pathlib
import sys
import time

ROOT = pathlib.Path(__file__).resolve().parents[2]
sys.path[:0] = [str(ROOT / folder) for folder in ("bench", "tests", "clients/python")]
import quorate
from common import cpu_seconds, say, short, table
from rig import Cluster, Process, until, workspace
from sizes import written_bytes

WORKER = """
import quorate
app = quorate.App(build="one")

@app.step
def add_one(number: int) -> int:
    return number + 1

@app.step
def take_back(number: int) -> None:
    pass

@app.workflow
async def count(ctx: quorate.Context, steps: int) -> int:
    number = 0
    for _ in range(steps):
        number = await ctx.step(add_one, number, undo=take_back)
    ctx.show(number)
    await ctx.signal("end")
    return number

app.run()
"""


def measure(binary: str, home: pathlib.Path, steps: int) -> tuple[str, ...]:
    """A row of the table."""
    cluster = Cluster(binary, home, 1).up()
    client, worker = quorate.Client(cluster.endpoints), Process(home / "worker.log")

    def start_worker() -> None:
        worker.kill()
        worker.spawn(sys.executable, "-c", WORKER, environment={"QUORATE_ENDPOINTS": cluster.endpoints, "PYTHONPATH": str(ROOT / "clients/python")})

    start_worker()
    until("the workflow is registered", lambda: cluster[0].request("GET /v1/workflows/count").status == 200)
    bytes_before, seconds_before, began = written_bytes(cluster), cpu_seconds(cluster), time.monotonic()
    handle = client.start("count", steps)
    until("all steps are done", handle.state, steps, pause_s=0.1)
    costs = (time.monotonic() - began) * 1e3, (cpu_seconds(cluster) - seconds_before) * 1e3, (written_bytes(cluster) - bytes_before) / 1e3
    start_worker()
    began = time.monotonic()
    handle.signal("end")
    assert handle.result() == steps
    return f"{steps:,}", *(short(cost / steps) for cost in costs), short(time.monotonic() - began)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", default="target/release/quorate")
    parser.add_argument("--steps", type=int, nargs="+", default=[10_000, 100_000])
    parser.add_argument("--out", type=pathlib.Path, help="a file for the result")
    args = parser.parse_args()
    rows = []
    for steps in args.steps:
        with workspace() as home:
            rows.append(measure(args.binary, home, steps))
    say(table(["steps", "ms for a step", "ms of the node's CPU for a step", "kB written for a step", "s for a replay"], rows), args.out)


if __name__ == "__main__":
    main()
