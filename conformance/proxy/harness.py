"""What the checks of the proxy share: free ports, our proxy, HAProxy and nginx, an origin that records, and the runner.

    def a_request_reaches_the_target(binary: str) -> None:
        port = free_port()
        with Origin() as origin, Proxy(binary, service("web", port, [origin.address])):
            assert fetch(port, "/a").status == 200
            assert origin.requests[0].path == "/a"

    main("example", [a_request_reaches_the_target])

Everything listens on loopback, and each server is a context manager that ends only the processes that it started.
"""

from __future__ import annotations

import argparse
import concurrent.futures
import contextlib
import dataclasses
import email.message
import http.client
import http.server
import json
import os
import random
import re
import shutil
import signal
import socket
import socketserver
import ssl
import subprocess
import sys
import tempfile
import threading
import time
import traceback
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Any, NoReturn, TypeVar

ROOT = Path(__file__).resolve().parents[2]
sys.path.append(str(ROOT / "conformance"))  # for pki.Authority and cluster.Cluster

HOST = "127.0.0.1"
PATIENCE_S = 30
#: Below the ports that the kernel gives to outgoing connections, and apart from those of the other suites.
PORTS = range(14000, 19000)
T = TypeVar("T")
_claims: list[socket.socket] = []


def until(what: str, is_so: Callable[[], T], patience_s: float = PATIENCE_S) -> T:
    """Waits until `is_so` returns something true, and returns that."""
    deadline = time.monotonic() + patience_s
    while not (found := is_so()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited {patience_s} s for: {what}")
        time.sleep(0.02)
    return found


# -- ports ----------------------------------------------------------------------------------------------------------------


def free_port() -> int:
    """A port that is free for TCP and UDP.

    Two proxies with SO_REUSEPORT would share a port without an error. So each port is claimed, until this process exits,
    with an abstract Unix socket of its name, which other runs of these checks see. It is not bound for a trial:
    a child that another thread starts at that moment would hold the socket for a while.
    """
    for port in random.SystemRandom().sample(PORTS, 200):
        if is_listening(port):
            continue
        claim = socket.socket(socket.AF_UNIX)
        try:
            claim.bind(f"\0quorate-test-port-{port}")
        except OSError:
            claim.close()
            continue
        _claims.append(claim)
        return port
    raise OSError(f"no free port in {PORTS}")


def is_listening(port: int) -> bool:
    """Whether a TCP or UDP socket listens on the port. It makes no connection, which a target would see."""
    for table, listening in (("tcp", "0A"), ("tcp6", "0A"), ("udp", "07"), ("udp6", "07")):
        with contextlib.suppress(FileNotFoundError), open(f"/proc/net/{table}") as lines:
            next(lines)
            for line in lines:
                _, local, _, state = line.split()[:4]
                if state == listening and int(local.rpartition(":")[2], 16) == port:
                    return True
                if state != listening and table.startswith("tcp"):
                    break  # listeners come first
    return False


def _ports_in(text: str, keys: str) -> list[int]:
    lines = re.findall(rf"(?:^|[{{;])\s*(?:{keys})\s[^\n;]*", text, re.MULTILINE)
    return [int(port) for line in lines for port in re.findall(r":(\d+)\b(?![\]:])", line) if port != "0"]


# -- servers in other processes -------------------------------------------------------------------------------------------


class Server:
    """A process group with a temporary folder `home`, a configuration `file` and a log."""

    process: subprocess.Popen[bytes]

    def __init__(self, file_name: str) -> None:
        self.home = Path(tempfile.mkdtemp(prefix="quorate-proxy-"))
        self.home.chmod(0o755)  # nginx's workers give up root
        self.file = self.home / file_name

    def start(self, command: Sequence[object], ports: Iterable[int], **options: Any) -> None:
        """Starts the command, and waits until the ports listen."""
        with open(self.home / "log", "ab") as log:
            self.process = subprocess.Popen(
                list(map(str, command)), stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd=self.home, start_new_session=True, **options
            )
        try:
            for port in ports:
                self.wait_for_port(port)
        except BaseException:
            self.stop()
            raise

    def wait_for_port(self, port: int) -> None:
        until(f"port {port}", lambda: self.process.poll() is not None or is_listening(port))
        assert self.process.poll() is None, f"{self.process.args[0]} ended with {self.process.returncode}:\n{self.log()}"

    def write(self, text: str) -> None:
        """Replaces the configuration in one step."""
        (self.home / "next").write_text(text)
        (self.home / "next").replace(self.file)

    def log(self) -> str:
        return (self.home / "log").read_text(errors="replace")

    def pids(self) -> list[int]:
        """The process and its children."""
        pid = self.process.pid
        return [pid, *map(int, Path(f"/proc/{pid}/task/{pid}/children").read_text().split())]

    def memory_bytes(self, field: str = "Rss") -> int:
        """Resident memory. `Pss` counts a page that the processes share only once."""
        texts = [Path(f"/proc/{pid}/smaps_rollup").read_text() for pid in self.pids()]
        return sum(int(re.findall(rf"^{field}:\s+(\d+)", text, re.MULTILINE)[0]) for text in texts) * 1024

    def stop(self) -> None:
        """Kills the processes and removes the folder."""
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()
        shutil.rmtree(self.home, ignore_errors=True)

    def __enter__(self: T) -> T:  # noqa: PYI019
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        log = self.log()
        self.stop()
        if isinstance(error, Exception) and not isinstance(error, Skip) and log:
            print(f"-- the end of the log of {self.process.args[0]}:\n{log[-1500:]}", flush=True)
        assert isinstance(error, Exception) or "panicked at" not in log, log[-1500:]


class Proxy(Server):
    """`quorate proxy --config` with this text and further flags; without a text, only the flags. It fails if the proxy panics."""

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
        self.process.send_signal(signal.SIGHUP)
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


def program(name: str) -> str:
    """The path of an installed program."""
    found = shutil.which(name) or shutil.which(name, path="/usr/sbin")
    if not found:
        raise FileNotFoundError(f"{name} is not installed: conformance/proxy/run.sh fetches it on Debian")
    return found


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
        self, name: str = "origin", answer: Callable[[Request], Response | None] | None = None, port: int = 0, tls: ssl.SSLContext | None = None
    ) -> None:
        self.name, self.port, self.tls = name, port or free_port(), tls
        self.address = f"{HOST}:{self.port}"
        self.answer = answer or (lambda _: Response(body=name.encode()))
        self.requests: list[Request] = []
        self.connections: list[socket.socket] = []
        super().__init__((HOST, self.port), _Handler)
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


