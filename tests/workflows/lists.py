"""Executions among which a few are rare, and lists of them. `bench/workflows/lists.py` uses them too."""

from __future__ import annotations

import time
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timezone

from rig import Cluster

from .states import FICKLE

BATCH = 100
#: The oldest executions, and the only ones that fail.
RARE = 10


def start_rare(cluster: Cluster) -> dict[str, int]:
    """Returns the ends of the paths of some lists, each with the length that it has once `start` has added others."""
    cluster[0].do("PUT /v1/workflows/fickle", {"definition": FICKLE})
    for at in range(RARE):
        cluster[0].do("POST /v1/workflows/fickle/executions", {"name": f"rare-{at}", "input": "true"})
    time.sleep(0.5)  # no execution starts near this time
    then = datetime.now(timezone.utc).isoformat(timespec="milliseconds").replace("+00:00", "Z")
    time.sleep(0.5)
    return {
        "?status=failed": RARE,
        "?status=running": 0,
        "?status=succeeded&limit=20": 20,
        f"?until={then}": RARE,
        f"?since={then}&limit=20": 20,
        "?name_exact=rare-3": 1,
        "?name_prefix=rare": RARE,
        "?name_prefix=job&limit=20": 20,
        "/count": 1,
        "/count?name_prefix=rare": 1,
    }


def start(cluster: Cluster, batches: range) -> None:
    def one(batch: int) -> None:
        entries = [{"name": f"job-{batch}-{at}", "input": "false"} for at in range(BATCH)]
        answer = cluster[batch % 3].do("POST /v1/executions/start", {"machine": "fickle", "executions": entries})
        assert {result["status"] for result in answer.json()["results"]} == {200}

    with ThreadPoolExecutor(6) as pool:
        list(pool.map(one, batches))


def length_of(cluster: Cluster, path: str) -> int:
    page = cluster[0].do(f"GET /v1/executions{path}").json()
    return len(page.get("executions") or page.get("stateMachines") or [])
