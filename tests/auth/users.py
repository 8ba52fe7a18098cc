"""Users of a cluster, and requests in their names. An outcome is OK, or the status and the text of the error."""

from __future__ import annotations

import http.client
import json
from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Any

from rig import HOST, Cluster, b64, until

OK, LOGIN, DENIED, INVALID = "<ok>", "user name is empty", "permission denied", "invalid auth token"
#: What a busy machine can make any request answer.
PASSING = ("no leader", "request timed out", "catching up")


def settled(ask: Callable[..., str], *arguments: Any, **options: Any) -> str:
    """The first outcome that is more than a passing failure."""

    def lasting() -> str | None:
        outcome = ask(*arguments, **options)
        return None if any(text in outcome for text in PASSING) else outcome

    return until(f"{arguments} has an answer", lasting)


def password(user: str) -> str:
    return f"secret-of-{user}"


class Users:
    """`tokens` has a token for each user who has logged in. Any other user sends no credentials."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.tokens: dict[str, str] = {}

    def open(
        self, request: str, body: Any = None, user: str = "root", node: int = 0, headers: dict[str, str] | None = None, source: str = HOST
    ) -> AbstractContextManager[http.client.HTTPResponse]:
        token = {"authorization": f"Bearer {self.tokens[user]}"} if user in self.tokens else {}
        return self.cluster[node].open(request, body, {**token, **(headers or {})}, source_address=(source, 0))

    def once(self, *arguments: Any, **options: Any) -> str:
        """The outcome of one request."""
        try:
            with self.open(*arguments, **options) as response:
                return OK if response.status == 200 else f"{response.status} {response.read().decode()}"
        except ConnectionRefusedError:
            return "no leader, and no listener"

    def ask(self, *arguments: Any, **options: Any) -> str:
        return settled(self.once, *arguments, **options)

    def do(self, *arguments: Any, **options: Any) -> Any:
        """The JSON of an answer that has to be a success."""
        attempts = 0

        def attempt() -> str:
            nonlocal attempts
            attempts += 1
            with self.open(*arguments, **options) as response:
                return f"{response.status} {response.read().decode()}"

        status, text = settled(attempt).split(" ", 1)
        was_done = attempts > 1 and ("already exists" in text or "not granted" in text or "not found" in text)
        assert was_done or status == "200", f"{arguments}: {text}"
        return json.loads(text)

    def auth(self, call: str, **message: Any) -> Any:
        return self.do(f"POST /v3/auth/{call}", message)

    def log_in(self, user: str, node: int = 0) -> None:
        self.tokens[user] = self.do("POST /v3/auth/authenticate", {"name": user, "password": password(user)}, node=node)["token"]

    def add(self, *users: str) -> None:
        """Each user gets a role of the same name."""
        for user in users:
            until("feature level 3", lambda user=user: "feature level" not in self.ask("POST /v3/auth/role/add", {"name": user}))
            self.auth("user/add", name=user, password=password(user))
            self.auth("user/grant", user=user, role=user)

    def enable(self) -> None:
        users = self.auth("user/list")["users"]
        until("authentication is on", lambda: self.ask("POST /v3/auth/enable") == OK or self.auth("status").get("enabled"))
        for user in users:
            self.log_in(user)

    def permit(self, role: str, key: str, end: str = "", access: str = "READWRITE") -> None:
        self.auth("role/grant", name=role, perm={"permType": access, "key": b64(key), "range_end": b64(end)})

    def revoke(self, role: str, key: str, end: str = "") -> None:
        self.auth("role/revoke", role=role, key=b64(key), range_end=b64(end))
