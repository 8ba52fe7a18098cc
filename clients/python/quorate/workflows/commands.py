"""The states that stand for what a workflow asks for. docs/workflows/code-protocol.md has the same for other languages."""

from __future__ import annotations

import dataclasses
import json
from collections.abc import Callable, Sequence
from typing import Any, Literal, Union

from .. import payload
from .functions import Duration, Function, Retry, step_of, whole_seconds
from .payloads import typed

ATTEMPTS_MAX = 99_999_999
SERVICE = "arn:aws:states:::"
#: The errors after which a step, and after which a commit, is tried again. Another build may be able to read an input.
UNKNOWN = ("Quorate.Unknown", "States.Timeout", "Quorate.Worker.InvalidInput")
PASSING = ("Quorate.Commit.Conflict", "Quorate.Commit.Unavailable")

State = dict[str, Any]
#: What happens before a step is undone whose outcome is unknown. A step function is asked, and raises `Failure` if it had no effect.
WhenUnknown = Union[Literal["retry", "undo", "park"], Callable[[Any], Any]]
WHEN_UNKNOWN = {"retry": "RETRY", "undo": "UNDO_ANYWAY", "park": "PARK"}
#: Where an undo finds the input and the result of a step, and of a child.
OF_STEP = ("$operation.arguments", "$operation.result")
OF_CHILD = ("States.StringToJson($.Input)", "States.StringToJson($operation.result.Output)")

SLEEP = json.dumps({"Type": "Wait", "TimestampPath": "$"})
LOCK = json.dumps({"Type": "Task", "Resource": SERVICE + "quorate:holdLock", "Lock.$": "$"})


@dataclasses.dataclass(frozen=True)
class Statement:
    """One statement of a commit."""

    database: str
    sql: str
    parameters: tuple[Any, ...] = ()
    #: How many rows it must change or return.
    rows: int | None = None


def task(resource: str, timeout: Duration | None = None, retry: Retry | None = None, errors: Sequence[str] = ()) -> State:
    """`retry` applies to `errors`, and to those that it names."""
    state: State = {"Type": "Task", "Resource": resource}
    if timeout is not None:
        state["TimeoutSeconds"] = whole_seconds(timeout)
    if retry is not None:
        state["Retry"] = retriers(retry, [*errors, *retry.on])
    return state


def step(home: str, function: Function) -> State:
    """`home` is how the ARNs of the execution's region and account begin."""
    return {**task(step_arn(home, function), function.timeout, function.retry, UNKNOWN), "HeartbeatSeconds": whole_seconds(function.heartbeat)}


def step_arn(home: str, function: Function) -> str:
    """An activity that the execution's own build does."""
    return f"{home}activity:{function.name}/step"


def compensate(home: str, undo: Function, unknown: WhenUnknown, sources: tuple[str, str] = OF_STEP) -> State:
    """An undo is tried again after any error. If its attempts run out, the execution parks.

    `sources` are the paths of the input and of the result. The engine keeps only those that the undo takes, since they share one limit.
    """
    fields: State = {"Resource": step_arn(home, undo), "HeartbeatSeconds": whole_seconds(undo.heartbeat)}
    taken = zip(("arguments.$", "result.$"), sources[: max(1, len(undo.parameters))])
    fields["Parameters"] = {"id.$": "$operation.id", **dict(taken)}
    fields["Retry"] = retriers(undo.retry, ["States.ALL"])
    if undo.timeout is not None:
        fields["TimeoutSeconds"] = whole_seconds(undo.timeout)
    if callable(unknown):
        return {**fields, "Unknown": "QUERY_THEN_UNDO", "Query": {"Resource": step_arn(home, step_of(unknown))}}
    if unknown not in WHEN_UNKNOWN:
        raise ValueError(f"`unknown` is a step or one of {list(WHEN_UNKNOWN)}, unlike {unknown!r}")
    if unknown != "retry" and len(undo.parameters) > 1:
        try:
            typed(None, undo.parameters[1])
        except (TypeError, ValueError):
            raise TypeError(f"with `unknown={unknown!r}`, '{undo.name}' may get None as the result: declare that with `| None`") from None
    return {**fields, "Unknown": WHEN_UNKNOWN[unknown]}


def retriers(retry: Retry, errors: Sequence[str]) -> list[State]:
    """The field `Retry`."""
    retrier = {
        "ErrorEquals": ["States.ALL"] if "States.ALL" in errors else list(errors),
        "MaxAttempts": ATTEMPTS_MAX if retry.attempts is None else retry.attempts - 1,
        "IntervalSeconds": whole_seconds(retry.pause),
        "BackoffRate": retry.backoff,
        "MaxDelaySeconds": whole_seconds(retry.pause_max),
    }
    return [retrier]


def commit(statements: Sequence[Statement], undo: Sequence[Statement], retry: Retry) -> tuple[State, str]:
    """The state and its input."""
    state = task(SERVICE + "quorate:commit", None, retry, PASSING)
    if not undo:
        return state, payload.dumps({"Branches": branches(statements)})
    state["Parameters"] = {"Branches.$": "$.Branches"}
    state["Compensate"] = {"Resource": state["Resource"], "Parameters": {"Branches.$": "$.Undo"}}
    return state, payload.dumps({"Branches": branches(statements), "Undo": branches(undo)})


def branches(statements: Sequence[Statement]) -> list[State]:
    """One for each database, in the order of their first statements."""
    grouped: dict[str, list[State]] = {}
    for statement in statements:
        fields: State = {"Sql": statement.sql, "Parameters": statement.parameters}
        if statement.rows is not None:
            fields["ExpectRows"] = statement.rows
        grouped.setdefault(statement.database, []).append(fields)
    return [{"Database": database, "Statements": its} for database, its in grouped.items()]


def records(statements: Sequence[Statement], result: Any) -> list[list[dict[str, Any]]]:
    """The rows of each statement, from the result of a commit."""
    databases = dict.fromkeys(statement.database for statement in statements)
    found = {database: iter(branch.get("Records") or []) for database, branch in zip(databases, result["Branches"])}
    return [next(found[statement.database], []) or [] for statement in statements]
