"""What the tests of workflows share. A file that needs other nodes than the usual three has its own fixture `cluster`."""

from __future__ import annotations

import random
from collections.abc import Iterator

import pytest
from rig import Cluster

from .states import StepFunctions


@pytest.fixture
def api(cluster: Cluster) -> Iterator[StepFunctions]:
    with StepFunctions(cluster) as api:
        yield api


@pytest.fixture
def chance(pytestconfig: pytest.Config) -> random.Random:
    """Draws the same faults in each run, unless `--seed` asks for others."""
    seed = pytestconfig.getoption("seed")
    return random.Random(1 if seed is None else seed)
