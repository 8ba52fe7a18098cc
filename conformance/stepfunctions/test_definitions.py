"""Whether `quorate workflow validate` accepts and refuses what others do.

The definitions are those of the recorded cases, and the JSON files within each folder of `--definitions`. A file whose name begins
with `invalid` has to be refused, and any other accepted. That fits asl-validator's src/__tests__/definitions, which its npm package
leaves out. Placeholders like ${Function}, which deployment tools fill in, are replaced in `Resource`.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pytest
from rig import attempt

from .recordings import missing, recorded_cases

PLACEHOLDER = re.compile(r'("Resource"\s*:\s*)"\$\{[^"}]*\}"')


class Case(NamedTuple):
    text: str
    is_express: bool
    is_valid: bool


def recorded(config: pytest.Config) -> Iterator[tuple[Case, str]]:
    for case in recorded_cases(config):
        for call in case["calls"]:
            request, error = call["params"], call["err"]
            if call["op"] not in ("CreateStateMachine", "ValidateStateMachineDefinition"):
                continue
            if request.get("definition") is not None and (not error or "InvalidDefinition" in json.dumps(error)):
                is_valid = not error and call["resp"].get("result") != "FAIL"
                yield Case(request["definition"], request.get("type") == "EXPRESS", is_valid), case["id"]


def files(folder: Path) -> Iterator[tuple[Case, str]]:
    for path in sorted(folder.rglob("*.json")):
        text = PLACEHOLDER.sub(r'\1"arn:aws:lambda:us-east-1:000000000000:function:f"', path.read_text())
        yield Case(text, False, not path.name.startswith("invalid")), str(path)


def pytest_generate_tests(metafunc):
    names = dict(recorded(metafunc.config))
    absent = [] if names else [missing(metafunc.config)]
    for folder in metafunc.config.getoption("definitions"):
        names.update(files(folder))
    metafunc.parametrize("case", absent + [pytest.param(case, id=name.replace("::", " ")) for case, name in names.items()])


def test_a_definition_gets_the_same_verdict(binary, case):
    done = attempt(binary, "workflow", "validate", "-", "--output", "json", *["--express"] * case.is_express, input=case.text)
    assert done.returncode == (0 if case.is_valid else 1), done.stderr
    assert json.loads(done.stdout)["result"] == ("OK" if case.is_valid else "FAIL")
