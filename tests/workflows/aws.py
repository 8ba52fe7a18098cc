"""Tasks on AWS's services: a way to run one, and a server that stands in for a service."""

from __future__ import annotations

import dataclasses
import email.message
import http.server
import json
import threading
from typing import Any

from rig import HOST

from .states import ROLE, StepFunctions, task


class TaskError(Exception):
    """The task has failed. The text is `ERROR: CAUSE`."""


class Sdk:
    """`sdk("s3:getObject", Bucket=...)` runs that task with `TestState`, and returns its result."""

    def __init__(self, api: StepFunctions, **fields: Any) -> None:
        self.api, self.fields = api, fields

    def __call__(self, action: str, /, **parameters: Any) -> Any:
        return json.loads(self.text(action, json.dumps(parameters)))

    def text(self, action: str, parameters: str) -> str:
        state = task(f"aws-sdk:{action}", QueryLanguage="JSONata", Arguments="{% $states.input %}", End=True, **self.fields)
        tested = self.api.call("TestState", definition=json.dumps(state), roleArn=ROLE, input=parameters)
        if tested["status"] != "SUCCEEDED":
            raise TaskError(f"{tested['error']}: {tested['cause']}")
        return tested["output"]


@dataclasses.dataclass
class Request:
    method: str
    target: str
    headers: email.message.Message
    body: bytes
    #: The client's, which tells connections apart.
    port: int


@dataclasses.dataclass
class Reply:
    #: With 0 the connection is closed without an answer.
    status: int = 200
    body: bytes = b""
    headers: dict[str, str] = dataclasses.field(default_factory=dict)


class Service(http.server.ThreadingHTTPServer):
    """Records each request, and gives it the first of `replies` or an empty answer. It serves while it is entered."""

    def __init__(self) -> None:
        super().__init__((HOST, 0), Recorder)
        self.url = f"http://{HOST}:{self.server_port}"
        self.requests: list[Request] = []
        self.replies: list[Reply] = []
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()


class Recorder(http.server.BaseHTTPRequestHandler):
    server: Service
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def serve(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.requests.append(Request(self.command, self.requestline.split()[1], self.headers, body, self.client_address[1]))
        reply = self.server.replies.pop(0) if self.server.replies else Reply()
        if not reply.status:
            self.close_connection = True
            return
        self.send_response_only(reply.status)
        for name, value in {**reply.headers, "Content-Length": str(len(reply.body))}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(b"" if self.command == "HEAD" else reply.body)

    do_GET = do_HEAD = do_POST = do_PUT = do_PATCH = do_DELETE = serve

    def log_message(self, *_: object) -> None:
        """Prints nothing."""
