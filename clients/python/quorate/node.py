"""One request to one node, and whether it may have been done when no answer comes.

A node that stands still (its machine is moved, or a debugger holds it) takes connections and requests all the same, and does what it was asked
when it wakes. So each connection is first asked for what any node answers at once, and gets the request only after that.
"""

from __future__ import annotations

import contextlib
import functools
import http.client
import json
import socket
import ssl
import time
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


def connected(address: str, tls: ssl.SSLContext | None, patience: float, timeout: float | None) -> http.client.HTTPConnection:
    """A connection to a node that answers, ready for a request that may take until `timeout` is over."""
    scheme, _, host = address.rpartition("://")
    if scheme.lower() not in ("", "https"):
        raise ValueError("an address begins with http:// or https://")
    began, within = time.monotonic(), patience if timeout is None else min(patience, timeout)
    connection: http.client.HTTPConnection
    if scheme or tls:
        connection = http.client.HTTPSConnection(host, timeout=within, context=tls or system_tls())
    else:
        connection = http.client.HTTPConnection(host, timeout=within)
    try:
        connection.request("GET", ALIVE_PATH)
        connection.getresponse().read()
    except BaseException:
        connection.close()
        raise
    connection.timeout = None if timeout is None else max(0.001, timeout - (time.monotonic() - began))
    if connection.sock is not None:
        connection.sock.settimeout(connection.timeout)
    return connection


def ask(
    address: str,
    tls: ssl.SSLContext | None,
    patience: float,
    timeout: float | None,
    method: str,
    path: str,
    body: bytes | None,
    headers: dict[str, Any],
) -> tuple[int, Any]:
    """The status and what a node answers. Raises `Unreachable` if it did nothing, and `Unknown` if it may have done what it was asked.

    The node has `patience` to say that it is there, and `timeout` for all. A request that accepts `EVENT_STREAM` gets an `EventStream`.
    """
    try:
        connection = connected(address, tls, patience, timeout)
    except (OSError, ValueError, http.client.HTTPException) as error:
        raise Unreachable(f"{address}: {error}") from error
    with contextlib.ExitStack() as resources:
        resources.callback(connection.close)
        try:
            connection.request(method, path, body=body, headers=headers)
            sock = connection.sock  # the connection forgets it if the node announces that it will close
            response = resources.enter_context(connection.getresponse())
            if response.status == 200 and headers.get("accept") == EVENT_STREAM:
                return 200, EventStream(address, sock, response, resources.pop_all())
            status, text = response.status, response.read()
        except (ValueError, http.client.InvalidURL) as error:
            raise Unreachable(f"{address}: {error}") from error  # it has no form in HTTP, and was not sent
        except (OSError, http.client.HTTPException) as error:
            raise Unanswered(f"{address}: {error}") from error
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
