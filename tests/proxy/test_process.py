"""The proxy as a process: wrong configurations, ports, reloads, takeovers, draining, limits and the access log."""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import re
import resource
import shutil
import signal
import socket
import stat
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import rig
from rig import HOST, Process, free_port, is_listening, new_folder

from .harness import PATIENCE_S, Origin, Proxy, Request, Response, fetch, service, until

TAKEOVER = '[proxy]\ntakeover = "sock"\n'


def attempt(binary: str, text: str | bytes | None, *flags: object) -> subprocess.CompletedProcess[str]:
    """Runs a proxy that is expected to end by itself."""
    home = new_folder("attempt")
    if text is not None:
        (home / "proxy.toml").write_bytes(text.encode() if isinstance(text, str) else text)
        flags = ("--config", "proxy.toml", *flags)
    return rig.attempt(binary, "proxy", *flags, cwd=home, timeout=PATIENCE_S)


def refused(result: subprocess.CompletedProcess[str], *words: str) -> None:
    assert result.returncode in (1, 2) and all(word in result.stderr for word in words), (words, result.returncode, result.stderr)


@contextlib.contextmanager
def connected(port: int) -> Iterator[http.client.HTTPConnection]:
    connection = http.client.HTTPConnection(HOST, port, timeout=PATIENCE_S)
    connection.connect()
    connection.auto_open = False
    with contextlib.closing(connection):
        yield connection


def ask(connection: http.client.HTTPConnection) -> bytes:
    connection.request("GET", "/")
    return connection.getresponse().read()


@contextlib.contextmanager
def successor(binary: str, old: Proxy, text: str, *flags: object, **options: Any) -> Iterator[Proxy]:
    with Proxy(binary, text, "--takeover", old.home / "sock", *flags, **options) as new:
        new.says("took over")
        yield new


class Gate:
    """An origin's answers, which for /wait come only when the gate is open."""

    def __init__(self) -> None:
        self.reached, self.open = threading.Event(), threading.Event()

    def __call__(self, request: Request) -> Response:
        if request.path == "/wait":
            self.reached.set()
            self.open.wait(PATIENCE_S)
        return Response(body=b"through")

    def enter(self, connection: http.client.HTTPConnection) -> None:
        connection.request("GET", "/wait")
        assert self.reached.wait(PATIENCE_S)


# -- the configuration ----------------------------------------------------------------------------------------------------


WEB = f'[services.web]\nlisten = "{HOST}:1"\n'
#: The text, and what the error says of the place and of the remedy.
WRONG_FILES = {
    "an open list": (WEB + 'targets = ["a:1"\n', ":3:", "]"),
    "an unknown key": (WEB + "target = []\n", ":3:", "`targets`"),
    "an unknown policy": (WEB + 'policy = "leastconn"\n', ":3:", "least-connections"),
    "a URL as a target": (WEB + 'targets = [\n"a:1",\n"http://b:1",\n]\n', ":5:", "without http://"),
    "a target twice": (WEB + 'targets = ["a:1", "a:1"]\n', ":3: services.web.targets", "larger weight"),
    "a duration without a unit": (WEB + "timeouts.idle = 60\n", ":3:", '"30s"'),
    "a duration of zero": (WEB + 'timeouts.idle = "0s"\n', ":3: services.web.timeouts", "long time"),
    "a route to nowhere": (WEB + 'routes = [{ to = "api" }]\n', ":3: services.web.routes", "no service api"),
    "a cookie for TCP": (WEB + 'protocol = "tcp"\nsticky = "cookie:a"\n', ":4: services.web.sticky", "remove it"),
    "a missing certificate": (WEB + 'tls.certificates = [{ cert = "no.pem", key = "no.key" }]\n', ":3: services.web.tls", "no.pem"),
    "a port twice": (WEB + '[services.www]\nlisten = ":1"\n', ":4: services.www.listen", "another port"),
    "the admin's port": (WEB + f'[proxy]\nadmin = "{HOST}:1"\n', ":2: services.web.listen", "proxy.admin"),
    "no threads": (WEB + "[proxy]\nthreads = 0\n", ":4: proxy.threads", "1 to 256"),
    "a sample that is no number": (WEB + "[proxy]\naccess_log_sample = nan\n", ":4: proxy.access_log_sample", "0 to 1"),
    "a capital in a name": ("[services.Web]\n", ":1: services.Web", "small letters"),
    "an empty file": ("", ": there is no service", "[services.web]"),
    "Windows-1252": (f"# größer\n{WEB}".encode("cp1252"), ":1:", "UTF-8"),
    "17 MiB": (b"#" * (17 << 20), ": the file is larger", "16 MiB"),
    "deep nesting": (WEB + "routes = " + "[" * 100_000, ":3:", ""),
    "too many targets": (service("web", None, [f"a:{port + 1}" for port in range(10_001)]), ":2: services.web.targets", "at most 10000"),
    "too many routes": (WEB + "routes = [" + '{ to = "web" },' * 1001 + "]", ":3: services.web.routes", "at most 1000"),
    "too many services": ("".join(f"[services.s{number:05}]\n" for number in range(20_001)), ":20001:", "more than 20000 services"),
}


