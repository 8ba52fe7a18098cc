"""The options of the soak test."""

from __future__ import annotations

import pytest


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("soak")
    group.addoption("--hours", type=float, default=0.25, help="for how long faults follow each other")
    group.addoption("--faults", type=lambda names: names.split(","), help="only these methods of faults.py, like kill,thin_link (default: all)")
    group.addoption("--previous", help="the program from which nodes are upgraded (default: the previous release, built once)")
