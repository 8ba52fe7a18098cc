"""The workers of the Python client, and their protocol."""

from __future__ import annotations

import asyncio
import contextlib
import copy
import dataclasses
import datetime
import json
import threading
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal

import pytest
import quorate
import quorate.aio
from rig import PATIENCE_S, Cluster, Process, until

from .states import ARN, sequence, task

EXCHANGE = "/v1/tasks/exchange"


@pytest.fixture(scope="module")
def cluster(binary, module_folder):
    return Cluster(binary, module_folder).up()


@pytest.fixture
def client(cluster):
    return quorate.Client(cluster.endpoints)


@contextlib.contextmanager
def running(worker: quorate.Worker) -> Iterator[None]:
    with ThreadPoolExecutor(1) as pool:
        ran = pool.submit(worker.run)
        try:
            yield
        finally:
            worker.stop()
        ran.result(PATIENCE_S)


def test_functions_are_activities_and_the_history_is_that_of_step_functions(api, client):
    machine = api.create("sum", sequence(task("add"), task("double"), task("add")), "add", "double")
    worker = quorate.Worker(client, concurrency=8, name="ada")
    worker.activity("add")(lambda data, _: {"n": data["n"] + 1})
    worker.activity(f"{ARN}:activity:double")(lambda data, _: {"n": data["n"] * 2})
    with running(worker):
        executions = [api.begin(machine, str(n), {"n": n}) for n in range(12)]
        assert [json.loads(api.ended(it)["output"])["n"] for it in executions] == [2 * n + 3 for n in range(12)]
    history = api.history(executions[0])
    visit = ["TaskStateEntered", "ActivityScheduled", "ActivityStarted", "ActivitySucceeded", "TaskStateExited"]
    assert [event["type"] for event in history] == ["ExecutionStarted", *visit * 3, "ExecutionSucceeded"]
    assert history[3]["activityStartedEventDetails"] == {"workerName": "ada"}


def test_only_a_refusal_is_not_compensated(api, client):
    undo = {"Resource": f"{ARN}:activity:undo", "Unknown": "UNDO_ANYWAY", "Parameters": {"kind.$": "$.kind"}}
    machine = api.create("errors", sequence(task("try", Compensate=undo)), "try", "undo")
    worker, undone = quorate.Worker(client, concurrency=4), set()
    worker.activity("undo")(lambda data, _: undone.add(data["kind"]))

    @worker.activity("try")
    def attempt(data, _):
        if data["kind"] == "refuses":
            raise quorate.Failure("Declined", "no \udc80 money")
        return {"large": "x" * (256 << 10), "odd": float("nan")}[data["kind"]]

    invalid = "Quorate.Worker.InvalidOutput"
    expected = {"refuses": "Declined", "breaks": "Quorate.Unknown", "large": invalid, "odd": invalid}
    with running(worker):
        executions = {kind: api.begin(machine, kind, {"kind": kind}) for kind in expected}
        ends = {kind: api.ended(execution) for kind, execution in executions.items()}
    assert {kind: end["error"] for kind, end in ends.items()} == expected
    assert "KeyError: 'breaks'" in ends["breaks"]["cause"]
    assert undone == {"breaks", "large", "odd"}


def test_a_stopped_task_is_cancelled_and_a_stopped_worker_finishes_its_tasks(api, client):
    machine = api.create("long", sequence(task("long"), task("long")), "long")
    worker, tasks, go = quorate.Worker(client, concurrency=2, heartbeat=0.1), {}, threading.Event()

    @worker.activity("long")
    def wait(data, its):
        tasks[data["name"]] = its
        return {"name": "next", "woken": (its.cancelled if data["name"] == "stopped" else go).wait(PATIENCE_S)}

    with running(worker):
        stopped, finished = (api.begin(machine, name, {"name": name}) for name in ("stopped", "finished"))
        until("both run", lambda: len(tasks) == 2)
        api.call("StopExecution", executionArn=stopped)
        assert tasks["stopped"].cancelled.wait(PATIENCE_S)
        worker.stop()
        go.set()
    assert not tasks["finished"].cancelled.is_set()
    assert "ActivitySucceeded" in [event["type"] for event in api.history(finished)]


def test_an_async_function_is_cancelled_with_its_task(api, cluster):
    machine = api.create("async", sequence(task("quick"), task("endless")), "quick", "endless")

    async def main():
        worker = quorate.aio.Worker(quorate.aio.Client(cluster.endpoints), heartbeat=0.1)
        seen = asyncio.Queue()

        @worker.activity
        async def quick(*_):
            return 7

        @worker.activity("endless")
        async def endless(data, _):
            try:
                seen.put_nowait(data)
                await asyncio.Event().wait()
            finally:
                seen.put_nowait("cancelled")

        execution = api.begin(machine, "a")
        ran = asyncio.create_task(worker.run())
        assert await seen.get() == 7
        api.call("StopExecution", executionArn=execution)
        assert await seen.get() == "cancelled"
        worker.stop()
        await ran

    asyncio.run(asyncio.wait_for(main(), PATIENCE_S))


