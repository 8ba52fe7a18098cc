"""Automatic certificates, from pebble on loopback. No test names another directory, and none runs a proxy without naming one."""

from __future__ import annotations

import contextlib
import http.client
import json
import socket
import stat
import tarfile
import threading
import time
from typing import Any

import pytest
import rig
from rig import HOST, Cluster, Process, free_port, new_folder
from rig.namespaces import network_of, own_namespaces

from .harness import PATIENCE_S, Origin, Proxy, Request, Response, fetch, service, until
from .layer4 import connect
from .pebble import ACCOUNT, AUTHORIZATION, CHALLENGE, FINALIZE, ORDER, Forwarder, Pebble
from .test_services import Operator

WELL_KNOWN = "/.well-known/acme-challenge/"


def toml(acme: dict[str, Any]) -> str:
    return "".join(f"tls.acme.{key} = {json.dumps(value)}\n" for key, value in acme.items())


def metric(admin: int, name: str) -> float:
    lines = fetch(admin, "/metrics").body.decode().splitlines()
    return next(float(line.split()[-1]) for line in lines if line.startswith(f"quorate_proxy_{name}{{"))


def report(admin: int) -> Any:
    return json.loads(fetch(admin, "/report").body)["services"]["web"]["certificate"]


# -- a proxy with a file --------------------------------------------------------------------------------------------------


def test_nothing_is_ordered_without_consent_or_by_a_check(binary, folder):
    def check(acme: dict[str, Any], port: int | None = 1) -> str:
        (folder / "proxy.toml").write_text(service("web", port, [], toml(acme)))
        done = rig.attempt(binary, "proxy", "--check", "--config", folder / "proxy.toml", "--state", folder / "state")
        assert (done.returncode == 0) == ("is valid" in done.stdout)
        return done.stdout + done.stderr

    with socket.create_server((HOST, 0)) as ca:
        named = {"domains": ["a.test"], "directory": f"https://{HOST}:{ca.getsockname()[1]}/dir"}
        assert "set accept_terms = true" in check({"domains": ["a.test"]})
        assert "set accept_terms = true" in check({**named, "accept_terms": False})
        assert "is a wildcard" in check({**named, "domains": ["*.a.test"]})
        assert "missing.pem" in check({**named, "ca": "missing.pem"})
        assert "acme needs `listen`" in check(named, port=None)
        assert "is valid" in check(named)
        ca.setblocking(False)
        with pytest.raises(BlockingIOError):
            ca.accept()
    assert not (folder / "state" / "acme").exists()


def test_one_port_is_enough_and_the_certificate_outlives_takeovers_and_restarts(binary, folder):
    with Pebble(refused_nonces_percent=25) as pebble, contextlib.ExitStack() as stack:
        port, admin, state = pebble.tls_port, free_port(), folder / "state"
        flags = ("--state", state, "--takeover", folder / "door", "--admin", f"{HOST}:{admin}")
        text = lambda *domains: service("web", port, [], toml(pebble.acme(*domains, contact="ann@a.test")))
        serial = lambda domain: pebble.serial(connect(port), domain)

        first = stack.enter_context(Proxy(binary, text("a.test"), *flags))
        issued = until("it has a certificate", lambda: serial("a.test"))
        assert "http-01 has failed for a.test" in first.said(), "nothing listens on the port for HTTP"
        assert (pebble.count(ORDER), metric(admin, "certificates_received_total")) == (2, 1)
        assert metric(admin, "certificate_expiry_seconds") > time.time()
        assert metric(admin, "certificate_failing") == 0
        assert "certificate for a.test: valid" in rig.run(binary, "service", "show", "web", "--proxy", f"{HOST}:{admin}", "--over", "10ms")
        assert {stat.S_IMODE(path.stat().st_mode) for path in (state / "acme").iterdir()} == {0o600}

        second = stack.enter_context(Proxy(binary, text("a.test"), *flags, ports=[]))
        while first.pid:
            assert serial("a.test") == issued
        second.kill()
        third = stack.enter_context(Proxy(binary, text("a.test"), *flags))
        assert (serial("a.test"), pebble.count(ORDER)) == (issued, 2)

        third.reconfigure(text("a.test", "B.test"))
        until("it has the other domain", lambda: (serial("a.test") or pytest.fail("a handshake failed meanwhile")) != issued)
        assert serial("b.test")
        assert (pebble.count(ORDER), pebble.count(ACCOUNT)) == (3, 1), "it remembers which challenge works"


