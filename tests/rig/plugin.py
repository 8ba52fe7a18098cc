"""The rig for pytest: options, the marks of pytest.ini, folders, the logs of a failure, and the summary that `.ci/run` reads."""

from __future__ import annotations

import contextlib
import fcntl
import os
import re
import resource
import shutil
import signal
from collections.abc import Generator, Iterator
from pathlib import Path

import pytest

from . import leniency
from .moto import Moto
from .process import processes, workspace
from .programs import TARGET, locked, prebuilt

LONG_WITHIN_S = 3600
LOG_LINES_SHOWN = 12


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--binary", default=TARGET / "release/quorate", help="the program to test (default: target/release/quorate)")
    parser.addoption("--logs", default=TARGET / "tests/logs", help="the folder that gets the logs of each failed test (default: target/tests/logs)")
    parser.addoption("--release", action="append", default=[], metavar="COMMIT=PATH", help="the program of an earlier commit (default: built once)")
    parser.addoption("--seed", type=int, help="for the tests that draw their faults at random")
    parser.addini("lenient", type="linelist", help="patterns for the files whose tests get folders in memory and patient nodes")


def pytest_configure(config: pytest.Config) -> None:
    for given in config.getoption("release"):
        commit, _, path = given.partition("=")
        if not Path(path).is_file():
            raise pytest.UsageError(f"--release={given} names no program: write --release=COMMIT=PATH")
        prebuilt[commit] = str(Path(path).absolute())
    # The user's own cluster and credentials must not reach a test.
    for variable in list(os.environ):
        if variable.startswith(("AWS_", "ETCD", "QUORATE_", "STATE_DIRECTORY")):
            del os.environ[variable]
    os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # clean up as after Ctrl-C
    signal.signal(signal.SIGINT, signal.default_int_handler)  # a shell's background jobs ignore it, and so would the programs that tests interrupt


@pytest.fixture(scope="session")
def binary(pytestconfig: pytest.Config) -> str:
    """The absolute path of the program."""
    path = Path(pytestconfig.getoption("binary")).absolute()
    if not path.is_file():
        pytest.fail(f"there is no {path}: run `cargo build --release`, or name the program with --binary=PATH", pytrace=False)
    return str(path)


@pytest.fixture(autouse=True)
def folder() -> Iterator[Path]:
    """A folder for one test. The processes and ports that the test makes end with it."""
    with workspace() as path:
        yield path


@pytest.fixture(scope="module")
def module_folder() -> Iterator[Path]:
    """The same for fixtures that serve all tests of a file. The tests that depend on it run in their order, in one process."""
    with workspace() as path:
        yield path


@pytest.fixture(scope="session")
def moto() -> Iterator[Moto]:
    """AWS's services. The tests of one process share them, so each has its own names."""
    with workspace():
        yield Moto()


@pytest.hookimpl(tryfirst=True)  # before xdist reads the groups
def pytest_collection_modifyitems(items: list[pytest.Function]) -> None:
    for item in items:
        if "module_folder" in item.fixturenames:
            item.add_marker(pytest.mark.xdist_group(f"{item.path.parent.name}.{item.path.stem}"))
        if item.get_closest_marker("long") and not item.get_closest_marker("timeout"):
            item.add_marker(pytest.mark.timeout(LONG_WITHIN_S))
        if item.get_closest_marker("root") and os.geteuid() != 0:
            item.add_marker(pytest.mark.skip("it needs root"))
        missing = [name for mark in item.iter_markers("needs") for name in mark.args if not shutil.which(name)]
        if missing:
            item.add_marker(pytest.mark.skip(f"it needs {', '.join(missing)}"))


@pytest.hookimpl(wrapper=True, tryfirst=True)  # the wait does not count towards the time limit
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    """A `quiet` test has the machine alone. It holds the entrance while it waits, or a stream of other tests would starve it."""
    with contextlib.ExitStack() as running:
        with locked("entrance"):
            running.enter_context(locked("machine", fcntl.LOCK_EX if item.get_closest_marker("quiet") else fcntl.LOCK_SH))
        return (yield)


@pytest.hookimpl(tryfirst=True)  # before the fixtures make their folders
def pytest_runtest_setup(item: pytest.Item) -> None:
    """A test that measures time or runs for long keeps the real defaults, also in a `lenient` file."""
    is_listed = bool(item.get_closest_marker("lenient")) or any(item.path.match(pattern) for pattern in item.config.getini("lenient"))
    leniency.is_on = is_listed and not item.get_closest_marker("quiet") and not item.get_closest_marker("long")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Keeps the logs of a failed test, and shows their ends."""
    report = yield
    if report.failed:
        kept = Path(item.config.getoption("logs")) / re.sub(r"[^\w.-]+", "-", item.nodeid)[:200]
        shutil.rmtree(kept, ignore_errors=True)
        for log in dict.fromkeys(process.log for process in processes if process.log.exists()):
            kept.mkdir(parents=True, exist_ok=True)
            copy = shutil.copy(log, kept / f"{log.parent.name}-{log.name}")
            end = log.read_text(errors="replace").splitlines()[-LOG_LINES_SHOWN:]
            report.sections.append((str(copy), "\n".join(line[:300] for line in end)))
    return report


@pytest.hookimpl(trylast=True)
def pytest_unconfigure(config: pytest.Config) -> None:
    """Ends with one line for each skipped or retried test, and one with the counts. Expected failures count as skipped.

    A test that tries something again says why with `record_property("retried", why)`.
    """
    terminal = config.pluginmanager.get_plugin("terminalreporter")
    if not terminal or hasattr(config, "workerinput") or config.option.collectonly or not terminal.stats:
        return

    def reports(*outcomes: str) -> list[pytest.TestReport]:
        return [report for outcome in outcomes for report in terminal.stats.get(outcome, [])]

    for report in reports("passed", "failed"):
        if why := dict(report.user_properties).get("retried"):
            terminal.write_line(f"RETRIED {report.nodeid}: {why}")
    skipped = reports("skipped", "xfailed")
    for report in skipped:
        reason = f"expected to fail: {report.wasxfail}" if hasattr(report, "wasxfail") else report.longrepr[2].removeprefix("Skipped: ")
        terminal.write_line(f"SKIPPED {report.nodeid}: {reason}")
    name = Path(config.args[0].partition("::")[0]).stem if len(config.args) == 1 else "tests"
    terminal.write_line(f"{name}: {len(reports('passed'))} passed, {len(reports('failed', 'error'))} failed, {len(skipped)} skipped")
