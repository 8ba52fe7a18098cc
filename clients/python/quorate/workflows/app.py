"""A program's workflows and steps."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import hashlib
import inspect
import os
import pathlib
import sys
import threading
from collections.abc import Awaitable, Callable, Iterator
from typing import Any, TypeVar, cast, overload

from .. import aio
from ..client import Client
from .context import Context
from .functions import ATTRIBUTE, Duration, Function, Retry, mark
from .loop import is_in_workflow
from .payloads import Codec, Payloads
from .worker import BuildWorker

F = TypeVar("F", bound=Callable[..., Any])
W = TypeVar("W", bound=Callable[..., Awaitable[Any]])


class App:
    """Collects workflows and steps, and runs a worker for them."""

    def __init__(self, *, build: str | None = None, codec: Codec | None = None) -> None:
        """`build` names this version of the code: by default `QUORATE_BUILD`, or else a hash of the program's own modules.
        `codec` encrypts their inputs, results, signals and shown state.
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
            workflow = Function(function, name or function.__name__, self.payloads, True, timeout)
            with contextlib.suppress(NameError):
                if workflow.hints.get(next(iter(inspect.signature(function).parameters)), Any) not in (Context, Any, object):
                    raise TypeError(f"the first parameter of a workflow is its context: `async def {function.__name__}(ctx: quorate.Context, data)`")
            _add(self.workflows, workflow)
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
            parameters = list(inspect.signature(function).parameters)
            if parameters[:1] == ["self"]:
                raise TypeError(f"a worker needs the object of a method: call `app.step(instance.{function.__name__})`")
            if len(parameters) > 2:
                raise TypeError("a step has one input: put several into a dataclass")
            step = Function(function, name or function.__name__, self.payloads, False, timeout, Retry() if retry is None else retry, heartbeat)
            _add(self.steps, step)
            return cast("F", _guarded(step))

        return register if function is None else register(function)

    @property
    def build(self) -> str:
        """The name of this version of the code."""
        named = self._build or os.environ.get("QUORATE_BUILD")
        if named:
            return named
        files = _own_files([inspect.unwrap(it.call) for it in [*self.workflows.values(), *self.steps.values()]])
        try:
            digests = sorted(hashlib.sha256(pathlib.Path(file).read_bytes()).digest() for file in files)
        except OSError:
            raise ValueError("the source of the workflows cannot be read, so name the build: App(build=...)") from None
        return hashlib.sha256(b"".join(digests)).hexdigest()[:12]

    def run(self, client: Client | None = None, *, concurrency: int = 64) -> None:
        """Registers the workflows and does their tasks, until SIGINT or SIGTERM. Then it finishes the steps that have begun.

        `concurrency` is how many tasks it does at once: steps, undos and decisions together. While it is full, it takes up to 16 further decisions.
        """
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


def _guarded(step: Function) -> Callable[..., Any]:
    """The step's function, which a workflow cannot call: each replay would call it again."""

    def call(*arguments: Any, **named: Any) -> Any:
        if is_in_workflow():
            raise RuntimeError(f"a workflow calls the step '{step.name}' with `await ctx.step({step.name}, ...)`, and not directly")
        return step.call(*arguments, **named)

    async def call_async(*arguments: Any, **named: Any) -> Any:
        return await call(*arguments, **named)

    guarded = functools.wraps(step.call)(call_async if inspect.iscoroutinefunction(step.call) else call)
    setattr(guarded, ATTRIBUTE, step)
    return guarded


def _own_files(functions: list[Callable[..., Any]]) -> set[str]:
    """The files of these functions and of their packages, and of all imported modules that are neither Python's nor installed."""
    files = {inspect.getsourcefile(function) or "" for function in functions}
    packages = {function.__module__.partition(".")[0] for function in functions}
    foreign = {pathlib.Path(os.__file__).parent, pathlib.Path(aio.__file__).parent}
    for name, module in list(sys.modules.items()):
        path = pathlib.Path(str(inspect.getattr_static(module, "__file__", "")))
        is_installed = foreign.intersection(path.parents) or {"site-packages", "dist-packages"}.intersection(path.parts)
        if path.suffix == ".py" and (name.partition(".")[0] in packages or not is_installed) and path.is_file():
            files.add(str(path))
    return set(map(os.path.realpath, files))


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
