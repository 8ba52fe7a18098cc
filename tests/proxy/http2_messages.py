"""RFC 9113, sections 8 to 10: messages, their translation from and to HTTP/1.1, TLS, and the guards against floods."""

from __future__ import annotations

import contextlib
import socket
import ssl
import subprocess
import warnings
from collections.abc import Callable

from rig import HOST

from .http2_roles import ALL, CLIENTS, PATIENCE_S, TARGETS, Client, End, Target, rule
from .http2_wire import (
    CANCEL, CONNECTION_FIELDS, CONTINUATION, DATA, END_HEADERS, END_STREAM, HEADERS, NO_ERROR, PREFACE, REFUSED_STREAM, RST_STREAM, WHOLE, Fields,
    block, frame, settings, word,
)

TLS = ("tls",)


def malformed(title: str, change: Callable[[Fields], Fields], ends: tuple[str, ...] = ALL) -> None:
    @rule(f"{title} is malformed", ends)
    def _(end: End) -> None:
        stream, head = end.fresh()
        end.send(frame(HEADERS, WHOLE, stream, block(change(head))))
        end.expect_malformed(stream)


def malformed_field(title: str, name: str, value: str, ends: tuple[str, ...] = ALL) -> None:
    malformed(title, lambda head: [*head, (name, value)], ends)


def malformed_value(title: str, name: str, value: str | None, ends: tuple[str, ...] = CLIENTS) -> None:
    malformed(title, lambda head: [(each, value if each == name else old) for each, old in head if each != name or value is not None], ends)


def malformed_rest(title: str, rest: Callable[[int], bytes], *fields: tuple[str, str], ends: tuple[str, ...] = ALL) -> None:
    @rule(f"{title} is malformed", ends)
    def _(end: End) -> None:
        stream = end.open(*fields)
        end.send(rest(stream))
        end.expect_malformed(stream)


def trailers(payload: bytes, flags: int = WHOLE) -> Callable[[int], bytes]:
    return lambda stream: frame(DATA, 0, stream, b"ab") + frame(HEADERS, flags, stream, payload)


@rule("8.1 a message may have trailers")
def _(end: End) -> None:
    stream = end.open(("trailer", "x-sum"))
    end.send(trailers(block([("x-sum", "1")]))(stream))
    message = end.arrived(stream)
    assert (message.body, message.trailers) == (b"ab", [("x-sum", "1")])


@rule("8.1 a GET that ends with an empty DATA frame is forwarded without a body, and another keeps its body", CLIENTS)
def _(end: Client) -> None:
    for body, framing in ((b"", []), (b"ab", ["chunked"])):
        stream, head = end.fresh("GET")
        end.send(frame(HEADERS, END_HEADERS, stream, block(head)), frame(DATA, END_STREAM, stream, body))
        request = end.arrived(stream)
        assert (request.body, request.values("transfer-encoding")) == (body, framing)


@rule("8.1, 8.1.1 the response to HEAD has a length and no content", CLIENTS)
def _(end: Client) -> None:
    response = end.outcome(end.request("HEAD", "/bytes/7"))
    assert (response.head["content-length"], response.body, response.ended) == ("7", b"", True)


@rule("8.1 interim responses may precede the final one", TARGETS)
def _(end: Target) -> None:
    stream, head = end.fresh()
    end.send(frame(HEADERS, END_HEADERS, stream, block([(":status", "103")])) * 2, frame(HEADERS, WHOLE, stream, block(head)))
    end.arrived(stream)


@rule("8.1 RST_STREAM with NO_ERROR after a whole response does not discard it", TARGETS)
def _(end: Target) -> None:
    stream = end.next_request(lambda: end.front.request("POST", flags=END_HEADERS))
    end.send(frame(HEADERS, END_HEADERS, stream, b"\x88"), frame(DATA, END_STREAM, stream, b"ab"), frame(RST_STREAM, 0, stream, word(NO_ERROR)))
    assert end.arrived(stream).body == b"ab"


@rule("8.1 RST_STREAM with NO_ERROR within a response does not complete it", TARGETS)
def _(end: Target) -> None:
    stream = end.open()
    end.send(frame(DATA, 0, stream, b"ab"))
    end.front.until("the first part", lambda: end.front.streams[end.fronts[stream]].body)
    end.send(frame(RST_STREAM, 0, stream, word(NO_ERROR)))
    end.expect_lost(stream)


@rule("8.1 RST_STREAM with NO_ERROR within a request does not complete it", TARGETS)
def _(end: Target) -> None:
    stream = end.next_request(lambda: end.front.request("POST", flags=END_HEADERS))
    end.front.send(frame(RST_STREAM, 0, end.fronts[stream], word(NO_ERROR)))
    assert not end.outcome(stream).ended


