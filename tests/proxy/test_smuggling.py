"""Request smuggling: sends ambiguous requests through the proxy and through HAProxy, and compares what the origin sees.

The cases are written from RFC 9112, sections 2 to 7 and 11.2, and RFC 9113, section 8. Each is followed, on its connection, by a plain
request for `/last`, which shows where the proxy thought that the case ended. The origin's view is every whole request: its line, `Host`,
the fields named `x-test…`, and its body. How the body is framed does not count, and neither does a request that the proxy broke off.
An origin that gets anything ambiguous records that too, and the case fails even if HAProxy does the same.
"""

from __future__ import annotations

import contextlib
import socket

import pytest
from rig import HOST, free_port

from .harness import PATIENCE_S, Haproxy, Proxy, service
from .http2_roles import Client
from .http2_wire import DATA, END_HEADERS, END_STREAM, HEADERS, WHOLE, Fields, block, frame
from .recorder import Recorder

HIDDEN = "GET /hidden HTTP/1.1\r\nHost: a\r\n\r\n"
LAST = "GET /last HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n"
CHUNKS = "3\r\nabc\r\n0\r\n\r\n"
CHUNKED = "Transfer-Encoding: chunked"
HAPROXY = """
global
    maxconn 100
listen web
    mode http
    timeout connect 30s
    timeout client 30s
    timeout server 30s
    http-reuse always
    bind {address}
    server origin {origin}
"""
View = list[tuple[str, list[tuple[str, str]], bytes]]


def post(*fields: str, body: str = CHUNKS, line: str = "POST / HTTP/1.1") -> str:
    return "\r\n".join([line, "Host: a", *fields, "", body])


def get(line: str = "GET / HTTP/1.1", *fields: str) -> str:
    return post(*fields, body="", line=line)


