"""Workflows as code, in Python, on real nodes."""

from __future__ import annotations

import asyncio
import base64
import contextlib
import json
import os
import sys
import threading
import time
from decimal import Decimal

import pytest
import quorate
import quorate.aio
from rig import PATIENCE_S, ROOT, Process, until

from . import code_rig, coded
from .code_rig import builds_of, is_current, parked, serving, steps_committed
from .states import ARN, sequence

cluster, client = code_rig.cluster, code_rig.client

EXCHANGE = "/v1/tasks/exchange"
CHANGING = """
import os, quorate
app = quorate.App()
BUILD = os.environ["QUORATE_BUILD"]

@app.step
def first(data): return BUILD

@app.step
def other(data): return BUILD

@app.step
def undo(data): quorate.Client().put("undone", "yes")

@app.workflow(name=os.environ["WORKFLOW"])
async def changing(ctx):
    data = {"n": 1, "added": True} if BUILD == "fits" else {"n": 1}
    began = await ctx.step(other if BUILD == "differs" else first, data, undo=undo)
    ctx.show(began)
    await ctx.signal("go")
    if BUILD == "buggy":
        {}["missing"]
    return [began, await ctx.step(first, data)]

app.run()
"""


def start_worker(cluster, log, *arguments, **variables):
    worker = Process(log)
    environment = {"QUORATE_ENDPOINTS": cluster.endpoints, "PYTHONPATH": str(ROOT / "clients/python"), **variables}
    worker.spawn(sys.executable, *arguments, environment=environment)
    return worker


def start_coded(cluster, log):
    worker = start_worker(cluster, log, coded.__file__)
    until("the last workflow is registered", lambda: cluster[0].request("GET /v1/workflows/rounds").status == 200)
    return worker


@pytest.fixture(scope="module")
def worker(cluster, module_folder):
    return start_coded(cluster, module_folder / "worker.log")


def history(client, handle):
    return client.request("GET", f"/v1/executions/{handle.workflow}:{handle.name}/history?limit=1000")[1]["events"]


def test_two_steps_survive_a_kill_of_the_worker_between_them(cluster, client, folder):
    first = start_coded(cluster, folder / "first.log")
    handle = client.start(coded.two_steps, name="killed")
    drawn = until("the first step is done", handle.state)
    pid = first.pid
    first.kill()
    second = start_coded(cluster, folder / "second.log")
    handle.signal("go")
    assert handle.result(PATIENCE_S) == [pid, second.pid, drawn]
    assert [client.entry(f"killed/{key}").version for key in ("first", "second")] == [1, 1]


def test_a_step_takes_one_commit_and_the_record_does_not_grow(cluster, client, worker):
    before = steps_committed(cluster)
    handle = client.start(coded.count, 300)
    assert handle.result(PATIENCE_S) == 300
    # Beside the steps: the start, the first decision and its claim, and on a busy machine some heartbeats.
    assert steps_committed(cluster) - before < 360
    visit = ["TaskStateEntered", "ActivityScheduled", "ActivityStarted", "ActivitySucceeded", "TaskStateExited"]
    assert [event["type"] for event in history(client, handle)[:12]] == ["ExecutionStarted", "ParallelStateEntered", *visit * 2]


def test_more_steps_in_parallel_than_can_be_open(client, worker):
    assert client.start(coded.spread, 1100).result(3 * PATIENCE_S) == 1100 * 1101 // 2


def test_a_signal_reaches_a_function_that_goes_from_step_to_step(client, worker):
    handle = client.start(coded.listen)
    until("it runs", handle.state)
    handle.signal("enough", "now")
    assert handle.result(PATIENCE_S) == "now"


def test_data_follow_their_types_and_keep_their_digits(client, worker):
    assert repr(client.start(coded.priced, coded.Price(Decimal("10.10"))).result(PATIENCE_S)) == repr(coded.Price(Decimal("20.20"), "10.10"))
    with pytest.raises(quorate.ExecutionFailed, match="Quorate.Worker.InvalidInput.*does not fit"):
        client.start("priced", {"amount": [1]}).result(PATIENCE_S)


def test_a_start_with_a_name_is_repeatable_but_only_with_its_input(client, worker):
    assert client.start(coded.count, 1, name="once").result(PATIENCE_S) == 1
    assert client.start(coded.count, 1, name="once").result(PATIENCE_S) == 1
    with pytest.raises(quorate.Refused, match="Already Exists"):
        client.start(coded.count, 2, name="once")


def test_a_failure_undoes_the_steps_before_it(client, worker):
    with pytest.raises(quorate.ExecutionFailed, match="Closed: not yet"):
        client.start(coded.saga, "no-such-gate", name="fails").result(PATIENCE_S)
    assert client.get("fails/step/undone") == b"%d %b" % (worker.pid, client.get("fails/step"))


