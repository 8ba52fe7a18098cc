"""An event loop without a clock, sockets or threads, on which a workflow does the same each time.

So a workflow can use asyncio's own `gather`, `wait_for`, `TaskGroup`, `sleep`, locks and queues. A timer is a command, and survives the worker.
asyncio keeps tasks and futures in sets, whose order follows their hashes. So here they are hashed by a count, and not by their address.
"""

from __future__ import annotations

import asyncio
import collections
import contextvars
import inspect
import itertools
from collections.abc import Awaitable, Callable
from typing import Any

#: Starts a timer that ends at this time, in seconds since 1970.
StartTimer = Callable[[float], "asyncio.Future[Any]"]
#: How often callbacks may make further ones ready before a function is taken to spin.
ROUNDS_MAX = 100_000


class Future(asyncio.Future):  # type: ignore[type-arg]
    """It has the same hash in each replay."""

    def __init__(self, *arguments: Any, loop: Loop, **options: Any) -> None:
        self._number = next(loop.numbers)
        super().__init__(*arguments, loop=loop, **options)

    def __hash__(self) -> int:
        return self._number


class Task(Future, asyncio.Task):  # type: ignore[type-arg]
    """The same for a task."""


class Loop(asyncio.AbstractEventLoop):
    """Runs callbacks in the order in which they were made ready, and only in `settle`."""

    def __init__(self, start_timer: StartTimer) -> None:
        #: The time of the present decision, in seconds since 1970.
        self.now = 0.0
        #: The tasks that have not ended, the oldest first.
        self.tasks: dict[asyncio.Task[Any], None] = {}
        self.numbers = itertools.count()
        #: Is another number in each call of `settle`, and None between them.
        self.settling: int | None = None
        self._settle_count = 0
        self._start_timer = start_timer
        self._ready: collections.deque[asyncio.Handle] = collections.deque()
        self._timers: dict[int, asyncio.Future[Any]] = {}

    def settle(self) -> None:
        """Runs until all tasks wait. Raises `RuntimeError` if they never do."""
        outer = asyncio._get_running_loop()
        asyncio._set_running_loop(self)
        self.settling = self._settle_count = self._settle_count + 1
        try:
            for _ in range(ROUNDS_MAX):
                if not self._ready:
                    return
                for _ in range(len(self._ready)):
                    handle = self._ready.popleft()
                    if not handle.cancelled():
                        handle._run()
            raise RuntimeError("the workflow spins, as with `asyncio.sleep(0)` in a loop, so no outcome can reach it: await the future itself")
        finally:
            self.settling = None
            asyncio._set_running_loop(outer)

    def call_soon(self, callback: Callable[..., object], *args: Any, context: contextvars.Context | None = None) -> asyncio.Handle:  # type: ignore[override]
        handle = asyncio.Handle(callback, args, self, context)
        self._ready.append(handle)
        return handle

    def call_later(self, delay: float, callback: Callable[..., object], *args: Any, context: contextvars.Context | None = None) -> asyncio.TimerHandle:  # type: ignore[override]
        return self.call_at(self.now + delay, callback, *args, context=context)

    def call_at(self, when: float, callback: Callable[..., object], *args: Any, context: contextvars.Context | None = None) -> asyncio.TimerHandle:  # type: ignore[override]
        handle = asyncio.TimerHandle(when, callback, args, self, context)

        def fire(timer: asyncio.Future[Any]) -> None:
            del self._timers[id(handle)]
            if not timer.cancelled():
                self._ready.append(handle)

        timer = self._timers[id(handle)] = self._start_timer(when)
        timer.add_done_callback(fire)
        return handle

    def _timer_handle_cancelled(self, handle: asyncio.TimerHandle) -> None:
        if id(handle) in self._timers:
            self._timers[id(handle)].cancel()

    def create_future(self) -> asyncio.Future[Any]:
        return Future(loop=self)

    def create_task(self, coro: Any, **options: Any) -> asyncio.Task[Any]:
        options.pop("eager_start", None)
        if asyncio.isfuture(coro):  # as in `group.create_task(ctx.step(...))`
            waiting = self.create_task(_result_of(coro), **options)
            waiting.add_done_callback(lambda _: coro.cancel())  # a task that is cancelled before it begins has not awaited the future
            return waiting
        _refuse_unordered(coro)
        task = Task(coro, loop=self, **options)
        self.tasks[task] = None
        task.add_done_callback(self.tasks.pop)
        return task

    def time(self) -> float:
        return self.now

    def get_debug(self) -> bool:
        return False

    def is_running(self) -> bool:
        return True

    def is_closed(self) -> bool:
        return False

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        """Says nothing of a failure that no task has awaited: the history has it, and each replay would say it again."""

    def _refuse(self, *_: Any, **__: Any) -> Any:
        raise RuntimeError("a workflow cannot use threads, sockets or processes: do that in a step")

    run_in_executor = call_soon_threadsafe = getaddrinfo = create_connection = subprocess_exec = subprocess_shell = _refuse  # type: ignore[assignment]


def is_in_workflow() -> bool:
    """Whether a workflow's function is the caller."""
    return isinstance(asyncio._get_running_loop(), Loop)


async def _result_of(future: Awaitable[Any]) -> Any:
    return await future


def _refuse_unordered(coroutine: Any) -> None:
    """`as_completed`, and `wait` before Python 3.11, start coroutines in the order of their addresses, which no loop can change."""
    frame = inspect.currentframe()
    while frame is not None and frame.f_globals.get("__name__") in (__name__, "asyncio.tasks"):
        if frame.f_code.co_name in ("as_completed", "wait"):
            coroutine.close()
            raise RuntimeError(f"`asyncio.{frame.f_code.co_name}` starts coroutines in another order each time: give it tasks, or use `ctx.as_completed`")
        frame = frame.f_back
