"""The guards: addresses, rate limits, passwords and forwarded authentication."""

from __future__ import annotations

import base64
import contextlib
import json
import socket
import subprocess
import urllib.parse
from concurrent.futures import ThreadPoolExecutor

import h2.events
import pytest
from rig import HOST, Cluster, free_port

from .harness import PATIENCE_S, Origin, Proxy, Response, fetch, service, until
from .layer4 import TcpServer, UdpEcho, ask, connect, echo, exchange, logged
from .stage import Http2, Peer, Stage
from .test_services import Operator

#: Of the password `secret`, from `htpasswd` with -m, -B, -s, -2, -5, and -B -C 10.
HASHES = {
    "apr1": "$apr1$REzFoKTs$Nn5f7v5IAyLQtV37yDYGD0",
    "bcrypt": "$2y$05$Ewb0WNd1XzK7es4j5NNB4edzXfL9M2mgBIZy.wl3ouac.ADuz83HK",
    "sha1": "{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=",
    "sha256": "$5$HJtGUzoXa.P55s7y$k7uY/kbdSZo8.mGcPSu/AU8eeNbEPOAcKpwYYjPM.gC",
    "sha512": "$6$4ksW7mhGNFwh3SpH$c5p36oS3CCxJSygihODt7yUIMP.mzOmnJcMtcb8.wLEIe66.VtjdpsuGijGNm0P4waM38peuDczv3j/s2EGms0",
}
SLOW_HASH = "$2y$10$IBH8oskj3ETkHAc1WmClpO5rJBKpJbAz4wHiItgo73euOnoWzjRXG"
TRUSTED = 'trusted_proxies = ["127.0.0.0/8"]\n'
ANN = f'{{ users = {{ ann = "{HASHES["bcrypt"]}" }} }}'


class Site(contextlib.ExitStack):
    """A proxy with two threads, whose service `web` leads to an origin."""

    def __init__(self, binary: str) -> None:
        super().__init__()
        self.binary, self.port, self.admin = binary, free_port(), free_port()
        self.origin = self.enter_context(Origin())

    def text(self, more: str) -> str:
        return service("web", self.port, [self.origin.address], more)

    def start(self, more: str) -> None:
        flags = ("--threads", 2, "--access-log", "access.log", "--admin", f"{HOST}:{self.admin}")
        self.proxy = self.enter_context(Proxy(self.binary, self.text(more), *flags))

    def get(self, path: str = "/", **headers: str) -> Response:
        return fetch(self.port, path, headers={name.replace("_", "-"): value for name, value in headers.items()})

    def status_from(self, address: str, path: str = "/", **headers: str) -> int:
        return self.get(path, X_Forwarded_For=address, **headers).status

    def login(self, name: str, password: str = "secret", path: str = "/", **headers: str) -> int:
        return self.get(path, Authorization=basic(name, password), **headers).status

    def denied(self, rule: str, name: str = "web") -> int:
        start = f'quorate_proxy_denied_total{{service="{name}",rule="{rule}"}} '
        return next(int(line.removeprefix(start)) for line in fetch(self.admin, "/metrics").body.decode().splitlines() if line.startswith(start))

    def has_logged(self, cause: str) -> None:
        until(f"the access log has `{cause}`", lambda: any(cause in line.get("error", "") for line in logged(self.proxy)))


@pytest.fixture
def site(binary):
    with Site(binary) as site:
        yield site


def basic(name: str, password: str) -> str:
    return "Basic " + base64.b64encode(f"{name}:{password}".encode()).decode()


# -- addresses ------------------------------------------------------------------------------------------------------------


def test_deny_wins_over_allow_and_a_long_list_works(site):
    long = [f"10.{128 + n // 256}.{n % 256}.0/25" for n in range(20_000)]
    site.start(TRUSTED + f'rules.allow = ["10.0.0.0/8", "fd00::/8"]\nrules.deny = {json.dumps(["10.9.0.0/16", *long])}')
    for address in ["10.1.2.3", "::ffff:10.1.2.3", "fd00::1", "10.130.7.128", "192.0.2.1, 10.1.2.3"]:
        assert site.status_from(address) == 200, address
    for address in ["10.9.0.1", "::ffff:10.9.0.1", "10.130.7.127", "192.0.2.1", "10.1.2.3, 192.0.2.1"]:
        assert site.status_from(address) == 403, address
    assert (len(site.origin.requests), site.denied("deny"), site.denied("allow")) == (5, 3, 2)
    site.has_logged("rules.deny")


