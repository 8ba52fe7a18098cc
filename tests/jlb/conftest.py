"""The options of the lab, and a lab for each file."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path

import pytest
from rig.programs import from_debian

from .network import PATHS, Lab, open_lab


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("jlb", "tests/jlb/test_lab.py")
    group.addoption("--path", default="native-xdp", choices=PATHS, help="how the machines forward packets")
    group.addoption("--json", action="store_true", help="print the seed and the figures of all phases as one line of JSON")


@pytest.fixture(autouse=True)
def folder(module_folder: Path) -> Path:
    """The tests of a file share a fleet, so a machine that one of them adds must outlive it."""
    return module_folder


@pytest.fixture(scope="module")
def lab(binary: str, module_folder: Path) -> Iterator[Lab]:
    with lab_or_skip(binary) as lab:
        yield lab


@pytest.fixture(scope="session")
def bird() -> None:
    """Fetches BIRD before any lab is open, since a lab has no way out."""
    for name in ("bird", "birdc"):
        from_debian(name, "bird2")


@contextlib.contextmanager
def lab_or_skip(binary: str) -> Iterator[Lab]:
    with contextlib.ExitStack() as stack:
        try:
            lab = stack.enter_context(open_lab(binary))
        except PermissionError:
            pytest.skip("XDP and network namespaces need root")
        yield lab
