"""Traffic that follows an election: who gets requests, with which fence, and what a handover costs."""

from __future__ import annotations

import base64
import contextlib
import itertools
import os
import random
import socket
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from rig import HOST, free_port

from .harness import PATIENCE_S, Origin, Response, Server, fetch, service, until
from .test_services import Operator, names
from .test_state import start, stored

PATIENT = "--election primary --set queue.wait_max=25s"
#: A target that appends the fence of each request to a file that all targets share.
TARGET = """
import http.server, sys
class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        with open(sys.argv[3], "a") as journal:
            journal.write(f"{sys.argv[2]} {self.path} {self.headers['Quorate-Fence']}\\n")
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()
    def log_message(self, *_): pass
http.server.ThreadingHTTPServer((sys.argv[1], int(sys.argv[2])), Handler).serve_forever()
"""


class Candidate:
    """Takes a place in the queue of `primary`, as etcd's clients do."""

    def __init__(self, operator: Operator, address: str) -> None:
        self.operator = operator
        self.lease = f"{int(operator.api('POST /v3/lease/grant', {'TTL': 600})[1]['ID']):x}"
        key, value = (base64.b64encode(text.encode()).decode() for text in (f"primary/{self.lease}", address))
        revision = operator.api("POST /v3/kv/put", {"key": key, "value": value, "lease": int(self.lease, 16)})[1]["header"]["revision"]
        self.fence = f"{revision}@primary/{self.lease}"

    def resign(self) -> None:
        assert self.operator.api("POST /v3/lease/revoke", {"ID": int(self.lease, 16)})[0] == 200


def fences(origin: Origin) -> set[str]:
    named = [(name.lower().replace("_", "-"), value) for request in origin.requests for name, value in request.headers.items()]
    return {value for name, value in named if name == "quorate-fence"}


def test_only_the_leader_gets_requests_and_only_the_proxy_writes_the_fence(operator):
    a, b = Origin("a"), Origin("b")
    port = operator.web(a, b, flags=f"{PATIENT} --set trusted_proxies=['{HOST}/32']")
    operator.proxy()
    with ThreadPoolExecutor() as pool:
        early = pool.submit(fetch, port, headers={"Quorate-Fence": "9999@x", "quorate_fence": "9999@x"})
        until("it waits", lambda: operator.show()["queued"] == 1)
        assert "nobody leads" in operator.do("service show web --over 50ms")
        first, second = Candidate(operator, b.address), Candidate(operator, a.address)
        assert early.result().body == b"b"
    assert names(port) == {"b": 8}
    assert {line["address"]: (line["states"], line.get("fence")) for line in operator.show()["targets"]} == {
        a.address: ({"standby": 1}, None), b.address: ({"up": 1}, int(first.fence.split("@")[0])),
    }
    assert operator.attempt(f"put data 1 --fence {b.requests[0].headers['Quorate-Fence']}").returncode == 0

    # A service that cannot take changes still changes its leader.
    with Origin("squatter") as squatter:
        operator.refuses(f"service update web --listen {squatter.address}", "refuses it")
        until("the problem", lambda: operator.show()["proxies"][0]["problems"])
        first.resign()
        until("the handover", lambda: names(port) == {"a": 8})
        assert (fences(a), fences(b)) == ({second.fence}, {first.fence})
        operator.refuses(f"put data 2 --fence {first.fence}", "lock")
        Candidate(operator, f"{HOST}:1")
        second.resign()
        until("the reason", lambda: "is no target" in operator.do("service show web --over 50ms"))
    until("the event", lambda: "target.elected" in operator.do("events"))


def test_requests_that_wait_or_are_retried_go_to_the_next_leader(operator):
    release = threading.Event()
    slow, b, dead = Origin("slow", lambda _: release.wait(PATIENCE_S) and Response(body=b"slow")), Origin("b"), f"{HOST}:{free_port()}"
    port = operator.web(slow, b, flags=f"{PATIENT} --limit 1 --to {dead} --set retries=0")
    first, second, third = (Candidate(operator, address) for address in (slow.address, dead, b.address))
    proxy = operator.proxy()
    with ThreadPoolExecutor() as pool:
        begun = pool.submit(fetch, port)
        until("the first request arrives", lambda: slow.requests)
        waiting = pool.submit(fetch, port, method="POST", body=b"once")
        until("the second waits", lambda: operator.show()["queued"] == 1)
        first.resign()
        proxy.says("Connection refused")
        second.resign()
        assert waiting.result().body == b"b" and [request.body for request in b.requests] == [b"once"]
        release.set()
        assert begun.result().body == b"slow"
    assert (len(slow.requests), fences(slow), fences(b)) == (1, {first.fence}, {third.fence})


@pytest.mark.parametrize("protocol", ["tcp", "http"])
def test_connections_and_tunnels_to_a_former_leader_close(operator, protocol):
    switch = Response(101, headers={"Connection": "upgrade", "Upgrade": "websocket"})
    a, b = Origin("a", lambda request: switch if request.path == "/tunnel" else Response(body=b"a")), Origin("b")
    port = operator.web(a, b, flags=f"{PATIENT} --protocol {protocol}")
    first, _ = Candidate(operator, a.address), Candidate(operator, b.address)
    operator.proxy()
    with socket.create_connection((HOST, port), PATIENCE_S) as client:
        client.sendall(b"GET /tunnel HTTP/1.1\r\nHost: a\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n")
        assert b" 101 " in client.recv(4096)
        first.resign()
        with contextlib.suppress(ConnectionResetError):
            while client.recv(4096):
                pass
    assert names(port) == {"b": 8}