def test_a_client_cannot_claim_an_allowed_address_or_spell_its_way_round_a_route(site):
    site.start('routes = [{ path = "/admin", rules.allow = ["10.0.0.0/8"] }]')
    assert site.status_from("10.0.0.1", "/admin", X_Real_IP="10.0.0.1") == 403
    for path in ["/%61dmin", "//admin", "/a/../admin", "/admin;a"]:
        assert site.get(path).status in (400, 403), path
    assert site.get("/other").status == 200 and len(site.origin.requests) == 1


def test_a_route_skips_only_the_guards_that_it_names_and_only_those_of_its_own_service(site):
    routes = """routes = [
      { path = "/health", rules.skip = ["basic_auth"] },
      { pattern = '\\.css$', rules.skip = ["basic_auth"] },
      { path = "/inner", to = "inner", rules.skip = ["basic_auth"] },
    ]\n"""
    inner = service("inner", None, [site.origin.address], f"rules.basic_auth = {ANN}")
    site.start(TRUSTED + f'rules.deny = ["192.0.2.1"]\nrules.basic_auth = {ANN}\n' + routes + inner)
    assert [site.get(path).status for path in ("/health", "/a.css", "/", "/healthy", "/inner")] == [200, 200, 401, 401, 401]
    for path in ["/health/../secret", "/health/..%2Fsecret", "/health/%2e%2e/secret", "/secret;.css", "/secret%00.css", "/secret?.css"]:
        assert site.get(path).status in (400, 401), path
    assert site.status_from("192.0.2.1", "/health") == 403
    assert site.login("ann", path="/inner") == 200


def test_tcp_and_udp_services_refuse_addresses_and_too_many_connections(site):
    tcp, udp = site.enter_context(TcpServer(echo)), site.enter_context(UdpEcho())
    tcp_port, udp_port = free_port(), free_port()
    rules = 'rules.deny = ["127.0.0.9"]\nrules.rate_limit = { rate = "2/h" }\n'
    text = service("tcp", tcp_port, [tcp.address], 'protocol = "tcp"\n' + rules) + service("udp", udp_port, [udp.address], 'protocol = "udp"\n' + rules)
    site.proxy = site.enter_context(Proxy(site.binary, text, "--access-log", "access.log", "--admin", f"{HOST}:{site.admin}", ports=[site.admin]))
    fetch(site.admin, "/metrics")

    def client(kind, port, address):
        one = site.enter_context(socket.socket(type=kind))
        one.settimeout(PATIENCE_S)
        one.bind((address, 0))
        one.connect((HOST, port))
        return one

    assert client(socket.SOCK_STREAM, tcp_port, "127.0.0.9").recv(1) == b""
    assert [exchange(tcp_port, b"a") for _ in range(2)] == [b"a", b"a"]
    assert client(socket.SOCK_STREAM, tcp_port, HOST).recv(1) == b""
    client(socket.SOCK_DGRAM, udp_port, "127.0.0.9").send(b"a")
    for flow in [client(socket.SOCK_DGRAM, udp_port, HOST) for _ in range(2)]:
        assert [ask(flow, b"a") for _ in range(3)] == [b"a"] * 3
    site.enter_context(connect(udp_port, socket.SOCK_DGRAM)).send(b"a")
    until("each is counted", lambda: [site.denied(rule, name) for rule in ("deny", "rate_limit") for name in ("tcp", "udp")] == [1] * 4)
    until("each is logged", lambda: sum("(rules." in line.get("error", "") for line in logged(site.proxy)) == 4)


# -- rate limits ----------------------------------------------------------------------------------------------------------


