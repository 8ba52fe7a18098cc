"""How long lists and counts take while the executions become ten times as many. The tests of `herd` count the keys that they read."""

from __future__ import annotations

import time
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timezone

import pytest
from rig import Cluster

from .states import FICKLE

BATCH = 100
#: How many executions there are at first.
COUNT = 10_000
#: The oldest executions, and the only ones that fail.
RARE = 10


def start(cluster: Cluster, batches: range) -> None:
    def one(batch: int) -> None:
        entries = [{"name": f"job-{batch}-{at}", "input": "false"} for at in range(BATCH)]
        answer = cluster[batch % 3].do("POST /v1/executions/start", {"machine": "fickle", "executions": entries})
        assert {result["status"] for result in answer.json()["results"]} == {200}

    with ThreadPoolExecutor(6) as pool:
        list(pool.map(one, batches))


def least_ms(cluster: Cluster, path: str, length: int) -> float:
    """The shortest of some times, since whatever else the machine does only adds to them."""
    times = []
    for _ in range(30):
        begun = time.monotonic()
        answer = cluster[0].do(f"GET /v1/executions{path}")
        times.append(time.monotonic() - begun)
        page = answer.json()
        assert len(page.get("executions") or page.get("stateMachines") or []) == length, path
    return round(min(times) * 1000, 2)


@pytest.mark.long
@pytest.mark.quiet
def test_a_list_by_status_time_or_name_takes_as_long_among_ten_times_the_executions(cluster):
    cluster[0].do("PUT /v1/workflows/fickle", {"definition": FICKLE})
    for at in range(RARE):
        cluster[0].do("POST /v1/workflows/fickle/executions", {"name": f"rare-{at}", "input": "true"})
    time.sleep(0.5)  # no execution starts near this time
    then = datetime.now(timezone.utc).isoformat(timespec="milliseconds").replace("+00:00", "Z")
    time.sleep(0.5)
    lengths = {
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
    batch_count = COUNT // BATCH
    start(cluster, range(batch_count))
    few = {path: least_ms(cluster, path, length) for path, length in lengths.items()}
    start(cluster, range(batch_count, 10 * batch_count))
    many = {path: least_ms(cluster, path, length) for path, length in lengths.items()}
    for path in lengths:
        print(f"{few[path]:8} ms {many[path]:8} ms  {path}")
    assert [path for path in lengths if many[path] > 2 * few[path] + 1] == []
