"""Services in a real cluster: the commands, /v1/services, proxies that follow, leases, reports and experiments."""

from __future__ import annotations

import collections
import contextlib
import json
import os
import re
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from typing import Any

from harness import HOST, Origin, Proxy, Response, Server, fetch, free_port, is_listening, main, service, until


class Cluster(contextlib.ExitStack):
    """Nodes on free ports, and what a check starts beside them."""

    def __init__(self, binary: str, count: int = 1) -> None:
        super().__init__()
        self.binary, self.ports = binary, [free_port() for _ in range(count)]
        self.environment = {**os.environ, "QUORATE_ENDPOINTS": ",".join(f"{HOST}:{port}" for port in self.ports)}
        members = "".join(f'[[member]]\nid = {n}\nclient = "{HOST}:{port}"\npeer = "{HOST}:{free_port()}"\n' for n, port in enumerate(self.ports, 1))
        self.nodes = [Server("node.toml") for _ in self.ports]
        for number, node in enumerate(self.nodes, 1):
            node.write(f'cluster = "services-{self.ports[0]}"\nnode = {number}\ndata = "{node.home}/data"\n{members}')
            node.start([binary, "serve", "--config", node.file, "--found"], [])
            self.callback(node.stop)
        try:
            until("the cluster", lambda: self.attempt("put ready yes").returncode == 0, 60)
        except BaseException:
            self.close()
            raise

    def attempt(self, line: str, *more: object, text: str = "") -> subprocess.CompletedProcess[str]:
        command = [self.binary, *line.split(), *map(str, more)]
        return subprocess.run(command, env=self.environment, input=text, capture_output=True, text=True, timeout=60, check=False)

    def do(self, line: str, *more: object, text: str = "") -> str:
        done = self.attempt(line, *more, text=text)
        assert done.returncode == 0, f"{line}: {done.stderr}"
        return done.stdout

    def refuses(self, line: str, why: str, text: str = "") -> None:
        done = self.attempt(line, text=text)
        assert done.returncode != 0 and why in done.stderr, f"{line}: {done.stdout}{done.stderr}"

    def api(self, request: str, body: object = None, **headers: str) -> tuple[int, Any]:
        method, path = request.split()
        named = {name.replace("_", "-"): value for name, value in headers.items()}
        answer = fetch(self.ports[0], path, method, named, None if body is None else json.dumps(body).encode())
        return answer.status, json.loads(answer.body)

    def targets(self) -> dict[str, Any]:
        return {target["address"]: target for target in self.api("GET /v1/services/web")[1]["targets"]}

    def show(self, flags: str = "--over 50ms") -> Any:
        return json.loads(self.do(f"service show web --output json {flags}"))

    def proxy(self, *flags: object) -> Proxy:
        proxy = self.enter_context(Proxy(self.binary, None, "--threads", 1, *flags, env=self.environment))
        until("the proxy registers", lambda: "registered as" in proxy.log() or proxy.process.poll() is not None)
        return proxy

    def background(self, line: str, *more: object) -> Server:
        process = Server("unused")
        process.start([self.binary, *line.split(), *more], [], env=self.environment)
        return self.enter_context(process)

    def web(self, *origins: Origin, flags: str = "") -> int:
        port = free_port()
        self.do(f"service create web --listen {HOST}:{port} {flags}", *(f"--to={self.enter_context(origin).address}" for origin in origins))
        return port

    def __enter__(self) -> Cluster:  # noqa: PYI034
        return self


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


