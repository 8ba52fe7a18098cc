"""A program's workflows and steps."""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import inspect
import os
import pathlib
import threading
from collections.abc import Awaitable, Callable, Iterator
from typing import Any, TypeVar, overload

from .. import aio
from ..client import Client
from .functions import Duration, Function, Retry, mark
from .payloads import Codec, Payloads
from .worker import BuildWorker

F = TypeVar("F", bound=Callable[..., Any])
W = TypeVar("W", bound=Callable[..., Awaitable[Any]])


class App:
    """Collects workflows and steps, and runs a worker for them."""

    def __init__(self, *, build: str | None = None, codec: Codec | None = None) -> None:
        """`build` names this version of the code: by default `QUORATE_BUILD`, or else a hash of the files that have the workflows and
        steps. `codec` encrypts their inputs, results, signals and shown state.
        """
        self._build = build
        self.payloads = Payloads(codec)
        self.workflows: dict[str, Function] = {}
        self.steps: dict[str, Function] = {}

    @overload
    def workflow(self, function: W, /) -> W: ...

    @overload
    def workflow(self, /, *, name: str | None = None, timeout: Duration | None = None) -> Callable[[W], W]: ...

    def workflow(self, function: W | None = None, /, *, name: str | None = None, timeout: Duration | None = None) -> W | Callable[[W], W]:
        """A decorator for an async function that gets a `Context`, and at most one input. After `timeout`, an execution is undone."""

        def register(function: W) -> W:
            is_async = inspect.iscoroutinefunction(function)
            if not is_async or len(inspect.signature(function).parameters) not in (1, 2):
                raise TypeError("a workflow is `async def NAME(ctx, data)`: put several inputs into a dataclass")
            _add(self.workflows, Function(function, name or function.__name__, self.payloads, True, timeout))
            return function

        return register if function is None else register(function)

    @overload
    def step(self, function: F, /) -> F: ...

    @overload
    def step(
        self, /, *, name: str | None = None, timeout: Duration | None = None, retry: Retry | None = None, heartbeat: Duration = 10
    ) -> Callable[[F], F]: ...

    def step(
        self,
        function: F | None = None,
        /,
        *,
        name: str | None = None,
        timeout: Duration | None = None,
        retry: Retry | None = None,
        heartbeat: Duration = 10,
    ) -> F | Callable[[F], F]:
        """A decorator for a function, async or not, with at most one input. An undo may also take the result of its step.

        `timeout` limits each attempt. An attempt also ends when its worker has been silent for `heartbeat`.
        """

        def register(function: F) -> F:
            if len(inspect.signature(function).parameters) > 2:
                raise TypeError("a step has one input: put several into a dataclass")
            _add(self.steps, Function(function, name or function.__name__, self.payloads, False, timeout, retry or Retry(), heartbeat))
            return function

        return register if function is None else register(function)

    @property
    def build(self) -> str:
        """The name of this version of the code."""
        named = self._build or os.environ.get("QUORATE_BUILD")
        if named:
            return named
        files = {inspect.getsourcefile(inspect.unwrap(it.call)) or "" for it in [*self.workflows.values(), *self.steps.values()]}
        try:
            digests = sorted(hashlib.sha256(pathlib.Path(file).read_bytes()).digest() for file in files)
        except OSError:
            raise ValueError("the source of the workflows cannot be read, so name the build: App(build=...)") from None
        return hashlib.sha256(b"".join(digests)).hexdigest()[:12]

    def run(self, client: Client | None = None, *, concurrency: int = 64) -> None:
        """Registers the workflows and does their tasks, until SIGINT or SIGTERM. Then it finishes the steps that have begun."""
        with background_loop() as loop:
            BuildWorker(client or Client(), (self.workflows, self.steps), self.payloads, self.build, loop, concurrency).run()

    async def serve(self, client: aio.Client | None = None, *, concurrency: int = 64) -> None:
        """The same until it is cancelled, with async steps on the running loop."""
        blocking, loop = (client or aio.Client())._client, asyncio.get_running_loop()
        await aio.run_worker(BuildWorker(blocking, (self.workflows, self.steps), self.payloads, self.build, loop, concurrency))


def _add(known: dict[str, Function], function: Function) -> None:
    if function.name in known:
        raise ValueError(f"two functions have the name '{function.name}': give one another with `name=`")
    known[function.name] = function
    mark(function)


@contextlib.contextmanager
def background_loop() -> Iterator[asyncio.AbstractEventLoop]:
    """An event loop on a thread of its own."""
    loop = asyncio.new_event_loop()
    thread = threading.Thread(target=loop.run_forever, daemon=True, name="steps")
    thread.start()
    try:
        yield loop
    finally:
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()
