"""The client for asyncio. Each method does what the method of the same name in `quorate` does, without blocking the event loop.

The blocking client does the work on other threads. So there is one implementation of retries and lease times, and a lock is renewed even
while the event loop is busy. Requests share the loop's executor. A wait for a lock, a leader or a change has its own thread: otherwise
waiters could fill the executor, and the holder could not finish.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import ssl
import threading
import time
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Mapping
from types import TracebackType
from typing import TYPE_CHECKING, Any, Generic, TypeVar, overload

from . import election
from .client import Client as BlockingClient
from .election import Leader
from .keys import Entry, Listing
from .keys import Fenced as BlockingFenced
from .lease import Lease as BlockingLease
from .lock import Lock as BlockingLock
from .node import ANSWER_WITHIN_S, Body, Headers
from .renewal import Renewed
from .target import Target as BlockingTarget
from .txn import Compare, Operation, Outcome
from .watch import Change
from .watch import Watch as BlockingWatch
from .worker import Task, call_in_loop, name_of
from .worker import Worker as BlockingWorker
from .workflows.handle import Handle as BlockingHandle

if TYPE_CHECKING:
    from typing_extensions import Self

    from .workflows.context import Context

__all__ = ["Client", "Fenced", "Handle", "Lease", "Lock", "Target", "Watch", "Worker"]

T = TypeVar("T")
R = TypeVar("R")
R_co = TypeVar("R_co", covariant=True)
F = TypeVar("F", bound=Callable[[Any, Task], Awaitable[Any]])


class Client:
    """A way to a cluster."""

    def __init__(
        self,
        endpoints: str | Iterable[str] | None = None,
        *,
        tls: ssl.SSLContext | None = None,
        user: str | None = None,
        password: str = "",
    ) -> None:
        self._client = BlockingClient(endpoints, tls=tls, user=user, password=password)

    def lock(
        self,
        name: str,
        duration: float = 10.0,
        shared: bool = False,
        when_cut_off: str = "release",
        owner: str | None = None,
        reason: str | None = None,
        value: str | None = None,
    ) -> Lock:
        """A lock to be acquired. With `value`, it is a candidate in an election."""
        return Lock(self._client.lock(name, duration, shared, when_cut_off, owner, reason, value))

    def fenced(self, token: str) -> Fenced:
        """Writes under a lock that another process holds."""
        return Fenced(self._client.fenced(token))

    async def get(self, key: str | bytes) -> bytes | None:
        """The value of a key, or None if the key does not exist."""
        return await asyncio.to_thread(self._client.get, key)

    async def entry(self, key: str | bytes) -> Entry | None:
        """The value of a key with its revisions, or None if the key does not exist."""
        return await asyncio.to_thread(self._client.entry, key)

    async def entries(self, prefix: str | bytes) -> Listing:
        """All keys that begin with `prefix`, as they were at one revision."""
        return await asyncio.to_thread(self._client.entries, prefix)

    async def put(self, key: str | bytes, value: str | bytes, lease: int | None = None) -> int:
        """Writes a key, and returns the revision of the write. A write that is cancelled may still be done."""
        return await asyncio.to_thread(self._client.put, key, value, lease)

    async def compare_and_set(self, key: str | bytes, value: str | bytes, revision: int) -> int | None:
        """Writes a key only if its last change has `revision`. Returns the revision of the write, or None."""
        return await asyncio.to_thread(self._client.compare_and_set, key, value, revision)

    async def delete(self, key: str | bytes) -> bool:
        """Deletes a key, and returns whether it existed."""
        return await asyncio.to_thread(self._client.delete, key)

    async def delete_prefix(self, prefix: str | bytes) -> int:
        """Deletes all keys that begin with `prefix`, and returns how many there were."""
        return await asyncio.to_thread(self._client.delete_prefix, prefix)

    async def transaction(self, when: Iterable[Compare] = (), then: Iterable[Operation] = (), otherwise: Iterable[Operation] = ()) -> Outcome:
        """Does all of `then` if all of `when` hold, and else all of `otherwise`, at one revision."""
        return await asyncio.to_thread(self._client.transaction, when, then, otherwise)

    async def watch(self, key: str | bytes, *, prefix: bool = False, after: int | None = None) -> Watch:
        """Each change of a key, or of all keys that begin with it."""
        return Watch(await asyncio.to_thread(self._client.watch, key, prefix=prefix, after=after))

    async def lease(self, duration: int = 10) -> Lease:
        """A new lease, which a thread renews."""
        return Lease(await obtain(lambda: self._client.lease(duration), BlockingLease.revoke))

    async def register(self, service: str, address: str, *, settings: Mapping[str, Any] | None = None, duration: int = 10, campaign: bool = False) -> Target:
        """Makes the server at `address` a target of a service of the proxy, until it leaves. Call this once the server listens."""
        return Target(await obtain(lambda: BlockingTarget(self._client, service, address, settings, duration, campaign), BlockingTarget.leave))

    async def leader(self, name: str) -> Leader | None:
        """The leader of an election, or None if nobody leads."""
        return await asyncio.to_thread(self._client.leader, name)

    async def observe(self, name: str) -> AsyncGenerator[Leader | None, None]:
        """The present leader of an election, and then each change."""
        stop = threading.Event()
        leaders = election.observe(self._client, name, stop)
        try:
            while True:
                yield await asyncio.wrap_future(on_own_thread(lambda: next(leaders, None)))
        finally:
            stop.set()

    @overload
    async def start(
        self, workflow: Callable[[Context, T], Awaitable[R]], data: T, /, *, name: str | None = None, labels: Mapping[str, str] | None = None, priority: int = 0
    ) -> Handle[R]: ...

    @overload
    async def start(
        self, workflow: Callable[[Context], Awaitable[R]], /, *, name: str | None = None, labels: Mapping[str, str] | None = None, priority: int = 0
    ) -> Handle[R]: ...

    @overload
    async def start(
        self, workflow: str, data: Any = None, /, *, name: str | None = None, labels: Mapping[str, str] | None = None, priority: int = 0
    ) -> Handle[Any]: ...

    async def start(
        self, workflow: Any, data: Any = None, /, *, name: str | None = None, labels: Mapping[str, str] | None = None, priority: int = 0
    ) -> Handle[Any]:
        """Starts an execution, or finds the one that has this name and this input."""
        return Handle(await asyncio.to_thread(self._client.start, workflow, data, name=name, labels=labels, priority=priority))

    @overload
    def execution(self, workflow: Callable[..., Awaitable[R]], name: str) -> Handle[R]: ...

    @overload
    def execution(self, workflow: str, name: str) -> Handle[Any]: ...

    def execution(self, workflow: Any, name: str) -> Handle[Any]:
        """The handle of an execution that was started before."""
        return Handle(self._client.execution(workflow, name))

    async def request(
        self, method: str, path: str, body: Body = None, timeout: float | None = ANSWER_WITHIN_S, headers: Headers | None = None
    ) -> tuple[int, Any]:
        """The status and the answer of any request. A write that is cancelled may still be done."""
        return await asyncio.to_thread(self._client.request, method, path, body, timeout, headers)


class Handle(Generic[R_co]):
    """One execution of a workflow."""

    def __init__(self, handle: BlockingHandle[R_co]) -> None:
        self._handle = handle
        self.workflow, self.name = handle.workflow, handle.name

    async def result(self, timeout: float | None = None) -> R_co:
        """Waits for the end, through any outage. Raises `ExecutionFailed`, or `TimeoutError` after `timeout` seconds."""
        until = None if timeout is None else time.monotonic() + timeout
        while True:
            ended = await asyncio.wrap_future(on_own_thread(lambda: self._handle._wait(until)))
            if ended:
                return ended[0]

    async def signal(self, name: str, data: Any = None, *, id: str | None = None) -> None:
        """Sends a signal, which waits in the execution until it is taken. Of several with the same `id`, only the first counts."""
        await asyncio.to_thread(self._handle.signal, name, data, id=id)

    async def stop(self, cause: str | None = None) -> None:
        """Stops the execution, which then undoes its steps."""
        await asyncio.to_thread(self._handle.stop, cause)

    @overload
    async def state(self) -> Any: ...

    @overload
    async def state(self, kind: type[T]) -> T | None: ...

    async def state(self, kind: Any = Any) -> Any:
        """What the workflow has last given to `ctx.show`, or None."""
        return await asyncio.to_thread(self._handle.state, kind)

    async def describe(self) -> dict[str, Any]:
        """The execution as `/v1` shows it, with `status`, `build` and `compensation`."""
        return await asyncio.to_thread(self._handle.describe)


class Fenced:
    """Writes under one grant of a lock. They raise `Lost` once that grant is over."""

    def __init__(self, fenced: BlockingFenced) -> None:
        self._fenced = fenced

    async def put(self, key: str | bytes, value: str | bytes) -> int:
        """Writes a key, and returns the revision of the write."""
        return await asyncio.to_thread(self._fenced.put, key, value)

    async def delete(self, key: str | bytes) -> bool:
        """Deletes a key, and returns whether it existed."""
        return await asyncio.to_thread(self._fenced.delete, key)


class Lock:
    """A lock. Use it in `async with`, which raises `Lost` at its end if the lock was lost, or call `acquire` and `release`."""

    def __init__(self, lock: BlockingLock) -> None:
        self._lock = lock
        self.name, self.path = lock.name, lock.path
        # These only read the clock.
        self.remaining, self.staleness, self.check = lock.remaining, lock.staleness, lock.check

    @property
    def fence(self) -> int | None:
        """Grows with each grant of the lock."""
        return self._lock.fence

    @property
    def token(self) -> str | None:
        """For `Client.fenced`, and for the header `quorate-fence`."""
        return self._lock.token

    def fenced(self) -> Fenced:
        """Writes that the cluster refuses once the lock is lost."""
        return Fenced(self._lock.fenced())

    async def acquire(self, wait: float | None = None) -> Self:
        """Waits for the lock. A task that is cancelled leaves the queue."""
        lease, cancelled = self._lock._new_lease(), threading.Event()
        acquiring = on_own_thread(lambda: self._lock._acquire(lease, wait, cancelled))

        def withdraw() -> None:
            # The end of the lease wakes the request that waits. That request may arrive after the first attempt.
            while not acquiring.done():
                self._lock._is_given_back(lease)
                concurrent.futures.wait([acquiring], timeout=0.2)
            if acquiring.exception() is None:
                self._lock.release()

        try:
            await asyncio.wrap_future(acquiring)
        except asyncio.CancelledError:
            cancelled.set()
            await asyncio.wait([asyncio.wrap_future(on_own_thread(withdraw))], timeout=ANSWER_WITHIN_S)
            raise
        return self

    def on_failure(self, callback: Callable[[str], object]) -> None:
        """Has the running event loop call `callback(why)` when the lock is lost. `task.cancel` is such a callback."""
        report_in_loop(self._lock, callback)

    async def confirm(self) -> None:
        """Asks the cluster whether the lock is still held, and raises `Lost` if not."""
        await asyncio.to_thread(self._lock.confirm)

    async def release(self) -> None:
        """Gives the lock back, even if the task is cancelled meanwhile."""
        await asyncio.wrap_future(on_own_thread(self._lock.release))

    async def __aenter__(self) -> Self:
        return await self.acquire()

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        await asyncio.wrap_future(on_own_thread(lambda: self._lock.__exit__(kind, error, trace)))


class Lease:
    """A lease. `async with` revokes it at its end, and raises `Lost` if it was lost before."""

    def __init__(self, lease: BlockingLease) -> None:
        self._lease = lease
        self.id = lease.id
        # These only read the clock.
        self.remaining, self.staleness, self.check = lease.remaining, lease.staleness, lease.check

    def on_failure(self, callback: Callable[[str], object]) -> None:
        """Has the running event loop call `callback(why)` when the lease is lost."""
        report_in_loop(self._lease, callback)

    async def revoke(self) -> None:
        """Ends the lease and deletes its keys, even if the task is cancelled meanwhile."""
        await asyncio.wrap_future(on_own_thread(self._lease.revoke))

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        await asyncio.wrap_future(on_own_thread(lambda: self._lease.__exit__(kind, error, trace)))


class Target:
    """A registered server. `async with` removes it at its end."""

    def __init__(self, target: BlockingTarget) -> None:
        self._target = target
        self.service, self.address = target.service, target.address

    async def leave(self) -> None:
        """Removes the target, even if the task is cancelled meanwhile. Let the server go on for about a second."""
        await asyncio.wrap_future(on_own_thread(self._target.leave))

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        await asyncio.wrap_future(on_own_thread(lambda: self._target.__exit__(kind, error, trace)))


class Watch:
    """The changes of keys, for `async for`. A wait that is cancelled loses no change. `async with` closes the watch at its end."""

    def __init__(self, watch: BlockingWatch) -> None:
        self._watch = watch
        self._waiting: concurrent.futures.Future[Change | None] | None = None

    def close(self) -> None:
        """Ends the watch, and with it a loop over it."""
        self._watch.close()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Change:
        if self._waiting is None:
            self._waiting = on_own_thread(lambda: next(self._watch, None))
        try:
            change = await asyncio.wrap_future(self._waiting)
        except Exception:  # not a cancellation, after which the next call takes what the thread got
            self._waiting = None
            raise
        self._waiting = None
        if change is None:
            raise StopAsyncIteration
        return change

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        self.close()


def report_in_loop(renewed: Renewed, callback: Callable[[str], object]) -> None:
    """Has the running event loop call `callback(why)` when a lock or a lease is lost."""
    loop = asyncio.get_running_loop()

    def hand_over(why: str) -> None:
        with contextlib.suppress(RuntimeError):  # the loop is closed, so no work is left to stop
            loop.call_soon_threadsafe(callback, why)

    renewed.on_failure(hand_over)


class Worker:
    """Does the tasks of some activities with async functions. The function of a task that times out or is stopped is cancelled."""

    def __init__(self, client: Client, *, concurrency: int = 1, heartbeat: float = 0.5, name: str | None = None) -> None:
        self._worker = BlockingWorker(client._client, concurrency=concurrency, heartbeat=heartbeat, name=name)
        self._loop: asyncio.AbstractEventLoop

    @overload
    def activity(self, name: str) -> Callable[[F], F]: ...

    @overload
    def activity(self, name: F) -> F: ...

    def activity(self, name: str | F) -> Callable[[F], F] | F:
        """A decorator. The function gets the input and the `Task` of each task of the activity, and returns its result.

        Without a name, as `@worker.activity`, the activity has the name of the function.
        """
        if not isinstance(name, str):
            return self.activity(name_of(name))(name)

        def register(function: F) -> F:
            self._worker.activity(name)(lambda data, task: call_in_loop(lambda: function(data, task), task, self._loop))
            return function

        return register

    async def run(self) -> None:
        """Does tasks until `stop` is called or this is cancelled. In both cases it first finishes and reports the tasks that it has."""
        self._loop = asyncio.get_running_loop()
        await run_worker(self._worker)

    def stop(self) -> None:
        """Makes `run` take no more tasks, and return when it has finished those that it has."""
        self._worker.stop()


async def run_worker(worker: BlockingWorker) -> None:
    """Runs a worker. A cancellation stops it, and waits for its tasks."""
    running = asyncio.wrap_future(on_own_thread(worker.run))
    try:
        await asyncio.shield(running)
    except asyncio.CancelledError:
        worker.stop()
        await running
        raise


async def obtain(begin: Callable[[], T], end: Callable[[T], object]) -> T:
    """What `begin` makes. If the task is cancelled meanwhile, `end` gets it instead, or it would be renewed for ever."""
    beginning = on_own_thread(begin)

    def end_unwanted(begun: concurrent.futures.Future[T]) -> None:
        if begun.exception() is None:
            on_own_thread(lambda: end(begun.result()))

    try:
        return await asyncio.wrap_future(beginning)
    except asyncio.CancelledError:
        beginning.add_done_callback(end_unwanted)
        raise


def on_own_thread(work: Callable[[], T]) -> concurrent.futures.Future[T]:
    """Starts `work`, which cannot be cancelled from then on. Unlike a thread of an executor, it does not keep the program from ending."""
    outcome: concurrent.futures.Future[T] = concurrent.futures.Future()
    outcome.set_running_or_notify_cancel()

    def run() -> None:
        try:
            outcome.set_result(work())
        except Exception as error:  # noqa: BLE001 (the task that waits gets it)
            outcome.set_exception(error)

    threading.Thread(target=run, daemon=True, name="quorate").start()
    return outcome
