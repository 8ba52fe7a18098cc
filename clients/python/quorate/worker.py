"""A function becomes an activity of workflows.

One thread waits for tasks, two send reports, and each function runs on a thread of its own. A request with results also asks for the next
tasks. Any report confirms a task, so one that runs for 100 ms gets a heartbeat; a task without a report is offered again after 5 s.
While a request with reports is overdue, `Standby` keeps the tasks alive at other nodes.
Long steps must not hold up the timers and signals of workflows. So while a worker of code is full, a further thread waits only for decisions.

| the function | the task | may it have had an effect? |
| --- | --- | --- |
| returns a value | succeeds | yes |
| raises `Failure` | fails with that name | no, so it is not compensated |
| raises anything else | fails with `Quorate.Unknown` | yes |
| returns more than 256 KiB, or what `payload` cannot write | fails with `Quorate.Worker.InvalidOutput` | yes |
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import inspect
import json
import logging
import os
import signal
import socket
import threading
import time
import traceback
from collections.abc import Awaitable, Callable, Iterator
from typing import Any, TypeVar, overload

from . import payload
from .client import EXCHANGE_PATH, Client
from .errors import Error, Failure, Unreachable, error_of, refusal
from .node import ANSWER_WITHIN_S
from .standby import Standby
from .tracing import span_below

#: How long a node holds a request without reports, in seconds. A stop waits for that request, so that no task is left with it.
POLL_WAIT_S = 2.0
#: When a task gets its first heartbeat, how much earlier one is sent to share a request, and the pause after a request without an answer.
CONFIRM_AFTER_S, EARLY_MAX_S, OUTAGE_PAUSE_S = 0.1, 0.05, 0.25
#: The pause after a node has said that none of the activities exists.
ABSENCE_PAUSE_S = 1.0
#: How many requests with reports may be under way.
REQUESTS_MAX = 2
#: When such a request is overdue, in seconds.
OVERDUE_AFTER_S = 0.5
#: The limits of a node on one request, and on one report.
TASKS_MAX, REPORTS_MAX = 64, 256
OUTPUT_BYTES_MAX, ERROR_CHARS_MAX, CAUSE_CHARS_MAX, NAME_CHARS_MAX = 256 << 10, 256, 32_768, 80
#: How often a worker looks whether the task of an async function was cancelled, in seconds.
CANCEL_CHECK_S = 0.1
#: A request has at most so many bytes of reports, or a single one.
REQUEST_BYTES_MAX = 512 << 10

log = logging.getLogger("quorate.worker")


@dataclasses.dataclass(frozen=True)
class Task:
    """One attempt at a task."""

    #: The same for all attempts. A task can come again, so give this id to whatever the function changes, as its idempotency key.
    operation_id: str
    #: Set when the task has timed out or was stopped. The function is not interrupted, but its result does not count.
    cancelled: threading.Event = dataclasses.field(default_factory=threading.Event)
    #: The W3C `traceparent` of this attempt, if its execution is traced. With OpenTelemetry installed, the function runs in a span below it.
    trace_parent: str | None = None
    #: In an undo or a query of a workflow that is code: the operation id of the step that it concerns.
    step_id: str | None = None


@dataclasses.dataclass(frozen=True)
class Report:
    """The last report on a task."""

    members: dict[str, str]
    #: Is called once, with the receipt.
    on_receipt: Callable[[str], None] = lambda _: None


Function = Callable[[Any, Task], Any]
F = TypeVar("F", bound=Function)


@dataclasses.dataclass
class _Open:
    """A task that the worker has."""

    token: str
    task: Task
    work: Callable[[Task], Report]
    #: When to report on it; None while a report is under way, and after it was cancelled.
    due: float | None
    has_begun: bool = False
    #: Once its function has returned.
    result: Report | None = None


class Worker:
    """Does the tasks of some activities. It runs once."""

    #: How many decisions it takes beyond `concurrency` while it is full.
    _extra_decisions_max = 0

    def __init__(self, client: Client, *, concurrency: int = 1, heartbeat: float = 0.5, name: str | None = None) -> None:
        """`concurrency` is how many tasks it does at once, of all its activities together. `heartbeat` is how often it tells the cluster
        that a task still runs, and so learns of a cancellation, in seconds. `name` is shown in histories.
        """
        if concurrency < 1 or heartbeat <= 0:
            raise ValueError("`concurrency` is at least 1, and `heartbeat` more than 0")
        self._client = client
        self._concurrency = concurrency
        self._heartbeat = heartbeat
        self._name = (name or f"{socket.gethostname()[:64]}-{os.getpid()}")[:NAME_CHARS_MAX]
        self._functions: dict[str, Function] = {}
        # Guards all that follows.
        self._changed = threading.Condition()
        self._open: dict[str, _Open] = {}
        # The tokens of the open tasks that the poll for decisions has brought. They take none of the room of `concurrency`.
        self._extra: set[str] = set()
        self._is_polling_decisions = False
        # How many tasks the requests under way ask for, and how many results they carry. Those have given up their room.
        self._asked_count = 0
        self._ending_count = 0
        # When each request with reports that is under way was sent, the oldest first.
        self._sent_at: list[float] = []
        self._is_stopping = False
        self._is_outage_told = False
        self._is_absence_told = False
        self._refusal: Error | None = None

    @overload
    def activity(self, name: str) -> Callable[[F], F]: ...

    @overload
    def activity(self, name: F) -> F: ...

    def activity(self, name: str | F) -> Callable[[F], F] | F:
        """A decorator. The function gets the input and the `Task` of each task of the activity with this name or ARN, and returns its result.

        Without a name, as `@worker.activity`, the activity has the name of the function.
        """
        if not isinstance(name, str):
            return self.activity(name_of(name))(name)

        def register(function: F) -> F:
            if inspect.iscoroutinefunction(function):
                raise TypeError("an async function needs `quorate.aio.Worker`")
            self._functions[name] = function
            return function

        return register

    def run(self) -> None:
        """Does tasks until `stop` is called, and waits out outages and missing activities. On the main thread, the first SIGINT or SIGTERM stops it, too.

        Raises `Refused` if the user may not run an activity, after the tasks that had begun are finished.
        """
        polls = [self._poll, self._poll_decisions] if self._extra_decisions_max else [self._poll]
        threads = [threading.Thread(target=work, daemon=True) for work in polls + [self._report] * REQUESTS_MAX]
        has_ended = threading.Event()
        with _on_first_signal(self.stop):
            self._prepare()
            threading.Thread(target=self._stand_by, args=[has_ended], daemon=True).start()
            for thread in threads:
                thread.start()
            for thread in threads:
                thread.join()
        has_ended.set()
        if self._refusal:
            raise self._refusal

    def stop(self) -> None:
        """Makes `run` take no more tasks, finish and report those that it has, and return. Any thread may call this."""
        with self._changed:
            self._is_stopping = True
            self._changed.notify_all()

    def _prepare(self) -> None:
        if not self._functions:
            raise ValueError("give the worker an activity")

    def _queues(self, tasks_max: int) -> dict[str, list[str]]:
        """The members of a request that say whose tasks it wants."""
        # Without activities, reports need no right. So they arrive also after a refusal.
        return {"activities": list(self._functions) if tasks_max else []}

    def _work_for(self, claimed: dict[str, Any], queues: dict[str, list[str]]) -> Callable[[Task], Report]:
        function = self._functions[queues["activities"][claimed["activity"]]]
        return lambda task: report_of(lambda: function(payload.loads(claimed["input"]), task), task, payload.dumps)

    def _room(self) -> int:
        free = self._concurrency - self._busy_count() - self._asked_count
        return 0 if self._is_stopping else max(0, min(free, TASKS_MAX))

    def _extra_room(self) -> int:
        """While there is ordinary room, decisions come with reports, which saves a commit."""
        return 0 if self._busy_count() < self._concurrency else self._extra_decisions_max - len(self._extra)

    def _busy_count(self) -> int:
        """How many tasks count against `concurrency`."""
        return len(self._open) - len(self._extra) - self._ending_count

    def _poll(self) -> None:
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._is_stopping or self._room())
                if self._is_stopping:
                    return
                tasks_max = self._room()
                self._asked_count += tasks_max
            self._exchange([], tasks_max)

    def _poll_decisions(self) -> None:
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._is_stopping or self._extra_room())
                if self._is_stopping:
                    return
                tasks_max = self._extra_room()
                self._is_polling_decisions = True
            queues = self._queues(tasks_max)
            _, tasks = self._send([], {**queues, "decisionsOnly": True}, tasks_max)
            with self._changed:
                self._is_polling_decisions = False
                self._extra.update(task["taskToken"] for task in tasks if task["taskToken"] not in self._open)
                for task in tasks:
                    self._on_task(task, self._work_for(task, queues))
                self._changed.notify_all()

    def _report(self) -> None:
        while True:
            with self._changed:
                if not self._wait_until_due():
                    return
                reports = self._take_due()
                self._ending_count += self._freed_by(reports)
                tasks_max = self._room()
                self._asked_count += tasks_max
                sent_at = time.monotonic()
                self._sent_at.append(sent_at)
            self._exchange(reports, tasks_max)
            with self._changed:
                self._sent_at.remove(sent_at)

    def _stand_by(self, has_ended: threading.Event) -> None:
        standby, pause = Standby(self._client), OVERDUE_AFTER_S
        while self._client.node_count > 1 and not has_ended.wait(pause):
            with self._changed:
                pause = OVERDUE_AFTER_S - (time.monotonic() - self._sent_at[0] if self._sent_at else 0)
                if pause > 0:
                    continue
                reports = [{"taskToken": it.token} for it in self._open.values() if not it.task.cancelled.is_set()]
            standby.send([json.dumps({"reports": reports[at : at + REPORTS_MAX]}).encode() for at in range(0, len(reports), REPORTS_MAX)])
            pause = max(self._heartbeat, OVERDUE_AFTER_S)

    def _wait_until_due(self) -> bool:
        """Returns False when there will be no further report."""
        while self._open or self._asked_count or self._is_polling_decisions or not self._is_stopping:
            first = min((it.due for it in self._open.values() if it.due is not None), default=None)
            if first is not None and first <= time.monotonic():
                return True
            self._changed.wait(None if first is None else first - time.monotonic())
        return False

    def _take_due(self) -> list[tuple[_Open, bool, bytes]]:
        """The tasks of the next request, each with whether its report is its last, and with that report."""
        until = time.monotonic() + min(EARLY_MAX_S, self._heartbeat / 2)
        due = sorted((it for it in self._open.values() if it.due is not None and it.due <= until), key=lambda it: it.due or 0)
        reports: list[tuple[_Open, bool, bytes]] = []
        size = 0
        for it in due[:REPORTS_MAX]:
            report = json.dumps({"taskToken": it.token, **(it.result.members if it.result else {})}, ensure_ascii=False).encode(errors="replace")
            size += len(report)
            if reports and size > REQUEST_BYTES_MAX:
                break
            reports.append((it, it.result is not None, report))
            it.due = None
        return reports

    def _freed_by(self, reports: list[tuple[_Open, bool, bytes]]) -> int:
        return sum(is_result and it.token not in self._extra for it, is_result, _ in reports)

    def _exchange(self, reports: list[tuple[_Open, bool, bytes]], tasks_max: int) -> None:
        queues = self._queues(tasks_max)
        receipts, tasks = self._send(reports, queues, tasks_max)
        with self._changed:
            self._asked_count -= tasks_max
            self._ending_count -= self._freed_by(reports)
            for (it, is_result, _), receipt in zip(reports, receipts):
                self._on_receipt(it, is_result, receipt)
            for task in tasks:
                self._on_task(task, self._work_for(task, queues))
            self._changed.notify_all()

    def _send(self, reports: list[tuple[_Open, bool, bytes]], queues: dict[str, Any], tasks_max: int) -> tuple[list[str], list[dict[str, Any]]]:
        """Returns the receipts and the tasks, also after an outage or a refusal."""
        receipts, tasks = ["unknown"] * len(reports), []
        try:
            answer = self._ask([report for *_, report in reports], queues, tasks_max)
            receipts, tasks = answer["receipts"], answer["tasks"]
            self._is_outage_told = False
            self._tell_missing([queues["activities"][at] for at in answer.get("missing", [])])
        except Unreachable as error:
            if not self._is_outage_told:
                log.warning("%s. Trying again", error)
            self._is_outage_told = True
            time.sleep(0 if reports else OUTAGE_PAUSE_S)
        except Error as error:
            self._refusal = self._refusal or error
            self.stop()
            if not tasks_max:  # a function that runs is not disturbed
                receipts = ["unknown" if it.has_begun and not is_result else "gone" for it, is_result, _ in reports]
        return receipts, tasks

    def _ask(self, reports: list[bytes], queues: dict[str, Any], tasks_max: int) -> Any:
        wait = 0 if reports else POLL_WAIT_S
        wish = json.dumps({**queues, "maxTasks": tasks_max, "waitMillis": round(wait * 1000), "workerName": self._name})
        body = b'{"reports":[%b],%b' % (b",".join(reports), wish[1:].encode())
        status, answer = self._client.request("POST", EXCHANGE_PATH, body, ANSWER_WITHIN_S + wait)
        if status >= 500 or (status == 200 and not (isinstance(answer, dict) and "tasks" in answer)):
            raise Unreachable(refusal(answer, status))
        if status == 404 and not reports and "Activity Does Not Exist" in refusal(answer, status):
            self._tell_missing(queues["activities"])
            time.sleep(ABSENCE_PAUSE_S)
            return {"receipts": [], "tasks": []}
        if status != 200:
            raise error_of(status, answer)
        return answer

    def _tell_missing(self, activities: list[str]) -> None:
        if activities and not self._is_absence_told:
            self._is_absence_told = True
            log.warning("waiting for activities that do not exist yet (%d): %.500s", len(activities), ", ".join(activities))

    def _on_receipt(self, it: _Open, is_result: bool, receipt: str) -> None:
        now = time.monotonic()
        if receipt not in ("accepted", "decided", "gone"):
            it.due = now + OUTAGE_PAUSE_S
        elif receipt == "accepted" and not is_result:
            it.due = now if it.result else now + self._heartbeat
            self._begin(it)
        elif it.has_begun and not it.result:
            it.task.cancelled.set()  # it keeps its room until its function returns
        else:
            self._close(it, receipt)

    def _close(self, it: _Open, receipt: str) -> None:
        del self._open[it.token]
        self._extra.discard(it.token)
        if it.result:
            it.result.on_receipt(receipt)

    def _on_task(self, task: dict[str, Any], work: Callable[[Task], Report]) -> None:
        # After an outage, a task may come to the worker that has it. Its next report confirms that claim, too.
        if task["taskToken"] in self._open:
            return
        attempt = Task(task["operationId"], trace_parent=task.get("traceParent"))
        it = _Open(task["taskToken"], attempt, work, time.monotonic())
        self._open[it.token] = it
        # A task that comes again may be what killed its first worker. Once it is confirmed, its timeouts count.
        if not task["redelivered"]:
            it.due = time.monotonic() + CONFIRM_AFTER_S
            self._begin(it)

    def _begin(self, it: _Open) -> None:
        if not it.has_begun:
            it.has_begun = True
            threading.Thread(target=self._perform, args=[it], daemon=True).start()

    def _perform(self, it: _Open) -> None:
        self._finish(it, it.work(it.task))

    def _finish(self, it: _Open, result: Report) -> None:
        with self._changed:
            if it.result:  # the worker has given up waiting for it
                result.on_receipt("gone")
                return
            it.result = result
            if it.task.cancelled.is_set():
                self._close(it, "gone")
            elif it.due is not None:
                it.due = time.monotonic()
            self._changed.notify_all()


def name_of(function: object) -> str:
    """The name of the activity of a function that was given none."""
    name = getattr(function, "__name__", "")
    if not callable(function) or not name.isidentifier():
        raise TypeError('give the activity a name, as in `@worker.activity("charge")`')
    return name


def report_of(call: Callable[[], Any], task: Task, write: Callable[[Any], str]) -> Report:
    """Calls a task's function, whose result `write` makes JSON."""
    try:
        with span_below(task.trace_parent):
            value = call()
    except Failure as failure:
        return failure_report(failure.error, failure.cause)
    except BaseException:  # also `SystemExit`, which would end only this thread
        if not task.cancelled.is_set():
            log.exception("the task %s has failed", task.operation_id)
        return failure_report("Quorate.Unknown", traceback.format_exc()[-CAUSE_CHARS_MAX:])
    try:
        output = write(value)
        size = len(output.encode())
    except (TypeError, ValueError, RecursionError) as error:
        return failure_report("Quorate.Worker.InvalidOutput", error)
    if size > OUTPUT_BYTES_MAX:
        return failure_report("Quorate.Worker.InvalidOutput", f"The result has more than {OUTPUT_BYTES_MAX} bytes.")
    return Report({"output": output})


