"""A server on loopback for HTTP tasks and functions."""

from __future__ import annotations

import http.server
import threading

from rig import HOST


class Callee(http.server.ThreadingHTTPServer):
    """Serves while it is entered. With `settings`, nodes may call it."""

    def __init__(self, handler: type[Handler]) -> None:
        super().__init__((HOST, 0), handler)
        self.url = f"http://{HOST}:{self.server_port}"
        self.settings = f'[workflows]\nhttp_allowed = ["{self.url}"]\nlambda_endpoint = "{self.url}"\n'
        #: The idempotency key and the body of each request.
        self.requests: list[tuple[str, bytes]] = []
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    @property
    def keys(self) -> list[str]:
        return [key for key, _ in self.requests]

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()


class Handler(http.server.BaseHTTPRequestHandler):
    server: Callee

    def do_POST(self) -> None:
        key = self.headers["Idempotency-Key"]
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        repetition = self.server.keys.count(key)
        self.server.requests.append((key, body))
        self.answer(body, repetition)

    def answer(self, body: bytes, repetition: int) -> None:
        """`repetition` counts the earlier requests with the same idempotency key."""
        raise NotImplementedError

    def log_message(self, *_: object) -> None:
        """Prints nothing."""
