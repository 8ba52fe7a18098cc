"""Targets that are given by name. Each test has a network of its own, with its own hosts file and name server."""

from __future__ import annotations

import collections
import concurrent.futures
import contextlib
import http.client
import json
import socket
import socketserver
import struct
import threading
import time
from pathlib import Path

import pytest
from rig import HOST, free_port, run
from rig.namespaces import own_namespaces

from .harness import PATIENCE_S, Origin, Proxy, Response, fetch, service, until
from .layer4 import ACCESS_LOG, ask, connect, logged

A, B, C = "127.0.0.2", "127.0.0.3", "127.0.0.4"


class NameServer(socketserver.UDPServer):
    """Answers with the IPv4 addresses in `names`, or with SERVFAIL while it `is_broken`."""

    def __init__(self) -> None:
        self.names: dict[str, list[str]] = {}
        self.ttl_s, self.is_broken = 1, False
        self.asked: collections.Counter[str] = collections.Counter()
        super().__init__((HOST, 53), socketserver.BaseRequestHandler)
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def finish_request(self, request, client_address) -> None:
        query, labels, at = request[0], [], 12
        while query[at]:
            labels.append(query[at + 1 : at + 1 + query[at]].decode())
            at += 1 + query[at]
        name, is_ipv4 = ".".join(labels), query[at + 1 : at + 3] == b"\0\1"
        self.asked[name] += 1
        code = 2 if self.is_broken else 0 if name in self.names else 3
        found = self.names[name] if is_ipv4 and code == 0 else []
        records = b"".join(struct.pack("!HHHIH", 0xC00C, 1, 1, self.ttl_s, 4) + socket.inet_aton(ip) for ip in found)
        self.socket.sendto(query[:2] + struct.pack("!5H", 0x8180 | code, 1, len(found), 0, 0) + query[12 : at + 5] + records, client_address)


@pytest.fixture
def dns(folder: Path):
    files = {
        "hosts": f"127.0.0.1 localhost\n::1 localhost\n{B} listed.test\n",
        "resolv.conf": f"nameserver {HOST}\nsearch other.test corp.test\n",
        "nsswitch.conf": "hosts: files dns\n",
    }
    with contextlib.ExitStack() as stack:
        try:
            stack.enter_context(own_namespaces())
        except PermissionError:
            pytest.skip("network namespaces need root")
        for name, text in files.items():
            (folder / name).write_text(text)
            run("mount", "--bind", folder / name, f"/etc/{name}")
        server = stack.enter_context(NameServer())
        yield server
        server.shutdown()


class Machine(Origin):
    """An origin on another address, with which it answers."""

    def __init__(self, ip: str, port: int, answer=None) -> None:
        self.ip, self.address_family = ip, socket.AF_INET6 if ":" in ip else socket.AF_INET
        super().__init__(ip, answer, port)

    def server_bind(self) -> None:
        self.server_address = (self.ip, self.port)
        super().server_bind()


def answers(port: int, count: int = 6) -> dict[str, int]:
    return collections.Counter(fetch(port).body.decode() for _ in range(count))


def reported(admin: int) -> dict:
    return json.loads(fetch(admin, "/report").body)["services"]["web"]["counters"]["targets"][0]


def test_each_address_is_balanced_checked_and_reported(binary, dns):
    port, admin, to, status = free_port(), free_port(), free_port(), [200]
    dns.names["app.corp.test"] = [A, B]
    checked = lambda request: Response(status[0] if request.path == "/up" else 200, A.encode())
    toml = service("web", port, [f"app:{to}", f"{C}:{to}"], 'slow_start = "1h"\nhealth = { path = "/up", interval = "30ms", timeout = "30s" }')
    with Machine(A, to, checked), Machine(B, to), Machine(C, to), Proxy(binary, ACCESS_LOG + toml, "--admin", f"{HOST}:{admin}") as proxy:
        until("both addresses", lambda: len(reported(admin).get("addresses", [])) == 2)
        assert answers(port) == {A: 2, B: 2, C: 2}
        assert {(line["target"], line.get("target_ip")) for line in logged(proxy, 6)} == {(f"app:{to}", A), (f"app:{to}", B), (f"{C}:{to}", None)}
        status[0] = 503
        until("the verdict", lambda: f"target app:{to} ({A}) of service web is down" in proxy.said())
        assert answers(port).keys() == {B, C}
        name = reported(admin)
        assert (name["address"], name["state"]) == (f"app:{to}", "up")
        assert [(each["address"], each["state"]) for each in name["addresses"]] == [(f"{A}:{to}", "down"), (f"{B}:{to}", "up")]
        metrics, labels = fetch(admin, "/metrics").body.decode(), f'service="web",group="default",target="app:{to}"'
        assert f"quorate_proxy_target_up{{{labels}}} 1" in metrics and f'quorate_proxy_address_up{{{labels},address="{A}:{to}"}} 0' in metrics