def test_a_task_whose_answer_is_lost_comes_again_and_heartbeats_keep_another(api, client):
    machine = api.create("lossy", sequence(task("lossy", HeartbeatSeconds=20)), "lossy")
    worker, calls, has_come_again = quorate.Worker(client, concurrency=2), [], threading.Event()
    lost_execution = api.begin(machine, "lost")
    [lost] = client.request("POST", EXCHANGE, json.dumps({"activities": ["lossy"], "waitMillis": 20_000}), 30)[1]["tasks"]

    @worker.activity("lossy")
    def work(_, its):
        calls.append(its.operation_id)
        if its.operation_id == lost["operationId"]:
            has_come_again.set()
        return has_come_again.wait(PATIENCE_S)

    with running(worker):
        executions = [lost_execution, api.begin(machine, "kept")]
        assert [api.ended(execution)["output"] for execution in executions] == ["true", "true"]
    assert len(calls) == len(set(calls)) == 2
    assert [event["type"] for event in api.history(lost_execution)].count("ActivityStarted") == 1


def test_tokens_work_in_both_protocols_and_a_report_may_be_repeated(api, client):
    def exchange(**members):
        return client.request("POST", EXCHANGE, json.dumps(members), 30)

    execution = api.begin(api.create("both", sequence(*[task("both")] * 2), "both"), "a")
    report = {"taskToken": api.call("GetActivityTask", activityArn=f"{ARN}:activity:both")["taskToken"], "output": {"n": 1}}
    _, answer = exchange(reports=[report, {"taskToken": "none"}], activities=["both"])
    assert (answer["receipts"], [it["input"] for it in answer["tasks"]]) == (["accepted", "gone"], ['{"n":1}'])
    assert exchange(reports=[report], activities=["both"]) == (200, {"receipts": ["gone"], "tasks": []})
    api.call("SendTaskSuccess", taskToken=answer["tasks"][0]["taskToken"], output="2")
    assert api.ended(execution)["output"] == "2"

    for wrong in ({"reports": [{**report, "error": "E"}]}, {"reports": [{"taskToken": "t", "result": 1}]}, {"reports": [report] * 257}, {"maxTasks": 65}):
        assert exchange(**wrong)[0] == 400, wrong
    assert exchange(activities=["missing"])[0] == 404
    assert exchange(activities=["missing", "both"]) == (200, {"receipts": [], "tasks": [], "missing": [0]})


@pytest.mark.parametrize("count", [1, 300])
def test_a_worker_waits_for_activities_that_do_not_exist_yet(api, client, caplog, count):
    worker, names = quorate.Worker(client), [f"late-{count}-{number}" for number in range(count)]
    for name in names:
        worker.activity(name)(lambda *_: "done")
    with running(worker):
        until("it warns", lambda: names[0] in caplog.text)
        execution = api.begin(api.create(f"late-{count}", sequence(task(names[-1])), names[-1]), "first")
        assert api.ended(execution)["output"] == '"done"'


def test_the_command_waits_for_its_activity(api, cluster, folder):
    words = ["--endpoints", cluster.endpoints, "worker", "tardy", "--count", 1, "--", "echo", 1]
    with Process(folder / "worker.log").spawn(cluster.binary, *words) as worker:
        worker.says("does not exist yet")
        assert api.ended(api.begin(api.create("tardy", sequence(task("tardy")), "tardy"), "first"))["output"] == "1"


def test_numbers_keep_their_digits_and_common_types_are_results(api, client):
    @dataclasses.dataclass
    class Receipt:
        id: uuid.UUID
        day: datetime.date
        total: Decimal
        given: object

    def bill(data, _):
        assert type(data["rate"]) is float and data["total"] * 1.0 > 0
        return Receipt(uuid.UUID(int=1), datetime.date(2027, 1, 2), Decimal(str(data["total"])) + Decimal("0.01"), copy.deepcopy(data))

    given = '{"total":12345678901234567.89,"rate":0.1,"count":123456789012345678901}'
    machine, worker = api.create("bill", sequence(task("bill")), "bill"), quorate.Worker(client)
    worker.activity(bill)
    with running(worker):
        output = api.ended(api.call("StartExecution", stateMachineArn=machine, input=given)["executionArn"])["output"]
    expected = {"id": str(uuid.UUID(int=1)), "day": "2027-01-02", "total": Decimal("12345678901234567.90"), "given": json.loads(given, parse_float=Decimal)}
    assert json.loads(output, parse_float=Decimal) == expected


def test_a_worker_outlives_its_node(api, client, cluster):
    machine = api.create("steady", sequence(*[task("steady")] * 3), "steady")
    worker = quorate.Worker(client)

    @worker.activity
    def steady(data, _):
        if data["n"] == 1:
            cluster[0].kill()
        return {"n": data["n"] + 1}

    with running(worker):
        assert api.ended(api.begin(machine, "a", {"n": 0}))["output"] == '{"n":3}'
    cluster[0].restart()