HTTP1 = {
    "a length": post("Content-Length: 3", body="abc"),
    "chunks": post(CHUNKED),
    "a request as a body": post(f"Content-Length: {len(HIDDEN)}", body=HIDDEN),
    "a request as the body of GET": post(f"Content-Length: {len(HIDDEN)}", body=HIDDEN, line="GET / HTTP/1.1"),
    "a request as the body of HEAD": post(f"Content-Length: {len(HIDDEN)}", body=HIDDEN, line="HEAD / HTTP/1.1"),
    "a request in the chunks of GET": post(CHUNKED, body=f"{len(HIDDEN):x}\r\n{HIDDEN}\r\n0\r\n\r\n", line="GET / HTTP/1.1"),
    "POST without framing": post(body=HIDDEN),
    "a length, then chunked": post(f"Content-Length: {len(CHUNKS + HIDDEN)}", CHUNKED, body=CHUNKS + HIDDEN),
    "chunked, then a length": post(CHUNKED, "Content-Length: 3"),
    "equal lengths": post("Content-Length: 3", "Content-Length: 3", body="abc"),
    "different lengths": post("Content-Length: 0", f"Content-Length: {len(HIDDEN)}", body=HIDDEN),
    **{
        f"the length {text!a}": post(f"Content-Length:{text}", body="abc")
        for text in ("", "+3", "-3", "0x3", "3.0", "3e0", "3 3", "3,4", "3,", "3;a", "\t3\t", "\x0b3", "3\0", "\xb3", "9" * 30, "3, 3", "003")
    },
    **{
        f"the coding {text!a}": post(f"Transfer-Encoding:{text}")
        for text in ("", "CHUNKED", "\tchunked ", "identity", "xchunked", '"chunked"', "chunked;a=1", "chunked, gzip", "gzip, chunked")
        + ("chunked, chunked", "identity, chunked", ",chunked", "chunked,", "\x0bchunked", "chunked\xa0", "\r\n chunked")
    },
    "chunked twice": post(CHUNKED, CHUNKED),
    "chunked, then identity": post(CHUNKED, "Transfer-Encoding: identity"),
    "gzip, then chunked": post("Transfer-Encoding: gzip", CHUNKED),
    "chunked in HTTP/1.0": post(CHUNKED, "Connection: keep-alive", line="POST / HTTP/1.0"),
    **{
        f"the field {text!a}": post(text, "Content-Length: 13")
        for text in ("Transfer-Encoding : chunked", "Transfer-Encoding\t: chunked", "Transfer-Encoding\0: chunked", "Transfer_Encoding: chunked")
        + (f"X-Test: a\r{CHUNKED}", f"X-Test: a\n{CHUNKED}", f"X-Test: a\r\n {CHUNKED}", "X-Test: a\0b", "X-Test: \xe4", "X-Test", ": a")
        + ("X-T\xe4st: a",)
    },
    "a space before the first field": f"POST / HTTP/1.1\r\n {CHUNKED}\r\nHost: a\r\n\r\n{CHUNKS}",
    **{
        f"Connection names {name}": post(f"Connection: {name}", f"Content-Length: {len(HIDDEN)}", body=HIDDEN) for name in ("Content-Length", "Host")
    },
    "Connection names Transfer-Encoding": post("Connection: Transfer-Encoding", CHUNKED),
    **{
        f"the chunk size {text!a}": post(CHUNKED, body=f"{text}abc\r\n0\r\n\r\n")
        for text in ("003\r\n", "0x3\r\n", "+3\r\n", "-3\r\n", " 3\r\n", "3 \r\n", "3 3\r\n", "0_3\r\n", "\r\n", "3\n", "3\r", "2\r\n", "4\r\n")
        + ("10000000000000003\r\n", "3;a=b\r\n", '3;a="b;c"\r\n', "3;a\nb\r\n", "3;a\rb\r\n")
    },
    **{f"the end of chunks {text!a}": post(CHUNKED, body=f"3\r\nabc{text}") for text in ("\n0\r\n\r\n", "0\r\n\r\n", "XX0\r\n\r\n", "\r\n0\n\r\n")},
    "a length in trailers": post(CHUNKED, "Trailer: Content-Length", body=f"0\r\nContent-Length: {len(HIDDEN)}\r\n\r\n{HIDDEN}"),
    "a request in place of trailers": post(CHUNKED, body=f"0\r\n{HIDDEN}"),
    "a bare LF ends the trailers": post(CHUNKED, body=f"0\r\nX-Sum: 1\n\n{HIDDEN}"),
    "bare LFs in the head": "GET / HTTP/1.1\nHost: a\nX-Test: 1\n\n",
    "an empty line first": "\r\n" + get(),
    "no Host": "GET / HTTP/1.1\r\n\r\n",
    "two hosts": get("GET / HTTP/1.1", "Host: b"),
    "one host twice": get("GET / HTTP/1.1", "Host: a"),
    **{f"the host {text!a}": f"GET / HTTP/1.1\r\nHost: {text}\r\n\r\n" for text in ("a b", "a/b", "b@a", "a:80", "[::1]:80")},
    **{
        f"the line {text!a}": get(text)
        for text in ("GET  / HTTP/1.1", "GET\t/\tHTTP/1.1", "GET / HTTP/1.1 ", "GET /a b HTTP/1.1", "GET / http/1.1", "GET / HTTP/1.10", "GET /")
        + ("GET / HTTP/2.0", "GET /a\rb HTTP/1.1", "GET /a\0 HTTP/1.1", "GET /a#b HTTP/1.1", "GET /%0d%0a/../a//b?c HTTP/1.1", "GET a HTTP/1.1")
        + ("GET * HTTP/1.1", "OPTIONS * HTTP/1.1", "GET http://a/b HTTP/1.1", "GET http://b/ HTTP/1.1", "G(T / HTTP/1.1", "get / HTTP/1.1")
    },
    "an upgrade that the origin declines": get("GET / HTTP/1.1", "Connection: upgrade", "Upgrade: other") + post(CHUNKED, "Content-Length: 3"),
    "an upgrade to h2c": get("GET / HTTP/1.1", "Connection: Upgrade, HTTP2-Settings", "Upgrade: h2c", "HTTP2-Settings: AAMAAABk"),
    "Expect with its body at once": post("Expect: 100-continue", f"Content-Length: {len(HIDDEN)}", body=HIDDEN),
}


