"""The rule `compress`: what other people's decoders make of it, what it leaves alone, and that it delays no stream."""

from __future__ import annotations

import contextlib
import gzip
import json
import random
import subprocess
import zlib

import h2.events
import pytest
from rig import HOST, free_port
from rig.programs import from_debian

from .harness import PATIENCE_S, Origin, Proxy, Response, fetch, service
from .stage import Http2, Stage, fields

ENCODINGS = ["gzip", "br", "zstd"]
TEXT = b"".join(b"line %d of a text that is worth compressing\n" % number for number in range(100))
#: Longer than a window, than a read, and than what is compressed in one turn; a part of it cannot be compressed.
LONG = TEXT * 80 + random.Random(1).randbytes(70_000) + TEXT
GZIP = {"Accept-Encoding": "gzip"}
GET = b"GET / HTTP/1.1\r\nHost: a\r\nAccept-Encoding: %s\r\n\r\n"
STREAM = b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n"
ROUTES = """
rules.compress = true
routes = [
  { path = "/off", rules.compress = false },
  { path = "/own", rules.compress = { encodings = ["gzip", "br"], types = ["application/*"], bytes_min = 10 } },
]
"""


def as_asked(request):
    """The request's header X-Answer has the status, the length and the headers of the response."""
    asked = json.loads(request.headers.get("X-Answer", "{}"))
    status, length = asked.pop("status", 200), asked.pop("length", None)
    body = b"" if status in (204, 304) else LONG if request.path == "/long" else TEXT[:length]
    return Response(status, body, {"Content-Type": "text/html; charset=utf-8", **asked})


@pytest.fixture
def port(binary):
    port = free_port()
    with Origin(answer=as_asked) as origin, Proxy(binary, service("web", port, [origin.address], ROUTES)):
        yield port


@pytest.fixture
def stage(binary):
    with contextlib.ExitStack() as stack:
        yield Stage(stack, binary, "rules.compress = true")


def get(port, answer, path="/", method="GET", headers=GZIP):
    return fetch(port, path, method, {"X-Answer": json.dumps(answer), **headers})


def chunk(data):
    return b"%x\r\n%s\r\n" % (len(data), data)


@pytest.mark.parametrize("encoding", ENCODINGS)
def test_the_formats_own_program_and_curl_decode_a_response(port, encoding):
    name = {"br": "brotli"}.get(encoding, encoding)
    for path, original in [("/", TEXT), ("/long", LONG)]:
        response = fetch(port, path, headers={"Accept-Encoding": encoding})
        assert response.headers["Content-Encoding"] == encoding and len(response.body) < len(original) / 3
        assert subprocess.check_output([from_debian(name, name), "-dc"], input=response.body) == original
    curl = ["curl", "-sS", "--compressed", "--http2-prior-knowledge", "-H", f"Accept-Encoding: {encoding}", f"http://{HOST}:{port}/long"]
    assert subprocess.check_output(curl, timeout=PATIENCE_S) == LONG


def test_the_head_describes_what_the_client_gets(port):
    answer = {"ETag": '"v1"', "Vary": "Origin", "Accept-Ranges": "bytes", "Content-Digest": "sha-256=:AA==:"}
    head = get(port, answer).headers
    assert (head["ETag"], head.get_all("Vary")) == ('W/"v1"', ["Origin", "Accept-Encoding"])
    assert head["Accept-Ranges"] is head["Content-Digest"] is head["Content-Length"] is None
    plain = get(port, answer, headers={})
    assert (plain.body, plain.headers["ETag"], plain.headers.get_all("Vary")) == (TEXT, '"v1"', ["Origin", "Accept-Encoding"])
    assert get(port, {"Vary": "accept-encoding", "ETag": 'W/"v1"'}).headers.get_all("Vary") == ["accept-encoding"]
    for stored in ['W/"v1"', '"v1"']:
        same = get(port, {"status": 304, "ETag": '"v1"'}, headers={**GZIP, "If-None-Match": stored})
        assert (same.status, same.headers["ETag"], same.headers["Content-Encoding"]) == (304, stored, None)


