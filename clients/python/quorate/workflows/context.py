"""All that a workflow can ask for. Each call starts its work at once, and returns a future: await it, gather it, or cancel it."""

from __future__ import annotations

import asyncio
import contextlib
import datetime
import json
import random
import uuid
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Sequence
from typing import Any, NoReturn, TypeVar, Union, overload

from .. import payload
from ..worker import log
from . import commands
from .commands import SERVICE, State, Statement, WhenUnknown
from .failures import TIMEOUT, StepFailed, end_of, failure_of
from .functions import Duration, Function, Retry, seconds, step_of, whole_seconds, workflow_of
from .hints import refuse_ambiguous
from .payloads import PLAIN, parse, typed
from .run import AskAgain, Restart, Run, enclosing_locks

T = TypeVar("T")
R = TypeVar("R")
#: A step that gets the input of the step which it undoes, and perhaps its result.
Undo = Union[Callable[[T], Any], Callable[[T, R], Any]]


class Context:
    """The first argument of a workflow. The function is replayed, so it gets time, chance and all other input only from here."""

    def __init__(self, run: Run, workflow: Function, execution_arn: str) -> None:
        self._run = run
        self._workflow = workflow
        self._payloads = workflow.payloads
        self._home, _, names = execution_arn.partition("execution:")
        self._locks: set[tuple[str, object]] = set()
        self._execution = names
        #: The name of the execution.
        self.name = names.partition(":")[2]
        #: Gives the same numbers in each replay. They are no secret.
        self.random = random.Random(run.id)

    @property
    def is_replaying(self) -> bool:
        """Whether this part of the function has run before. Use it only to keep a log quiet."""
        return self._run.is_replaying

    def now(self) -> datetime.datetime:
        """The time in UTC. It stands still until the function next waits."""
        return datetime.datetime.fromtimestamp(self._run.loop.now, datetime.timezone.utc)

    def uuid(self) -> uuid.UUID:
        """A new random id."""
        return uuid.UUID(int=self.random.getrandbits(128), version=4)

    @overload
    def step(self, step: Callable[[], Awaitable[R]], /, *, undo: Callable[[], Any] | None = None, pivot: bool = False) -> asyncio.Future[R]: ...

    @overload
    def step(self, step: Callable[[], R], /, *, undo: Callable[[], Any] | None = None, pivot: bool = False) -> asyncio.Future[R]: ...

    @overload
    def step(
        self, step: Callable[[T], Awaitable[R]], data: T, /, *, undo: Undo[T, R] | None = None, unknown: WhenUnknown = "retry", pivot: bool = False
    ) -> asyncio.Future[R]: ...

    @overload
    def step(
        self, step: Callable[[T], R], data: T, /, *, undo: Undo[T, R] | None = None, unknown: WhenUnknown = "retry", pivot: bool = False
    ) -> asyncio.Future[R]: ...

    def step(
        self, step: Callable[..., Any], data: Any = None, /, *, undo: Any = None, unknown: WhenUnknown = "retry", pivot: bool = False
    ) -> asyncio.Future[Any]:
        """Has a worker call a step, and keeps the result.

        If the workflow later fails, is stopped or times out, `undo` is called. `unknown` says what happens first if nobody knows whether
        the step has had its effect. Once a step with `pivot` has succeeded, nothing is undone.
        """
        function = step_of(step)
        if any(it.default is it.empty and it.kind is it.POSITIONAL_OR_KEYWORD for it in function.signature[1:]):
            raise TypeError(f"'{function.name}' would get one input, since only an undo gets two: put several into a dataclass")
        state, returns = commands.step(self._home, function), function.returns
        if undo is not None:
            state["Compensate"] = commands.compensate(self._home, step_of(undo), unknown)
        return self._ask(function.name, state, pivot, function.write_input(data), lambda text: self._payloads.read(text, returns), "step")

    def sleep(self, duration: Duration) -> asyncio.Future[None]:
        """Waits without a worker, as `asyncio.sleep` does here."""
        return self._run.sleep_until(self._run.loop.now + seconds(duration))

    @overload
    def signal(self, name: str, *, timeout: Duration | None = None) -> asyncio.Future[Any]: ...

    @overload
    def signal(self, name: str, kind: type[T], *, timeout: Duration | None = None) -> asyncio.Future[T]: ...

    @overload
    def signal(self, name: str, kind: object, *, timeout: Duration | None = None) -> asyncio.Future[Any]: ...

    def signal(self, name: str, kind: Any = Any, *, timeout: Duration | None = None) -> asyncio.Future[Any]:
        """The payload of the next signal with this name, which may have come before. Raises `TimedOut`.

        A signal that does not fit `kind` is logged and dropped, since its sender is wrong and the workflow is not.
        """
        refuse_ambiguous(kind)
        resource, began = SERVICE + "quorate:waitForSignal", self._run.loop.now

        def read(text: str) -> Any:
            parsed = self._payloads.decode(parse(text))
            try:
                return typed(parsed, kind)
            except (TypeError, ValueError) as error:
                if not self.is_replaying:
                    log.warning("%s drops a signal '%s' that does not fit: %s", self._execution, name, error)
            left = None if timeout is None else began + seconds(timeout) - self._run.loop.now
            if left is not None and left <= 0:
                raise failure_of(TIMEOUT, None)
            raise AskAgain(json.dumps(commands.task(resource, left)))

        return self._ask(f"signal {name:.57}", commands.task(resource, timeout), False, json.dumps({"Name": name}), read, "signal")

    @staticmethod
    def sql(database: str, sql: str, *parameters: Any, rows: int | None = None) -> Statement:
        """A statement for `commit`, with the values of `$1`, `$2` and so on. With `rows`, it must change or return so many."""
        return Statement(database, sql, parameters, rows)

    def commit(
        self, *statements: Statement, undo: Sequence[Statement] = (), pivot: bool = False, retry: Retry | None = None
    ) -> asyncio.Future[list[list[dict[str, Any]]]]:
        """Runs statements in one or more databases: all or none, and once. Returns the rows of each statement.

        Raises `StepFailed` with `Quorate.Commit.Rejected` if one fails. It is tried again after a conflict, and while a database is away.
        """
        state, data = commands.commit(statements, undo, retry or Retry())
        return self._ask("commit", state, pivot, data, lambda text: commands.records(statements, parse(text)))

    @overload
    def child(
        self, workflow: Callable[[Context, T], Awaitable[R]], data: T, /, *, name: str | None = None, undo: Undo[T, R] | None = None
    ) -> asyncio.Future[R]: ...

    @overload
    def child(self, workflow: Callable[[Context], Awaitable[R]], /, *, name: str | None = None) -> asyncio.Future[R]: ...

    @overload
    def child(self, workflow: str, data: Any = None, /, *, name: str | None = None, undo: Undo[Any, Any] | None = None) -> asyncio.Future[Any]: ...

    def child(self, workflow: Any, data: Any = None, /, *, name: str | None = None, undo: Any = None) -> asyncio.Future[Any]:
        """Runs another workflow, which may be a definition with this name. Raises `ExecutionFailed`. Cancelling it stops the child."""
        function = None if isinstance(workflow, str) else workflow_of(workflow)
        machine, payloads, returns = (function.name, function.payloads, function.returns) if function else (workflow, PLAIN, Any)
        state = commands.task(SERVICE + "states:startExecution.sync")
        if undo is not None:
            state["Compensate"] = commands.compensate(self._home, step_of(undo), "retry", commands.OF_CHILD)
        text = function.write_input(data) if function else payload.dumps(data)
        start = json.dumps({"StateMachineArn": f"{self._home}stateMachine:{machine}", "Input": text, "Name": name})
        command = self._run.ask(f"child {machine:.58}", json.dumps(state), start, lambda text: payloads.read(parse(text)["Output"], returns))
        command.read_failure = _failure_of_child
        return command.future

    def activity(
        self, name: str, data: Any, /, *, timeout: Duration | None = None, heartbeat: Duration = 10, retry: Retry | None = None
    ) -> asyncio.Future[Any]:
        """Gives a task to the workers of an activity, which may be in any language."""
        state = commands.task(f"{self._home}activity:{name}", timeout, retry or Retry(), commands.UNKNOWN)
        state["HeartbeatSeconds"] = whole_seconds(heartbeat)
        return self._ask(f"{name:.64}", state, False, payload.dumps(data), payload.loads)

    def task(self, resource: str, parameters: Any, /, **fields: Any) -> asyncio.Future[Any]:
        """Any task that a definition can have, such as `quorate:txn` or `http:invoke`. `fields` are further ones of its state."""
        state = {**commands.task(resource if resource.startswith("arn:") else SERVICE + resource), **fields}
        return self._ask(resource[-64:], state, False, payload.dumps(parameters), payload.loads)

    @contextlib.asynccontextmanager
    async def lock(self, name: str) -> AsyncIterator[int]:
        """Holds a lock of the cluster within `async with`, which gives its fence, and until the steps begun there have ended. No crash loses it."""
        holder = (name, asyncio.current_task())
        if holder in self._locks:
            raise RuntimeError(f"the workflow holds the lock '{name}' already, and would wait for itself")
        self._locks.add(holder)
        command = self._run.ask(f"lock {name:.59}", commands.LOCK, json.dumps(name), kind="lock")
        enclosing_locks.set((*command.locks, command))
        try:
            yield typed((await command.future)["Fence"], int)
        finally:
            self._locks.remove(holder)
            enclosing_locks.set(tuple(it for it in enclosing_locks.get() if it is not command))
            self._run.leave(command)

    async def race(self, *rivals: Awaitable[T]) -> T:
        """The result of the first that ends. The others are cancelled."""
        futures = [asyncio.ensure_future(rival) for rival in rivals]
        try:
            await asyncio.wait(futures, return_when=asyncio.FIRST_COMPLETED)
            return next(future for future in futures if future.done()).result()
        finally:
            for future in futures:
                future.cancel()

    def as_completed(self, work: Iterable[Awaitable[T]]) -> Iterator[Awaitable[T]]:
        """Like `asyncio.as_completed`, but it starts coroutines in the order in which they are given."""
        return iter(asyncio.as_completed([asyncio.ensure_future(it) for it in work]))

    def show(self, state: Any) -> None:
        """Lets handles and the console read this as the state of the workflow, also while no worker runs. It may have 64 KiB."""
        self._run.shown = self._payloads.write(state)

    def label(self, **labels: str | float | bool | None) -> asyncio.Future[Any]:
        """Sets labels by which people find the execution. None removes one. It need not be awaited."""
        return self._ask("label", {"Type": "Pass", "Labels": labels}, False, "null", payload.loads, "label")

    def restart(self, data: Any = None, /) -> NoReturn:
        """Begins the function anew with this input, with the newest build and an empty journal. Nothing before it is undone any more."""
        raise Restart(self._workflow.write_input(data))

    def _ask(self, name: str, state: State, is_pivot: bool, data: str, read: Callable[[str], Any], kind: str = "") -> asyncio.Future[Any]:
        return self._run.ask(name, json.dumps({**state, "Pivot": True} if is_pivot else state), data, read, kind).future


def _failure_of_child(error: str | None, cause: str | None) -> StepFailed:
    if error != "States.TaskFailed":
        return failure_of(error, cause)
    try:
        described = json.loads(cause or "")
    except ValueError:  # the description was too long for a cause
        return end_of("FAILED", error, cause)
    return end_of(described["Status"], described.get("Error"), described.get("Cause"))