def failure_report(error: object, cause: object) -> Report:
    """Cuts both to what a node takes."""
    return Report({"error": str(error)[:ERROR_CHARS_MAX], "cause": str(cause)[:CAUSE_CHARS_MAX]})


def call_in_loop(call: Callable[[], Awaitable[Any]], task: Task, loop: asyncio.AbstractEventLoop) -> Any:
    """Waits for an async function that runs on the loop of another thread. The function is cancelled with its task."""

    async def supervise() -> Any:
        running = asyncio.ensure_future(call())
        while not running.done() and not task.cancelled.is_set():
            await asyncio.wait([running], timeout=CANCEL_CHECK_S)
        running.cancel()
        return await running

    return asyncio.run_coroutine_threadsafe(supervise(), loop).result()


@contextlib.contextmanager
def _on_first_signal(stop: Callable[[], None]) -> Iterator[None]:
    """A second signal does what it did before. Only the main thread can handle signals."""
    numbers = (signal.SIGINT, signal.SIGTERM) if threading.current_thread() is threading.main_thread() else ()

    def restore() -> None:
        for number, handler in before.items():
            signal.signal(number, signal.SIG_DFL if handler is None else handler)

    def on_signal(*_: object) -> None:
        restore()
        stop()

    before = {number: signal.getsignal(number) for number in numbers}
    for number in numbers:
        signal.signal(number, on_signal)
    try:
        yield
    finally:
        restore()