def test_all_threads_count_together_and_a_reload_forgets_nothing(site):
    limit = TRUSTED + 'routes = [%s{ path = "/a", rules.rate_limit = { rate = "1/h", burst = 5 } }]'
    site.start(limit % "")
    with ThreadPoolExecutor(8) as pool:
        assert sorted(pool.map(lambda _: site.get("/a").status, range(30))) == [200] * 5 + [429] * 25
    site.proxy.reconfigure(site.text(limit % '{ path = "/b", rules.rate_limit = { rate = "1/h", burst = 5 } }, '))
    refused = site.get("/a")
    assert refused.status == 429 and 3_000 < int(refused.headers["Retry-After"]) <= 3_600
    assert (site.get("/b").status, site.status_from("192.0.2.1", "/a"), site.denied("rate_limit")) == (200, 200, 26)
    site.has_logged("rules.rate_limit")


def test_an_ipv6_network_is_one_client_and_a_missing_header_is_no_way_out(site):
    site.start(TRUSTED + 'rules.rate_limit = { rate = "1/h", by = "header:X-Key" }')
    assert [site.status_from(address) for address in ("fd00:0:0:1::1", "fd00:0:0:1::2", "fd00:0:0:2::1")] == [200, 429, 200]
    assert [site.status_from(address) for address in ("192.0.2.1", "::ffff:192.0.2.1", "::ffff:192.0.2.2")] == [200, 429, 200]
    assert [site.status_from(f"198.51.100.{n}", X_Key=key) for n, key in enumerate("aab")] == [200, 429, 200]
    assert site.status_from("192.0.2.1", X_Key="") == 429
    with connect(site.port) as connection:
        twice = b"GET / HTTP/1.1\r\nHost: a\r\nX-Forwarded-For: 192.0.2.1\r\nX-Key: fresh\r\nX-Key: a\r\n\r\n"
        assert Peer(connection).send(twice).status() == 429


def test_a_limit_by_a_header_of_a_guard_counts_the_user_and_not_the_claim(site):
    users = f'{{ ann = "{HASHES["sha1"]}", bob = "{HASHES["sha1"]}" }}'
    site.start(f'rules.basic_auth = {{ users = {users}, user_header = "X-User" }}\nrules.rate_limit = {{ rate = "1/h", by = "header:X-User" }}')
    assert site.get(X_User="ann").status == 401
    assert [site.login(name, X_User=claim) for name, claim in [("ann", "a"), ("ann", "b"), ("bob", "a")]] == [200, 429, 200]


def test_a_limited_client_passes_again_later(site):
    site.start('rules.rate_limit = { rate = "1/s" }')
    until("the limit is reached", lambda: site.get().status == 429)
    until("the client passes again", lambda: site.get().status == 200)


# -- passwords ------------------------------------------------------------------------------------------------------------


def test_every_format_of_htpasswd_works_and_the_file_is_followed(site, folder):
    file = folder / "htpasswd"
    file.write_text("\ufeff# the team\r\n\r\n" + "".join(f"{name}:{hash}\r\n" for name, hash in HASHES.items()))
    site.start(f'rules.basic_auth = {{ realm = \'the "lab"\', file = "{file}", user_header = "X-User" }}')
    challenge = site.get()
    assert (challenge.status, challenge.headers["WWW-Authenticate"]) == (401, 'Basic realm="the \\"lab\\"", charset="UTF-8"')
    for name in HASHES:
        assert [site.login(name, password, X_User="root") for password in ("Secret", "secret", "secret", "")] == [401, 200, 200, 401], name
        assert site.origin.requests[-1].headers.get_all("X-User") == [name]
    assert site.login("nobody") == 401
    for wrong in ["Basic", "Basic !", "Basic YQ==", "Bearer a", basic("apr1", "a" * 9_000)]:
        assert site.get(Authorization=wrong).status == 401
    assert site.denied("basic_auth") == 17
    site.has_logged("the name or the password is wrong")

    file.write_text(f"bob:hunter2\njörg:{HASHES['apr1']}\n")
    until("the new user passes", lambda: site.login("jörg") == 200)
    assert site.login("apr1") == 401
    until("the wrong line is named", lambda: f"{file}:1: this is not a hash" in site.proxy.said())
    file.unlink()
    until("nobody passes", lambda: site.login("jörg") == 401)
    assert "hunter2" not in site.proxy.said()


