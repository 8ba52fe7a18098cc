"""The loads on workflows and on the proxy."""

from __future__ import annotations

import collections
import contextlib
import functools
import http.client
import itertools
import json
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import psycopg2
from rig import HOST, UNREACHABLE, Process, free_port, is_listening, until
from workflows.databases import ACCOUNTS, book, by_commit, by_compensation
from workflows.states import ARN, ROLE

from .caller import Caller, Forewarned
from .judges import HEALTHY_STALL_S_MAX, require
from .record import Record
from .stage import ROOT, Stage

#: So many transfers of each way run at once. Then the totals are checked.
BATCH_LEN = 3
#: No fault lasts so long.
END_WITHIN_S = 300


def operation(caller: Caller, name: str, /, **request: Any) -> tuple[int, Any]:
    answer = caller.ask("POST /", request, x_amz_target=f"AWSStepFunctions.{name}")
    return answer.status, answer.json() if 0 < answer.status < 500 else {}


def report(caller: Caller, name: str, /, **request: Any) -> None:
    """A worker repeats a result that got no answer, as the clients of AWS and ours do."""
    until(f"{name} is answered", lambda: 0 < operation(caller, name, **request)[0] < 500, END_WITHIN_S, pause_s=0.1)


class Money:
    """Moves coins between two PostgreSQL servers, by two-phase commit and by sagas. Every fifth transfer is to no account, and must be undone."""

    def __init__(self, stage: Stage, record: Record) -> None:
        self.stage, self.record, self.caller = stage, record, Forewarned(stage, ROOT)
        self.numbers, self.moved, self.is_finished = itertools.count(), 0, False
        self.progressed = time.time()
        self.insist("CreateActivity", name="book")
        self.ways = {"commits": by_commit(), "sagas": by_compensation()}
        for way, definition in self.ways.items():
            self.insist("CreateStateMachine", name=way, definition=json.dumps(definition), roleArn=ROLE)
        for _ in range(3):  # they outlast the run, since its last transfers need them
            threading.Thread(target=self.work, args=(Forewarned(stage, ROOT, timeout_s=5),), daemon=True).start()
        record.repeat(self.transfer, 1.5)

    def insist(self, name: str, /, **request: Any) -> Any:
        def answered() -> Any:
            status, answer = operation(self.caller, name, **request)
            require(status not in (400, 403) or answer["__type"] == "ExecutionAlreadyExists", f"{name} was refused: {answer}")
            return answer if status in (200, 400) else None

        return until(f"{name} is answered", answered, END_WITHIN_S, pause_s=0.1)

    def transfer(self) -> None:
        began, running = time.time(), {}
        self.progressed = began
        for way, _ in itertools.product(self.ways, range(BATCH_LEN)):
            number = next(self.numbers)
            order = {"from": 1 + number % ACCOUNTS, "to": 0 if number % 5 == 4 else 1 + number * 7 % ACCOUNTS}
            self.insist("StartExecution", stateMachineArn=f"{ARN}:stateMachine:{way}", name=str(number), input=json.dumps(order))
            running[f"{ARN}:execution:{way}:{number}"] = order["to"] > 0
            self.progress(began)
        for execution, moves in running.items():
            ended = until(f"{execution} ends", functools.partial(self.ending, execution), END_WITHIN_S, pause_s=0.2)
            require(ended["status"] == ("SUCCEEDED" if moves else "FAILED"), f"a transfer has ended as it must not: {ended}")
            self.moved += moves
            is_late = time.time() - self.progressed > HEALTHY_STALL_S_MAX
            self.progress(began)
            if is_late:
                self.tell_longest_step(execution)
        databases = (self.stage.source, self.stage.target)
        until("no branch is in doubt", lambda: not any(it.prepared() for it in databases), END_WITHIN_S, pause_s=0.1)
        changes = [it.change() for it in databases]
        require(changes == [-self.moved, self.moved], f"{self.moved} coins were moved, and the databases have changed by {changes}")

    def progress(self, began: float) -> None:
        """An execution of the batch has started or ended, which was owed since the one before did."""
        self.record.success("transfers", began)
        self.record.call("transfers", self.progressed)
        self.progressed = time.time()

    def tell_longest_step(self, execution: str) -> None:
        """Histories are kept for five minutes, so afterwards nobody could see what a transfer has waited for."""
        events = self.insist("GetExecutionHistory", executionArn=execution)["events"]
        before, after = max(zip(events, events[1:]), key=lambda pair: pair[1]["timestamp"] - pair[0]["timestamp"])
        took_s = after["timestamp"] - before["timestamp"]
        self.record.say(f"    transfer {execution.rpartition(':')[2]} took {took_s:.1f} s from {before['type']} to {after['type']}")
        self.progressed = time.time()

    def ending(self, execution: str) -> Any:
        described = self.insist("DescribeExecution", executionArn=execution)
        return described if described["status"] != "RUNNING" else None

    def work(self, caller: Caller) -> None:
        connections = {name: psycopg2.connect(getattr(self.stage, name).address) for name in ("source", "target")}
        while not self.is_finished:
            # The wait ends before the caller's patience does: a task that is handed to a worker which has just left has to time out.
            answer = caller.ask("POST /v1/tasks/exchange", {"activities": ["book"], "waitMillis": 2000})
            if answer.status != 200:
                time.sleep(0.1)
                continue
            for task in answer.json()["tasks"]:
                token, entry = task["taskToken"], json.loads(task["input"])
                try:
                    book(connections[entry["database"]], entry)
                    report(caller, "SendTaskSuccess", taskToken=token, output="{}")
                except LookupError:
                    report(caller, "SendTaskFailure", taskToken=token, error="NoAccount")

    def finish(self) -> None:
        self.is_finished = True


