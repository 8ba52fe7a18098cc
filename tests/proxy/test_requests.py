"""Ordinary requests at the edges of HTTP: unusual URIs, large uploads, targets that close, upgrades with a body, half-closed clients."""

from __future__ import annotations

import concurrent.futures
import contextlib
import os
import socket
import ssl
import threading
import time

import h2.events
import hpack
import pytest
from rig import HOST, free_port
from rig.pki import Authority

from .harness import PATIENCE_S, Nginx, Origin, Proxy, Response, fetch, service
from .http2_roles import Client
from .http2_wire import DATA, END_HEADERS, GOAWAY, HEADERS, INITIAL_WINDOW, MAX_FRAME, WHOLE, block, frame, word
from .stage import GET, OK, Http2, Peer, RawTarget, Stage, fields

POST = b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\nhi"
HTTP2 = 'target_protocol = "http2"\n'
#: nginx and HAProxy pass each of them on.
URIS = [
    b'/query?q=up{job="node"}', b"/items?filter=price>5&a<b", b"/<a>/`b`/%3C?%22\"`|^\\[]", "/é?ü=\"€\"".encode(), b"/caf\xe9?q=\xff", b"/<",
    b"/long?" + b'"a' * 3000,
]


@pytest.fixture
def stage(request, binary):
    mark = request.node.get_closest_marker("service")
    with contextlib.ExitStack() as stack:
        yield Stage(stack, binary, mark.args[0] if mark else "")


def get(uri: bytes) -> bytes:
    return GET.replace(b"/", uri, 1)


def answer(target: Peer) -> bytes:
    """Answers a request without a body, and gives its URI."""
    uri = target.read().split(b" ")[1]
    target.send(OK)
    return uri


# -- URIs -----------------------------------------------------------------------------------------------------------------


def test_an_unusual_uri_reaches_the_target_unchanged_however_it_arrives(stage):
    client, target = stage.pooled()
    client.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    for uri in URIS:
        client.send(get(uri))
        assert (answer(target), client.status()) == (uri, 200)
    client.send(b"".join(map(get, URIS)))
    assert [(answer(target), client.status()) for _ in URIS] == [(uri, 200) for uri in URIS]
    for byte in b"\r\n" + get(URIS[2]):
        client.send(bytes([byte]))
        time.sleep(0.002)
    assert (answer(target), client.status()) == (URIS[2], 200)
    client.send(get(b'http://a/<?"#b'))
    assert (answer(target), client.status()) == (b'/<?"', 200)
    assert stage.lines(4)[3]["path"] == "/%3Ca%3E/%60b%60/%3C"


def test_a_body_that_looks_like_a_request_stays_as_it_is(stage):
    body = get(b'/<?"')
    sized = b"POST /< HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n" % len(body) + body
    chunked = b"POST /< HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n%x\r\n" % len(body) + body + b"\r\n0\r\n\r\n"
    with Origin() as origin:
        stage.proxy.reconfigure(service("web", stage.port, [origin.address]))
        client = stage.client(sized + chunked + get(b"/>"))
        assert [client.status() for _ in range(3)] == [200] * 3
        assert [(request.path, request.body) for request in origin.requests] == [("/<", body), ("/<", body), ("/>", b"")]


def test_an_unusual_uri_does_not_excuse_a_space_or_a_control_character(stage):
    for uri in (b'/?" a', b'/?"\ta', b'/?"\ra', b'/?"\x00', b'/?"\x7f', b'http://a"b/', b'"'):
        assert stage.client(get(uri)).status() == 400, uri
    client = Client(stage.port)
    client.greet()
    for path in ('/?" HTTP/1.1\r\nHost: a\r\n\r\nGET /', '/?" a', "?1", '?"'):
        assert client.outcome(client.request("GET", path)).reset is not None, path