# -- the runner -----------------------------------------------------------------------------------------------------------


class Skip(Exception):
    """A check cannot run on this machine."""


def run(name: str, checks: dict[str, Callable[[], object]], at_once: int = 1) -> NoReturn:
    """Runs the checks, prints the count line and exits. A check fails by raising an exception."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))

    def outcome(title: str) -> str:
        try:
            checks[title]()
        except Skip as reason:
            print(f"skipped {title}: {reason}", flush=True)
            return "skipped"
        except Exception:  # noqa: BLE001
            print(f"FAILED {title}\n{traceback.format_exc()}", flush=True)
            return "failed"
        print(f"ok  {title}", flush=True)
        return "passed"

    pool = concurrent.futures.ThreadPoolExecutor(at_once)
    try:
        outcomes = list((pool.map if at_once > 1 else map)(outcome, checks))
    finally:
        pool.shutdown(cancel_futures=True)
    print(f"{name}: " + ", ".join(f"{outcomes.count(word)} {word}" for word in ("passed", "failed", "skipped")), flush=True)
    sys.exit("failed" in outcomes or not outcomes)


def main(name: str, checks: Sequence[Callable[[str], object]], at_once: int = 1) -> NoReturn:
    """For a script without flags: `SCRIPT BINARY [WORD...]` calls each check with the binary."""
    parser = argparse.ArgumentParser(description=sys.modules["__main__"].__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("words", nargs="*", help="run only the checks whose names contain one of these")
    args = parser.parse_args()
    chosen = [check for check in checks if not args.words or any(word in check.__name__ for word in args.words)]
    run(name, {check.__name__: lambda check=check: check(args.binary) for check in chosen}, at_once)
