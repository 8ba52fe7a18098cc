"""Unix sockets, affinity, backups, and a database that fails over."""

from __future__ import annotations

import collections
import concurrent.futures
import contextlib
import json
import socket
import ssl
import sys
import threading
import urllib.parse
from pathlib import Path

import pytest
from rig import HOST, free_port, is_listening, new_folder
from rig.pki import Authority

from .harness import PATIENCE_S, Origin, Proxy, Response, fetch, service, until
from .layer4 import TcpServer, ask, connect, echo, exchange, read_all
from .test_health import health
from .test_transport import TCP, is_reset


class SocketOrigin(Origin):
    """An origin on a Unix socket."""

    address_family = socket.AF_UNIX

    def __init__(self, path: Path, **options) -> None:
        self.path = str(path)
        super().__init__(path.name, **options)
        self.address = f"unix:{path}"

    def server_bind(self) -> None:
        self.socket.bind(self.path)

    def finish_request(self, request, client_address) -> None:
        handler = type("Handler", (self.RequestHandlerClass,), {"disable_nagle_algorithm": False})
        handler(request, client_address, self)


def tables(*targets: dict[str, object]) -> str:
    """The line `targets`, with a table for each."""
    return "targets = [" + ", ".join("{" + ", ".join(f"{key} = {json.dumps(value)}" for key, value in each.items()) + "}" for each in targets) + "]\n"


def web(port: int, more: str) -> str:
    return f'[services.web]\nlisten = "{HOST}:{port}"\n{more}'


def bodies(port: int, count: int = 6, **headers: str) -> set[bytes]:
    return {fetch(port, headers=headers).body for _ in range(count)}


# -- Unix sockets ---------------------------------------------------------------------------------------------------------


def test_a_unix_socket_serves_http_tcp_tls_and_checks(binary):
    home, (plain, tcp, secure, of_flags) = new_folder("s"), (free_port() for _ in range(4))
    ca = Authority(home / "ca", "test")
    ca.issue("target", hosts="DNS:app.test")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(ca.cert("target"), ca.key("target"))
    with SocketOrigin(home / "a") as a, SocketOrigin(home / "b", tls=context) as b:
        toml = service("plain", plain, [a.address, f"unix:{home}/missing"], health('path = "/up"')) + service("tcp", tcp, [a.address], TCP)
        toml += service("secure", secure, [b.address], f'target_tls = {{ ca = "{ca.cert()}", server_name = "app.test" }}')
        with Proxy(binary, toml) as proxy, Proxy(binary, None, "--listen", f"{HOST}:{of_flags}", "--to", a.address):
            until("the checks", lambda: f"unix:{home}/missing of service plain is down" in proxy.said() and a.requests)
            assert (a.requests[0].path, a.requests[0].headers["Host"]) == ("/up", "localhost")
            assert [bodies(port) for port in (plain, secure, of_flags)] == [{b"a"}, {b"b"}, {b"a"}]
            assert exchange(tcp, b"GET / HTTP/1.1\r\n\r\n").endswith(b"\r\n\r\na")


def test_a_cluster_reaches_only_the_sockets_that_the_proxy_allows(operator):
    home = new_folder("s")
    (home / "in").mkdir()
    with SocketOrigin(home / "in" / "a") as allowed, SocketOrigin(home / "inner") as forbidden:
        port = operator.web(flags=f"--to {allowed.address} --health /up")
        operator.do(f"target add web {forbidden.address}")
        operator.refuses(f"target add web unix:{home}/in/../inner", "is not a Unix socket")
        unaware = operator.proxy()
        until("the refusal", lambda: f"may not connect to {allowed.address}" in unaware.said() and is_listening(port))
        assert fetch(port).status == 503
        unaware.stop()
        operator.proxy("--socket-dirs", home / "in")
        until("the port", lambda: is_listening(port))
        assert bodies(port) == {b"a"} and not forbidden.connections
        assert f"may not connect to {forbidden.address}" in operator.do("service show web --over 50ms")
        assert operator.api(f"DELETE /v1/services/web/targets/{urllib.parse.quote(forbidden.address, safe='')}")[0] == 200
        operator.do(f"target update web {allowed.address} --backup --health-port 9")
        assert [(each["backup"], each["health_port"]) for each in operator.targets().values()] == [(True, 9)]
        operator.do(f"target update web {allowed.address} --health-port 0")
        assert "(backup)" in operator.do("service show web --over 50ms")
        server = "import socket, sys, time; s = socket.socket(socket.AF_UNIX); s.bind(sys.argv[1]); s.listen(); time.sleep(60)"
        registered = operator.background(f"target register web unix:{home}/own --grace 0s --", sys.executable, "-c", server, home / "own")
        until("the registration", lambda: f"unix:{home}/own" in operator.targets())
        registered.stop()


