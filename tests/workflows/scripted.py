"""A stand-in for AWS whose answers a test dictates: for throttling, and for jobs that moto would run in Docker."""

from __future__ import annotations

import json
from email.message import Message
from typing import Any, NamedTuple

from .callee import Callee, Handler


class Refusal(NamedTuple):
    status: int
    code: str


class Received(NamedTuple):
    #: The action in `X-Amz-Target`, or else the path.
    action: str
    headers: Message
    body: Any


class Script(Handler):
    server: Scripted

    def do_POST(self) -> None:
        action = self.headers.get("X-Amz-Target", "").rpartition(".")[2] or self.path
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.received.append(Received(action, self.headers, json.loads(body or "null")))
        answers = self.server.answers.get(action, [Refusal(404, "NotFoundException")])
        answer = answers.pop(0) if len(answers) > 1 else answers[0]
        is_refusal = isinstance(answer, Refusal)
        text = json.dumps({"__type": answer.code, "message": "as scripted"} if is_refusal else answer).encode()
        self.send_response(answer.status if is_refusal else 200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(text)))
        self.send_header("x-amzn-RequestId", "r-1")
        self.end_headers()
        self.wfile.write(text)

    do_GET = do_POST


class Scripted(Callee):
    """Gives each action its `answers` in turn, and the last one again and again."""

    def __init__(self) -> None:
        self.answers: dict[str, list[Any]] = {}
        self.received: list[Received] = []
        super().__init__(Script)
        self.settings = f'[workflows.aws]\nendpoint = "{self.url}"\n'

    def play(self, answers: dict[str, list[Any]]) -> None:
        self.answers, self.received = answers, []

    def bodies(self, action: str) -> list[Any]:
        return [request.body for request in self.received if request.action == action]