def test_traffic_follows_a_name_while_a_request_in_flight_finishes(binary, dns):
    port, admin, to, may_answer = free_port(), free_port(), free_port(), threading.Event()
    dns.names["app.test"] = [A]
    slow = lambda request: Response(200 if request.path != "/slow" or may_answer.wait(PATIENCE_S) else 500, A.encode())
    with (
        Machine(A, to, slow) as old, Machine(B, to) as new, concurrent.futures.ThreadPoolExecutor() as pool,
        Proxy(binary, service("web", port, [f"app.test:{to}"]), "--admin", f"{HOST}:{admin}", "--threads", 1),
    ):
        in_flight = pool.submit(fetch, port, "/slow")
        until("the slow request", lambda: old.requests)
        with contextlib.closing(http.client.HTTPConnection(HOST, port, timeout=PATIENCE_S)) as client:
            get = lambda: client.request("GET", "/") or client.getresponse().read().decode()
            assert get() == A
            dns.names["app.test"] = [B]
            until("the move", lambda: get() == B)
        assert answers(port) == {B: 6}
        may_answer.set()
        assert (in_flight.result().status, in_flight.result().body) == (200, A.encode())
        until("the old connections close", lambda: all(connection.fileno() < 0 for connection in old.connections))
        assert reported(admin)["counts"]["requests"] == len(old.requests) + len(new.requests)


def test_tcp_and_udp_follow_a_name(binary, dns):
    tcp, udp, to = free_port(), free_port(), free_port()
    dns.names["db.test"] = [A]
    toml = service("tcp", tcp, [f"db.test:{to}"], 'protocol = "tcp"') + service("udp", udp, [f"db.test:{to}"], 'protocol = "udp"')
    with Machine(A, to), Machine(B, to), Proxy(binary, toml, ports=[tcp]), contextlib.ExitStack() as stack:
        for ip in (A, B):
            server = stack.enter_context(socketserver.UDPServer((ip, to), lambda request, peer, _, ip=ip: request[1].sendto(ip.encode(), peer)))
            threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
            stack.callback(server.shutdown)
        assert answers(tcp, 1) == {A: 1}
        flow, open_one = stack.enter_context(connect(udp, socket.SOCK_DGRAM)), stack.enter_context(connect(tcp))
        assert ask(flow, b"?") == A.encode() and ask(open_one, b"HEAD / HTTP/1.1\r\n\r\n")
        dns.names["db.test"] = [B]
        until("the move", lambda: B in answers(tcp, 1) and ask(flow, b"?") == B.encode())
        assert ask(open_one, b"HEAD / HTTP/1.1\r\n\r\n").startswith(b"HTTP/1.1 200")


@pytest.mark.parametrize("sources", ["files dns", "dns files"], ids=["that fails", "that then finds nothing in a file"])
def test_a_failing_lookup_keeps_the_last_addresses_and_says_so(binary, dns, folder, sources):
    (folder / "nsswitch.conf").write_text(f"hosts: {sources}\n")
    port, admin, to = free_port(), free_port(), free_port()
    with Machine(A, to), Proxy(binary, service("web", port, [f"app.test:{to}"]), "--admin", f"{HOST}:{admin}") as proxy:
        assert fetch(port).status == 502 and "cannot resolve" in reported(admin)["reason"]
        dns.names["app.test"] = [A]
        until("the name", lambda: fetch(port).status == 200)
        dns.is_broken = True
        until("the warning", lambda: f"Its last addresses stay in use: {A}" in proxy.said())
        assert answers(port) == {A: 6} and "stay in use" in reported(admin)["reason"]
        dns.is_broken = False
        until("the recovery", lambda: reported(admin)["reason"] == "")


def test_a_name_that_no_longer_exists_loses_its_addresses(binary, dns):
    port, to = free_port(), free_port()
    dns.names["app.test"] = [A]
    with Machine(A, to), Machine(B, to), Proxy(binary, service("web", port, [f"app.test:{to}", f"{B}:{to}"])):
        until("both serve", lambda: answers(port).keys() == {A, B})
        del dns.names["app.test"]
        until("its address gets nothing", lambda: answers(port) == {B: 6})
        dns.names["app.test"] = [A]
        until("it is back", lambda: answers(port).keys() == {A, B})


def test_local_names_work_with_one_family_and_reach_no_name_server(binary, dns):
    ports, to = {ip: free_port() for ip in (HOST, "::1", B)}, {ip: free_port() for ip in (HOST, "::1", B)}
    toml = "".join(service(f"s{port}", port, [f"{'listed.test' if ip == B else 'localhost'}:{to[ip]}"], "retries = 0") for ip, port in ports.items())
    with Machine(HOST, to[HOST]), Machine("::1", to["::1"]), Machine(B, to[B]), Proxy(binary, toml) as proxy:
        assert [answers(port) for port in ports.values()] == [{ip: 6} for ip in ports]
        assert "failed" not in proxy.said() and not dns.asked


@pytest.mark.long
def test_lookups_follow_the_ttl_between_a_floor_and_a_ceiling(binary, dns):
    for ttl_s, pause_s in [(0, 1), (3, 3), (12, 12), (600, 30)]:
        dns.ttl_s, dns.names["app.corp.test"], times = ttl_s, [A], []
        with Proxy(binary, service("web", free_port(), ["app:80"])):
            while len(times) < 2:
                time.sleep(0.5)
                before = dns.asked["app.corp.test"]
                until("a lookup", lambda before=before: dns.asked["app.corp.test"] > before, patience_s=60)
                times.append(time.monotonic())
        print(f"with a TTL of {ttl_s} s, lookups are {times[1] - times[0]:.1f} s apart")
        assert abs(times[1] - times[0] - pause_s) < 0.9
