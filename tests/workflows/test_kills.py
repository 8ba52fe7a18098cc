"""Kills nodes at random moments while workflows run, and judges the histories and the workers' own records."""

from __future__ import annotations

import collections
import itertools
import json
import statistics
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any, NamedTuple

import pytest
from rig import Cluster, until

from .states import ARN, ROLE, StepFunctions, loop, sequence, task


class Size(NamedTuple):
    kills: int
    #: How many run at once.
    executions: int
    #: How long an execution sleeps at most.
    wait_s: int


def test_boto3_runs_an_activity_through_two_deaths_of_all_nodes_and_etcds_api_shows_nothing_of_it(cluster, api):
    def restart_all() -> None:
        cluster.kill()
        cluster.up()

    client = api.boto3()
    activity = client.create_activity(name="greet")["activityArn"]
    machine = client.create_state_machine(name="hello", definition=json.dumps(sequence(task("greet"))), roleArn=ROLE)["stateMachineArn"]
    execution = client.start_execution(stateMachineArn=machine, input='{"who": "Ada"}')["executionArn"]
    restart_all()
    claimed = client.get_activity_task(activityArn=activity)
    assert json.loads(claimed["input"]) == {"who": "Ada"}, claimed
    client.send_task_heartbeat(taskToken=claimed["taskToken"])
    restart_all()
    client.send_task_success(taskToken=claimed["taskToken"], output='"hello"')
    wanted = ["ExecutionStarted", "TaskStateEntered", "ActivityScheduled", "ActivityStarted", "ActivitySucceeded", "TaskStateExited"]
    events = client.get_execution_history(executionArn=execution)["events"]
    assert [event["type"] for event in events] == [*wanted, "ExecutionSucceeded"], events
    assert cluster.quorate("get", "--prefix", "") == ""


def test_an_execution_goes_on_in_a_cluster_that_was_restored_from_a_snapshot(binary, folder, cluster, api):
    def finish(api: StepFunctions) -> None:
        claimed = api.call("GetActivityTask", activityArn=f"{ARN}:activity:greet")
        api.call("SendTaskSuccess", taskToken=claimed["taskToken"], output="1")

    machine = api.create("hello", sequence(task("greet")), "greet")
    finished = api.begin(machine, "finished")
    finish(api)
    api.ended(finished)
    events = api.history(finished)
    waiting = api.begin(machine, "waiting")
    cluster.quorate("snapshot", "save", folder / "backup.db")
    cluster.kill()

    restored = Cluster(binary, folder / "restored", 1, name=cluster.name)
    restored.quorate("snapshot", "restore", folder / "backup.db", "--config", restored[0].config)
    api = StepFunctions(restored.up())
    assert api.history(finished) == events
    finish(api)
    assert api.ended(waiting)["output"] == "1"