@pytest.mark.parametrize("pivot", [False, True])
def test_a_redrive_takes_the_lock_again_and_tries_only_the_failed_step(cluster, client, worker, pivot):
    handle = client.start(coded.gated, pivot, name=f"gated-{pivot}")
    if pivot:
        assert "past its pivot" in parked(handle)
    else:
        until("it has failed", lambda: handle.describe()["status"] == "FAILED")
    client.put(f"{handle.name}/gate", "")
    with client.lock(f"{handle.name}/lock"):
        cluster[0].quorate("workflow", "redrive", f"gated:{handle.name}")
        assert handle.describe()["activeStates"] == [f"lock {handle.name}/lock"]
    assert handle.result(PATIENCE_S) == "open"
    assert client.entry(f"{handle.name}/step").version == 1
    client.lock(f"{handle.name}/lock").acquire(PATIENCE_S).release()


def test_races_and_timeouts_cancel_what_loses(client, worker):
    handle = client.start(coded.racing, name="race")
    winner, seconds = handle.result(PATIENCE_S)
    assert winner == "slept" and seconds >= 1.7
    assert handle.describe()["labels"] == {"lost": "child"}
    with pytest.raises(quorate.ExecutionFailed, match="ABORTED"):
        client.execution(coded.two_steps, "race-child").result(PATIENCE_S)


def test_code_and_definitions_call_each_other(api, client, worker):
    start = {"StateMachineArn": f"{ARN}:stateMachine:count", "Input.$": "States.JsonToString($.n)"}
    api.create("between", sequence({"Type": "Task", "Resource": "arn:aws:states:::states:startExecution.sync:2", "Parameters": start, "OutputPath": "$.Output"}))
    described = api.ended(api.begin(f"{ARN}:stateMachine:parent", "mixed", "between"))
    assert json.loads(described["output"]) == ["0.10", 1, True, "Closed"]


def test_a_function_that_starts_anew_keeps_its_signals_and_drops_its_past(client, worker):
    handle = client.start(coded.rounds, [])
    for number in (10, 20, 30, 0):
        handle.signal("next", number)
    assert handle.result(PATIENCE_S) == [11, 21, 31]
    events = history(client, handle)
    assert events[0]["id"] > 30 and len(events) < 20
    assert client.request("GET", f"/v1/executions/rounds:{handle.name}/journal")[1]["length"] == 1


def test_asyncio_serves_and_a_codec_keeps_data_from_the_cluster(cluster, client):
    class Scrambler:
        def encode(self, data):
            return os.urandom(4) + base64.a85encode(data)

        def decode(self, data):
            return base64.a85decode(data[4:])

    app, undone = quorate.App(build="one", codec=Scrambler()), []

    @app.step
    async def whisper(text: str) -> str:
        return text.upper()

    @app.step
    async def forget(text: str, result: str) -> None:
        undone.append((text, result))

    @app.workflow
    async def secretive(ctx: quorate.Context, text: str) -> None:
        ctx.show([await ctx.step(whisper, text, undo=forget), await ctx.signal("word", str)])
        await ctx.signal("never")

    async def main():
        remote = quorate.aio.Client(cluster.endpoints)
        serving = asyncio.ensure_future(app.serve(remote))
        await asyncio.to_thread(until, "it is registered", lambda: cluster[0].request("GET /v1/workflows/secretive").status == 200)
        handle = await remote.start(secretive, "secret", name="one")
        await remote.start(secretive, "secret", name="one")
        await handle.signal("word", "secret too")
        while await handle.state() is None:
            await asyncio.sleep(0.02)
        assert await handle.state() == ["SECRET", "secret too"]
        await handle.stop()
        with pytest.raises(quorate.ExecutionFailed, match="ABORTED"):
            await handle.result(PATIENCE_S)
        serving.cancel()
        await asyncio.wait([serving])
        return handle

    handle = asyncio.run(asyncio.wait_for(main(), 2 * PATIENCE_S))
    assert undone == [("secret", "SECRET")]
    stored = json.dumps([history(client, handle), client.request("GET", "/v1/executions/secretive:one/journal")]).lower()
    assert "secret" not in stored.replace("secretive", "")


