"""Does the tasks of a build, and keeps the runs of its workflows in memory.

A run that has made a decision is ahead of the journal until the receipt comes, so it is locked for that time. If the decision has not counted,
the run is dropped, and the next decision task replays the journal. A run that is only behind reads what it has missed.
"""

from __future__ import annotations

import asyncio
import collections
import contextvars
import dataclasses
import inspect
import json
import threading
import time
import traceback
from collections.abc import Callable
from typing import Any

from ..errors import Failure
from ..worker import CAUSE_CHARS_MAX, Report, Task, call_in_loop, log, report_of
from .context import Context
from .functions import Function
from .payloads import Payloads, parse
from .run import Differs, Json, Run

#: How many runs stay in memory.
RUNS_MAX = 2000
#: The longest decision that fits into a request however it has to be escaped.
DECISION_BYTES_MAX = 700 << 10
#: How long a step's result waits for the receipt of the decision before it, in seconds.
TURN_WAIT_S = 0.5
INVALID_INPUT = "Quorate.Worker.InvalidInput"

#: Returns a page of an execution's journal from this decision on, or None if the task is over.
ReadJournal = Callable[[str, int, Task], "Json | None"]

_task: contextvars.ContextVar[Task] = contextvars.ContextVar("task")


def current_task() -> Task:
    """The attempt of the step that calls this. Give its `operation_id` to whatever the step changes."""
    try:
        return _task.get()
    except LookupError:
        raise RuntimeError("only a step that a worker has called has a task") from None


class Overtaken(Exception):
    """Another decision has ended the decision task."""


@dataclasses.dataclass
class Slot:
    """The place of one run."""

    turn: threading.Lock = dataclasses.field(default_factory=threading.Lock)
    run: Run | None = None

    def drop(self) -> None:
        """Forgets the run. The caller has the turn."""
        run, self.run = self.run, None
        if run is not None:
            run.close()


