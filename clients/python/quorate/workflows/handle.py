"""Starts, signals, awaits and stops an execution. Each of these requests may be repeated, so they go on through a short outage."""

from __future__ import annotations

import json
import time
import urllib.parse
import uuid
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Generic, TypeVar, cast, overload

from ..election import OUTAGE_MAX_S, POLL_INTERVAL_S
from ..errors import Refused, Unknown, Unreachable, write_error_of
from ..node import ANSWER_WITHIN_S
from .failures import end_of
from .functions import workflow_of
from .payloads import PLAIN

if TYPE_CHECKING:
    from ..client import Client

R_co = TypeVar("R_co", covariant=True)
T = TypeVar("T")

#: How long one request waits for the end, in seconds. A node that stands still is noticed then.
WAIT_S = 10.0


class Handle(Generic[R_co]):
    """One execution of a workflow, which is a function or the name of any state machine."""

    def __init__(self, client: Client, workflow: object, name: str) -> None:
        function = None if isinstance(workflow, str) else workflow_of(workflow)
        self._client = client
        self._payloads = function.payloads if function else PLAIN
        self._write_input = function.write_input if function else PLAIN.write
        self._returns: Any = function.returns if function else Any
        self.workflow = function.name if function else str(workflow)
        self.name = name
        # A version or an alias may follow the name of a state machine.
        self._path = "/v1/executions/" + urllib.parse.quote(f"{self.workflow.partition(':')[0]}:{name}", safe="")

    def result(self, timeout: float | None = None) -> R_co:
        """Waits for the end, through any outage. Raises `ExecutionFailed`, or `TimeoutError` after `timeout` seconds."""
        until = None if timeout is None else time.monotonic() + timeout
        while True:
            ended = self._wait(until)
            if ended:
                return ended[0]

    def _wait(self, until: float | None) -> tuple[R_co] | None:
        wait = WAIT_S if until is None else max(0.0, min(WAIT_S, until - time.monotonic()))
        try:
            described = self._ask("GET", f"{self._path}?wait={wait:.3f}", None, wait + ANSWER_WITHIN_S)
        except Unreachable:
            described = {"status": "RUNNING"}
        if described["status"] == "SUCCEEDED":
            return (cast("R_co", self._payloads.read(described["output"], self._returns)),)
        if described["status"] != "RUNNING":
            raise end_of(described["status"], described.get("error"), described.get("cause"))
        if until is not None and time.monotonic() >= until:
            reason = (described.get("compensation") or {}).get("reason")
            raise TimeoutError(f"{self.workflow}:{self.name} " + (f"is parked. {reason}" if reason else "has not ended"))
        return None

    def signal(self, name: str, data: Any = None, *, id: str | None = None) -> None:
        """Sends a signal, which waits in the execution until it is taken. Of several with the same `id`, only the first counts."""
        self._ask("POST", f"{self._path}/signals", {"name": name, "payload": self._payloads.write(data), "id": id or uuid.uuid4().hex})

    def stop(self, cause: str | None = None) -> None:
        """Stops the execution, which then undoes its steps."""
        self._ask("POST", f"{self._path}/stop", {"cause": cause} if cause else {})

    @overload
    def state(self) -> Any: ...

    @overload
    def state(self, kind: type[T]) -> T | None: ...

    def state(self, kind: Any = Any) -> Any:
        """What the workflow has last given to `ctx.show`, or None."""
        shown = self.describe().get("state")
        return None if shown is None else self._payloads.read(shown, kind)

    def describe(self) -> dict[str, Any]:
        """The execution as `/v1` shows it, with `status`, `build` and `compensation`."""
        return dict(self._ask("GET", self._path, None))

    def _start(self, data: Any, labels: Mapping[str, str] | None, priority: int) -> None:
        text = self._write_input(data)
        body = {"name": self.name, "input": text, "labels": dict(labels or {}), "priority": priority}
        try:
            self._ask("POST", f"/v1/workflows/{urllib.parse.quote(self.workflow, safe='')}/executions", body)
        except Refused as refused:
            # The name is taken, perhaps by an earlier copy of this request.
            if refused.exception != "ExecutionAlreadyExists":
                raise
            if self._payloads.read(self.describe()["input"]) != self._payloads.read(text):
                raise

    def _ask(self, method: str, path: str, body: Any, timeout: float = ANSWER_WITHIN_S) -> Any:
        until, unknown = time.monotonic() + OUTAGE_MAX_S, None
        while True:
            try:
                status, answer = self._client.request(method, path, None if body is None else json.dumps(body), timeout)
                if status == 200:
                    return answer
                raise write_error_of(status, answer)
            except Unreachable as error:
                unknown = error if isinstance(error, Unknown) else unknown
                if time.monotonic() >= until:
                    raise unknown or error from None
                time.sleep(POLL_INTERVAL_S)


def start(client: Client, workflow: object, data: Any, name: str | None, labels: Mapping[str, str] | None, priority: int) -> Handle[Any]:
    """Starts an execution, or finds the one that has this name and this input."""
    handle: Handle[Any] = Handle(client, workflow, name or str(uuid.uuid4()))
    handle._start(data, labels, priority)
    return handle
