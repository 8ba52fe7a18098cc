"""One request to one node, and whether it may have been done when no answer comes.

A node that stands still (its machine is moved, or a debugger holds it) takes connections and requests all the same, and does what it was asked
when it wakes. So before each request, its connection is asked for what any node answers at once. That also finds a kept connection that has ended.
"""

from __future__ import annotations

import collections
import contextlib
import functools
import http.client
import json
import os
import socket
import ssl
import time
import weakref
from collections.abc import Generator, Iterable, Mapping
from typing import IO, Any, Union

from .errors import Unknown, Unreachable

#: How long a node may take to answer, unless it is asked to wait, in seconds.
ANSWER_WITHIN_S = 5.0
#: What any node answers at once.
ALIVE_PATH = "/version"
KEEP_ALIVE_PATH = "/v3/lease/keepalive"
#: The media type with which a request asks for an `EventStream`.
EVENT_STREAM = "text/event-stream"
#: How long a stream may be silent before its node counts as gone, in seconds. A node sends a heartbeat at least every 15 s.
STREAM_SILENCE_MAX_S = 20.0
#: How many idle connections to a node are kept, and for how many seconds they can be used again.
IDLE_CONNECTIONS_MAX = 64
IDLE_MAX_S = 30.0

Idle = collections.deque[tuple[http.client.HTTPConnection, int, float]]
Body = Union[str, bytes, IO[bytes], Iterable[bytes], None]
Headers = Mapping[str, Union[str, bytes, int, None]]


class Unanswered(Unknown):
    """The node got the request, and died or fell silent. The request may be the cause."""


class EventStream:
    """An answer of server-sent events, on a connection that stays open."""

    def __init__(self, address: str, sock: socket.socket, response: http.client.HTTPResponse, resources: contextlib.ExitStack) -> None:
        self._address = address
        self._socket = sock
        self._response = response
        self._resources = resources
        sock.settimeout(STREAM_SILENCE_MAX_S)

    def events(self) -> Generator[dict[str, str], None, None]:
        """The fields of each whole event. Closes the connection and raises `Unreachable` when the stream ends."""
        fields: dict[str, str] = {}
        with self._resources:
            try:
                for line in self._response:
                    if line == b"\n":
                        yield fields
                        fields = {}
                    elif line.endswith(b"\n"):  # otherwise the connection broke within the line
                        name, _, value = line[:-1].decode().partition(": ")
                        fields[name] = value
            except (OSError, http.client.HTTPException) as error:
                raise Unreachable(f"{self._address}: {error}") from error
        raise Unreachable(f"{self._address}: the stream ended")

    def interrupt(self) -> None:
        """Ends `events`, also from another thread."""
        with contextlib.suppress(OSError):
            socket.socket.shutdown(self._socket, socket.SHUT_RDWR)  # the method of a TLS socket is not safe beside a read


def addresses(endpoints: str | Iterable[str]) -> list[str]:
    """`host:port` of each endpoint: of those in a list, or in a text with commas between."""
    texts = [endpoints] if isinstance(endpoints, str) else endpoints
    found = [endpoint.strip() for text in texts for endpoint in text.split(",")]
    return [address(endpoint) for endpoint in found if endpoint]


def address(endpoint: str) -> str:
    """`host:port`. `https://` stays. So does any other scheme: it is refused when it is asked, and the other nodes are not."""
    scheme, _, rest = endpoint.rpartition("://")
    return (rest if scheme.lower() in ("", "http") else endpoint).rstrip("/")


def whole(body: Body) -> bytes | None:
    """All of a body, so that it can be sent twice."""
    if body is None or isinstance(body, bytes):
        return body
    if isinstance(body, str):
        return body.encode()
    if isinstance(body, (bytearray, memoryview)):
        return bytes(body)
    return whole(body.read()) if hasattr(body, "read") else b"".join(body)


@functools.cache
def system_tls() -> ssl.SSLContext:
    """Trusts the CAs of the system, which are read once."""
    return ssl.create_default_context()