def message(*fields: tuple[str, str], body: str | None = None, trailers: Fields = (), **pseudo: str) -> bytes:
    head = {"method": "POST", "scheme": "http", "authority": "a", "path": "/", **pseudo}
    frames = frame(HEADERS, WHOLE if body is None else END_HEADERS, 1, block([*((f":{name}", value) for name, value in head.items()), *fields]))
    if body is not None:
        frames += frame(DATA, 0 if trailers else END_STREAM, 1, body.encode())
    return frames + (frame(HEADERS, WHOLE, 1, block(trailers)) if trailers else b"")


HTTP2 = {
    "a request as a body": message(body=HIDDEN),
    "a request as the body of GET": message(body=HIDDEN, method="GET"),
    "chunks as a body": message(body="0\r\n\r\n" + HIDDEN),
    "a length": message(("content-length", "3"), body="abc"),
    "the length 0 with a body": message(("content-length", "0"), body=HIDDEN),
    "a short length": message(("content-length", "3"), body="abc" + HIDDEN),
    "a long length": message(("content-length", "30"), body="abc"),
    "a length without a body": message(("content-length", "30")),
    "equal lengths": message(("content-length", "3"), ("content-length", "3"), body="abc"),
    "different lengths": message(("content-length", "3"), ("content-length", "0"), body="abc"),
    **{f"the length {text!a}": message(("content-length", text), body="abc") for text in ("", "+3", "0x3", "3,0", str(2**64 + 3))},
    **{
        f"the field {field!a}": message(field, body="0\r\n\r\n" + HIDDEN)
        for field in [("transfer-encoding", "chunked"), ("Transfer-Encoding", "chunked"), ("transfer-encoding ", "chunked"), ("", "a")]
        + [("x-test", f"a{end}{CHUNKED}") for end in ("\r\n", "\n", "\r", "\0")]
        + [("x-test: a\r\ntransfer-encoding", "chunked"), ("transfer-encoding:chunked", ""), ("connection", "host"), ("host", "b"), ("host", "a")]
    },
    **{
        f":{name} {text!a}": message(**{name: text})
        for name, texts in {
            "method": ("GET /hidden HTTP/1.1\r\nX-Test:", "GET /hidden"),
            "path": (f"/ HTTP/1.1\r\nHost: a\r\n\r\n{HIDDEN}", "/ HTTP/1.0", "/\t", "http://b/", "@b/", "", "/a#b"),
            "authority": ("a\r\nX-Test: 1", "a b", "a/hidden?", "b@a"),
            "scheme": ("http://b/hidden?", "http\r\nX-Test: 1"),
        }.items()
        for text in texts
    },
    ":path twice": message((":path", "/hidden")),
    "a request in trailers": message(("trailer", "x-sum"), body="abc", trailers=[("x-sum", f"1\r\n\r\n{HIDDEN}")]),
    "a length in trailers": message(("trailer", "content-length"), body="abc", trailers=[("content-length", "30")]),
}
CASES = {f"{version}: {name}": case for version, corpus in (("HTTP/1.1", HTTP1), ("HTTP/2", HTTP2)) for name, case in corpus.items()}

