"""Runs the checks.

    .ci/run                     each step, except what has passed here before on the same inputs
    .ci/run all                 each step
    .ci/run quick               for daily work: the linters, the tests of the crates, and the end-to-end tests of what changed
    .ci/run fmt proxy           some steps or suites, by name
    .ci/run long                longer proofs, which no landing waits for; .ci/long.tsv says when each last passed
    .ci/run long --within 60m   as many of them as fit, the stalest first

The last line counts what passed and failed: single tests where a step has them, the step itself where not.
The log of each step stays in target/ci until the next run.
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import signal
import subprocess
import sys
import time
import traceback
from pathlib import Path
from typing import Any

import inputs
import rotation
import selection
import summary
from running import Runner, in_lanes
from steps import LONG_STEPS, STEPS, Lane, Step

ROOT = Path(__file__).resolve().parents[1]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve()
PASSED = TARGET / "ci-passed.json"
#: tests/rig/schedule.py writes the first and reads both.
DURATIONS, SEED = TARGET / "tests/durations.json", ROOT / "tests/durations.json"
SEED_FROM_S = 5
LONG_PASSES = ".ci/long.tsv"


def main() -> bool:
    began, arguments = time.monotonic(), parse_arguments()
    if arguments.keep_durations:
        slow = {test: round(seconds) for test, seconds in sorted(read_json(DURATIONS).items()) if seconds >= SEED_FROM_S}
        SEED.write_text(json.dumps(slow, indent=0) + "\n")
        return True
    toolchain = output("rustc", "--version")
    before = selection.digests_of(inputs.read_tree(ROOT), toolchain)
    # A run that decides about a landing trusts no earlier run, even if it is given that run's folder.
    passed = {} if os.environ.get("CI") else read_json(PASSED)
    changed = files_in_work() if "quick" in arguments.names else []
    plan = selection.choose(arguments.names, before, passed, changed, read_json(DURATIONS))
    if arguments.plan:
        print("\n".join([*(" ".join([name, *parts]) for name, parts in plan.chosen.items()), *summary.not_run(plan, {})]))
        return True

    print(f"{len(os.sched_getaffinity(0))} cores, {toolchain}")
    runner = Runner(plan, TARGET)
    shutil.rmtree(runner.logs, ignore_errors=True)
    runner.logs.mkdir(parents=True)
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, runner.stop)
    try:
        in_lanes([step for step in STEPS if step.name in plan.chosen], runner.run)
        verdicts = {name: outcome.verdicts(plan.chosen[name]) for name, outcome in runner.outcomes.items()}
        after = selection.digests_of(inputs.read_tree(ROOT), toolchain)
        PASSED.write_text(json.dumps(selection.remember(read_json(PASSED), verdicts, before, after)))
        run_long_steps(runner, arguments.names, began + arguments.within)
    except Exception:
        runner.stop()
        raise

    done = runner.outcomes.values()
    print("\n".join(summary.of_run(done, plan, runner.left_out, time.monotonic() - began)))
    return not runner.is_stopped and any(one.passed for one in done) and not any(one.failed for one in done)


def parse_arguments() -> argparse.Namespace:
    names = f"names: {' '.join(selection.NAMES)}"
    parser = argparse.ArgumentParser(".ci/run", description=__doc__, epilog=names, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("names", nargs="*", metavar="NAME")
    parser.add_argument("--within", type=rotation.duration_s, default=float("inf"), metavar="TIME", help="begin only long steps that fit, as in 60m")
    parser.add_argument("--plan", action="store_true", help="only say which of the everyday steps would run")
    parser.add_argument("--keep-durations", action="store_true", help="only copy the durations of the slow tests to tests/durations.json")
    arguments = parser.parse_intermixed_args()
    if unknown := set(arguments.names) - set(selection.NAMES):
        parser.error(f"there is no step {', '.join(sorted(unknown))}; the {names}")
    return arguments


def run_long_steps(runner: Runner, names: list[str], deadline: float) -> None:
    wanted = [step for step in LONG_STEPS if "long" in names or step.name in names]
    if not wanted:
        return
    passes = rotation.read(ROOT / LONG_PASSES)
    has_changes = output("git", "status", "--porcelain", "--", ".", f":!{LONG_PASSES}")
    commit = output("git", "rev-parse", "--short=8", "HEAD") + ("+" if has_changes else "")
    due = rotation.due(wanted, passes, deadline - time.monotonic())
    for step in (step for step in wanted if step not in due):
        last = f"last passed at {passes[step.name].commit}" if step.name in passes else "has no recorded pass"
        runner.left_out[step.name] = f"it does not fit in the time that is left, and {last}"

    def run_and_record(step: Step) -> None:
        runner.run(step)
        outcome = runner.outcomes.get(step.name)
        if outcome and outcome.passed and not outcome.failed:
            with runner.lock:
                now = time.strftime("%Y-%m-%dT%H:%MZ", time.gmtime())
                passes[step.name] = rotation.Pass(commit, now, round(outcome.wall_s if step.lane is Lane.MAIN else outcome.cpu_s), outcome.skipped)
                rotation.write(ROOT / LONG_PASSES, passes)

    in_lanes(due, run_and_record)


def files_in_work() -> list[str]:
    """The files with changes that are not committed, or else those of the last commit."""
    uncommitted = output("git", "diff", "--name-only", "HEAD") + "\n" + output("git", "ls-files", "--others", "--exclude-standard")
    return uncommitted.split() or output("git", "show", "--first-parent", "--name-only", "--format=", "HEAD").split()


def output(*command: str) -> str:
    return subprocess.check_output(command, cwd=ROOT, text=True).strip()


def read_json(path: Path) -> Any:
    try:
        return json.loads(path.read_text())
    except (OSError, ValueError):
        return {}


if __name__ == "__main__":
    try:
        sys.exit(not main())
    except (OSError, subprocess.CalledProcessError):
        traceback.print_exc(file=sys.stdout)
        print(f"failed: .ci/run itself\n{summary.counts(0, 1, 0)}")
        sys.exit(1)
