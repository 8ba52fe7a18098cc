"""Routes and rules: redirects, answers, rewriting, headers, error pages, limits on bodies, and the client behind trusted proxies."""

from __future__ import annotations

import contextlib
import json
import re
import subprocess
from collections.abc import Iterator

import h2.events
import pytest
from rig import HOST, Cluster, free_port, new_folder
from rig.pki import Authority

from .harness import Origin, Proxy, Request, Response, fetch, service, until
from .stage import OK, Http2, Stage, fields
from .test_services import Operator

TRUSTED = 'trusted_proxies = ["127.0.0.0/8", "10.0.0.0/8"]\n'


class Site:
    """The service `web` with further settings, and the service `api`. Each has an origin of its name."""

    def __init__(self, stack: contextlib.ExitStack, binary: str, web: str, api: str) -> None:
        self.port = free_port()
        self.web, self.api = stack.enter_context(Origin("web")), stack.enter_context(Origin("api"))
        self.text = service("web", self.port, [self.web.address], web) + service("api", None, [self.api.address], api)
        self.proxy = stack.enter_context(Proxy(binary, self.text, "--threads", 1))

    def get(self, path: str = "/", method: str = "GET", body: bytes | None = None, **headers: str) -> Response:
        return fetch(self.port, path, method, {name.replace("_", "-"): value for name, value in headers.items()}, body)

    def seen(self, path: str = "/", **headers: str) -> Request:
        """What an origin gets."""
        response = self.get(path, **headers)
        assert response.status == 200, response.body
        return {b"web": self.web, b"api": self.api}[response.body].requests[-1]

    def redirect(self, path: str, method: str = "GET", **headers: str) -> tuple[int, str | None]:
        response = self.get(path, method, **{"Host": "example.com", **headers})
        return response.status, response.headers["location"]


@pytest.fixture
def stack() -> Iterator[contextlib.ExitStack]:
    with contextlib.ExitStack() as stack:
        yield stack


@pytest.fixture
def site(stack, binary):
    return lambda web, api="": Site(stack, binary, web, api)


@pytest.fixture
def stage(stack, binary):
    return lambda more: Stage(stack, binary, more)


# -- routes, redirects and answers ----------------------------------------------------------------------------------------


def test_routes_pick_by_hosts_method_and_pattern(site):
    site = site(r"""routes = [
        { host = ["a.test", "*.b.test"], to = "api" },
        { methods = ["POST", "PUT"], path = "/orders", to = "api" },
        { pattern = '^/users/\d+$', to = "api" },
        { pattern = '\.css$' },
        { path = "/admin", rules.answer = { status = 403 } },
    ]""")
    assert [site.get(Host=host).body for host in ("A.test:80", "x.b.test", "b.test")] == [b"api", b"api", b"web"]
    assert [site.get("/orders/1", method).body for method in ("PUT", "GET")] == [b"api", b"web"]
    assert [site.get(path).body for path in ("/users/12?a", "/%75sers/1", "/users/1a", "/admin/a.css")] == [b"api", b"api", b"web", b"web"]
    assert [site.get(path).status for path in ("/admin", "/users//1", "/users/1;a", "/admin;.css", "/a/../admin")] == [403, 200, 400, 400, 403]


def test_a_path_whose_route_is_unclear_is_routed_guarded_and_sent_in_its_normal_form(site):
    site = site('routes = [{ path = "/api/keys", rules.deny = ["0.0.0.0/0"] }, { path = "/api", to = "api" }]')
    for path, sent in (("//api/x?a=//", "/api/x?a=//"), ("/api/./x/", "/api/x/"), ("/web/../api/x/.", "/api/x/"), ("/api/http://a", "/api/http://a")):
        assert (site.get(path).body, site.api.requests[-1].path) == (b"api", sent)
    assert {site.get(path).status for path in ("//api/keys", "/api//keys", "/api/./keys", "/api/x/../keys", "/a/..//api/%6Beys")} == {403}
    assert {site.get(path).status for path in ("/../api/keys", "//api%2Fkeys", "/api/x/%2e%2e/keys", "//api/x/..;/keys")} == {400}


