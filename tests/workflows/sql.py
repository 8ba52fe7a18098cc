"""Transactions of one branch, each as an execution."""

from __future__ import annotations

import json
from decimal import Decimal
from typing import Any

from rig import Cluster

from .states import StepFunctions, sequence, task

COMMIT = sequence(task("quorate:commit", Parameters={"Branches.$": "$.branches"}))


class Sql:
    def __init__(self, cluster: Cluster) -> None:
        self.api = StepFunctions(cluster)
        self.machine = self.api.create("sql", COMMIT)
        self.count = 0

    def begin(self, database: str, *statements: str | dict[str, Any], **fields: Any) -> str:
        self.count += 1
        listed = [{"Sql": it} if isinstance(it, str) else it for it in statements]
        return self.api.begin(self.machine, f"e{self.count}", {"branches": [{"Database": database, "Statements": listed, **fields}]})

    def result(self, execution: str) -> dict[str, Any]:
        """The result of the branch, or the last word of the error with its cause."""
        ended = self.api.ended(execution)
        if ended["status"] != "SUCCEEDED":
            return {"error": ended["error"].rpartition(".")[2], "cause": ended["cause"]}
        return json.loads(ended["output"], parse_float=Decimal)["Branches"][0]

    def run(self, database: str, *statements: str | dict[str, Any], **fields: Any) -> dict[str, Any]:
        return self.result(self.begin(database, *statements, **fields))
