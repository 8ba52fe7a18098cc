"""One run of a workflow's function. It is given outcomes, and says what it has done with them: a *decision*.

A replay gives it the outcomes of the journal, and compares its commands with those of the journal. They agree if they have the same
name, and if the input still has all that it had. So a later build may add members to its data.
"""

from __future__ import annotations

import asyncio
import collections
import contextlib
import contextvars
import dataclasses
import datetime
import json
import secrets
from collections.abc import Callable, Coroutine
from typing import Any

from .. import payload
from ..errors import Failure
from . import commands
from .failures import TIMEOUT, StepFailed, failure_of
from .loop import Loop
from .payloads import Payloads

#: How many commands the engine lets be open. Further ones wait here.
OPEN_MAX = 1000
#: A decision takes no further command once it has so many bytes of them.
COMMAND_BYTES_MAX = 128 << 10
#: How often the tasks of a run that is dropped are cancelled.
CANCELS_MAX = 100

Json = dict[str, Any]


class Differs(Exception):
    """The code does not do what the journal says. The text shows both sides."""


class Restart(BaseException):
    """Ends a run, and begins the next one with this input."""


class AskAgain(Exception):
    """An output is of no use. Its command is sent again, with this state."""


@dataclasses.dataclass(eq=False)
class Command:
    """What the function has asked for."""

    name: str
    state: str
    input: str
    future: asyncio.Future[Any]
    #: Makes the result of the output.
    read: Callable[[str], Any]
    #: `step` if a worker of the build does it. A `lock` stays open after its outcome, and the input of a `timer` may change.
    #: A `label` is sent even if the function ends, and nobody misses a `signal` that was not awaited.
    kind: str = ""
    #: Makes the exception of an error and its cause.
    read_failure: Callable[[str | None, str | None], Exception] = failure_of
    number: int | None = None
    #: The locks under which it was asked for.
    locks: tuple[Command, ...] = ()


#: The locks within whose `async with` the present task runs, or was created.
enclosing_locks: contextvars.ContextVar[tuple[Command, ...]] = contextvars.ContextVar("locks", default=())


