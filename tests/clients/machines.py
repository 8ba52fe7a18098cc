"""The workflows of the scenarios."""

from __future__ import annotations

import json
from typing import Any

from rig import Node, RefusedError, until


def create(node: Node, name: str, state: dict[str, Any]) -> None:
    """A workflow with one task. A new cluster takes workflows only after a moment."""
    definition = json.dumps({"StartAt": "Only", "States": {"Only": {"Type": "Task", "End": True, **state}}})
    until(f"{name} is created", lambda: node.do(f"PUT /v1/workflows/{name}", {"definition": definition}), despite=(RefusedError,))


def create_with_activity(node: Node, name: str, **fields: object) -> None:
    """A workflow whose task goes to the activity of the same name."""
    create(node, name, {"Resource": f"arn:aws:states:us-east-1:000000000000:activity:{name}", **fields})
    node.do(f"PUT /v1/activities/{name}")


def create_with_signal(node: Node, name: str) -> None:
    """A workflow that returns the payload of the signal `go`."""
    create(node, name, {"Resource": "arn:aws:states:::quorate:waitForSignal", "Parameters": {"Name": "go"}})


def begin(node: Node, name: str, **order: object) -> str:
    """Starts an execution, and returns its path."""
    started = node.do(f"POST /v1/workflows/{name}/executions", {"input": json.dumps(order)}).json()
    return f"/v1/executions/{started['executionArn']}"


def end_of(node: Node, execution: str) -> dict[str, Any]:
    return until("the execution is shown", lambda: node.do(f"GET {execution}?wait=60"), despite=(RefusedError,)).json()