def test_a_client_cannot_name_a_user_in_its_trailers(site):
    stage = Stage(site, site.binary, f'rules.basic_auth = {{ users = {{ ann = "{HASHES["sha1"]}" }}, user_header = "X-User" }}')
    head = f"POST / HTTP/1.1\r\nHost: a\r\nAuthorization: {basic('ann', 'secret')}\r\nTransfer-Encoding: chunked\r\n\r\n"
    _, target = stage.begin(head.encode() + b"1\r\na\r\n0\r\nX-User: root\r\n\r\n")
    assert target.read() == b"1\r\na\r\n0\r\n\r\n"


def test_wrong_passwords_hold_up_neither_other_requests_nor_other_clients(site):
    users = f'{{ users = {{ ann = "{HASHES["bcrypt"]}", slow = "{SLOW_HASH}" }} }}'
    site.start(TRUSTED + f'routes = [{{ path = "/in", rules.basic_auth = {users} }}]')
    assert site.login("ann", path="/in") == 200
    guesser = Http2(Peer(site.enter_context(connect(site.port))), is_client=True)
    for number in range(100):
        stream = guesser.h2.get_next_available_stream_id()
        head = [(":method", "GET"), (":scheme", "http"), (":authority", "a"), (":path", "/in"), ("authorization", basic("slow", str(number)))]
        guesser.h2.send_headers(stream, head, end_stream=True)
    guesser.flush()
    assert (site.get().status, site.login("ann", path="/in")) == (200, 200)
    # One address in 256 shares the guesser's turn.
    with ThreadPoolExecutor() as pool:
        logins = [pool.submit(site.login, "ann", "wrong", "/in", X_Forwarded_For=f"192.0.2.{n}") for n in range(4)]
        until("another client's password is checked", lambda: any(login.done() and login.result() == 401 for login in logins))
        assert site.denied("basic_auth") < 100
        guesser.peer.socket.close()


def test_a_grpc_client_gets_the_status_of_its_refusal(site):
    site.start(f"rules.basic_auth = {ANN}")
    client = Http2(Peer(site.enter_context(connect(site.port))), is_client=True)
    client.request(("content-type", "application/grpc"), method="POST")
    assert dict(client.next(h2.events.ResponseReceived).headers)["grpc-status"] == "16"


# -- forwarded authentication ---------------------------------------------------------------------------------------------


def judge(request):
    answers = {
        "session=ann": Response(202, b"Authenticated", {"Remote-User": "ann", "X-Other": "1", "Set-Cookie": "session=renewed"}),
        "session=old": Response(302, b"log in", {"Location": "https://auth.example.com/", "Set-Cookie": "state=1"}),
        "session=crash": None,
    }
    return answers.get(request.headers.get("Cookie"), Response(401, b"who?", {"WWW-Authenticate": "Bearer"}))


def start_with_judge(site, settings="", more=""):
    auth = site.enter_context(Origin(answer=judge))
    rule = f'rules.forward_auth = {{ service = "auth", path = "/verify?a=1", copy_headers = ["Remote-User", "Remote-Groups"]{settings} }}\n'
    site.start(rule + more + service("auth", None, [auth.address]))
    return auth


