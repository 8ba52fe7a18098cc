"""Services in a real cluster: the commands, /v1/services, proxies that follow, leases, reports and experiments."""

from __future__ import annotations

import collections
import contextlib
import json
import re
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from typing import Any

import pytest
from rig import HOST, Cluster, free_port, is_listening

from .harness import Origin, Proxy, Response, Server, fetch, service, until


class Operator(contextlib.ExitStack):
    """Gives commands to a cluster, and starts proxies and origins beside it."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__()
        self.cluster = cluster
        self.environment = {"QUORATE_ENDPOINTS": cluster.endpoints}

    def attempt(self, line: str, *more: object, text: str = "") -> subprocess.CompletedProcess[str]:
        return self.cluster.attempt(*line.split(), *more, input=text)

    def do(self, line: str, *more: object, text: str = "") -> str:
        return self.cluster.quorate(*line.split(), *more, input=text)

    def refuses(self, line: str, why: str, text: str = "") -> None:
        done = self.attempt(line, text=text)
        assert done.returncode != 0 and why in done.stderr, f"{line}: {done.stdout}{done.stderr}"

    def api(self, request: str, body: object = None, **headers: str) -> tuple[int, Any]:
        method, path = request.split()
        named = {name.replace("_", "-"): value for name, value in headers.items()}
        answer = fetch(self.cluster[0].port, path, method, named, None if body is None else json.dumps(body).encode())
        return answer.status, json.loads(answer.body)

    def targets(self) -> dict[str, Any]:
        return {target["address"]: target for target in self.api("GET /v1/services/web")[1]["targets"]}

    def show(self, flags: str = "--over 50ms") -> Any:
        return json.loads(self.do(f"service show web --output json {flags}"))

    def proxy(self, *flags: object) -> Proxy:
        proxy = self.enter_context(Proxy(self.cluster.binary, None, "--threads", 1, *flags, environment=self.environment))
        until("the proxy registers", lambda: "registered as" in proxy.said() or not proxy.pid)
        return proxy

    def background(self, line: str, *more: object) -> Server:
        process = Server("command")
        process.start([self.cluster.binary, *line.split(), *more], [], environment=self.environment)
        return self.enter_context(process)

    def web(self, *origins: Origin, flags: str = "") -> int:
        port = free_port()
        self.do(f"service create web --listen {HOST}:{port} {flags}", *(f"--to={self.enter_context(origin).address}" for origin in origins))
        return port


def names(port: int, count: int = 8) -> dict[str, int]:
    """Which origins answer so many requests."""
    return collections.Counter(fetch(port).body.decode() for _ in range(count))


@contextlib.contextmanager
def load(port: int) -> Iterator[list[object]]:
    """Sends requests meanwhile, and collects each status or error."""
    outcomes: list[object] = []
    is_over = threading.Event()

    def send() -> None:
        while not is_over.wait(0.002):
            try:
                outcomes.append(fetch(port).status)
            except OSError as error:
                outcomes.append(error)

    thread = threading.Thread(target=send)
    thread.start()
    try:
        until("the first request", lambda: outcomes)
        yield outcomes
    finally:
        is_over.set()
        thread.join()


def test_a_proxy_follows_each_command(operator):
    with Origin("a") as a, Origin("b") as b:
        operator.proxy()
        port = operator.web()
        operator.do(f"target add web {a.address} --weight 3")
        operator.do(f"target add web {b.address}")
        until("the port", lambda: is_listening(port))
        until("the weights", lambda: names(port) == {"a": 6, "b": 2})
        operator.do(f"target drain web {a.address}")
        until("the drain", lambda: names(port) == {"b": 8})
        operator.do(f"target set web {a.address} --ready --weight 1")
        until("equal weights", lambda: names(port) == {"a": 4, "b": 4})
        operator.do(f"target remove web {b.address}")
        until("the removal", lambda: names(port) == {"a": 8})
        with Origin("squatter") as squatter:
            operator.refuses(f"service update web --listen {squatter.address}", "refuses it")
            until("the problem", lambda: "cannot listen" in str(operator.show()["proxies"][0]["problems"]))
            assert names(port) == {"a": 8}
        until("the port that became free", lambda: not is_listening(port))
        assert names(squatter.port) == {"a": 8}
        operator.do("service delete web")
        until("the closed port", lambda: not is_listening(squatter.port))
        assert operator.do("get --prefix quorate/services/") == ""


def test_wrong_changes_are_refused_and_change_nothing(operator):
    operator.do("service create web --listen 127.0.0.1:7400 --to [::1]:7401 --health /up --set queue.length_max=0 --set slow_start=30s")
    operator.do("service create front --file -", text='routes = [{ path = "/", to = "web" }]')
    before = operator.do("service list --output json")
    for line, why in [
        ("service create web", "exists already"), ("service create Web", "cannot be a name"),
        ("service create other --listen :7400", "already listens"), ("service update web --policy best", "round-robin"),
        ("service update web --set polcy=random", "polcy"), ("service update web --group canary=1", "add default"),
        ("service update web --protocol tcp", "route to an HTTP service"), ("service update web", "say what changes"),
        ("service update web --limit 1 --if-revision 1", "Read it again"), ("service update web --file -", "is empty"),
        ("service update nothing --limit 1", "no service nothing"), ("service delete web", "remove the route"),
        ("service delete nothing", "no service nothing"), ("service show nothing", "no service nothing"),
        ("service update web --unset helth", "helth"), ("service update web --unset queue.lenght_max", "lenght_max"),
        ("target add web [::1]:7402 --group canary", "has no weight"),
        ("target add web [::1]:7401", "exists already"), ("target add web 127.0.0.1", "port"),
        ("target add web 127.0.0.1:7402 --weight 10001", "too large"), ("target add nothing 127.0.0.1:7402", "no service nothing"),
        ("target drain web 127.0.0.1:7402", "no target"), ("target remove web 127.0.0.1:7402", "no target"),
        ("target register web [::1]:7401", "without a lease"),
    ]:
        operator.refuses(line, why)
    assert "nothing was written" in operator.do("service update web --limit 1 --dry-run")
    assert operator.api("PUT /v1/services/web", [])[0] == 400
    assert operator.api("PUT /v1/services/web", {}, if_none_match="*")[0] == 412
    assert operator.api("PUT /v1/services/web", {"targets": [f"{HOST}:{port}" for port in range(1, 500)]})[0] == 400
    assert operator.do("service list --output json") == before
    revision = str(operator.api("GET /v1/services/web")[1]["revision"])
    assert [operator.api("PATCH /v1/services/web", {"health": None}, if_match=revision)[0] for _ in range(2)] == [200, 412]
    settings = operator.api("GET /v1/services/web")[1]["settings"]
    assert (settings["slow_start"], settings["queue"]["length_max"], "health" in settings) == ("30s", 0, False)
    operator.do("service update web --file -", text="{}")
    assert (operator.api("GET /v1/services/web")[1]["settings"], list(operator.targets())) == ({}, ["[::1]:7401"])


def test_targets_that_stay_keep_their_settings(operator):
    operator.do("service create web")
    operator.do("target add web 127.0.0.1:7401 --weight 37")
    operator.do("service update web --to 127.0.0.1:7401,127.0.0.1:7402")
    targets = json.loads(operator.do("service list --output json"))["services"][0]["targets"]
    assert [target.get("weight", 1) for target in targets] == [37, 1], targets


def test_simultaneous_patches_all_count(operator):
    operator.do("service create web")
    threads = [threading.Thread(target=operator.api, args=("PATCH /v1/services/web", {"groups": {f"g{n}": 1}})) for n in range(8)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert len(operator.api("GET /v1/services/web")[1]["settings"]["groups"]) == 8


def test_a_proxy_keeps_a_service_that_it_cannot_read(operator):
    with Origin("b") as b:
        port = operator.web(Origin("a"))
        proxy = operator.proxy()
        for value in ("{", '{"of_a_later_release": 1}', "x" * 200_000):
            operator.do("put quorate/services/web/settings -", text=value)
        until("the warning", lambda: "longer than" in proxy.said())
        operator.do(f"target add web {b.address}")
        until("the new target", lambda: names(port) == {"a": 4, "b": 4})
        assert "cannot read" in operator.show()["proxies"][0]["problems"][0]
        operator.do("service update web --file -", text=f'listen = "{HOST}:{port}"')
        until("no problem", lambda: not operator.show()["proxies"][0]["problems"])


def test_a_registered_target_lives_as_long_as_its_lease(operator):
    with Origin("b") as b:
        port = operator.web(Origin("a"))
        operator.proxy()
        process = operator.background(f"target register web {b.address} --limit 8 --ttl 2")
        until("the target", lambda: "b" in names(port))
        first = until("its key", lambda: operator.targets().get(b.address))
        operator.attempt(f"lease revoke {first['lease']}")
        again = until("another lease", lambda: [one for one in operator.targets().values() if one.get("lease") not in (None, first["lease"])])
        assert again[0]["connections_max"] == 8
        process.kill()
        until("the end of the lease", lambda: names(port) == {"a": 8})

        lease = f"{int(operator.api('POST /v3/lease/grant', {'TTL': 600})[1]['ID']):x}"
        assert operator.api(f"PUT /v1/services/web/targets/{b.address}?lease={lease}", {"draining": True})[0] == 200
        assert operator.api(f"PATCH /v1/services/web/targets/{b.address}", {"draining": False})[0] == 200
        until("readiness", lambda: "b" in names(port))
        operator.do(f"lease revoke {lease}")
        until("the revoked lease", lambda: names(port) == {"a": 8})


def test_a_command_joins_when_it_listens_and_leaves_before_it_ends(operator):
    port, own = operator.web(Origin("a"), flags="--set retries=0"), free_port()
    operator.proxy()
    assert operator.attempt(f"target register web {HOST}:{own} -- sh -c", "exit 7").returncode == 7
    with load(port) as outcomes:
        process = operator.background(f"target register web {HOST}:{own} --grace 2s --", sys.executable, "-m", "http.server", "-b", HOST, own)
        until("the command's answers", lambda: len(names(port)) == 2)
        assert process.stop() == 0
    assert set(outcomes) == {200} and len(operator.targets()) == 1 and not is_listening(own), set(outcomes)


@pytest.mark.parametrize("operator", [3], indirect=True, ids=["three nodes"])
def test_a_proxy_outlives_nodes_compaction_and_the_cluster(operator):
    with Origin("b") as b, Origin("c") as c:
        port, admin = operator.web(Origin("a")), free_port()
        proxy = operator.proxy("--admin", f"{HOST}:{admin}")

        def change(line: str) -> None:
            until(line, lambda: operator.attempt(line).returncode == 0)

        with load(port) as outcomes:
            operator.cluster[0].pause()  # its connections stay open
            others = f"--endpoints {operator.cluster[1].address}"
            change(f"service update web --to {b.address} {others}")
            revision = json.loads(operator.do(f"put later yes --output json {others}"))["header"]["revision"]
            operator.do(f"compact {revision} {others}")
            until("the change at another node", lambda: names(port) == {"b": 8})
            operator.cluster.kill()
            until("the outage", lambda: b"quorate_proxy_follows_cluster 0" in fetch(admin, "/metrics").body)
            assert fetch(admin, "/health").status == 200
            proxy.says("lost the cluster")
            for node in operator.cluster:
                node.start()
            change(f"service update web --to {c.address}")
            until("the change after the outage", lambda: names(port) == {"c": 8})
        assert set(outcomes) == {200}, set(outcomes)


def test_a_successor_takes_over_and_is_listed_once(operator, folder):
    port, door = operator.web(Origin("a")), folder / "door"
    first = operator.proxy("--takeover", door)
    operator.do("put quorate/services/later/settings -", text='{"of_a_later_release": 1}')
    assert operator.proxy("--takeover", door).exit_status(60) == 1
    operator.do("service delete later")
    with load(port) as outcomes:
        operator.proxy("--takeover", door)
        assert first.exit_status(60) == 0
    assert set(outcomes) == {200}, set(outcomes)
    until("one proxy", lambda: [proxy["serves"] for proxy in operator.show()["proxies"]] == [True])


def test_figures_add_up_over_proxies_and_a_bad_canary_is_worse(binary, operator):
    with Origin("canary", lambda _: Response(500)) as canary:
        port = operator.web(Origin("a"), flags="--group default=1,canary=1 --set outliers.errors=0")
        operator.do(f"target add web {canary.address} --group canary")
        assert "no proxy runs" in operator.do("service show web")
        operator.proxy()
        assert operator.show()["experiment"]["groups"][0]["comparison"]["verdict"] == "too-few-requests"
        # A second proxy on this machine cannot have the same port. This one has a file, and gets its key from us.
        other, admin = free_port(), free_port()
        text = service("web", other, []).replace("[]", f'[{{ address = "{canary.address}", group = "canary" }}]') + "groups = { default = 0, canary = 1 }"
        operator.enter_context(Proxy(binary, text + "\noutliers.errors = 0", "--admin", f"{HOST}:{admin}"))
        operator.do("put quorate/proxies/other", json.dumps({"host": socket.gethostname(), "admin": f"{HOST}:{admin}", "token": ""}))
        watch = operator.background("service show web --watch --over 200ms --baseline default --output json")

        def last() -> Any:
            lines = watch.said().split("\n")[:-1]
            return json.loads(lines[-1])["experiment"]["groups"] if lines else []

        until("the first look", last)
        bad = sum(fetch(port).status == 500 for _ in range(400)) + sum(fetch(other).status == 500 for _ in range(20))
        until("all requests", lambda: [(group["requests"], group["errors"]) for group in last()] == [(bad, bad), (420 - bad, 0)])
        comparison = last()[0]["comparison"]
        assert comparison["verdict"] == "worse" and 0.8 < comparison["errors"]["low"] < 1, comparison


def test_users_need_permission_for_the_keys(operator):
    with Origin("b") as b:
        port = operator.web(Origin("a"))
        for line in (
            "user add root:secret", "user grant-role root root", "role add proxy", "role add web",
            "role grant-permission proxy read quorate/services/ --prefix", "role grant-permission proxy readwrite quorate/proxies/ --prefix",
            "role grant-permission web read quorate/services/web/ --prefix", "role grant-permission web readwrite quorate/services/web/targets/ --prefix",
            "user add proxy:secret", "user grant-role proxy proxy", "user add web:secret", "user grant-role web web", "auth enable",
        ):
            operator.do(line)
        operator.refuses("proxy", "user name is empty")
        operator.refuses("proxy --user web:secret", "permission denied")
        for line in ("service update web --limit 1", "service list", "service delete web", "service create other"):
            operator.refuses(f"{line} --user web:secret", "permission denied")
        operator.refuses(f"target register web {b.address} --user proxy:secret", "permission denied")
        operator.proxy("--user", "proxy:secret")
        operator.background(f"target register web {b.address} --user web:secret")
        until("the target", lambda: "b" in names(port))
        assert operator.show("--over 50ms --user root:secret")["proxies"][0]["serves"]
        assert "cannot find the proxies" in operator.do("service show web --user web:secret")


def test_metrics_have_their_headings_without_a_service(operator):
    admin = free_port()
    operator.proxy("--admin", f"{HOST}:{admin}")
    page = fetch(admin, "/metrics")
    assert page.headers["content-type"] == "text/plain; version=0.0.4"
    for heading in ("queued gauge", "latency_seconds histogram", "target_up gauge"):
        assert f"# TYPE quorate_proxy_{heading}\n" in page.body.decode()
    assert b"{" not in page.body


def test_the_admin_port_reports_without_a_cluster(binary):
    port, admin = free_port(), free_port()
    with Origin() as origin, Proxy(binary, service("web", port, [origin.address]), "--admin", f"{HOST}:{admin}"), contextlib.ExitStack() as silent:
        for _ in range(100):
            silent.enter_context(socket.create_connection((HOST, admin)))
        began = time.monotonic()
        assert fetch(admin, "/health").status == 200 and time.monotonic() - began < 14, "silent clients must not have to time out first"
        assert [fetch(admin, "/other").status, fetch(admin, "/report?x").status, fetch(admin, "/health", "POST").status] == [404, 400, 405]
        names(port, 5)
        metrics = fetch(admin, "/metrics").body.decode()
        assert f'quorate_proxy_target_requests_total{{service="web",group="default",target="{origin.address}"}} 5\n' in metrics, metrics
        assert 'quorate_proxy_latency_seconds_bucket{service="web",group="default",le="+Inf"} 5\n' in metrics
        assert all(re.fullmatch(r"# (HELP|TYPE) \w+ .+|\w+(\{.+\})? [\d.]+", line) for line in metrics.splitlines())
        with load(port):
            command = [binary, "service", "show", "web", "--proxy", f"{HOST}:{admin}", "--over", "200ms", "--output", "json"]
            until("a rate", lambda: json.loads(subprocess.check_output(command))["targets"][0]["requests_per_second"] > 0)


def test_service_show_names_the_last_failure_of_an_ejected_target(operator):
    port = free_port()
    operator.do(f"service create web --listen {HOST}:{port} --to {HOST}:{free_port()}")
    operator.proxy("--admin", f"{HOST}:{free_port()}").wait_for_port(port)
    assert {fetch(port).status for _ in range(20)} == {502}
    until("it has the cause", lambda: "the last: cannot connect to the target: Connection refused" in operator.do("service show web --over 50ms"))
