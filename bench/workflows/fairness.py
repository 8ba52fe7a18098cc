#!/usr/bin/env python3
"""The latency of one machine, alone and while another has many tasks that wait for slow functions. The aim is at most twice. Needs boto3."""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import json
import multiprocessing
import pathlib
import re
import signal
import socket
import statistics
import sys
import time
from concurrent.futures import ThreadPoolExecutor

sys.path[:0] = [str(pathlib.Path(__file__).resolve().parents[2] / folder) for folder in ("bench", "tests")]
from common import ROOT, say, short, table
from rig import HOST, Cluster, workspace
from workflows.states import StepFunctions, sequence, task

SLOW_S = 10


async def function(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with contextlib.closing(writer), contextlib.suppress(OSError, EOFError):
        while head := await reader.readuntil(b"\r\n\r\n"):
            await reader.readexactly(int(re.findall(rb"(?i)content-length: *(\d+)", head)[0]))
            await asyncio.sleep(SLOW_S if b"/slow/" in head else 0)
            writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")


def serve_functions(listener: socket.socket) -> None:
    """In a process of its own and without threads, or else the client would wait for Python's lock whenever slow calls end."""

    async def serve() -> None:
        server = await asyncio.start_server(function, sock=listener, backlog=1024)
        await server.serve_forever()

    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    asyncio.run(serve())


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
    listener = socket.create_server((HOST, 0))
    multiprocessing.Process(target=serve_functions, args=(listener,), daemon=True).start()
    settings = f'[workflows]\nlambda_endpoint = "http://{HOST}:{listener.getsockname()[1]}"\n'
    with workspace() as home, StepFunctions(Cluster(args.binary, home, settings=settings).up()) as api:
        slow, quick = (api.create(name, sequence(task("lambda:invoke", Parameters={"FunctionName": name}))) for name in ("slow", "quick"))
        alone = latencies_ms(api, quick, "alone", args.seconds)
        with ThreadPoolExecutor(16) as pool:
            list(pool.map(lambda number: api.begin(slow, str(number)), range(args.tasks)))
        beside = latencies_ms(api, quick, "beside", args.seconds)
    rows = [[name, short(first), short(second), short(second / first)] for name, first, second in zip(("median", "p99"), alone, beside)]
    say(table(["latency", "ms alone", f"beside {args.tasks:,} slow tasks", "times as long"], rows))


if __name__ == "__main__":
    main()
