"""When each long step last passed, and which one is due. The file .ci/long.tsv is checked in, so that all developers take turns with one list."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import NamedTuple

from steps import Lane, Step

HEADER = "# `.ci/run` writes when each long step last passed. A + means that the commit had further changes.\n# step\tcommit\ttime\tseconds\n"
UNITS_S = {"s": 1, "m": 60, "h": 3600}


class Pass(NamedTuple):
    commit: str
    #: In UTC and ISO 8601, which sorts by time.
    time: str
    seconds: int


def read(path: Path) -> dict[str, Pass]:
    rows = [line.split("\t") for line in path.read_text().splitlines() if line and not line.startswith("#")]
    return {name: Pass(commit, time, int(seconds)) for name, commit, time, seconds in rows}


def write(path: Path, passes: Mapping[str, Pass]) -> None:
    path.write_text(HEADER + "".join(f"{name}\t{last.commit}\t{last.time}\t{last.seconds}\n" for name, last in sorted(passes.items())))


def in_order(steps: Iterable[Step], passes: Mapping[str, Pass]) -> list[Step]:
    """The stalest first. Those with a lane of their own all begin at once, so they come before the others."""
    return sorted(steps, key=lambda step: (step.lane is Lane.MAIN, passes[step.name].time if step.name in passes else ""))


def expected_s(step: Step, passes: Mapping[str, Pass]) -> float:
    """As long as the last time. A limit is at least twice what its step takes."""
    return passes[step.name].seconds if step.name in passes else step.limit_s / 2


def duration_s(text: str) -> int:
    found = re.fullmatch(r"(\d+)([smh])", text)
    if not found:
        raise ValueError(f"{text} is not a duration like 90s, 60m or 2h")
    return int(found[1]) * UNITS_S[found[2]]
