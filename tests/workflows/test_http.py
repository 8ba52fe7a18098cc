"""Workflows in `/v1`, and the commands that search, count and show queues."""

from __future__ import annotations

import json
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timezone
from typing import Any

import boto3
import pytest
from rig import Cluster, Node, until

from .states import ARN, FICKLE, ROLE, sequence, task

NAP = sequence({"Type": "Wait", "Seconds": 600})


@pytest.fixture(scope="module")
def cluster(binary, module_folder):
    return Cluster(binary, module_folder).up()


def pages(node: Node, path: str | None, member: str) -> list[Any]:
    items = []
    while path:
        page = node.do(f"GET {path}").json()
        items += page[member]
        path = page.get("next")
    return items


def results(node: Node, verb: str, **body: Any) -> list[dict[str, Any]]:
    return node.do(f"POST /v1/executions/{verb}", body).json()["results"]


def test_the_executions_of_all_machines_are_found_in_order_and_counted(cluster):
    node = cluster[0]
    sizes = {"busy": 60, "calm": 7, "idle": 0, "once": 1}
    for machine in sizes:
        node.do(f"PUT /v1/workflows/{machine}", {"definition": FICKLE})
    for turn in range(3):
        entries = [{"machine": machine, "name": f"Job-{at}", "input": json.dumps(at % 5 == 0)} for machine, size in sizes.items() for at in range(turn, size, 3)]
        assert {result["status"] for result in results(node, "start", executions=entries)} == {200}

    def found(query: str) -> list[dict[str, Any]]:
        return pages(cluster[1], f"/v1/executions?{query}", "executions")

    everything = found("name=job&limit=1000")
    dates = [one["startDate"] for one in everything]
    assert len({one["executionArn"] for one in everything}) == 68 and dates == sorted(dates, reverse=True)
    assert found("name=job&limit=7") == everything
    assert found("name=job&status=failed&limit=2") == [one for one in everything if one["status"] == "FAILED"]
    assert found("machine=calm&limit=3") == [one for one in everything if one["stateMachineArn"].endswith(":calm")]
    assert [one["name"] for one in found("name=OB-59")] == ["Job-59"]
    assert found("name_prefix=job-5&limit=4") == [one for one in everything if one["name"].startswith("Job-5")]
    assert found("name_prefix=ob") == found("name_exact=job-5") == []
    for flag, text, count in (("--name-exact", "Job-5", 2), ("--name-prefix", "job-5", 12)):
        assert len(json.loads(cluster.quorate("workflow", "list", flag, text, "--output", "json"))["executions"]) == count
    assert cluster.quorate("workflow", "count", "busy", "--name-prefix", "job-5").splitlines()[1].split() == ["busy", "0", "8", "3", "0", "0"]
    since, until_ = (datetime.fromtimestamp(dates[at], timezone.utc).isoformat(timespec="milliseconds").replace("+00:00", "Z") for at in (50, 10))
    assert found(f"name=job&since={since}&until={until_}&limit=9") == [one for one in everything if dates[50] <= one["startDate"] <= dates[10]]
    assert found("name=job&until=1h") == []

    counts = {one["stateMachineArn"].rsplit(":")[-1]: one["counts"] for one in pages(node, "/v1/executions/count?name=job", "stateMachines")}
    assert counts == {"busy": {"FAILED": 12, "SUCCEEDED": 48}, "calm": {"FAILED": 2, "SUCCEEDED": 5}, "once": {"FAILED": 1}}
    assert cluster.quorate("workflow", "count", "calm").splitlines()[1].split() == ["calm", "0", "5", "2", "0", "0"]
    listed = json.loads(cluster.quorate("workflow", "list", "--status", "failed", "--name", "job-0", "--since", "1h", "--output", "json"))
    assert listed == {"executions": [one for one in everything if one["name"] == "Job-0"]}