class Web:
    """A proxy that follows the cluster, before a fixed target and one that registers under a lease. No fault of the cluster may fail a request."""

    def __init__(self, stage: Stage, record: Record) -> None:
        self.record, self.ids, self.port = record, itertools.count(), free_port()
        self.arrivals: collections.Counter[str] = collections.Counter()
        self.servers = [self.serve(name) for name in ("fixed", "leased")]
        fixed, leased = (f"{HOST}:{server.server_port}" for server in self.servers)
        stage.order("service", "create", "web", "--listen", f"{HOST}:{self.port}", "--to", fixed, "--health", "tcp")
        flags = ["--endpoints", stage.cluster.endpoints, *stage.elder.credentials]
        self.proxy = Process(stage.folder / "proxy.log").spawn(stage.binary, "proxy", "--threads", 1, *flags)
        self.registrar = Process(stage.folder / "register.log").spawn(stage.binary, "target", "register", "web", leased, *flags)
        self.proxy.wait_until("the proxy listens", lambda: is_listening(self.port))
        record.repeat(self.request, 0.2)
        self.caller, weights = Caller(stage, ROOT), itertools.cycle([1, 2, 3])
        record.repeat(lambda: self.caller.ask(f"PATCH /v1/services/web/targets/{fixed}", {"weight": next(weights)}), 5)

    def serve(self, name: str) -> ThreadingHTTPServer:
        arrivals = self.arrivals

        class Target(BaseHTTPRequestHandler):
            protocol_version, wbufsize = "HTTP/1.1", -1

            def do_POST(self) -> None:
                arrivals[self.path] += 1
                self.send_response(200)
                self.send_header("content-length", str(len(name)))
                self.end_headers()
                self.wfile.write(name.encode())

            def log_message(self, *_: object) -> None:
                """Says nothing."""

        server = ThreadingHTTPServer((HOST, free_port()), Target)
        server.handle_error = lambda *_: None  # a health check only connects
        threading.Thread(target=server.serve_forever, daemon=True).start()
        return server

    def request(self) -> None:
        path, began = f"/{next(self.ids)}", time.time()
        with contextlib.closing(http.client.HTTPConnection(HOST, self.port, timeout=30)) as connection:
            try:
                connection.request("POST", path)
                response = connection.getresponse()
                status, target = response.status, response.read().decode()
            except UNREACHABLE as error:
                status, target = 0, repr(error)
        require(status == 200, f"the proxy answered {status} {target}")
        require(self.arrivals.pop(path) == 1 and not self.arrivals, f"a request has arrived twice, at {path} or {self.arrivals}")
        self.record.counts[f"requests at the {target} target"] += 1
        self.record.success("proxy", began)

    def finish(self) -> None:
        def has_leased_target() -> bool:
            before = self.record.counts["requests at the leased target"]
            self.request()
            return self.record.counts["requests at the leased target"] > before

        until("the proxy uses the target with the lease", has_leased_target)
        for server in self.servers:
            server.shutdown()
