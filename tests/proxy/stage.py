"""A proxy between a client and a target that a test plays byte by byte."""

from __future__ import annotations

import contextlib
import json
import re
import socket
from typing import Any

import h2.config
import h2.connection
from rig import HOST, free_port

from . import http2_wire
from .harness import PATIENCE_S, Proxy, service, until

GET = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n"
OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"


class Peer:
    """One end of a connection."""

    def __init__(self, connection: socket.socket) -> None:
        connection.settimeout(PATIENCE_S)
        self.socket, self.input = connection, b""

    def send(self, data: bytes) -> Peer:
        self.socket.sendall(data)
        return self

    def read(self, end: bytes = b"\r\n\r\n") -> bytes:
        while end not in self.input:
            more = self.socket.recv(1 << 16)
            assert more, f"closed after {self.input[-300:]!r}, without {end!r}"
            self.input += more
        found, _, self.input = self.input.partition(end)
        return found + end

    def status(self) -> int:
        """Reads a response with a length."""
        head = self.read()
        length = int((re.findall(rb"content-length: (\d+)", head) or [0])[0])
        while len(self.input) < length:
            self.input += self.socket.recv(1 << 16) or self.read()
        self.input = self.input[length:]
        return int(head.split()[1])

    def rest(self) -> bytes:
        """Reads until the other end closes."""
        while more := self.socket.recv(1 << 16):
            self.input += more
        return self.input


class Http2:
    """One end of an HTTP/2 connection."""

    def __init__(self, peer: Peer, settings: dict[int, int] | None = None, *, is_client: bool) -> None:
        self.peer, self.events = peer, []
        self.h2 = h2.connection.H2Connection(h2.config.H2Configuration(client_side=is_client, header_encoding="ascii"))
        self.h2.initiate_connection()
        if settings:
            self.h2.update_settings(settings)

    def flush(self) -> None:
        self.peer.send(self.h2.data_to_send())

    def request(self, *fields: tuple[str, str], method: str = "GET") -> int:
        stream = self.h2.get_next_available_stream_id()
        head = [(":method", method), (":scheme", "http"), (":authority", "a"), (":path", "/"), *fields]
        self.h2.send_headers(stream, head, end_stream=method == "GET")
        self.flush()
        return stream

    def next(self, kind: type) -> Any:
        while True:
            while self.events:
                if isinstance(event := self.events.pop(0), kind):
                    return event
            self.flush()
            data = self.peer.socket.recv(1 << 16)
            assert data, f"closed without {kind}"
            self.events += self.h2.receive_data(data)


class Stage:
    """A proxy with one thread, and one target whose connections the test accepts."""

    #: With it, a POST takes the pooled connection on a slow machine, too.
    LASTING_OK = OK.replace(b"OK\r\n", b"OK\r\nKeep-Alive: timeout=60\r\n")

    def __init__(self, stack: contextlib.ExitStack, binary: str, more: str) -> None:
        self.stack, self.port, self.admin = stack, free_port(), free_port()
        self.listener = stack.enter_context(socket.create_server((HOST, 0)))
        self.listener.settimeout(PATIENCE_S)
        text = service("web", self.port, [f"{HOST}:{self.listener.getsockname()[1]}"], more)
        self.proxy = stack.enter_context(Proxy(binary, text, "--threads", 1, "--access-log", "-", "--admin", f"{HOST}:{self.admin}"))

    def client(self, data: bytes = b"") -> Peer:
        return Peer(self.stack.enter_context(socket.create_connection((HOST, self.port)))).send(data)

    def target(self) -> Peer:
        return Peer(self.stack.enter_context(self.listener.accept()[0]))

    def begin(self, request: bytes = GET) -> tuple[Peer, Peer]:
        """A client, and a new connection on which the target has read the head of its request."""
        client, target = self.client(request), self.target()
        target.read()
        return client, target

    def pooled(self) -> tuple[Peer, Peer]:
        """Both connections after one exchange."""
        client, target = self.begin()
        target.send(self.LASTING_OK)
        assert client.status() == 200
        return client, target

    def lines(self, count: int) -> list[dict[str, Any]]:
        def read() -> list[dict[str, Any]]:
            return [json.loads(line) for line in self.proxy.said().splitlines(keepends=True) if line[0] == "{" and line[-1] == "\n"]

        until(f"{count} lines in the access log", lambda: len(read()) >= count)
        return read()


class RawTarget(http2_wire.Peer):
    """The target's end of the next connection, in raw frames of HTTP/2. `window` is that of a stream, and at least that of all."""

    is_server = True

    def __init__(self, stage: Stage, window: int = 65535) -> None:
        super().__init__(stage.target().socket)
        assert self.take(len(http2_wire.PREFACE)) == http2_wire.PREFACE
        self.set((http2_wire.INITIAL_WINDOW, window))
        if window > 65535:
            self.grant(0, window)


def fields(head: bytes) -> dict[str, str]:
    pairs = [line.split(": ", 1) for line in head.decode().split("\r\n")[1:-2]]
    assert len(dict(pairs)) == len(pairs), head
    return dict(pairs)