def test_each_part_of_a_batch_has_its_own_result_and_a_request_waits_for_the_end(cluster):
    node = cluster[0]
    node.do("PUT /v1/workflows/nap", {"definition": NAP})
    started = results(node, "start", machine="nap", input={"n": 2**63 + 1}, executions=[{"name": "a"}, {"name": "b"}, {"machine": "none"}])
    assert [result.get("exception", result["status"]) for result in started] == [200, 200, "StateMachineDoesNotExist"]
    running = node.do("GET /v1/executions/nap:a?wait=50ms").json()
    assert (running["status"], json.loads(running["input"])) == ("RUNNING", {"n": 2**63 + 1})
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(cluster[1].do, "GET /v1/executions/nap:a?wait=60")
        assert [result["status"] for result in results(node, "stop", executions=["nap:c", "nap:a"], cause="enough")] == [404, 200]
        assert waiting.result().json()["cause"] == "enough"
    assert [result["status"] for result in results(node, "redrive", executions=["nap:a", f"{ARN}:execution:nap:b"])] == [200, 409]
    assert [event["id"] for event in pages(node, "/v1/executions/nap:a/history?limit=2&reverse=true", "events")] == [5, 4, 3, 2, 1]

    for request, body, why in (
        ("POST /v1/executions/stop", {"executions": ["nap:a", 7]}, "each entry"),
        ("POST /v1/executions/stop", {"executions": ["nap:a"] * 101}, "at most 100"),
        ("POST /v1/executions/start", {"machine": "nap", "input": ["0123456789"] * 30_000, "executions": [{}] * 100}, "beside `executions`"),
        ("POST /v1/executions/stop", {"cause": [0], "executions": ["nap:a"]}, "beside `executions`"),
        ("POST /v1/executions/nap:a/stop", {"reason": "x"}, "no member `reason`"),
        ("GET /v1/executions?since=yesterday", None, "`since` is a time"),
        ("GET /v1/executions?after=x", None, "InvalidToken"),
        ("GET /v1/executions/nap:a/graph?map=S0&iteration=0", None, "no Map"),
        ("GET /v1/executions/nap:a/visits?state=other", None, "no state"),
    ):
        refusal = node.request(request, body)
        assert refusal.status == 400 and why in refusal.text, refusal
    assert node.do("GET /v1/executions/nap:a").json()["status"] == "RUNNING"


def test_the_graph_counts_iterations_and_a_queue_knows_the_workers_of_all_nodes(cluster):
    node = cluster[0]
    work = {"StartAt": "Work", "States": {"Work": task("pack", End=True)}}
    node.quorate("workflow", "create", "each", "-", input=json.dumps(sequence({"Type": "Map", "ItemProcessor": work})))
    node.quorate("workflow", "start", "each", "[10, 11, 12]", "--name", "one")
    assert node.do("GET /v1/activities/pack/queue").json()["queue"] == {"queued": 3, "pollers": 0}
    assert "no worker has polled" in node.quorate("workflow", "queues")
    for command in ("cat", "false"):
        cluster[2].attempt("worker", "pack", "--count", 1, "--", command)
    [activity] = node.do("GET /v1/activities").json()["activities"]
    assert activity["queue"]["lastPollDate"] > activity["creationDate"], activity

    def boxes(query: str = "") -> dict[str, Any]:
        return {box.get("state"): box for box in node.do(f"GET /v1/executions/each:one/graph?{query}").json()["boxes"]}

    assert (boxes()["Work"]["mark"], boxes()["Work"]["counts"]) == ("failed", {"failed": 1, "aborted": 1, "succeeded": 1})
    assert [one["mark"] for one in boxes()["S0"]["iterations"]] == ["succeeded", "failed", "aborted"]
    assert boxes("map=S0&iteration=0")["Work"]["counts"] == {"succeeded": 1}
    edges = node.do("GET /v1/executions/each:one/graph").json()["edges"]
    assert {(edge.get("from"), edge.get("to")): edge["taken"] for edge in edges} == {(None, "S0"): 1, ("S0", None): 0}
    visits = pages(node, "/v1/executions/each:one/visits?state=Work&limit=2", "visits")
    assert [(one["iteration"], one["input"], one.get("output"), one.get("error")) for one in visits] == [
        ("0", "10", "10", None), ("1", "11", None, "Quorate.Worker.Failed"), ("2", "12", None, None),
    ]

    with ThreadPoolExecutor() as pool:
        worker = pool.submit(cluster[1].attempt, "worker", "pack", "--count", 2, "--", "cat")
        until("the poll is counted", lambda: node.do("GET /v1/activities/pack/queue").json()["queue"]["pollers"] == 1)
        node.do("POST /v1/executions/each:one/redrive")
        worker.result()
    assert boxes()["Work"]["counts"] == {"succeeded": 3}


def test_the_machines_of_all_regions_are_listed(cluster):
    far = boto3.Session("any", "any", region_name="eu-west-1").client("stepfunctions", endpoint_url=cluster[0].url)
    arn = far.create_state_machine(name="far", definition=json.dumps(NAP), roleArn=ROLE)["stateMachineArn"]
    assert arn in [one["stateMachineArn"] for one in pages(cluster[0], "/v1/workflows?limit=2", "stateMachines")]
    assert [one["name"] for one in pages(cluster[0], "/v1/workflows?region=eu-west-1", "stateMachines")] == ["far"]
    execution = cluster.quorate("workflow", "start", arn)
    assert [one["executionArn"] for one in pages(cluster[0], "/v1/executions?limit=1", "executions")][:1] == [execution]
