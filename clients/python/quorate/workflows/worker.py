"""The worker of a build: it registers the workflows every few seconds, and takes the tasks of the builds that the answers name.

A registration counts for its user's rate. So each workflow has its own due time, and the longest due goes first: if each round began at the
first workflow, a limit would keep the last ones out for ever.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import sys
import threading
import time
import urllib.parse
from collections.abc import Callable
from typing import Any

from ..client import Client
from ..errors import Error, Unreachable, error_of, refusal
from ..worker import OUTAGE_PAUSE_S, Report, Task, Worker, log
from .functions import Function, whole_seconds
from .payloads import Payloads
from .run import Json
from .runs import Runs
from .steps import Steps

#: How often a build is registered, in seconds.
REGISTER_EVERY_S = 3.0


class BuildWorker(Worker):
    """It runs once."""

    _extra_decisions_max = 16

    def __init__(
        self,
        client: Client,
        functions: tuple[dict[str, Function], dict[str, Function]],
        payloads: Payloads,
        build: str,
        loop: asyncio.AbstractEventLoop,
        concurrency: int,
    ) -> None:
        """`functions` are the workflows and the steps, and `loop` is where async steps run."""
        super().__init__(client, concurrency=concurrency)
        self._runs = Runs(functions[0], Steps(functions[1], build, loop), payloads, build, self._read_journal)
        #: The builds that it serves, of each workflow that is registered.
        self._served: dict[str, list[str]] = {}
        self._stopped = threading.Event()
        #: When each workflow is to be registered next.
        self._due = dict.fromkeys(self._runs.workflows, 0.0)
        #: The workflows whose last registration has failed.
        self._troubled: set[str] = set()

    def run(self) -> None:
        has_ended = threading.Event()
        threading.Thread(target=self._runs.watchdog.run, args=[has_ended], daemon=True).start()
        try:
            super().run()
        finally:
            has_ended.set()

    def stop(self) -> None:
        if not self._stopped.is_set():
            _announce(f"the worker takes no more tasks, and finishes those that it has ({len(self._open)}). A further signal ends it at once")
        self._stopped.set()
        super().stop()

    def _prepare(self) -> None:
        if not self._runs.workflows:
            raise ValueError("give the app a workflow")
        self._register_due()
        while len(self._served) < len(self._due) and not self._stopped.wait(OUTAGE_PAUSE_S):
            self._register_due()
        if not self._stopped.is_set():
            _announce(f"the build {self._runs.build} runs {', '.join(self._served)} for {', '.join(self._client._endpoints)}")
        threading.Thread(target=self._keep_registered, daemon=True).start()

    def _keep_registered(self) -> None:
        while not self._stopped.wait(OUTAGE_PAUSE_S):
            with contextlib.suppress(Error):  # it is told, and executions that have begun still need this worker
                self._register_due()

    def _register_due(self) -> None:
        """Ends at the first failure, and raises it if it is a refusal."""
        due = [name for name, at in self._due.items() if at <= time.monotonic()]
        for name in sorted(due, key=lambda name: self._due[name]):
            self._due[name] = time.monotonic() + REGISTER_EVERY_S
            try:
                self._register(self._runs.workflows[name])
                self._troubled.discard(name)
            except Error as error:
                if not self._troubled:
                    log.warning("cannot register '%s': %s", name, error)
                self._troubled.add(name)
                if not isinstance(error, Unreachable):
                    raise
                self._due[name] = time.monotonic()
                return

    def _register(self, workflow: Function) -> None:
        """Raises `Unreachable` for what passes by itself, such as a limit on the rate, and `Refused` for the rest."""
        name, build = workflow.name, self._runs.build
        body: Json = {"build": build} if workflow.timeout is None else {"build": build, "timeoutSeconds": whole_seconds(workflow.timeout)}
        status, answer = self._client.request("POST", f"/v1/workflows/{urllib.parse.quote(name)}/builds", json.dumps(body))
        if status >= 500 or (status == 409 and answer.get("exception") == "StateMachineDeleting"):
            raise Unreachable(refusal(answer, status))
        if status != 200:
            raise error_of(status, answer)
        self._served = {**self._served, name: [build, *answer["adopts"]]}
        self._runs.newest_builds[name] = answer["current"]

    def _queues(self, tasks_max: int) -> dict[str, list[str]]:
        # A decision counts only if its request lists its build.
        return {"builds": [f"{name}/{build}" for name, builds in self._served.items() for build in builds]}

    def _work_for(self, claimed: dict[str, Any], queues: dict[str, list[str]]) -> Callable[[Task], Report]:
        return lambda task: self._runs.perform(claimed, task, lambda report: self._finish(self._open[claimed["taskToken"]], report))

    def _read_journal(self, execution: str, first: int, task: Task) -> Json | None:
        while not task.cancelled.is_set():
            try:
                status, answer = self._client.request("GET", f"/v1/executions/{urllib.parse.quote(execution, safe='')}/journal?from={first}")
            except Unreachable:
                status, answer = 503, {}
            if status == 200:
                return dict(answer)
            if status == 404:
                break
            if status < 500 and status != 429 and answer.get("exception") != "ThrottlingException":
                raise error_of(status, answer)
            task.cancelled.wait(OUTAGE_PAUSE_S)
        return None


def _announce(news: str) -> None:
    """Python shows only warnings until a program sets up logging."""
    if log.hasHandlers():
        log.info("%s", news)
    else:
        print(f"quorate: {news}", file=sys.stderr, flush=True)
