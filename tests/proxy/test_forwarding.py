"""What the proxy does with an HTTP request: headers, routes, the pool, retries, timeouts, truncation, upgrades and draining.

The test plays both the client and the target, byte by byte, so each step happens in a known order.
"""

from __future__ import annotations

import contextlib
import re
import signal
import socket
import time

import h2.errors
import h2.events
import h2.settings
import pytest
from rig import HOST, free_port

from .harness import Origin, Proxy, Response, fetch, service, until
from .stage import GET, OK, Http2, Stage, fields

POST = b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\nhi"
CHUNKED = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"
#: It refuses no stream yet. Python's h2 cannot read what follows it.
FIRST_GOAWAY = bytes.fromhex("000008 07 00 00000000 7fffffff 00000000")


@pytest.fixture
def stage(request, binary):
    mark = request.node.get_closest_marker("service")
    with contextlib.ExitStack() as stack:
        yield Stage(stack, binary, mark.args[0] if mark else "")


# -- headers --------------------------------------------------------------------------------------------------------------

CLAIMS = (
    b"GET / HTTP/1.1\r\nHost: a:1\r\nX-Forwarded-For: 192.0.2.1\r\nX-Forwarded-For: 192.0.2.2\r\nX-Forwarded-Proto: https\r\n"
    b"Forwarded: for=192.0.2.1\r\nX_Forwarded_Port: 1\r\nX-Real-IP: 192.0.2.1\r\nX-Request-Id: mine\r\n\r\n"
)


def test_a_client_cannot_claim_another_address(stage):
    stage.client(CLAIMS)
    seen = fields(stage.target().read())
    assert re.fullmatch("[0-9a-f]{32}", seen.pop("x-request-id"))
    assert seen == {
        "host": "a:1", "x-forwarded-for": HOST, "x-forwarded-proto": "http", "x-forwarded-host": "a:1", "forwarded": f'for={HOST};proto=http;host="a:1"',
        "x-real-ip": HOST,
    }, seen


@pytest.mark.service('trusted_proxies = ["127.0.0.0/8"]')
def test_a_trusted_proxy_is_believed(stage):
    stage.client(CLAIMS)
    seen = fields(stage.target().read())
    assert seen["x-forwarded-for"] == f"192.0.2.1, 192.0.2.2, {HOST}" and seen["forwarded"].startswith(f"for=192.0.2.1, for={HOST};"), seen
    assert (seen["x-forwarded-proto"], seen["x-request-id"], seen["x-real-ip"]) == ("https", "mine", "192.0.2.2"), seen


def test_hop_by_hop_headers_stay_on_their_connection(stage):
    options = b"Connection: x-a, upgrade, content-length, host, x-forwarded-for\r\nX-A: 1\r\nX-B: 2\r\nKeep-Alive: 1\r\nUpgrade: h2c\r\n"
    client, target = stage.client(POST.replace(b"Host", options + b"Host")), stage.target()
    seen = fields(target.read())
    assert not {"x-a", "keep-alive", "upgrade", "connection"} & set(seen) and {"x-b", "host", "content-length", "x-forwarded-for"} <= set(seen), seen
    target.send(OK.replace(b"OK\r\n", b"Fine\r\nConnection: x-c, content-length\r\nX-C: 1\r\nKeep-Alive: 1\r\nQuorate-Admission: limit=9\r\n"))
    head = client.read()
    assert head.startswith(b"HTTP/1.1 200 Fine") and set(fields(head)) == {"content-length", "date"}, head


def test_a_head_that_is_too_large_is_refused_in_both_directions(stage):
    large = b"A: " + b"a" * 66_000 + b"\r\n"
    assert stage.client(GET[:-2] + large + b"\r\n").status() == 431
    client, target = stage.begin()
    target.send(b"HTTP/1.1 200 OK\r\n" + large)
    assert client.status() == 502


