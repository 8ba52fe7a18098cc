#!/usr/bin/env python3
"""Kills nodes at random moments while workflows run, and judges the histories and the workers' own records."""

from __future__ import annotations

import argparse
import collections
import itertools
import json
import random
import statistics
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from nodes import ARN, ROLE, Nodes, loop, main, sequence, task, until

ARGS = argparse.Namespace()


def one_activity(nodes: Nodes) -> Iterator[str]:
    def restart_all() -> None:
        nodes.down(keep=True)
        nodes.up()

    nodes.up()
    client = nodes.boto3()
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
    yield "boto3 runs an activity through two deaths of all nodes"

    def quorate(*words: str) -> str:
        done = nodes.quorate(*words)
        assert done.returncode == 0, done.stderr
        return done.stdout

    assert quorate("get", "--prefix", "") == ""
    yield "etcd's API shows nothing of it"

    waiting, file = client.start_execution(stateMachineArn=machine)["executionArn"], str(nodes.home / "backup.db")
    quorate("snapshot", "save", file)
    nodes.down(keep=True)
    restored = Nodes(nodes.binary, nodes.home / "restored", 1, nodes.base)
    restored.home.mkdir()
    restored.command(0)
    quorate("snapshot", "restore", file, "--config", str(restored.home / "node-0.toml"))
    try:
        restored.up()
        assert len(restored.history(execution)) == len(events)
        claimed = restored.call("GetActivityTask", activityArn=activity)
        restored.call("SendTaskSuccess", taskToken=claimed["taskToken"], output="1")
        assert restored.ended(waiting)["output"] == "1"
    finally:
        restored.down()
    yield "an execution goes on in a cluster that was restored from a snapshot"


def under_kills(nodes: Nodes) -> Iterator[str]:
    """Each execution has three steps with compensations. Every third one then fails."""
    nodes.up()

    def step(name: str) -> dict[str, Any]:
        undo = {"Resource": f"{ARN}:activity:effect", "Parameters": {"do": f"undo {name}", "n.$": "$operation.arguments.n"}}
        return task("effect", Parameters={"do": name, "n.$": "$.n"}, ResultPath=None, Compensate=undo)

    wait = {"Type": "Wait", "SecondsPath": "$.seconds"}
    count = task("quorate:txn", Parameters={"Then": [{"Put": {"Key.$": "States.Format('seen/{}', $.n)", "Value": "x"}}]}, ResultPath=None)
    verdict = task("effect", Parameters={"do": "decide", "n.$": "$.n"})
    machine = nodes.create("saga", sequence(step("a"), wait, step("b"), count, step("c"), verdict), "effect")
    deliveries: collections.Counter[str] = collections.Counter()
    effects: dict[int, list[str]] = collections.defaultdict(list)
    mutex, room, stops = threading.Lock(), threading.Semaphore(ARGS.executions), threading.Event()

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
    numbers, chance = itertools.count(), random.Random(ARGS.seed)

    def keep_starting() -> None:
        while not stops.is_set():
            if room.acquire(timeout=0.1):
                number = next(numbers)
                started[number] = nodes.begin(machine, str(number), {"n": number, "seconds": 1 + number % ARGS.wait_s})

    nodes.work("effect", do, 6)
    with ThreadPoolExecutor(2) as pool:
        starters = [pool.submit(keep_starting) for _ in range(2)]
        try:
            until("enough executions run", lambda: len(started) >= ARGS.executions)
            for _ in range(ARGS.kills):
                node = chance.randrange(nodes.nodes)
                time.sleep(chance.random() * 0.4)
                nodes.kill(node)
                time.sleep(chance.random() * 0.4)
                nodes.start(node)
                nodes.wait(node)
        finally:
            stops.set()
        for starter in starters:
            starter.result()
    for number, execution in started.items():
        fails, described, events = number % 3 == 0, nodes.ended(execution), nodes.history(execution)
        assert described["status"] == ("FAILED" if fails else "SUCCEEDED"), described
        assert [event["id"] for event in events] == list(range(1, len(events) + 1)), events
        assert [event for event in events if event["type"].startswith("Execution")] == [events[0], events[-1]], events
        wanted = ["a", "b", "c", "decide"] + (["undo c", "undo b", "undo a"] if fails else [])
        assert effects[number] == wanted, (number, effects[number])
    again = sum(deliveries.values()) - len(deliveries)
    yield f"{ARGS.kills} kills, {len(started)} executions: each ended once, without a gap, and each effect happened once and in order"
    yield f"{again} of {len(deliveries)} tasks were offered again with the same operation id"
    keys = json.loads(nodes.quorate("get", "--prefix", "seen/", "--output=json").stdout)["kvs"]
    assert [key["version"] for key in keys] == ["1"] * len(started)
    yield "each transaction on keys was applied once"


def pauses(nodes: Nodes) -> Iterator[str]:
    """Executions that call the store in a loop need the head of their shard all the time."""
    nodes.up()
    machine, longest = nodes.create("loop", loop(task("quorate:txn", Parameters={"Then": [{"Get": "key"}]}, ResultPath=None))), []
    for round_ in range(1 + ARGS.pauses):
        running = [nodes.begin(machine, f"{round_}-{at}") for at in range(6)]
        time.sleep(0.3)
        nodes.kill(round_ % nodes.nodes)
        killed = time.time()
        for execution in running:
            newest = {"executionArn": execution, "reverseOrder": True, "maxResults": 1}
            until("it goes on", lambda newest=newest, killed=killed: nodes.call("GetExecutionHistory", **newest)["events"][0]["timestamp"] > killed + 0.1)
        for execution in running:
            nodes.call("StopExecution", executionArn=execution)
        times = [[event["timestamp"] for event in nodes.history(execution)[:-3]] for execution in running]
        longest.append(max(later - earlier for own in times for earlier, later in zip(own, own[1:])))
        nodes.start(round_ % nodes.nodes)
        nodes.wait(round_ % nodes.nodes)
        time.sleep(2)  # until it is back in all chains, so that the next kill is the only fault
    young = longest.pop(0)  # in a shard's first two seconds, the swami waits 750 ms for a silent member
    pause = f"median {statistics.median(longest):.2f} s, at most {max(longest):.2f} s; in a new shard {young:.2f} s"
    yield f"executions go on after a kill; longest pause: {pause}"


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--kills", type=int, default=10)
    parser.add_argument("--executions", type=int, default=100, help="how many run at once")
    parser.add_argument("--wait-s", type=int, default=2, help="how long an execution sleeps at most")
    parser.add_argument("--pauses", type=int, default=2, help="after how many kills the pause is measured")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--base-port", type=int, default=2670)
    parser.parse_args(namespace=ARGS)
    main("kills", ARGS.binary, 3, ARGS.base_port, [one_activity, under_kills, pauses])
