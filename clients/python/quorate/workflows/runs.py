"""Does the tasks of a build, and keeps the runs of its workflows in memory.

A run that has made a decision is ahead of the journal until the receipt comes, so it is locked for that time. If the decision has not counted,
the run is dropped, and the next decision task replays the journal. A run that is only behind reads what it has missed.
"""

from __future__ import annotations

import collections
import contextlib
import contextvars
import dataclasses
import json
import threading
import time
from collections.abc import Callable

from ..errors import Failure
from ..worker import CAUSE_CHARS_MAX, Report, Task, log
from .context import Context
from .failures import explain
from .functions import Function
from .payloads import Payloads, parse
from .run import Differs, Json, Run
from .steps import INVALID_INPUT, Steps, execution_name
from .watchdog import Blocked, Watchdog

#: How many runs stay in memory.
RUNS_MAX = 2000
#: The longest decision that fits into a request however it has to be escaped.
DECISION_BYTES_MAX = 700 << 10
#: How long a step's result waits for the receipt of the decision before it, in seconds.
TURN_WAIT_S = 0.5

#: Returns a page of an execution's journal from this decision on, or None if the task is over.
ReadJournal = Callable[[str, int, Task], "Json | None"]
#: Reports on a task whose thread does not return.
ReportEarly = Callable[[Report], None]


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
    steps: Steps
    payloads: Payloads
    build: str
    read_journal: ReadJournal
    watchdog: Watchdog = dataclasses.field(default_factory=Watchdog)
    #: The current build of each workflow, as far as it is known.
    newest_builds: dict[str, str] = dataclasses.field(default_factory=dict)
    _slots: collections.OrderedDict[str, Slot] = dataclasses.field(default_factory=collections.OrderedDict)
    _guard: threading.Lock = dataclasses.field(default_factory=threading.Lock)

    def perform(self, claimed: Json, task: Task, report_early: ReportEarly = lambda _: None) -> Report:
        """Does a task as the cluster has sent it."""
        code, begun = claimed["code"], time.monotonic()
        if code["kind"] == "decision":
            return self._decide(code, json.loads(claimed["input"]), task, begun, report_early)
        report = self.steps.perform(code, claimed["input"], task)
        if "command" in code and "output" in report.members:
            return self._go_on(code, report, begun, report_early)
        return report

    def clear(self) -> None:
        """Forgets all runs. No task may be under way."""
        while self._slots:
            self._slots.popitem()[1].drop()

    def _go_on(self, code: Json, result: Report, begun: float, report_early: ReportEarly) -> Report:
        """Gives a result to the function if it is in memory, so that its next commands share the commit."""
        slot = self._slot(code["run"])
        if not slot.turn.acquire(timeout=TURN_WAIT_S):
            return result
        if slot.run is not None and slot.run.waits_only_for_step(code["command"]):
            try:
                with self._watched(slot, code, lambda _: report_early(result)):
                    decided = self._decision(slot, slot.run, code, [{"command": code["command"], "output": result.members["output"]}], begun)
                if len(result.members["output"].encode()) + len(decided.members["decision"].encode()) <= DECISION_BYTES_MAX:
                    return Report({**result.members, **decided.members}, decided.on_receipt)
                slot.drop()  # together they could be too long for a request
            except BaseException:  # noqa: BLE001 (the decision task raises it again, and parks)
                slot.drop()
        slot.turn.release()
        return result

    def _decide(self, code: Json, question: Json, task: Task, begun: float, report_early: ReportEarly) -> Report:
        def give_up(stack: str) -> None:
            report_early(self._park(code, f"blocks in the workflow, which must leave waits and long work to steps. It stands at\n{stack}"))

        slot = self._slot(code["run"])
        while not slot.turn.acquire(timeout=TURN_WAIT_S):
            slot = self._slot(code["run"])  # a function that blocks keeps its turn, and loses its slot
        try:
            with self._watched(slot, code, give_up):
                return self._decision(slot, self._up_to_date(slot, code, question, task), code, question["outcomes"], begun)
        except Overtaken:
            report = Report({"output": "null"})  # no decision task takes a result, so this only ends it here
        except Blocked:
            slot.drop()
            report = Report({})  # `give_up` has reported
        except BaseException as error:  # noqa: BLE001 (it parks the execution)
            slot.drop()
            report = self._park(code, f"differs from the journal. {error}" if isinstance(error, Differs) else f"has raised {explain(error)}")
        slot.turn.release()
        return report

    def _watched(self, slot: Slot, code: Json, give_up: Callable[[str], None]) -> contextlib.AbstractContextManager[None]:
        def activity() -> int | None:
            run = slot.run
            return None if run is None else run.loop.settling

        def abandon(stack: str) -> None:
            with self._guard:
                self._slots.pop(code["run"], None)
            give_up(stack)

        return self.watchdog.watch(activity, abandon)

    def _park(self, code: Json, flaw: str) -> Report:
        cause = f"The build {self.build} {flaw}\nRedrive it with a build that mends that."[:CAUSE_CHARS_MAX]
        log.error("%s is parked. %s", execution_name(code), cause)
        return Report({"error": "Quorate.Parked", "cause": cause})

    def _decision(self, slot: Slot, run: Run, code: Json, outcomes: list[Json], begun: float) -> Report:
        """The slot's turn ends with the receipt."""
        now_ms = code["time"] + round((time.monotonic() - begun) * 1000)
        decision = run.decide(now_ms, outcomes, self.build, self.newest_builds.get(_workflow_name(code), self.build))
        if run.dropped:
            log.warning("%s has ended without awaiting these calls, which are dropped: %.500s", execution_name(code), ", ".join(run.dropped))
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
            _ = workflow.hints  # a flaw in its annotations is the code's, and parks
            try:
                arguments = workflow.arguments(parse(text))
            except (TypeError, ValueError) as error:
                if not run.is_replaying:
                    log.warning("%s fails, since its input does not fit: %s", execution_name(code), error)
                raise Failure(INVALID_INPUT, f"The input of '{workflow.name}' does not fit: {error}") from None
            return workflow.write_result(await workflow.call(Context(run, workflow, code["execution"]), *arguments))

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