def test_the_judge_sees_the_request_without_its_body_and_the_target_sees_only_the_judges_word(site):
    auth = start_with_judge(site, more=TRUSTED)
    claims = {"Remote-User": "root", "Remote-Groups": "admins", "Remote_Groups": "admins", "Connection": "Remote-User"}
    claims |= {"X-Forwarded-Uri": "/public", "X-Forwarded-Method": "GET", "X-Forwarded-Host": "public", "X-Original-URL": "http://public/"}
    headers = {"Host": "app.example.com", "Cookie": "session=ann", "X-Forwarded-For": "10.0.0.1, 192.0.2.1", "X-Forwarded-Proto": "https"}
    for _ in range(2):
        response = fetch(site.port, "/a?b=c", "POST", headers | claims, b"the body")
        assert (response.status, response.body, response.headers["Set-Cookie"]) == (200, b"origin", "session=renewed")
    asked, passed = auth.requests[0], site.origin.requests[0]
    assert (asked.method, asked.path, asked.body, asked.headers["Content-Length"]) == ("GET", "/verify?a=1", b"", None)
    for name, value in {
        "X-Forwarded-Method": "POST", "X-Forwarded-Uri": "/a?b=c", "X-Forwarded-Host": "app.example.com", "X-Forwarded-Proto": "https",
        "X-Forwarded-For": "192.0.2.1", "X-Real-IP": "192.0.2.1", "X-Original-URL": "https://app.example.com/a?b=c", "X-Original-Method": "POST",
        "Host": "app.example.com", "X-Request-Id": passed.headers["X-Request-Id"],
    }.items():
        assert asked.headers.get_all(name) == [value], name
    assert (passed.body, passed.headers.get_all("Remote-User")) == (b"the body", ["ann"])
    assert passed.headers["Remote-Groups"] is passed.headers["Remote_Groups"] is passed.headers["X-Other"] is None


def test_any_other_answer_goes_to_the_client_and_a_failure_lets_nobody_pass(site):
    auth = start_with_judge(site)
    unknown, old = site.get(), site.get(Cookie="session=old")
    assert (unknown.status, unknown.body, unknown.headers["WWW-Authenticate"]) == (401, b"who?", "Bearer")
    assert (old.status, old.headers["Location"], old.headers["Set-Cookie"]) == (302, "https://auth.example.com/", "state=1")
    with connect(site.port) as connection:
        client = Peer(connection).send(b"HEAD / HTTP/1.1\r\nHost: a\r\n\r\n" * 2)
        assert [client.read()[:12] for _ in range(2)] == [b"HTTP/1.1 401"] * 2
    assert site.get("/public/../secret", Cookie="session=ann").status == 400
    assert site.get(Cookie="session=crash").status == 502
    auth.stop()
    assert site.get(Cookie="session=ann").status in (502, 503)
    assert (site.origin.requests, site.denied("forward_auth")) == ([], 7)
    site.has_logged("rules.forward_auth")


def test_a_stranger_is_sent_to_sign_in_and_an_open_path_takes_no_claims(site):
    auth = start_with_judge(site, ', sign_in = "/oauth2/start"', 'routes = [{ path = "/oauth2", rules.skip = ["forward_auth"] }]\n')
    stranger = site.get("/a?b=c&d=%26", Host="app.example.com")
    place, _, query = stranger.headers["Location"].partition("?")
    assert (stranger.status, place, urllib.parse.parse_qs(query)) == (302, "/oauth2/start", {"rd": ["http://app.example.com/a?b=c&d=%26"]})
    assert site.get("/oauth2/start", Remote_User="root").status == 200
    assert (len(auth.requests), site.origin.requests[0].headers["Remote-User"]) == (1, None)


# -- settings -------------------------------------------------------------------------------------------------------------


def test_a_claim_to_a_header_of_a_guard_chooses_no_route(site):
    routes = """routes = [
      { headers = { X-User = "root" }, rules.answer = { status = 201 } },
      { headers = { X-Other = "root" }, rules.answer = { status = 202 } },
    ]"""
    site.start(f'rules.basic_auth = {ANN[:-1]}, user_header = "X-User" }}\n' + routes)
    assert (site.login("ann", X_User="root"), site.login("ann", X_Other="root")) == (200, 202)


def test_the_judge_gets_the_user_of_the_password_and_not_a_claim(site):
    with Origin() as auth:
        rules = f'rules.basic_auth = {ANN[:-1]}, user_header = "X-User" }}\nrules.forward_auth.service = "auth"\n'
        site.start(rules + service("auth", None, [auth.address], ""))
        assert fetch(site.port, "/", headers={"Authorization": basic("ann", "secret"), "X-User": "root", "X_User": "root"}).status == 200
        assert (auth.requests[0].headers.get("x-user"), auth.requests[0].headers.get("x_user")) == ("ann", None)