class Run:
    """The function in memory, as it is after `length` decisions."""

    def __init__(self, run_id: str, payloads: Payloads) -> None:
        self.id = run_id
        self.last = run_id
        self.length = 0
        self.loop = Loop(self.sleep_until)  # type: ignore[abstract]
        self.is_replaying = False
        #: What the function has shown since the last decision, as JSON.
        self.shown: str | None = None
        #: The names of the commands with an effect that were unsent or open when the function returned.
        self.dropped: list[str] = []
        self._payloads = payloads
        self._main: asyncio.Task[str]
        self._unsent: collections.OrderedDict[Command, None] = collections.OrderedDict()
        self._open: dict[int, Command] = {}
        #: The locks that are held although their blocks have ended.
        self._left_locks: list[Command] = []
        self._cancels: list[int] = []
        self._count = 0

    def begin(self, main: Coroutine[Any, Any, str]) -> None:
        """`main` returns the output as JSON. It runs with the first decision."""
        self._main = self.loop.create_task(main)

    def ask(self, name: str, state: str, data: str, read: Callable[[str], Any] = payload.loads, kind: str = "") -> Command:
        """Makes a command, which is cancelled with its future."""
        command = Command(name, state, data, self.loop.create_future(), read, kind, locks=enclosing_locks.get())
        self._unsent[command] = None
        command.future.add_done_callback(lambda future: self.cancel(command) if future.cancelled() else None)
        return command

    def cancel(self, command: Command) -> None:
        """The function wants no outcome of it, or gives its lock back."""
        if command.number is None:
            self._unsent.pop(command, None)
        elif self._open.pop(command.number, None):
            self._cancels.append(command.number)

    def leave(self, lock: Command) -> None:
        """Gives a lock back once the work that was begun under it has ended: `gather` raises while its other steps run on."""
        self._left_locks.append(lock)

    def sleep_until(self, when: float) -> asyncio.Future[None]:
        """`when` is in seconds since 1970."""
        moment = datetime.datetime.fromtimestamp(when + 0.0005, datetime.timezone.utc)
        return self.ask("sleep", commands.SLEEP, json.dumps(moment.isoformat(timespec="milliseconds")), lambda _: None, "timer").future

    def waits_only_for_step(self, number: int) -> bool:
        """Whether no other step is open, whose worker could decide at the same time."""
        return number in self._open and all(it.kind != "step" or it.number == number for it in self._open.values())

    def decide(self, time_ms: int, outcomes: list[Json], build: str, newest_build: str) -> Json:
        """Raises what the function has raised, unless that is a `Failure`."""
        self.is_replaying = False
        time_ms = max(time_ms, round(self.loop.now * 1000))
        decision: Json = {"id": secrets.token_hex(8), "after": self.last, "build": build, "time": time_ms}
        decision["outcomes"] = self._advance(time_ms, outcomes)
        if self.shown is not None:
            decision["state"] = self.shown
        if self._main.done():
            end = self._end(newest_build)
            self.dropped = [] if "failure" in end else [it.name for it in self._unfinished_work()]
            if not self._keep_only_labels():
                return {**decision, "end": end}
        decision["cancels"], decision["commands"], size = self._cancels, [], 0
        while self._unsent and len(self._open) < OPEN_MAX and size < COMMAND_BYTES_MAX:
            command = self._send_next()
            decision["commands"].append({"name": command.name, "state": command.state, "input": command.input})
            size += len(command.state) + len(command.input)
        decision["more"] = bool(self._unsent)
        self._count_decision(decision["id"])
        return decision

    def replay(self, entry: Json) -> None:
        """Takes the next decision of the journal. Raises `Differs`, or what the function has raised."""
        self.is_replaying = True
        taken = self._advance(entry["time"], entry["outcomes"])
        if self._main.done() and not self._keep_only_labels():
            raise self._differs(self._describe(entry["commands"][0]) if entry["commands"] else "goes on", self._describe_end())
        for asked in entry["commands"]:
            if not self._unsent:
                raise self._differs(self._describe(asked), "asks for nothing")
            command = next(iter(self._unsent))
            if not self._agrees(asked, command):
                raise self._differs(self._describe(asked), self._describe(vars(command)))
            self._send_next()
        if self._unsent and not entry.get("more"):
            raise self._differs("asks for nothing", self._describe(vars(next(iter(self._unsent)))))
        if len(taken) < len(entry["outcomes"]) or sorted(self._cancels) != sorted(entry["cancels"]):
            raise self._differs(f"cancels the commands {entry['cancels']}", f"cancels {self._cancels}")
        self._count_decision(entry["id"])

    def close(self) -> None:
        """Lets the function's `finally` blocks end here, and not in the garbage collector. What they ask for goes nowhere."""
        self.is_replaying = True
        for _ in range(CANCELS_MAX):
            if not self.loop.tasks:
                break
            for task in list(self.loop.tasks):
                task.cancel()
            with contextlib.suppress(SystemExit, KeyboardInterrupt):
                try:
                    self.loop.settle()
                except RuntimeError:  # it spins
                    break

    def _keep_only_labels(self) -> bool:
        """A decision with an end has no commands, so labels that are unsent at the end get a decision before it. Returns whether there are any."""
        self._unsent = collections.OrderedDict.fromkeys(it for it in self._unsent if it.kind == "label")
        if len(self._open) + len(self._cancels) + len(self._unsent) <= OPEN_MAX:
            self._cancels = []  # they are left to the end, so that a failure keeps its locks during the undos
        else:
            for command in list(self._open.values()):
                self.cancel(command)
        return bool(self._unsent)

    def _advance(self, time_ms: int, outcomes: list[Json]) -> list[int]:
        """Returns the commands whose outcomes the function has taken."""
        self.loop.now = time_ms / 1000
        self.loop.settle()
        taken = []
        for outcome in outcomes:
            command = self._open.get(outcome["command"])
            if command is None or self._main.done():
                continue  # an earlier outcome has made the function cancel it
            if command.kind != "lock" or "output" not in outcome:
                del self._open[outcome["command"]]
            taken.append(outcome["command"])
            try:
                if "output" not in outcome:
                    raise command.read_failure(outcome.get("error"), outcome.get("cause"))
                command.future.set_result(command.read(outcome["output"]))
            except AskAgain as again:
                command.state, command.number = again.args[0], None
                self._unsent[command] = None
            except Exception as error:  # noqa: BLE001 (the function gets it)
                command.future.set_exception(error)
            self.loop.settle()
        self._release_locks()
        return taken

    def _release_locks(self) -> None:
        for lock in list(self._left_locks):
            if not any(lock in it.locks for it in self._unfinished_work()):
                self._left_locks.remove(lock)
                self.cancel(lock)

    def _unfinished_work(self) -> list[Command]:
        """The commands with an effect that have no outcome yet."""
        return [it for it in [*self._open.values(), *self._unsent] if it.kind in ("", "step")]

    def _send_next(self) -> Command:
        command, _ = self._unsent.popitem(last=False)
        command.number = self._count
        self._open[self._count] = command
        self._count += 1
        return command

    def _count_decision(self, decision_id: str) -> None:
        self.last, self._cancels, self.shown = decision_id, [], None
        self.length += 1

    def _end(self, newest_build: str) -> Json:
        try:
            return {"output": self._main.result()}
        except Restart as restart:
            return {"restart": {"input": restart.args[0], "build": newest_build}}
        except BaseException as error:
            failure = _failure_in(error)
            if failure is None:
                raise
            return {"failure": {"error": str(failure.error), "cause": str(failure.cause), "uncaught": isinstance(failure, StepFailed)}}

    def _agrees(self, asked: Json, command: Command) -> bool:
        if asked["name"] != command.name:
            return False
        return command.kind == "timer" or asked["input"] == command.input or self._has_all(asked["input"], command.input)

    def _has_all(self, before: Any, now: Any) -> bool:
        """Texts are compared as JSON where they hold that, as the input of a child does."""
        if isinstance(before, str) and isinstance(now, str) and before != now:
            try:
                return self._has_all(self._payloads.read(before), self._payloads.read(now))
            except ValueError:
                return False
        if isinstance(before, dict) and isinstance(now, dict):
            return all(name in now and self._has_all(member, now[name]) for name, member in before.items())
        if isinstance(before, list) and isinstance(now, list):
            return len(before) == len(now) and all(map(self._has_all, before, now))
        return bool(before == now)

    def _describe(self, command: Json) -> str:
        return f"asks for {command['name']}({command['input']:.500})"

    def _describe_end(self) -> str:
        """A bug is raised, since its traceback says more."""
        ((kind, detail),) = self._end("").items()
        return {"output": "returns", "restart": "starts anew"}.get(kind) or f"fails with {detail['error']}"

    def _differs(self, journal: str, code: str) -> Differs:
        return Differs(f"At command {self._count}, the journal {journal}, and the code {code}.")


def _failure_in(error: BaseException) -> Failure | None:
    """The failure that an exception stands for, unless it is a bug. A `TaskGroup` raises a group of them."""
    if isinstance(error, Failure):
        return error
    if isinstance(error, asyncio.TimeoutError):
        return failure_of(TIMEOUT, None)
    failures = [_failure_in(inner) for inner in getattr(error, "exceptions", ())]
    return failures[0] if failures and all(failures) else None
