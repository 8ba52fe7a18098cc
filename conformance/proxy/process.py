#!/usr/bin/env python3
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
import tempfile
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from harness import HOST, PATIENCE_S, Origin, Proxy, Request, Response, Skip, fetch, free_port, is_listening, main, service, until

TAKEOVER = '[proxy]\ntakeover = "sock"\n'


def attempt(binary: str, text: str | bytes | None, *flags: object, **options: Any) -> subprocess.CompletedProcess[str]:
    """Runs a proxy that is expected to end by itself."""
    with tempfile.TemporaryDirectory() as home:
        if text is not None:
            Path(home, "proxy.toml").write_bytes(text.encode() if isinstance(text, str) else text)
            flags = ("--config", "proxy.toml", *flags)
        command = [binary, "proxy", *map(str, flags)]
        return subprocess.run(command, cwd=home, capture_output=True, text=True, timeout=PATIENCE_S, check=False, **options)


def refused(result: subprocess.CompletedProcess[str], *words: str) -> None:
    assert result.returncode in (1, 2) and all(word in result.stderr for word in words), (words, result.returncode, result.stderr)


def logged(proxy: Proxy, words: str, count: int = 1) -> None:
    until(f"{words!r} in the log", lambda: proxy.log().count(words) >= count)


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
        logged(new, "took over")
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


def a_wrong_file_is_refused_with_its_line_and_a_remedy(binary: str) -> None:
    web = f'[services.web]\nlisten = "{HOST}:1"\n'
    cases: list[tuple[str | bytes, str, str]] = [
        (web + 'targets = ["a:1"\n', ":3:", "]"),
        (web + "target = []\n", ":3:", "`targets`"),
        (web + 'policy = "leastconn"\n', ":3:", "least-connections"),
        (web + 'targets = [\n"a:1",\n"http://b:1",\n]\n', ":5:", "without http://"),
        (web + 'targets = ["a:1", "a:1"]\n', ":3: services.web.targets", "larger weight"),
        (web + "timeouts.idle = 60\n", ":3:", '"30s"'),
        (web + 'timeouts.idle = "0s"\n', ":3: services.web.timeouts", "long time"),
        (web + 'routes = [{ to = "api" }]\n', ":3: services.web.routes", "no service api"),
        (web + 'protocol = "tcp"\nsticky = "cookie:a"\n', ":4: services.web.sticky", "remove it"),
        (web + 'tls.certificates = [{ cert = "no.pem", key = "no.key" }]\n', ":3: services.web.tls", "no.pem"),
        (web + '[services.www]\nlisten = ":1"\n', ":4: services.www.listen", "another port"),
        (web + f'[proxy]\nadmin = "{HOST}:1"\n', ":2: services.web.listen", "proxy.admin"),
        (web + "[proxy]\nthreads = 0\n", ":4: proxy.threads", "1 to 256"),
        (web + "[proxy]\naccess_log_sample = nan\n", ":4: proxy.access_log_sample", "0 to 1"),
        ("[services.Web]\n", ":1: services.Web", "small letters"),
        ("", ": there is no service", "[services.web]"),
        (web.encode("utf-16"), ":1:", "UTF-8"),
        (b"#" * (5 << 20), ": the file is larger", "4 MiB"),
        (web + "routes = " + "[" * 100_000, ":3:", ""),
        (service("web", None, [f"a:{port + 1}" for port in range(10_001)]), ":2: services.web.targets", "at most 10000"),
        (web + "routes = [" + '{ to = "web" },' * 1001 + "]", ":3: services.web.routes", "at most 1000"),
        ("".join(f"[services.s{number:04}]\n" for number in range(1001)), ":1001:", "more than 1000 services"),
    ]
    for text, place, remedy in cases:
        refused(attempt(binary, text, "--check"), "proxy.toml" + place, remedy)
    refused(attempt(binary, web + '[proxy]\naccess_log = "nowhere/log"\n', "--check"), "access_log", "no folder")


def wrong_flags_are_named(binary: str) -> None:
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