def test_a_trusted_proxy_does_not_vouch_for_a_spelling_with_underscores(site):
    site.start(TRUSTED)
    assert fetch(site.port, "/", headers={"X_Real_IP": "10.0.0.1", "X_Forwarded_For": "10.0.0.1", "X-Forwarded-Port": "443"}).status == 200
    assert [site.origin.requests[0].headers.get(name) for name in ("x_real_ip", "x_forwarded_for", "x-forwarded-port")] == [None, None, "443"]


def test_guards_work_in_a_cluster_which_keeps_the_judge(binary, folder):
    with Operator(Cluster(binary, folder, 1).up()) as operator:
        auth, port = operator.enter_context(Origin(answer=judge)), operator.web(Origin())
        operator.refuses("service update web --set rules.forward_auth.service=auth", "there is no service auth")
        operator.do(f"service create auth --to {auth.address}")
        settings = ["rules.forward_auth.service=auth", 'rules.rate_limit={rate="2/h"}', "rules.compress=true"]
        operator.do("service update web", *(f"--set={setting}" for setting in settings))
        assert operator.api("DELETE /v1/services/auth")[0] // 100 == 4
        operator.proxy().wait_for_port(port)
        assert [fetch(port, headers={"Cookie": f"session={name}"}).status for name in ("ann", "bob", "ann")] == [200, 401, 429]
        operator.do("service update web --unset rules.rate_limit")
        until("the limit is gone", lambda: fetch(port).status == 401)


def test_a_new_password_whose_file_is_missing_lets_nobody_pass_until_the_file_comes(operator, folder):
    port, as_ann = operator.web(Origin()), {"Authorization": "Basic YW5uOnNlY3JldA=="}
    operator.proxy().wait_for_port(port)
    operator.refuses(f"service update web --set rules.basic_auth.file={folder}/users", "refuses it")
    until("the service is closed", lambda: fetch(port).status == fetch(port, headers=as_ann).status == 401)
    assert f"cannot read {folder}/users" in operator.do("service show web")
    (folder / "users").write_text("ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=\n")
    until("the user passes", lambda: fetch(port, headers=as_ann).status == 200)
    assert fetch(port).status == 401


def test_a_guard_that_cannot_work_is_refused_with_advice(binary, folder):
    (folder / "des").write_text("# old\nann:rqXexS6ZhobKA\n")
    for more, advice in [
        ("rules.allow = []", "the list is empty"),
        ('rules.rate_limit = { rate = "10r/s" }', "write 10/s"),
        ('rules.rate_limit = { rate = "1/s", burst = 0 }', "write 1 to"),
        ('rules.basic_auth = { users = { ann = "hunter2" } }', "htpasswd -nB"),
        ('rules.basic_auth = { file = "des" }', f"{folder}/des:2: this is not a hash"),
        ('routes = [{ path = "/a", rules.basic_auth = { file = "missing" } }]', f"cannot read {folder}/missing"),
        ('rules.forward_auth = { service = "nobody" }', "there is no service nobody"),
        ('rules.forward_auth = { service = "web", copy_headers = ["Content-Length"] }', "choose another header"),
        (f'rules.basic_auth = {ANN}\nrules.skip = ["basic_auth"]', "skip"),
        ('routes = [{ path = "/a", rules.skip = ["allow"] }]', "has no rules.allow"),
        (f'protocol = "tcp"\nrules.basic_auth = {ANN}', "no effect"),
        ('protocol = "udp"\nrules.rate_limit = { rate = "1/s", by = "header:a" }', "no effect"),
        ('rules.compress = { types = ["html"] }', "not a type like"),
    ]:
        (folder / "proxy.toml").write_text(service("web", 1, [f"{HOST}:2"], more))
        done = subprocess.run([binary, "proxy", "--config", folder / "proxy.toml", "--check"], capture_output=True, text=True, check=False)
        assert done.returncode != 0 and advice in done.stderr and "hunter2" not in done.stderr, (more, done.stderr)
