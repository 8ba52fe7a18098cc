"""Tests of workflows without a cluster. The functions are the real ones, and so is the engine, which runs in a child process with a clock
that skips all waits. It is a part of the program `quorate`, which is looked for in `QUORATE_BINARY`, and then on the `PATH`.
"""

from __future__ import annotations

import contextlib
import dataclasses
import functools
import json
import os
import shutil
import subprocess
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from types import TracebackType
from typing import TYPE_CHECKING, Any, Generic, Literal, TypeVar, cast

from . import payload
from .errors import Failure
from .worker import Report, Task, log
from .workflows.app import App, background_loop
from .workflows.commands import Statement
from .workflows.failures import end_of
from .workflows.functions import Duration, seconds, workflow_of
from .workflows.payloads import parse
from .workflows.run import Json
from .workflows.runs import Runs
from .workflows.steps import INVALID_INPUT, Steps

if TYPE_CHECKING:
    from typing_extensions import Self

__all__ = ["Fault", "Rehearsal", "every_fault", "times_out"]

R = TypeVar("R")
#: Gets the statements of a commit, and does all or none. It may return the rows of each, and raises `Failure` to reject them.
Commit = Callable[[list[Statement]], Any]
#: Stand-ins by the name of a step, an activity, a child, or a resource such as `http:invoke`. Each gets the input, a step's what the step would.
Mocks = Mapping[str, Callable[..., Any]]

#: After so many attempts in a row that have raised, a step is taken to be broken.
ATTEMPTS_MAX = 20
#: A workflow with more tasks than this between two calls of the test is taken to be endless.
TASKS_MAX = 5_000


def times_out(*_: object) -> None:
    """A stand-in that never answers, so each attempt ends with its timeout or its heartbeat."""


@dataclasses.dataclass(frozen=True)
class Fault:
    """What goes wrong at one step, commit or undo.

    | kind | what happens |
    | --- | --- |
    | `crash` | the worker dies before the step, so the workflow is replayed |
    | `repeat` | the worker dies after the step, before it has reported. So the step runs again, with the same operation id |
    | `fail` | the step is not called, and fails for good |
    | `stop` | somebody stops the execution while the step runs, so nobody knows its outcome |
    | `timeout` | the step is not called, and this attempt times out |
    """

    kind: Literal["crash", "repeat", "fail", "stop", "timeout"]
    #: The place among all that the rehearsal does, from 0 on, and the name of what is there.
    index: int
    name: str

    def __str__(self) -> str:
        return f"{self.kind} at {self.name} (#{self.index})"


