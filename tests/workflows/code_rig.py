"""What the tests of workflows as code share, whatever the language of their workers. A test file imports the fixtures."""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import quorate
import quorate.aio
from rig import PATIENCE_S, Cluster, until


@pytest.fixture(scope="module")
def cluster(binary: str, module_folder: Path) -> Cluster:
    """Three nodes, which the tests of a file share."""
    return Cluster(binary, module_folder).up()


@pytest.fixture(scope="module")
def client(cluster: Cluster) -> quorate.Client:
    """A client of those nodes."""
    return quorate.Client(cluster.endpoints)


@contextlib.contextmanager
def serving(app: quorate.App, client: quorate.Client, **options: int) -> Iterator[None]:
    """Runs the worker of a Python app in this process."""

    async def serve() -> None:
        running = asyncio.ensure_future(app.serve(quorate.aio.Client(client._endpoints), **options))
        await asyncio.to_thread(is_over.wait)
        running.cancel()
        await asyncio.wait([running])

    is_over, thread = threading.Event(), threading.Thread(target=lambda: asyncio.run(serve()), daemon=True)
    thread.start()
    try:
        until("it is registered", lambda: client.request("GET", f"/v1/workflows/{[*app.workflows][-1]}")[0] == 200)
        yield
    finally:
        is_over.set()
        thread.join(PATIENCE_S)


def builds_of(client: quorate.Client, workflow: str) -> dict[str, Any]:
    """By their names."""
    return {it["build"]: it for it in client.request("GET", f"/v1/workflows/{workflow}/builds")[1].get("builds", [])}


def is_current(client: quorate.Client, workflow: str, build: str) -> bool:
    """Whether new executions begin with this build."""
    return builds_of(client, workflow).get(build, {}).get("current", False)


def steps_committed(cluster: Cluster) -> float:
    """By all nodes together."""
    return sum(node.metric("quorate_workflow_steps_total") for node in cluster)


def parked(handle: quorate.Handle[Any]) -> str:
    """Waits until the execution is parked, and returns the reason."""
    return until("it is parked", lambda: handle.describe().get("compensation", {}).get("reason"), PATIENCE_S + 30)