def a_file_from_windows_is_read_and_check_opens_no_port(binary: str) -> None:
    with Origin() as origin:
        text = "\ufeff" + service("web", origin.port, ["a:1"], "# café").replace("\n", "\r\n")
        assert attempt(binary, text, "--check").returncode == 0
        refused(attempt(binary, text + "retries = 11\r\n", "--check"), "proxy.toml:5:")


def a_port_of_another_proxy_is_refused(binary: str) -> None:
    for protocol in ("http", "udp"):
        text = service("web", free_port(), [], f'protocol = "{protocol}"')
        with Proxy(binary, text, "--threads", 2) as first:
            logged(first, "serving with")
            refused(attempt(binary, text), "proxy.toml:2:", "in use", "--takeover")


def every_thread_gets_a_socket_and_clients(binary: str) -> None:
    port = free_port()
    with Proxy(binary, service("web", port, []), "--threads", 3) as proxy, contextlib.ExitStack() as stack:
        logged(proxy, "serving with")
        proxy.process.send_signal(signal.SIGSTOP)
        for _ in range(60):
            stack.enter_context(connected(port))
        rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()]
        queues = {row[9]: int(row[4].split(":")[1], 16) for row in rows if row[1].endswith(f":{port:04X}") and row[3] == "0A"}
        assert len(queues) == 3 and all(queues.values()), queues


# -- reloads --------------------------------------------------------------------------------------------------------------


def an_open_connection_follows_the_file_and_a_bad_file_changes_nothing(binary: str) -> None:
    port, other = free_port(), free_port()
    with Origin("a") as a, Origin("b") as b, Proxy(binary, service("web", port, [a.address])) as proxy, connected(port) as client:
        assert ask(client) == b"a"
        taken = service("web", port, [b.address]) + service("x", other, []) + service("y", a.port, [])
        for count, text in enumerate(["[services.web", "", taken], 1):
            proxy.write(text)
            logged(proxy, "stays in force", count)
            assert ask(client) == fetch(port).body == b"a" and not is_listening(other)
        proxy.file.unlink()
        logged(proxy, "is gone")
        proxy.file.write_text(service("renamed", port, [b.address]))
        logged(proxy, "reloaded")
        assert ask(client) == b"b"


def a_port_can_be_added_removed_and_given_another_protocol(binary: str) -> None:
    first, second = free_port(), free_port()
    with Origin() as origin, Proxy(binary, service("web", first, [origin.address])) as proxy, connected(first) as client:
        assert ask(client) == b"origin"
        proxy.reconfigure(service("web", second, [origin.address]))
        until("the old port is closed", lambda: not is_listening(first))
        assert ask(client) == fetch(second).body == b"origin"
        proxy.reconfigure(service("web", first, [origin.address]) + service("raw", second, [origin.address], 'protocol = "tcp"'))
        assert fetch(first).body == fetch(second).body == b"origin"
        assert "X-Forwarded-For" not in origin.requests[-1].headers


def replacing_all_checked_targets_at_once_fails_no_request(binary: str) -> None:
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


def a_connection_without_a_certificate_is_not_served_once_certificates_are_required(binary: str) -> None:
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


def queued_connections_survive_a_takeover_by_fewer_threads(binary: str) -> None:
    port = free_port()
    with Origin() as origin, contextlib.ExitStack() as stack:
        text = service("web", port, [origin.address])
        old = stack.enter_context(Proxy(binary, TAKEOVER + text, "--threads", 4, "--clients-max", 1))
        logged(old, "serving with")
        assert stat.S_IMODE((old.home / "sock").stat().st_mode) == 0o600
        first = stack.enter_context(connected(port))
        assert ask(first) == b"origin"
        queued = [stack.enter_context(connected(port)) for _ in range(20)]
        stack.enter_context(successor(binary, old, text, "--threads", 1))
        assert all(ask(client) == b"origin" for client in [first, *queued])
        assert old.process.wait(PATIENCE_S) == 0
        assert all(fetch(port).status == 200 for _ in range(30))


