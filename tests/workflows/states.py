"""Definitions of workflows, and a client of the Step Functions API that goes to the next node when one is down."""

from __future__ import annotations

import contextlib
import json
import threading
import time
from collections.abc import Callable
from typing import Any

import boto3
from botocore.config import Config
from rig import PATIENCE_S, UNREACHABLE, Cluster, RefusedError, until

ROLE = "arn:aws:iam::000000000000:role/test"
ARN = "arn:aws:states:us-east-1:000000000000"
#: Fails for the input `true`.
FICKLE = {
    "StartAt": "Ask",
    "States": {
        "Ask": {"Type": "Choice", "Choices": [{"Variable": "$", "BooleanEquals": True, "Next": "No"}], "Default": "Yes"},
        "No": {"Type": "Fail"},
        "Yes": {"Type": "Succeed"},
    },
}


def sequence(*states: dict[str, Any], **fields: Any) -> dict[str, Any]:
    """A definition whose states follow each other."""
    named = {f"S{at}": {**state, "Next": f"S{at + 1}"} for at, state in enumerate(states[:-1])}
    last = states[-1] if states[-1]["Type"] in ("Fail", "Succeed") else {**states[-1], "End": True}
    return {"StartAt": "S0", "States": {**named, f"S{len(states) - 1}": last}, **fields}


def loop(state: dict[str, Any]) -> dict[str, Any]:
    """A definition that repeats one state until its data has the member `done`."""
    again = {"Type": "Choice", "Choices": [{"Variable": "$.done", "IsPresent": True, "Next": "End"}], "Default": "S"}
    return {"StartAt": "S", "States": {"S": {**state, "Next": "Again"}, "Again": again, "End": {"Type": "Succeed"}}}


def task(resource: str, **fields: Any) -> dict[str, Any]:
    """A task on the service `SERVICE:OPERATION`, or on the activity with this name."""
    return {"Type": "Task", "Resource": f"arn:aws:states:::{resource}" if ":" in resource else f"{ARN}:activity:{resource}", **fields}


def told(cluster: Cluster, kind: str, text: str) -> list[dict[str, Any]]:
    """Waits until the cluster has events of this kind whose message has this text, and returns them."""

    def events() -> list[dict[str, Any]]:
        listed = cluster[0].do(f"GET /v1/events?kind={kind}&limit=1000").json()["events"]
        return [event for event in listed if text in event["message"]]

    return until(f"an event {kind} names {text}", events)


class ClosedError(Exception):
    """The test is over, and the ports of its nodes may belong to another one."""


class StepFunctions:
    """A client for any number of threads. As a context manager, it ends its workers."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.local = threading.local()
        self.is_closed = False

    def __enter__(self) -> StepFunctions:  # noqa: PYI034
        return self

    def __exit__(self, *_: object) -> None:
        self.is_closed = True

    def boto3(self, node: int = 0, key: tuple[str, str] = ("any", "any")) -> Any:
        config = Config(inject_host_prefix=False, read_timeout=70, retries={"max_attempts": 10})
        session = boto3.Session(*key, region_name="us-east-1")
        return session.client("stepfunctions", endpoint_url=self.cluster[node].url, config=config)

    def call(self, operation: str, **request: Any) -> Any:
        """Repeats a request until a node answers it. Each thread stays with one node for as long as that one answers.

        An answer with a status below 500 raises RefusedError, with the exception's name and its message.
        """
        deadline, local = time.monotonic() + PATIENCE_S, self.local
        target = operation if "." in operation else f"AWSStepFunctions.{operation}"
        while True:
            if self.is_closed:
                raise ClosedError
            if not getattr(local, "connection", None):
                local.node = (getattr(local, "node", threading.get_native_id()) + 1) % len(self.cluster)
                local.connection = self.cluster[local.node].connect(timeout=70)
            try:
                local.connection.request("POST", "/", json.dumps(request).encode(), {"X-Amz-Target": target})
                response = local.connection.getresponse()
                answer = json.loads(response.read())
                if response.status == 200:
                    return answer
                if response.status < 500:
                    raise RefusedError(f"{answer['__type']}: {answer.get('message')}")
            except UNREACHABLE as error:
                answer = error
            local.connection.close()
            local.connection = None
            assert time.monotonic() < deadline, f"no node answers {operation}: {answer}"
            time.sleep(0.02)

    def create(self, name: str, definition: dict[str, Any], *activities: str) -> str:
        for activity in activities:
            self.call("CreateActivity", name=activity)
        return self.call("CreateStateMachine", name=name, definition=json.dumps(definition), roleArn=ROLE)["stateMachineArn"]

    def begin(self, machine: str, name: str, data: Any = None) -> str:
        """Starts an execution once, however often the request is repeated."""
        try:
            return self.call("StartExecution", stateMachineArn=machine, name=name, input=json.dumps(data or {}))["executionArn"]
        except RefusedError as refusal:
            assert "ExecutionAlreadyExists" in str(refusal), refusal
            return f"{machine.replace(':stateMachine:', ':execution:')}:{name}"

    def ended(self, execution: str) -> dict[str, Any]:
        def described() -> Any:
            answer = self.call("DescribeExecution", executionArn=execution)
            return answer if answer["status"] != "RUNNING" else None

        return until(f"{execution} ends", described)

    def history(self, execution: str) -> list[dict[str, Any]]:
        events, more = [], {}
        while True:
            page = self.call("GetExecutionHistory", executionArn=execution, maxResults=1000, **more)
            events += page["events"]
            if not page.get("nextToken"):
                return events
            more = {"nextToken": page["nextToken"]}

    def work(self, activity: str, do: Callable[[str, Any], Any], count: int = 1) -> None:
        """Starts workers, which give `do` the operation id and the input of each task. A LookupError fails the task."""

        def serve() -> None:
            while True:
                claimed = self.call("GetActivityTask", activityArn=f"{ARN}:activity:{activity}")
                if not claimed.get("taskToken"):
                    continue
                try:
                    answer = ("SendTaskSuccess", {"output": json.dumps(do(claimed["operationId"], json.loads(claimed["input"])))})
                except LookupError as error:
                    answer = ("SendTaskFailure", {"error": str(error)})
                try:
                    self.call(answer[0], taskToken=claimed["taskToken"], **answer[1])
                except RefusedError as refusal:
                    assert "TaskTimedOut" in str(refusal), refusal  # a node took the answer, and died before it said so

        def serve_until_closed() -> None:
            with contextlib.suppress(ClosedError):
                serve()

        for _ in range(count):
            threading.Thread(target=serve_until_closed, daemon=True).start()
