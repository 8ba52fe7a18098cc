"""Runs steps in their lanes. Each step has a time limit and a log, and the next one runs whatever came out."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterable
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

import outcomes
import summary
from outcomes import Outcome
from selection import Plan
from steps import Lane, Step

HERE = Path(__file__).resolve().parent
#: The exit status of `timeout` at the limit.
TIMED_OUT = 124
#: Linux may share the processor among sessions first, and each node of a test has its own. So the session needs the low priority, too.
IDLE = ["setsid", "sh", "-c", '{ echo 19 >/proc/self/autogroup; } 2>/dev/null; exec chrt --idle 0 "$@"', "idle"]


def in_lanes(steps: Iterable[Step], run: Callable[[Step], None]) -> None:
    lanes = {lane: ThreadPoolExecutor(1) for lane in Lane}
    begun: dict[Lane, list[Future[None]]] = {lane: [] for lane in Lane}
    for step in steps:
        for earlier in (future for lane in step.after for future in begun[lane]):
            earlier.result()
        if step.lane is Lane.MAIN:
            run(step)
        else:
            begun[step.lane].append(lanes[step.lane].submit(run, step))
    for future in (future for futures in begun.values() for future in futures):
        future.result()


class Runner:
    def __init__(self, plan: Plan, target: Path) -> None:
        self.plan, self.target, self.logs = plan, target, target / "ci"
        self.outcomes: dict[str, Outcome] = {}
        #: The steps that did not run, each with the reason.
        self.left_out: dict[str, str] = {}
        #: Guards the output, `processes` and `is_stopped`.
        self.lock = threading.RLock()
        self.processes: set[int] = set()
        self.is_stopped = False

    def run(self, step: Step) -> None:
        if broken := [name for name in step.needs if name not in self.outcomes or self.outcomes[name].failed]:
            self.left_out[step.name] = f"`{broken[0]}` failed"
            return
        if step.lane is Lane.MAIN:
            os.sync()  # what the step before has built must not be written while nodes wait for the disk
        log, began = self.logs / f"{step.name}.log", time.monotonic()
        with self.lock:
            if self.is_stopped:
                self.left_out[step.name] = "the run was interrupted"
                return
            process = self.start(step, log)
            self.processes.add(process.pid)
        _, status, usage = os.wait4(process.pid, 0)
        process.returncode = os.waitstatus_to_exitcode(status)
        if process.returncode == TIMED_OUT:
            with log.open("a") as file:
                print(f"\nFAILED {step.name}: it ran into a time limit; that of the step is {step.limit_s} s", file=file)
        outcome = outcomes.read(log, process.returncode, time.monotonic() - began, usage.ru_utime + usage.ru_stime)
        with self.lock:
            self.processes.remove(process.pid)
            self.outcomes[step.name] = outcome
            print("\n".join(summary.of_step(outcome)))

    def start(self, step: Step, log: Path) -> subprocess.Popen[bytes]:
        environment = {
            **os.environ, "CARGO_TERM_COLOR": "never", "CARGO_INCREMENTAL": "0", "RUST_BACKTRACE": "1",
            "CI_TARGET": str(self.target), "CI_STEP": step.name, "CI_UNCHANGED": " ".join(self.plan.unchanged.get(step.name, [])),
        }
        priority = IDLE if step.lane is Lane.COMPUTING else []
        limit = ["timeout", "--kill-after=10", str(step.limit_s)]
        shell = ["bash", "-c", f'run() {{ exec bash .ci/commands.sh "$@"; }}; {step.command}', step.name, *self.plan.chosen.get(step.name, [])]
        with log.open("wb") as file:
            command = [sys.executable, "-IS", str(HERE / "reaper.py"), *priority, *limit, *shell]
            return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=file, stderr=file, env=environment)

    def stop(self, *_: object) -> None:
        """Ends the steps that run, and lets no other begin."""
        with self.lock:
            self.is_stopped = True
            for pid in self.processes:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGTERM)
