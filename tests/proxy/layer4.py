"""What the tests of layer 4, health and DNS share: small TCP and UDP servers, a client, and the access log."""

from __future__ import annotations

import contextlib
import json
import socket
import socketserver
import threading
from collections.abc import Callable
from typing import Any

from rig import HOST, free_port

from .harness import PATIENCE_S, Proxy, until


class TcpServer(socketserver.ThreadingTCPServer):
    """Calls `serve` with each connection, and then closes it."""

    daemon_threads = allow_reuse_address = True
    request_queue_size = 1024

    def __init__(self, serve: Callable[[socket.socket], object], port: int = 0) -> None:
        self.serve, self.port = serve, port or free_port()
        self.address = f"{HOST}:{self.port}"
        super().__init__((HOST, self.port), socketserver.BaseRequestHandler)
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def finish_request(self, request: Any, _client_address: Any) -> None:
        with contextlib.suppress(OSError):
            self.serve(request)

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()


class UdpEcho(socketserver.UDPServer):
    """Answers each datagram with its name and the datagram."""

    max_packet_size = 65536

    def __init__(self, name: bytes = b"") -> None:
        self.name, self.port = name, free_port()
        self.address = f"{HOST}:{self.port}"
        super().__init__((HOST, self.port), socketserver.BaseRequestHandler)
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def finish_request(self, request: Any, client_address: Any) -> None:
        self.socket.sendto(self.name + request[0], client_address)

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()


def echo(connection: socket.socket) -> None:
    while chunk := connection.recv(65536):
        connection.sendall(chunk)


def connect(port: int, kind: int = socket.SOCK_STREAM, host: str = HOST) -> socket.socket:
    client = socket.socket(type=kind)
    client.settimeout(PATIENCE_S)
    client.connect((host, port))
    return client


def read_all(connection: socket.socket) -> bytes:
    return b"".join(iter(lambda: connection.recv(1 << 20), b""))


def exchange(port: int, sent: bytes) -> bytes:
    """Sends, half-closes, and reads to the end. A reset counts as no answer."""
    with connect(port) as client:
        try:
            client.sendall(sent)
            client.shutdown(socket.SHUT_WR)
            return read_all(client)
        except socket.timeout:
            raise
        except OSError:
            return b""


def ask(client: socket.socket, sent: bytes) -> bytes:
    client.send(sent)
    return client.recv(65536)


#: The section of a configuration for `logged`.
ACCESS_LOG = '[proxy]\nthreads = 1\naccess_log = "access.log"\n'


def logged(proxy: Proxy, count: int = 1) -> list[dict[str, Any]]:
    """The lines of the access log, once there are so many."""
    file = proxy.home / "access.log"
    until(f"{count} lines in the access log", lambda: file.exists() and file.read_text().count("\n") >= count)
    return [json.loads(line) for line in file.read_text().split("\n")[:-1]]