@pytest.mark.parametrize("case", WRONG_FILES)
def test_a_wrong_file_is_refused_with_its_line_and_a_remedy(binary, case):
    text, place, remedy = WRONG_FILES[case]
    refused(attempt(binary, text, "--check"), "proxy.toml" + place, remedy)


def test_an_access_log_needs_its_folder(binary):
    refused(attempt(binary, WEB + '[proxy]\naccess_log = "nowhere/log"\n', "--check"), "access_log", "no folder")


def test_wrong_flags_are_named(binary):
    listen = ("--listen", f"{HOST}:{free_port()}")
    refused(attempt(binary, None, *listen), "--to")
    refused(attempt(binary, None, "--listen", "8080", "--to", "a:1"), "--listen", ":8080")
    refused(attempt(binary, None, *listen, "--to", "a"), "--to", "a host and a port")
    refused(attempt(binary, None, *listen, "--to", listen[1]), "--to", "where this service listens")
    refused(attempt(binary, None, *listen, "--to", "a:1", "--threads", 0), "--threads", "1 to 256")
    refused(attempt(binary, None, *listen, "--to", "a:1", "--access-log", "no/log"), "no/log")
    refused(attempt(binary, None, "--config", "missing.toml"), "missing.toml")
    refused(attempt(binary, "", "--policy", "hash"), "--policy")
    refused(attempt(binary, service("web", free_port(), []), "--takeover", "proxy.toml"), "not a socket")


def test_a_file_from_windows_is_read_and_check_opens_no_port(binary):
    with Origin() as origin:
        text = "\ufeff" + service("web", origin.port, ["a:1"], "# café").replace("\n", "\r\n")
        assert attempt(binary, text, "--check").returncode == 0
        refused(attempt(binary, text + "retries = 11\r\n", "--check"), "proxy.toml:5:")


@pytest.mark.parametrize("protocol", ["http", "udp"])
def test_a_port_of_another_proxy_is_refused(binary, protocol):
    text = service("web", free_port(), [], f'protocol = "{protocol}"')
    with Proxy(binary, text, "--threads", 2) as first:
        first.says("serving with")
        refused(attempt(binary, text), "proxy.toml:2:", "in use", "--takeover")


def test_every_thread_gets_a_socket_and_clients(binary):
    port = free_port()
    with Proxy(binary, service("web", port, []), "--threads", 3) as proxy, contextlib.ExitStack() as stack:
        proxy.says("serving with")
        proxy.pause()
        for _ in range(60):
            stack.enter_context(connected(port))
        rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()]
        queues = {row[9]: int(row[4].split(":")[1], 16) for row in rows if row[1].endswith(f":{port:04X}") and row[3] == "0A"}
        assert len(queues) == 3 and all(queues.values()), queues


# -- reloads --------------------------------------------------------------------------------------------------------------


def test_an_open_connection_follows_the_file_and_a_bad_file_changes_nothing(binary):
    port, other = free_port(), free_port()
    with Origin("a") as a, Origin("b") as b, Proxy(binary, service("web", port, [a.address])) as proxy, connected(port) as client:
        assert ask(client) == b"a"
        taken = service("web", port, [b.address]) + service("x", other, []) + service("y", a.port, [])
        for count, text in enumerate(["[services.web", "", taken], 1):
            proxy.write(text)
            proxy.says("stays in force", count)
            assert ask(client) == fetch(port).body == b"a" and not is_listening(other)
        proxy.file.unlink()
        proxy.says("is gone")
        proxy.file.write_text(service("renamed", port, [b.address]))
        proxy.says("reloaded")
        assert ask(client) == b"b"


