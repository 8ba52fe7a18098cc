"""Reads what a step has left: its log, and beside it the JSON in which pytest has each test.

It knows the output of `cargo test`, and our own lines `NAME: N passed, N failed, N skipped`, `SKIPPED TEST: why` and `RETRIED TEST: why`.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

TOTALS = (
    re.compile(r"test result: \S+ (\d+) passed; (\d+) failed; (\d+) ignored"),
    re.compile(r"[\w-]+: (\d+) passed, (\d+) failed(?:, (\d+) skipped)?$"),
)

#: What pytest and `cargo test` say about a failure, and how many such lines of a step are shown.
FAILURE = re.compile(r"(FAILED |ERROR |E  |\S+\.py:\d+: |test .* FAILED$|thread .* panicked at )")
FAILURE_LINES_MAX = 24


class Test(NamedTuple):
    name: str
    #: "passed", "failed" or "skipped".
    outcome: str
    wall_s: float
    cpu_s: float


@dataclass
class Outcome:
    log: Path
    lines: list[str]
    wall_s: float
    cpu_s: float
    passed: int
    failed: int
    skipped: int
    #: Only pytest tells these.
    tests: list[Test]
    have_all_tests_run: bool

    def verdicts(self, parts: Iterable[str]) -> dict[str, bool]:
        """Whether each part of the step has passed. One file of tests can pass while another fails."""
        failing = {test.name.partition("::")[0] for test in self.tests if test.outcome == "failed"}
        are_failures_known = self.have_all_tests_run and bool(failing)
        return {part: not self.failed or (are_failures_known and part not in failing) for part in parts}


def read(log: Path, status: int, wall_s: float, cpu_s: float) -> Outcome:
    lines = log.read_text(errors="replace").splitlines()
    passed, failed, skipped = counts(lines)
    # A step without tests is one itself; one that failed without saying which test did, too.
    if passed + failed + skipped == 0 and status == 0:
        passed = 1
    if failed == 0 and status != 0:
        failed = 1
    try:
        told = json.loads(log.with_suffix(".json").read_text())
    except (OSError, ValueError):
        told = {"is_complete": False, "tests": {}}
    tests = [Test(name, **test) for name, test in told["tests"].items()]
    return Outcome(log, lines, wall_s, cpu_s, passed, failed, skipped, tests, told["is_complete"])


def counts(lines: list[str]) -> list[int]:
    totals = [found for line in lines for pattern in TOTALS if (found := pattern.match(line))]
    return [sum(int(found[column] or 0) for found in totals) for column in (1, 2, 3)]


def skips(lines: list[str]) -> list[str]:
    skipped = [f"skipped {found[1]}" for line in lines if (found := re.match(r"SKIPPED (.*)", line) or re.match(r"test (.*) \.\.\. ignored", line))]
    retried = [f"tried again {line.removeprefix('RETRIED ')}" for line in lines if line.startswith("RETRIED ")]
    unnamed = counts(lines)[2] - len(skipped)
    if unnamed > 0:
        skipped.append(f"skipped {unnamed} tests that the log does not name")
    return skipped + retried


def failures(lines: list[str]) -> list[str]:
    telling = [at for at, line in enumerate(lines) if FAILURE.match(line) or (at and "panicked at" in lines[at - 1])]
    shown = list(dict.fromkeys(lines[at] for at in telling)) or lines[-FAILURE_LINES_MAX:]
    half = FAILURE_LINES_MAX // 2
    return shown if len(shown) <= FAILURE_LINES_MAX else shown[:half] + shown[-half:]


def rust_programs(lines: list[str]) -> list[tuple[float, str]]:
    """How long each test program of `cargo test` ran. A stable toolchain does not time single tests, but names those that take over a minute."""
    programs: list[tuple[float, str]] = []
    name = ""
    slow: list[str] = []
    for line in lines:
        if found := re.match(r"\s+Running .*\((\S+)\)$", line):
            name, slow = source_of(Path(found[1])), []
        elif found := re.match(r"\s+(Doc-tests \S+)$", line):
            name, slow = found[1], []
        elif found := re.match(r"test (\S+) has been running for over", line):
            slow.append(found[1])
        elif found := re.match(r"test result: .* finished in ([\d.]+)s", line):
            programs.append((float(found[1]), f"{name} (over a minute: {', '.join(slow)})" if slow else name))
    return programs


def source_of(program: Path) -> str:
    """The first source of a test program. Several programs are called `all`, and only cargo's list of their sources tells them apart."""
    try:
        return program.with_suffix(".d").read_text().split()[1]
    except (OSError, IndexError):
        return program.name
