"""The two ends from which a rule is tested. They have the same methods, so that a rule for any endpoint is written once.

| method     | `Client`: the proxy is the server     | `Target`: the proxy is the client                |
|------------|---------------------------------------|--------------------------------------------------|
| `fresh`    | an unused stream and a request's head | a stream with a request, and a response's head   |
| `download` | asks for a response of that size      | has a client send a request of that size         |
| `arrived`  | the request, as the origin got it     | the response, as the client got it               |
"""

from __future__ import annotations

import itertools
import socket
import ssl
from collections.abc import Callable

from rig import HOST

from .http2_wire import DATA, END_HEADERS, END_STREAM, HEADERS, WHOLE, Fields, Peer, block, frame
from .recorder import Recorded, Recorder

#: What the proxy's silence counts as a failure after.
PATIENCE_S = 20
#: Each rule with its section and claim, and the ends that test it.
RULES: list[tuple[str, tuple[str, ...], Callable[..., object]]] = []
CLIENTS, TARGETS, ALL = ("clear", "tls"), ("target",), ("clear", "tls", "target")
_cases = itertools.count()


def rule(title: str, ends: tuple[str, ...] = ALL) -> Callable[[Callable[..., object]], None]:
    """Registers a test. It gets a greeted end, or one that has sent nothing if its parameter is named `silent`."""
    return lambda test: RULES.append((title, ends, test))


class End(Peer):
    idle = 101

    def fresh(self) -> tuple[int, Fields]:
        raise NotImplementedError

    def open(self, *more: tuple[str, str]) -> int:
        """A stream on which the proxy waits for a body."""
        stream, head = self.fresh()
        self.send(frame(HEADERS, END_HEADERS, stream, block([*head, *more])))
        return stream

    def works(self, more: bytes = b"") -> Recorded:
        """Sends a message with these further fields, which must arrive."""
        stream, head = self.fresh()
        self.send(frame(HEADERS, WHOLE, stream, block(head) + more))
        return self.arrived(stream)

    def arrived(self, stream: int) -> Recorded:
        raise NotImplementedError

    def close(self) -> None:
        self.socket.close()


class Client(End):
    def __init__(self, port: int, origin: Recorder | None = None, tls: ssl.SSLContext | None = None) -> None:
        connection = socket.create_connection((HOST, port), PATIENCE_S)
        super().__init__(tls.wrap_socket(connection, server_hostname="localhost") if tls else connection)
        self.port, self.origin, self.tls, self.case = port, origin, tls, next(_cases)
        self.numbers = itertools.count(1, 2)

    def fresh(self, method: str = "POST", path: str = "/") -> tuple[int, Fields]:
        stream = next(self.numbers)
        scheme = "https" if self.tls else "http"
        return stream, [(":method", method), (":scheme", scheme), (":authority", "localhost"), (":path", path), ("x-case", f"{self.case}-{stream}")]

    def request(self, method: str = "GET", path: str = "/", *more: tuple[str, str], flags: int = WHOLE) -> int:
        stream, head = self.fresh(method, path)
        self.send(frame(HEADERS, flags, stream, block([*head, *more])))
        return stream

    def download(self, size: int) -> int:
        return self.request("GET", f"/bytes/{size}")

    def recorded(self, stream: int) -> list[Recorded]:
        return [each for each in self.origin.requests if each.values("x-case") == [f"{self.case}-{stream}"] and each.is_whole]

    def arrived(self, stream: int) -> Recorded:
        outcome = self.outcome(stream)
        assert outcome.ended and outcome.head[":status"] == "200", (outcome, self.frames[-2:])
        (request,) = self.recorded(stream)
        return request

    def expect_malformed(self, stream: int) -> None:
        """8.1.1 and 8.2.1 allow the answer 400."""
        if self.outcome(stream).head.get(":status") != "400":
            self.expect_stream_error(stream)
        assert not self.recorded(stream), "8.1.1: a malformed request is not forwarded"


class Target(End):
    """The target of a service of its own. `front` is the client whose requests arrive here."""

    is_server = True

    def __init__(self, port: int, listener: socket.socket, tls: ssl.SSLContext | None = None) -> None:
        self.port, self.listener, self.front = port, listener, Client(port)
        self.front.greet()
        self.waiting = [self.front.request()]
        self.fronts: dict[int, int] = {}
        listener.settimeout(PATIENCE_S)
        connection, _ = listener.accept()
        connection.settimeout(PATIENCE_S)
        super().__init__(tls.wrap_socket(connection, server_side=True) if tls else connection)

    def greet(self) -> None:
        super().greet()
        self.until("the first request", lambda: self.newest)

    def next_request(self, cause: Callable[[], object]) -> int:
        """Answers the request that opened the connection, and waits for the one that `cause` makes."""
        if self.waiting:
            self.works()
        before = self.newest
        caused = cause()
        self.until("a request", lambda: self.newest > before)
        self.fronts[self.newest] = caused
        return self.newest

    def fresh(self) -> tuple[int, Fields]:
        if self.waiting:
            self.fronts[self.newest] = self.waiting.pop()
        else:
            self.next_request(self.front.request)
        return self.newest, [(":status", "200"), ("x-case", "target")]

    def download(self, size: int) -> int:
        def upload() -> int:
            stream, left = self.front.request("POST", flags=END_HEADERS), size
            while left:
                part = min(left, 16384)
                left -= part
                self.front.until("room to send", lambda sent=size - left: self.front.room(stream) >= sent)
                self.front.send(frame(DATA, 0 if left else END_STREAM, stream, b"x" * part))
            return stream

        return self.next_request(upload)

    def arrived(self, stream: int) -> Recorded:
        outcome = self.front.outcome(self.fronts[stream])
        assert outcome.ended and outcome.head[":status"] == "200", outcome
        return Recorded("200", list(outcome.blocks[0]), outcome.body, [field for fields in outcome.blocks[1:] for field in fields], True)

    def expect_lost(self, stream: int) -> None:
        """The client does not get a whole, good response."""
        outcome = self.front.outcome(self.fronts[stream])
        assert not outcome.ended or outcome.head[":status"] >= "500", f"8.1.1: a malformed response is not forwarded: {outcome}"

    def expect_malformed(self, stream: int) -> None:
        """A stream that has ended on both sides cannot be reset (5.1), so only the client's view counts."""
        self.expect_lost(stream)

    def close(self) -> None:
        for each in (self.front.socket, self.socket, self.listener):
            each.close()