def test_a_proxy_without_its_cluster_knows_no_leader(operator):
    a = Origin("a")
    port = operator.web(a, flags="--election primary --set queue.wait_max=100ms")
    Candidate(operator, a.address)
    proxy = operator.proxy()
    until("the leader", lambda: fetch(port).status == 200)
    stored(Path(os.environ["XDG_STATE_HOME"]) / "quorate/proxy", a.address)
    operator.cluster.kill()
    until("the leader is given up", lambda: fetch(port).status == 503)
    proxy.kill()
    start(operator).wait_for_port(port)
    assert fetch(port).status == 503
    operator.cluster[0].start()
    until("the leader again", lambda: fetch(port).status == 200)


def test_what_cannot_work_is_refused(operator, folder):
    operator.do("service create web")
    operator.refuses(f"target register web {HOST}:1 --campaign", "--election")
    operator.refuses("service update web --election primary --group default=1", "remove `groups`")
    (folder / "proxy.toml").write_text(service("web", 1, [f"{HOST}:2"], 'election = "primary"'))
    operator.refuses(f"proxy --config {folder}/proxy.toml --check", "proxy.toml:4: services.web.election")


@contextlib.contextmanager
def posts(port: int) -> Iterator[dict[str, int]]:
    """Sends numbered requests, one after the other, and collects the status of each."""
    statuses: dict[str, int] = {}
    is_over = threading.Event()

    def send() -> None:
        for number in itertools.takewhile(lambda _: not is_over.wait(0.005), itertools.count()):
            statuses[f"/{number}"] = fetch(port, f"/{number}", "POST").status

    with ThreadPoolExecutor(1) as pool:
        sending = pool.submit(send)
        try:
            yield statuses
        finally:
            is_over.set()
        sending.result()


def survive(operator: Operator, journal: Path, faults: list[str]) -> None:
    """Two targets campaign, and each fault hits the leader."""
    port = operator.web(flags=PATIENT)
    proxy = operator.proxy()
    journal.touch()

    def campaign(own: int):
        return operator.background(f"target register web {HOST}:{own} --campaign --ttl 2 --", sys.executable, "-c", TARGET, HOST, own, journal)

    def lines() -> list[list[str]]:
        return [line.split() for line in journal.read_text().split("\n")[:-1]]

    processes = {own: campaign(own) for own in (free_port(), free_port())}
    with posts(port) as statuses:
        for fault in faults:
            until("both campaign", lambda: len(operator.attempt("get primary/ --prefix --keys-only").stdout.split()) == 2)
            seen = len(lines())
            own, _, fence = until("the leader works", lambda seen=seen: lines()[seen:])[-1]
            if fault == "node":
                node = random.choice(operator.cluster)
                node.kill()
                node.start()
                node.wait()
                continue
            if fault == "kill":
                processes[int(own)].kill()
            elif fault == "stop":
                processes[int(own)].stop()
            elif fault == "drain":
                operator.do(f"target drain web {HOST}:{own}")
            else:
                operator.do("lock break primary --reason test")
            until(f"a handover after {fault}", lambda fence=fence: lines()[-1][2] != fence)
            if fault == "drain":
                operator.do(f"target undrain web {HOST}:{own}")
            elif fault != "break":
                processes[int(own)] = campaign(int(own))
    numbers = [int(fence.split("@")[0]) for _, _, fence in lines()]
    assert numbers == sorted(numbers) and len(set(numbers)) > len(faults) - faults.count("node")
    assert len({(own, fence) for own, _, fence in lines()}) == len(set(numbers)), "two targets had one fence"
    paths = [path for _, path, _ in lines()]
    assert len(paths) == len(set(paths)) and {path for path, status in statuses.items() if status == 200} <= set(paths)
    # Only the request that a killed leader had accepted may fail.
    failed = {path: status for path, status in statuses.items() if status != 200}
    assert len(failed) <= faults.count("kill"), (failed, proxy.said())
    print(f"{len(statuses)} requests, {len(set(numbers))} leaders, failed: {failed}")


def test_fences_only_grow_while_leaders_are_killed_stopped_and_drained(operator, folder):
    survive(operator, folder / "journal", ["kill", "stop", "drain"])


@pytest.mark.long
@pytest.mark.parametrize("operator", [3], indirect=True, ids=["three nodes"])
def test_fences_only_grow_through_many_faults(operator, folder):
    survive(operator, folder / "journal", random.sample(["kill", "stop", "drain", "break", "node"] * 6, 30))


@pytest.mark.needs("etcdctl")
def test_our_command_and_etcdctl_campaign_in_one_election(operator):
    a, b = Origin("a"), Origin("b")
    port = operator.web(a, b, flags=PATIENT)
    operator.proxy()
    ours = operator.background(f"elect primary {a.address}")
    assert names(port) == {"a": 8}
    theirs = operator.enter_context(Server("etcdctl"))
    theirs.start(["etcdctl", "--endpoints", operator.cluster.endpoints, "elect", "primary", b.address], [], environment={"ETCDCTL_API": "3"})
    ours.stop()
    until("the handover", lambda: names(port) == {"b": 8})
    theirs.says("primary/")
    assert b.requests[-1].headers["Quorate-Fence"].split("@")[1] in theirs.said()