def udp_dns_and_admin_are_taken_over_and_a_dropped_port_closes(binary: str) -> None:
    port, dns, admin, dropped = (free_port() for _ in range(4))
    with socket.socket(type=socket.SOCK_DGRAM) as target, socket.socket(type=socket.SOCK_DGRAM) as client:
        target.bind((HOST, 0))
        target.settimeout(PATIENCE_S)
        client.settimeout(PATIENCE_S)
        text = f'[proxy]\nadmin = "{HOST}:{admin}"\ndns = "{HOST}:{dns}"\n'
        text += service("echo", port, [f"{HOST}:{target.getsockname()[1]}"], 'protocol = "udp"')
        with Proxy(binary, text + service("gone", dropped, []), "--takeover", "sock") as old, successor(binary, old, text, "--threads", 3):
            until("the dropped port is closed", lambda: not is_listening(dropped))
            assert old.process.wait(PATIENCE_S) == 0
            assert fetch(admin, "/health").status == 200
            client.sendto(b"ping", (HOST, port))
            target.sendto(*target.recvfrom(100))
            assert client.recv(100) == b"ping"
            client.sendto(b"id\0\0\0\1\0\0\0\0\0\0\4echo\7quorate\0\0\1\0\1", (HOST, dns))
            assert client.recv(512).startswith(b"id")


def a_successor_sends_nothing_to_a_target_that_is_down(binary: str) -> None:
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
            logged(new, "took over")
            assert [fetch(port).status for _ in range(4)] == [200] * 4


def a_successor_that_is_stopped_while_it_starts_does_not_take_over(binary: str) -> None:
    port, gate = free_port(), Gate()
    with Origin(answer=gate) as origin, Proxy(binary, TAKEOVER + service("web", port, [origin.address])) as old:
        text = service("web", port, [origin.address], 'health = { path = "/wait", timeout = "1m" }')
        with Proxy(binary, text, "--takeover", old.home / "sock") as new:
            assert gate.reached.wait(PATIENCE_S)
            new.process.terminate()
            gate.open.set()
            assert new.process.wait(PATIENCE_S) == 0
        logged(old, "goes on serving")
        assert fetch(port).status == 200


def a_successor_that_fails_leaves_the_old_process_serving(binary: str) -> None:
    port = free_port()
    with Origin() as origin, Proxy(binary, TAKEOVER + (text := service("web", port, [origin.address]))) as old:
        refused(attempt(binary, text + service("x", origin.port, []), "--takeover", old.home / "sock", "--threads", 8), "in use")
        logged(old, "goes on serving")
        with connected(port) as client:
            assert ask(client) == ask(client) == b"origin"
        with successor(binary, old, text) as new:
            assert old.process.wait(PATIENCE_S) == 0
            new.process.kill()
            new.process.wait()
        with Proxy(binary, text, "--takeover", old.home / "sock"):  # the socket is left over
            assert fetch(port).status == 200


def another_user_cannot_take_over(binary: str) -> None:
    if os.geteuid() != 0:
        raise Skip("only root can start a process of another user")
    port = free_port()
    with Origin() as origin, Proxy(binary, TAKEOVER + service("web", port, [origin.address])) as old:
        (old.home / "sock").chmod(0o666)
        copy = shutil.copy(binary, old.home)
        result = subprocess.run([copy, "proxy", "--config", old.file], user=65534, capture_output=True, text=True, timeout=PATIENCE_S, check=False)
        refused(result, "runs as user 0")
        logged(old, "runs as user 65534")
        assert fetch(port).status == 200


def systemd_learns_of_the_successor_that_sigusr2_starts(binary: str) -> None:
    port = free_port()
    with Origin() as origin, socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd, tempfile.TemporaryDirectory() as home:
        systemd.bind(f"{home}/notify")
        systemd.settimeout(PATIENCE_S)
        with Proxy(binary, TAKEOVER + service("web", port, [origin.address]), env={**os.environ, "NOTIFY_SOCKET": f"{home}/notify"}) as old:
            assert systemd.recv(100).decode().split() == [f"MAINPID={old.process.pid}", "READY=1"]
            old.process.send_signal(signal.SIGUSR2)
            new = int(re.findall(rb"MAINPID=(\d+)\nREADY=1", systemd.recv(100))[0])
            assert old.process.wait(PATIENCE_S) == 0 and fetch(port).status == 200
            os.kill(new, signal.SIGTERM)
            assert systemd.recv(100).split() == [b"STOPPING=1"]