def test_routes_choose_by_host_path_and_header(binary):
    port, routes = free_port(), '{ host = "*.b.test", to = "b" }, { path = "/a", headers = { X-Beta = "1" }, to = "b" }, { path = "/a", to = "a" }'
    with Origin("a") as a, Origin("b") as b:
        text = service("web", port, [], f"routes = [{routes}]") + service("a", None, [a.address]) + service("b", None, [b.address])
        with Proxy(binary, text):
            assert [fetch(port, "/a/%7e?x").body, fetch(port, "/a", headers={"x-beta": "1"}).body] == [b"a", b"b"]
            assert fetch(port, "/a", headers={"Host": "X.b.test:80"}).body == b"b"
            assert [fetch(port, path).status for path in ("/ab", "/x/../a", "/a%2fx")] == [404, 200, 400]
            assert [request.path for request in a.requests] == ["/a/%7e?x", "/a"]
            assert fetch(port, "/a", headers={"X-Beta": "1", "Connection": "x-beta"}).body == b"a"
            assert fetch(port, "/;%2Fx/a").status == 400


def test_a_client_stays_in_its_group(binary):
    ports = {"cookie:g": free_port(), "header:X-User": free_port()}
    with Origin("a") as a, Origin("b") as b:
        targets = ", ".join(f'{{ address = "{origin.address}", group = "{origin.name}" }}' for origin in (a, b))
        text = "".join(
            f'[services.s{port}]\nlisten = "{HOST}:{port}"\ntargets = [{targets}]\ngroups = {{ a = 1, b = 1 }}\nsticky = "{key}"\n'
            for key, port in ports.items()
        )
        with Proxy(binary, text):
            first = fetch(ports["cookie:g"], headers={"Cookie": "g=gone"})
            assert first.headers["set-cookie"].startswith(f"g={first.body.decode()}; Path=/")
            for group in "abbaaabb":
                again = fetch(ports["cookie:g"], headers={"Cookie": f"gg=a; g={group}"})
                assert again.body.decode() == group and "set-cookie" not in again.headers
            one, two = ([fetch(ports["header:X-User"], headers={"X-User": str(user)}).body for user in range(20)] for _ in "12")
            assert one == two and set(one) == {b"a", b"b"}


@pytest.mark.service("queue = { length_max = 0 }")
def test_a_target_announces_its_own_limit(stage):
    client, target = stage.begin()
    target.send(OK.replace(b"OK\r\n", b"OK\r\nQuorate-Admission: limit=1\r\n"))
    assert client.status() == 200
    client.send(GET)
    target.read()
    assert fetch(stage.port).status == 503


# -- the pool and retries -------------------------------------------------------------------------------------------------


def test_clients_share_a_connection_until_it_has_been_idle_too_long(stage):
    _, target = stage.pooled()
    client = stage.client(GET * 3 + GET[:9])
    for turn in range(4):
        target.read()
        target.send(OK)
        assert client.status() == 200
        client.send(GET[9:] if turn == 2 else b"")
    assert target.rest() == b""


@pytest.mark.service('send_proxy_protocol = "v1"')
def test_a_connection_with_a_proxy_header_belongs_to_one_client(stage):
    first, target = stage.pooled()
    second = stage.client(GET)
    assert f" {second.socket.getsockname()[1]} ".encode() in stage.target().read(b"\r\n")
    first.send(GET)
    assert target.read().startswith(b"GET")


def test_a_connection_whose_state_is_in_doubt_is_not_used_again(stage):
    for response in (OK + OK, OK.replace(b"1.1", b"1.0"), OK.replace(b"OK\r\n", b"OK\r\nConnection: close\r\n")):
        client, target = stage.begin()
        target.send(response)
        assert client.status() == 200
    for request in (POST.replace(b"POST", b"GET"), GET[:-2] + b"Authorization: NTLM a\r\n\r\n"):
        client, target = stage.begin(request)
        target.send(OK)
        assert client.status() == 200
    client, target = stage.begin(POST[:-1])
    target.send(OK)
    assert b"connection: close" in client.rest()
    stage.begin()


@pytest.mark.service("retries = 0")
def test_a_stale_connection_costs_no_idempotent_request(stage):
    client, target = stage.pooled()
    client.send(POST.replace(b"POST", b"PUT"))
    target.read(b"\r\n\r\nhi")
    target.socket.close()
    target = stage.target()
    assert target.read(b"\r\n\r\nhi").startswith(b"PUT")
    target.send(OK)
    assert client.status() == 200


