"""What the tests and the benchmark of the proxy share: our proxy, HAProxy, nginx and Caddy, an origin that records, and a client.

    def test_a_request_reaches_the_target(binary):
        port = free_port()
        with Origin() as origin, Proxy(binary, service("web", port, [origin.address])):
            assert fetch(port, "/a").status == 200
            assert origin.requests[0].path == "/a"
"""

from __future__ import annotations

import contextlib
import dataclasses
import email.message
import functools
import http.client
import http.server
import json
import re
import signal
import socket
import socketserver
import ssl
import sys
import threading
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Any

import rig
from rig import HOST, Process, free_port, is_listening, new_folder
from rig.programs import from_debian

#: Shorter than the rig's, or one of the proxy's default timeouts of a minute could do what a test expects of something else.
PATIENCE_S = 30
DEBIAN_PACKAGES = {"dig": "bind9-dnsutils", "h2load": "nghttp2-client", "haproxy": "haproxy", "nginx": "nginx", "varnishtest": "varnish"}
DEBIAN_PACKAGES |= {"caddy": "caddy", "pebble": "pebble", "pebble-challtestsrv": "pebble"}
until = functools.partial(rig.until, patience_s=PATIENCE_S)


# -- servers in other processes -------------------------------------------------------------------------------------------


class Server(Process):
    """A program with a folder `home` and a configuration `file`. As a context manager, it fails if the program has panicked."""

    def __init__(self, file_name: str) -> None:
        self.home = new_folder(Path(file_name).stem)
        self.file = self.home / file_name
        super().__init__(self.home / "log")

    def start(self, command: Sequence[object], ports: Iterable[int], **options: Any) -> None:
        """Starts the command, and waits until the ports listen. `options` are those of `spawn`."""
        self.spawn(*command, cwd=self.home, **options)
        for port in ports:
            self.wait_for_port(port)

    def wait_for_port(self, port: int) -> None:
        self.wait_until(f"port {port} listens", lambda: is_listening(port))

    def exit_status(self, patience_s: float = PATIENCE_S) -> int:
        return super().exit_status(patience_s)

    def write(self, text: str) -> None:
        """Replaces the configuration in one step."""
        (self.home / "next").write_text(text)
        (self.home / "next").replace(self.file)

    def pids(self) -> list[int]:
        """The process and its children."""
        pid = self.pid
        return [pid, *map(int, Path(f"/proc/{pid}/task/{pid}/children").read_text().split())]

    def memory_bytes(self, field: str = "Rss") -> int:
        """Resident memory. `Pss` counts a page that the processes share only once."""
        texts = [Path(f"/proc/{pid}/smaps_rollup").read_text() for pid in self.pids()]
        return sum(int(re.findall(rf"^{field}:\s+(\d+)", text, re.MULTILINE)[0]) for text in texts) * 1024

    def __exit__(self, *_: object) -> None:
        self.kill()
        assert "panicked at" not in self.said(), self.said()[-1500:]


class Proxy(Server):
    """`quorate proxy --config` with this text and further flags; without a text, only the flags."""

    def __init__(self, binary: str, toml: str | None, *flags: object, ports: Iterable[int] | None = None, **options: Any) -> None:
        super().__init__("proxy.toml")
        if toml is not None:
            self.write(toml)
            flags = ("--config", self.file, *flags)
        if ports is None:
            ports = _ports_in("\n".join([toml or "", *(f"{a} {b}" for a, b in zip(flags, flags[1:]))]), "(?:--)?(?:listen|admin|dns)")
        self.start([binary, "proxy", *flags], ports, **options)

    def reconfigure(self, toml: str) -> None:
        """Returns when the new text is in force: it gets one more service, `marker`, and that service answers."""
        port = free_port()
        self.write(toml + "\n" + service("marker", port, []))
        self.signal(signal.SIGHUP)
        self.wait_for_port(port)
        fetch(port)


class Haproxy(Server):
    """HAProxy with this text. It waits for each `bind`."""

    def __init__(self, text: str, *flags: object, **options: Any) -> None:
        command = program("haproxy")
        super().__init__("haproxy.cfg")
        self.write(text + "\n")
        self.start([command, "-db", "-f", self.file, *flags], _ports_in(text, "bind"), **options)