@pytest.mark.parametrize(
    ("lines", "why"),
    [
        ('targets = ["unix:app.sock"]', "with an absolute path"),
        ('targets = ["unix:/a"]\nprotocol = "udp"', "a udp service cannot reach unix:/a"),
        ('targets = ["unix:/a"]\ntarget_tls = {}', "add target_tls.server_name"),
        ('targets = ["unix:/a"]\n[proxy]\nsocket_dirs = ["/b"]', "may not connect to unix:/a"),
        ('targets = [{ address = "127.0.0.1:1", health_port = 2 }]', "add `health`"),
        ("close_on_down = true", "add `health`"),
        ('affinity = "cookie:a"\nprotocol = "tcp"', "reads no headers or cookies"),
        ('affinity = "cookie:a"\nsticky = "cookie:a"', "choose another name"),
    ],
)
def test_a_setting_that_cannot_work_is_refused(binary, lines, why):
    with Proxy(binary, web(free_port(), lines), "--check", ports=[]) as proxy:
        assert proxy.exit_status() != 0 and why in proxy.said(), proxy.said()


# -- affinity -------------------------------------------------------------------------------------------------------------


def test_a_cookie_holds_at_another_proxy_and_during_a_drain_and_moves_when_its_target_dies(binary):
    first, second = free_port(), free_port()
    with Origin("a") as a, Origin("b") as b, Origin("c") as c:
        more = 'affinity = "cookie:server"\ngroups = { default = 1, canary = 1 }\n'
        with Proxy(binary, web(first, more + tables({"address": a.address}, {"address": b.address, "group": "canary"}))):
            cookies = {}
            until("both groups", lambda: cookies.update({(answer := fetch(first)).body: answer.headers["Set-Cookie"]}) or len(cookies) == 2)
            assert all(cookie.endswith("; Path=/; HttpOnly; SameSite=Lax") and HOST not in cookie for cookie in cookies.values())
            of_a, of_b = (f"other=1; {cookies[name].split(';')[0]}" for name in (b"a", b"b"))
            assert bodies(first, 12, Cookie=of_a) == {b"a"} and "Set-Cookie" not in fetch(first, headers={"Cookie": of_a}).headers
            assert "Set-Cookie" in fetch(first, headers={"Cookie": "server=nonsense"}).headers
        more = 'affinity = "cookie:server"\ngroups = { default = 1, canary = 0 }\n'
        targets = tables({"address": c.address}, {"address": b.address, "group": "canary"}, {"address": a.address, "draining": True})
        with Proxy(binary, web(second, more + targets)):
            assert [bodies(second, Cookie=cookie) for cookie in (of_a, of_b, "")] == [{b"a"}, {b"c"}, {b"c"}]
            a.stop()
            moved = fetch(second, headers={"Cookie": of_a})
            assert moved.body == b"c" and moved.headers["Set-Cookie"] not in (None, *cookies.values())


@pytest.mark.parametrize(
    "more",
    [
        'affinity = "client"',
        'affinity = "header:X-User"',
        'affinity = "app-cookie:session"\ngroups = { default = 1, canary = 1 }',
        'affinity = "cookie:session"\npolicy = "hash"\nhash_by = "cookie:session"',
    ],
)
def test_no_load_parts_the_requests_of_a_session(binary, more):
    port, together = free_port(), threading.Barrier(20)
    with contextlib.ExitStack() as stack, concurrent.futures.ThreadPoolExecutor(20) as pool:
        answer = lambda name: lambda _: Response(body=name if together.wait(PATIENCE_S) >= 0 else b"")
        origins = [stack.enter_context(Origin(answer=answer(b"%d" % number))) for number in range(4)]
        groups = ["default", "canary" if "groups" in more else "default"] * 2
        stack.enter_context(Proxy(binary, web(port, f"{more}\n" + tables(*({"address": o.address, "group": g} for o, g in zip(origins, groups))))))
        answers = list(pool.map(lambda _: fetch(port, headers={"Cookie": "session=abc", "X-User": "ann"}), range(20)))
        assert list(collections.Counter((each.status, each.body, each.headers["Set-Cookie"]) for each in answers).values()) == [20]
        assert answers[0].status == 200 and "Set-Cookie" not in answers[0].headers