for name, coded in {"literal": block([(":path", "/")]), "indexed": b"\x84", "Huffman-coded": b"\0\x84\xb9\x58\xd3\x3f\x01/"}.items():
    malformed_rest(f"8.1, 8.3 a request with a pseudo-header field in its trailers, {name},", trailers(coded), ends=CLIENTS)


@rule("8.1, 8.3 a request with a pseudo-header field in its trailers, from the dynamic table, is malformed", ("clear",))
def _(end: Client) -> None:
    stream, head = end.fresh()
    end.send(frame(HEADERS, END_HEADERS, stream, block(head[:1], b"\x40") + block(head[1:])), trailers(b"\xbe")(stream))
    end.expect_malformed(stream)


malformed_rest("8.1 a second head without END_STREAM", trailers(block([("x-a", "1")]), END_HEADERS))
malformed_value("8.1 an interim response that ends its stream", ":status", "103", TARGETS)
malformed_rest("8.1.1 more content than its length", lambda s: frame(DATA, END_STREAM, s, b"abc"), ("content-length", "2"))
malformed_rest("8.1.1 more content in two frames", lambda s: frame(DATA, 0, s, b"a") + frame(DATA, 1, s, b"bc"), ("content-length", "2"))
malformed_rest("8.1.1 less content than its length", lambda s: frame(DATA, END_STREAM, s, b"a"), ("content-length", "2"))
malformed_rest("8.1.1 less content before trailers", trailers(block([("x-a", "1")])), ("content-length", "3"))
malformed_field("8.1.1 a length without content", "content-length", "2")


@rule("8.1.1 more content than its length is a stream error also if the target has answered already", CLIENTS)
def _(end: Client) -> None:
    def reset() -> int | None:
        stream = end.request("POST", "/early", ("content-length", "2"), flags=END_HEADERS)
        assert end.outcome(stream).body == b"early"
        end.send(frame(DATA, END_STREAM, stream, b"abc"))
        end.expect_stream_error(stream, NO_ERROR)
        return end.streams[stream].reset

    # The proxy waits a second for the rest, and then resets with NO_ERROR. A busy machine may miss that second.
    assert any(reset() != NO_ERROR for _ in range(10))


for letter in "\0\t\n\r A:\x7f\xe4":
    malformed_field(f"8.2.1, 10.3 a name with {letter!a}", f"x{letter}a", "1")
malformed_field("8.2.1 an empty name", "", "1")
for text in ("a\0b", "a\nb", "a\rb", " a", "a ", "\ta", "a\t"):
    malformed_field(f"8.2.1, 10.3 the value {text!a}", "x-a", text)
for text in ("a\r\nb", " a"):
    malformed_rest(f"8.2.1 the value {text!a} in trailers", trailers(block([("x-a", text)])))
for name in CONNECTION_FIELDS:
    malformed_field(f"8.2.2 the field {name}", name, "chunked")
malformed_field("8.2.2 TE other than trailers", "te", "trailers, gzip")


@rule("8.2.2 TE with trailers is accepted", CLIENTS)
def _(end: Client) -> None:
    end.works(block([("te", "trailers")]))


@rule("8.2, 8.2.2, 10.3 a response from HTTP/1.1 gets lowercase names, and loses the fields of its connection", CLIENTS)
def _(end: Client) -> None:
    raw = b"HTTP/1.1 200 OK\r\nX-Big: 1\r\nConnection: close\r\nKeep-Alive: 1\r\nProxy-Connection: a\r\nUpgrade: b\r\n"
    response = end.outcome(end.request("GET", "/raw/" + (raw + b"Transfer-Encoding: chunked\r\n\r\n1\r\na\r\n0\r\n\r\n").hex()))
    assert (response.head["x-big"], response.body) == ("1", b"a")


def translated(end: Target, request: bytes) -> dict[str, str]:
    """The head that the target gets for a request in HTTP/1.1."""
    with socket.create_connection((HOST, end.port), PATIENCE_S) as client:
        return end.streams[end.next_request(lambda: client.sendall(request))].head


@rule("8.2, 8.2.2, 8.3.1, 10.3 a request from HTTP/1.1 gets lowercase names and :authority, and loses the fields of its connection", TARGETS)
def _(end: Target) -> None:
    head = translated(end, b"GET /a?b HTTP/1.1\r\nHost: a.test\r\nX-Big: 1\r\nConnection: x-hop, te\r\nX-Hop: 1\r\nKeep-Alive: 1\r\nTE: gzip\r\n\r\n")
    assert (head[":authority"], head[":path"], head["x-big"], head.get("x-hop")) == ("a.test", "/a?b", "1", None)


