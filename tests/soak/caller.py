"""A client for one thread. It stays with one node for as long as that answers, and repeats only what was refused for an expired token."""

from __future__ import annotations

import http.client
import json
import random
from typing import Any

from rig import UNREACHABLE, Answer, Node

from .stage import Stage

#: A client goes to another node after this many requests even if nothing fails, so that all nodes serve.
REQUESTS_AT_ONE_NODE = 500


class Caller:
    def __init__(self, stage: Stage, user: tuple[str, str], timeout_s: float = 2) -> None:
        self.stage, self.user, self.timeout_s = stage, user, timeout_s
        self.node = random.choice(stage.nodes)
        self.connection: http.client.HTTPConnection | None = None
        self.token = ""
        self.count = random.randrange(REQUESTS_AT_ONE_NODE)  # or else the clients of a load would all move at once
        #: The nodes at which requests have failed since the last success.
        self.failed: list[Node] = []

    def ask(self, request: str, body: Any = None, **headers: str) -> Answer:
        """The status is 0 if no answer came. `_` in the name of a header stands for `-`."""
        answer = self.ask_once(request, body, headers)
        return self.ask_once(request, body, headers) if answer.status == 401 else answer

    def ask_once(self, request: str, body: Any, headers: dict[str, str]) -> Answer:
        if not self.token:
            answer = self.send("POST /v1/login", {"name": self.user[0], "password": self.user[1]}, {})
            if answer.status != 200:
                return Answer(503, f"not sent, since the login failed: {answer}")
            self.token = answer.json()["token"]
        answer = self.send(request, body, {"authorization": self.token, **{name.replace("_", "-"): text for name, text in headers.items()}})
        if answer.status == 401:
            self.token = ""
        return answer

    def send(self, request: str, body: Any, headers: dict[str, str]) -> Answer:
        self.connection = self.connection or self.node.connect(self.timeout_s)
        try:
            self.connection.request(*request.split(), json.dumps(body).encode() if isinstance(body, dict) else body, headers)
            response = self.connection.getresponse()
            answer = Answer(response.status, response.read().decode(errors="replace"))
        except UNREACHABLE as error:
            answer = Answer(0, repr(error))
        self.count += 1
        has_failed = answer.status == 0 or answer.status >= 500
        self.failed = [*self.failed, self.node][-len(self.stage.nodes) :] if has_failed else []
        if has_failed or answer.status == 401 or self.count % REQUESTS_AT_ONE_NODE == 0:
            self.move()
        return answer

    def move(self) -> None:
        if self.connection:
            self.connection.close()
        untried = [node for node in self.alternatives() if node not in self.failed]
        self.node, self.connection = random.choice(untried or self.alternatives()), None

    def alternatives(self) -> list[Node]:
        return [node for node in self.stage.nodes if node is not self.node]


class Resident(Caller):
    """Never leaves its node."""

    def __init__(self, stage: Stage, user: tuple[str, str], node: Node, timeout_s: float) -> None:
        super().__init__(stage, user, timeout_s)
        self.node = node

    def alternatives(self) -> list[Node]:
        return [self.node]


class Forewarned(Caller):
    """Keeps away from the nodes of which the stage has announced that they will fail."""

    def send(self, request: str, body: Any, headers: dict[str, str]) -> Answer:
        if self.node in self.stage.announced:
            self.move()
        return super().send(request, body, headers)

    def alternatives(self) -> list[Node]:
        return [node for node in super().alternatives() if node not in self.stage.announced]