def test_a_post_that_was_sent_is_never_sent_again(stage):
    client, target = stage.pooled()
    client.send(POST)
    target.read(b"\r\n\r\nhi")
    target.socket.close()
    assert client.status() == 502


def test_a_safe_request_goes_to_another_target_within_the_budget(binary):
    ports = [free_port() for _ in range(3)]
    with Origin() as good, Origin(answer=lambda _: None) as closing:
        targets = [[f"{HOST}:{free_port()}", good.address], [closing.address, good.address], [closing.address]]
        with Proxy(binary, "".join(service(f"s{port}", port, each, "outliers = { errors = 0 }") for port, each in zip(ports, targets))):
            assert [fetch(ports[0], method="POST", body=b"hi").status for _ in range(2)] == [200, 200]
            assert [request.body for request in good.requests] == [b"hi", b"hi"]
            assert [fetch(ports[1]).status for _ in range(2)] == [200, 200] and closing.requests
            assert {fetch(ports[2]).status for _ in range(100)} == {502}
            assert len(closing.requests) < 200, len(closing.requests)


@pytest.mark.service('target_protocol = "http2"\nretries = 0')
def test_a_post_that_an_http2_target_did_not_accept_is_sent_again(stage):
    client = stage.client(POST)
    target = Http2(stage.target(), is_client=False)

    def answer() -> None:
        event = target.next(h2.events.DataReceived)
        assert event.data == b"hi"
        target.h2.send_headers(event.stream_id, [(":status", "204")], end_stream=True)
        target.flush()
        assert client.status() == 204

    answer()
    client.send(POST)
    target.h2.reset_stream(target.next(h2.events.DataReceived).stream_id, h2.errors.ErrorCodes.REFUSED_STREAM)
    answer()
    client.send(POST)
    target.h2.close_connection(last_stream_id=target.next(h2.events.DataReceived).stream_id - 2)
    target.flush()
    target = Http2(stage.target(), is_client=False)
    answer()


@pytest.mark.service("connections_max = 1\nqueue = { length_max = 0 }")
def test_overload_is_refused_with_retry_after_or_a_grpc_status(stage):
    stage.begin()
    refused = fetch(stage.port)
    assert refused.status == 503 and int(refused.headers["retry-after"]) >= 1
    client = Http2(stage.client(), is_client=True)
    client.request(("content-type", "application/grpc+proto"), method="POST")
    response = client.next(h2.events.ResponseReceived)
    assert {(":status", "200"), ("grpc-status", "14")} <= set(response.headers) and response.stream_ended


@pytest.mark.service('connections_max = 1\nqueue = { wait_max = "1m" }')
def test_a_queued_request_is_dropped_when_its_client_leaves(stage):
    _, target = stage.begin()
    chunked = b"POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n"
    requests = [GET, POST, EXPECTING, chunked + b"1\r\na\r\n" * 9, chunked + b"1\r\na\r\n" * 5000]
    leaving = [stage.client(request) for request in requests]
    assert stage.client(b"GET / HTTP/1.1\r\n\r\n").status() == 400  # by now, the others wait in the queue
    for client in leaving:
        client.socket.close()
    assert sum("left" in line["error"] for line in stage.lines(1 + len(leaving))) == len(leaving)
    client = Http2(stage.client(), is_client=True)
    client.h2.reset_stream(client.request())
    client.h2.ping(b"12345678")
    client.next(h2.events.PingAckReceived)
    stage.client(GET.replace(b"/ ", b"/stayed "))
    assert target.send(OK).read().startswith(b"GET /stayed")


@pytest.mark.service('connections_max = 1\nqueue = { wait_max = "1m" }')
def test_queued_uploads_leave_window_for_the_one_that_has_the_place(stage):
    client = Http2(stage.client(), is_client=True)
    client.next(h2.events.WindowUpdated)
    first = client.request(method="POST")
    stage.target().read()
    for stream in [client.request(method="POST") for _ in range(20)]:
        while room := min(client.h2.local_flow_control_window(stream), 16_384):
            client.h2.send_data(stream, b"a" * room)
    assert client.h2.local_flow_control_window(first) > 0


