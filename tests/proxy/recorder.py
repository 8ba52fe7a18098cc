"""An HTTP/1.1 origin that records requests exactly, and takes no liberties in parsing them.

Bytes that two parsers could read differently are recorded as a request with the line `AMBIGUOUS`. `/bytes/N` answers with N bytes, `/hold`
answers when the test ends, `/early` answers before it reads the body, and `/raw/HEX` answers with those bytes and closes.
"""

from __future__ import annotations

import contextlib
import dataclasses
import re
import socket
import socketserver
import threading

from rig import HOST, free_port

TOKEN = r"[-!#$%&'*+.^_`|~0-9A-Za-z]+"


@dataclasses.dataclass
class Recorded:
    line: str
    fields: list[tuple[str, str]] = dataclasses.field(default_factory=list)
    body: bytes = b""
    trailers: list[tuple[str, str]] = dataclasses.field(default_factory=list)
    is_whole: bool = False

    def values(self, name: str) -> list[str]:
        return [value for each, value in self.fields if each == name]


class Recorder(socketserver.ThreadingTCPServer):
    daemon_threads = allow_reuse_address = True
    request_queue_size = 1024

    def __init__(self) -> None:
        self.requests: list[Recorded] = []
        self.released = threading.Event()
        super().__init__((HOST, free_port()), _Handler)
        self.address = f"{HOST}:{self.server_address[1]}"
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def __exit__(self, *_: object) -> None:
        self.released.set()
        self.shutdown()
        self.server_close()


class _Handler(socketserver.StreamRequestHandler):
    disable_nagle_algorithm = True
    server: Recorder

    def handle(self) -> None:
        try:
            with contextlib.suppress(OSError, EOFError):
                while True:
                    self.exchange()
        except ValueError as error:
            self.server.requests.append(Recorded("AMBIGUOUS", body=str(error).encode(), is_whole=True))

    def exchange(self) -> None:
        request = Recorded(self.line(rf"{TOKEN} [^\x00-\x20\x7f]+ HTTP/1\.[01]")[0], self.fields())
        self.server.requests.append(request)
        method, path, _ = request.line.split(" ")
        if path == "/early":
            self.answer(method, b"early")
        self.body(request)
        request.is_whole = True
        if path.startswith("/raw/"):
            self.wfile.write(bytes.fromhex(path[5:]))
            self.connection.shutdown(socket.SHUT_WR)
        elif path != "/early":
            if path == "/hold":
                self.server.released.wait()
            self.answer(method, b"x" * int(path[7:]) if path.startswith("/bytes/") else b"recorded")

    def answer(self, method: str, body: bytes) -> None:
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(body), b"" if method == "HEAD" else body))

    def body(self, request: Recorded) -> None:
        framing = [coding.lower() for coding in request.values("transfer-encoding")], request.values("content-length")
        if framing == (["chunked"], []):
            while size := int(self.line("[0-9a-fA-F]+")[0], 16):
                request.body += self.take(size)
                self.line("")
            request.trailers = self.fields()
        elif framing[0] or not re.fullmatch("[0-9]*", ",".join(framing[1])):
            raise ValueError(framing)
        elif framing[1]:
            request.body = self.take(int(framing[1][0]))

    def take(self, count: int) -> bytes:
        taken = self.rfile.read(min(count, 1 << 24))
        if len(taken) < count:
            raise EOFError
        return taken

    def fields(self) -> list[tuple[str, str]]:
        fields = []
        while (found := self.line(rf"(?:({TOKEN}):([^\0\r\n]*))?"))[0]:
            fields.append((found[1].lower(), found[2].strip(" \t")))
        return fields

    def line(self, pattern: str) -> re.Match[str]:
        line = self.rfile.readline().decode("latin-1")
        if not line.endswith("\n"):
            raise EOFError
        if not line.endswith("\r\n") or not (found := re.fullmatch(pattern, line[:-2])):
            raise ValueError(repr(line))
        return found
