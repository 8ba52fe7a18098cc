"""What a run prints. A reader may be given only its end, so the failures come last, just before the counts."""

from __future__ import annotations

import collections
import re
from collections.abc import Collection, Iterator, Mapping

import outcomes
from inputs import WHOLE
from outcomes import Outcome
from selection import Plan
from steps import SUITES, suite_of

SLOWEST_TESTS = 30
SLOWEST_PROGRAMS = 10
LOG_LINES_SHOWN = 40
LINE_LENGTH_MAX = 400
FIGURE = re.compile(r"longest|from start|seed|\d+ operations|put|get|cas|range|mixed|watch|the program has")


def of_step(outcome: Outcome) -> list[str]:
    """Printed when the step ends."""
    if outcome.failed:
        shown = [*outcome.lines[-LOG_LINES_SHOWN:], *outcomes.failures(outcome.lines), f"the whole log is {outcome.log}"]
    else:
        shown = [line for line in outcome.lines if FIGURE.match(line)][-8:]
    return [*(f"    | {line[:LINE_LENGTH_MAX]}" for line in shown), row_of(outcome)]


def of_run(done: Collection[Outcome], plan: Plan, left_out: Mapping[str, str], wall_s: float) -> Iterator[str]:
    yield from section("Skipped or tried again:", [f"{one.log.stem}: {line}"[:240] for one in done for line in outcomes.skips(one.lines)])
    yield from slowest(done)
    yield from section("Steps, of which some ran side by side. A suite of pytest has the sum of its tests:", list(rows(done)))
    yield from section("Not run:", list(not_run(plan, left_out)))
    failed = [one for one in done if one.failed]
    for one in failed:
        yield from (f"{one.log.stem}: {line[:LINE_LENGTH_MAX]}" for line in outcomes.failures(one.lines))
    if failed:
        yield f"failed: {' '.join(one.log.stem for one in failed)} (the logs are in {failed[0].log.parent})"
    yield f"took {minutes(wall_s)}, and {minutes(sum(one.cpu_s for one in done))} of CPU time"
    yield counts(sum(one.passed for one in done), sum(one.failed for one in done), sum(one.skipped for one in done))


def slowest(done: Collection[Outcome]) -> Iterator[str]:
    tests = sorted((test for one in done for test in one.tests), key=lambda test: -test.wall_s)[:SLOWEST_TESTS]
    yield from section("The slowest end-to-end tests:", [f"{test.wall_s:6.1f} s {test.cpu_s:6.1f} s CPU   {test.name:.200}" for test in tests])
    programs = [(seconds, f"{one.log.stem}: {name}") for one in done for seconds, name in outcomes.rust_programs(one.lines)]
    lines = [f"{seconds:6.1f} s   {name:.400}" for seconds, name in sorted(programs, reverse=True)[:SLOWEST_PROGRAMS]]
    yield from section("The slowest programs of Rust tests:", lines)


def rows(done: Collection[Outcome]) -> Iterator[str]:
    for one in done:
        yield row_of(one)
        for suite in SUITES if one.log.stem == "pytest" else ():
            if tests := [test for test in one.tests if suite_of(test.name) is suite]:
                seen = collections.Counter(test.outcome for test in tests)
                told = counts(seen["passed"], seen["failed"], seen["skipped"])
                yield row(f"  {suite.name}", sum(test.wall_s for test in tests), sum(test.cpu_s for test in tests), told)


def not_run(plan: Plan, left_out: Mapping[str, str]) -> Iterator[str]:
    unchanged = []
    for step, parts in plan.unchanged.items():
        if parts and (step not in plan.chosen or parts == [WHOLE]):
            unchanged.append(step)
        elif parts:
            unchanged.append(f"{step} ({by_suite(parts) if step == 'pytest' else ' '.join(part.removeprefix('quorate-') for part in parts)})")
    if unchanged:
        yield f"passed here before on the same inputs, and `.ci/run all` runs them: {', '.join(unchanged)}"
    if plan.postponed:
        yield f"`quick` has no time for them, and `.ci/run` runs them: {by_suite(plan.postponed)}"
    yield from (f"{step}: {why}" for step, why in left_out.items())


def by_suite(files: Collection[str]) -> str:
    suites = collections.Counter(suite_of(file).name for file in files)
    return "files of " + ", ".join(f"{name}: {count}" for name, count in sorted(suites.items()))


def section(title: str, lines: list[str]) -> list[str]:
    return [title, *(f"    {line}" for line in lines)] if lines else []


def row_of(outcome: Outcome) -> str:
    return row(outcome.log.stem, outcome.wall_s, outcome.cpu_s, counts(outcome.passed, outcome.failed, outcome.skipped))


def row(name: str, wall_s: float, cpu_s: float, told: str) -> str:
    return f"{name:<16} {wall_s:5.0f} s {cpu_s:5.0f} s CPU   {told}"


def counts(passed: int, failed: int, skipped: int) -> str:
    return f"{passed} passed, {failed} failed, {skipped} skipped"


def minutes(seconds: float) -> str:
    return f"{seconds // 60:.0f} min {int(seconds % 60)} s"
