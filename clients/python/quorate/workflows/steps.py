"""Calls steps, undos and queries.

| the step | its report |
| --- | --- |
| returns | its result |
| raises `Failure` | that failure |
| cannot read its input | `Quorate.Worker.InvalidInput`, which is tried again |
| raises anything else, or has a result that cannot be written or does not fit | `Quorate.Unknown`, which is tried again |

A thread cannot be interrupted, so an attempt that has timed out or was stopped may still have its effect. So an undo, a query and a resend
wait for all earlier tasks of their operation. A retry does not, or a timeout would be of no use against a step that hangs.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import dataclasses
import inspect
import threading
from collections.abc import Callable, Iterator, Mapping
from typing import Any

from ..errors import Failure
from ..tracing import span_below
from ..worker import CANCEL_CHECK_S, OUTPUT_BYTES_MAX, Report, Task, call_in_loop, failure_report, log
from .failures import explain
from .functions import Function
from .payloads import parse
from .run import Json

INVALID_INPUT = "Quorate.Worker.InvalidInput"

_task: contextvars.ContextVar[Task] = contextvars.ContextVar("task")


def current_task() -> Task:
    """The attempt of the step that calls this. Give its `operation_id` to whatever the step changes."""
    try:
        return _task.get()
    except LookupError:
        raise RuntimeError("only a step that a worker has called has a task") from None


@dataclasses.dataclass
class Steps:
    """Any number of threads may call `perform`."""

    functions: dict[str, Function]
    build: str
    #: Where async steps run.
    loop: asyncio.AbstractEventLoop
    #: What a test calls instead of some steps.
    stand_ins: Mapping[str, Callable[..., Any]] = dataclasses.field(default_factory=dict)
    #: Gets what has gone wrong.
    tell: Callable[[str], None] = log.warning
    #: The tasks of each operation, in the order of their arrival.
    _lines: dict[str, list[object]] = dataclasses.field(default_factory=dict)
    _changed: threading.Condition = dataclasses.field(default_factory=threading.Condition)

    def perform(self, code: Json, text: str, task: Task) -> Report:
        """`code` and `text` are the members `code` and `input` of the task."""
        subject = f"the {code['kind']} '{code['step']}' of {execution_name(code)}"
        try:
            given = parse(text)
            if code["kind"] == "step":
                data = [given]
            else:
                data, task = [given["arguments"], given.get("result")], dataclasses.replace(task, step_id=given["id"])
            with self._turn(code, task, subject), span_below(task.trace_parent):
                output = self._call(code, data, task)
            if len(output.encode()) > OUTPUT_BYTES_MAX:
                raise ValueError(f"the result of '{code['step']}' has more than {OUTPUT_BYTES_MAX} bytes")
            return Report({"output": output})
        except Failure as failure:
            if failure.error == INVALID_INPUT:
                self.tell(f"{subject} cannot begin. {failure.cause}")
            return failure_report(failure.error, failure.cause)
        except BaseException as error:  # noqa: BLE001 (also `SystemExit`, which would end only this thread)
            cause = explain(error)
            if not task.cancelled.is_set():
                self.tell(f"{subject} has raised {cause}")
            return failure_report("Quorate.Unknown", cause)

    @contextlib.contextmanager
    def _turn(self, code: Json, task: Task, subject: str) -> Iterator[None]:
        operation, place = task.step_id or task.operation_id, object()
        with self._changed:
            line = self._lines.setdefault(operation, [])
            line.append(place)
        try:
            if line[0] is not place and "command" not in code:  # a task with a command is no resend
                self.tell(f"{subject} waits for an earlier attempt, which still runs")
                with self._changed:
                    while line[0] is not place and not task.cancelled.is_set():
                        self._changed.wait(CANCEL_CHECK_S)
            if task.cancelled.is_set():
                raise asyncio.CancelledError
            yield
        finally:
            with self._changed:
                line.remove(place)
                if line:
                    self._changed.notify_all()
                else:
                    del self._lines[operation]

    def _call(self, code: Json, data: list[Any], task: Task) -> str:
        if code["step"] not in self.functions:
            raise LookupError(f"the build {self.build} has no step '{code['step']}'")
        step = self.functions[code["step"]]
        try:
            arguments = step.arguments(*data)
        except (TypeError, ValueError) as error:
            raise Failure(INVALID_INPUT, f"The input of '{step.name}' does not fit: {error}") from None
        call = self.stand_ins.get(step.name, step.call)
        _task.set(task)
        try:
            result = call_in_loop(lambda: call(*arguments), task, self.loop) if inspect.iscoroutinefunction(call) else call(*arguments)
        except Failure:
            if code["kind"] == "query":
                return '{"Done":false}'
            raise
        if code["kind"] == "undo":
            return "null"  # nobody reads it
        output = step.write_result(result)
        return f'{{"Done":true,"Result":{output}}}' if code["kind"] == "query" else output


def execution_name(code: Json) -> str:
    """`WORKFLOW:NAME`, as the command line takes it."""
    return str(code["execution"].partition("execution:")[2])
