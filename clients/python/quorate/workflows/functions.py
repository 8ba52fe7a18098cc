"""What is known of a function that `App` has made a workflow or a step. The function itself stays as it is, so tests can call it."""

from __future__ import annotations

import dataclasses
import functools
import inspect
import math
import re
import typing
from collections.abc import Callable
from datetime import timedelta
from typing import Any, Union

from .payloads import Payloads

#: A `timedelta`, or seconds.
Duration = Union[timedelta, float]
NAME = re.compile(r"[\w.-]{1,64}")
ATTRIBUTE = "_quorate"


@dataclasses.dataclass(frozen=True)
class Retry:
    """When a step is tried again. By default for ever: after a timeout, a lost worker, and any exception but `Failure`."""

    #: How often it is tried in all.
    attempts: int | None = None
    #: The first pause, by what each further one is longer, and the longest one. They are rounded up to whole seconds.
    pause: Duration = 1
    backoff: float = 2
    pause_max: Duration = 60
    #: The names of the `Failure`s after which it is tried again, too.
    on: tuple[str, ...] = ()


@dataclasses.dataclass(frozen=True)
class Function:
    """A workflow or a step."""

    call: Callable[..., Any]
    name: str
    payloads: Payloads
    is_workflow: bool
    timeout: Duration | None = None
    retry: Retry = Retry()
    heartbeat: Duration = 10

    def __post_init__(self) -> None:
        if not NAME.fullmatch(self.name):
            raise ValueError(f"a name has 1 to 64 letters, digits and _-., unlike {self.name!r}: give one with `name=`")

    @functools.cached_property
    def _hints(self) -> dict[str, Any]:
        # At the first use, since a type may be defined further down in its file.
        return typing.get_type_hints(self.call)

    @functools.cached_property
    def parameters(self) -> list[Any]:
        """The types of its parameters, without a workflow's context."""
        names = list(inspect.signature(self.call).parameters)[self.is_workflow :]
        return [self._hints.get(name, Any) for name in names]

    @property
    def returns(self) -> Any:
        """The type of its result."""
        return self._hints.get("return", Any)

    def arguments(self, *parsed: Any) -> list[Any]:
        """As many of these data as it takes, each with the type of its parameter."""
        return list(map(self.payloads.convert, parsed, self.parameters))


def mark(function: Function) -> None:
    """Lets `step_of` and `workflow_of` find it."""
    setattr(function.call, ATTRIBUTE, function)


def step_of(call: object) -> Function:
    """Raises `TypeError` unless `App.step` has had the function."""
    return _found(call, "step")


def workflow_of(call: object) -> Function:
    """Raises `TypeError` unless `App.workflow` has had the function."""
    return _found(call, "workflow")


def _found(call: object, kind: str) -> Function:
    function = getattr(call, ATTRIBUTE, None)
    if not isinstance(function, Function) or function.is_workflow != (kind == "workflow"):
        raise TypeError(f"{getattr(call, '__name__', call)!r} is no {kind}: give the function the decorator `@app.{kind}`")
    return function


def seconds(duration: Duration) -> float:
    """The duration in seconds."""
    return duration.total_seconds() if isinstance(duration, timedelta) else duration


def whole_seconds(duration: Duration) -> int:
    """The engine's timeouts are whole seconds, from 1 on."""
    return max(1, math.ceil(seconds(duration)))