@pytest.mark.parametrize("size", [pytest.param(Size(10, 100, 2), id="small"), pytest.param(Size(500, 1000, 20), id="full", marks=pytest.mark.long)])
def test_under_kills_each_execution_ends_once_and_each_effect_happens_once_and_in_order(cluster, api, chance, size):
    """Each execution has three steps with compensations. Every third one then fails."""

    def step(name: str) -> dict[str, Any]:
        undo = {"Resource": f"{ARN}:activity:effect", "Parameters": {"do": f"undo {name}", "n.$": "$operation.arguments.n"}}
        return task("effect", Parameters={"do": name, "n.$": "$.n"}, ResultPath=None, Compensate=undo)

    wait = {"Type": "Wait", "SecondsPath": "$.seconds"}
    count = task("quorate:txn", Parameters={"Then": [{"Put": {"Key.$": "States.Format('seen/{}', $.n)", "Value": "x"}}]}, ResultPath=None)
    verdict = task("effect", Parameters={"do": "decide", "n.$": "$.n"})
    machine = api.create("saga", sequence(step("a"), wait, step("b"), count, step("c"), verdict), "effect")
    deliveries: collections.Counter[str] = collections.Counter()
    effects: dict[int, list[str]] = collections.defaultdict(list)
    mutex, room, stops = threading.Lock(), threading.Semaphore(size.executions), threading.Event()

    def do(operation: str, data: dict[str, Any]) -> None:
        with mutex:
            deliveries[operation] += 1
            if deliveries[operation] == 1:
                effects[data["n"]].append(data["do"])
                if data["do"] == "decide":
                    room.release()
        if data["do"] == "decide" and data["n"] % 3 == 0:
            raise LookupError("Declined")

    started: dict[int, str] = {}
    numbers = itertools.count()

    def keep_starting() -> None:
        while not stops.is_set():
            if room.acquire(timeout=0.1):
                number = next(numbers)
                started[number] = api.begin(machine, str(number), {"n": number, "seconds": 1 + number % size.wait_s})

    api.work("effect", do, 6)
    with ThreadPoolExecutor(2) as pool:
        starters = [pool.submit(keep_starting) for _ in range(2)]
        try:
            until("enough executions run", lambda: len(started) >= size.executions)
            for _ in range(size.kills):
                node = chance.choice(cluster.nodes)
                time.sleep(chance.random() * 0.4)
                node.kill()
                time.sleep(chance.random() * 0.4)
                node.restart()
        finally:
            stops.set()
        for starter in starters:
            starter.result()
    for number, execution in started.items():
        fails, described, events = number % 3 == 0, api.ended(execution), api.history(execution)
        assert described["status"] == ("FAILED" if fails else "SUCCEEDED"), described
        assert [event["id"] for event in events] == list(range(1, len(events) + 1)), events
        assert [event for event in events if event["type"].startswith("Execution")] == [events[0], events[-1]], events
        wanted = ["a", "b", "c", "decide"] + (["undo c", "undo b", "undo a"] if fails else [])
        assert effects[number] == wanted, (number, effects[number])
    again = sum(deliveries.values()) - len(deliveries)
    print(f"\n{size.kills} kills, {len(started)} executions; {again} of {len(deliveries)} tasks were offered again with the same operation id")
    keys = json.loads(cluster.quorate("get", "--prefix", "seen/", "--output=json"))["kvs"]
    assert [key["version"] for key in keys] == ["1"] * len(started), "each transaction on keys is applied once"


@pytest.mark.parametrize("pauses", [2, pytest.param(12, marks=[pytest.mark.long, pytest.mark.quiet])])
def test_executions_go_on_after_the_pause_of_a_kill(cluster, api, pauses):
    """Executions that call the store in a loop need the head of their shard all the time. The test prints the pauses, and does not judge them."""
    machine, longest = api.create("loop", loop(task("quorate:txn", Parameters={"Then": [{"Get": "key"}]}, ResultPath=None))), []
    for round_ in range(1 + pauses):
        running = [api.begin(machine, f"{round_}-{at}") for at in range(6)]
        time.sleep(0.3)
        node = cluster[round_ % len(cluster)]
        node.kill()
        killed = time.time()
        for execution in running:
            newest = {"executionArn": execution, "reverseOrder": True, "maxResults": 1}
            until("it goes on", lambda newest=newest, killed=killed: api.call("GetExecutionHistory", **newest)["events"][0]["timestamp"] > killed + 0.1)
        for execution in running:
            api.call("StopExecution", executionArn=execution)
        times = [[event["timestamp"] for event in api.history(execution)[:-3]] for execution in running]
        longest.append(max(later - earlier for own in times for earlier, later in zip(own, own[1:])))
        node.restart()
        time.sleep(2)  # until it is back in all chains, so that the next kill is the only fault
    young = longest.pop(0)  # in a shard's first two seconds, the swami waits 750 ms for a silent member
    print(f"\nlongest pause: median {statistics.median(longest):.2f} s, at most {max(longest):.2f} s; in a new shard {young:.2f} s")
