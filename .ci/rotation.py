"""When each long step last passed, and which one is due. The file .ci/long.tsv is checked in, so that all developers take turns with one list."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import NamedTuple

from steps import Lane, Step

HEADER = "# `.ci/run` writes when each long step last passed. A + means that the commit had further changes.\n# step\tcommit\ttime\tseconds\tskipped tests\n"
UNITS_S = {"s": 1, "m": 60, "h": 3600}


class Pass(NamedTuple):
    commit: str
    #: In UTC and ISO 8601, which sorts by time.
    time: str
    #: Of a step that yields to others, the time on the processor.
    seconds: int
    skipped: int = 0


def read(path: Path) -> dict[str, Pass]:
    rows = [line.split("\t") for line in path.read_text().splitlines() if line and not line.startswith("#")]
    return {name: Pass(commit, time, int(seconds), int(skipped)) for name, commit, time, seconds, skipped in rows}


def write(path: Path, passes: Mapping[str, Pass]) -> None:
    path.write_text(HEADER + "".join("\t".join(map(str, (name, *last))) + "\n" for name, last in sorted(passes.items())))


def due(steps: Iterable[Step], passes: Mapping[str, Pass], within_s: float) -> list[Step]:
    """The stalest steps that fit. Those beside the main lane come first, so that they begin at once, and those that wait for them last."""
    chosen: list[Step] = []
    beside_s, alone_s = dict.fromkeys(Lane, 0.0), 0.0
    for step in sorted(steps, key=lambda step: passes[step.name].time if step.name in passes else ""):
        step_s = expected_s(step, passes)
        if alone_s + step_s + (max(beside_s.values()) if step.after else beside_s[step.lane]) > within_s:
            continue
        chosen.append(step)
        if step.after:
            alone_s += step_s
        else:
            beside_s[step.lane] += step_s
    return sorted(chosen, key=lambda step: (step.lane is Lane.MAIN, bool(step.after)))


def expected_s(step: Step, passes: Mapping[str, Pass]) -> float:
    """As long as the last time. A limit is at least twice what its step takes."""
    return passes[step.name].seconds if step.name in passes else step.limit_s / 2


def duration_s(text: str) -> int:
    found = re.fullmatch(r"(\d+)([smh])", text)
    if not found:
        raise ValueError(f"{text} is not a duration like 90s, 60m or 2h")
    return int(found[1]) * UNITS_S[found[2]]