@pytest.mark.parametrize("huffman", [False, True])
def test_an_unusual_path_passes_http2_also_from_the_dynamic_table(stage, huffman):
    client, encoder, target = Client(stage.port), hpack.Encoder(), None
    client.greet()
    many = [b'/%d?"' % number + b"a" * 200 for number in range(20)]  # they push each other out of the table
    for turn, uri in enumerate([*URIS[:-1], *URIS, *many, *reversed(many), b"/usual"]):
        stream = next(client.numbers)
        head = [(b":method", b"GET"), (b":scheme", b"http"), (b":path", uri), (b":authority", b"a"), (b"x-turn", b"%d" % (turn % 3))]
        whole = frame(HEADERS, WHOLE, stream, encoder.encode(head, huffman=huffman))
        for piece in (whole[: turn + 1], whole[turn + 1 :]):
            client.send(piece)
            time.sleep(0.002)
        target = target or stage.target()
        seen = target.read()
        assert seen.split(b" ")[1] == uri and b"x-turn: %d" % (turn % 3) in seen
        target.send(OK)
        assert client.outcome(stream).body == b"ok"


@pytest.mark.service(HTTP2)
def test_an_http2_target_gets_an_unusual_uri_encoded(stage):
    stage.client(get(b'/<{?q="a"'))
    assert (":path", "/%3C{?q=%22a%22") in Http2(stage.target(), is_client=False).next(h2.events.RequestReceived).headers


# -- uploads over HTTP/2 --------------------------------------------------------------------------------------------------


def fill(client: Client, sent: dict[int, int], stream: int, bytes_max: int = 1 << 30) -> int:
    """Sends all that the windows allow, and gives how much that was. `sent` has the bytes of each stream, and of all at 0."""
    room = min(client.theirs[INITIAL_WINDOW] + client.streams[stream].granted - sent.get(stream, 0), 65535 + client.streams[0].granted - sent[0])
    room = max(0, min(room, bytes_max))
    client.send(*(frame(DATA, 0, stream, bytes(min(client.theirs[MAX_FRAME], room - at))) for at in range(0, room, client.theirs[MAX_FRAME])))
    sent[stream], sent[0] = sent.get(stream, 0) + room, sent[0] + room
    return room


def upload(client: Client, sent: dict[int, int], stream: int, target: Peer, size: int) -> int:
    """Counts the round trips. Each ends when the target has all that was sent, so the count does not depend on speed."""
    left, trips = size, 0
    while left:
        room = fill(client, sent, stream, left)
        left, trips = left - room, trips + 1
        while len(target.input) < room:
            target.input += target.socket.recv(1 << 22)
        target.input = b""
        client.ping()
        client.ping()
        assert trips < 500, "the upload is stuck"
    return trips


def test_an_upload_needs_few_round_trips(stage):
    client, size = Client(stage.port), 16 << 20
    client.greet()
    stream, target = client.request("POST", "/", ("content-length", str(size + 1)), flags=END_HEADERS), stage.target()
    target.read()
    assert upload(client, {0: 0}, stream, target, size) < 20  # 256 with windows of 64 KiB


@pytest.mark.service('connections_max = 1\nqueue = { wait_max = "1m" }')
def test_queued_uploads_hold_a_bounded_amount_and_do_not_stop_one_with_a_large_window(stage):
    client, sent = Client(stage.port), {0: 0}
    client.greet()
    first, target = client.request("POST", "/", ("content-length", str(1 << 30)), flags=END_HEADERS), stage.target()
    target.read()
    upload(client, sent, first, target, 1 << 20)
    assert client.theirs[INITIAL_WINDOW] > 1 << 20
    queued = [client.request("POST", flags=END_HEADERS) for _ in range(100)]
    while sum(fill(client, sent, stream) for stream in queued):
        # The window shrinks in several steps if the requests arrive apart, and each step would allow another round.
        client.until("the smallest window", lambda: client.theirs[INITIAL_WINDOW] == 64 << 10)
        client.ping()
        client.ping()
    assert sent[0] - sent[first] < 17 << 20 and client.theirs[INITIAL_WINDOW] == 64 << 10
    upload(client, sent, first, target, 1 << 20)


