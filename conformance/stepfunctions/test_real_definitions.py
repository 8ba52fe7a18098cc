"""How many public definitions use only tasks that Quorate can run.

The table of `--resources` is not part of this repository. Each row has a number of definitions, a tab, and the resources that each of
them needs. A resource counts if a node that has every setting validates it without an error or a warning. Nothing is called.
"""

from __future__ import annotations

from typing import Any

import pytest
from rig import HOST, Cluster, free_port

SHARE_MIN = 0.95
STATES = "arn:aws:states:::"
DISTRIBUTED = {"Mode": "DISTRIBUTED", "ExecutionType": "STANDARD"}
MAP = {"Type": "Map", "ItemProcessor": {"ProcessorConfig": DISTRIBUTED, "StartAt": "Item", "States": {"Item": {"Type": "Succeed"}}}}
#: The rows do not say what a reader reads. Parquet and zstd would not run; tests/workflows/test_map_runs.py runs the rest.
SPECIAL: dict[str, dict[str, Any]] = {
    "lambda:arn": {"Type": "Task", "Resource": "arn:aws:lambda:us-east-1:000000000000:function:f"},
    "activity:": {"Type": "Task", "Resource": "arn:aws:states:us-east-1:000000000000:activity:a"},
    "map-s3:ItemReader": {**MAP, "ItemReader": {"Resource": f"{STATES}s3:getObject"}},
    "map-s3:ResultWriter": {**MAP, "ResultWriter": {"Resource": f"{STATES}s3:putObject"}},
}


def test_most_public_definitions_use_only_tasks_that_can_run(binary, folder, pytestconfig):
    path = pytestconfig.getoption("resources")
    if not path.exists():
        pytest.skip(f"there is no table in {path}: name it with --resources=PATH")
    lines = [line.split() for line in path.read_text().splitlines() if line.strip() and not line.startswith("#")]
    rows = [(int(count), set(resources)) for count, *resources in lines]
    url = f"http://{HOST}:{free_port()}"
    node = Cluster(binary, folder, 1, settings=f'[workflows]\nhttp_allowed = ["{url}"]\n[workflows.aws]\nendpoint = "{url}"\n').up()[0]

    def can_run(resource: str) -> bool:
        state = SPECIAL.get(resource, {"Type": "Task", "Resource": STATES + resource})
        definition = {"StartAt": "S", "States": {"S": {**state, "End": True}}}
        return node.do("POST /v1/definitions/validate", {"definition": definition}).json()["diagnostics"] == []

    def share(missing: set[str]) -> float:
        return sum(count for count, resources in rows if not resources & missing) / sum(count for count, _ in rows)

    assert not can_run("eks:call")
    missing = {resource for resource in set().union(*(resources for _, resources in rows)) if not can_run(resource)}
    print(f"{share(missing):.1%} can run. Missing: {sorted(missing)}")
    assert share(missing) >= SHARE_MIN