def test_a_port_can_be_added_removed_and_given_another_protocol(binary):
    first, second = free_port(), free_port()
    with Origin() as origin, Proxy(binary, service("web", first, [origin.address])) as proxy, connected(first) as client:
        assert ask(client) == b"origin"
        proxy.reconfigure(service("web", second, [origin.address]))
        until("the old port is closed", lambda: not is_listening(first))
        assert ask(client) == fetch(second).body == b"origin"
        proxy.reconfigure(service("web", first, [origin.address]) + service("raw", second, [origin.address], 'protocol = "tcp"'))
        assert fetch(first).body == fetch(second).body == b"origin"
        assert "X-Forwarded-For" not in origin.requests[-1].headers


def test_replacing_all_checked_targets_at_once_fails_no_request(binary):
    port, checked, may_answer = free_port(), threading.Event(), threading.Event()

    def slow_check(request: Request) -> Response:
        if request.path == "/health":
            checked.set()
            may_answer.wait(PATIENCE_S)
        return Response()

    health = 'health = { path = "/health", timeout = "1m" }'
    with Origin() as a, Origin(answer=slow_check) as b, Proxy(binary, service("web", port, [a.address], health)) as proxy, connected(port) as client:
        proxy.reconfigure(service("web", port, [b.address], health))
        assert checked.wait(PATIENCE_S)
        client.request("GET", "/")
        threading.Timer(0.3, may_answer.set).start()
        assert client.getresponse().status == 200


def test_a_connection_without_a_certificate_is_not_served_once_certificates_are_required(binary):
    port = free_port()
    with Origin() as origin, Proxy(binary, service("web", port, [origin.address])) as proxy, connected(port) as client:
        assert ask(client) == b"origin"
        subprocess.run(["openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=web", "-addext", "subjectAltName=DNS:web",
                        "-keyout", "key", "-out", "cert"], cwd=proxy.home, check=True, capture_output=True)
        proxy.reconfigure(service("web", port, [origin.address], 'tls = { certificates = [{ cert = "cert", key = "key" }], client_ca = "cert" }'))
        with contextlib.suppress(OSError):
            ask(client)
        assert len(origin.requests) == 1


# -- takeovers ------------------------------------------------------------------------------------------------------------


def test_queued_connections_survive_a_takeover_by_fewer_threads(binary):
    port = free_port()
    with Origin() as origin, contextlib.ExitStack() as stack:
        text = service("web", port, [origin.address])
        old = stack.enter_context(Proxy(binary, TAKEOVER + text, "--threads", 4, "--clients-max", 1))
        old.says("serving with")
        assert stat.S_IMODE((old.home / "sock").stat().st_mode) == 0o600
        first = stack.enter_context(connected(port))
        assert ask(first) == b"origin"
        queued = [stack.enter_context(connected(port)) for _ in range(20)]
        stack.enter_context(successor(binary, old, text, "--threads", 1))
        assert all(ask(client) == b"origin" for client in [first, *queued])
        assert old.exit_status() == 0
        assert all(fetch(port).status == 200 for _ in range(30))


def test_udp_dns_and_admin_are_taken_over_and_a_dropped_port_closes(binary):
    port, dns, admin, dropped = (free_port() for _ in range(4))
    with socket.socket(type=socket.SOCK_DGRAM) as target, socket.socket(type=socket.SOCK_DGRAM) as client:
        target.bind((HOST, 0))
        target.settimeout(PATIENCE_S)
        client.settimeout(PATIENCE_S)
        text = f'[proxy]\nadmin = "{HOST}:{admin}"\ndns = "{HOST}:{dns}"\n'
        text += service("echo", port, [f"{HOST}:{target.getsockname()[1]}"], 'protocol = "udp"')
        with Proxy(binary, text + service("gone", dropped, []), "--takeover", "sock") as old, successor(binary, old, text, "--threads", 3):
            until("the dropped port is closed", lambda: not is_listening(dropped))
            assert old.exit_status() == 0
            assert fetch(admin, "/health").status == 200
            client.sendto(b"ping", (HOST, port))
            target.sendto(*target.recvfrom(100))
            assert client.recv(100) == b"ping"
            client.sendto(b"id\0\0\0\1\0\0\0\0\0\0\4echo\7quorate\0\0\1\0\1", (HOST, dns))
            assert client.recv(512).startswith(b"id")


