"""AWS limits each input and output to 256 KiB, and not their sum."""

from __future__ import annotations

import json
from typing import Any

import pytest
from rig import Cluster, until

from .states import ARN, StepFunctions, sequence, task

TEXT = "x" * 200_000


@pytest.fixture
def cluster(binary, folder):
    cluster = Cluster(binary, folder, 1).up()
    until("the cluster stores parts", lambda: (cluster[0].metric("quorate_feature_level") or 0) >= 10)
    return cluster


def only(name: str, state: dict[str, Any]) -> dict[str, Any]:
    return {"StartAt": name, "States": {name: {**state, "End": True}}}


def test_branches_and_iterations_with_large_inputs_run_at_once_and_survive_a_restart(cluster):
    branches = [only(f"B{n}", task("work", Parameters={"n": 100 + n, "text.$": "$.text"})) for n in range(12)]
    selector = {"n.$": "$$.Map.Item.Value", "text.$": "$$.Execution.Input.text"}
    branches.append(only("Map", {"Type": "Map", "ItemsPath": "$.items", "ItemSelector": selector, "ItemProcessor": only("Item", task("work"))}))
    api, data = StepFunctions(cluster), {"items": list(range(40)), "text": TEXT}
    execution = api.begin(api.create("wide", sequence({"Type": "Parallel", "Branches": branches}), "work"), "one", data)
    tokens: dict[int, str] = {}
    while len(tokens) < 52:
        claimed = api.call("GetActivityTask", activityArn=f"{ARN}:activity:work")
        given = json.loads(claimed["input"])
        assert given["text"] == TEXT
        tokens[given["n"]] = claimed["taskToken"]
    cluster.kill()
    cluster.up()
    for number, token in tokens.items():
        api.call("SendTaskSuccess", taskToken=token, output=str(number))
    ended = api.ended(execution)
    assert json.loads(ended["input"]) == data
    assert json.loads(ended["output"]) == [*range(100, 112), list(range(40))]


def test_a_selector_in_jsonata_sees_what_it_reads_of_a_long_input(cluster):
    selector = "{% [$states.context.Map.Item.Value, $states.input.order.by, $length($states.context.Execution.Input.text)] %}"
    state = {"Type": "Map", "Items": "{% $states.input.order.items %}", "ItemSelector": {"seen": selector}, "ItemProcessor": only("Item", {"Type": "Pass"})}
    api, data = StepFunctions(cluster), {"order": {"items": list(range(20)), "by": "me"}, "text": TEXT[:10_000]}
    ended = api.ended(api.begin(api.create("select", sequence(state, QueryLanguage="JSONata")), "one", data))
    assert json.loads(ended["output"]) == [{"seen": [n, "me", 10_000]} for n in range(20)]
