"""Active health checks over HTTP, TCP and gRPC (against grpcio), and agents."""

from __future__ import annotations

import concurrent.futures
import socket
import threading

import grpc
from rig import HOST, free_port

from .harness import Haproxy, Origin, Proxy, Request, Response, fetch, service, until
from .layer4 import TcpServer, ask, connect, echo, read_all


def health(keys: str = "", timeout: str = "30s") -> str:
    return f'health = {{ interval = "30ms", timeout = "{timeout}"{", " + keys if keys else ""} }}\n'


def serving(port: int) -> set[bytes]:
    """The names of the origins that get requests."""
    return {response.body for response in (fetch(port) for _ in range(6)) if response.status == 200}


def test_http_checks_take_a_target_out_and_back(binary):
    port, status = free_port(), [204]

    def answer(request: Request) -> Response:
        return Response(status[0]) if request.path == "/health?full=1" else Response(body=b"a")

    with Origin("a", answer) as a, Origin("b") as b:
        with Proxy(binary, service("web", port, [a.address, b.address], health('path = "/health?full=1", host = "web.test"'))) as proxy:
            until("both", lambda: serving(port) == {b"a", b"b"})
            status[0] = 503
            until("the verdict", lambda: f"{a.address} of service web is down, because its health check fails: status 503" in proxy.said())
            assert serving(port) == {b"b"}
            status[0] = 302
            until("the recovery", lambda: "is up again" in proxy.said())
            assert serving(port) == {b"a", b"b"}
        assert {request.headers["Host"] for request in a.requests if request.path != "/"} == {"web.test"}


def test_fewer_failures_than_fall_change_nothing(binary):
    with Origin("a", lambda _: Response(200 if len(a.requests) % 3 == 1 else 500)) as a, Proxy(binary, service("web", free_port(), [a.address], health("fall = 3"))) as proxy:
        until("many checks", lambda: len(a.requests) > 12)
        assert "is down" not in proxy.said()


def test_a_target_that_hangs_or_talks_nonsense_is_down(binary):
    def endless(connection: socket.socket) -> None:
        while True:
            connection.sendall(b"HTTP/1.1 100 Continue\r\n\r\n" * 100)

    with TcpServer(read_all) as silent, TcpServer(echo) as parrot, TcpServer(endless) as talker:
        toml = service("a", free_port(), [silent.address], health(timeout="100ms")) + service("b", None, [parrot.address, talker.address], health())
        with Proxy(binary, toml) as proxy:
            for reason in ("no answer within 100ms", "is not HTTP/1", "within 16 KiB"):
                until(reason, lambda reason=reason: reason in proxy.said())


def test_a_tcp_service_is_checked_by_a_connection(binary):
    port, own = free_port(), free_port()
    with Proxy(binary, service("db", port, [f"{HOST}:{own}"], 'protocol = "tcp"\n' + health("fall = 1"))) as proxy:
        until("the verdict", lambda: "refused" in proxy.said())
        with TcpServer(read_all, own):
            until("the recovery", lambda: "is up again" in proxy.said())


def test_tcp_checks_can_use_another_port_and_end_with_their_setting(binary):
    port, other = free_port(), free_port()
    with Origin() as origin, Proxy(binary, service("web", port, [origin.address], health(f'kind = "tcp", port = {other}'))) as proxy:
        until("the verdict", lambda: "refused" in proxy.said())
        assert fetch(port).status == 503
        with TcpServer(read_all, other):
            until("the recovery", lambda: fetch(port).status == 200)
        until("the next verdict", lambda: fetch(port).status == 503)
        proxy.reconfigure(service("web", port, [origin.address]))
        until("the end of the checks", lambda: fetch(port).status == 200)


def test_checks_speak_http2_to_such_targets(binary):
    back = free_port()
    text = f"defaults\n mode http\n timeout client 30s\nfrontend f\n bind {HOST}:{back} proto h2\n maxconn 50\n http-request return status 418"
    with Haproxy(text), Proxy(binary, service("web", free_port(), [f"{HOST}:{back}"], health() + 'target_protocol = "http2"')) as proxy:
        until("the status", lambda: "status 418" in proxy.said())


def test_grpc_checks_follow_the_health_service(binary):
    statuses = {b"": 1, b"\x0a\x04shop": 2}  # by the encoded request; 1 is SERVING

    def check(request: bytes, context: grpc.ServicerContext) -> bytes:
        if request not in statuses:
            context.abort(grpc.StatusCode.NOT_FOUND, "unknown service")
        return bytes([0x08, statuses[request]])

    handler = grpc.method_handlers_generic_handler("grpc.health.v1.Health", {"Check": grpc.unary_unary_rpc_method_handler(check)})
    server, address = grpc.server(concurrent.futures.ThreadPoolExecutor(2), [handler]), f"{HOST}:{free_port()}"
    server.add_insecure_port(address)
    server.start()
    toml = "".join(service(name, None, [address], health(f'kind = "grpc", grpc_service = "{name}"')) for name in ("shop", "typo"))
    try:
        with Proxy(binary, toml + service("whole", free_port(), [address], health('kind = "grpc"'))) as proxy:
            until("NOT_SERVING", lambda: "shop is down, because its health check fails: the target says that it is not serving" in proxy.said())
            until("NOT_FOUND", lambda: "typo is down, because its health check fails: gRPC status 5" in proxy.said())
            statuses[b"\x0a\x04shop"] = 1
            until("SERVING", lambda: "shop is up again" in proxy.said())
            assert "whole is down" not in proxy.said()
    finally:
        server.stop(0)


def test_hanging_targets_are_checked_128_at_a_time_and_hold_up_no_other_service(binary):
    hanging, release = [], threading.Event()
    with TcpServer(lambda connection: (hanging.append(connection), release.wait())) as silent, Origin() as origin:
        # All these targets are checked on the one port of `silent`.
        many = service("many", None, [f"{HOST}:{port}" for port in range(1, 201)], health(f"port = {silent.port}", "1h"))
        with Proxy(binary, many + service("web", free_port(), [origin.address], health())):
            until("the checks", lambda: len(hanging) >= 128)
            before = len(origin.requests)
            until("the other service's checks", lambda: len(origin.requests) > before + 5)
            assert len(hanging) == 128
        release.set()


def test_an_agent_drains_and_limits_its_target(binary):
    port, line, asked = free_port(), [b"drain\n"], []

    def tell(text: bytes) -> None:
        line[0], before = text, len(asked)
        until("the agent's answer", lambda: len(asked) > before + 2)

    def is_served() -> bool:
        with connect(port) as client:
            try:
                return ask(client, b"x") == b"x"
            except ConnectionError:
                return False

    with TcpServer(echo) as target, TcpServer(lambda connection: asked.append(connection.send(line[0]))) as agent:
        plain = 'protocol = "tcp"\nqueue = { length_max = 0 }\n'
        with Proxy(binary, service("a", port, [target.address], plain + f'agent = {{ port = {agent.port}, interval = "30ms" }}')) as proxy:
            tell(b"drain\n")
            assert not is_served()
            tell(b"ready maxconn:1")
            with connect(port) as first:
                assert ask(first, b"x") == b"x" and not is_served()
                tell(b"maxconn:2\r\n")
                assert is_served()
                tell(b"down #disk full\n")
                assert ask(first, b"x") == b"x" and not is_served()
            tell(b"up " * 1000)
            proxy.says("longer than 512")
            assert not is_served()
            proxy.reconfigure(service("a", port, [target.address], plain))
            until("the end of the agent's word", is_served)