def test_a_challenge_needs_no_client_certificate_and_files_serve_meanwhile(binary, folder):
    key = "zWNDZM6eQGHWpSRTPal5eIUYFTu7EajVIoguysqZ9wG44nMEtx3MUAsUDkMTQ12W"
    (folder / "hmac").write_text(key + "\n")
    with Pebble(externalAccountBindingRequired=True, externalAccountMACKeys={"ann": key}) as pebble, Origin() as origin:
        ca, port = pebble.ca, pebble.tls_port
        files = f'tls.certificates = [{{ cert = "{ca.cert("server")}", key = "{ca.key("server")}" }}]\ntls.client_ca = "{ca.cert()}"\n'
        text = service("web", port, [origin.address], files + toml(pebble.acme("a.test", challenge="tls-alpn-01")))
        client, during = ca.client_context("server"), []

        def intercept(request: Request) -> Response:
            if request.path.startswith(CHALLENGE):
                during.append(fetch(port, tls=client).status)
                with contextlib.suppress(OSError):
                    during.append(fetch(port, tls=pebble.client).status)
            return pebble.forward(request)

        pebble.intercept = intercept
        with Proxy(binary, text, "--state", folder) as proxy:
            proxy.says("the CA needs acme.external_account")
            proxy.reconfigure(text + f'tls.acme.external_account = {{ id = "ann", key = "{folder}/hmac" }}\n')
            until("it has a certificate", lambda: pebble.serial(connect(port), "a.test"))
            assert during == [200], "only the client with a certificate got in"
            assert fetch(port, tls=client).status == 200


def test_a_rate_limit_is_obeyed_after_a_restart(binary, folder):
    problem = json.dumps({"type": "urn:ietf:params:acme:error:rateLimited", "detail": "too many\nforged line", "status": 429}).encode()
    with Pebble() as pebble:
        pebble.intercept = lambda request: Response(429, problem, {"Retry-After": 7200}) if request.path == ORDER else pebble.forward(request)
        admin, text = free_port(), service("web", pebble.tls_port, [], toml(pebble.acme("a.test", challenge="tls-alpn-01")))
        start = lambda: Proxy(binary, text, "--state", folder, "--admin", f"{HOST}:{admin}")
        with start() as proxy:
            proxy.says("tries again in 2h: the CA limits the rate: too many forged line")
            assert metric(admin, "certificate_failures_total") == 1
            before = until("it reports the pause", lambda: (found := report(admin))["next_order"] and found)
            assert (before["state"], metric(admin, "certificate_failing")) == ("missing", 1)
        asked = len(pebble.relay.requests)
        with start() as proxy:
            assert report(admin) == before
            time.sleep(0.5)
            assert len(pebble.relay.requests) == asked
            (folder / "acme" / "web.json").write_text('{"issued": "secret"}')
            proxy.says("web.json is damaged")
            pebble.intercept = pebble.forward
            (folder / "acme" / "web.json").unlink()
            until("it has a certificate", lambda: pebble.serial(connect(pebble.tls_port), "a.test"))


# -- proxies of a cluster -------------------------------------------------------------------------------------------------


def create_services(operator: Operator, pebble: Pebble, *flags: str, **web: object) -> None:
    """`http` refuses every request that is no challenge."""
    settings = {"listen": f"{HOST}:{pebble.tls_port}", "tls": {"acme": pebble.acme("a.test")}, **web}
    plain = {"listen": f"{HOST}:{pebble.http_port}", "routes": [{"path": "/", "to": "web"}], "rules": {"deny": ["127.0.0.0/8"]}}
    for name, its in (("web", settings), ("http", plain)):
        operator.do(f"service create {name} --file -", *flags, text=json.dumps(its))


class Machine(contextlib.ExitStack):
    """A proxy in a network of its own, where it has the same ports as the others. Only `ports` lead from its loopback to ours."""

    def __init__(self, operator: Operator, ports: list[int], ca_port: int, callers: list[Machine]) -> None:
        super().__init__()
        self.operator, self.state = operator, new_folder("state")

        def dial(port: int) -> socket.socket:
            if port == ca_port:
                callers.append(self)
            return connect(port)

        with own_namespaces():
            self.network = self.enter_context(Process(self.state / "network.log").spawn("sleep", "3600")).pid or 0
            forwarders = [Forwarder(port, lambda port=port: dial(port)) for port in (*ports, ca_port)]  # type: ignore[misc]
        for forwarder in forwarders:
            self.enter_context(forwarder)

    def start(self, *more: str) -> None:
        with network_of(self.network):
            flags = ("--threads", 1, "--state", self.state, *more)
            self.proxy = self.enter_context(Proxy(self.operator.cluster.binary, None, *flags, environment=self.operator.environment))
        self.proxy.says("serving with")

    def connect(self, port: int) -> socket.socket:
        with network_of(self.network):
            return connect(port)

    def fetch(self, port: int, path: str) -> Response:
        with network_of(self.network):
            return fetch(port, path)