def test_what_must_stay_as_it_is_does(port):
    for answer in [
        {"length": 1023}, {"status": 204}, {"status": 206, "Content-Range": f"bytes 0-{len(TEXT) - 1}/99999"}, {"Content-Type": "image/png"},
        {"Content-Type": "application/grpc-web+json"}, {"Cache-Control": "public, No-Transform"}, {"Content-Encoding": "br"},
    ]:
        response = get(port, answer)
        assert response.headers["Content-Encoding"] == answer.get("Content-Encoding") and TEXT.startswith(response.body), answer
    for headers in [{**GZIP, "Range": "bytes=5-"}, {**GZIP, "Cache-Control": "no-transform"}, {"Accept-Encoding": "gzip;q=0, deflate"}]:
        assert get(port, {}, headers=headers).body == TEXT, headers
    head = get(port, {}, method="HEAD")
    assert (head.headers["Content-Encoding"], head.headers["Content-Length"], head.body) == ("gzip", None, b"")
    for answer in [{"length": 1024}, {"status": 404}, {"Content-Type": "Application/Problem+JSON"}]:
        assert gzip.decompress(get(port, answer).body) == TEXT[: answer.get("length")], answer


def test_a_route_has_its_own_settings(port):
    def encoding(path, answer):
        return get(port, answer, path, headers={"Accept-Encoding": "gzip, deflate, br, zstd"}).headers["Content-Encoding"]

    assert [encoding(path, {}) for path in ("/", "/off", "/own")] == ["zstd", None, None]
    assert encoding("/own", {"Content-Type": "application/x-mine", "length": 10}) == "gzip"


@pytest.mark.parametrize("version", ["--http1.1", "--http2-prior-knowledge"])
def test_each_event_reaches_the_client_before_the_next_is_sent(stage, version):
    for encoding in ENCODINGS:
        command = ["curl", "-sSN", "--max-time", str(PATIENCE_S), "--compressed", version, "-H", f"Accept-Encoding: {encoding}"]
        with subprocess.Popen([*command, "-w", "%header{content-encoding}", f"http://{HOST}:{stage.port}/"], stdout=subprocess.PIPE) as curl:
            target = stage.target()
            target.read()
            target.send(STREAM.replace(b"\r\n\r\n", b"\r\nConnection: close\r\n\r\n"))
            for event in [b"data: 1\n\n", b":\n", TEXT, b"data: 2\n\n"]:
                target.send(chunk(event))
                assert curl.stdout.read(len(event)) == event
            target.send(chunk(b""))
            assert (curl.stdout.read(), curl.wait()) == (encoding.encode(), 0)


def test_a_body_that_breaks_off_arrives_as_far_as_it_came_and_does_not_look_whole(stage):
    client, target = stage.begin(GET % b"gzip")
    target.send(STREAM + chunk(TEXT)).socket.close()
    assert fields(client.read())["content-encoding"] == "gzip"
    rest, decoder, text = client.rest(), zlib.decompressobj(31), b""
    while rest:
        size, _, rest = rest.partition(b"\r\n")
        assert int(size, 16) > 0
        text, rest = text + decoder.decompress(rest[: int(size, 16)]), rest[int(size, 16) + 2 :]
    assert text == TEXT and not decoder.eof


def test_trailers_follow_the_compressed_body(stage):
    client = Http2(stage.client(), is_client=True)
    client.request(("accept-encoding", "gzip"), ("te", "trailers"))
    target = stage.target()
    target.read()
    target.send(STREAM + chunk(TEXT) + b"0\r\nX-Rows: 100\r\n\r\n")
    body = b""
    while isinstance(event := client.next((h2.events.DataReceived, h2.events.TrailersReceived)), h2.events.DataReceived):
        body += event.data
    assert (gzip.decompress(body), event.headers) == (TEXT, [("x-rows", "100")])


def test_open_streams_cannot_take_all_memory_and_give_it_back(stage):
    def begin(head, accepted=b"br"):
        client, target = stage.begin(GET % accepted)
        target.send(head)
        return client, target, fields(client.read()).get("content-encoding")

    streams = [begin(STREAM) for _ in range(17)]
    assert [encoding for _, _, encoding in streams] == ["br"] * 16 + [None]
    assert begin(STREAM, b"br, gzip")[2] == "gzip"
    assert begin(b"HTTP/1.1 200 OK\r\nContent-Type: text/html\r\nContent-Length: 5000\r\n\r\n")[2] == "br"
    assert b"quorate_proxy_compressions_skipped_total 1\n" in fetch(stage.admin, "/metrics").body
    for client, target, _ in streams[:3]:
        target.send(chunk(b"") + b"not to be used again")
        client.read(b"\r\n0\r\n\r\n")
    assert begin(STREAM)[2] == "br"