def a_proxy_follows_each_command(binary: str) -> None:
    with Cluster(binary) as cluster, Origin("a") as a, Origin("b") as b:
        cluster.proxy()
        port = cluster.web()
        cluster.do(f"target add web {a.address} --weight 3")
        cluster.do(f"target add web {b.address}")
        until("the port", lambda: is_listening(port))
        until("the weights", lambda: names(port) == {"a": 6, "b": 2})
        cluster.do(f"target drain web {a.address}")
        until("the drain", lambda: names(port) == {"b": 8})
        cluster.do(f"target set web {a.address} --ready --weight 1")
        until("equal weights", lambda: names(port) == {"a": 4, "b": 4})
        cluster.do(f"target remove web {b.address}")
        until("the removal", lambda: names(port) == {"a": 8})
        with Origin("squatter") as squatter:
            cluster.do(f"service update web --listen {squatter.address}")
            until("the problem", lambda: "cannot listen" in cluster.do("service show web --over 50ms"))
            assert names(port) == {"a": 8}
        until("the port that became free", lambda: not is_listening(port))
        assert names(squatter.port) == {"a": 8}
        cluster.do("service delete web")
        until("the closed port", lambda: not is_listening(squatter.port))
        assert cluster.do("get --prefix quorate/services/") == ""


def wrong_changes_are_refused_and_change_nothing(binary: str) -> None:
    with Cluster(binary) as cluster:
        cluster.do("service create web --listen 127.0.0.1:7400 --to [::1]:7401 --health /up --set queue.length_max=0 --set slow_start=30s")
        cluster.do("service create front --file -", text='routes = [{ path = "/", to = "web" }]')
        before = cluster.do("service list --output json")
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
            cluster.refuses(line, why)
        assert "nothing was written" in cluster.do("service update web --limit 1 --dry-run")
        assert cluster.api("PUT /v1/services/web", [])[0] == 400
        assert cluster.api("PUT /v1/services/web", {}, if_none_match="*")[0] == 412
        assert cluster.api("PUT /v1/services/web", {"targets": [f"{HOST}:{port}" for port in range(1, 500)]})[0] == 400
        assert cluster.do("service list --output json") == before
        revision = str(cluster.api("GET /v1/services/web")[1]["revision"])
        assert [cluster.api("PATCH /v1/services/web", {"health": None}, if_match=revision)[0] for _ in range(2)] == [200, 412]
        settings = cluster.api("GET /v1/services/web")[1]["settings"]
        assert (settings["slow_start"], settings["queue"]["length_max"], "health" in settings) == ("30s", 0, False)
        cluster.do("service update web --file -", text="{}")
        assert (cluster.api("GET /v1/services/web")[1]["settings"], list(cluster.targets())) == ({}, ["[::1]:7401"])


def targets_that_stay_keep_their_settings(binary: str) -> None:
    with Cluster(binary) as cluster:
        cluster.do("service create web")
        cluster.do("target add web 127.0.0.1:7401 --weight 37")
        cluster.do("service update web --to 127.0.0.1:7401,127.0.0.1:7402")
        targets = json.loads(cluster.do("service list --output json"))["services"][0]["targets"]
        assert [target.get("weight", 1) for target in targets] == [37, 1], targets


