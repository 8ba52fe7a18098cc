"""Active health checks over HTTP, TCP and gRPC (against grpcio), and agents."""

from __future__ import annotations

import concurrent.futures
import socket
import ssl
import threading
from pathlib import Path

import grpc
from rig import HOST, Authority, free_port

from .harness import Haproxy, Origin, Proxy, Request, Response, fetch, service, until
from .layer4 import TcpServer, ask, connect, echo, exchange, read_all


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


def test_one_broken_page_moves_no_session_and_a_broken_target_is_ejected(binary):
    port, broken = free_port(), set()

    def application(name):
        return Origin(name, lambda request: Response(500 if request.path == "/broken" or name in broken else 200, name.encode()))

    with application("a") as a, application("b") as b, Origin("sorry") as sorry:
        toml = f'[services.web]\nlisten = "{HOST}:{port}"\naffinity = "cookie:server"\n'
        toml += f'targets = ["{a.address}", "{b.address}", {{ address = "{sorry.address}", backup = true }}]\n'
        with Proxy(binary, toml) as proxy:
            sessions = {answer.body: {"Cookie": answer.headers["Set-Cookie"].split(";")[0]} for answer in (fetch(port), fetch(port))}
            for _ in range(10):
                assert [fetch(port, "/broken", headers=sessions[b"a"]).body, fetch(port, headers=sessions[b"b"]).body] == [b"a", b"b"]
            broken.update("ab")
            assert {fetch(port, f"/{number}").status for number in range(30)} == {500}
            assert "ejected" not in proxy.said() and not sorry.requests
            broken.remove("b")
            assert [fetch(port).status for _ in range(30)].count(500) <= 6
            until("it is logged", lambda: "a target is ejected" in proxy.said())


def test_a_check_has_tls_where_the_tls_of_clients_passes_through(binary, ca, folder):
    server, client = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.create_default_context(cafile=ca.cert())
    server.load_cert_chain(ca.cert("server"), ca.key("server"))
    other = Authority(folder / "other", "another CA")
    ports = {keys: free_port() for keys in ("", f', ca = "{ca.cert()}"', f', ca = "{other.cert()}"')}
    with Origin("ready", tls=server) as ready, Origin("starting", lambda _: Response(500), tls=server) as starting:
        more = {port: 'protocol = "tcp"\nclose_on_down = true\n' + health(f'path = "/readyz", tls = true{keys}') for keys, port in ports.items()}
        with Proxy(binary, "".join(service(f"s{port}", port, [ready.address, starting.address], text) for port, text in more.items())) as proxy:
            *trusting, doubting = ports.values()
            assert {fetch(port, tls=client).body for port in trusting for _ in range(4)} == {b"ready"}
            until("the certificate is refused", lambda: f"{ready.address} of service s{doubting} is down, because its health check fails: the TLS" in proxy.said())


def test_a_check_sends_and_expects_as_for_the_primary_of_redis(binary):
    port, primary = free_port(), ["a"]

    def redis(name):
        def serve(connection):
            if connection.recv(100) != b"INFO replication\r\n":
                return connection.sendall(name.encode())
            for part in (b"$20\r\nrol", b"e:master\r\n" if primary[0] == name else b"e:slave\r\n"):
                connection.sendall(part)
            return read_all(connection)

        return TcpServer(serve)

    check = health(r'send = "INFO replication\r\n", expect = "role:master"', timeout="1s")
    with redis("a") as a, redis("b") as b, Proxy(binary, service("redis", port, [a.address, b.address], 'protocol = "tcp"\nclose_on_down = true\n' + check)) as proxy:
        for name in "ab":
            primary[0] = name
            until(f"only {name} serves", lambda name=name: {exchange(port, b"?") for _ in range(4)} == {name.encode()})
        until("the log says why", lambda: 'no answer with "role:master" within 1s' in proxy.said())


def test_a_program_is_a_check_and_is_killed_with_its_children_when_it_hangs(binary, folder):
    port, program = free_port(), folder / "check"
    with Origin("a") as a, Origin("b") as b, Origin("c") as c:
        cases = f"{HOST}:{a.port}:) exit 0 ;; {HOST}:{b.port}:) exit 3 ;; *) sleep 600 & echo $! >>{folder}/hung; wait ;;"
        program.write_text(f'#!/bin/sh\ncase "$QUORATE_TARGET_HOST:$HAPROXY_SERVER_PORT:$SECRET" in {cases} esac\n')
        program.chmod(0o755)
        toml = service("web", port, [a.address, b.address, c.address], health(f'command = "{program}"', timeout="1s"))
        with Proxy(binary, toml, environment={"SECRET": "of the proxy"}) as proxy:
            until("both fail", lambda: "ends with exit status: 3" in proxy.said() and "no answer within 1s" in proxy.said())
            until("only one serves", lambda: serving(port) == {b"a"})
            command_line = Path("/proc", (folder / "hung").read_text().split()[0], "cmdline")
            until("the child is gone", lambda: not command_line.exists() or not command_line.read_text())
            proxy.stop()
        for flags in ([], ["--check"]):
            with Proxy(binary, toml, "--check-dirs", folder / "other", *flags, ports=[]) as proxy:
                assert proxy.exit_status() != 0 and "--check-dirs" in proxy.said()


def test_a_proxy_of_a_cluster_runs_only_the_programs_that_it_allows(operator, folder):
    port, program = free_port(), folder / "check"
    program.write_text(f"#!/bin/sh\ntouch {folder}/ran\n")
    program.chmod(0o755)
    with Origin() as origin:
        operator.do(f"service create web --listen {HOST}:{port} --to {origin.address} --set health.command={program}")
        operator.proxy().says("--check-dirs")
        assert not (folder / "ran").exists()
        operator.proxy("--check-dirs", folder).wait_for_port(port)
        until("it runs", (folder / "ran").exists)
