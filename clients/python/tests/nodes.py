"""Nodes to test the client with: small servers of HTTP that can fall silent, with what they were asked last still before them."""

from __future__ import annotations

import http.server
import json
import threading
import time
from collections.abc import Callable
from typing import Any, cast


class Cluster:
    """What its nodes have in common: keys, locks, and the operations that were done."""

    def __init__(self, count: int) -> None:
        self.guard = threading.Lock()
        self.values: dict[str, bytes] = {}
        self.done: dict[str, bytes] = {}
        self.holders: dict[str, str] = {}
        self.fence = 0
        self.takes_ids = True
        #: The tokens of the tasks that wait for a worker, and the reports of workers.
        self.tasks: list[str] = []
        self.reports: list[dict[str, str]] = []
        self.nodes = [Node(self) for _ in range(count)]

    @property
    def endpoints(self) -> list[str]:
        return [node.endpoint for node in self.nodes]

    def end(self) -> None:
        for node in self.nodes:
            node.awake.set()
            node.shutdown()
            node.server_close()

    def answer(self, method: str, path: str, headers: Any, body: bytes) -> tuple[int, bytes]:
        with self.guard:
            if path.startswith("/v1/kv/"):
                return self.key(method, path, headers.get("Idempotency-Key"), body)
            if path.startswith("/v1/locks/"):
                return self.lock(method, path, body)
            if path == "/v1/tasks/exchange":
                return self.exchange(json.loads(body))
        return 200, b'{"is": "done"}'

    def exchange(self, request: dict[str, Any]) -> tuple[int, bytes]:
        self.reports += request["reports"]
        tokens = [self.tasks.pop() for _ in self.tasks[: request.get("maxTasks", 0)]]
        tasks = [{"activity": 0, "taskToken": token, "operationId": token, "input": "{}", "redelivered": False} for token in tokens]
        return 200, json.dumps({"receipts": ["accepted"] * len(request["reports"]), "tasks": tasks}).encode()

    def key(self, method: str, path: str, operation_id: str | None, body: bytes) -> tuple[int, bytes]:
        if method == "GET":
            return 200, self.values.get(path, b"")
        if operation_id and not self.takes_ids:
            return 409, b'{"error": "this keyspace takes no operation ids"}'
        if operation_id is None or operation_id not in self.done:
            self.values[path] = body
        if operation_id:
            self.done[operation_id] = body
        return 200, b'{"revision": 2}'

    def lock(self, method: str, path: str, body: bytes) -> tuple[int, bytes]:
        name, _, query = path.partition("?")
        lease = json.loads(body)["lease"] if method == "POST" else query.partition("lease=")[2].partition("&")[0]
        holder = self.holders.get(name)
        if method == "DELETE":
            if holder == lease:
                del self.holders[name]
            return 200, b"{}"
        if method == "PUT":
            return (200, b"{}") if holder == lease else (404, b'{"error": "it was broken"}')
        if holder not in (None, lease):
            return 409, b'{"error": "somebody has it", "holders": []}'
        if holder is None:
            self.holders[name], self.fence = lease, self.fence + 1
        return 200, json.dumps({"lease": lease, "fence": self.fence, "key": f"{name}/{lease}"}).encode()


class Node(http.server.ThreadingHTTPServer):
    """A node. It stands still while `awake` is not set, and takes connections all the same."""

    daemon_threads = True
    request_queue_size = 100

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(("127.0.0.1", 0), Asked)
        self.cluster = cluster
        self.endpoint = f"127.0.0.1:{self.server_address[1]}"
        self.awake = threading.Event()
        self.awake.set()
        self.falls_silent = False
        #: It falls silent after it has done what it was asked, and before it answers.
        self.withholds_answers = False
        self.dies_of_requests = False
        #: It closes the connection after each answer, and does not announce that.
        self.hangs_up = False
        #: If set, it answers each request with this status, and does nothing.
        self.fails_with: int | None = None
        self.connections = 0
        #: What it was asked and has done, beside whether it is there.
        self.asked: list[str] = []
        threading.Thread(target=self.serve_forever, args=(0.01,), daemon=True).start()

    def process_request(self, request: Any, client_address: Any) -> None:
        self.connections += 1
        super().process_request(request, client_address)

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Clients do not wait for a node that stands still."""


class Asked(http.server.BaseHTTPRequestHandler):
    """A connection to a node."""

    protocol_version = "HTTP/1.1"

    def answer(self) -> None:
        node = cast(Node, self.server)
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        node.awake.wait()
        status, answer = 200, b"{}"
        if self.path != "/version" and node.dies_of_requests:
            self.close_connection = True
            return
        if self.path != "/version" and node.fails_with:
            status, answer = node.fails_with, b'{"error": "not now"}'
        elif self.path != "/version":
            status, answer = node.cluster.answer(self.command, self.path, self.headers, body)
            node.asked.append(f"{self.command} {self.path}")
            if node.withholds_answers:
                node.awake.clear()
                node.awake.wait()
        elif node.falls_silent:
            node.awake.clear()
        self.send_response(status)
        self.send_header("Content-Length", str(len(answer)))
        self.end_headers()
        self.wfile.write(answer)
        self.close_connection = node.hangs_up and self.path != "/version"

    do_GET = do_PUT = do_POST = do_DELETE = answer

    def log_message(self, format: str, *args: Any) -> None:
        """A test says what went wrong."""


def until(what: str, is_so: Callable[[], bool]) -> None:
    """Waits for something that comes soon."""
    for _ in range(2_000):
        if is_so():
            return
        time.sleep(0.01)
    raise AssertionError(f"it does not come to that: {what}")