def test_routes_pick_by_query_and_by_patterns_on_headers_and_cookies(site):
    site = site(r"""routes = [
        { query = { mode = "a b", debug = "" }, to = "api" },
        { header_patterns = { User-Agent = '(?i)bot\b' }, to = "api" },
        { cookie_patterns = { beta = '^(on|1)$' }, to = "api" },
        { header_patterns = { X-Forwarded-For = '' }, to = "api" },
    ]""")
    assert [site.get(f"/?{query}").body for query in ("x&debug&m%6Fde=a+b", "mode=c&mode=a%20b&debug=", "mode=a+b")] == [b"api", b"api", b"web"]
    assert [site.get(User_Agent=agent).body for agent in ("GoogleBot/2", "botany")] == [b"api", b"web"]
    assert [site.get(Cookie=cookies).body for cookies in ("a=b; beta=on", "beta=only", "nobeta=1")] == [b"api", b"web", b"web"]
    assert site.get(X_Forwarded_For="10.0.0.1").body == b"web"


def test_parts_of_a_targets_redirect_and_cookie_are_replaced(site):
    site = site(r"""rules.replace_in_response = [
        { header = "Location", pattern = '^http://app\.internal(:\d+)?/(.*)', with = "{scheme}://{host}/shop/{2}" },
        { header = "Set-Cookie", pattern = '(?i); *path=/', with = "; Path=/shop/" },
    ]
    affinity = "cookie:server"
    cookie_same_site = "none"
    """)
    site.web.answer = lambda request: Response(302, headers={"Location": f"http://{request.path[1:]}/a?b", "Set-Cookie": "id=1; path=/; Secure"})
    assert [site.redirect(path)[1] for path in ("/app.internal:80", "/other.test")] == ["http://example.com/shop/a?b", "http://other.test/a?b"]
    own, ours = site.get().headers.get_all("Set-Cookie")
    assert own == "id=1; Path=/shop/; Secure" and ours.endswith("SameSite=None; Secure")


def test_an_answer_with_a_listed_status_is_retried_where_that_is_safe(binary):
    port = free_port()
    with (
        Origin("busy", lambda request: Response(int(request.path[1:]), b"busy")) as busy, Origin("free") as free,
        Proxy(binary, service("web", port, [busy.address, free.address], "retry_statuses = [503]\noutliers.errors = 0")),
    ):
        assert {fetch(port, "/503").body for _ in range(4)} == {b"free"} and busy.requests
        for path, method, body in (("/500", "GET", None), ("/503", "POST", None), ("/503", "PUT", b"a")):
            assert {fetch(port, path, method, body=body).body for _ in range(2)} == {b"busy", b"free"}


def test_the_question_of_a_forwarded_authentication_has_its_own_host_and_headers(site):
    site = site('rules.forward_auth = { service = "api", host = "auth.internal", headers.X-Key = "ours" }')
    passed = site.seen(Host="shop.test", X_Key="forged")
    asked = site.api.requests[-1].headers
    assert (asked["Host"], asked["X-Forwarded-Host"], asked.get_all("X-Key")) == ("auth.internal", "shop.test", ["ours"])
    assert (passed.headers["Host"], passed.headers["X-Key"]) == ("shop.test", "forged")


def test_one_line_sends_clients_to_https(site):
    site = site(TRUSTED + """rules.redirect_to_https = true
        routes = [{ path = "/health", rules.redirect_to_https = false }, { path = "/other", rules.redirect_to_https = 8443 }]""")
    assert site.redirect("/a%20b?c=d", Host="Example.com:8080") == (301, "https://example.com/a%20b?c=d")
    assert site.redirect("/", "POST") == (308, "https://example.com/")
    assert site.redirect("/other", Host="[::1]:80") == (301, "https://[::1]:8443/other")
    assert site.redirect("/", X_Forwarded_Host="evil.test") == (301, "https://example.com/")
    assert site.redirect("/health") == site.redirect("/", X_Forwarded_Proto="https") == site.redirect("/", Forwarded="proto=https") == (200, None)
    assert {site.redirect("/", Host=host) for host in ("", "a@evil.test", "a/evil.test", ".evil.test", "[evil.test]")} == {(400, None)}


def test_a_service_without_targets_redirects_and_does_not_believe_any_client(binary):
    port = free_port()
    with Proxy(binary, service("http", port, [], "rules.redirect_to_https = true")):
        assert fetch(port, headers={"X-Forwarded-Proto": "https"}).headers["location"] == f"https://{HOST}/"