@dataclasses.dataclass
class Runs:
    """Any number of threads may call `perform`."""

    workflows: dict[str, Function]
    steps: dict[str, Function]
    payloads: Payloads
    build: str
    read_journal: ReadJournal
    #: Where async steps run.
    loop: asyncio.AbstractEventLoop
    #: The current build of each workflow, as far as it is known.
    newest_builds: dict[str, str] = dataclasses.field(default_factory=dict)
    _slots: collections.OrderedDict[str, Slot] = dataclasses.field(default_factory=collections.OrderedDict)
    _guard: threading.Lock = dataclasses.field(default_factory=threading.Lock)

    def perform(self, claimed: Json, task: Task) -> Report:
        """Does a task as the cluster has sent it."""
        code, begun = claimed["code"], time.monotonic()
        if code["kind"] == "decision":
            return self._decide(code, json.loads(claimed["input"]), task, begun)
        report = report_of(lambda: self._call(code, claimed["input"], task), task, self._writer(code["kind"]))
        if "command" in code and "output" in report.members:
            return self._go_on(code, report, begun)
        return report

    def clear(self) -> None:
        """Forgets all runs. No task may be under way."""
        while self._slots:
            self._slots.popitem()[1].drop()

    def _call(self, code: Json, text: str, task: Task) -> Any:
        if code["step"] not in self.steps:
            raise LookupError(f"the build {self.build} has no step '{code['step']}'")
        step, given = self.steps[code["step"]], parse(text)
        if code["kind"] == "step":
            data = [given]
        else:
            data, task = [given["arguments"], given.get("result")], dataclasses.replace(task, step_id=given["id"])
        try:
            arguments = step.arguments(*data)
        except (TypeError, ValueError) as error:
            raise Failure(INVALID_INPUT, f"The input of '{step.name}' does not fit: {error}") from None
        _task.set(task)
        try:
            result = call_in_loop(lambda: step.call(*arguments), task, self.loop) if inspect.iscoroutinefunction(step.call) else step.call(*arguments)
        except Failure:
            if code["kind"] == "query":
                return None
            raise
        return [result] if code["kind"] == "query" else result

    def _writer(self, kind: str) -> Callable[[Any], str]:
        if kind == "query":
            return lambda found: f'{{"Done":true,"Result":{self.payloads.write(found[0])}}}' if found else '{"Done":false}'
        return self.payloads.write

    def _go_on(self, code: Json, result: Report, begun: float) -> Report:
        """Gives a result to the function if it is in memory, so that its next commands share the commit."""
        slot = self._slot(code["run"])
        if not slot.turn.acquire(timeout=TURN_WAIT_S):
            return result
        if slot.run is not None and slot.run.waits_only_for_step(code["command"]):
            try:
                decided = self._decision(slot, slot.run, code, [{"command": code["command"], "output": result.members["output"]}], begun)
                return Report({**result.members, **decided.members}, decided.on_receipt)
            except BaseException:  # noqa: BLE001 (the decision task raises it again, and parks)
                slot.drop()
        slot.turn.release()
        return result

    def _decide(self, code: Json, question: Json, task: Task, begun: float) -> Report:
        slot = self._slot(code["run"])
        slot.turn.acquire()
        try:
            return self._decision(slot, self._up_to_date(slot, code, question, task), code, question["outcomes"], begun)
        except Overtaken:
            members = {"output": "null"}  # no decision task takes a result, so this only ends it here
        except BaseException as error:  # noqa: BLE001 (it parks the execution)
            slot.drop()
            members = {"error": "Quorate.Parked", "cause": self._reason(error)[:CAUSE_CHARS_MAX]}
            log.error("%s is parked. %s", code["execution"], members["cause"])
        slot.turn.release()
        return Report(members)

    def _reason(self, error: BaseException) -> str:
        if isinstance(error, Differs):
            return f"The build {self.build} differs from the journal. {error} Redrive it with a build that fits."
        frames = [frame for frame in traceback.extract_tb(error.__traceback__) if not frame.filename.startswith(__file__.rpartition("runs")[0])]
        words, places = "".join(traceback.format_exception_only(type(error), error)).strip(), "".join(traceback.format_list(frames[-10:]))
        return f"The build {self.build} has raised {words:.1000}. Redrive it with a build that mends that.\n{places}"

    def _decision(self, slot: Slot, run: Run, code: Json, outcomes: list[Json], begun: float) -> Report:
        """The slot's turn ends with the receipt."""
        now_ms = code["time"] + round((time.monotonic() - begun) * 1000)
        decision = run.decide(now_ms, outcomes, self.build, self.newest_builds.get(_workflow_name(code), self.build))
        text = json.dumps(decision, ensure_ascii=False, separators=(",", ":"))
        if len(text.encode()) > DECISION_BYTES_MAX:
            raise ValueError(f"the workflow sends more than {DECISION_BYTES_MAX} bytes at once")

        def on_receipt(receipt: str) -> None:
            if receipt != "decided" or "end" in decision:
                slot.drop()
                with self._guard:
                    self._slots.pop(code["run"], None)
            slot.turn.release()

        return Report({"decision": text}, on_receipt)

    def _up_to_date(self, slot: Slot, code: Json, question: Json, task: Task) -> Run:
        """The run as it is after the decision that the question follows."""
        if slot.run is None and "input" in question:
            slot.run = self._begin(code, question["input"])
        while slot.run is None or slot.run.last != question["after"]:
            length = 0 if slot.run is None else slot.run.length
            page = self.read_journal(code["execution"], length, task)
            if page is None or page["run"] != code["run"] or page["length"] != question["decisions"]:
                raise Overtaken
            run = slot.run = slot.run or self._begin(code, page["input"])
            if page["decisions"] and page["decisions"][0]["after"] == run.last:
                for entry in page["decisions"]:
                    run.replay(entry)
            elif length > 0:
                slot.drop()  # the cluster was restored from a backup
            elif run.last != question["after"]:
                raise Overtaken
        return slot.run

    def _begin(self, code: Json, text: str) -> Run:
        workflow, run = self.workflows[_workflow_name(code)], Run(code["run"], self.payloads)

        async def main() -> str:
            _ = workflow.parameters  # a flaw in its annotations is the code's, and parks
            try:
                arguments = workflow.arguments(parse(text))
            except (TypeError, ValueError) as error:
                raise Failure(INVALID_INPUT, f"The input of '{workflow.name}' does not fit: {error}") from None
            return self.payloads.write(await workflow.call(Context(run, workflow, code["execution"]), *arguments))

        contextvars.Context().run(run.begin, main())
        return run

    def _slot(self, run_id: str) -> Slot:
        with self._guard:
            slot = self._slots.setdefault(run_id, Slot())
            self._slots.move_to_end(run_id)
            oldest = self._slots.popitem(last=False)[1] if len(self._slots) > RUNS_MAX else None
        if oldest is not None and oldest.turn.acquire(blocking=False):
            oldest.drop()
            oldest.turn.release()
        return slot


def _workflow_name(code: Json) -> str:
    return str(code["execution"].split(":")[6])