@pytest.mark.parametrize("unknown", ["retry", "undo"])
def test_an_undo_waits_for_the_attempt_that_still_runs(client, unknown):
    app, has_begun, effects = quorate.App(build="one"), threading.Event(), []

    @app.step
    def reserve() -> None:
        if not has_begun.is_set():
            has_begun.set()
            quorate.current_task().cancelled.wait(PATIENCE_S)
            time.sleep(0.5)
        effects.append("reserved")

    @app.step
    def release() -> None:
        effects.append("released")

    @app.workflow(name=f"overlap-{unknown}")
    async def overlap(ctx):
        await ctx.step(reserve, None, undo=release, unknown=unknown)

    with serving(app, client):
        handle = client.start(overlap)
        assert has_begun.wait(PATIENCE_S)
        handle.stop()
        until("it has ended", lambda: handle.describe()["status"] == "ABORTED")
    assert effects == ["reserved"] * (1 + (unknown == "retry")) + ["released"]


def test_a_retry_does_not_wait_for_an_attempt_that_hangs(client):
    app, attempts, is_over = quorate.App(build="one"), [], threading.Event()

    @app.step(timeout=1)
    def hangs_once() -> int:
        attempts.append(1)
        return len(attempts) if len(attempts) > 1 else int(is_over.wait(2 * PATIENCE_S))

    @app.workflow
    async def retried(ctx):
        return await ctx.step(hangs_once)

    with serving(app, client):
        assert client.start(retried).result(PATIENCE_S) == 2
        is_over.set()


def test_a_full_worker_still_decides_but_begins_no_further_step(client):
    app, begun, is_over = quorate.App(build="one"), [], threading.Event()

    @app.step
    def blocks() -> None:
        begun.append(1)
        is_over.wait(2 * PATIENCE_S)

    @app.workflow
    async def crowded(ctx):
        return await ctx.race(ctx.step(blocks), ctx.step(blocks), asyncio.sleep(1, "slept"))

    with serving(app, client, concurrency=1):
        try:
            assert client.start(crowded).result(PATIENCE_S) == "slept"
            assert begun == [1]
        finally:
            is_over.set()


@pytest.mark.parametrize("how", ["loops", "sleeps"])
def test_a_function_that_blocks_parks_and_says_where(client, monkeypatch, how):
    monkeypatch.setattr("quorate.workflows.watchdog.LOOK_EVERY_S", 0.05)
    app, calls, is_over = quorate.App(build="one"), [], threading.Event()

    @app.step
    def first() -> None:
        calls.append(1)

    @app.workflow(name=how)
    async def blocks(ctx):
        await ctx.step(first)
        while not is_over.is_set():
            if how == "sleeps":
                is_over.wait(PATIENCE_S)

    with serving(app, client):
        handle = client.start(blocks)
        try:
            assert "in blocks" in parked(handle) and calls == [1]
            with pytest.raises(TimeoutError, match="is parked.*blocks in the workflow"):
                handle.result(0)
        finally:
            is_over.set()
            handle.stop()


def test_labels_at_the_end_take_effect_and_other_calls_are_told_of(client, caplog):
    app = quorate.App(build="one")

    @app.step
    def forgotten() -> None: ...

    @app.workflow
    async def hasty(ctx, fails: bool) -> int:
        ctx.step(forgotten)
        ctx.label(outcome="paid")
        if fails:
            raise quorate.Failure("No")
        return 1

    with serving(app, client):
        for fails, status in ((False, "SUCCEEDED"), (True, "FAILED")):
            handle = client.start(hasty, fails)
            with contextlib.suppress(quorate.ExecutionFailed):
                handle.result(PATIENCE_S)
            assert (handle.describe()["status"], handle.describe()["labels"]) == (status, {"outcome": "paid"})
    assert caplog.text.count("are dropped: forgotten") == 1


def test_a_worker_says_what_it_runs_and_that_it_drains(cluster, folder):
    worker = start_worker(cluster, folder / "told.log", "-c", CHANGING, QUORATE_BUILD="told", WORKFLOW="telling")
    until("it has begun", lambda: "the build told runs telling for 127." in (folder / "told.log").read_text())
    os.kill(worker.pid, 15)
    until("it drains", lambda: "takes no more tasks" in (folder / "told.log").read_text())


class Builds:
    def __init__(self, cluster, client, folder, workflow):
        self.cluster, self.client, self.folder, self.workflow = cluster, client, folder, workflow

    def start(self, build):
        worker = start_worker(self.cluster, self.folder / f"{build}.log", "-c", CHANGING, QUORATE_BUILD=build, WORKFLOW=self.workflow)
        until(f"{build} is current", lambda: is_current(self.client, self.workflow, build))
        return worker

    def waiting(self):
        handle = self.client.start(self.workflow)
        until("it waits", handle.state)
        return handle