def test_no_request_chooses_the_host_of_a_redirect(site):
    site = site("""routes = [
        { pattern = '^/go(.*)$', rules.redirect = { to = "https://example.org{1}", status = 308 } },
        { pattern = '^/local/(.*)$', rules.redirect = "/{1}" },
        { path = "/login", rules.redirect = "{scheme}://id.{host}:{port}/?next={uri}&from={header:X-From}" },
        { path = "/header", rules.answer.status = 303, rules.response_headers.Location = "{rest}" },
    ]""")
    assert site.redirect("/go/a?b") == (308, "https://example.org/a")
    assert site.redirect("/go.evil.test") == (308, "https://example.org/.evil.test")
    assert site.redirect("/go@evil.test") == (308, "https://example.org/@evil.test")
    assert site.redirect("/local//evil.test") == (302, "/evil.test")
    assert site.redirect("/local/\\evil.test") == (302, "/%5Cevil.test")
    assert site.redirect("/local/%0D%0ASet-Cookie:a") == (302, "/%0D%0ASet-Cookie:a")
    assert site.redirect("/header//evil.test") == (303, "/evil.test")
    assert site.redirect("/login?a=1&b", X_From="x&y #") == (302, f"http://id.example.com:{site.port}/?next=%2Flogin%3Fa%3D1%26b&from=x%26y%20%23")


def test_an_answer_needs_no_target(site):
    site = site("""rules.answer = { status = 503, body = "<h1>Back soon</h1>" }
        routes = [
            { path = "/health", rules.answer.body = '{"ok":{"a":1}}' },
            { methods = ["OPTIONS"], rules.answer.status = 204 },
            { path = "/feed", rules.answer = { body = "{host}", content_type = "text/csv" } },
        ]""")
    answers = [site.get("/"), site.get("/health"), site.get("/health", "HEAD"), site.get("/", "OPTIONS"), site.get("/feed")]
    assert [(each.status, each.headers["content-type"], each.headers["content-length"], each.body) for each in answers] == [
        (503, "text/html; charset=utf-8", "18", b"<h1>Back soon</h1>"),
        (200, "application/json", "14", b'{"ok":{"a":1}}'),
        (200, "application/json", "14", b""),
        (204, None, None, b""),
        (200, "text/csv", "6", b"{host}"),
    ]
    assert not site.web.requests


# -- rewriting and headers ------------------------------------------------------------------------------------------------


def test_a_rewrite_keeps_the_query_and_the_encoding(site):
    site = site(r"""routes = [
        { path = "/strip", rules.rewrite = "{rest}" },
        { path = "/both/", to = "api", rules.rewrite = "/inner/{rest}" },
        { pattern = '^/users/(\d+)/(.*)$', rules.rewrite = "/people/{2}?id={1}" },
        { pattern = '^/find/(.*)$', rules.rewrite = "/search?q={1}?" },
        { pattern = '^/files(.*)$', rules.rewrite = "/public/{1}" },
    ]""", 'rules.rewrite = "/v1{path}"')
    expected = {
        "/strip": "/", "/strip?a": "/?a", "/%73trip/a%2Fb%20c/?d=%26": "/a%2Fb%20c/?d=%26", "/both/a?b": "/v1/inner/a?b",
        "/users/7/a%3Fb?c": "/people/a%3Fb?id=7&c", "/find/a&admin=1?dropped": "/search?q=a%26admin%3D1", "/files/a": "/public/a",
    }
    assert {path: site.seen(path).path for path in expected} == expected
    assert {site.get(path).status for path in ("/files../secret", "/files%2e%2E/secret", "/files..;/secret", "/strip/%2e%2e/secret")} == {400}


def test_the_headers_of_a_request_change_in_the_order_service_route_service(site):
    site = site("""
        rules.request_headers = { X-Level = "web", X-Trail.add = "web", X-Debug = false, X-Forwarded-Host = false, X-Was = "{header:X-Debug}" }
        [[services.web.routes]]
        path = "/api"
        to = "api"
        [services.web.routes.rules.request_headers]
        X-Level = "route"
        X-Trail.add = "route"
        X-Forwarded-Proto = "https"
        X-All = "{client} {method} {scheme}://{host}:{port}{path} {query} {uri} {rest} {header:Host} {{host}}"
        X-Id = "{request_id}"
        X-Claim = "{header:X-Real-IP}"
    """, 'rules.request_headers = { Host = "api.internal", X-Trail.add = "api" }')
    sent = {"Host": "A.test:1", "X-Level": "mine", "X_Level": "mine", "X-Trail": "mine", "X-Debug": "1", "X-Real-IP": "192.0.2.6", "X-Claim": "mine"}
    assert fetch(site.port, "/api/a?b", headers={**sent, "Connection": "x-level"}).body == b"api"
    seen = site.api.requests[0].headers
    assert seen.get_all("x-trail") == ["mine", "web", "route", "api"]
    assert [seen.get_all(name) for name in ("host", "x-level", "x-forwarded-proto", "x-was")] == [["api.internal"], ["route"], ["https"], ["1"]]
    assert [seen[name] for name in ("x_level", "x-debug", "x-forwarded-host", "x-claim")] == [None] * 4
    assert seen["x-all"] == f"{HOST} GET http://a.test:{site.port}/api/a b /api/a?b /a A.test:1 {{host}}"
    assert seen["x-id"] == seen["x-request-id"]