# -- draining and limits --------------------------------------------------------------------------------------------------


def sigterm_closes_the_port_and_finishes_open_and_queued_requests(binary: str) -> None:
    port, gate = free_port(), Gate()
    with Origin(answer=gate) as origin, Proxy(binary, service("web", port, [origin.address]), "--clients-max", 1) as proxy:
        with connected(port) as client:
            gate.enter(client)
            with connected(port) as queued:
                queued.request("GET", "/")
                proxy.process.terminate()
                until("the port is closed", lambda: not is_listening(port))
                response = queued.getresponse()
                assert (response.read(), response.headers["Connection"]) == (b"through", "close")
            gate.open.set()
            assert client.getresponse().read() == b"through"
        assert proxy.process.wait(PATIENCE_S) == 0


def a_drain_ends_at_its_timeout_or_a_second_signal(binary: str) -> None:
    for limit in ("100ms", "1h"):
        port, gate = free_port(), Gate()
        with Origin(answer=gate) as origin, Proxy(binary, service("web", port, [origin.address]), "--drain-timeout", limit) as proxy:
            with connected(port) as client:
                gate.enter(client)
                proxy.process.terminate()
                logged(proxy, "draining 1 clients")
                if limit == "1h":
                    proxy.process.send_signal(signal.SIGINT)
                assert proxy.process.wait(PATIENCE_S) == 0 and "cutting off 1 clients" in proxy.log()
            gate.open.set()


def a_client_beyond_clients_max_waits_for_a_place(binary: str) -> None:
    port = free_port()
    with Origin() as origin, Proxy(binary, service("web", port, [origin.address]), "--clients-max", 1) as proxy, connected(port) as first:
        assert ask(first) == b"origin"
        with connected(port) as second:
            second.request("GET", "/")
            logged(proxy, "clients_max is reached")
            assert len(origin.requests) == 1
            first.close()
            assert second.getresponse().status == 200


def without_descriptors_the_proxy_pauses_and_recovers(binary: str) -> None:
    def ticks(pid: int) -> int:
        return sum(map(int, Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:13]))

    port = free_port()
    with Origin() as origin, Proxy(binary, service("web", port, [origin.address]), "--threads", 1) as proxy:
        logged(proxy, "serving with")
        resource.prlimit(proxy.process.pid, resource.RLIMIT_NOFILE, (40, 40))
        with contextlib.ExitStack() as stack:
            for _ in range(60):
                stack.enter_context(connected(port))
            logged(proxy, "no descriptor")
            before = ticks(proxy.process.pid)
            threading.Event().wait(1)
            assert ticks(proxy.process.pid) - before < os.sysconf("SC_CLK_TCK") / 5, "it spins"
        until("an answer", lambda: fetch(port).status == 200)


def the_limit_on_open_files_is_raised(binary: str) -> None:
    with tempfile.TemporaryDirectory() as home:
        limited = Path(home, "limited")
        limited.write_text(f'#!/bin/sh\nulimit -Sn 100 && ulimit -Hn 900 && exec "{binary}" "$@"\n')
        proxy = subprocess.Popen(["sh", limited, "proxy", "--listen", f"{HOST}:{free_port()}", "--to", "a:1"], stderr=subprocess.PIPE, text=True)
        with proxy:
            try:
                assert "up to 600 clients" in next(line for line in proxy.stderr or [] if "serving with" in line)
                assert resource.prlimit(proxy.pid, resource.RLIMIT_NOFILE) == (900, 900)
            finally:
                proxy.kill()


# -- the access log -------------------------------------------------------------------------------------------------------


