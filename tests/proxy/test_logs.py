"""The proxy's log has the cause of each failure and the times of slow requests, without a flood."""

import contextlib
import json
import os
import signal
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from rig import HOST, free_port

from .harness import Origin, Proxy, Response, fetch, service, until

JSON = ("--log-format", "json")


def lines(proxy, message):
    whole = proxy.said().split("\n")[:-1]
    return [line for line in map(json.loads, whole) if line["message"].startswith(message)]


def first(proxy, message):
    return until(f"the log has `{message}`", lambda: lines(proxy, message))[0]


@contextlib.contextmanager
def raw_target(serve):
    """The address of a target that hands each connection to `serve`, after the first bytes of its request."""

    def accept():
        with contextlib.suppress(OSError):
            while True:
                with listener.accept()[0] as connection:
                    connection.recv(4096)
                    serve(connection)

    port = free_port()
    with socket.create_server((HOST, port)) as listener:
        threading.Thread(target=accept, daemon=True).start()
        yield f"{HOST}:{port}"


def test_dead_targets_are_named_with_their_cause_in_a_few_lines_and_in_the_report(binary):
    port, admin, dead = free_port(), free_port(), [f"{HOST}:{free_port()}" for _ in range(2)]
    with Proxy(binary, service("web", port, dead), "--admin", f"{HOST}:{admin}", *JSON) as proxy:
        assert {fetch(port).status for _ in range(50)} == {502}
        until("both are ejected", lambda: len(lines(proxy, "a target is ejected")) == 2)
        for message in ("a target failed", "a target is ejected"):
            named = {line["target"] for line in lines(proxy, message) if "Connection refused" in line["cause"] and line["service"] == "web"}
            assert named == set(dead)
        assert sum(any(target in line for target in dead) for line in proxy.said().splitlines()) <= 8
        assert fetch(admin, "/report").body.decode().count("the last: cannot connect to the target: Connection refused") == 2


def test_the_count_of_repeats_is_logged_when_they_have_stopped_and_when_the_proxy_ends(binary):
    port = free_port()
    with Proxy(binary, service("web", port, []), *JSON) as proxy:

        def counts():
            return [line.get("repeated", 1) for line in lines(proxy, "a client was not served")]

        for number in range(30):
            assert fetch(port, f"/{number}").status == 503
        until("all are counted", lambda: sum(counts()) == 30)
        assert len(counts()) <= 3 and lines(proxy, "a client was not served")[-1]["path"] == "/29"
        for _ in range(5):
            fetch(port)
        assert proxy.stop() == 0 and sum(counts()) == 35