class Node:
    """A node, and the connections to it that wait for another request. Any thread may ask it."""

    def __init__(self, address: str, tls: ssl.SSLContext | None) -> None:
        self.address, self._tls = address, tls
        #: Each has the process that opened it, and the time of its last answer. The newest is at the end.
        self._idle: Idle = collections.deque()
        weakref.finalize(self, close_all, self._idle)

    def __reduce__(self) -> tuple[Any, ...]:
        return Node, (self.address, self._tls)

    def ask(self, patience: float, timeout: float | None, method: str, path: str, body: bytes | None, headers: dict[str, Any]) -> tuple[int, Any]:
        """The status and what it answers. Raises `Unreachable` if it did nothing, and `Unknown` if it may have done what it was asked.

        It has `patience` to say that it is there, and `timeout` for all. A request that accepts `EVENT_STREAM` gets an `EventStream`.
        """
        began = time.monotonic()
        try:
            connection = self._connected(began + (patience if timeout is None else min(patience, timeout)))
        except (OSError, ValueError, http.client.HTTPException) as error:
            raise Unreachable(f"{self.address}: {error}") from error
        with contextlib.ExitStack() as resources:
            resources.callback(connection.close)
            try:
                limit(connection, None if timeout is None else began + timeout)
                connection.request(method, path, body=body, headers=headers)
                sock = connection.sock  # the connection forgets it if the node announces that it will close
                response = resources.enter_context(connection.getresponse())
                if response.status == 200 and headers.get("accept") == EVENT_STREAM:
                    return 200, EventStream(self.address, sock, response, resources.pop_all())
                status, text = response.status, response.read()
            except (ValueError, http.client.InvalidURL) as error:
                raise Unreachable(f"{self.address}: {error}") from error  # it has no form in HTTP, and was not sent
            except (OSError, http.client.HTTPException) as error:
                close_all(self._idle)
                raise Unanswered(f"{self.address}: {error}") from error
            if connection.sock is not None and len(self._idle) < IDLE_CONNECTIONS_MAX:
                resources.pop_all()
                response.close()
                self._idle.append((connection, os.getpid(), time.monotonic()))
        return interpreted(self.address, path, status, text)

    def _connected(self, until: float) -> http.client.HTTPConnection:
        """A connection on which the node has just answered."""
        with contextlib.suppress(IndexError):
            connection, process, answered = self._idle.pop()
            try:
                # A forked process shares the sockets of its parent, and a firewall forgets a silent connection.
                if process == os.getpid() and time.monotonic() - answered < IDLE_MAX_S:
                    return probed(connection, until)
            except (OSError, http.client.HTTPException):
                if time.monotonic() >= until:
                    close_all(self._idle)
                    raise
            connection.close()  # it may be from before a restart of the node, and the others are older
            close_all(self._idle)
        scheme, _, host = self.address.rpartition("://")
        if scheme.lower() not in ("", "https"):
            raise ValueError("an address begins with http:// or https://")
        if scheme or self._tls:
            return probed(http.client.HTTPSConnection(host, context=self._tls or system_tls()), until)
        return probed(http.client.HTTPConnection(host), until)


def close_all(idle: Idle) -> None:
    """Empties it, also while other threads take from it."""
    with contextlib.suppress(IndexError):
        while True:
            idle.pop()[0].close()


def limit(connection: http.client.HTTPConnection, until: float | None) -> None:
    """Lets it wait for as long as there is left until then."""
    connection.timeout = None if until is None else max(0.001, until - time.monotonic())
    if connection.sock is not None:
        connection.sock.settimeout(connection.timeout)


def probed(connection: http.client.HTTPConnection, until: float) -> http.client.HTTPConnection:
    """Asks whether the node is there. Closes the connection if not."""
    try:
        limit(connection, until)
        connection.request("GET", ALIVE_PATH)
        connection.getresponse().read()
    except BaseException:
        connection.close()
        raise
    return connection


def interpreted(address: str, path: str, status: int, text: bytes) -> tuple[int, Any]:
    """The status and the content of an answer, unless it says that the node could not serve the request."""
    try:
        answer = json.loads(text or b"{}")
    except ValueError:
        if status >= 500:  # a proxy speaks for a node that it does not reach
            raise Unanswered(f"{address}: status {status}") from None
        answer = text_of(text)
    if path == KEEP_ALIVE_PATH and isinstance(answer, dict) and isinstance(answer.get("error"), dict):
        # The answer is a stream, so its status was sent before the node knew of the error.
        status, answer = answer["error"]["http_code"], {"error": answer["error"]["message"]}
    if status != 503:
        return status, answer
    # `/v1` says so only if nothing was done, etcd's API also when it does not know.
    raise (Unreachable if path.startswith("/v1/") else Unknown)(f"{address}: {answer}")


def text_of(value: bytes) -> str | bytes:
    """What is no JSON: text, unless it is none."""
    try:
        return value.decode()
    except UnicodeDecodeError:
        return value