class Rehearsal(Generic[R]):
    """One execution. Use it in `with`. Nothing happens between the calls of its methods."""

    def __init__(
        self,
        app: App,
        workflow: Callable[..., Awaitable[R]],
        data: Any = None,
        *,
        commit: Commit | None = None,
        mocks: Mocks | None = None,
        faults: tuple[Fault, ...] = (),
        tasks_max: int = TASKS_MAX,
    ) -> None:
        """Without `commit`, each commit succeeds and has no rows. `tasks_max` limits the steps and decisions within one call."""
        self._workflow, self._commit, self._mocks = workflow_of(workflow), commit, mocks or {}
        _check_mocks(app, self._workflow.name, self._mocks)
        self._app, self._tasks_max = app, tasks_max
        #: What goes wrong.
        self.faults = faults
        #: The names of the steps, commits and undos, once for each attempt.
        self.calls: list[str] = []
        #: The statements of each commit that has succeeded, also as an undo.
        self.commits: list[list[Statement]] = []
        self._undos: set[int] = set()
        self._raised_count = 0
        self._rest: Json = {}
        with contextlib.ExitStack() as resources:
            self._engine = resources.enter_context(_engine())
            tell_once = functools.cache(log.warning)
            steps = Steps(app.steps, "test", resources.enter_context(background_loop()), self._mocks, tell_once)
            self._runs = Runs(app.workflows, steps, app.payloads, "test", self._read_journal)
            resources.callback(self._runs.clear)
            real = [it for it in app.workflows.values() if it.name not in self._mocks or it.name == self._workflow.name]
            timeouts = {it.name: None if it.timeout is None else max(1, round(seconds(it.timeout))) for it in real}
            start = {"workflows": timeouts, "workflow": self._workflow.name, "name": "test", "input": self._workflow.write_input(data)}
            self._time_ms: int = self._ask("start", start)["time"]
            self._resources = resources.pop_all()

    @property
    def status(self) -> str:
        """`RUNNING`, `SUCCEEDED`, `FAILED`, `TIMED_OUT`, `ABORTED` or `PARKED`, as it was after the last call."""
        return "PARKED" if self._rest.get("parked") else str(self._rest.get("status", "RUNNING"))

    def advance(self, duration: Duration = 0) -> None:
        """Lets so much time pass, with all that happens in it."""
        self._go_on(self._time_ms + round(seconds(duration) * 1000))

    def signal(self, name: str, data: Any = None) -> None:
        """Sends a signal now."""
        self._ask("signal", {"name": name, "payload": self._workflow.payloads.write(data)})

    def stop(self) -> None:
        """Stops the execution. Its undos run with the next call."""
        self._ask("stop", {})

    def state(self, kind: Any = Any) -> Any:
        """What the workflow shows now, or None."""
        self.advance()
        return None if self._rest["state"] is None else self._workflow.payloads.read(self._rest["state"], kind)

    def finish(self) -> None:
        """Runs to the end, or until the execution is parked. Raises `AssertionError` if it would wait for ever."""
        self._go_on(None)
        if self.status == "RUNNING":
            raise AssertionError(f"the workflow does not end: {self._rest['waits']}")

    def result(self) -> R:
        """Runs to the end. Raises `ExecutionFailed`, or `AssertionError` if the execution is parked."""
        self.finish()
        if self.status == "PARKED":
            raise AssertionError(f"the workflow is parked: {self._rest['parked']}")
        if self.status != "SUCCEEDED":
            raise end_of(self.status, self._rest["error"], self._rest["cause"])
        return cast("R", self._workflow.payloads.read(self._rest["output"], self._workflow.returns))

    def _go_on(self, until_ms: int | None) -> None:
        for _ in range(self._tasks_max):
            answer = self._ask("next", {"until": until_ms})
            if "rest" in answer:
                self._rest, self._time_ms = answer["rest"], answer["rest"]["time"]
                return
            work = answer.get("task") or answer["call"]
            report = self._runs.perform(work, Task("")) if work.get("code", {}).get("kind") == "decision" else self._attempt(work)
            if report is not None:
                report.on_receipt(self._ask("report", {"taskToken": work["taskToken"], **report.members})["receipt"])
        raise AssertionError(
            f"the workflow has not come to rest after {self._tasks_max} tasks, and its last calls were {self.calls[-5:]}. "
            "If it polls for ever, let only some time pass, with `advance`. If it is that long, raise `tasks_max`"
        )

    def _attempt(self, work: Json) -> Report | None:
        """None says that the worker has died."""
        code = work.get("code")
        name = code["step"] if code else work.get("activity") or _name_of_call(work)
        kind = next((fault.kind for fault in self.faults if fault.index == len(self.calls)), None)
        if work.get("undo") or (code and code["kind"] != "step"):
            self._undos.add(len(self.calls))
        self.calls.append(name)
        if kind == "fail":
            return Report({"error": "Quorate.Commit.Rejected" if name == "commit" else "Quorate.Test.Failed", "cause": "the test lets it fail"})
        if kind == "timeout" or self._mocks.get(name) is times_out:
            if kind == "stop":
                self.stop()
            return Report({"error": "States.Timeout", "cause": "the test lets it time out"}) if "resource" in work else None
        if kind in ("crash", "repeat"):
            self._runs.clear()
            if "resource" in work:  # the engine makes a call, and once
                kind = None
        report = None if kind == "crash" else self._runs.perform(work, Task(work["operationId"])) if code else self._stand_in(name, work)
        self._raised_count = self._raised_count + 1 if report and report.members.get("error") in ("Quorate.Unknown", INVALID_INPUT) else 0
        if report and self._raised_count >= ATTEMPTS_MAX:
            raise AssertionError(f"'{name}' has raised {ATTEMPTS_MAX} times in a row:\n{report.members['cause']}")
        if kind == "stop":
            if "resource" in work and report:  # to send it again would tell its outcome, and do nothing
                self._ask("report", {"taskToken": work["taskToken"], **report.members})
            self.stop()
        return None if kind else report

    def _stand_in(self, name: str, work: Json) -> Report:
        try:
            if work.get("resource") == "quorate:commit":
                return Report({"output": payload.dumps(self._run_commit(parse(work["input"])))})
            if name not in self._mocks:
                raise AssertionError(f"the workflow calls '{name}': give the test a stand-in, with `mocks={{'{name}': ...}}`")
            given = payload.loads(work["input"])
            if work.get("resource") == "states:startExecution" and name in self._app.workflows:
                child = self._app.workflows[name]
                return Report({"output": json.dumps({"Output": child.write_result(self._mocks[name](*child.arguments(parse(given["Input"]))))})})
            if work.get("resource") == "states:startExecution":
                return Report({"output": json.dumps({"Output": payload.dumps(self._mocks[name](payload.loads(given["Input"])))})})
            return Report({"output": payload.dumps(self._mocks[name](given))})
        except Failure as failure:
            error = "Quorate.Commit.Rejected" if work.get("resource") == "quorate:commit" else failure.error
            return Report({"error": error, "cause": failure.cause})

    def _run_commit(self, given: Json) -> Json:
        branches = [
            [Statement(branch["Database"], it["Sql"], tuple(it["Parameters"]), it.get("ExpectRows")) for it in branch["Statements"]]
            for branch in given["Branches"]
        ]
        statements = [statement for branch in branches for statement in branch]
        rows = iter((self._commit(statements) if self._commit else None) or ())
        self.commits.append(statements)
        return {"Branches": [{"Records": [next(rows, None) for _ in branch]} for branch in branches]}

    def _read_journal(self, execution: str, first: int, _: Task) -> Json:
        return self._ask("journal", {"execution": execution, "from": first})

    def _ask(self, request: str, members: Json) -> Json:
        assert self._engine.stdin and self._engine.stdout
        print(json.dumps({request: members}), file=self._engine.stdin, flush=True)
        answer = json.loads(self._engine.stdout.readline() or '{"error": "it has ended: is `quorate` older than this package?"}')
        if "error" in answer:
            raise RuntimeError(f"the engine of the test refuses: {answer['error']}")
        return dict(answer)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        self._resources.close()