def test_a_successor_sends_nothing_to_a_target_that_is_down(binary):
    port, checked, may_answer = free_port(), threading.Event(), threading.Event()

    def sick(request: Request) -> Response:
        if request.path == "/health":
            checked.set()
            may_answer.wait(PATIENCE_S)
        return Response(500)

    with Origin() as good, Origin(answer=sick) as bad, Proxy(binary, TAKEOVER + service("web", port, [good.address])) as old:
        text = service("web", port, [good.address, bad.address], 'health = { path = "/health", timeout = "1m" }')
        with Proxy(binary, text, "--takeover", old.home / "sock") as new:
            assert checked.wait(PATIENCE_S)
            assert [fetch(port).status for _ in range(4)] == [200] * 4
            may_answer.set()
            new.says("took over")
            assert [fetch(port).status for _ in range(4)] == [200] * 4


def test_a_successor_that_is_stopped_while_it_starts_does_not_take_over(binary):
    port, gate = free_port(), Gate()
    with Origin(answer=gate) as origin, Proxy(binary, TAKEOVER + service("web", port, [origin.address])) as old:
        text = service("web", port, [origin.address], 'health = { path = "/wait", timeout = "1m" }')
        with Proxy(binary, text, "--takeover", old.home / "sock") as new:
            assert gate.reached.wait(PATIENCE_S)
            new.signal(signal.SIGTERM)
            gate.open.set()
            assert new.exit_status() == 0
        old.says("goes on serving")
        assert fetch(port).status == 200


def test_a_successor_that_fails_leaves_the_old_process_serving(binary):
    port = free_port()
    with Origin() as origin, Proxy(binary, TAKEOVER + (text := service("web", port, [origin.address]))) as old:
        refused(attempt(binary, text + service("x", origin.port, []), "--takeover", old.home / "sock", "--threads", 8), "in use")
        old.says("goes on serving")
        with connected(port) as client:
            assert ask(client) == ask(client) == b"origin"
        with successor(binary, old, text) as new:
            assert old.exit_status() == 0
            new.kill()
        with Proxy(binary, text, "--takeover", old.home / "sock"):  # the socket is left over
            assert fetch(port).status == 200


@pytest.mark.root
def test_another_user_cannot_take_over(binary):
    port = free_port()
    with Origin() as origin, Proxy(binary, TAKEOVER + service("web", port, [origin.address])) as old:
        (old.home / "sock").chmod(0o666)
        copy = shutil.copy(binary, old.home)
        result = rig.attempt(copy, "proxy", "--config", old.file, user=65534, timeout=PATIENCE_S)
        refused(result, "runs as user 0")
        old.says("runs as user 65534")
        assert fetch(port).status == 200


def test_systemd_learns_of_the_successor_that_sigusr2_starts(binary, folder):
    port = free_port()
    with Origin() as origin, socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(f"{folder}/notify")
        systemd.settimeout(PATIENCE_S)
        with Proxy(binary, TAKEOVER + service("web", port, [origin.address]), environment={"NOTIFY_SOCKET": f"{folder}/notify"}) as old:
            assert systemd.recv(100).decode().split() == [f"MAINPID={old.pid}", "READY=1"]
            old.signal(signal.SIGUSR2)
            new = int(re.findall(rb"MAINPID=(\d+)\nREADY=1", systemd.recv(100))[0])
            assert old.exit_status() == 0 and fetch(port).status == 200
            os.kill(new, signal.SIGTERM)
            assert systemd.recv(100).split() == [b"STOPPING=1"]


# -- draining and limits --------------------------------------------------------------------------------------------------


def test_sigterm_closes_the_port_and_finishes_open_and_queued_requests(binary):
    port, gate = free_port(), Gate()
    with Origin(answer=gate) as origin, Proxy(binary, service("web", port, [origin.address]), "--clients-max", 1) as proxy:
        with connected(port) as client:
            gate.enter(client)
            with connected(port) as queued:
                queued.request("GET", "/")
                proxy.signal(signal.SIGTERM)
                until("the port is closed", lambda: not is_listening(port))
                response = queued.getresponse()
                assert (response.read(), response.headers["Connection"]) == (b"through", "close")
            gate.open.set()
            assert client.getresponse().read() == b"through"
        assert proxy.exit_status() == 0