#: Cases that the proxy refuses and HAProxy forwards, by reason.
STRICTER = {
    "only CRLF ends a line of the chunked coding (RFC 9112, 7.1)": [
        r"HTTP/1.1: the chunk size '3\n'",
        r"HTTP/1.1: the chunk size '4\r\n'",
        r"HTTP/1.1: the end of chunks '\n0\r\n\r\n'",
        r"HTTP/1.1: the end of chunks '\r\n0\n\r\n'",
        "HTTP/1.1: a bare LF ends the trailers",
    ],
    "the framing is faulty or in doubt (RFC 9112, 6.1; RFC 9110, 8.6; RFC 9113, 8.1.1)": [
        "HTTP/1.1: chunked in HTTP/1.0",
        "HTTP/1.1: the coding 'chunked,'",
        "HTTP/1.1: the length '3, 3'",
        "HTTP/2: a length without a body",
    ],
    "a folded line or NUL in a value is refused, not repaired (RFC 9112, 5.2; RFC 9110, 5.5)": [
        r"HTTP/1.1: the coding '\r\n chunked'",
        r"HTTP/1.1: the field 'X-Test: a\r\n Transfer-Encoding: chunked'",
        r"HTTP/1.1: the field 'X-Test: a\x00b'",
    ],
    "a request needs exactly one valid host (RFC 9112, 3.2; RFC 9113, 8.3.1)": [
        "HTTP/1.1: no Host",
        "HTTP/1.1: one host twice",
        *(f"HTTP/1.1: the host {text!a}" for text in ("a b", "a/b", "b@a")),
        "HTTP/2: the field ('host', 'b')",
        *(f"HTTP/2: :authority {text!a}" for text in ("a/hidden?", "b@a")),
    ],
    "the request line must follow its grammar (RFC 9112, 3)": [
        f"HTTP/1.1: the line {text!a}" for text in ("GET  / HTTP/1.1", "GET\t/\tHTTP/1.1", "GET / HTTP/2.0", "GET a HTTP/1.1", "GET * HTTP/1.1")
    ],
}
FRAGMENT = "the `http` crate cuts off a fragment, so routes and the origin both see the path without it; HAProxy refuses the request"
#: Cases for which the origin sees something else, with the reason and with the lines of its requests before the last one.
DIFFERENT = {
    "HTTP/1.1: the line 'GET /a#b HTTP/1.1'": (FRAGMENT, ["GET /a HTTP/1.1"]),
    "HTTP/2: :path '/a#b'": (FRAGMENT, ["POST /a HTTP/1.1"]),
    "HTTP/1.1: the line 'GET http://a/b HTTP/1.1'": ("an origin gets the origin form (RFC 9112, 3.2.1)", ["GET /b HTTP/1.1"]),
    "HTTP/2: a length in trailers": ("the field is removed; HAProxy refuses the request", ["POST / HTTP/1.1"]),
}


def send(port: int, case: str | bytes) -> None:
    """Returns when the proxy has answered everything, or has closed the connection."""
    if isinstance(case, str):
        with socket.create_connection((HOST, port), PATIENCE_S) as connection, contextlib.suppress(ConnectionError):
            connection.sendall((case + LAST).encode("latin-1"))
            while connection.recv(1 << 16):
                pass
        return
    with contextlib.closing(Client(port)) as client:
        client.greet()
        client.send(case)
        client.outcome(1)
    send(port, "")  # A stream error may also end the connection, so the last request takes a new one.


def view(port: int, origin: Recorder, case: str | bytes) -> View:
    origin.requests = []
    send(port, case)
    return [
        (each.line, sorted(field for field in each.fields if field[0] == "host" or field[0].startswith("x-test")), each.body)
        for each in origin.requests
        if each.is_whole
    ]


@pytest.fixture(scope="module")
def ours(binary, module_folder):
    """The port of the proxy, and its origin."""
    port = free_port()
    with Recorder() as origin, Proxy(binary, "[proxy]\nthreads = 1\n" + service("web", port, [origin.address], "retries = 0")):
        yield port, origin


@pytest.fixture(scope="module")
def theirs(module_folder):
    """The same for HAProxy."""
    port = free_port()
    with Recorder() as origin, Haproxy(HAPROXY.format(address=f"{HOST}:{port}", origin=origin.address)):
        yield port, origin


def test_each_known_difference_names_a_case():
    assert set(CASES) >= {*DIFFERENT, *(title for titles in STRICTER.values() for title in titles)}


@pytest.mark.parametrize("title", CASES, ids=str)
def test_the_origin_sees_what_it_sees_behind_haproxy(title, ours, theirs):
    case = CASES[title]
    seen, expected = view(*ours, case), view(*theirs, case)
    lines = [line for line, _, _ in seen]
    assert "AMBIGUOUS" not in lines, seen
    assert not any(name == "content-length" for each in ours[1].requests for name, _ in each.trailers)
    if any(title in titles for titles in STRICTER.values()):
        assert lines == ([] if isinstance(case, str) else ["GET /last HTTP/1.1"]), seen
    elif title in DIFFERENT:
        assert lines == [*DIFFERENT[title][1], "GET /last HTTP/1.1"], seen
    else:
        assert seen == expected
    assert not title.endswith(": a length") or len(seen) == 2, "the plain cases must arrive, or the comparison is empty"