@pytest.mark.parametrize(
    ("settings", "answer", "cause"),
    [
        ("target_tls = {}", b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n", "the TLS handshake failed"),
        ('target_protocol = "http2"', b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n", "does not answer in HTTP/2"),
        ("", b"", "closed the connection without an answer"),
        ("", b"SSH-2.0\r\n\r\n", "not valid HTTP"),
        ("", b"HTTP/1.1 500 Oops\r\nContent-Length: 0\r\n\r\n", "answered with status 500"),
        ("", b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhalf", "response broke off"),
    ],
)
def test_each_way_in_which_a_target_fails_has_its_own_cause(binary, settings, answer, cause):
    port = free_port()
    with raw_target(lambda connection: connection.sendall(answer)) as target, Proxy(binary, service("web", port, [target], settings), *JSON) as proxy:
        with socket.create_connection((HOST, port)) as client:
            client.sendall(b"GET /cart?token=secret HTTP/1.1\r\nHost: a\r\n\r\n")
            line = first(proxy, "a target failed")
        assert cause in line["cause"] and (line["target"], line["path"]) == (target, "/cart"), line
        assert "secret" not in proxy.said()


def test_the_return_of_an_ejected_target_is_logged(binary):
    port, later = free_port(), free_port()
    with Proxy(binary, service("web", port, [f"{HOST}:{later}"], 'outliers = { errors = 1, ejection = "100ms" }'), *JSON) as proxy:
        assert fetch(port).status == 502
        with Origin(port=later):
            until("it is back", lambda: fetch(port).status == 200 and lines(proxy, "an ejected target is back"))


@pytest.mark.parametrize("protocol", ["tcp", "udp"])
def test_a_dead_target_of_layer_4_is_logged(binary, protocol):
    port, dead = free_port(), f"{HOST}:{free_port()}"
    with Proxy(binary, service("db", port, [dead], f'protocol = "{protocol}"'), *JSON, ports=[]) as proxy:
        proxy.says("serving")
        with socket.socket(type=socket.SOCK_STREAM if protocol == "tcp" else socket.SOCK_DGRAM) as client:
            client.connect((HOST, port))
            client.send(b"hello")
            assert first(proxy, "a target failed")["target"] == dead


def test_a_failed_handshake_of_a_client_is_logged(binary):
    port = free_port()
    with Proxy(binary, service("web", port, [], "accept_proxy_protocol = true"), *JSON) as proxy, socket.create_connection((HOST, port)) as client:
        client.sendall(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
        assert "PROXY" in first(proxy, "a handshake failed")["cause"]


def test_the_mistakes_of_clients_are_logged_between_two_signals_only(binary):
    port = free_port()

    def err(request):
        with socket.create_connection((HOST, port)) as client:
            client.sendall(request)
            assert client.recv(4096).startswith(b"HTTP/1.1 400")

    with Proxy(binary, service("web", port, []), *JSON) as proxy:
        err(b"GET /before HTTP/1.1\r\n\r\n")
        proxy.signal(signal.SIGUSR1)
        assert first(proxy, "the log level is debug")["duration_ms"] == 600_000
        err(b"GET /between HTTP/1.1\r\n\r\n")
        err(b"GET / HTTP/1.1\r\nno colon\r\n\r\n")
        proxy.says("invalid HTTP header")
        proxy.signal(signal.SIGUSR1)
        proxy.says("the log level is info")
        err(b"GET /after HTTP/1.1\r\n\r\n")
        proxy.stop()
        assert [line["path"] for line in lines(proxy, "a client failed") if "path" in line] == ["/between"]


@pytest.mark.parametrize(("stage", "at"), [("first_byte_ms", 0), ("body_ms", -2)])
def test_a_slow_request_says_where_its_time_went(binary, stage, at):
    port, answer = free_port(), b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nslow"

    def serve(connection):
        connection.sendall(answer[:at])
        time.sleep(1)
        connection.sendall(answer[at:])

    with raw_target(serve) as target, Proxy(binary, service("web", port, [target]), "--log-slow-request", "500ms", *JSON) as proxy:
        assert fetch(port, "/report").body == b"slow"
        line = first(proxy, "a request was slow")
        assert (line["target"], line["method"], line["path"], line["status"]) == (target, "GET", "/report", 200)
        assert line[stage] >= 500 and line["total_ms"] == sum(line[f"{name}_ms"] for name in ("queue", "connect", "first_byte", "body"))


def test_a_wait_in_the_queue_is_told_from_a_slow_target(binary):
    port = free_port()
    with Origin(answer=lambda request: time.sleep(1.5 * (request.path == "/slow")) or Response()) as origin, ThreadPoolExecutor() as pool:
        toml = service("web", port, [origin.address], 'connections_max = 1\nqueue = { wait_max = "20s" }')
        with Proxy(binary, toml, "--log-slow-request", "300ms", *JSON) as proxy:
            pool.submit(fetch, port, "/slow")
            until("the target is busy", lambda: origin.requests)
            assert fetch(port, "/quick").status == 200
            proxy.stop()
            [line] = [line for line in lines(proxy, "a request was slow") if line["path"] == "/quick"]
            assert line["queue_ms"] >= 300 and line["queue_ms"] > line["first_byte_ms"]


def test_a_log_that_nobody_reads_stops_no_request_and_its_losses_are_counted(binary):
    """Each service makes a line of its own, and together they are more than the pipe and the queue hold."""
    port, count, path = free_port(), 700, "/" + "x" * 2000
    routes = ", ".join(f'{{ host = "s{number}", to = "s{number}" }}' for number in range(count))
    toml = service("web", port, [], f"routes = [{routes}]") + "".join(service(f"s{number}", None, []) for number in range(count))
    reader, writer = os.pipe()
    with Proxy(binary, toml, *JSON, stderr=writer) as proxy, os.fdopen(reader) as log:
        os.close(writer)
        assert {fetch(port, path, headers={"Host": f"s{number}"}).status for number in range(count)} == {503}
        proxy.signal(signal.SIGTERM)
        said = [json.loads(line) for line in log]
    dropped = sum(line.get("dropped", 0) for line in said)
    assert dropped > 0 and dropped + sum(line["message"] == "a client was not served" for line in said) >= count