class Saboteur:
    """Between the proxies and the CA. It kills the proxy that orders: first before the CA hears that it may check, then after it has issued."""

    def __init__(self, pebble: Pebble) -> None:
        self.pebble = pebble
        self.machines: list[Machine] = []
        #: The machine of each connection to the CA.
        self.callers: list[Machine] = []
        self.killed: list[Machine] = []
        self.orders_allowed = threading.Semaphore(0)
        self.times: dict[str, list[float]] = {ORDER: [], FINALIZE: []}
        self.token, self.is_one_paused = "", False
        #: Each time that the CA is told to check: whether every proxy that lives had the answer.
        self.were_ready: list[bool] = []
        #: The orders that need a check. Pebble reuses an authorization for one order in a hundred, even if it is told to reuse none.
        self.pending_count = 0

    def alive(self) -> list[Machine]:
        return [machine for machine in self.machines if machine.proxy.pid]

    def bystander(self) -> Machine:
        return next(machine for machine in self.alive() if machine is not self.callers[-1])

    def __call__(self, request: Request) -> Response | None:
        for prefix, times in self.times.items():
            times += [time.monotonic()] * request.path.startswith(prefix)
        if request.path == ORDER and not self.orders_allowed.acquire(timeout=PATIENCE_S):
            return None
        if request.path.startswith(CHALLENGE):
            has_answer = lambda machine: machine.fetch(self.pebble.http_port, WELL_KNOWN + self.token).body.startswith(self.token.encode())
            self.were_ready.append(not self.is_one_paused and all(map(has_answer, self.alive())))
            if not self.killed:
                return self.kill()
        response = self.pebble.forward(request)
        if request.path == ORDER:
            self.pending_count += json.loads(response.body)["status"] == "pending"
        if request.path.startswith(AUTHORIZATION):
            if not self.token:
                self.pause(self.bystander())
            self.token = next(one["token"] for one in json.loads(response.body)["challenges"] if one["type"] == "http-01")
        return self.kill() if request.path.startswith(FINALIZE) and self.pebble.count(FINALIZE) == 2 else response

    def kill(self) -> None:
        self.callers[-1].proxy.kill()
        self.killed.append(self.callers[-1])

    def pause(self, machine: Machine) -> None:
        def resume() -> None:
            self.is_one_paused = False
            machine.proxy.resume()

        self.is_one_paused = True
        machine.proxy.pause()
        threading.Timer(0.5, resume).start()


def test_three_proxies_get_and_renew_one_certificate_while_the_ordering_one_is_killed(binary, folder):
    life_s = 9
    with Operator(Cluster(binary, folder, 1).up()) as operator, Pebble(certificateValidityPeriod=life_s) as pebble, Origin() as origin:
        saboteur = pebble.intercept = Saboteur(pebble)
        machines, ports = saboteur.machines, [operator.cluster[0].port, origin.port]
        try:
            machines += [operator.enter_context(Machine(operator, ports, pebble.relay.port, saboteur.callers)) for _ in range(3)]
        except PermissionError:
            pytest.skip("network namespaces need root")
        # The CA never reaches the proxy that orders.
        operator.enter_context(Forwarder(pebble.http_port, lambda: saboteur.bystander().connect(pebble.http_port)))
        serial = lambda machine: pebble.serial(machine.connect(pebble.tls_port), "a.test")

        def common_serial(other_than: str | None = None) -> str | None:
            serials = set(map(serial, saboteur.alive()))
            return serials.pop() if len(serials) == 1 and other_than not in serials else None

        create_services(operator, pebble, targets=[origin.address])
        for machine in machines:
            machine.start()
        until("all follow the record", lambda: len(operator.do("get --prefix --keys-only quorate/acme/_proxies/").split()) == 3)
        saboteur.orders_allowed.release()
        first = until("the survivors have a certificate", common_serial, despite=(ConnectionError,))
        assert (len(saboteur.killed), pebble.count(ORDER)) == (1, 1)
        saboteur.killed[0].start()
        assert until("the killed proxy has it too", common_serial) == first

        clients = {machine: http.client.HTTPConnection("a.test") for machine in machines}
        for machine, client in clients.items():
            client.sock = operator.enter_context(pebble.trust.wrap_socket(machine.connect(pebble.tls_port), server_hostname="a.test"))
            client.request("GET", "/")
            assert client.getresponse().read() == b"origin"
        saboteur.orders_allowed.release()
        second = until("the survivors have the next certificate", lambda: common_serial(first), despite=(ConnectionError,))
        assert (len(saboteur.killed), pebble.count(ACCOUNT), pebble.count(ORDER), pebble.count(FINALIZE)) == (2, 1, 2, 2)
        assert saboteur.times[ORDER][1] - saboteur.times[FINALIZE][0] > life_s * 2 / 3 - 2, "the renewal waits for two thirds"
        assert len(saboteur.were_ready) > saboteur.pending_count > 0 and all(saboteur.were_ready)
        for machine in saboteur.alive():
            clients[machine].request("GET", "/")
            assert clients[machine].getresponse().read() == b"origin", "its connection has stayed"
            assert machine.fetch(pebble.http_port, WELL_KNOWN + saboteur.token).status == 403

        survivor = saboteur.alive()[0]
        copy = survivor.state / "acme" / "web.copy.json"
        stored = json.loads(operator.do("get --print-value-only quorate/acme/web/record"))
        until("it has stored the copy", lambda: json.loads(copy.read_text())["issued"] == stored["issued"])
        operator.cluster.kill()
        survivor.proxy.kill()
        survivor.start()
        assert serial(survivor) == second