@rule("8.3.1 :authority comes from an absolute target, and a missing path becomes /", TARGETS)
def _(end: Target) -> None:
    head = translated(end, b"GET http://a.test HTTP/1.1\r\nHost: a.test\r\n\r\n")
    assert (head[":authority"], head[":path"]) == ("a.test", "/")


@rule("8.3.1 OPTIONS for the whole server has the path *", TARGETS)
def _(end: Target) -> None:
    assert translated(end, b"OPTIONS * HTTP/1.1\r\nHost: a.test\r\n\r\n")[":path"] == "*"


@rule("8.3.1 a request without an authority gets no :authority", TARGETS)
def _(end: Target) -> None:
    assert ":authority" not in translated(end, b"GET / HTTP/1.0\r\n\r\n")


@rule("8.3.1 :authority is forwarded", TARGETS)
def _(end: Target) -> None:
    assert end.streams[end.newest].head[":authority"] == "localhost"


@rule("8.2.3 cookies are joined for HTTP/1.1", CLIENTS)
def _(end: Client) -> None:
    assert end.works(block([("cookie", "a=1"), ("x-a", "1"), ("cookie", "b=2")])).values("cookie") == ["a=1; b=2"]


malformed("8.3 an undefined pseudo-header field", lambda head: [(":other", "1"), *head])
malformed("8.3 a request with :status", lambda head: [(":status", "200"), *head], CLIENTS)
malformed("8.3 a response with :path", lambda head: [(":path", "/"), *head], TARGETS)
malformed_rest("8.1, 8.3 a response with :status in its trailers", trailers(b"\x88"), ends=TARGETS)
malformed("5.5, 8.3 :protocol, which was not negotiated,", lambda head: [(":protocol", "websocket"), *head], CLIENTS)
malformed("8.3 a pseudo-header field after a regular one", lambda head: [head[-1], *head[:-1]])
for name in (":method", ":scheme", ":authority", ":path", ":status"):
    ends = TARGETS if name == ":status" else CLIENTS
    malformed(f"8.3 {name} twice", lambda head, name=name: [(name, dict(head)[name]), *head], ends)
    if name != ":authority":
        malformed_value(f"8.3.1, 8.3.2 a message without {name}", name, None, ends)
malformed("8.3.1 a request with Host, but without :path", lambda head: [*head[:2], head[4], ("host", "localhost")], CLIENTS)
for name, texts in {
    ":path": ("", "a", "*", "?a", "/a b", "/a\r\nb", "http://a.test/"),
    ":method": ("", "GET /a"),
    ":scheme": ("", "http://a.test/?"),
    ":authority": ("user@localhost", "localhost/a", "local host"),
}.items():
    for text in texts:
        malformed_value(f"8.3.1, 10.3 {name} {text!a}", name, text)
malformed_value("8.3.2 a status of four digits", ":status", "2000", TARGETS)


@rule("8.3.1 Host is made from :authority", CLIENTS)
def _(end: Client) -> None:
    assert end.works().values("host") == ["localhost"]


@rule("8.3.1 a Host that differs from :authority does not reach the target", CLIENTS)
def _(end: Client) -> None:
    stream = end.request("GET", "/", ("host", "other.test"))
    end.outcome(stream)
    assert all(each.values("host") == ["localhost"] for each in end.recorded(stream))


@rule("8.3.1 Host and :authority are normalized before they are compared", CLIENTS)
def _(end: Client) -> None:
    assert end.works(block([("host", "LocalHost:443" if end.tls else "LocalHost:80")])).values("host") == ["localhost"]


malformed_value("8.5 CONNECT with :scheme and :path", ":method", "CONNECT")
malformed("8.5 CONNECT without :authority", lambda head: [(":method", "CONNECT"), head[-1]], CLIENTS)


@rule("8.7 a request that the target has seen is not called refused", TARGETS)
def _(end: Target) -> None:
    stream = end.open()
    response = end.front.streams[end.fronts[stream]]
    end.front.until("the head", lambda: response.head)
    end.send(frame(RST_STREAM, 0, stream, word(REFUSED_STREAM)))
    assert end.front.outcome(end.fronts[stream]).reset not in (None, NO_ERROR, REFUSED_STREAM)


