"""The options of the tests on recorded cases of AWS Step Functions."""

from pathlib import Path

import pytest
from rig import ROOT


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("stepfunctions", "conformance/stepfunctions")
    cases = ROOT.parent / "shared/oracle/stepfunctions-cases.jsonl.gz"
    group.addoption("--cases", type=Path, default=cases, help="the recorded cases: one JSON a line, with gzip if the name ends in .gz")
    resources = ROOT.parent / "shared/facts/real-definitions.tsv"
    group.addoption("--resources", type=Path, default=resources, help="the table of the resources that public definitions call")
    group.addoption("--definitions", type=Path, action="append", default=[], help="a folder with further definitions to validate")
    group.addoption("--endpoint", help="replay against the node at this URL, and start none")
    group.addoption("--unrelaxed", action="store_true", help="also compare the paths that the original tests left out")
