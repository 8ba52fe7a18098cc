#!/usr/bin/env python3
"""What a saga concludes from real answers, whether numbers stay exact, and how a person learns of a parked compensation."""

from __future__ import annotations

import http.server
import itertools
import json
import sys
import threading
import urllib.request
from collections.abc import Iterator
from typing import Any

from nodes import ARN, Nodes, main, sequence, task, until

FUNCTION = "arn:aws:lambda:us-east-1:000000000000:function:"
NUMBERS = "[9007199254740993,1.123456789012345678,-123456789012345678901]"


class Callee(http.server.BaseHTTPRequestHandler):
    """Gives the answers that the request names, one after the other, and then the request itself.

    A number is a status. A text is the type of a function's error.
    """

    counts: dict[str, int] = {}  # noqa: RUF012
    undone: list[str] = []  # noqa: RUF012

    def do_POST(self) -> None:
        key, body = self.headers["Idempotency-Key"], self.rfile.read(int(self.headers["Content-Length"]))
        request = json.loads(body)
        if key.endswith(":undo"):
            self.undone.append(request["name"])
        count = self.counts.get(key, 0)
        self.counts[key] = count + 1
        answer = [*request.get("answers", [])[count:], 200][0]
        self.send_response(200 if isinstance(answer, str) else answer)
        if isinstance(answer, str):
            self.send_header("X-Amz-Function-Error", "Unhandled")
            body = json.dumps({"errorType": answer} if answer else {}).encode()
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: Any) -> None:
        pass


def start(nodes: Nodes) -> str:
    """Starts the nodes and a callee, and returns its address."""
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Callee)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    url = f"http://127.0.0.1:{server.server_port}"
    nodes.settings = f'[workflows]\nhttp_allowed = ["{url}"]\nlambda_endpoint = "{url}"\n'
    nodes.up()
    return url


def refusals(nodes: Nodes, url: str) -> Iterator[str]:
    undo = {"Resource": f"{FUNCTION}undo", "Parameters": {"name.$": "$$.Execution.Name"}}
    post = task("http:invoke", Parameters={"ApiEndpoint": url, "Method": "POST", "RequestBody.$": "$"})
    steps = {"http": post, "function": {"Type": "Task", "Resource": f"{FUNCTION}work"}}
    machines = {kind: nodes.create(kind, sequence({**step, "Compensate": undo})) for kind, step in steps.items()}
    done = {
        "http": [[409], [303], [503, 409], [503, 401], [503, 404]],
        "function": [[""], ["Sandbox.Timedout"], ["Runtime.ExitError"], [409], [500, 403], [500, 404]],
    }
    not_done = {"http": [[402], [503, 422]], "function": [["NoFunds"], [500, "NoFunds"]]}
    names = {
        f"{outcome}-{kind}-{at}": (kind, answers)
        for outcome, cases in [("done", done), ("refused", not_done)]
        for kind in machines
        for at, answers in enumerate(cases[kind])
    }
    executions = [nodes.begin(machines[kind], name, {"answers": answers}) for name, (kind, answers) in names.items()]
    assert {nodes.ended(execution)["status"] for execution in executions} == {"FAILED"}
    assert sorted(Callee.undone) == sorted(name for name in names if name.startswith("done")), Callee.undone
    yield "a call is undone unless it was definitely refused"

    tries = itertools.count()

    def is_spared(kind: str) -> bool:
        name = f"first-{next(tries)}"
        nodes.ended(nodes.begin(machines[kind], name, {"answers": [403]}))
        return name not in Callee.undone

    # A node that has just become the head of a shard takes each call for a repetition.
    until("a 403 counts as a refusal", lambda: is_spared("http") and is_spared("function"))
    yield "a first request that was turned away is not undone"

    machine = nodes.create("command", sequence(task("command", Compensate={**undo, "Unknown": "UNDO_ANYWAY"})), "command")
    for name, script in [("failed", "exit 1"), ("killed", "kill -KILL $$"), ("endless", "head -c 300000 /dev/zero")]:
        execution = nodes.begin(machine, name)
        nodes.quorate("worker", "command", "--count", "1", "--", "/bin/sh", "-c", script)
        nodes.ended(execution)
    assert [name in Callee.undone for name in ("failed", "killed", "endless")] == [False, True, True], Callee.undone
    yield "so is a worker's command that was killed, or whose result was too large"