def test_a_header_that_a_rule_sets_cannot_come_as_a_trailer(stage):
    stage = stage('rules.request_headers.X-Role = "guest"')
    _, target = stage.begin(b"POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n0\r\nX_Role: admin\r\nX-Sum: 1\r\n\r\n")
    assert target.read() == b"0\r\nx-sum: 1\r\n\r\n"


def test_rules_reach_a_target_of_http2(stage):
    stage = stage('target_protocol = "http2"\nrules = { rewrite = "/v1{path}", request_headers = { Host = "b", X-A = "{host}", X-B = false } }')
    Http2(stage.client(), is_client=True).request(("x-b", "1"))
    seen = dict(Http2(stage.target(), is_client=False).next(h2.events.RequestReceived).headers)
    assert [seen.get(name) for name in (":path", ":authority", "x-a", "x-b", "x-real-ip")] == ["/v1/", "b", "a", None, HOST]


def test_the_headers_of_a_response_change_also_in_the_proxys_own(site):
    report = '{"group":"a","endpoints":[{"url":"https://{host}/r"}],"b":{"c":1}}'
    site = site(f"""rules.response_headers = {{ Report-To = '{report}', Server = false, X-A = "rule", Link.add = ["<a>", "<b>"] }}
        routes = [{{ path = "/old", rules.redirect = "/" }}]""")
    site.web.answer = lambda request: None if request.path == "/broken" else Response(headers={"X-A": "target", "Link": "<t>"})
    answers = [site.get(path, Host="a") for path in ("/", "/old", "/broken", "/%2Fold")]
    assert [each.status for each in answers] == [200, 302, 502, 400]
    for each in answers:
        assert (each.headers["report-to"], each.headers["server"], each.headers.get_all("x-a")) == (report.replace("{host}", "a"), None, ["rule"])
    assert answers[0].headers.get_all("link") == ["<t>", "<a>", "<b>"]


def test_a_target_learns_the_name_in_the_clients_certificate(site, folder):
    ca = Authority(folder / "ca", "rules")
    ca.issue("server")
    ca.issue("ann")
    site = site(f"""tls = {{ certificates = [{{ cert = "{ca.cert("server")}", key = "{ca.key("server")}" }}], client_ca = "{ca.cert()}" }}
        rules = {{ redirect_to_https = true, request_headers.X-User = "{{common_name}} by {{scheme}}" }}""")
    assert fetch(site.port, tls=ca.client_context("ann")).status == 200
    assert site.web.requests[0].headers["x-user"] == "ann by https"


# -- error pages and bodies -----------------------------------------------------------------------------------------------


def test_error_pages_replace_the_proxys_text_and_a_targets_only_if_asked(site):
    site = site("")
    page = site.proxy.home / "sorry.html"
    page.write_text("Sorry")
    rules = 'error_pages = { 5xx.file = "sorry.html", 504.body = "Late", 404 = { body = "Lost", intercept = true } }'
    site.text += f"[services.web.rules]\n{rules}\n"
    site.proxy.reconfigure(site.text)
    own = {"Set-Cookie": "a=1", "ETag": '"1"', "Content-Encoding": "gzip"}
    site.web.answer = lambda request: Response(int(request.path[1:]), b"the target's", own) if request.path != "/" else None
    broken, failed, lost = site.get("/"), site.get("/500"), site.get("/404")
    assert (broken.status, broken.body, broken.headers["content-type"]) == (502, b"Sorry", "text/html; charset=utf-8")
    assert (failed.status, failed.body) == (500, b"the target's")
    assert (lost.status, lost.body, [lost.headers[name] for name in own]) == (404, b"Lost", ["a=1", None, None])
    page.write_text("Very sorry")
    site.proxy.reconfigure(site.text)
    assert site.get("/").body == b"Very sorry"