def lines_of(path: Path) -> list[dict[str, Any]]:
    return [json.loads(line) for line in path.read_bytes().decode("ascii").split("\n")[:-1]]


def the_access_log_has_a_line_for_each_request_and_can_be_rotated(binary: str) -> None:
    port, path = free_port(), '/a"},{"status":500\\n'
    with Origin() as origin, Proxy(binary, service("web", port, [origin.address]), "--access-log", "access") as proxy:
        log = proxy.home / "access"
        fetch(port, path, "POST", body=b"12345")
        [line] = until("a line", lambda: lines_of(log))
        expected = {"service": "web", "method": "POST", "path": path, "status": 200, "target": origin.address, "bytes_in": 5, "bytes_out": 6}
        assert {key: line.get(key) for key in expected} == expected, line
        assert line["request_id"] == origin.requests[0].headers["X-Request-Id"]
        log.rename(proxy.home / "rotated")
        proxy.process.send_signal(signal.SIGHUP)
        until("a new file", log.exists)
        fetch(port, "/last")
        proxy.process.terminate()
        assert proxy.process.wait(PATIENCE_S) == 0
        assert [line["path"] for line in lines_of(log)] == ["/last"]


def the_access_log_samples(binary: str) -> None:
    port = free_port()
    with Origin() as origin, Proxy(binary, service("web", port, [origin.address]), "--access-log", "access", "--access-log-sample", 0.25) as proxy:
        with connected(port) as client:
            for _ in range(400):
                ask(client)
        proxy.process.terminate()
        proxy.process.wait(PATIENCE_S)
        assert 45 < len(lines_of(proxy.home / "access")) < 160  # six standard deviations


def a_log_that_nobody_reads_or_that_is_full_stalls_no_request(binary: str) -> None:
    with Origin() as origin, tempfile.TemporaryDirectory() as home:
        os.mkfifo(f"{home}/pipe")
        reader = os.open(f"{home}/pipe", os.O_RDONLY | os.O_NONBLOCK)
        for log, requests in ((f"{home}/pipe", 1200), ("/dev/full", 1)):
            port = free_port()
            with Proxy(binary, service("web", port, [origin.address]), "--access-log", log) as proxy:
                with connected(port) as client:
                    for _ in range(requests):
                        client.request("GET", "/" + '"' * 2000)
                        assert client.getresponse().read() == b"origin"
                logged(proxy, "drops lines")
                proxy.process.terminate()
                assert proxy.process.wait(PATIENCE_S) == 0
        os.close(reader)


CHECKS = [
    a_log_that_nobody_reads_or_that_is_full_stalls_no_request,
    a_wrong_file_is_refused_with_its_line_and_a_remedy,
    wrong_flags_are_named,
    a_file_from_windows_is_read_and_check_opens_no_port,
    a_port_of_another_proxy_is_refused,
    every_thread_gets_a_socket_and_clients,
    an_open_connection_follows_the_file_and_a_bad_file_changes_nothing,
    a_port_can_be_added_removed_and_given_another_protocol,
    replacing_all_checked_targets_at_once_fails_no_request,
    a_connection_without_a_certificate_is_not_served_once_certificates_are_required,
    queued_connections_survive_a_takeover_by_fewer_threads,
    udp_dns_and_admin_are_taken_over_and_a_dropped_port_closes,
    a_successor_sends_nothing_to_a_target_that_is_down,
    a_successor_that_is_stopped_while_it_starts_does_not_take_over,
    a_successor_that_fails_leaves_the_old_process_serving,
    another_user_cannot_take_over,
    systemd_learns_of_the_successor_that_sigusr2_starts,
    sigterm_closes_the_port_and_finishes_open_and_queued_requests,
    a_drain_ends_at_its_timeout_or_a_second_signal,
    a_client_beyond_clients_max_waits_for_a_place,
    without_descriptors_the_proxy_pauses_and_recovers,
    the_limit_on_open_files_is_raised,
    the_access_log_has_a_line_for_each_request_and_can_be_rotated,
    the_access_log_samples,
]

if __name__ == "__main__":
    main("process", CHECKS, at_once=4)