@pytest.mark.parametrize("limit", ["100ms", "1h"])
def test_a_drain_ends_at_its_timeout_or_a_second_signal(binary, limit):
    port, gate = free_port(), Gate()
    with Origin(answer=gate) as origin, Proxy(binary, service("web", port, [origin.address]), "--drain-timeout", limit) as proxy:
        with connected(port) as client:
            gate.enter(client)
            proxy.signal(signal.SIGTERM)
            proxy.says("draining 1 clients")
            if limit == "1h":
                proxy.signal(signal.SIGINT)
            assert proxy.exit_status() == 0 and "cutting off 1 clients" in proxy.said()
        gate.open.set()


def test_a_client_beyond_clients_max_waits_for_a_place(binary):
    port = free_port()
    with Origin() as origin, Proxy(binary, service("web", port, [origin.address]), "--clients-max", 1) as proxy, connected(port) as first:
        assert ask(first) == b"origin"
        with connected(port) as second:
            second.request("GET", "/")
            proxy.says("clients_max is reached")
            assert len(origin.requests) == 1
            first.close()
            assert second.getresponse().status == 200


def test_without_descriptors_the_proxy_pauses_and_recovers(binary):
    def ticks(pid: int) -> int:
        return sum(map(int, Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:13]))

    port = free_port()
    with Origin() as origin, Proxy(binary, service("web", port, [origin.address]), "--threads", 1) as proxy:
        proxy.says("serving with")
        resource.prlimit(proxy.pid, resource.RLIMIT_NOFILE, (40, 40))
        with contextlib.ExitStack() as stack:
            for _ in range(60):
                stack.enter_context(connected(port))
            proxy.says("no descriptor")
            before = ticks(proxy.pid)
            threading.Event().wait(1)
            assert ticks(proxy.pid) - before < os.sysconf("SC_CLK_TCK") / 5, "it spins"
        until("an answer", lambda: fetch(port).status == 200)


def test_the_limit_on_open_files_is_raised(binary, folder):
    limited = ["sh", "-c", 'ulimit -Sn 100 && ulimit -Hn 900 && exec "$@"', "sh"]
    proxy = Process(folder / "log").spawn(*limited, binary, "proxy", "--listen", f"{HOST}:{free_port()}", "--to", "a:1")
    proxy.says("up to 600 clients")
    assert resource.prlimit(proxy.pid, resource.RLIMIT_NOFILE) == (900, 900)


# -- the access log -------------------------------------------------------------------------------------------------------


def lines_of(path: Path) -> list[dict[str, Any]]:
    return [json.loads(line) for line in path.read_bytes().decode("ascii").split("\n")[:-1]]


def test_the_access_log_has_a_line_for_each_request_and_can_be_rotated(binary):
    port, path = free_port(), '/a"},{"status":500\\n'
    with Origin() as origin, Proxy(binary, service("web", port, [origin.address]), "--access-log", "access") as proxy:
        log = proxy.home / "access"
        fetch(port, path, "POST", body=b"12345")
        [line] = until("a line", lambda: lines_of(log))
        expected = {"service": "web", "method": "POST", "path": path, "status": 200, "target": origin.address, "bytes_in": 5, "bytes_out": 6}
        assert {key: line.get(key) for key in expected} == expected, line
        assert line["request_id"] == origin.requests[0].headers["X-Request-Id"]
        log.rename(proxy.home / "rotated")
        proxy.signal(signal.SIGHUP)
        until("a new file", log.exists)
        fetch(port, "/last")
        assert proxy.stop() == 0
        assert [line["path"] for line in lines_of(log)] == ["/last"]


def test_the_access_log_samples(binary):
    port = free_port()
    with Origin() as origin, Proxy(binary, service("web", port, [origin.address]), "--access-log", "access", "--access-log-sample", 0.25) as proxy:
        with connected(port) as client:
            for _ in range(400):
                ask(client)
        proxy.stop()
        assert 45 < len(lines_of(proxy.home / "access")) < 160  # six standard deviations


def test_a_log_that_nobody_reads_or_that_is_full_stalls_no_request(binary, folder):
    with Origin() as origin:
        os.mkfifo(f"{folder}/pipe")
        reader = os.open(f"{folder}/pipe", os.O_RDONLY | os.O_NONBLOCK)
        for log, requests in ((f"{folder}/pipe", 1200), ("/dev/full", 1)):
            port = free_port()
            with Proxy(binary, service("web", port, [origin.address]), "--access-log", log) as proxy:
                with connected(port) as client:
                    for _ in range(requests):
                        client.request("GET", "/" + '"' * 2000)
                        assert client.getresponse().read() == b"origin"
                proxy.says("drops lines")
                assert proxy.stop() == 0
        os.close(reader)
