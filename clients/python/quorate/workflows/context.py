"""All that a workflow can ask for. Each call starts its work at once, and returns a future: await it, gather it, or cancel it."""

from __future__ import annotations

import asyncio
import contextlib
import datetime
import json
import random
import uuid
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import Any, NoReturn, TypeVar, Union, overload

from .. import payload
from . import commands
from .commands import SERVICE, State, Statement, WhenUnknown
from .failures import StepFailed, end_of
from .functions import Duration, Function, Retry, seconds, step_of, whole_seconds, workflow_of
from .payloads import PLAIN, parse, typed
from .run import Restart, Run

T = TypeVar("T")
R = TypeVar("R")
#: A step that gets the input of the step which it undoes, and perhaps its result.
Undo = Union[Callable[[T], Any], Callable[[T, R], Any]]


class Context:
    """The first argument of a workflow. The function is replayed, so it gets time, chance and all other input only from here."""

    def __init__(self, run: Run, workflow: Function, execution_arn: str) -> None:
        self._run = run
        self._payloads = workflow.payloads
        self._home, _, names = execution_arn.partition("execution:")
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
        state = commands.step(self._home, function)
        if undo is not None:
            state["Compensate"] = commands.compensate(self._home, step_of(undo), unknown)
        return self._ask(function.name, state, pivot, self._payloads.write(data), lambda text: self._payloads.read(text, function.returns), "step")

    def sleep(self, duration: Duration) -> asyncio.Future[None]:
        """Waits without a worker, as `asyncio.sleep` does here."""
        return self._run.sleep_until(self._run.loop.now + seconds(duration))

    @overload
    def signal(self, name: str, *, timeout: Duration | None = None) -> asyncio.Future[Any]: ...

    @overload
    def signal(self, name: str, kind: type[T], *, timeout: Duration | None = None) -> asyncio.Future[T]: ...

    def signal(self, name: str, kind: Any = Any, *, timeout: Duration | None = None) -> asyncio.Future[Any]:
        """The payload of the next signal with this name, which may have come before. Raises `TimedOut`."""

        def read(text: str) -> Any:
            try:
                return self._payloads.read(text, kind)
            except (TypeError, ValueError) as error:  # the sender is wrong, and no later build could mend that
                raise StepFailed("Quorate.Worker.InvalidInput", f"The signal '{name}' does not fit: {error}") from None

        state = commands.task(SERVICE + "quorate:waitForSignal", timeout)
        return self._ask(f"signal {name:.57}", state, False, json.dumps({"Name": name}), read)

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
            taken = {"id.$": "$operation.id", "arguments.$": "States.StringToJson($.Input)"}
            taken["result.$"] = "States.StringToJson($operation.result.Output)"
            state["Compensate"] = {**commands.compensate(self._home, step_of(undo), "retry"), "Parameters": taken}
        start = {"StateMachineArn": f"{self._home}stateMachine:{machine}", "Input": payloads.write(data), "Name": name}
        ended = self._ask(f"child {machine:.58}", state, False, json.dumps(start), lambda text: payloads.read(parse(text)["Output"], returns))
        return self._run.loop.create_task(_result_of_child(ended))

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
        """Holds a lock of the cluster within `async with`, which gives its fence. No crash loses it."""
        command = self._run.ask(f"lock {name:.59}", commands.LOCK, json.dumps(name), kind="lock")
        try:
            yield typed((await command.future)["Fence"], int)
        finally:
            self._run.cancel(command)

    async def race(self, *rivals: Awaitable[T]) -> T:
        """The result of the first that ends. The others are cancelled."""
        futures = [asyncio.ensure_future(rival) for rival in rivals]
        try:
            await asyncio.wait(futures, return_when=asyncio.FIRST_COMPLETED)
            return next(future for future in futures if future.done()).result()
        finally:
            for future in futures:
                future.cancel()

    def show(self, state: Any) -> None:
        """Lets handles and the console read this as the state of the workflow, also while no worker runs. It may have 64 KiB."""
        self._run.shown = self._payloads.write(state)

    def label(self, **labels: str | float | bool | None) -> asyncio.Future[Any]:
        """Sets labels by which people find the execution. None removes one."""
        return self._ask("label", {"Type": "Pass", "Labels": labels}, False, "null", payload.loads)

    def restart(self, data: Any = None, /) -> NoReturn:
        """Begins the function anew with this input, with the newest build and an empty journal. Nothing before it is undone any more."""
        raise Restart(self._payloads.write(data))

    def _ask(self, name: str, state: State, is_pivot: bool, data: str, read: Callable[[str], Any], kind: str = "") -> asyncio.Future[Any]:
        return self._run.ask(name, json.dumps({**state, "Pivot": True} if is_pivot else state), data, read, kind).future


async def _result_of_child(ended: Awaitable[Any]) -> Any:
    try:
        return await ended
    except StepFailed as failure:
        if failure.error != "States.TaskFailed":
            raise
        try:
            described = json.loads(failure.cause)
        except ValueError:  # the description was too long for a cause
            raise end_of("FAILED", failure.error, failure.cause) from None
        raise end_of(described["Status"], described.get("Error"), described.get("Cause")) from None