def numbers(nodes: Nodes, url: str) -> Iterator[str]:
    keep = {"Type": "Pass", "QueryLanguage": "JSONata", "Output": "{% $states.input %}"}
    items = {"StartAt": "Keep", "States": {"Keep": {**keep, "End": True}}}
    is_larger = {"Variable": "$[0]", "NumericGreaterThan": 9007199254740992, "Next": "S1"}
    post = {"ApiEndpoint": url, "Method": "POST", "RequestBody": {"n.$": "$kept"}}
    definition = sequence(
        {"Type": "Choice", "Choices": [is_larger]},
        {"Type": "Map", "ItemProcessor": items, "Assign": {"kept.$": "$"}},
        task("http:invoke", Parameters=post, OutputPath="$.ResponseBody"),
        {"Type": "Task", "Resource": f"{FUNCTION}echo", "OutputPath": "$.n"},
        task("copy"),
    )
    del definition["States"]["S0"]["Next"]
    nodes.create("numbers", definition, "copy")
    assert nodes.quorate("workflow", "start", "numbers", NUMBERS, "--name", "run").returncode == 0
    nodes.quorate("worker", "copy", "--count", "1", "--", "/bin/cat")
    assert nodes.ended(f"{ARN}:execution:numbers:run").get("output") == NUMBERS
    assert NUMBERS in nodes.quorate("workflow", "history", "numbers:run").stdout
    yield "numbers that a double would change pass through states, calls, a worker and the command line"


def parking(nodes: Nodes) -> Iterator[str]:
    def count(node: int) -> int:
        with urllib.request.urlopen(f"http://{nodes.endpoint(node)}/metrics", timeout=60) as page:
            lines = page.read().decode().splitlines()
        return next(int(line.split()[1]) for line in lines if line.startswith("quorate_workflow_executions_parked"))

    def listed(*words: str) -> list[str]:
        return [line.split()[0] for line in nodes.quorate("workflow", "list", *words, "--status", "parked").stdout.splitlines()[1:]]

    undo = {"Resource": f"{FUNCTION}undo", "Parameters": {"name": "stuck", "answers": ["Broken"]}, "Retry": [{"ErrorEquals": ["Other"]}]}
    definition = sequence({"Type": "Task", "Resource": f"{FUNCTION}work", "Compensate": undo}, {"Type": "Fail"})
    machine = nodes.create("stuck", definition)
    first = nodes.begin(machine, "first")
    second = nodes.begin(nodes.create("other", definition), "second")
    until("every node counts both", lambda: all(count(node) == 2 for node in range(nodes.nodes)))
    [item] = nodes.call("ListExecutions", stateMachineArn=machine)["executions"]
    assert item["status"] == "RUNNING" and item["compensation"]["status"] == "PARKED" and "Broken" in item["compensation"]["reason"], item
    assert sorted(listed()) == ["other:second", "stuck:first"] and listed("stuck") == ["stuck:first"], listed()
    assert "PARKED" in nodes.quorate("workflow", "list", "stuck").stdout
    page = nodes.call("Quorate.ListParkedExecutions", maxResults=1)
    rest = nodes.call("Quorate.ListParkedExecutions", nextToken=page["nextToken"])
    assert sorted(item["executionArn"] for item in page["executions"] + rest["executions"]) == sorted([first, second])
    until("the log says why, and what to do", lambda: f"redrive {first}" in nodes.log(0).read_text())
    yield "a parked compensation shows in lists, the metric and the log"

    nodes.kill(0)
    nodes.up()
    until("the node counts both again", lambda: count(0) == 2)
    nodes.call("RedriveExecution", executionArn=first)
    nodes.call("StopExecution", executionArn=second, error="Quorate.Skip")
    assert not listed()
    until("no node counts any", lambda: all(count(node) == 0 for node in range(nodes.nodes)))
    yield "it shows after a restart, until it is redriven or skipped"


def sagas(nodes: Nodes) -> Iterator[str]:
    url = start(nodes)
    yield from refusals(nodes, url)
    yield from numbers(nodes, url)
    yield from parking(nodes)


if __name__ == "__main__":
    main("sagas", sys.argv[1], 3, 2780, [sagas])
