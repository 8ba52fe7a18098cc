#!/usr/bin/env python3
"""How fast workflows run, and what sleeping and long executions cost. Needs wrk, PostgreSQL, and boto3 and psycopg2 for Python."""

from __future__ import annotations

import argparse
import json
import pathlib
import re
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator

sys.path[:0] = [str(pathlib.Path(__file__).resolve().parents[2] / folder) for folder in ("bench", "tests")]
from common import cpu_seconds, percentile, say, short, table
from rig import Cluster, until, workspace
from workflows.databases import ACCOUNTS, Database, by_commit, settings
from workflows.states import ARN, StepFunctions, loop, sequence, task

ARGS = argparse.Namespace()
Rows = Iterator[tuple[str, str]]


def start_many(cluster: Cluster, machine: str, seconds: float, operation: str = "StartExecution", clients: int = 64) -> float:
    """Starts executions through all nodes, each with two random accounts as its input. Returns how many a second."""
    body = json.dumps({"stateMachineArn": machine, "input": '{"from": %d, "to": %d}'})
    script = cluster.folder / "load.lua"
    script.write_text(f"""function request()
        local body = string.format([==[{body}]==], math.random({ACCOUNTS}), math.random({ACCOUNTS}))
        return wrk.format("POST", "/", {{["X-Amz-Target"] = "AWSStepFunctions.{operation}"}}, body)
    end""")
    flags = ["-t1", f"-c{clients // len(cluster)}", f"-d{seconds:.0f}s", "--timeout=30s", f"--script={script}"]
    loads = [subprocess.Popen(["wrk", *flags, f"http://{endpoint}"], stdout=subprocess.PIPE, text=True) for endpoint in cluster.addresses]
    reports = [load.communicate()[0] for load in loads]
    assert not any("Non-2xx" in report or "Socket errors" in report for report in reports), reports
    return sum(float(re.findall(r"Requests/sec: +(\S+)", report)[0]) for report in reports)


def resident_mib(cluster: Cluster) -> int:
    return int(re.findall(r"VmRSS:\s+(\d+)", pathlib.Path(f"/proc/{cluster[0].pid}/status").read_text())[0]) >> 10


def passes(cluster: Cluster) -> Rows:
    api = StepFunctions(cluster.up())
    machine = api.create("passes", sequence(*[{"Type": "Pass"}] * 10))
    before = cpu_seconds(cluster)
    rate = start_many(cluster, machine, ARGS.seconds)
    cpu_us = (cpu_seconds(cluster) - before) * 1e6 / (rate * ARGS.seconds)
    yield f"ten Pass states, {len(cluster)} node(s)", f"{short(rate)} executions and {short(10 * rate)} transitions a second; {cpu_us:.0f} us of CPU each"


def round_trip(cluster: Cluster) -> Rows:
    api = StepFunctions(cluster.up())
    api.begin(api.create("trips", loop(task("trip")), "trip"), "one")
    times = []
    for _ in range(3_000):
        began = time.perf_counter()
        token = api.call("GetActivityTask", activityArn=f"{ARN}:activity:trip")["taskToken"]
        api.call("SendTaskSuccess", taskToken=token, output="{}")
        times.append((time.perf_counter() - began) * 1e3)
    yield "activity round trip, one worker in Python", f"p50 {short(statistics.median(times))} ms, p99 {short(percentile(times, 0.99))} ms"


def sleepers(cluster: Cluster) -> Rows:
    api = StepFunctions(cluster.up())
    machine, count = api.create("sleeper", sequence({"Type": "Wait", "Seconds": 86_400})), 0.0
    while count < ARGS.sleepers:
        count += 2 * start_many(cluster, machine, 2)
    timer, late = api.create("timer", sequence({"Type": "Wait", "Seconds": 2})), []
    for execution in [time.sleep(0.005) or api.begin(timer, str(at)) for at in range(300)]:
        ended = api.ended(execution)
        late.append((ended["stopDate"] - ended["startDate"] - 2) * 1e3)
    yield f"{count:,.0f} sleeping executions", f"{resident_mib(cluster)} MiB; other timers are {short(percentile(late, 0.99))} ms late at p99"


def long_history(cluster: Cluster) -> Rows:
    api = StepFunctions(cluster.up())
    count = {"Type": "Pass", "Parameters": {"n.$": "States.MathAdd($.n, 1)"}, "Next": "Again"}
    again = {"Type": "Choice", "Choices": [{"Variable": "$.n", "NumericLessThan": 250_000, "Next": "Count"}], "Default": "End"}
    machine = api.create("long", {"StartAt": "Count", "States": {"Count": count, "Again": again, "End": {"Type": "Succeed"}}})
    execution, memory = api.begin(machine, "one", {"n": 0}), []

    def has_ended() -> bool:
        memory.append(resident_mib(cluster))
        return api.call("DescribeExecution", executionArn=execution)["status"] != "RUNNING"

    until("it ends", has_ended, pause_s=0.02)
    ended, last = api.ended(execution), api.call("GetExecutionHistory", executionArn=execution, reverseOrder=True, maxResults=1)["events"][0]
    assert ended["status"] == "SUCCEEDED", ended
    half, whole = max(memory[: len(memory) // 2 + 1]), max(memory)
    yield f"one execution with {last['id']:,} events", f"{short(ended['stopDate'] - ended['startDate'])} s; {half} MiB at half, {whole} MiB at the end"


def commits(cluster: Cluster) -> Rows:
    source, target = (Database(cluster.folder / name) for name in ("source", "target"))
    cluster.configure(settings(source=source.address, target=target.address))
    api = StepFunctions(cluster.up())
    request = {"name": "commit", "definition": json.dumps(by_commit()), "roleArn": "arn:aws:iam::000000000000:role/any", "type": "EXPRESS"}
    machine = api.call("CreateStateMachine", **request)["stateMachineArn"]
    start_many(cluster, machine, 2, "StartSyncExecution", 16)
    before = target.change()
    start_many(cluster, machine, ARGS.seconds, "StartSyncExecution", 16)
    rate = (target.change() - before) / ARGS.seconds
    yield "two-phase commit over two PostgreSQL servers, one execution each", f"{short(rate)} a second"


def main() -> None:
    measurements: list[tuple[Callable[[Cluster], Rows], int]] = [(passes, 1), (passes, 3), (round_trip, 1), (sleepers, 1), (long_history, 1), (commits, 1)]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", default="target/release/quorate")
    parser.add_argument("--only", nargs="+", choices={measure.__name__ for measure, _ in measurements})
    parser.add_argument("--seconds", type=int, default=10, help="of each load")
    parser.add_argument("--sleepers", type=int, default=100_000)
    parser.add_argument("--out", type=pathlib.Path, help="a file for the result")
    parser.parse_args(namespace=ARGS)
    rows: list[tuple[str, str]] = []
    for measure, count in measurements:
        if ARGS.only and measure.__name__ not in ARGS.only:
            continue
        with workspace() as home:
            rows += measure(Cluster(ARGS.binary, home, count))
        print(*rows[-1], sep=": ", file=sys.stderr)
    say(table(["load", "result"], rows), ARGS.out)


if __name__ == "__main__":
    main()