def test_an_execution_stays_with_its_build_which_can_go_after_it(cluster, client, folder):
    builds = Builds(cluster, client, folder, "stays")
    builds.start("old")
    early = builds.waiting()
    builds.start("differs")
    late = builds.waiting()
    assert [(it["running"], it["canGo"]) for it in builds_of(client, "stays").values()] == [(1, False), (1, False)]
    for handle, build in ((early, "old"), (late, "differs")):
        handle.signal("go")
        assert handle.result(PATIENCE_S) == [build, build]
    assert "can go" in cluster[0].quorate("workflow", "builds", "stays")


def test_an_old_build_is_needed_while_the_current_one_has_no_worker(cluster, client, folder):
    builds = Builds(cluster, client, folder, "returns")
    builds.start("old")
    new = builds.start("differs")
    assert builds_of(client, "returns")["old"]["canGo"]
    new.kill()
    listed = until("the loss is seen", lambda: not (now := builds_of(client, "returns"))["differs"]["hasWorkers"] and now)
    assert not listed["old"]["canGo"], listed


def test_commands_say_that_code_has_no_worker(cluster, client, folder):
    builds, lack = Builds(cluster, client, folder, "lonely"), "No worker has registered for lonely since"
    worker = builds.start("old")
    name = f"lonely:{builds.waiting().name}"
    assert lack not in cluster[0].quorate("workflow", "show", name)
    worker.kill()
    with Process(folder / "follow.log") as follower:
        follower.spawn(cluster.binary, "--endpoints", cluster[0].url, "workflow", "start", "lonely", "--follow").says(lack)
    with Process(folder / "history.log") as follower:
        follower.spawn(cluster.binary, "--endpoints", cluster[0].url, "workflow", "history", name, "--follow").says(lack)
    assert lack in cluster[0].quorate("workflow", "show", name)
    assert "current, but has no worker" in cluster[0].quorate("workflow", "builds", "lonely")


def test_code_that_does_not_fit_parks_until_a_redrive_names_a_build_that_does(cluster, client, folder):
    builds = Builds(cluster, client, folder, "moves")
    old = builds.start("old")
    handle = builds.waiting()
    old.kill()
    builds.start("differs")
    handle.signal("go")
    assert 'the journal asks for first({"n":1}), and the code asks for other({"n":1})' in parked(handle)
    assert handle.name in cluster[0].quorate("workflow", "list", "--status", "parked")
    builds.start("buggy")
    cluster[0].quorate("workflow", "redrive", f"moves:{handle.name}", "--build", "buggy")
    assert "KeyError: 'missing'" in parked(handle)
    shown = [line.split() for line in cluster[0].quorate("workflow", "show", f"moves:{handle.name}").splitlines()]
    assert ["status", "PARKED"] in shown and ["File"] in [words[:1] for words in shown] and shown[-1][-2] == "--build"
    builds.start("fits")
    cluster[0].quorate("workflow", "redrive", f"moves:{handle.name}", "--build", "fits")
    assert handle.result(PATIENCE_S) == ["old", "fits"]
    assert client.get("undone") is None


def test_code_does_not_replace_a_definition(api, client):
    api.create("taken", sequence({"Type": "Pass"}))
    app = quorate.App(build="one")

    @app.workflow
    async def taken(ctx): ...

    with pytest.raises(quorate.Refused, match="has a definition with states"):
        app.run(client)


@pytest.mark.parametrize(
    ("members", "words"),
    [
        ({}, "would wait for ever"),
        ({"outcomes": [7]}, "the command 7, which has none"),
        ({"commands": [{"name": "a", "state": '{"Type": "Map"}', "input": "1"}]}, "Task, Wait or Pass"),
        ({"commands": [{"name": "a", "state": '{"Type": "Task"}', "input": "1"}]}, "'Resource' is required"),
        ({"commands": [{"name": "a", "state": '{"Type": "Pass"}', "input": "{"}]}, "is no JSON"),
        ({"commands": [{"name": "a", "state": '{"Type": "Pass"}', "input": "1"}] * 1001}, "more than 1000 commands"),
        ({"build": "other"}, "does not list"),
    ],
)
def test_a_decision_that_is_not_valid_parks_its_execution(client, members, words):
    def exchange(**body):
        return client.request("POST", EXCHANGE, json.dumps({"builds": ["raw/one"], **body}), PATIENCE_S + 5)[1]

    client.request("POST", "/v1/workflows/raw/builds", '{"build": "one"}')
    handle = client.start("raw")
    (task,) = exchange(waitMillis=20_000)["tasks"]
    decision = {"id": "a", "after": task["code"]["run"], "build": "one", "time": 0, **members}
    exchange(reports=[{"taskToken": task["taskToken"], "decision": decision}], maxTasks=0)
    assert words in parked(handle)
    handle.stop()
    assert handle.describe()["status"] == "ABORTED"
