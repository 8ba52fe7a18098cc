"""What the tests of workflows as code share, whatever the language of their workers. A test file imports the fixtures."""

from __future__ import annotations

import asyncio
import contextlib
import threading

import pytest
import quorate
import quorate.aio
from rig import PATIENCE_S, Cluster, until


@pytest.fixture(scope="module")
def cluster(binary, module_folder):
    return Cluster(binary, module_folder).up()


@pytest.fixture(scope="module")
def client(cluster):
    return quorate.Client(cluster.endpoints)


@contextlib.contextmanager
def serving(app, client, **options):
    """Runs the worker of a Python app in this process."""

    async def serve():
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


def builds_of(client, workflow):
    """By their names."""
    return {it["build"]: it for it in client.request("GET", f"/v1/workflows/{workflow}/builds")[1].get("builds", [])}


def is_current(client, workflow, build):
    return builds_of(client, workflow).get(build, {}).get("current")


def steps_committed(cluster):
    return sum(node.metric("quorate_workflow_steps_total") for node in cluster)


def parked(handle):
    """Waits until the execution is parked, and returns the reason."""
    return until("it is parked", lambda: handle.describe().get("compensation", {}).get("reason"), PATIENCE_S + 30)