def test_a_route_raises_lowers_or_lifts_the_limit_on_bodies(site):
    site = site("""rules.body_max = "1KiB"
        routes = [{ path = "/more", rules.body_max = "2kB" }, { path = "/less", rules.body_max = 10 }, { path = "/any", rules.body_max = false }]""")
    for path, size in {"/": 1024, "/more": 2000, "/less": 10}.items():
        assert [site.get(path, "POST", b"x" * count).status for count in (size, size + 1)] == [200, 413], path
    assert site.get("/any", "POST", b"x" * 100_000).status == 200
    assert [len(request.body) for request in site.web.requests] == [1024, 2000, 10, 100_000]


def test_a_body_that_grows_too_large_never_reaches_its_end_at_the_target(stage):
    stage = stage("rules.body_max = 8")
    assert stage.client(b"POST / HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: 9\r\n\r\n").status() == 413
    client, target = stage.begin(b"POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n8\r\n12345678\r\n")
    target.read(b"12345678\r\n")
    assert client.send(b"1\r\n9\r\n0\r\n\r\n").status() == 413
    assert target.rest() == b""
    client = Http2(stage.client(), is_client=True)
    client.h2.send_data(client.request(method="POST"), b"123456789", end_stream=True)
    assert dict(client.next(h2.events.ResponseReceived).headers)[":status"] == "413"


# -- the client behind trusted proxies ------------------------------------------------------------------------------------


def behind(chain: str) -> bytes:
    return f"GET / HTTP/1.1\r\nHost: a\r\nX-Forwarded-For: {chain}\r\n\r\n".encode()


def test_headers_and_both_logs_name_the_forwarded_client(stage):
    stage = stage(TRUSTED + 'retries = 0\nrules.request_headers.X-Client = "{client}"')
    client, target = stage.client(behind("192.0.2.6, 192.0.2.1, 10.0.0.1")), stage.target()
    seen = fields(target.read())
    assert (seen["x-real-ip"], seen["x-client"]) == ("192.0.2.1", "192.0.2.1")
    target.socket.close()
    assert client.status() == 502
    assert stage.lines(1)[0]["client"] == "192.0.2.1:0"
    until("the log names the client", lambda: re.search(r"a target failed.*192\.0\.2\.1", stage.proxy.said()))


@pytest.mark.parametrize("settings", ['policy = "hash"', 'sticky = "client"\ngroups = { a = 1, b = 1 }'])
def test_clients_behind_one_proxy_are_spread_and_each_stays(binary, settings):
    port = free_port()
    with Origin("a") as a, Origin("b") as b:
        targets = ", ".join(f'{{ address = "{origin.address}", group = "{origin.name}" }}' for origin in (a, b))
        with Proxy(binary, f'[services.web]\nlisten = "{HOST}:{port}"\ntargets = [{targets}]\n{TRUSTED}{settings}'):
            ways = [("X-Forwarded-For", "{}"), ("X-Forwarded-For", "198.51.100.6, {}, 10.0.0.1"), ("Forwarded", "for={}"), ("X-Real-IP", "{}")]
            chosen = [[fetch(port, headers={name: value.format(f"192.0.2.{at}")}).body for at in range(32)] for name, value in ways]
    assert set(chosen[0]) == {b"a", b"b"} and chosen == [chosen[0]] * 4


def test_the_header_that_names_the_client_can_be_chosen(site):
    site = site(TRUSTED + 'client_address_header = "CF-Connecting-IP"')
    assert site.seen(CF_Connecting_IP="2001:db8::1", X_Forwarded_For="192.0.2.6").headers["x-real-ip"] == "2001:db8::1"
    assert site.seen(X_Forwarded_For="192.0.2.6").headers["x-real-ip"] == HOST


def test_a_proxy_header_names_the_forwarded_client_and_serves_no_other(stage):
    stage = stage(TRUSTED + 'send_proxy_protocol = "v1"')
    client = stage.client()
    for address in ("192.0.2.1", "192.0.2.2"):
        client.send(behind(address))
        target = stage.target()
        assert target.read().startswith(f"PROXY TCP4 {address} {HOST} 0 {stage.port}\r\nGET".encode())
        target.send(OK)
        assert client.status() == 200


# -- loading --------------------------------------------------------------------------------------------------------------

