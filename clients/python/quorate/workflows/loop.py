"""An event loop without a clock, sockets or threads, on which a workflow does the same each time.

So a workflow can use asyncio's own `gather`, `wait_for`, `TaskGroup`, `sleep`, locks and queues. A timer is a command, and survives the worker.
"""

from __future__ import annotations

import asyncio
import collections
import contextvars
from collections.abc import Callable
from typing import Any

#: Starts a timer that ends at this time, in seconds since 1970.
StartTimer = Callable[[float], "asyncio.Future[Any]"]


class Loop(asyncio.AbstractEventLoop):
    """Runs callbacks in the order in which they were made ready, and only in `settle`."""

    def __init__(self, start_timer: StartTimer) -> None:
        #: The time of the present decision, in seconds since 1970.
        self.now = 0.0
        #: The tasks that have not ended, the oldest first.
        self.tasks: dict[asyncio.Task[Any], None] = {}
        self._start_timer = start_timer
        self._ready: collections.deque[asyncio.Handle] = collections.deque()
        self._timers: dict[int, asyncio.Future[Any]] = {}

    def settle(self) -> None:
        """Runs until all tasks wait."""
        outer = asyncio._get_running_loop()
        asyncio._set_running_loop(self)
        try:
            while self._ready:
                handle = self._ready.popleft()
                if not handle.cancelled():
                    handle._run()
        finally:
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
        return asyncio.Future(loop=self)

    def create_task(self, coro: Any, **options: Any) -> asyncio.Task[Any]:
        options.pop("eager_start", None)
        task: asyncio.Task[Any] = asyncio.Task(coro, loop=self, **options)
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