@pytest.mark.service("outliers = { errors = 1 }")
def test_a_target_that_gives_up_on_a_slow_client_is_not_ejected(stage):
    client, target = stage.begin(POST[:-1])
    target.socket.close()
    assert client.status() == 502
    report = fetch(stage.admin, "/report").body
    assert re.findall(rb'"ejections": ?(\d+)', report) == [b"0"] and set(re.findall(rb'"errors": ?(\d+)', report)) == {b"0"}, report


def test_a_slow_client_does_not_make_its_target_look_slow(stage):
    began = time.monotonic()
    client, target = stage.begin(POST[:-1])
    time.sleep(1)
    client.send(b"i")
    target.read(b"hi")
    target.send(OK)
    assert client.status() == 200
    without_pause_us = (time.monotonic() - began - 0.5) * 1e6
    assert 0 < max(map(int, re.findall(rb'"sum_us": ?(\d+)', fetch(stage.admin, "/report").body))) < without_pause_us


# -- bodies ---------------------------------------------------------------------------------------------------------------

EXPECTING = b"POST / HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: 2\r\n\r\n"


def test_the_target_decides_about_100_continue(stage):
    client, target = stage.client(EXPECTING), stage.target()
    assert fields(target.read())["expect"] == "100-continue"
    target.send(b"HTTP/1.1 413 Too Large\r\nContent-Length: 0\r\n\r\n")
    assert b"HTTP/1.1 413" in client.rest()
    for interim in (b"HTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 100 Continue\r\n\r\n", b""):
        client, target = stage.begin(EXPECTING)
        target.send(interim)
        assert client.status() == 100
        client.send(b"hi")
        target.read(b"hi")
        target.send(OK.replace(b"1.1", b"1.0"))
        assert client.status() == 200
    client = Http2(stage.client(), is_client=True)
    client.request(("expect", "100-continue"), method="POST")
    stage.target().send(b"HTTP/1.1 100 Continue\r\n\r\n")
    client.next(h2.events.InformationalResponseReceived)


def test_both_bodies_stream_at_once_and_keep_their_trailers(stage):
    client, target = stage.begin(b"POST / HTTP/1.1\r\nHost: a\r\nTE: trailers\r\nTransfer-Encoding: chunked\r\n\r\n")
    target.send(CHUNKED[:-2] + b"Trailer: sum\r\n\r\n")
    for chunk in (b"1\r\na\r\n", b"2\r\nbc\r\n"):
        client.send(chunk)
        target.send(target.read(chunk))
        client.read(chunk)
    client.send(b"0\r\nSum: 1\r\nX-Forwarded-For: 192.0.2.1\r\n\r\n")
    target.send(target.read())
    assert client.rest() == b"0\r\nsum: 1\r\n\r\n"


def test_large_bodies_arrive_whole_through_both_versions(binary):
    outer, inner, body = free_port(), free_port(), bytes(range(251)) * 20_000
    with Origin(answer=lambda request: Response(body=request.body)) as origin:
        text = service("outer", outer, [f"{HOST}:{inner}"], 'target_protocol = "http2"') + service("inner", inner, [origin.address])
        with Proxy(binary, text):
            for port in (inner, outer, outer):
                assert fetch(port, method="POST", body=body).body == body


def test_a_truncated_response_stays_truncated(stage):
    for response, end in ((OK[:-1], b"\r\n\r\no"), (CHUNKED + b"1\r\na\r\n", b"1\r\na\r\n"), (CHUNKED + b"1\r\na\r\nzz\r\n", b"1\r\na\r\n")):
        client, target = stage.begin()
        target.send(response).socket.close()
        assert client.rest().endswith(end), client.input
    client, target = stage.begin(b"GET / HTTP/1.0\r\n\r\n")
    target.send(CHUNKED + b"1\r\na\r\n").socket.close()
    with pytest.raises(ConnectionResetError):
        client.rest()
    client = Http2(stage.client(), is_client=True)
    client.request()
    target = stage.target()
    target.read()
    target.send(CHUNKED + b"1\r\na\r\n").socket.close()
    assert client.next(h2.events.StreamReset).error_code == h2.errors.ErrorCodes.INTERNAL_ERROR