REFUSED = {
    'rules.redirect = "https://{header:X-Host}/"': "no fixed host",
    'rules.redirect = "https://example.com{host}"': "no fixed host",
    'rules.redirect = "https://example.com{query}"': "no fixed host",
    'routes = [{ pattern = "(.*)", rules.redirect = "https://app-{1}.example.com/" }]': "no fixed host",
    'rules.redirect = "//{host}/"': "single slash",
    'rules.response_headers.Location = "{header:Referer}"': "single slash",
    'rules.redirect = { to = "/", status = 200 }': "does not redirect",
    'rules.redirect = { to = "/", code = 301 }': "write a URL",
    'rules.rewrite = "/a/../{path}"': "segment of dots",
    'rules.rewrite = "{rest}"': "needs a route with `path`",
    'routes = [{ pattern = "(a)", rules.rewrite = "/{2}" }]': "that many groups",
    'rules.request_headers.X-A = "{clinet}"': "is not a variable",
    'rules.request_headers.X-A = "a\\r\\nX-B: b"': "control character",
    'rules.request_headers.Content-Length = "1"': "writes Content-Length itself",
    'rules.response_headers.Transfer-Encoding = "chunked"': "writes Transfer-Encoding itself",
    "rules.request_headers.Host = false": "exactly one Host",
    'rules.request_headers.Host = "a b"': "is not a host",
    'rules.body_max = "10 apples"': "whole number",
    "rules.body_max = 0": "write false for no limit",
    'rules.error_pages.200.body = "a"': "not the status of an error",
    'rules.error_pages.502.file = "missing.html"': "cannot read the page",
    'rules.answer.file = "web.key"': "ends in .html",
    'routes = [{ pattern = "(" }]': "unclosed group",
    'routes = [{ pattern = "(a{100}){100}" }]': "size limit",
    "routes = [{ host = [] }]": "leave the key out",
    'routes = [{ to = "web", rules.answer.status = 200 }]': "asks no target",
    'protocol = "tcp"\nrules.rewrite = "/"': "protocol",
    'client_address_header = "X-Real-IP"': "trusted_proxies",
}


def test_a_rule_that_is_unsafe_or_without_effect_is_refused(binary):
    file = new_folder("rules") / "proxy.toml"
    for line, why in REFUSED.items():
        file.write_text(service("web", 1, [f"{HOST}:2"], line))
        done = subprocess.run([binary, "proxy", "--config", file, "--check"], capture_output=True, text=True, check=False)
        assert done.returncode != 0 and why in done.stderr and re.search(r"proxy\.toml:\d", done.stderr), f"{line}: {done.stderr}"


def test_rules_work_in_a_cluster_and_read_back_as_they_were_written(binary, folder):
    rules = {
        "redirect_to_https": False, "body_max": "10MiB", "request_headers": {"X-A": "{client}", "X-B": False, "X-C": {"add": ["1", "2"]}},
        "error_pages": {"502": {"body": "Sorry"}, "4xx": {"body": "No", "intercept": True}},
    }
    routes = [
        {"host": "a.test", "to": "web"},
        {"host": ["b.test", HOST], "methods": ["GET"], "pattern": "^/old/(.*)", "rules": {"redirect": {"to": "/{1}", "status": 301}}},
    ]
    with Operator(Cluster(binary, folder, 1).up()) as operator:
        port = operator.web(origin := Origin())
        assert operator.api("PATCH /v1/services/web", {"rules": rules, "routes": routes})[0] == 200
        settings = operator.api("GET /v1/services/web")[1]["settings"]
        assert (settings["rules"], settings["routes"]) == (rules, routes)
        status, refusal = operator.api("PATCH /v1/services/web", {"rules": {"redirect": "https://{query}"}})
        assert status == 400 and "no fixed host" in json.dumps(refusal)
        operator.proxy().wait_for_port(port)
        assert fetch(port, "/old/a").headers["location"] == "/a"
        operator.do("service update web --set", 'rules.response_headers.X-Frame-Options="DENY"')
        until("the proxy follows", lambda: fetch(port).headers["x-frame-options"] == "DENY")
        assert origin.requests[-1].headers["x-a"] == HOST


def test_service_show_prints_routes_and_rules_without_their_secrets(binary, folder):
    cluster = Cluster(binary, folder, 1).up()
    routes = 'routes=[{ host = "a.test", path = "/api", rules.rewrite = "{rest}" }, { rules.answer = { status = 404 } }]'
    cluster.quorate("service", "create", "web", "--listen", f"{HOST}:80", "--set", routes, "--set", 'rules.request_headers.X-Key="secret"')
    shown = cluster.quorate("service", "show", "web").splitlines()
    assert shown[2:5] == ["rules: request_headers", "route 1: host a.test, path /api -> rewrite {rest}", "route 2: all -> answer 404"]
