"""Each scenario runs once for each language. Those that harm no node share one, and keep apart by `name`."""

from __future__ import annotations

import itertools
from collections.abc import Callable
from pathlib import Path

import pytest
from rig import Cluster, Node

from .drivers import LANGUAGES, Driver

numbers = itertools.count()


@pytest.fixture(scope="module")
def shared(binary: str, module_folder: Path) -> Node:
    """The only node of a cluster, for all tests of a file."""
    return Cluster(binary, module_folder, 1).up()[0]


@pytest.fixture(params=LANGUAGES)
def language(request: pytest.FixtureRequest) -> str:
    return request.param


@pytest.fixture
def name() -> str:
    """A word that no other test has, and that begins no other one."""
    return f"test{next(numbers)}x"


@pytest.fixture
def start(binary: str, folder: Path) -> Callable[[str, str], Driver]:
    """Starts a driver of a language, for some endpoints."""
    return lambda language, endpoints: Driver(language, binary, endpoints, folder / f"{language}-{next(numbers)}.log")


@pytest.fixture
def client(start: Callable[[str, str], Driver], language: str, shared: Node) -> Driver:
    """A driver for the shared node."""
    return start(language, shared.address)
