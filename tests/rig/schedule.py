"""A plugin for pytest that measures each test, and starts the longest ones first, so that no worker idles at the end of a run.

| order | tests                                                   | why                                                              |
|-------|---------------------------------------------------------|------------------------------------------------------------------|
| 1     | the ordinary ones, longest first                        | the short ones fill the gaps                                     |
| 2     | files that share `module_folder` and have a `quiet` one | they keep their order, and only short tests are left to wait for |
| 3     | the other `quiet` ones, in one worker                   | each needs the machine alone                                     |

The durations are those of earlier runs. Until a test has run, tests/durations.json stands in, which has only the slow ones.
"""

from __future__ import annotations

import collections
import json
import os
from collections.abc import Generator
from pathlib import Path
from typing import Any

import pytest

from .programs import CACHE, ROOT, locked

SEED = ROOT / "tests/durations.json"
MEASURED = CACHE / "durations.json"
UNKNOWN_TEST_S = 1.0
#: Shorter tests stay in the order of their files, so that a fixture of a module is not set up again for each of them.
SORTED_FROM_S = 3.0
QUIET_GROUP = "quiet"
cpu_s_before = 0.0


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--outcomes", type=Path, metavar="PATH", help="writes the outcome, the wall time and the CPU time of each test there, as JSON")


def pytest_configure(config: pytest.Config) -> None:
    if not hasattr(config, "workerinput") and not config.option.collectonly and not config.option.setuponly:
        config.pluginmanager.register(Recorder())


@pytest.hookimpl(trylast=True)  # after other plugins have deselected tests and made their groups
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if hasattr(config, "workerinput"):
        items[:] = in_order(items, config.workerinput["durations"])


def in_order(items: list[pytest.Item], durations: dict[str, float]) -> list[pytest.Item]:
    groups = collections.defaultdict(list)
    for item in items:
        if item.get_closest_marker("quiet") and not item.get_closest_marker("xdist_group"):
            item.add_marker(pytest.mark.xdist_group(QUIET_GROUP))
        mark = item.get_closest_marker("xdist_group")
        groups[mark.args[0] if mark else item.nodeid].append(item)

    def rank(name: str) -> tuple[bool, bool, float]:
        seconds = sum(durations.get(item.nodeid, UNKNOWN_TEST_S) for item in groups[name])
        has_quiet = any(item.get_closest_marker("quiet") for item in groups[name])
        return name == QUIET_GROUP, has_quiet, -seconds if seconds >= SORTED_FROM_S else 0

    return [item for name in sorted(groups, key=rank) for item in groups[name]]


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Adds the CPU time since the last report. That of a program counts when the program has ended."""
    global cpu_s_before
    report = yield
    cpu_s = sum(os.times()[:4])
    report.cpu_s, cpu_s_before = cpu_s - cpu_s_before, cpu_s
    return report


def pytest_collection_finish() -> None:
    global cpu_s_before
    cpu_s_before = sum(os.times()[:4])


class Recorder:
    """Collects the reports of all workers."""

    def __init__(self) -> None:
        #: Read once: all workers must find the same order, also while another run writes the file.
        self.durations = {**read(SEED), **read(MEASURED)}
        self.tests: dict[str, dict[str, Any]] = {}
        self.finished: set[str] = set()
        self.are_all_collected = True

    @pytest.hookimpl(optionalhook=True)
    def pytest_configure_node(self, node: Any) -> None:
        node.workerinput["durations"] = self.durations

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        self.are_all_collected &= not report.failed

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        test = self.tests.setdefault(report.nodeid, {"outcome": "passed", "wall_s": 0.0, "cpu_s": 0.0})
        test["wall_s"] += report.duration
        test["cpu_s"] += getattr(report, "cpu_s", 0.0)  # the report of a crashed worker has none
        if not report.passed and test["outcome"] != "failed":
            test["outcome"] = report.outcome
        if report.when == "teardown":
            self.finished.add(report.nodeid)

    def pytest_sessionfinish(self, session: pytest.Session, exitstatus: int) -> None:
        passed = {name: round(test["wall_s"], 2) for name, test in self.tests.items() if test["outcome"] == "passed" and name in self.finished}
        with locked("durations"):
            draft = MEASURED.with_suffix(".draft")
            draft.write_text(json.dumps({**read(MEASURED), **passed}))
            draft.replace(MEASURED)
        if path := session.config.getoption("outcomes"):
            has_ended = exitstatus in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED)
            is_complete = has_ended and self.are_all_collected and len(self.finished) == session.testscollected
            path.write_text(json.dumps({"is_complete": is_complete, "tests": self.tests}))


def read(path: Path) -> dict[str, float]:
    try:
        return json.loads(path.read_text())
    except (OSError, ValueError):
        return {}