def tls_client(end: Client, protocols: list[str], version: ssl.TLSVersion = ssl.TLSVersion.TLSv1_3, ciphers: str = "DEFAULT") -> Client:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # about TLS 1.1
        context.minimum_version = context.maximum_version = version
    context.options &= ~ssl.OP_NO_COMPRESSION
    context.set_ciphers(ciphers)
    context.set_ecdh_curve("prime256v1")
    context.set_alpn_protocols(protocols)
    return Client(end.port, end.origin, context)


@rule("3.2 ALPN chooses h2, and never h2c", TLS)
def _(end: Client) -> None:
    with contextlib.closing(tls_client(end, ["h2c", "h2"])) as client:
        assert client.socket.selected_alpn_protocol() == "h2"


@rule("3.2, 3.3, 9.2 as a client, the proxy sends the server's name, offers h2 and not h2c, and then sends its preface", ("tls target",))
def _(end: Target) -> None:
    assert (end.socket.indicated_name, end.socket.selected_alpn_protocol()) == ("localhost", "h2")
    end.works()


@rule("3.3 over TLS, the preface without ALPN does not start HTTP/2", TLS)
def _(end: Client) -> None:
    with contextlib.closing(tls_client(end, ["http/1.1"])) as client:
        client.send(PREFACE, settings())
        assert client.take(5) in (b"", b"HTTP/")


@rule("9.2 TLS 1.1 is refused", TLS)
def _(end: Client) -> None:
    try:
        tls_client(end, ["h2"], ssl.TLSVersion.TLSv1_1, "DEFAULT:@SECLEVEL=0").close()
    except ssl.SSLError as error:
        assert "ALERT" in error.reason or "EOF" in error.reason, error
    else:
        raise AssertionError("the handshake succeeded")


@rule("9.2, 9.2.1, 9.2.2 TLS 1.2 works with SNI, the mandatory cipher suite and P-256, and does not compress", TLS)
def _(end: Client) -> None:
    with contextlib.closing(tls_client(end, ["h2"], ssl.TLSVersion.TLSv1_2, "ECDHE-RSA-AES128-GCM-SHA256")) as client:
        client.greet()
        client.works()
        assert client.socket.compression() is None


@rule("9.2.1 TLS 1.2 does not renegotiate", TLS)
def _(end: Client) -> None:
    command = ["openssl", "s_client", "-tls1_2", "-alpn", "h2", "-connect", f"{HOST}:{end.port}"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE) as client:
        try:
            client.stdin.write(b"R\n")
            client.stdin.flush()
            client.wait(PATIENCE_S)
        finally:
            client.kill()
        assert b"RENEGOTIATING" in client.stderr.read() and client.returncode


@rule("9.2.3 no certificate is requested after the handshake", TLS)
def _(end: Client) -> None:
    """The client has not offered it, so OpenSSL would end the connection."""
    assert end.socket.version() == "TLSv1.3"
    end.works()
    end.ping()


def cancel(end: Client) -> bytes:
    stream, head = end.fresh("GET")
    return frame(HEADERS, WHOLE, stream, block(head)) + frame(RST_STREAM, 0, stream, word(CANCEL))


def ends_only_this_connection(end: Client) -> None:
    end.until("the close", lambda: end.is_closed)
    with contextlib.closing(Client(end.port, end.origin, end.tls)) as other:
        other.greet()
        other.works()


@rule("10.5 rapid reset ends the connection", CLIENTS)
def _(end: Client) -> None:
    end.send(*(cancel(end) for _ in range(3000)))
    ends_only_this_connection(end)


@rule("10.5 rapid reset ends the connection also in small batches", ("clear",))
def _(end: Client) -> None:
    with contextlib.suppress(AssertionError):
        for _ in range(1000):
            end.send(*(cancel(end) for _ in range(10)))
            end.ping()
    ends_only_this_connection(end)


@rule("10.5 a client may cancel a hundred requests at once", CLIENTS)
def _(end: Client) -> None:
    end.send(*(cancel(end) for _ in range(100)))
    end.ping()
    end.works()


for name, filling in {"empty": b"", "full": block([("x-a", "a" * 8000)])}.items():

    @rule(f"10.5 endless {name} CONTINUATION frames end the connection", CLIENTS)
    def _(end: Client, filling: bytes = filling) -> None:
        end.send(frame(CONTINUATION, 0, end.request(flags=0), filling) * 500)
        ends_only_this_connection(end)


@rule("10.5.1 a small block that decodes to a huge one is refused", CLIENTS)
def _(end: Client) -> None:
    stream, head = end.fresh()
    end.send(frame(HEADERS, WHOLE, stream, block(head) + block([("x-a", "a" * 4000)], b"\x40") + b"\xbe" * 4000))
    assert end.outcome(stream).head.get(":status") != "200" and not end.recorded(stream)