# -- targets that close ---------------------------------------------------------------------------------------------------


@pytest.mark.service(HTTP2)
@pytest.mark.parametrize("size, piece", [(5 << 20, 1 << 20), (3000, 10)])
def test_an_upload_that_meets_goaway_is_sent_again_with_its_trailers(stage, size, piece):
    body = os.urandom(size)
    chunks = b"".join(b"%x\r\n%s\r\n" % (piece, body[at : at + piece]) for at in range(0, size, piece))
    client = stage.client()
    request = b"POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n" + chunks + b"0\r\nSum: 1\r\n\r\n"
    threading.Thread(target=client.send, args=[request], daemon=True).start()
    for is_refused in (True, False):
        target = RawTarget(stage, window=1 << 24)
        seen = target.outcome(1)
        assert seen.ended and seen.body == body and seen.blocks[1] == [("sum", "1")]
        target.send(frame(GOAWAY, 0, 0, word(0) + word(0)) if is_refused else frame(HEADERS, WHOLE, 1, block([(":status", "204")])))
    assert client.status() == 204


def test_no_post_fails_at_an_nginx_that_takes_fewer_requests_on_a_connection_than_arrive_at_once(binary):
    port, target = free_port(), free_port()
    with Origin() as origin, Nginx(f"server {{ listen {HOST}:{target} http2; keepalive_requests 3; location / {{ proxy_pass http://{origin.address}; }} }}"):
        with Proxy(binary, service("web", port, [f"{HOST}:{target}"], HTTP2 + "retries = 0"), "--threads", 1):
            with concurrent.futures.ThreadPoolExecutor(16) as clients:
                statuses = clients.map(lambda number: fetch(port, f"/{number}", "POST", body=bytes([10, 10, 200_000][number % 3])).status, range(96))
            assert set(statuses) == {200}
        assert sorted(int(request.path[1:]) for request in origin.requests) == list(range(96))


@pytest.mark.parametrize("announcement, pause_s", [(b"", 0.6), (b"Keep-Alive: max=9, Timeout=0\r\n", 0)])
def test_a_request_that_cannot_be_repeated_avoids_a_connection_that_may_be_closing(stage, announcement, pause_s):
    large_put = b"PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: 70000\r\n\r\n" + bytes(69_998) + b"hi"
    client, target = stage.begin()
    for request in (POST, large_put):
        target.send(OK.replace(b"OK\r\n", b"OK\r\n" + announcement))
        assert client.status() == 200
        time.sleep(pause_s)
        client.send(request)
        target = stage.target()
        target.read(b"\r\n\r\n")
        target.read(b"hi")


def test_a_close_teaches_the_proxy_more_than_an_announcement(stage):
    client, target = stage.pooled()
    client.send(GET)
    target.read()
    began = time.monotonic()
    target.socket.close()
    target = stage.target()
    target.read()
    learned_s = time.monotonic() - began
    target.send(stage.LASTING_OK)
    assert client.status() == 200
    time.sleep(0.3 + learned_s)
    client.send(POST)
    assert stage.target().read().startswith(b"POST")


# -- upgrades with a body -------------------------------------------------------------------------------------------------

UPGRADE = b"POST /exec HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n"
SWITCHING = b"HTTP/1.1 101 UPGRADED\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n"


@pytest.mark.parametrize("framing, body", [(b"Content-Length: 2", b"{}"), (b"Transfer-Encoding: chunked", b"2\r\n{}\r\n0\r\n\r\n")])
@pytest.mark.parametrize("switches_early", [False, True])
def test_a_tunnel_begins_behind_the_body_of_its_request(stage, framing, body, switches_early):
    client, target = stage.client(UPGRADE + framing + b"\r\n\r\n"), stage.target()
    assert {("connection", "upgrade"), ("upgrade", "tcp")} <= fields(target.read()).items()
    target.send(SWITCHING + b"first" if switches_early else b"")
    client.send(body + b"early")
    assert target.read(body) == body
    target.send(b"" if switches_early else SWITCHING + b"first")
    assert client.status() == 101 and client.read(b"first") == b"first"
    client.send(b" late").socket.shutdown(socket.SHUT_WR)
    assert target.rest() == b"early late"


