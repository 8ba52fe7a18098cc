"""The recorded cases, which are not part of this repository."""

from __future__ import annotations

import gzip
import json
from typing import Any

import pytest


def recorded_cases(config: pytest.Config) -> list[dict[str, Any]]:
    """An empty list if the file is missing."""
    path = config.getoption("cases")
    if not path.exists():
        return []
    with (gzip.open if path.suffix == ".gz" else open)(path, "rt", encoding="utf-8") as file:
        return [json.loads(line) for line in file]


def missing(config: pytest.Config) -> Any:
    """The parameter that stands for all cases when there are none."""
    reason = f"there are no recorded cases in {config.getoption('cases')}: name their file with --cases=PATH"
    return pytest.param(None, id="recorded", marks=pytest.mark.skip(reason))