def every_fault(
    app: App,
    workflow: Callable[..., Awaitable[R]],
    data: Any = None,
    *,
    check: Callable[[Rehearsal[R]], object],
    before: Callable[[], object] = lambda: None,
    signals: Mapping[str, Any] | None = None,
    commit: Commit | None = None,
    mocks: Mocks | None = None,
) -> int:
    """Runs a workflow once without faults, and then once for each `Fault` at each step and commit. Each undo is also crashed and repeated.

    `before` puts the world of the steps in order before each run, and `check` asserts after its end that the world is right. A run that
    only had crashes and repetitions must also end as it would without them. Returns the number of runs.
    """

    def rehearse(*faults: Fault, like: Rehearsal[R] | None = None) -> Rehearsal[R]:
        before()
        try:
            with Rehearsal(app, workflow, data, commit=commit, mocks=mocks, faults=faults) as rehearsal:
                for name, signalled in (signals or {}).items():
                    rehearsal.signal(name, signalled)
                rehearsal.finish()
                if like is not None and rehearsal.status != like.status:
                    raise AssertionError(f"it is {rehearsal.status}, and not {like.status}. {rehearsal._rest['parked'] or ''}")
                check(rehearsal)
        except AssertionError as error:
            raise AssertionError(f"with {' and '.join(map(str, faults)) or 'no fault'}: {error}") from error
        runs.append(rehearsal)
        return rehearsal

    def disturb(first: Rehearsal[R], indexes: Iterable[int]) -> None:
        for index in indexes:
            rehearse(*first.faults, Fault("crash", index, first.calls[index]), like=first)
            rehearse(*first.faults, Fault("repeat", index, first.calls[index]), like=first)

    runs: list[Rehearsal[R]] = []
    plain = rehearse()
    disturb(plain, range(len(plain.calls)))
    for index, name in enumerate(plain.calls):
        if index not in plain._undos:
            for failed in (rehearse(Fault("fail", index, name)), rehearse(Fault("stop", index, name))):
                disturb(failed, sorted(failed._undos))
    return len(runs)


def _check_mocks(app: App, workflow: str, mocks: Mocks) -> None:
    """Any other name may be that of an activity or of a definition."""
    functions = [*app.steps.values(), *app.workflows.values()]
    names = {it.name for it in functions}
    for name, mock in mocks.items():
        if not isinstance(name, str) or not callable(mock):
            raise TypeError(f"`mocks` has a function for each name, unlike {name!r}: {mock!r}")
        if name in ("commit", "quorate:commit", workflow) and name not in app.steps:
            raise ValueError(f"'{name}' cannot be in `mocks`: the workflow under test is real, and commits go to `commit=`")
        for it in functions:
            if name not in names and name == getattr(it.call, "__name__", None):
                raise ValueError(f"'{name}' has the name '{it.name}', also in `mocks`")


def _name_of_call(call: Json) -> str:
    if call["resource"] == "states:startExecution":
        return str(json.loads(call["input"])["StateMachineArn"].rpartition(":")[2])
    return "commit" if call["resource"] == "quorate:commit" else str(call["resource"])


@contextlib.contextmanager
def _engine() -> Iterator[subprocess.Popen[str]]:
    binary = os.environ.get("QUORATE_BINARY") or shutil.which("quorate")
    if not binary:
        raise FileNotFoundError("tests of workflows need the program `quorate`: put it on the PATH, or name it in QUORATE_BINARY")
    with subprocess.Popen([binary, "workflow", "test-engine"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, encoding="utf-8") as engine:
        yield engine