def test_a_proxy_that_has_lost_the_lock_cannot_write(binary, folder):
    with Operator(Cluster(binary, folder, 1).up()) as operator, Pebble() as pebble:

        def intercept(request: Request) -> Response:
            if request.path == ORDER and not pebble.count(ORDER):
                operator.do("del --prefix quorate/acme/web/lock/")
            return pebble.forward(request)

        pebble.intercept = intercept
        create_services(operator, pebble)
        proxy = operator.proxy()
        until("it has a certificate", lambda: pebble.serial(connect(pebble.tls_port), "a.test"))
        assert "the lock is lost" in proxy.said()
        assert (pebble.count(ORDER), pebble.count(FINALIZE)) == (2, 1), "the first order was never stored"


def test_only_proxies_and_root_can_read_the_keys(binary, folder):
    with Operator(Cluster(binary, folder, 1).up()) as operator, Pebble() as pebble:
        node, root, ann = operator.cluster[0], "--user=root:root", "--user=ann:ann"
        operator.cluster.enable_auth()
        node.user = ""  # each command names its user
        for name, services in (("proxy", "read"), ("ann", "readwrite")):
            for line in (f"user create {name}:{name}", f"role create {name}", f"user grant-role {name} {name}"):
                operator.do(line, root)
            operator.do(f"role grant-permission {name} {services} quorate/services/ --prefix", root)
            operator.do(f"role grant-permission {name} readwrite quorate/proxies/ --prefix", root)
        operator.do("role grant ann see node *", root)
        create_services(operator, pebble, ann)
        proxy = operator.proxy("--user=proxy:proxy", "--state", folder / "state", "--log-level=debug")
        proxy.says("Let the proxy's user read and write the prefix quorate/acme/")
        assert not pebble.relay.requests

        operator.do("trace record --detach --duration 30s", root)
        operator.do("role grant-permission proxy readwrite quorate/acme/ --prefix", root)
        until("it has a certificate", lambda: pebble.serial(connect(pebble.tls_port), "a.test"))
        until("the event arrives", lambda: "got a certificate" in operator.do("events --kind service.certified", ann))
        operator.attempt("trace stop", root)  # on a slow machine it has ended by itself
        record = json.loads(operator.do("get --print-value-only quorate/acme/web/record --user=proxy:proxy"))
        secrets = [record["issued"]["key"].splitlines()[2], record["account"]["credentials"]["key_pkcs8"][60:100]]

        for line in ("get quorate/acme/web/record", "get --prefix quorate/", "del quorate/acme/web/record"):
            operator.refuses(f"{line} {ann}", "permission denied")
        page = json.dumps({"listen": f"{HOST}:{free_port()}", "rules": {"answer": {"file": f"{folder}/state/acme/web.copy.json"}}})
        operator.refuses(f"service create leak --file - {ann}", "can be a page", text=page)
        shown = operator.do("service show web --output json --over 10ms", ann)
        assert [line["state"] for line in json.loads(shown)["certificates"]] == ["valid"]
        operator.do("debug bundle", folder / "bundle.tar.gz", root)
        with tarfile.open(folder / "bundle.tar.gz") as bundle:
            texts = [file.read().decode(errors="replace") for member in bundle if (file := bundle.extractfile(member))]
        trace = json.loads(node.do("GET /v1/traces").text)["traces"][0]["id"]
        texts += [node.do(f"GET /v1/{path}").text for path in ("services", "services/web/reports", "events", "locks", "audit", f"traces/{trace}")]
        texts += [shown, proxy.said(), node.said()]
        assert not [text[:200] for text in texts if any(secret in text for secret in secrets)]
