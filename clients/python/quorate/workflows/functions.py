"""What is known of a function that `App` has made a workflow or a step. Tests can still call the function itself."""

from __future__ import annotations

import contextlib
import dataclasses
import functools
import inspect
import math
import re
import typing
from collections.abc import Callable
from datetime import timedelta
from typing import Any, Union

from .hints import refuse_ambiguous
from .payloads import Payloads

#: A `timedelta`, or seconds.
Duration = Union[timedelta, float]
NAME = re.compile(r"[\w.-]{1,64}")
ATTRIBUTE = "_quorate"

#: The steps that are bound methods, which take no attribute.
_methods: dict[object, Function] = {}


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

    def __post_init__(self) -> None:
        if isinstance(self.on, (str, type)) or not all(isinstance(name, str) for name in self.on):
            raise TypeError('`on` has the names of `Failure`s, as in `on=("Busy",)`. After any other exception, a step is tried again anyway')
        if (self.attempts is not None and self.attempts < 1) or self.backoff < 1:
            raise ValueError("`attempts` and `backoff` are at least 1")
        _check_durations(self.pause, self.pause_max)


@dataclasses.dataclass(frozen=True)
class Function:
    """A workflow or a step."""

    call: Callable[..., Any]
    name: str
    payloads: Payloads
    is_workflow: bool
    timeout: Duration | None = None
    retry: Retry = dataclasses.field(default_factory=Retry)
    heartbeat: Duration = 10

    def __post_init__(self) -> None:
        if not NAME.fullmatch(self.name):
            raise ValueError(f"a name has 1 to 64 letters, digits and _-., unlike {self.name!r}: give one with `name=`")
        if not isinstance(self.retry, Retry):
            raise TypeError("`retry` is a `Retry`, as in `retry=quorate.Retry(attempts=3)`")
        _check_durations(self.heartbeat, self.timeout or 0)
        with contextlib.suppress(NameError):  # a type may be defined further down in its file, and is then checked at the first use
            _ = self.hints

    @functools.cached_property
    def hints(self) -> dict[str, Any]:
        """Its annotations. Raises `TypeError` for one that JSON cannot follow."""
        hints = typing.get_type_hints(self.call)
        for hint in hints.values():
            refuse_ambiguous(hint)
        return hints

    @functools.cached_property
    def signature(self) -> list[inspect.Parameter]:
        """Its parameters, without a workflow's context."""
        return list(inspect.signature(self.call).parameters.values())[self.is_workflow :]

    @functools.cached_property
    def parameters(self) -> list[Any]:
        """The types of those."""
        return [self.hints.get(it.name, Any) for it in self.signature]

    @property
    def returns(self) -> Any:
        """The type of its result."""
        return self.hints.get("return", Any)

    def write_input(self, data: Any) -> str:
        """Raises `TypeError` if the function would not get these data."""
        hint = self.parameters[0] if self.parameters else Any
        try:
            return self.payloads.write(data, hint)
        except (TypeError, ValueError) as error:
            raise TypeError(f"the input of '{self.name}' does not fit: {error}") from None

    def write_result(self, result: Any) -> str:
        """Raises `TypeError` if the caller would not get this result."""
        hint = self.returns
        try:
            return self.payloads.write(result, hint)
        except (TypeError, ValueError) as error:
            raise TypeError(f"the result of '{self.name}' does not fit: {error}") from None

    def arguments(self, *parsed: Any) -> list[Any]:
        """As many of these data as it takes, each with the type of its parameter."""
        return list(map(self.payloads.convert, parsed, self.parameters))


def mark(function: Function) -> None:
    """Lets `step_of` and `workflow_of` find it."""
    if inspect.ismethod(function.call):
        _methods[function.call] = function
    else:
        setattr(function.call, ATTRIBUTE, function)


def step_of(call: object) -> Function:
    """Raises `TypeError` unless `App.step` has had the function."""
    return _found(call, "step")


def workflow_of(call: object) -> Function:
    """Raises `TypeError` unless `App.workflow` has had the function."""
    return _found(call, "workflow")


def _found(call: object, kind: str) -> Function:
    function = (_methods.get(call) if inspect.ismethod(call) else None) or getattr(call, ATTRIBUTE, None)
    if not isinstance(function, Function) or function.is_workflow != (kind == "workflow"):
        raise TypeError(f"{getattr(call, '__name__', call)!r} is no {kind}: give the function the decorator `@app.{kind}`")
    return function


def _check_durations(*durations: object) -> None:
    for duration in durations:
        if not isinstance(duration, (timedelta, int, float)) or seconds(duration) < 0:
            raise TypeError(f"a duration is a `timedelta` or seconds, from 0 on, unlike {duration!r}")


def seconds(duration: Duration) -> float:
    """The duration in seconds."""
    return duration.total_seconds() if isinstance(duration, timedelta) else duration


def whole_seconds(duration: Duration) -> int:
    """The engine's timeouts are whole seconds, from 1 on."""
    return max(1, math.ceil(seconds(duration)))