def simultaneous_patches_all_count(binary: str) -> None:
    with Cluster(binary) as cluster:
        cluster.do("service create web")
        threads = [threading.Thread(target=cluster.api, args=("PATCH /v1/services/web", {"groups": {f"g{n}": 1}})) for n in range(8)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        assert len(cluster.api("GET /v1/services/web")[1]["settings"]["groups"]) == 8


def a_proxy_keeps_a_service_that_it_cannot_read(binary: str) -> None:
    with Cluster(binary) as cluster, Origin("b") as b:
        port = cluster.web(Origin("a"))
        proxy = cluster.proxy()
        for value in ("{", '{"of_a_later_release": 1}', "x" * 200_000):
            cluster.do("put quorate/services/web/settings -", text=value)
        until("the warning", lambda: "longer than" in proxy.log())
        cluster.do(f"target add web {b.address}")
        until("the new target", lambda: names(port) == {"a": 4, "b": 4})
        assert "cannot read" in cluster.show()["proxies"][0]["problems"][0]
        cluster.do("service update web --file -", text=f'listen = "{HOST}:{port}"')
        until("no problem", lambda: not cluster.show()["proxies"][0]["problems"])


def a_registered_target_lives_as_long_as_its_lease(binary: str) -> None:
    with Cluster(binary) as cluster, Origin("b") as b:
        port = cluster.web(Origin("a"))
        cluster.proxy()
        process = cluster.background(f"target register web {b.address} --limit 8 --ttl 2")
        until("the target", lambda: "b" in names(port))
        first = until("its key", lambda: cluster.targets().get(b.address))
        cluster.attempt(f"lease revoke {first['lease']}")
        again = until("another lease", lambda: [one for one in cluster.targets().values() if one.get("lease") not in (None, first["lease"])])
        assert again[0]["connections_max"] == 8
        process.process.kill()
        until("the end of the lease", lambda: names(port) == {"a": 8})

        lease = f"{int(cluster.api('POST /v3/lease/grant', {'TTL': 600})[1]['ID']):x}"
        assert cluster.api(f"PUT /v1/services/web/targets/{b.address}?lease={lease}", {"draining": True})[0] == 200
        assert cluster.api(f"PATCH /v1/services/web/targets/{b.address}", {"draining": False})[0] == 200
        until("readiness", lambda: "b" in names(port))
        cluster.do(f"lease revoke {lease}")
        until("the revoked lease", lambda: names(port) == {"a": 8})


def a_command_joins_when_it_listens_and_leaves_before_it_ends(binary: str) -> None:
    with Cluster(binary) as cluster:
        port, own = cluster.web(Origin("a"), flags="--set retries=0"), free_port()
        cluster.proxy()
        assert cluster.attempt(f"target register web {HOST}:{own} -- sh -c", "exit 7").returncode == 7
        with load(port) as outcomes:
            process = cluster.background(f"target register web {HOST}:{own} --grace 2s --", sys.executable, "-m", "http.server", "-b", HOST, own)
            until("the command's answers", lambda: len(names(port)) == 2)
            process.process.terminate()
            assert process.process.wait(30) == 0
        assert set(outcomes) == {200} and len(cluster.targets()) == 1 and not is_listening(own), set(outcomes)


def a_proxy_outlives_nodes_compaction_and_the_cluster(binary: str) -> None:
    with Cluster(binary, 3) as cluster, Origin("b") as b, Origin("c") as c:
        port, admin = cluster.web(Origin("a")), free_port()
        proxy = cluster.proxy("--admin", f"{HOST}:{admin}")

        def change(line: str) -> None:
            until(line, lambda: cluster.attempt(line).returncode == 0)

        with load(port) as outcomes:
            cluster.nodes[0].process.send_signal(signal.SIGSTOP)  # its connections stay open
            others = f"--endpoints {HOST}:{cluster.ports[1]}"
            change(f"service update web --to {b.address} {others}")
            revision = json.loads(cluster.do(f"put later yes --output json {others}"))["header"]["revision"]
            cluster.do(f"compact {revision} {others}")
            until("the change at another node", lambda: names(port) == {"b": 8})
            for node in cluster.nodes:
                node.process.kill()
                node.process.wait()
            until("the outage", lambda: b"quorate_proxy_follows_cluster 0" in fetch(admin, "/metrics").body)
            assert fetch(admin, "/health").status == 200 and "lost the cluster" in proxy.log()
            for node in cluster.nodes:
                node.start([binary, "serve", "--config", node.file], [])
            change(f"service update web --to {c.address}")
            until("the change after the outage", lambda: names(port) == {"c": 8})
        assert set(outcomes) == {200}, set(outcomes)


def a_successor_takes_over_and_is_listed_once(binary: str) -> None:
    with Cluster(binary) as cluster:
        port, door = cluster.web(Origin("a")), cluster.nodes[0].home / "door"
        first = cluster.proxy("--takeover", door)
        cluster.do("put quorate/services/later/settings -", text='{"of_a_later_release": 1}')
        assert cluster.proxy("--takeover", door).process.wait(60) == 1
        cluster.do("service delete later")
        with load(port) as outcomes:
            cluster.proxy("--takeover", door)
            assert first.process.wait(60) == 0
        assert set(outcomes) == {200}, set(outcomes)
        until("one proxy", lambda: [proxy["serves"] for proxy in cluster.show()["proxies"]] == [True])


def figures_add_up_over_proxies_and_a_bad_canary_is_worse(binary: str) -> None:
    with Cluster(binary) as cluster, Origin("canary", lambda _: Response(500)) as canary:
        port = cluster.web(Origin("a"), flags="--group default=1,canary=1 --set outliers.errors=0")
        cluster.do(f"target add web {canary.address} --group canary")
        assert "no proxy runs" in cluster.do("service show web")
        cluster.proxy()
        assert cluster.show()["experiment"]["groups"][0]["comparison"]["verdict"] == "too-few-requests"
        # A second proxy on this machine cannot have the same port. This one has a file, and gets its key from us.
        other, admin = free_port(), free_port()
        text = service("web", other, []).replace("[]", f'[{{ address = "{canary.address}", group = "canary" }}]') + "groups = { default = 0, canary = 1 }"
        cluster.enter_context(Proxy(binary, text + "\noutliers.errors = 0", "--admin", f"{HOST}:{admin}"))
        cluster.do("put quorate/proxies/other", json.dumps({"host": socket.gethostname(), "admin": f"{HOST}:{admin}", "token": ""}))
        watch = cluster.background("service show web --watch --over 200ms --baseline default --output json")

        def last() -> Any:
            lines = watch.log().split("\n")[:-1]
            return json.loads(lines[-1])["experiment"]["groups"] if lines else []

        until("the first look", last)
        bad = sum(fetch(port).status == 500 for _ in range(400)) + sum(fetch(other).status == 500 for _ in range(20))
        until("all requests", lambda: [(group["requests"], group["errors"]) for group in last()] == [(bad, bad), (420 - bad, 0)])
        comparison = last()[0]["comparison"]
        assert comparison["verdict"] == "worse" and 0.8 < comparison["errors"]["low"] < 1, comparison


def users_need_permission_for_the_keys(binary: str) -> None:
    with Cluster(binary) as cluster, Origin("b") as b:
        port = cluster.web(Origin("a"))
        for line in (
            "user add root:secret", "user grant-role root root", "role add proxy", "role add web",
            "role grant-permission proxy read quorate/services/ --prefix", "role grant-permission proxy readwrite quorate/proxies/ --prefix",
            "role grant-permission web read quorate/services/web/ --prefix", "role grant-permission web readwrite quorate/services/web/targets/ --prefix",
            "user add proxy:secret", "user grant-role proxy proxy", "user add web:secret", "user grant-role web web", "auth enable",
        ):
            cluster.do(line)
        cluster.refuses("proxy", "user name is empty")
        cluster.refuses("proxy --user web:secret", "permission denied")
        for line in ("service update web --limit 1", "service list", "service delete web", "service create other"):
            cluster.refuses(f"{line} --user web:secret", "permission denied")
        cluster.refuses(f"target register web {b.address} --user proxy:secret", "permission denied")
        cluster.proxy("--user", "proxy:secret")
        cluster.background(f"target register web {b.address} --user web:secret")
        until("the target", lambda: "b" in names(port))
        assert cluster.show("--over 50ms --user root:secret")["proxies"][0]["serves"]
        assert "cannot find the proxies" in cluster.do("service show web --user web:secret")


def the_admin_port_reports_without_a_cluster(binary: str) -> None:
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


if __name__ == "__main__":
    main("services", [
        a_proxy_outlives_nodes_compaction_and_the_cluster,
        a_proxy_follows_each_command,
        wrong_changes_are_refused_and_change_nothing,
        targets_that_stay_keep_their_settings,
        simultaneous_patches_all_count,
        a_proxy_keeps_a_service_that_it_cannot_read,
        a_registered_target_lives_as_long_as_its_lease,
        a_command_joins_when_it_listens_and_leaves_before_it_ends,
        a_successor_takes_over_and_is_listed_once,
        figures_add_up_over_proxies_and_a_bad_canary_is_worse,
        users_need_permission_for_the_keys,
        the_admin_port_reports_without_a_cluster,
    ], at_once=3)
