"""What a workflow, and whoever waits for one, can catch."""

from __future__ import annotations

import asyncio
import concurrent.futures
import os
import threading
import traceback

from ..errors import Failure

TIMEOUT = "States.Timeout"
#: The folders whose frames tell a user nothing: this library's, and those through which it calls functions.
MACHINERY = tuple(os.path.dirname(file) + os.sep for file in (os.path.dirname(__file__), asyncio.__file__, concurrent.futures.__file__))
#: How much an explanation has: of a message, of a stack, of the exceptions of a group, and of exceptions within exceptions.
MESSAGE_CHARS_MAX, FRAMES_MAX, INNER_MAX, DEPTH_MAX = 1000, 10, 5, 3


class StepFailed(Failure):
    """A step, or anything else that a workflow has awaited, has failed for good. Unless the workflow catches it, it fails and is undone."""

    def __str__(self) -> str:
        return f"{self.error}: {self.cause}" if self.cause else self.error


class TimedOut(StepFailed, TimeoutError):
    """No signal came in time, or the last attempt of a step took too long."""


class ExecutionFailed(StepFailed):
    """An execution has ended without a result."""

    #: `FAILED`, `TIMED_OUT` or `ABORTED`.
    status = "FAILED"


def failure_of(error: str | None, cause: str | None) -> StepFailed:
    """The exception for the outcome of a command."""
    return (TimedOut if error == TIMEOUT else StepFailed)(error or "", cause or "")


def end_of(status: str, error: str | None, cause: str | None) -> ExecutionFailed:
    """The exception for the end of an execution."""
    failed = ExecutionFailed(error or status, cause or "")
    failed.status = status
    return failed


def explain(error: BaseException, depth: int = 0) -> str:
    """`Type: message`, where the user's code has raised it, and then the same for its cause, or for the exceptions of its group."""
    try:
        message = str(error)
    except Exception:  # noqa: BLE001 (the exception is the user's)
        message = ""
    text = f"{type(error).__name__}: {message:.{MESSAGE_CHARS_MAX}}".rstrip(": ") + "\n" + places(traceback.extract_tb(error.__traceback__))
    cause = error.__cause__ or (None if error.__suppress_context__ else error.__context__)
    inner = getattr(error, "exceptions", None)
    for it in inner[:INNER_MAX] if isinstance(inner, tuple) else [cause]:
        if isinstance(it, BaseException) and depth < DEPTH_MAX:
            text += f"from {explain(it, depth + 1)}\n"
    return text.rstrip()


def places(stack: traceback.StackSummary) -> str:
    """The last frames of the user's code."""
    return "".join(traceback.format_list([frame for frame in stack if not frame.filename.startswith((*MACHINERY, threading.__file__))][-FRAMES_MAX:]))
