"""Workflows as code, in TypeScript, on real nodes and on the engine of tests. Their code is in clients/typescript/test/engine and in the manual."""

from __future__ import annotations

import re
from decimal import Decimal

import pytest
import quorate
from manual.pages import fences
from rig import PATIENCE_S, ROOT, Cluster, Process, run, until
from rig.programs import typescript_client, typescript_project

from . import code_rig
from .code_rig import is_current, parked, serving, steps_committed

cluster, client = code_rig.cluster, code_rig.client

ENGINE = ROOT / "clients/typescript/test/engine"
pytestmark = pytest.mark.needs("node", "npm")


@pytest.fixture(scope="module", autouse=True)
def package():
    return typescript_client()


@pytest.fixture
def worker(cluster, folder):
    return start_worker(cluster, folder)


@pytest.fixture(scope="module")
def examples(package, module_folder):
    files = {name[1]: text for _, fence, text in fences(package / "README.md") if (name := re.fullmatch(r"ts file=(\S+)", fence))}
    return typescript_project(module_folder / "examples", files)


def start_node(cluster, log, file, **variables):
    return Process(log).spawn("node", file, environment={"QUORATE_ENDPOINTS": cluster.endpoints, **variables})


def start_worker(cluster, folder, build="one"):
    client = quorate.Client(cluster.endpoints)
    worker = start_node(cluster, folder / f"{build}.log", ENGINE / "worker.js", QUORATE_BUILD=build)
    worker.wait_until(f"{build} is current", lambda: all(is_current(client, it, build) for it in ("changing", "secret", "crowded")))
    return worker


def test_two_steps_survive_a_kill_of_the_worker_between_them(cluster, client, folder, worker):
    handle = client.start("twoSteps", name="killed")
    drawn = until("the first step is done", handle.state)
    pid = worker.pid
    worker.kill()
    second = start_worker(cluster, folder)
    handle.signal("go")
    assert handle.result(PATIENCE_S) == [pid, second.pid, drawn]
    assert [client.entry(f"killed/{key}").version for key in ("first", "second")] == [1, 1]
    assert second.stop() == 0


def test_a_step_takes_one_commit_and_many_run_in_parallel(cluster, client, worker):
    before = steps_committed(cluster)
    assert client.start("count", 200).result(PATIENCE_S) == 200
    # Beside the steps: the start, the first decision and its claim, and on a busy machine some heartbeats.
    assert steps_committed(cluster) - before < 260
    assert client.start("spread", 100).result(PATIENCE_S) == 100 * 101 // 2


def test_a_failure_undoes_the_steps_before_it(client, worker):
    with pytest.raises(quorate.ExecutionFailed, match="Closed: not yet"):
        client.start("saga", name="fails").result(PATIENCE_S)
    assert client.get("fails/step/undone") == b"%d %b" % (worker.pid, client.get("fails/step"))


def test_races_timeouts_children_locks_and_tasks(client, worker):
    handle = client.start("mixed", name="race")
    assert handle.result(PATIENCE_S) == [None, True, "Closed", True]
    assert handle.describe()["labels"] == {"lost": "child"}
    with pytest.raises(quorate.ExecutionFailed, match="ABORTED"):
        client.execution("twoSteps", "race-child").result(PATIENCE_S)


def test_a_full_worker_still_decides_but_begins_no_further_step(client, worker):
    assert client.start("crowded").result(PATIENCE_S) == 1


def test_handles(cluster, worker):
    run("node", ENGINE / "handles.js", environment={"QUORATE_ENDPOINTS": cluster.endpoints})


def test_python_and_typescript_call_each_other_and_share_a_codec(client, worker):
    class Reverser:
        def encode(self, data):
            return data[::-1]

        decode = encode

    app = quorate.App(build="one", codec=Reverser())
    numbers = [Decimal("0.10000000000000000001"), Decimal(2**70)]

    @app.workflow
    async def in_python(ctx: quorate.Context, given: list[Decimal]) -> list[Decimal]:
        return [*given, await ctx.child("count", 3)]

    # It stands for the workflow in TypeScript, and gives its data their types and the codec.
    @quorate.App(codec=Reverser()).workflow
    async def secret(ctx: quorate.Context, given: list[Decimal]) -> list[Decimal]: ...

    with serving(app, client):
        assert client.start(secret, numbers).result(PATIENCE_S) == [*numbers, 3]


def test_code_that_does_not_fit_parks_until_a_redrive_names_a_build_that_does(binary, folder):
    cluster = Cluster(binary, folder, 1).up()
    old = start_worker(cluster, folder, "old")
    handle = quorate.Client(cluster.endpoints).start("changing", name="moves")
    until("it waits", handle.state)
    old.kill()
    start_worker(cluster, folder, "differs")
    handle.signal("go")
    assert 'the journal asks for first({"n":1}), and the code asks for other({"n":1})' in parked(handle)
    start_worker(cluster, folder, "buggy")
    cluster[0].quorate("workflow", "redrive", "changing:moves", "--build", "buggy")
    assert re.search(r"TypeError: Cannot set properties.*worker\.js:\d+", parked(handle), re.DOTALL)
    start_worker(cluster, folder, "fits")
    cluster[0].quorate("workflow", "redrive", "changing:moves", "--build", "fits")
    assert handle.result(PATIENCE_S) == ["old", "fits"]


def test_rehearsals(binary):
    run("node", ENGINE / "rehearsals.js", environment={"QUORATE_BINARY": str(binary)})


def test_the_examples_of_the_readme(binary, cluster, examples):
    assert run("node", examples / "travel.js", environment={"QUORATE_ENDPOINTS": cluster.endpoints}) == "3 nights in Rome"
    run("node", examples / "trip.test.js", environment={"QUORATE_BINARY": str(binary)})
