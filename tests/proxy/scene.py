"""Runs a file of `configurations`, or its import, on loopback, and notes what a client and the targets see.

The file's addresses stand for ones on loopback: the target 10.0.0.N for 127.0.10.N, the office 192.168.0.0/16 for 127.168.0.0/16, the CDN
172.16.0.0/12 for 127.16.0.0/12, and each port for a free one.
"""

from __future__ import annotations

import collections
import contextlib
import dataclasses
import gzip
import http.client
import re
import socket
import ssl
from collections.abc import Callable
from pathlib import Path

from rig import HOST, Authority, free_port, run

from .harness import PATIENCE_S, Caddy, Haproxy, Nginx, Origin, Proxy, Request, Response, Server

FILES = {file.name: file.read_text() for file in sorted(Path(__file__).with_name("configurations").iterdir())}
OFFICE, CDN = "127.168.0.5", "127.16.0.5"
#: Of one connection, or of the moment, or the name of the program.
INCIDENTAL = {"connection", "keep-alive", "transfer-encoding", "content-length", "date", "server", "alt-svc"}
#: What Quorate tells every target. The page of directives says so. They are compared where the original sends them, too.
ALWAYS_ADDED = {"x-forwarded-for", "x-forwarded-proto", "x-forwarded-host", "x-real-ip", "forwarded", "x-request-id"}
#: Of a page that a proxy words by itself, like that of a 403.
OF_OWN_PAGE = {"content-type", "cache-control", "x-content-type-options", "x-request-id", "retry-after", "etag", "proxy-status"}
HAPROXY_DEFAULTS = "defaults\n timeout connect 5s\n timeout client 60s\n timeout server 60s\n"


@dataclasses.dataclass
class Arrival:
    """A request as a target saw it."""

    target: str
    method: str
    path: str
    headers: dict[str, list[str]]
    body: bytes


@dataclasses.dataclass
class Exchange:
    """What one request looked like at both ends. `body` is None if the proxy worded it."""

    asked: str
    status: int
    headers: dict[str, list[str]]
    body: bytes | None
    arrivals: list[Arrival]


def fields(message: http.client.HTTPMessage, left_out: set[str]) -> dict[str, list[str]]:
    return {name.lower(): message.get_all(name) for name in message if name.lower() not in left_out}


class UnixOrigin(Origin):
    address_family = socket.AF_UNIX

    def __init__(self, path: Path, answer: Callable[[Request], Response]) -> None:
        self.path = path
        super().__init__("socket", answer)
        self.RequestHandlerClass = type("Handler", (self.RequestHandlerClass,), {"disable_nagle_algorithm": False})

    def server_bind(self) -> None:
        self.socket.bind(str(self.path))
        self.path.chmod(0o777)

    def stop(self) -> None:
        super().stop()
        self.path.unlink(missing_ok=True)