def test_a_target_that_declines_an_upgrade_cannot_take_its_body_for_a_request(stage):
    for method, option in ((b"GET", "upgrade, close"), (b"POST", "upgrade")):
        client, target = stage.client(UPGRADE.replace(b"POST", method) + b"Content-Length: 2\r\n\r\n{}"), stage.target()
        assert fields(target.read())["connection"] == option
        target.send(OK)
        assert client.status() == 200 and target.rest() == b"{}"


# -- half-closed clients --------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("request_bytes", [b"GET / HTTP/1.0\r\n\r\n", GET * 2, POST, POST.replace(b": 2", b": 300002")[:-2] + bytes(300_000) + b"hi"], ids=len)
def test_a_half_closed_client_gets_each_answer_whole(binary, request_bytes):
    port, may_answer = free_port(), threading.Event()
    with Origin(answer=lambda _: may_answer.wait(PATIENCE_S) and Response(body=b"ok")) as origin, Proxy(binary, service("web", port, [origin.address])):
        with socket.create_connection((HOST, port)) as connection:
            client = Peer(connection).send(request_bytes)
            connection.shutdown(socket.SHUT_WR)
            assert connection.recv(1, socket.MSG_PEEK) == b"H", "the proxy looks whether the client is still there"
            may_answer.set()
            *answers, rest = client.rest().split(b"\r\n\r\nok")
        assert [each[:7] + each[8:15] for each in answers] == [b"HTTP/1. 200 OK"] * request_bytes.count(b" HTTP/1.") and not rest


def test_a_half_closed_client_gets_its_answer_over_tls(binary, folder):
    port, may_answer, authority = free_port(), threading.Event(), Authority(folder / "ca", "ca")
    authority.issue("proxy")
    tls = f'tls = {{ certificates = [{{ cert = "{authority.cert("proxy")}", key = "{authority.key("proxy")}" }}] }}'
    with Origin(answer=lambda _: may_answer.wait(PATIENCE_S) and Response(body=b"ok")) as origin, Proxy(binary, service("web", port, [origin.address], tls)):
        context = ssl.create_default_context(cafile=authority.cert())
        with context.wrap_socket(socket.create_connection((HOST, port)), server_hostname="localhost") as connection:
            client = Peer(connection).send(GET)
            socket.socket.shutdown(connection, socket.SHUT_WR)
            first = client.read(b"H")
            may_answer.set()
            assert (first + client.read(b"\r\n\r\nok")).startswith(b"HTTP/1.1 200 OK\r\n")


@pytest.mark.service('connections_max = 1\nqueue = { wait_max = "1m" }')
def test_a_half_closed_client_keeps_its_place_in_the_queue(stage):
    _, target = stage.begin()
    client = stage.client(get(b"/second"))
    client.socket.shutdown(socket.SHUT_WR)
    assert client.socket.recv(1, socket.MSG_PEEK) == b"H"
    assert answer(target.send(OK)) == b"/second" and client.status() == 200


def test_a_client_that_leaves_frees_its_target_at_any_point(stage):
    waiting, half_closed, streaming = stage.begin(), stage.begin(), stage.begin()
    half_closed[0].socket.shutdown(socket.SHUT_WR)
    half_closed[0].read(b"H")
    streaming[1].send(OK[:-1])
    streaming[0].read(b"\r\n\r\no")
    for client, _ in (waiting, half_closed, streaming):
        client.socket.close()
    assert [target.rest() for _, target in (waiting, half_closed, streaming)] == [b""] * 3