class Nginx(Server):
    """nginx with this text inside `http { }`, and `top` before it. It waits for each `listen HOST:PORT`."""

    def __init__(self, text: str, workers: int = 1, connections_max: int = 1024, top: str = "", **options: Any) -> None:
        command = program("nginx")
        super().__init__("nginx.conf")
        folders = " ".join(f"{kind}_temp_path {self.home}/{kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
        self.write(
            f"daemon off; pid {self.home}/pid; error_log stderr; worker_processes {workers}; {top}\n"
            f"events {{ worker_connections {connections_max}; }}\nhttp {{\naccess_log off; {folders}\n{text}\n}}\n"
        )
        self.start([command, "-p", self.home, "-e", "stderr", "-c", self.file], _ports_in(text, "listen"), **options)


class Caddy(Server):
    """Caddy with these site blocks, on loopback. It has no admin port, and asks no CA."""

    def __init__(self, text: str, ports: Iterable[int]) -> None:
        command = program("caddy")
        super().__init__("Caddyfile")
        self.write(f"{{\nadmin off\nauto_https off\ndefault_bind {HOST}\n}}\n{text}")
        homes = [f"{name}={self.home}" for name in ("HOME", "XDG_DATA_HOME", "XDG_CONFIG_HOME")]
        self.start(["env", *homes, command, "run", "--config", self.file], ports)


def _ports_in(text: str, keys: str) -> list[int]:
    lines = re.findall(rf"(?:^|[{{;])\s*(?:{keys})\s[^\n;]*", text, re.MULTILINE)
    return sorted({int(port) for line in lines for port in re.findall(r":(\d+)\b(?![\]:])", line) if port != "0"})


def program(name: str) -> str:
    """The path of another project's program."""
    return from_debian(name, DEBIAN_PACKAGES[name])


def service(name: str, port: int | None, targets: Sequence[str], more: str = "") -> str:
    """The TOML of a service. `more` has further lines."""
    listen = f'listen = "{HOST}:{port}"\n' if port else ""
    return f"[services.{name}]\n{listen}targets = {json.dumps(list(targets))}\n{more}\n"


# -- an origin and a client -----------------------------------------------------------------------------------------------


@dataclasses.dataclass
class Request:
    """What an origin received. `peer` tells connections apart."""

    method: str
    path: str
    headers: email.message.Message
    body: bytes
    peer: tuple[str, int]


@dataclasses.dataclass
class Response:
    status: int = 200
    body: bytes = b""
    headers: Any = dataclasses.field(default_factory=dict)


class Origin(socketserver.ThreadingTCPServer):
    """An HTTP/1.1 server that keeps its `requests`. It answers with its name, or with what `answer` returns; None closes the connection."""

    daemon_threads = allow_reuse_address = True
    request_queue_size = 1024

    def __init__(
        self, name: str = "origin", answer: Callable[[Request], Response | None] | None = None, port: int = 0, tls: ssl.SSLContext | None = None,
        host: str = HOST,
    ) -> None:
        self.name, self.port, self.tls = name, port or free_port(), tls
        self.address = f"{host}:{self.port}"
        self.answer = answer or (lambda _: Response(body=name.encode()))
        self.requests: list[Request] = []
        self.connections: list[socket.socket] = []
        super().__init__((host, self.port), _Handler)
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def get_request(self) -> tuple[socket.socket, Any]:
        connection, peer = super().get_request()
        if self.tls:
            connection = self.tls.wrap_socket(connection, server_side=True, do_handshake_on_connect=False)
        self.connections.append(connection)
        return connection, peer

    def handle_error(self, request: Any, client_address: Any) -> None:
        if not isinstance(sys.exc_info()[1], OSError):
            super().handle_error(request, client_address)

    def stop(self) -> None:
        """Closes the port and all connections."""
        self.shutdown()
        self.server_close()
        for connection in self.connections:
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)

    def __exit__(self, *_: object) -> None:
        self.stop()


class _Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Origin

    def exchange(self) -> None:
        request = Request(self.command, self.path, self.headers, self.body(), self.client_address)
        self.server.requests.append(request)
        response = self.server.answer(request)
        if response is None:
            self.close_connection = True
            return
        self.send_response(response.status)
        for name, value in {"Content-Length": len(response.body), **response.headers}.items():
            self.send_header(name, str(value))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(response.body)

    do_GET = do_HEAD = do_POST = do_PUT = do_PATCH = do_DELETE = do_OPTIONS = exchange

    def body(self) -> bytes:
        if "chunked" not in self.headers.get("Transfer-Encoding", ""):
            return self.rfile.read(int(self.headers.get("Content-Length", 0)))
        body = b""
        while (line := self.rfile.readline()) and (size := int(line.split(b";")[0], 16)):
            body += self.rfile.read(size + 2)[:-2]
        if not line:
            raise ConnectionError("the body was cut off")
        while self.rfile.readline().strip():
            pass  # trailers
        return body

    def log_message(self, *_: object) -> None:
        """Prints nothing."""


def fetch(
    port: int, path: str = "/", method: str = "GET", headers: dict[str, str] | None = None, body: bytes | None = None,
    tls: ssl.SSLContext | None = None,
) -> Response:
    """One HTTP/1.1 request on a new connection. The names of the response's headers are not case-sensitive."""
    if tls:
        connection: http.client.HTTPConnection = http.client.HTTPSConnection(HOST, port, timeout=PATIENCE_S, context=tls)
    else:
        connection = http.client.HTTPConnection(HOST, port, timeout=PATIENCE_S)
    with contextlib.closing(connection):
        connection.request(method, path, body, headers or {})
        response = connection.getresponse()
        return Response(response.status, response.read(), response.headers)