class Scene:
    """The files, ports and targets of one example. They are the same for the original and for its translation, which play by turns."""

    def __init__(self, binary: str, folder: Path) -> None:
        self.binary, self.folder = binary, folder
        self.ports: dict[int, int] = collections.defaultdict(free_port)
        self.ca = Authority(folder / "ca", "migration")
        self.ca.issue("site", hosts="DNS:example.com,DNS:*.example.com")
        self.tls = ssl.create_default_context(cafile=self.ca.cert())
        self.tls.check_hostname = False
        files = {
            "site.crt": self.ca.cert("site").read_text(),
            "site.key": self.ca.key("site").read_text(),
            "site.pem": self.ca.cert("site").read_text() + self.ca.key("site").read_text(),
            "htpasswd": "ann:" + run("openssl", "passwd", "-apr1", "secret"),
            "502.html": "<h1>Back soon</h1>",
        }
        for name, text in files.items():
            (folder / name).write_text(text)
        self.names = "|".join(map(re.escape, files))
        self.running = contextlib.ExitStack()
        self.arrivals: list[Arrival] = []
        self.exchanges: list[Exchange] = []
        self.file, self.player = "", Scene.original

    def adapted(self, file: str) -> str:
        text = re.sub(r"\b10\.0\.0\.(\d+):(\d+)", lambda found: f"127.0.10.{found[1]}:{self.ports[int(found[2])]}", FILES[file])
        text = re.sub(r"(listen |bind :)(\d+)", lambda found: f"{found[1].rstrip(':')}{HOST}:{self.ports[int(found[2])]}", text)
        text = re.sub(r"(port |\.com:|^:)(\d+)", lambda found: f"{found[1]}{self.ports[int(found[2])]}", text, flags=re.MULTILINE)
        text = re.sub(rf'(?<=[ "])({self.names})\b', rf"{self.folder}/\1", text)
        replaced = {"root .": f"root {self.folder}", "/run/": f"{self.folder}/", "192.168.": "127.168.", "172.16.": "127.16.", "inter 2s": "inter 300ms"}
        for old, new in replaced.items():
            text = text.replace(old, new)
        return HAPROXY_DEFAULTS + text if file.endswith(".cfg") else text

    def play(self, file: str, story: Callable[[Scene], None], player: Callable[[Scene, str], Server]) -> list[Exchange]:
        """What `story` observes when `player`, which is `original` or `imported`, has this file. The story starts its targets, and calls `start`."""
        self.file, self.player, self.exchanges = file, player, []
        with self.running:
            story(self)
        return self.exchanges

    def start(self) -> Server:
        return self.running.enter_context(self.player(self, self.adapted(self.file)))

    def original(self, text: str) -> Server:
        if self.file.endswith(".caddy"):
            return Caddy(text, map(int, re.findall(r"\.com:(\d+)", text)))
        return Nginx(text) if self.file.endswith(".conf") else Haproxy(text)

    def imported(self, text: str) -> Server:
        """Our proxy with what `quorate proxy import` makes of the text, without an edit."""
        options = f"{{\nauto_https off\ndefault_bind {HOST}\n}}\n" if self.file.endswith(".caddy") else ""
        (self.folder / self.file).write_text(options + text)
        toml = run("sh", "-c", '"$0" proxy import "$1" 2>/dev/null', self.binary, self.folder / self.file)
        assert "# Warnings" not in toml, toml
        return Proxy(self.binary, toml, ports=map(int, re.findall(rf"{HOST}:(\d+)", "".join(re.findall(r"^listen.*", toml, re.MULTILINE)))))

    def target(self, address: str, answer: Callable[[Request], Response] | None = None, name: str = "", tls: ssl.SSLContext | None = None) -> Origin:
        """Starts the target that the file has at this address. Targets of one `name` are alike, so it is not compared which one was chosen."""
        name = name or address

        def noted(request: Request) -> Response:
            if "Accept" in request.headers:  # as `ask` sends it, and no health check does
                self.arrivals.append(Arrival(name, request.method, request.path, fields(request.headers, INCIDENTAL), request.body))
            return answer(request) if answer else Response(body=name.encode(), headers={"Content-Type": "text/plain", "X-Powered-By": "test"})

        if address.startswith("/run/"):
            return self.running.enter_context(UnixOrigin(self.folder / Path(address).name, noted))
        host, port = address.replace("10.0.0.", "127.0.10.").split(":")
        return self.running.enter_context(Origin(name, noted, self.ports[int(port)], tls, host))

    def connect(self, port: int, source: str = HOST, tls: str | None = None) -> http.client.HTTPConnection:
        """A connection from the address `source`. `tls` is the name to ask for, and may be empty."""
        connection = http.client.HTTPConnection(HOST, self.ports[port], PATIENCE_S, (source, 0))
        connection.connect()
        if tls is not None:
            connection.sock = self.tls.wrap_socket(connection.sock, server_hostname=tls or None)
        self.running.callback(connection.close)
        return connection

    def look(self, port: int, line: str, headers: dict[str, str] | None = None, body: bytes | None = None, **way: str) -> Exchange:
        """One request, like `GET example.com/a`, on a connection of its own. It is not compared."""
        method, host, path = re.fullmatch(r"(\w+) ([^/]+)(/.*)", line).groups()
        self.arrivals = []
        with contextlib.closing(self.connect(port, **way)) as connection:
            connection.request(method, path, body, {"Host": host, "Accept": "*/*", **(headers or {})})
            response = connection.getresponse()
            content = response.read()
        if response.headers["Content-Encoding"] == "gzip":
            content = gzip.decompress(content)
        return Exchange(line, response.status, fields(response.headers, INCIDENTAL), content, self.arrivals)

    def ask(self, status: int, port: int, line: str, headers: dict[str, str] | None = None, body: bytes | None = None, **way: str) -> Exchange:
        """The same, and it is compared. The status is given, so that two proxies cannot agree by failing alike."""
        exchange = self.look(port, line, headers, body, **way)
        assert exchange.status == status, (self.file, exchange)
        headers, content = dict(exchange.headers), exchange.body
        if status != 200 or not exchange.arrivals:
            headers = {name: values for name, values in headers.items() if name not in OF_OWN_PAGE}
            content = content if status in (200, 502) else None
        # Of a cookie, the proxy chooses the value and the attributes. Of a challenge, it may add the character set.
        for name, end in (("set-cookie", "="), ("www-authenticate", ",")):
            if name in headers:
                headers[name] = [value.partition(end)[0] for value in headers[name]]
        # nginx makes a redirect absolute, where Quorate leaves that to the client.
        if "location" in headers and self.file.endswith(".conf"):
            headers["location"] = [re.sub(rf"^https?://[^/]+:{self.ports[port]}", "", value) for value in headers["location"]]
        self.exchanges.append(dataclasses.replace(exchange, headers=headers, body=content))
        return exchange


def without_additions(ours: Exchange, original: Exchange, added: set[str]) -> Exchange:
    """Our exchange without those request headers of `added` that the original did not send."""
    arrivals = [
        dataclasses.replace(our, headers={name: values for name, values in our.headers.items() if name in their.headers or name not in added})
        for our, their in zip(ours.arrivals, original.arrivals)
    ]
    return dataclasses.replace(ours, arrivals=arrivals + ours.arrivals[len(arrivals):])