@pytest.mark.parametrize("protocol", ["http", "tcp"])
def test_a_tied_client_waits_for_its_target(binary, protocol):
    port, admin, may_answer = free_port(), free_port(), threading.Event()
    answer = lambda name: lambda _: Response(body=name if may_answer.wait(PATIENCE_S) else b"")
    more = f'protocol = "{protocol}"\naffinity = "client"\nconnections_max = 1\nqueue.wait_max = "30s"'
    with (
        Origin(answer=answer(b"a")) as a, Origin(answer=answer(b"b")) as b, concurrent.futures.ThreadPoolExecutor(3) as pool,
        Proxy(binary, service("web", port, [a.address, b.address], more), "--admin", f"{HOST}:{admin}"),
    ):
        requests = [pool.submit(fetch, port) for _ in range(3)]
        until("two wait", lambda: 'quorate_proxy_queued{service="web"} 2' in fetch(admin, "/metrics").body.decode())
        may_answer.set()
        assert {request.result().body for request in requests} in ({b"a"}, {b"b"})


def test_affinity_by_address_uses_the_forwarded_one(binary):
    port = free_port()
    with (
        Origin("a") as a, Origin("b") as b,
        Proxy(binary, service("web", port, [a.address, b.address], f'affinity = "client"\ntrusted_proxies = ["{HOST}"]')),
    ):
        seen = [bodies(port, 2, **{"X-Forwarded-For": f"192.0.2.{number}"}) for number in range(30)]
        assert all(len(each) == 1 for each in seen) and set.union(*seen) == {b"a", b"b"}


# -- backups and failover -------------------------------------------------------------------------------------------------


def test_a_backup_serves_only_while_the_other_target_is_gone(binary):
    port, to = free_port(), free_port()
    with Origin("backup") as backup, Proxy(binary, web(port, tables({"address": backup.address, "backup": True}, {"address": f"{HOST}:{to}"}))):
        assert bodies(port, 10) == {b"backup"}
        with Origin("main", port=to):
            until("the trial", lambda: fetch(port).body == b"main")
            assert bodies(port) == {b"main"}


def test_only_the_primary_of_a_database_ever_has_connections(binary):
    port, primary, may_answer, reached = free_port(), [b"b"], threading.Event(), []

    def member(name: bytes) -> tuple[TcpServer, Origin]:
        database = TcpServer(lambda connection: (reached.append(name), connection.sendall(name), echo(connection)))
        patroni = Origin(answer=lambda _: Response(200 if may_answer.wait(PATIENCE_S) and primary[0] == name else 302))
        return stack.enter_context(database), stack.enter_context(patroni)

    with contextlib.ExitStack() as stack:
        targets = tables(*({"address": database.address, "health_port": patroni.port} for database, patroni in map(member, (b"a", b"b"))))
        toml = web(port, TCP + targets + health("status = 200") + 'close_on_down = true\nqueue.wait_max = "30s"')
        proxy = stack.enter_context(Proxy(binary, toml))
        early = [stack.enter_context(connect(port)) for _ in range(4)]
        may_answer.set()
        assert [client.recv(1) for client in early] == [b"b"] * 4 and ask(early[0], b"x") == b"x"
        primary[0] = b"none"
        assert all(map(is_reset, early))
        assert exchange(port, b"x") == b"" and set(reached) == {b"b"}
        primary[0] = b"a"
        until("the promotion", lambda: exchange(port, b"x") == b"ax")
        assert "close_on_down" in proxy.said()


def test_requests_streams_and_tunnels_end_when_their_target_goes_down(binary):
    port, status, arrived = free_port(), [200], []
    heads = {b"/wait": b"", b"/stream": b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\na", b"/tunnel": b"HTTP/1.1 101 OK\r\nUpgrade: x\r\nConnection: upgrade\r\n\r\n"}

    def serve(connection: socket.socket) -> None:
        connection.sendall(heads[connection.recv(65536).split()[1]])
        arrived.append(connection)
        read_all(connection)

    with TcpServer(serve) as target, Origin(answer=lambda _: Response(status[0])) as check, contextlib.ExitStack() as stack:
        stack.enter_context(Proxy(binary, service("web", port, [target.address], health(f"port = {check.port}") + "close_on_down = true")))
        waiting, stream, tunnel = clients = [stack.enter_context(connect(port)) for _ in heads]
        for client, path in zip(clients, heads):
            client.sendall(b"GET %s HTTP/1.1\r\nHost: a\r\nConnection: upgrade\r\nUpgrade: x\r\n\r\n" % path)
        assert stream.recv(65536).startswith(b"HTTP/1.1 200") and tunnel.recv(65536).startswith(b"HTTP/1.1 101")
        until("all have arrived", lambda: len(arrived) == 3)
        status[0] = 503
        assert waiting.recv(65536).startswith(b"HTTP/1.1 502") and is_reset(tunnel)
        with contextlib.suppress(ConnectionResetError):
            assert read_all(stream) in (b"", b"a")
        until("the target's connections close", lambda: all(connection.fileno() < 0 for connection in arrived))