def test_a_truncated_request_stays_truncated(stage):
    client, target = stage.begin(b"POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n")
    target.read(b"1\r\na\r\n")
    client.socket.close()
    assert target.rest() == b""


def test_a_tunnel_carries_early_bytes_and_needs_both_sides_to_agree(stage):
    switching = b"HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: echo\r\n\r\n"
    client, target = stage.begin(GET[:-2] + b"Connection: Upgrade\r\nUpgrade: echo\r\n\r\nearly")
    target.send(switching + b"first")
    assert fields(client.read())["upgrade"] == "echo" and client.read(b"first") == b"first"
    client.send(b" late").socket.shutdown(socket.SHUT_WR)
    assert target.rest() == b"early late"
    target.send(b"last").socket.close()
    assert client.rest() == b"last"
    assert [(line["status"], line["bytes_in"], line["bytes_out"]) for line in stage.lines(1)] == [(101, 10, 9)]
    client, target = stage.begin()
    target.send(switching)
    assert client.status() == 502


# -- timeouts, the log and the drain --------------------------------------------------------------------------------------


@pytest.mark.service('timeouts = { request_head = "1s" }')
def test_a_slow_head_times_out_however_it_drips(stage):
    silent, client = stage.client(), stage.client(b"GET / HTTP/1.1\r\nA: ")
    client.socket.settimeout(0.1)

    def drip() -> bytes:
        with contextlib.suppress(socket.timeout):
            return client.send(b"a").socket.recv(100)
        return b""

    assert until("the refusal", drip).startswith(b"HTTP/1.1 408") and silent.rest() == b""


@pytest.mark.service('timeouts = { response_head = "300ms" }')
def test_a_silent_target_gives_504_and_a_line_in_the_log(stage):
    client, target = stage.client(POST.replace(b"/ ", b"/a?secret ")), stage.target()
    request_id = fields(target.read())["x-request-id"]
    assert fields(client.read())["x-request-id"] == request_id and target.rest() == b"hi"
    expected = {"method": "POST", "path": "/a", "status": 504, "request_id": request_id, "bytes_in": 2, "retries": 0}
    assert expected.items() <= stage.lines(1)[0].items(), stage.lines(1)


@pytest.mark.service('timeouts = { body = "500ms" }')
def test_a_body_that_stalls_times_out_in_each_direction(stage):
    assert stage.begin(POST[:-1])[0].status() == 408
    client, target = stage.begin()
    target.send(OK[:-1])
    assert client.rest().endswith(b"\r\n\r\no")
    _, target = stage.begin()
    with pytest.raises(ConnectionError):  # the client does not read, and the proxy must not buffer 100 MB
        target.send(b"HTTP/1.1 200 OK\r\n\r\n")
        for _ in range(1000):
            target.send(b"a" * 100_000)
    client = Http2(stage.client(), {h2.settings.SettingCodes.INITIAL_WINDOW_SIZE: 0}, is_client=True)
    client.request()
    stage.target().send(OK)
    assert client.next(h2.events.StreamReset).error_code == h2.errors.ErrorCodes.CANCEL


@pytest.mark.service('timeouts = { idle = "300ms" }')
def test_an_idle_connection_is_closed(stage):
    assert stage.pooled()[0].rest() == b""
    client = Http2(stage.client(), is_client=True)
    client.flush()
    client.peer.read(FIRST_GOAWAY)


def test_a_draining_proxy_answers_the_next_request_and_then_closes(stage):
    client, target = stage.pooled()
    other = Http2(stage.client(), is_client=True)
    other.next(h2.events.SettingsAcknowledged)
    stage.proxy.signal(signal.SIGTERM)
    other.peer.read(FIRST_GOAWAY)
    client.send(POST)
    target.read(b"\r\n\r\nhi")
    target.send(OK)
    assert b"connection: close" in client.rest() and client.input.endswith(b"ok")
    other.peer.socket.close()
    assert stage.proxy.exit_status() == 0
