"""What a workflow, and whoever waits for one, can catch."""

from __future__ import annotations

from ..errors import Failure

TIMEOUT = "States.Timeout"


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
